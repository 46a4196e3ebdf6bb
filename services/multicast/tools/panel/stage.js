// Multicast in the simulator: the clock and the view of each node, and the queues beside them.

import { Queues } from "./queues.js";

export function describe({ state }) {
  const role = `clock ${state.clock}`;
  if (state.phase === "no_quorum") return { role, detail: "no majority" };
  if (state.phase === "joining") return { role, detail: "joining" };
  if (!state.active) return { role, detail: "changing view" };
  return { role, detail: `in view ${state.view}`, colour: state.view % 8 };
}

export class Details {
  constructor() {
    this.queues = new Queues();
    this.element = this.queues.element;
  }

  update({ nodes }) {
    this.queues.update(nodes);
  }
}
