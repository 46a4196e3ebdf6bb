// Draws which node had the token and the lock in the last half minute, with a row for each node.

import { clientName, viewOf, withoutOutdatedClaims } from "./leases.js";
import { element, patch, setSize, svg, unit, widthOf } from "/page/dom.js";
import { short } from "/page/format.js";
import { nodesOf } from "/page/state.js";
import { clamp, list } from "/page/values.js";

const WINDOW_MS = 30_000;
/** The number of periods to keep per node, which is about an hour for an idle ring. */
const PERIODS_LIMIT = 3000;

/** What a node is doing. A new period starts when `kind` or `id` changes. */
function activityOf(node) {
  const view = viewOf(node);
  if (node.health === "unreachable") return { kind: "down", label: "down" };
  if (view.lock)
    return { kind: "lock", label: clientName(view.lock.label), id: view.lock.fencing_token };
  if (view.has_token) return { kind: "token" };
  if (view.is_ready === false) return { kind: "down", label: "not ready", id: "not ready" };
  if (view.waiting > 0)
    return { kind: "wait", label: `${clientName(list(view.waiters)[0])} waits` };
  return { kind: null };
}

class Recorder {
  /** The periods of each node, by its key. */
  periods = new Map();

  observe(state) {
    for (const node of withoutOutdatedClaims(nodesOf(state, "tokenring"))) {
      const periods = this.periods.get(node.key) ?? [];
      const [last, activity] = [periods.at(-1), activityOf(node)];
      if (last?.kind === activity.kind && last.id === activity.id) continue;
      if (last) last.to = state.at;
      periods.push({ ...activity, from: state.at, to: Infinity });
      if (periods.length > PERIODS_LIMIT) periods.shift();
      this.periods.set(node.key, periods);
    }
  }
}

export class Holders {
  constructor() {
    const label = "The token, the lock and the waiting clients of each node over time";
    this.picture = svg("svg.picture#holders", { role: "img", "aria-label": label });
    this.element = element("div", element("h3", "The token and the lock over time"), this.picture);
  }

  update(app, nodes, height) {
    const [{ now }, rem, width] = [app, unit(), widthOf(this.element)];
    if (width === 0) return;
    const [left, bottom] = [rem * 2, height - rem * 1.3];
    const row = bottom / nodes.length;
    const x = (time) => left + clamp(1 + (time - now) / WINDOW_MS, 0, 1) * (width - left - 1);
    const drawPeriod = ({ kind, label, from, to }, y) => {
      const [length, thickness] = [x(to) - x(from), Math.min(row * 0.75, rem * 1.7)];
      return svg(
        "g",
        { "data-kind": kind },
        svg("rect", { x: x(from), y: y - thickness / 2, width: length, height: thickness, rx: 3 }),
        label &&
          (label.length * 0.45 + 0.5) * rem < length &&
          svg("text", { x: x(from) + 5, y: y + 4 }, label),
      );
    };
    const { periods } = app.history.follow(Recorder);
    const rows = nodes.map((node, at) => {
      const y = (at + 0.5) * row;
      const shown = list(periods.get(node.key)).filter(
        (period) => period.kind && period.from <= now && now - WINDOW_MS < period.to,
      );
      return svg(
        "g",
        svg("text", { y: y + 4 }, short(node.label, 4)),
        svg("path", { d: `M${left} ${y}H${width}` }),
        shown.map((period) => drawPeriod(period, y)),
      );
    });
    const axis = [30, 20, 10, 0].map((seconds) => {
      const at = x(now - seconds * 1000);
      const attributes = { x: at, y: height - 4, "text-anchor": seconds ? "middle" : "end" };
      return [
        svg("path", { d: `M${at} 0V${bottom}` }),
        svg("text", attributes, seconds ? `${seconds} s ago` : "now"),
      ];
    });
    setSize(this.picture, width, height);
    patch(this.picture, axis, rows);
  }
}
