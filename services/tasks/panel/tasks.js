// Draws the attempts of each worker on a timeline, with the queue and the throughput. A click on a
// task shows its live output, and buttons to cancel or retry it.

import { Keyed, element, field, set, setText, svg, unit, widthOf } from "/page/dom.js";
import { clock, count, some } from "/page/format.js";
import { run } from "/page/run.js";
import { nodesOf } from "/page/state.js";
import { clamp, list, number, record, text } from "/page/values.js";

const WINDOW_MS = 60_000;
/** How often the bars move. */
const STEP_MS = 500;
/** The maximum number of characters of output that the page keeps. */
const OUTPUT_LIMIT = 100_000;
const COLOURS = { running: "var(--accent)", ended: "var(--good)", failed: "var(--bad)" };

const attemptsOf = (view) => [...list(view.history), ...list(view.running)].map(record);

function moveBar(bar, { attempt, box }) {
  const state = attempt.ended === null ? "running" : attempt.exit_code === 0 ? "ended" : "failed";
  const name = `task ${number(attempt.task)}, attempt ${number(attempt.attempt)}: ${state}`;
  set(bar, { ...box, fill: COLOURS[state], "aria-label": name });
  setText(bar.firstChild, name);
}

export class Drawing {
  constructor(app) {
    this.app = app;
    this.numbers = element("p.numbers#tasks-numbers");
    this.picture = svg("svg.picture#tasks-lanes", {
      role: "group",
      "aria-label": "What the workers ran during the last minute",
    });
    this.axes = this.picture.appendChild(svg("g"));
    // Bars are moved and not replaced, so that they keep the focus and a click that has begun.
    this.bars = new Keyed(this.picture.appendChild(svg("g")), (_, bar) => this.bar(bar), moveBar);
    const chooser = element("input#tasks-id", {
      type: "number",
      min: 1,
      onchange: () => chooser.value && this.choose(chooser.value),
    });
    this.title = element("h3#tasks-title");
    this.output = element("pre#tasks-output", {
      tabindex: "0",
      style: { "max-height": "20rem", overflow: "auto" },
    });
    const button = (label, onclick) => element("button.quiet", { onclick }, label);
    this.details = element(
      "section",
      { hidden: true, "aria-labelledby": "tasks-title" },
      element(
        "div.row.between",
        this.title,
        element(
          "div.row",
          button("Cancel", () => this.act("cancel")),
          button("Retry", () => this.act("retry")),
        ),
      ),
      this.output,
    );
    this.schedules = element("pre#tasks-schedules");
    const refresh = () => this.show(this.schedules, ["schedule", "list"]);
    this.element = element(
      "div.stack",
      this.numbers,
      element("div.frame", this.picture),
      element("div.row", field("Click a task, or enter its id", chooser)),
      this.details,
      element(
        "section",
        { "aria-label": "Schedules" },
        button("Refresh schedules", refresh),
        this.schedules,
      ),
    );
    this.rates = [];
    /** The AbortController of the command whose output each element shows. */
    this.running = new Map();
    refresh();
  }

  update(app) {
    const nodes = nodesOf(app.state, "tasks");
    const views = nodes.map((node) => [node, record(node.view)]);
    this.count(views, app.now);
    const step = Math.floor(app.now / STEP_MS);
    const workers = views.filter(([, view]) => view.slots !== undefined);
    const shown = JSON.stringify([step, widthOf(this.picture.parentNode), workers.length]);
    if (shown === this.shown) return;
    this.shown = shown;
    this.draw(workers, step * STEP_MS);
  }

