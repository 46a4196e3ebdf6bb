// Draws the logs of Raft's nodes as blocks, aligned by index: applied, committed, appended, in a
// snapshot, or missing.

import { element, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { count, truncate } from "/page/format.js";
import { cell, columns, viewOf } from "./terms.js";
import { clamp } from "/page/values.js";

const DESCRIPTIONS = {
  applied: "applied",
  committed: "committed, not applied yet",
  appended: "in the log, not committed",
  snapshot: "in the snapshot",
  absent: "not in the log",
};

export class Log {
  constructor(app) {
    this.app = app;
    this.picture = svg("svg.picture.log#raft-log", {
      role: "img",
      "aria-label": "Logs by node and index",
    });
    this.element = element("div.frame", this.picture);
    this.rows = [];
    // Tooltips are created on hover, because a thousand blocks change often.
    this.picture.addEventListener("pointerover", (event) => this.showTooltip(event.target));
  }

  update(nodes, leader) {
    const width = widthOf(this.element);
    if (width === 0) return;
    const size = unit();
    const step = size * 1.35;
    const longest = Math.max(...nodes.map((each) => [...each.name].length));
    const left = size * (1.1 + 0.58 * Math.min(longest, width < size * 30 ? 4 : 7));
    const summaryWidth = size * 4.7;
    const fit = clamp(Math.floor((width - left - summaryWidth - size * 3.7) / step), 4, 60);
    const views = nodes.map(viewOf);
    const window = columns(views, fit);
    const rowHeight = size * 2;
    const key = `${width} ${size} ${nodes.map((each) => each.key).join()}`;
    if (key !== this.layoutKey) {
      this.layoutKey = key;
      this.build(nodes, { width, size, step, left, summaryWidth, fit, rowHeight });
    }
    this.heads.forEach((head, at) =>
      setText(head, (window.from + at) % 5 === 0 ? count(window.from + at) : ""),
    );
    nodes.forEach((node, at) => {
      const row = this.rows[at];
      const isLeader = node === leader;
      if (row.node === node && row.from === window.from && row.isLeader === isLeader) return;
      Object.assign(row, { node, from: window.from, isLeader });
      const view = views[at];
      set(row.name, {
        class: isLeader ? "log-name leads" : "log-name",
        "data-health": node.health,
      });
      setText(row.name, truncate(node.name, width < size * 30 ? 4 : 7));
      setText(row.end, view.seen ? count(view.last) : "–");
      const [kind, label, title] = summarizeEarlier(view, Math.min(window.from - 1, view.last));
      set(row.early, { class: `cell ${kind}` });
      setText(row.earlyText, label);
      setText(row.earlyTitle, title);
      row.cells.forEach((rect, column) => {
        const index = window.from + column;
        const state = view.seen && index <= window.to ? cell(view, index) : "absent";
        if (row.states[column] === state) return;
        row.states[column] = state;
        rect.setAttribute("class", `cell ${state}`);
      });
    });
  }

  showTooltip(rect) {
    for (const row of this.rows) {
      const column = row.cells.indexOf(rect);
      if (column < 0) continue;
      setText(
        rect.firstChild,
        `${row.node.name}: entry ${row.from + column} is ${DESCRIPTIONS[row.states[column]]}`,
      );
    }
  }

  build(nodes, { width, size, step, left, summaryWidth, fit, rowHeight }) {
    const top = size * 1.6;
    const height = top + nodes.length * rowHeight + size * 0.4;
    set(this.picture, { viewBox: `0 0 ${width} ${height}`, width, height });
    const start = left + summaryWidth + size * 0.5;
    this.heads = Array.from({ length: fit }, (_, at) =>
      svg("text.log-head", {
        x: start + at * step + step / 2,
        y: size,
        "text-anchor": "middle",
      }),
    );
    this.rows = nodes.map((node, at) => {
      const y = top + at * rowHeight;
      const cellHeight = rowHeight - size * 0.5;
      const middle = y + cellHeight / 2;
      const row = {
        name: svg("text.log-name", { x: 0, y: middle, dy: "0.35em" }),
        early: svg("rect", { x: left, y, width: summaryWidth, height: cellHeight, rx: 3 }),
        earlyText: svg("text.log-early", {
          x: left + summaryWidth / 2,
          y: middle,
          dy: "0.35em",
          "text-anchor": "middle",
        }),
        earlyTitle: svg("title"),
        end: svg("text.log-head", {
          x: start + fit * step + size * 0.4,
          y: middle,
          dy: "0.35em",
        }),
        states: [],
        cells: Array.from({ length: fit }, (_, column) =>
          svg(
            "rect",
            { x: start + column * step, y, width: step - 3, height: cellHeight, rx: 3 },
            svg("title"),
          ),
        ),
      };
      row.early.append(row.earlyTitle);
      const { name, early, earlyText, cells, end } = row;
      row.group = svg("g", { "data-log": node.key }, name, early, earlyText, cells, end);
      return row;
    });
    this.picture.replaceChildren(svg("g", this.heads), ...this.rows.map((row) => row.group));
  }
}

/** How to draw the entries before the first column: the kind, the label and the tooltip. */
function summarizeEarlier(view, last) {
  const [kind, label, title] =
    view.snapshot > 0
      ? [
          "snapshot",
          `snap ${truncate(String(view.snapshot), 6)}`,
          `the snapshot holds 1 to ${view.snapshot}; the log begins at ${view.first}`,
        ]
      : ["applied", `1–${truncate(String(last), 6)}`, `entries up to ${last}`];
  return last < 1 || !view.seen ? ["absent", "", title] : [kind, label, title];
}

/** A legend of these items: [words, attributes of the swatch]. */
export const legend = (label, items) =>
  element(
    "ul.legend",
    { "aria-label": label },
    items.map(([words, attributes]) => element("li", element("i.swatch", attributes), words)),
  );

export const logLegend = () =>
  legend(
    "Legend of the logs",
    Object.entries(DESCRIPTIONS)
      .filter(([kind]) => kind !== "absent")
      .map(([kind, words]) => [words, { class: `swatch block ${kind}` }]),
  );
