// Draws the attempts of the last minute, with a row for each worker. It remembers what the workers
// reported, so that a dead worker keeps its row and its attempts.

import { element, patch, set, svg, unit, widthOf } from "/page/dom.js";
import { clock, short } from "/page/format.js";
import { byName, clamp, list, number, record, text } from "/page/values.js";

const WINDOW_MS = 60_000;
/** How often the bars move. */
const STEP_MS = 500;
/** How long a row stays when neither the console nor the master lists its worker. */
const RETENTION_MS = 60 * 60_000;
/** The maximum number of attempts that are kept for a worker. */
const ATTEMPTS_LIMIT = 200;
const SLOTS_LIMIT = 16;
const OUTCOMES = {
  running: "running",
  succeeded: "✓ succeeded",
  failed: "✕ failed or stopped",
  unknown: "? outcome not reported",
};
const SYMBOLS = { running: "", succeeded: "✓ ", failed: "✕ ", unknown: "? " };
const ARROWS = { ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 };

/** What is known about one worker. */
class Lane {
  attempts = new Map();
  /** The periods in which the console could not reach it. */
  outages = [];
  slots = 1;

  /** Records the node of the worker in the console, which is undefined if it has disappeared. */
  observe(node, now) {
    const isReachable = node !== undefined && node.health !== "unreachable";
    const outage = this.outages.find((it) => it.to === Infinity);
    if (isReachable && outage && now > outage.from) outage.to = now;
    if (!isReachable && !outage) this.outages.push({ from: node?.since || now, to: Infinity });
    this.outages = this.outages.filter((it) => it.to > now - WINDOW_MS);
    Object.assign(this, { isObserved: true, isReachable, health: node?.health });
    const view = record(node?.view);
    this.slots = number(view.slots, this.slots);
    for (const attempt of this.attempts.values()) attempt.isRunning = false;
    const seen = isReachable ? now : this.outages.at(-1).from;
    for (const it of [...list(view.history), ...list(view.running)].map(record)) {
      const isRunning = isReachable && it.ended === null;
      this.attempts.set(`${it.task}/${it.attempt}`, { ...it, seen, isRunning });
    }
    for (const [key, it] of this.attempts) {
      const isExcess = this.attempts.size > ATTEMPTS_LIMIT && !it.isRunning;
      if (isExcess || (it.ended ?? it.seen) < now - WINDOW_MS) this.attempts.delete(key);
    }
  }

  /** The attempts, each in the first row that is free at its start. */
  bars(now) {
    const attempts = [...this.attempts].filter(([, it]) => it.started <= now + STEP_MS);
    const free = [];
    return attempts
      .toSorted(([, a], [, b]) => a.started - b.started)
      .map(([key, it]) => {
        const end = it.isRunning ? Infinity : (it.ended ?? it.seen);
        const index = free.findIndex((until) => until <= it.started);
        const row = index < 0 ? Math.min(free.length, SLOTS_LIMIT - 1) : index;
        free[row] = end;
        const result = it.ended === null ? "unknown" : it.exit_code === 0 ? "succeeded" : "failed";
        return { ...it, key, end, row, outcome: it.isRunning ? "running" : result };
      });
  }

  /** The state of the worker in words, and the name of its colour. */
  status() {
    const isUnreachable = this.isObserved && !this.isReachable;
    if (this.worker?.silent) return [isUnreachable ? "silent, unreachable" : "silent", "silent"];
    if (isUnreachable) return ["unreachable", "unreachable"];
    if (this.worker?.draining) return ["draining", "paused"];
    if (this.health === "not_serving") return ["not serving", "paused"];
    if (!this.isObserved) return [this.worker ? "not observed" : "gone", null];
    const running = [...this.attempts.values()].filter((it) => it.isRunning).length;
    return [`${running} of ${this.slots} busy`, null];
  }
}

export class Timeline {
  constructor() {
    this.lanes = new Map();
    this.picture = svg("svg.picture.attempts#tasks-lanes", {
      role: "group",
      "aria-label": "Attempts of the last minute by worker. The arrow keys select one.",
      onkeydown: (event) => this.moveFocus(event),
    });
    const entry = (swatch, label) => element("li", swatch, label);
    const legend = element(
      "ul.legend#tasks-legend",
      Object.entries(OUTCOMES).map(([outcome, label]) =>
        entry(element("i.swatch.block", { "data-outcome": outcome }), label),
      ),
      entry(element("i.swatch.block.outage"), "worker unreachable"),
      element("li", "A bar shows the id of its task. A silent worker has missed heartbeats."),
    );
    this.frame = element("div.frame", this.picture);
    this.element = element("section.stack", element("h2", "The last minute"), this.frame, legend);
  }

  lane(name, now) {
    if (!this.lanes.has(name)) this.lanes.set(name, new Lane());
    return Object.assign(this.lanes.get(name), { listed: now });
  }

