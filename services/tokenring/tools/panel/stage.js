// Draws the token ring in the simulator, with the token and clients at their nodes, and the leases
// beside them.

import { Leases, clientName, drawMarks, tokenName } from "./leases.js";
import { patch, svg } from "/page/dom.js";
import { isSameList } from "/page/values.js";

export function describe({ state }) {
  let role = state.is_ready ? "" : "not ready";
  if (state.waiting > 0) role = `${clientName(state.waiters[0])} waits`;
  if (state.has_token) role = "has the token";
  if (state.lock) role = `${clientName(state.lock.label)} locks`;
  if (state.is_textbook) {
    const detail = state.has_token ? `token ${state.fencing_token}` : "";
    return { role, detail, color: state.lock ? 5 : 1 };
  }
  const round = state.is_voter ? `round ${state.round}` : "empty disk";
  return {
    role,
    detail: state.has_token ? tokenName(state.fencing_token) : round,
    color: state.is_voter ? state.round % 6 : 6,
  };
}

export class Backdrop {
  constructor() {
    this.element = svg("g.token-ring");
  }

  update({ nodes, places, area, radius }) {
    const inputs = [places, ...nodes];
    if (isSameList(this.inputs, inputs)) return;
    this.inputs = inputs;
    const points = [...places.values()].map(({ x, y }) => `${x},${y}`).join(" ");
    const marks = nodes.map((node) => drawMarks(node, places.get(node.name), area, radius));
    patch(this.element, svg("polygon.rim", { points }), marks);
  }
}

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
