// Draws the Raft logs as the paper does, aligned by index and with each entry's term and command.
// Each row also shows the node's commit index, and the leader's match and next index for that node.
// In the simulator, a row ends with the contents of the node's state machine.

import { cell, columns, entryAt, termColor, termLegend, viewOf } from "./terms.js";
import { element, legend, patch, setSize, svg, unit, widthOf } from "/page/dom.js";
import { count, truncate } from "/page/format.js";
import { clamp, isSameList, number, text } from "/page/values.js";

/** The number of log entries that a view includes. */
const COLUMNS_LIMIT = 12;
const VALUES_REM = 7;
const INDEXES = ["commit", "match", "next"];
const INDEX_REM = 3.2;
/** The width of a column: for bookkeeping, for a short command, and for the longest. */
const [NARROW_REM, COLUMN_REM, WIDE_REM] = [0.7, 3.1, 8.1];
/** The width of one character of a command. */
const CHARACTER_REM = 0.485;
/** The width of a column that shows only terms. */
const TERM_REM = 1.7;
const DESCRIPTIONS = {
  committed: "committed",
  appended: "not committed",
  snapshot: "in the snapshot",
  absent: "not in the log",
};

export class Log {
  /** Entries with the command `bookkeeping` are narrow and have no text. */
  constructor(bookkeeping = null) {
    this.bookkeeping = bookkeeping;
    /** Whether the rows show the commit, match and next indexes. */
    this.hasIndexes = true;
    const name = { role: "img", "aria-label": "Logs by node and index" };
    this.picture = svg("svg.picture.log#raft-log", name);
    this.legend = element("div.drawing-legend");
    this.element = element("div.frame", this.picture, this.legend);
  }

  /** Draws a row of `rowRem` rem for each node. */
  update(nodes, leader, rowRem = nodes.length > 6 ? 1.75 : 2.3) {
    const [width, rem] = [widthOf(this.element), unit()];
    const inputs = [width, rem, rowRem, this.hasIndexes, leader, ...nodes];
    if (width === 0 || isSameList(this.inputs, inputs)) return;
    this.inputs = inputs;
    const longest = Math.max(...nodes.map((node) => [...node.name].length));
    const left = rem * (0.9 + 0.58 * Math.min(longest, 7));
    const values = rem * (nodes.some((node) => viewOf(node).values) ? VALUES_REM : 0);
    // Lessons ask about the commit index, so the simulator keeps it on a narrow screen.
    const fitting = width - values < rem * 28 ? INDEXES.slice(0, values > 0 ? 1 : 0) : INDEXES;
    const names = this.hasIndexes ? fitting : [];
    const numbers = rem * INDEX_REM * names.length;
    const right = width - numbers - values;
    const rowHeight = rem * rowRem;
    const views = nodes.map(viewOf);
    const wide = this.fit(views, left, right, rem, true);
    // In the simulator, the place where the logs diverge matters more than their commands.
    const hasCommands = values === 0 || !disagree(views, wide[0].index - 1);
    const shown = hasCommands ? wide : this.fit(views, left, right, rem, false);
    const layout = { rem, shown, hasCommands, rowHeight, right, names, values, width };
    const head = (x, label) =>
      svg("text.log-head", { x, y: rem * 0.8, "text-anchor": "middle" }, label);
    const height = rem * 1.2 + nodes.length * rowHeight;
    setSize(this.picture, width, height);
    patch(
      this.picture,
      shown.map(({ isNarrow, x, step, index }) => !isNarrow && head(x + step / 2, count(index))),
      names.map((name, at) => head(numberX(layout, at), name)),
      values > 0 && head(width - values / 2, "state machine"),
      nodes.map((node, at) => drawRow(node, leader, rem * 1.2 + at * rowHeight, layout)),
    );
    const terms = nodes.flatMap((node) =>
      shown.flatMap(({ index }) => entryAt(viewOf(node), index)?.term ?? []),
    );
    const entries = [
      ...termLegend(terms, "committed, from term", "block node"),
      ["dashed: not committed"],
      this.picture.querySelector(".snapshot") && [
        DESCRIPTIONS.snapshot,
        { class: "block entry snapshot" },
      ],
    ];
    patch(this.legend, this.hasIndexes && legend(entries.filter(Boolean), "Log legend"));
  }