  /** The queue, and the tasks per second over the last five seconds. */
  count(views, now) {
    const masters = views.map(([, view]) => view).filter((view) => view.queue !== undefined);
    if (masters.length === 0) return setText(this.numbers, "No master is reachable.");
    const ended = masters.reduce((sum, view) => sum + number(view.ended), 0);
    const last = this.rates.at(-1);
    if (last && (now < last.now || ended < last.ended)) this.rates = [];
    if (!last || now - last.now >= 1000) this.rates.push({ now, ended });
    while (this.rates.length > 6) this.rates.shift();
    const [first] = this.rates;
    const rate = ((ended - first.ended) * 1000) / Math.max(1000, now - first.now);
    // All masters see the same queue.
    const queue = record(masters[0].queue);
    const error = masters.map((view) => text(view.database_error)).find(Boolean);
    const parts = [
      `${some(queue.ready, "task")} ready`,
      `${count(queue.waiting)} waiting for their start time or other tasks`,
      `${count(queue.running)} running`,
      `${count(Math.round(rate * 10) / 10)} finished per second`,
      error,
    ];
    setText(this.numbers, parts.filter(Boolean).join(" · "));
  }

  draw(workers, now) {
    const [size, width] = [unit(), Math.max(300, widthOf(this.picture.parentNode))];
    const [left, row] = [size * 7, size * 0.9];
    const x = (time) => left + clamp((time - now + WINDOW_MS) / WINDOW_MS, 0, 1) * (width - left);
    const label = (at, y, content, anchor) =>
      svg(
        "text",
        { x: at, y, fill: "var(--soft)", "font-size": size * 0.8, "text-anchor": anchor },
        content,
      );
    const [children, bars] = [[], []];
    let y = size;
    for (const [node, view] of workers) {
      const slots = clamp(number(view.slots), 1, 16);
      // A bar takes the first row that is free.
      const free = Array.from({ length: slots }, () => 0);
      children.push(label(0, y + row, node.name));
      for (const attempt of attemptsOf(view)) {
        const end = attempt.ended ?? now;
        if (end < now - WINDOW_MS) continue;
        const at = Math.max(
          0,
          free.findIndex((until) => until <= attempt.started),
        );
        free[at] = end;
        const [from, height] = [x(attempt.started), row - 2];
        const box = { x: from, y: y + at * row, width: Math.max(3, x(end) - from), height };
        bars.push([`${attempt.task}/${attempt.attempt}`, { attempt, box }]);
      }
      y += slots * row + size * 0.6;
      children.push(svg("path", { d: `M0 ${y}H${width}`, stroke: "var(--line)" }));
      y += size * 0.6;
    }
    children.push(
      label(left, y + size, clock(now - WINDOW_MS)),
      label(width, y + size, clock(now), "end"),
    );
    set(this.picture, { width, height: y + size * 1.5, viewBox: `0 0 ${width} ${y + size * 1.5}` });
    this.axes.replaceChildren(...children);
    this.bars.show(bars);
  }

  bar({ attempt }) {
    const choose = () => this.choose(number(attempt.task));
    return svg(
      "rect",
      {
        rx: 2,
        role: "button",
        tabindex: 0,
        style: { cursor: "pointer" },
        onclick: choose,
        onkeydown: (event) => event.key === "Enter" && choose(),
      },
      svg("title"),
    );
  }

  /** Follows the output of a task. */
  choose(task) {
    this.task = String(task);
    this.details.hidden = false;
    setText(this.title, `Output of task ${task}`);
    this.show(this.output, ["output", "--follow", this.task]);
  }

  async act(action) {
    try {
      await run("tasks", [action, this.task]);
      this.choose(this.task);
    } catch (error) {
      setText(this.output, error.message);
    }
  }

  /** Shows what a command prints. */
  async show(target, args) {
    this.running.get(target)?.abort();
    const running = new AbortController();
    this.running.set(target, running);
    const { signal } = running;
    setText(target, "");
    const onOutput = (line) => {
      if (signal.aborted || line.text === undefined) return;
      setText(target, (target.textContent + text(line.text)).slice(-OUTPUT_LIMIT));
      target.scrollTop = target.scrollHeight;
    };
    try {
      await run("tasks", args, { onOutput, signal });
    } catch (error) {
      if (!signal.aborted) setText(target, error.message);
    }
  }

  close() {
    for (const running of this.running.values()) running.abort();
  }
}
