// Draws the token ring, with the token and the clients at their nodes. The simulator shows the
// leases beside it.

import { Leases, clientName, drawMarks, viewOf } from "./leases.js";
import { svg } from "/page/dom.js";
import { backdropOf } from "/page/flow.js";
import { onCircle, placeOnCircle } from "/page/stage.js";
import { list, number } from "/page/values.js";

export const legend = ({ area }) => [
  ["token", { class: "token" }],
  [area.isThin ? "lock" : "client with the lock", { class: "block caller holds" }],
  !area.isThin && ["waiting client", { class: "block caller" }],
];

export function describe(node) {
  const view = viewOf(node);
  let role = view.is_ready ? "" : "not ready";
  if (view.waiting > 0) role = `${clientName(list(view.waiters)[0])} waits`;
  if (view.has_token) role = "has the token";
  if (view.lock) role = `${clientName(view.lock.label)} locks`;
  if (view.is_textbook)
    return { role, detail: view.has_token && `token ${number(view.fencing_token)}` };
  return { role, detail: view.is_voter === false ? "empty disk" : `round ${number(view.round)}` };
}

/** The nodes are in the order of the longest ring that one of them reports. */
export function place(nodes, area) {
  const [ring] = nodes.map((node) => list(node.state?.ring)).sort((a, b) => b.length - a.length);
  const rank = (node) => ring.findIndex((member) => member?.name === node.name);
  const ordered = nodes.toSorted((a, b) => rank(a) - rank(b));
  return placeOnCircle(ordered, area);
}

export const Backdrop = backdropOf(({ nodes, places, area, radius }) => {
  const at = (index) => onCircle(index, nodes.length, area);
  const points = Array.from({ length: 90 }, (_, step) => at((step * nodes.length) / 90));
  const arrow = (_, index) => {
    const [tail, tip] = [at(index + 0.49), at(index + 0.51)];
    const degrees = (Math.atan2(tip.y - tail.y, tip.x - tail.x) * 180) / Math.PI;
    const transform = `translate(${tip.x} ${tip.y}) rotate(${degrees})`;
    return svg("path.rim", { d: "M-4 -5l7 5l-7 5", transform });
  };
  return [
    svg("polygon.rim", { points: points.map(({ x, y }) => `${x},${y}`).join(" ") }),
    nodes.map(arrow),
    nodes.map((node) => drawMarks(node, places.get(node.name), area, radius)),
  ];
}, "g.token-ring");

export class Details {
  constructor() {
    this.leases = new Leases();
    this.element = this.leases.element;
    this.starts = new WeakMap();
  }

  update({ nodes, run, time }) {
    const clockOf = (node) => {
      if (!this.starts.has(node)) this.starts.set(node, startOf(node, run.events));
      return (time - this.starts.get(node)) / 1000;
    };
    this.leases.update(nodes, (node) => (node.state ? clockOf(node) : 0));
  }
}

/** The simulated time at which a node's clock started. */
function startOf({ name, state }, events) {
  const first = events.findIndex(
    (event) => event.states?.[name]?.incarnation === state.incarnation,
  );
  // An event without a node stands for all steps since the previous one.
  return events[events[first]?.node ? first : first - 1]?.at ?? 0;
}
