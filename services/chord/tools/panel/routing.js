// Draws Chord's routing: a node's finger table, and each lookup hop with the finger that it used.
// Fingers are numbered from 1, as in the paper. A hop is {id, reason, responded, latency_us}, and
// `nameOf(id)` returns a node's name.

import { bent, point } from "./geometry.js";
import { element, svg, table, unit } from "/page/dom.js";
import { short, span, truncate } from "/page/format.js";
import { clamp, list, number, place, record, text } from "/page/values.js";

/** Above this many bits, identical fingers share a row. */
const ROWS_LIMIT = 10;

/** The runs of equal fingers in a view: the first and the last finger, and their node. */
function runsOf(view) {
  return list(view.fingers)
    .slice(0, 64)
    .map(record)
    .map(({ index, count, peer }) => {
      const first = clamp(Math.round(number(index)), 0, 63) + 1;
      const last = clamp(first + Math.round(number(count, 1)) - 1, first, 64);
      return { first, last, at: place(record(peer).id) };
    })
    .filter((run) => run.at !== null);
}

const numbersOf = ({ first, last }) => (first === last ? `${first}` : `${first}–${last}`);

/** The number of the finger that has led to a hop, or null. */
const fingerOf = (hop) => Number(/^finger (\d+)/.exec(text(hop?.reason))?.[1]) || null;

/** The fingers and neighbors of a member, as chords of the circle {rim, angleOf}. */
export function drawFingers(member, { rim, angleOf }, nameOf) {
  const line = (at, kind, name) => {
    const d = bent(rim, angleOf(member.at), angleOf(at));
    return svg(kind, { d }, svg("title", `${name} ${nameOf(at)}`));
  };
  const lines = (peers, kind, name) =>
    peers
      .map((each) => place(record(each).id))
      .filter((at) => at !== null)
      .map((at) => line(at, kind, name));
  const { successors, predecessor, suspected } = member.view;
  return [
    ...runsOf(member.view)
      .filter((run) => run.at !== member.at)
      .map((run) => line(run.at, "path.finger", `finger ${numbersOf(run)}:`)),
    ...lines(list(successors).slice(0, 1), "path.finger.successor", "successor:"),
    ...lines([predecessor], "path.finger.predecessor", "predecessor:"),
    ...lines(list(suspected), "path.finger.lost", "suspects"),
  ];
}

/** The hops of a lookup on the circle. They have labels if it is large enough. */
export function drawHops(path, { rim, angleOf }) {
  const [drawn, labels, rem] = [[], [], unit()];
  let before = null;
  for (const hop of path) {
    const at = place(hop.id);
    if (at === null) continue;
    const theta = angleOf(at);
    if (before !== null && before !== theta) {
      const [from, to] = [point(rim, before), point(rim, theta)];
      const kind = hop.responded === false ? "hop hop-lost" : "hop";
      const d = bent(rim, before, theta);
      const shape = svg("g", { class: kind }, svg("path", { d }));
      // The label is inside the bend, and moves on towards the middle until it is free.
      const [x, y] = [(from.x + to.x) / 2, (from.y + to.y) / 2];
      const label = [0.62, 0.48, 0.34, 0.2]
        .map((share) => ({ x: x * share, y: y * share }))
        .find((spot) => !labels.some((other) => isNear(spot, other, rem)));
      if (label && rim > rem * 4 && fingerOf(hop)) {
        labels.push(label);
        shape.append(svg("text", { ...label, dy: "0.35em" }, `finger ${fingerOf(hop)}`));
      }
      drawn.push(shape);
    }
    // If a node does not respond, the lookup continues from the previous node.
    if (hop.responded !== false) before = theta;
  }
  return drawn;
}

const isNear = (a, b, rem) => Math.abs(a.x - b.x) < rem * 3.8 && Math.abs(a.y - b.y) < rem * 1.1;

/** The mark of a key's id at a point. */
export const drawKey = (at, { x, y }) =>
  svg(
    "g.key-marker",
    { transform: `translate(${x} ${y}) scale(${unit() / 15})` },
    svg("path", { d: "M0-8 8 0 0 8-8 0Z" }),
    svg("title", `key id: ${at}`),
  );

/** Creates a list item for each hop in a lookup. */
export const listHops = (path, nameOf) =>
  path.map((hop, at) => {
    const latency = typeof hop.latency_us === "number" ? ` ${span(hop.latency_us)}` : "";
    return element(
      "li",
      { "data-hop": at, "data-responded": hop.responded === false ? "no" : "yes" },
      element("b", nameOf(place(hop.id))),
      ` ${truncate(text(hop.reason), 60)}`,
      element("span.soft.numbers", hop.responded === false ? " did not respond" : latency),
    );
  });

/** The finger table of a member. The finger that the lookup's `path` has used is marked. */
export function fingerTable(member, bits, path, nameOf) {
  const visit = path.findIndex((hop) => place(hop.id) === member.at);
  const used = visit < 0 ? null : fingerOf(path[visit + 1]);
  const runs = runsOf(member.view);
  const single = (_, index) => {
    const run = runs.find((known) => known.first <= index + 1 && index + 1 <= known.last);
    return { first: index + 1, last: index + 1, at: run?.at ?? null };
  };
  const row = (run) => {
    const step = 1n << BigInt(run.first - 1);
    const start = (member.at + step) % (1n << BigInt(bits));
    const sum = bits <= ROWS_LIMIT ? `${member.at} + ${step} → ` : "";
    return element(
      "tr",
      { "data-used": run.first === used },
      element("td", numbersOf(run)),
      element("td", element("span.soft", sum), short(String(start), 12)),
      element("td", run.at === null ? "?" : nameOf(run.at)),
    );
  };
  const rows = (bits <= ROWS_LIMIT ? Array.from({ length: bits }, single) : runs).map(row);
  const fingers = table("table.finger-table", ["Finger", "Start", "Node"], element("tbody", rows));
  const heading = member.node.status === "down" ? "Last known fingers" : "Fingers";
  fingers.prepend(element("caption", `${heading} of ${nameOf(member.at)}`));
  return fingers;
}
