// Draws Raft's timeline, with a lane for each node that is colored by its role, or by its term
// while it is the leader. Clicking the timeline moves the whole page to that moment.

import { element, legend, patch, set, setSize, svg, unit, widthOf } from "/page/dom.js";
import { clock, truncate } from "/page/format.js";
import { byName, clamp } from "/page/values.js";
import { Terms, termColor, termLegend } from "./terms.js";

const DURATIONS = [
  ["30000", "30 s"],
  ["120000", "2 min"],
  ["600000", "10 min"],
];

const LEGEND = [
  ["follower", { class: "block band-follower" }],
  ["candidate", { class: "block band-candidate" }],
  ["unreachable", { class: "block band-unreachable" }],
];

export class Timeline {
  constructor(app) {
    this.app = app;
    this.duration = 30_000;
    this.end = null;
    this.legend = element("div.drawing-legend");
    this.picture = svg("svg.picture.strip#raft-strip", { role: "img" });
    this.frame = element("div.frame", { title: "Click to jump to that moment" }, this.picture);
    this.picture.addEventListener("click", (event) => this.click(event));
    const zoom = element(
      "select#strip-length",
      {
        "aria-label": "Length of the timeline",
        onchange: () => this.show(this.end, Number(zoom.value)),
      },
      DURATIONS.map(([value, label]) =>
        element("option", { value, selected: value === "30000" }, label),
      ),
    );
    this.nowButton = element(
      "button.quiet#strip-now",
      { onclick: () => this.show(null) },
      "Newest",
    );
    const pan = (id, label, text, part) =>
      element(`button.quiet#${id}`, { "aria-label": label, onclick: () => this.pan(part) }, text);
    this.element = element(
      "section",
      { "aria-label": "Terms and leaders over time" },
      element(
        "div.row.between",
        element("h3", "Leaders over time"),
        element(
          "div.row",
          pan("strip-earlier", "Earlier", "← Earlier", -0.5),
          pan("strip-later", "Later", "Later →", 0.5),
          this.nowButton,
          zoom,
        ),
      ),
      this.frame,
      this.legend,
    );
  }

  /** Shows `duration` milliseconds up to `end`, or up to now if `end` is null. */
  show(end, duration = this.duration) {
    this.end = end;
    this.duration = duration;
    this.drawn = 0;
    this.app.draw(false);
  }

  /** Moves by a part of the shown time. */
  pan(part) {
    const to = this.to() + part * this.duration;
    const oldest = this.terms.from + this.duration / 2;
    this.show(to >= this.app.now ? null : Math.max(to, oldest));
  }

  /** The leaders over the shown history. */
  get terms() {
    return this.app.history.follow(Terms);
  }

  to() {
    if (this.end !== null) return this.end;
    const { history } = this.app;
    return history.mode === "live"
      ? this.app.now
      : Math.max(
          this.app.now,
          Math.min(this.app.now + this.duration * 0.25, history.shown?.to ?? 0),
        );
  }

  click(event) {
    const box = this.picture.getBoundingClientRect();
    const part = (event.clientX - box.left - this.left) / Math.max(1, box.width - this.left);
    if (part < 0 || part > 1) return;
    this.end = this.to();
    this.app.history.seek(this.end - this.duration * (1 - part));
    this.end = null;
    this.app.history.pause();
  }

  /** Draws a lane of `laneRem` rem for each node. */
  update(app, laneRem) {
    const width = widthOf(this.frame);
    const time = performance.now();
    if (width === 0 || (time - this.drawn < 200 && this.width === width)) return;
    this.drawn = time;
    this.width = width;
    const size = unit();
    const to = this.to();
    const from = to - this.duration;
    const left = (this.left = size * 3);
    const lane = size * laneRem;
    const x = (at) => left + clamp((at - from) / this.duration, 0, 1) * (width - left);
    const bands = this.terms.between(from, to).sort(([a], [b]) => byName(a, b));
    const top = size * 1.7;
    const height = top + bands.length * lane + size * 1.6;
    const shapes = [];
    const terms = new Map();
    bands.forEach(([key, segments], at) => {
      const y = top + at * lane;
      shapes.push(
        text(truncate(key.split("/").slice(1).join("/"), 5), 0, y + lane / 2, "log-name"),
      );
      for (const each of segments) {
        if (each.role === "gone") continue;
        const [x1, x2] = [x(each.from), x(each.to)];
        if (each.role === "leader") terms.set(each.term, Math.min(x1, terms.get(each.term) ?? x1));
        const width = Math.max(1, x2 - x1);
        const look = { class: kindOf(each), "data-color": termColor(each.term) };
        shapes.push(svg("rect", { ...look, x: x1, y, width, height: lane - 3, rx: 2 }));
      }
    });
    let nextLabelX = 0;
    for (const [term, x1] of [...terms].sort((a, b) => a[1] - b[1])) {
      const label = `t${truncate(String(term), 8)}`;
      if (x1 < nextLabelX) continue;
      nextLabelX = x1 + label.length * size * 0.7 + 6;
      shapes.push(
        svg("line.strip-term", { x1, x2: x1, y1: size * 0.4, y2: height - size * 1.4 }),
        text(label, Math.min(x1 + 4, width - label.length * size * 0.5), size * 0.9, "log-head"),
      );
    }
    const tickCount = width > size * 40 ? 6 : 3;
    for (let part = 0; part < tickCount; part += 1) {
      const at = from + (this.duration * part) / tickCount;
      shapes.push(text(clock(at), x(at), height - size * 0.5, "log-head"));
    }
    if (!app.live) {
      const now = x(app.now);
      shapes.push(svg("line.strip-now", { x1: now, x2: now, y1: 0, y2: height - size * 1.4 }));
    }
    const termList = [...terms.keys()].map((term) => `term ${term}`).join(", ") || "none";
    const label = `Terms with a leader from ${clock(from)} to ${clock(to)}: ${termList}`;
    set(this.picture, { "aria-label": label });
    setSize(this.picture, width, height);
    patch(this.picture, shapes);
    const leaders = termLegend([...terms.keys()], "leader of term", "block");
    patch(this.legend, legend([...leaders, ...LEGEND], "Timeline legend"));
    this.nowButton.hidden = this.end === null;
  }
}

/** The color of a part of a lane, as a class. */
function kindOf({ role }) {
  if (role === "leader") return "band-leader";
  if (role.endsWith("candidate")) return "band-candidate";
  return role === "unreachable" ? "band-unreachable" : "band-follower";
}

const text = (words, x, y, kind) => svg("text", { class: kind, x, y, dy: "0.35em" }, words);