  /** The latest columns that fit between `left` and `right`, stretched to fill that room. */
  fit(views, left, right, rem, hasCommands) {
    const measure = (index) => {
      if (!hasCommands) return { index, isNarrow: false, size: rem * TERM_REM };
      const commands = views.flatMap((view) => entryAt(view, index)?.command ?? []);
      const isNarrow =
        commands.length > 0 && commands.every((command) => command === this.bookkeeping);
      const needed =
        0.4 + CHARACTER_REM * Math.max(0, ...commands.map((command) => command.length));
      const size = rem * (isNarrow ? NARROW_REM : clamp(needed, COLUMN_REM, WIDE_REM));
      return { index, isNarrow, size };
    };
    for (let total = COLUMNS_LIMIT; ; total -= 1) {
      const { from } = columns(views, total);
      const all = Array.from({ length: total }, (_, at) => measure(from + at));
      const before = (end) => all.slice(0, end).reduce((sum, column) => sum + column.size, 0);
      const scale = (right - left) / before(total);
      if (scale >= 1 || total === 3)
        return all.map((column, at) => ({
          ...column,
          x: left + before(at) * scale,
          step: column.size * scale,
        }));
    }
  }
}

/** Whether two logs have entries from different terms at this index. */
const disagree = (views, index) =>
  new Set(views.flatMap((view) => entryAt(view, index)?.term ?? [])).size > 1;

const numberX = ({ right, rem }, column) => right + (column + 0.55) * rem * INDEX_REM;

function drawRow(node, leader, y, layout) {
  const view = viewOf(node);
  const progress =
    leader &&
    node !== leader &&
    viewOf(leader).members.find((member) => text(member.id) === view.id);
  const indexes = [view.commit, progress?.matched, progress?.next].map((index) =>
    number(index, null),
  );
  const middle = (layout.rowHeight - 4) / 2;
  const name = {
    class: node === leader ? "log-name leads" : "log-name",
    "data-health": node.health,
  };
  return svg(
    "g",
    { "data-log": node.key, "data-health": node.health, transform: `translate(0 ${y})` },
    svg("text", { ...name, y: middle, dy: "0.35em" }, truncate(node.name, 7)),
    layout.shown.map((column) => drawCell(node, column, layout)),
    (view.seen ? indexes.slice(0, layout.names.length) : []).map((value, at) =>
      svg(
        "text.log-number",
        { x: numberX(layout, at), y: middle, dy: "0.35em" },
        value === null ? "" : count(value),
      ),
    ),
    layout.values > 0 && drawValues(node, layout),
  );
}

/** The state machine is in memory, so a node that is down has none. */
function drawValues(node, { width, values, rowHeight, rem }) {
  const view = viewOf(node);
  if (node.health === "unreachable" || view.values === null) return null;
  const height = rowHeight - 4;
  const all = view.values.join(" ") + (view.keys > view.values.length ? " …" : "");
  const label = truncate(all, Math.floor(values / (rem * 0.5)));
  return svg(
    "g.log-values",
    { "data-empty": all === "" },
    svg("title", `State machine of ${node.name}: ${all || "empty"}`),
    svg("rect", { x: width - values + 1, width: values - 2, height, rx: rem * 0.6 }),
    svg("text", { x: width - values / 2, y: height / 2, dy: "0.35em" }, label || "empty"),
  );
}

function drawCell(node, { index, x, step, isNarrow }, { rowHeight, rem, hasCommands }) {
  const view = viewOf(node);
  const [state, entry] = [view.seen ? cell(view, index) : "absent", entryAt(view, index)];
  const [width, height] = [step - 3, rowHeight - 4];
  const content = entry ? ` (term ${entry.term}, ${entry.command})` : "";
  const line = (kind, y, label) =>
    !isNarrow && svg(`text.${kind}`, { x: x + width / 2, y: height * y, dy: "0.35em" }, label);
  return svg(
    "g",
    {
      class: `entry ${state}${isNarrow ? " narrow" : ""}`,
      "data-color": entry ? termColor(entry.term) : "soft",
    },
    svg("title", `${node.name}: entry ${index}${content} is ${DESCRIPTIONS[state]}`),
    svg("rect", { x, width, height, rx: 3 }),
    entry && line("entry-term", hasCommands ? 0.28 : 0.5, `t${truncate(String(entry.term), 5)}`),
    entry &&
      hasCommands &&
      line("entry-command", 0.72, truncate(entry.command, Math.floor(width / rem / CHARACTER_REM))),
  );
}