  /** Records the workers that the master lists. */
  setWorkers(workers, now) {
    for (const lane of this.lanes.values()) lane.worker = null;
    for (const worker of workers) this.lane(text(worker.name), now).worker = worker;
  }

  /** Records the nodes that are workers, and draws them. */
  update(nodes, now) {
    // The viewer has moved to another time of the history.
    if (now < this.now - 2 * STEP_MS) this.lanes.clear();
    this.now = now;
    for (const node of nodes) this.lane(node.name, now);
    for (const [name, lane] of this.lanes) {
      const node = nodes.find((it) => it.name === name);
      if (node || lane.isObserved) lane.observe(node, now);
      if (lane.listed < now - RETENTION_MS) this.lanes.delete(name);
    }
    if (this.element.hidden) return;
    const [step, width] = [Math.floor(now / STEP_MS), Math.max(300, widthOf(this.frame))];
    if (this.drawn === `${step} ${width}`) return;
    this.drawn = `${step} ${width}`;
    this.draw(now, width);
  }

  draw(now, width) {
    const size = unit();
    const left = size * 8.5;
    const x = (time) => left + clamp(1 + (time - now) / WINDOW_MS, 0, 1) * (width - left - 4);
    const layout = { now, size, width, x, row: size * 1.25 };
    let y = 1;
    const names = [...this.lanes.keys()].toSorted(byName);
    const lanes = names.map((name) => {
      const { group, height } = this.drawLane(name, y, layout);
      y += height;
      return group;
    });
    if (lanes.length === 0) {
      lanes.push(svg("text", { y: size * 1.5 }, "No worker is running."));
      y += size * 2.5;
    }
    const [axis, interval] = [svg("g", { "data-key": "axis" }), width < 700 ? 30_000 : 10_000];
    for (let at = now - (now % interval); at > now - WINDOW_MS; at -= interval) {
      const position = { x: Math.min(x(at), width - size * 2), y: y + size };
      axis.append(
        svg("path", { d: `M${x(at)} 0V${y + 3}` }),
        svg("text", { ...position, "text-anchor": "middle" }, clock(at)),
      );
    }
    // The picture is one stop of the Tab key.
    const bars = lanes.flatMap((lane) => [...lane.querySelectorAll("a")]);
    const focused = document.activeElement?.dataset.key;
    (bars.find((bar) => bar.dataset.key === focused) ?? bars[0])?.setAttribute("tabindex", 0);
    set(this.picture, { width, height: y + size * 1.5, viewBox: `0 0 ${width} ${y + size * 1.5}` });
    patch(this.picture, axis, lanes);
  }

  drawLane(name, top, layout) {
    const [{ now, size, width, x, row }, lane] = [layout, this.lanes.get(name)];
    const bars = lane.bars(now);
    // A lane never shrinks, so that the page below it stays in place.
    lane.rows = Math.max(lane.rows ?? 2, ...bars.map((bar) => bar.row + 1));
    const height = lane.rows * row + size * 0.6;
    const [status, outcome] = lane.status();
    const outage = ({ from, to }) =>
      svg("rect.outage", { x: x(from), y: top, width: x(to) - x(from), height });
    const group = svg(
      "g",
      { "data-key": `worker ${name}`, "data-worker": name, role: "group", "aria-label": name },
      svg("text.worker-name", { y: top + size * 1.25 }, short(name, 14)),
      svg("text", { y: top + size * 2.35, "data-outcome": outcome }, status),
      svg("path", { d: `M0 ${top + height}H${width}` }),
      svg("g", lane.outages.map(outage)),
      bars.map((bar) => drawBar(bar, top + size * 0.4 + bar.row * row, layout)),
    );
    return { group, height };
  }

  moveFocus(event) {
    if (!Object.hasOwn(ARROWS, event.key) || event.altKey) return;
    event.preventDefault();
    const bars = [...this.picture.querySelectorAll("a")];
    bars[bars.indexOf(event.target) + ARROWS[event.key]]?.focus();
  }
}

function drawBar(bar, y, { size, x, row }) {
  const [task, from] = [number(bar.task), x(bar.started)];
  const width = Math.max(3, x(bar.end) - from);
  const name = `task ${task}, attempt ${number(bar.attempt)}`;
  const fits = (label) => (label.length * 0.48 + 0.4) * size < width;
  const label = [name, `task ${task}`, `${task}`].map((it) => SYMBOLS[bar.outcome] + it);
  const content = [...label, `${task}`].find(fits);
  return svg(
    "a",
    { href: `#/tasks/task/${task}`, tabindex: -1, "data-key": bar.key },
    svg("title", `${name}: ${OUTCOMES[bar.outcome]}`),
    svg(
      "g",
      { "data-outcome": bar.outcome },
      svg("rect", { x: from, y, width, height: row - 3, rx: 3 }),
      content && svg("text", { x: from + size * 0.25, y: y + size * 0.8 }, content),
    ),
  );
}
