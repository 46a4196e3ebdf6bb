// Draws the election timers of Raft's nodes as arcs. Heartbeats keep an arc full; without them it
// runs down, but never further than the latest view allows. One loop animates all arcs and stops
// when none runs.

import { Keyed, reduced, set, svg } from "/page/dom.js";
import { timerOf } from "./terms.js";

export class Timers {
  constructor() {
    this.layer = svg("g", { class: "timers", "aria-hidden": "true" });
    this.keyed = new Keyed(
      this.layer,
      () => svg("circle", { fill: "none", pathLength: 100 }),
      (circle, item) => this.draw(circle, item),
    );
    this.items = [];
    this.running = false;
  }

  /** Draws the timers of [key, {node, spot, radius}] at the moment that `app` shows. */
  show(app, items) {
    this.app = app;
    this.items = items;
    this.step();
  }

  step() {
    this.now = this.app.now;
    this.runs = false;
    this.keyed.show(this.items.filter(([, { node }]) => timerOf(node, this.now) !== null));
    // A past moment changes only when the user selects another.
    if (!this.runs || this.running || !this.app.live || document.hidden) return;
    this.running = true;
    requestAnimationFrame(() => {
      this.running = false;
      if (this.layer.isConnected) this.step();
    });
  }

  draw(circle, { node, spot, radius }) {
    const { left, runs, state } = timerOf(node, this.now, reduced());
    this.runs ||= runs;
    set(circle, {
      cx: spot.x,
      cy: spot.y,
      r: radius,
      transform: `rotate(-90 ${spot.x} ${spot.y})`,
      "stroke-dasharray": `${(left * 100).toFixed(1)} 100`,
      "data-timer": node.key,
      "data-state": state,
    });
  }
}
