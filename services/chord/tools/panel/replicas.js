// Draws the replicas of one key in a simulated ring: who holds which value, the groups, and the
// votes. The fields `values` and `votes` of a node's state come from model/src/replicas.rs.

import { point } from "./geometry.js";
import { cells, element, svg, table } from "/page/dom.js";
import { truncate } from "/page/format.js";

/** The event of a request such as `save 24=x` or `find Minsk@3`, or of the command `fingers`. */
const COMMAND = /^A client sends \S+ a request: (\w+) ((?:\S*?@)??\d+)(?:=(.*))?$|^The fingers of/;
const VALUE_COLORS = [3, 4, 5, 7, 2];

/**
 * The replicas of the key that a client has used last. It is null in textbook mode, and after a
 * command about routing, because the finger table matters more then.
 */
export function replicasAt({ run, index, setup }, members) {
  if (setup.textbook && !Number(setup.replication)) return null;
  const requests = run.events.slice(0, index + 1).map(({ text }) => COMMAND.exec(text));
  const [, verb, key] = requests.findLast(Boolean) ?? [];
  if (!["save", "insert", "find", "remove"].includes(verb)) return null;
  const id = BigInt(key.split("@").at(-1));
  // A value keeps its color for the whole run.
  const saved = [...new Set(requests.filter((each) => each?.[2] === key).map((each) => each[3]))];
  const all = members.map(({ node, at, view }) => {
    const value = new Map(Object.entries(view.values ?? {})).get(key);
    const color = VALUE_COLORS[saved.filter(Boolean).indexOf(value) % VALUE_COLORS.length];
    const vote = view.votes?.findLast(({ first }) => BigInt(first) <= id);
    const serves = node.status !== "down" && Boolean(view.ready) && contains(view.ready, id);
    const group = vote?.groups.at(-1)?.map(BigInt) ?? [];
    return { node, at, value, color, vote, serves, group };
  });
  const holders = all.filter(({ value, serves }) => value !== undefined || serves);
  const isVoter = ({ at }) => holders.some(({ group }) => group.includes(at));
  const rows = all.filter((each) => holders.includes(each) || isVoter(each));
  return { key, rows, hasVotes: Boolean(Number(setup.replication)) };
}

function contains(interval, id) {
  const [after, to] = [BigInt(interval.after), BigInt(interval.to)];
  return after < to ? after < id && id <= to : after < id || id <= to;
}

/** A band through each group whose owner still knows it. Its color shows the lease. */
export function drawGroups({ rows }, { rim, angleOf, radius }) {
  const owners = rows.filter(({ at, group }) => group[0] === at);
  return owners.map(({ group, vote, serves }) => {
    const corners = group.map((id) => point(rim, angleOf(id)));
    const d = `M${corners.map(({ x, y }) => `${x} ${y}`).join("L")}Z`;
    const title = svg("title", `The group of term ${vote.term}: ${namesOf(group)}`);
    return svg("path.group", { d, "data-leased": serves, "stroke-width": radius * 3.2 }, title);
  });
}

/** Each node's value, on the inside of the ring. */
export function drawValues({ rows }, { rim, angleOf, radius, rem }) {
  const holders = rows.filter(({ value }) => value !== undefined);
  return holders.map(({ at, value, color }) => {
    const text = truncate(value, 6);
    const width = rem * (0.8 + 0.55 * text.length);
    const { x, y } = point(rim - radius - rem * 0.35 - width / 2, angleOf(at));
    const box = { x: x - width / 2, y: y - rem * 0.65, width, height: rem * 1.3, rx: rem * 0.3 };
    const label = svg("text", { x, y, dy: "0.3em" }, text);
    return svg("g.value", { "data-color": color }, svg("rect", box), label);
  });
}

const namesOf = (group) => group.map((id) => `n${id}`).join(" ");

/** A row for each node that holds the key, serves it, or is in a group with such a node. */
export function replicaTable({ key, rows, hasVotes }) {
  const none = (text) => element("span.soft", text);
  const row = ({ node, value, color, vote, serves }) => {
    const held =
      value === undefined
        ? none("none")
        : element("b.value", { "data-color": color }, truncate(value, 12));
    // During an election, a node knows the old groups and the new one.
    const groups = vote?.groups.map((group, at) => [
      at > 0 && "→ ",
      element("span", namesOf(group)),
      " ",
    ]);
    const votes = [
      groups?.length ? [...groups.flat(), none(`(term ${vote.term})`)] : none("none"),
      vote?.promised ? `term ${vote.promised}` : none("none"),
    ];
    const serving = serves ? element("b", hasVotes ? "with a lease" : "yes") : none("no");
    return element(
      "tr",
      { "data-health": node.health },
      element("th", { scope: "row" }, node.name),
      cells([held, ...(hasVotes ? votes : []), node.status === "up" ? serving : node.status]),
    );
  };
  const headings = ["Node", "Value", ...(hasVotes ? ["Last group", "Promised"] : []), "Serves"];
  const replicas = table("table.replica-table", headings, element("tbody", rows.map(row)));
  replicas.prepend(element("caption", `Key ${key}, as each node knows it`));
  return replicas;
}
