// Draws the pipeline: numbers leave the source, the active master hands them to workers, and their
// squares go to the registry. The heading shows the epoch and the active master.

import { Keyed, element, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { Flights, edge } from "/page/flights.js";
import { count, truncate } from "/page/format.js";
import { Links } from "/page/links.js";
import { links, nodesOf } from "/page/state.js";
import { NodeGlyph, enter, leave, walk } from "/page/glyph.js";
import { number, record, text } from "/page/values.js";

/** The duration of each of the four hops in the animation of a number. */
const STEP_MS = 330;
/** The positions of the columns, as fractions of the width. */
const COLUMNS = { source: 0.13, master: 0.48, worker: 0.86 };

const roleOf = (node) => node.role.replace("pipeline-", "");

export class Drawing {
  constructor(app) {
    this.flights = new Flights();
    this.links = new Links();
    this.glyphs = svg("g");
    this.epoch = svg("text.big", { "text-anchor": "middle" });
    this.active = svg("text.big-under", { "text-anchor": "middle" });
    this.picture = svg(
      "svg.picture#pipeline-picture",
      { role: "group", "aria-label": "The pipeline's processes: arrow keys move between them" },
      this.links.layer,
      this.epoch,
      this.active,
      this.flights.layer,
      this.glyphs,
    );
    this.frame = element("div.frame", this.picture);
    this.last = element("p.numbers#pipeline-last");
    this.element = element("div.stack", this.frame, legend(), this.last);
    this.keyed = new Keyed(
      this.glyphs,
      (_key, node) =>
        new NodeGlyph(node, (key, byKeyboard) => app.choose(key, byKeyboard), {
          radius: unit() * 1.8,
          detail: true,
        }),
      (glyph, node) => {
        glyph.place(this.positions.get(node.key));
        glyph.update(node, app.now, app.chosen === node.key, describe(node));
      },
      leave,
    );
    walk(this.picture, () => [...this.keyed.elements.values()]);
    /** The index of the last result that was drawn for each master. */
    this.lastIndex = new Map();
  }

  update(app, jumped) {
    const nodes = nodesOf(app.state, "pipeline");
    const width = widthOf(this.frame);
    if (nodes.length === 0 || width === 0) return;
    this.layOut(nodes, width, unit());
    if (this.drawn !== app.state.nodes || this.chosen !== app.chosen) {
      Object.assign(this, { drawn: app.state.nodes, chosen: app.chosen });
      const pipelineLinks = [...links(app.state)].filter(([, [one]]) => one.system === "pipeline");
      this.links.show(new Map(pipelineLinks), this.positions, app.chosen);
    }
    this.keyed.show(nodes.map((each) => [each.key, each]));
    enter(this.keyed.elements.values());
    const registry = record(nodes.find((each) => roleOf(each) === "registry")?.view);
    setText(this.epoch, `epoch ${truncate(text(registry.epoch, "?"), 9)}`);
    setText(
      this.active,
      text(registry.active) ? `${truncate(text(registry.active), 16)} is active` : "",
    );
    if (jumped) {
      this.flights.clear();
      this.lastIndex.clear();
    }
    for (const node of nodes) if (roleOf(node) === "master") this.show(node, nodes);
  }

  /** Places the processes: a column for each role, and the registry below. */
  layOut(nodes, width, size) {
    const key = `${width} ${size} ${nodes.map((each) => each.key).join()}`;
    if (key === this.layoutKey) return;
    this.layoutKey = key;
    if (this.size !== size) this.keyed.reset();
    Object.assign(this, { size, drawn: null, positions: new Map() });
    const columns = Object.entries(COLUMNS).map(([role, at]) => [
      at * width,
      nodes.filter((each) => roleOf(each) === role),
    ]);
    const top = size * 5.5;
    const row = size * 7.2;
    const rows = Math.max(1, ...columns.map(([, column]) => column.length));
    for (const [x, column] of columns) {
      column.forEach((node, at) => {
        const y = top + (at + (rows - column.length) / 2) * row;
        this.positions.set(node.key, { x, y });
      });
    }
    const middle = COLUMNS.master * width;
    for (const node of nodes) {
      if (!this.positions.has(node.key))
        this.positions.set(node.key, { x: middle, y: top + rows * row });
    }
    const height = top + rows * row + size * 5;
    set(this.picture, { viewBox: `0 0 ${width} ${height}`, width, height });
    set(this.epoch, { x: middle, y: size * 1.5 });
    set(this.active, { x: middle, y: size * 3 });
  }

  /** Animates the last result of a master, once. */
  show(master, nodes) {
    const result = record(record(master.view).last);
    const index = number(result.index);
    const before = this.lastIndex.get(master.key);
    this.lastIndex.set(master.key, index);
    if (index === 0 || before === index) return;
    const [value, square] = [text(result.number), text(result.square)];
    setText(
      this.last,
      `Result ${count(index)}: ${truncate(value, 20)}² = ${truncate(square, 40)}, computed by ` +
        `${truncate(text(result.worker), 20)}, reported by ${truncate(text(result.master), 20)}`,
    );
    // A result from before the page was opened is not animated.
    if (before === undefined) return;
    const find = (matches) => this.positions.get(nodes.find(matches)?.key);
    const at = this.positions.get(master.key);
    const source = find((each) => roleOf(each) === "source");
    const worker = find((each) => each.name === text(result.worker));
    const registry = find((each) => roleOf(each) === "registry");
    this.fly(0, source, at, "request", value);
    this.fly(1, at, worker, "request", value);
    this.fly(2, worker, at, "response", square);
    this.fly(3, at, registry, "response", square);
  }

  fly(step, a, b, kind, label) {
    if (!a || !b) return;
    const radius = this.size * 1.8;
    const [from, to] = [edge(a, b, radius), edge(b, a, radius)];
    const after = step * STEP_MS;
    this.flights.launch({ from, to, kind, label: truncate(label, 9), after, lasts: STEP_MS });
  }

  close() {
    this.flights.clear();
  }
}

/** The two lines below a process. */
function describe(node) {
  const view = record(node.view);
  const byRole = {
    source: ["source", `${count(view.sent)} sent`],
    master: [text(view.role, "master"), `${count(view.reported)} reported`],
    worker: ["worker", `${count(view.squared)} squared`],
    registry: ["registry", `${count(view.reported)} results`],
  };
  const [role, detail] = byRole[roleOf(node)] ?? [roleOf(node), ""];
  const prefix = node.health === "unreachable" ? "was " : "";
  return { role: prefix + role, detail: node.view ? detail : "" };
}

function legend() {
  const item = (kind, words) => element("li", element("i.swatch", { "data-flight": kind }), words);
  return element(
    "ul.legend",
    { "aria-label": "Legend" },
    item("request", "a number"),
    item("response", "its square"),
  );
}
