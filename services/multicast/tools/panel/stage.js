// Draws the group, with each node's clock and view. The simulator shows the queues beside it.
// Nodes without clocks have no queues, so their events are listed instead.

import { Queues, idOf } from "./queues.js";
import { element, patch, table } from "/page/dom.js";
import { backdropOf, isDown, wire } from "/page/flow.js";
import { list, number } from "/page/values.js";

const EVENTS_LIMIT = 4;

export function describe({ state }) {
  const role = state.has_clock ? `clock ${number(state.clock)}` : "";
  if (state.phase === "no_quorum") return { role, detail: "no majority" };
  if (state.phase === "joining") return { role, detail: "joining" };
  // Only view changes number their views.
  if (state.view === 0) return { role, detail: "" };
  if (!state.active) return { role, detail: "changing view" };
  return { role, detail: `in view ${number(state.view)}` };
}

export const legend = [["same group", { class: "line-wire" }]];

/** Connects the nodes that count each other as members. */
export const Backdrop = backdropOf(({ nodes, places, isCrowded }) => {
  const counts = (one, other) => !isDown(one) && list(one.state?.members).includes(idOf(other));
  const wires = (one, index) =>
    nodes
      .slice(index + 1)
      .filter((other) => counts(one, other) && counts(other, one))
      .map((other) => wire(places.get(one.name), places.get(other.name)));
  return !isCrowded && nodes.map(wires);
});

export class Details {
  constructor() {
    this.queues = new Queues();
    this.rows = element("tbody");
    this.events = table("table", ["Node", "Events, in order"], this.rows);
    this.element = element("div", this.queues.element, this.events);
  }

  update({ nodes, run, index, event }) {
    const hasClocks = nodes.every((node) => node.view?.has_clock !== false);
    this.queues.element.hidden = !hasClocks;
    this.events.hidden = hasClocks;
    this.queues.update(nodes);
    if (hasClocks || this.shown === event) return;
    this.shown = event;
    const past = run.events.slice(0, index + 1);
    patch(
      this.rows,
      nodes.map((node) => drawEvents(node.name, past)),
    );
  }
}

function drawEvents(name, past) {
  const pattern = new RegExp(`^${name} ((?:sends|receives|performs event) .*)`);
  const events = past.flatMap((event) => pattern.exec(event.text)?.[1] ?? []);
  const cell = element("td", events.slice(-EVENTS_LIMIT).join(" → "));
  return element("tr", element("th", { scope: "row" }, name), cell);
}
