// Chord's panel. It adds the latest lookup of any client to the drawing, and lists the nodes below
// it. Nodes are labeled by their ids, as in the lessons, unless the ids are too long to read.

import { ring } from "./geometry.js";
import { Details as Routing } from "./stage.js";
import { cells, element, patch, set, table } from "/page/dom.js";
import { count, truncate, short } from "/page/format.js";
import { nodesOf, reachableNodes } from "/page/state.js";
import { byName, clamp, list, number, place, record, text } from "/page/values.js";

export * from "./stage.js";

const LOOKUPS_LIMIT = 5000;
/** The largest ring whose ids fit into a circle. */
const LABEL_BITS = 13;

const COLUMNS = [
  "Node",
  "Id",
  "Id range",
  "Own keys",
  "Replicas",
  "Term",
  "Successors",
  "Predecessor",
];

const isRegistry = (node) => node.role.endsWith("registry");

const KEY = { name: "key", label: "Key", value: "Minsk" };
const ENTRY = {
  name: "node",
  label: "Start at",
  options: (app) =>
    reachableNodes(app.state, "chord")
      .filter((node) => !isRegistry(node))
      .map((node) => node.service)
      .sort(byName)
      .map((service) => [service, service]),
};

export const member = "node";

export const textbook = {
  about: "Without replicas, a crash loses the node's keys and breaks the ring.",
};

export const actions = [
  {
    label: "Put",
    fields: [KEY, { name: "value", label: "Value", value: "Belarus" }, ENTRY],
    words: ({ key, value, node }) => ["put", "--node", node, "--", key, value],
  },
  {
    label: "Get",
    fields: [KEY, ENTRY],
    words: ({ key, node }) => ["get", "--node", node, "--path", "--", key],
  },
];

/** Collects the lookups that the nodes report, in the order in which they were observed. */
class Lookups {
  all = [];
  /** The number of lookups that each node has completed, by its key. */
  counts = new Map();

  observe(state) {
    for (const { key, view } of nodesOf(state, "chord")) {
      const completed = number(view?.totals?.completed);
      if (view?.last_lookup && completed !== this.counts.get(key))
        this.all.push({ at: state.at, lookup: readLookup(view.last_lookup) });
      this.counts.set(key, completed);
    }
    if (this.all.length > LOOKUPS_LIMIT) this.all.splice(0, LOOKUPS_LIMIT / 10);
  }
}

function readLookup({ id, key, path }) {
  const position = `id ${short(id, 12)}`;
  const name = key ? `"${truncate(key, 24)}" (${position})` : position;
  return { id: place(id) ?? 0n, name, path: list(path).slice(0, 64).map(record) };
}

/** Focuses on the selected node, or else on the node where the latest lookup began. */
export function observe(scene, before) {
  const { history, state, chosen } = scene.app;
  const { bits, members } = ring(scene.nodes);
  const lookup = history.follow(Lookups).all.findLast(({ at }) => at <= state.at)?.lookup;
  const hasShortIds = bits <= LABEL_BITS;
  for (const { node, at } of members) node.label = hasShortIds ? `n${at}` : node.service;
  const selected = members.find(({ node }) => node.key === chosen);
  const member = selected ?? memberAt(members, lookup?.path[0]?.id) ?? members[0];
  const nameOf = (id) => {
    const service = memberAt(members, String(id))?.node.service ?? "unknown node";
    if (hasShortIds) return `n${id} (${short(service, 22)})`;
    return `${short(service, 22)} (id ${short(String(id), 9)})`;
  };
  scene.focus = { bits, members, member, lookup, nameOf, hasFingers: Boolean(selected) };
  if (!lookup || lookup === before.focus.lookup) return;
  const stops = lookup.path.filter((hop) => hop.responded !== false).map((hop) => text(hop.id));
  scene.fly("request", stops);
}

const memberAt = (members, id) => members.find((member) => member.at === place(id));

export class Details extends Routing {
  rows = element("tbody#chord-table");
  more = element(
    "section#chord-nodes",
    { "aria-label": "Nodes of the ring" },
    element("h2", "The ring"),
    element("div.scroll", table("table.small", COLUMNS, this.rows)),
  );

  update(scene) {
    super.update(scene);
    set(this.more, { "data-textbook": scene.nodes.some((node) => node.is_textbook) });
    const rows = scene.focus.members.map((each) => this.row(each, scene));
    patch(this.rows, rows);
  }

  row({ node, view, after, at }, { app, focus: { members } }) {
    const nameOf = ({ id }) => short(memberAt(members, id)?.node.service ?? `id ${text(id)}`, 22);
    const names = (peers) => list(peers).slice(0, 4).map(record).map(nameOf).join(", ");
    const total = (keys) => count(clamp(number(keys), 0, Number.MAX_SAFE_INTEGER));
    const idle = list(view.awaited).length > 0 ? `waiting for ${names(view.awaited)}` : "–";
    const values = [
      short(String(at), 9),
      after === null ? "–" : `(${short(String(after), 9)}, ${short(String(at), 9)}]`,
      total(view.keys),
      total(view.replica_keys),
      number(view.term) > 0 ? view.term : idle,
      names(view.successors) || "–",
      view.predecessor ? names([view.predecessor]) : "–",
    ];
    const button = { "data-row": node.key, onclick: () => app.choose(node.key) };
    return element(
      "tr",
      { "data-key": node.key, "data-health": node.health },
      element("td", element("button.link", button, short(node.service, 22))),
      cells(values, "td.numbers"),
    );
  }
}
