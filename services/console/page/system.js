// The page of a system: its drawing, a table of its nodes, and its guarantees, commands and events.

import { Commands } from "./commands.js";
import { Keyed, element, page, setText, set, noNodes } from "./dom.js";
import { Feed } from "./feed.js";
import { truncate, title, words } from "./format.js";
import { Guarantees } from "./guarantees.js";
import { systems } from "./run.js";
import { nodesOf } from "./state.js";
import { list, record, text } from "./values.js";

/** The most columns of the table; the panel of a node shows everything. */
const COLUMNS_LIMIT = 10;
/** Time between two attempts to load a system's commands and drawing. */
const RETRY_MS = 2000;

export class SystemView {
  constructor(app, system) {
    this.app = app;
    this.system = system;
    this.about = element("p.lead");
    this.simulator = element(
      "a.button#simulate",
      { href: `/simulate/${system}`, hidden: true },
      "Step through it in the simulator",
    );
    this.drawn = element("div.stack");
    this.commands = element("div");
    this.table = new Table(app);
    this.guarantees = new Guarantees();
    this.feed = new Feed({ heading: "Events", max: 12, id: `${system}-feed` });
    this.empty = noNodes(title(system), `ensemble up ${system}`);
    this.content = element(
      "div.stack",
      this.drawn,
      this.table.element,
      element("div.halves", this.commands, this.guarantees.element),
      this.feed.element,
    );
    this.element = page(
      truncate(title(system), 60),
      element("div.row.between", this.about, this.simulator),
      this.empty,
      this.content,
    );
    this.load();
  }

  /** Loads the system's definition and its drawing. */
  async load() {
    let definition;
    try {
      definition = record((await systems()).get(this.system));
      const script = text(definition.script);
      if (script) {
        const { Drawing } = await import(`/panel/${this.system}/${script}`);
        this.drawing = new Drawing(this.app);
        this.drawn.append(this.drawing.element);
      }
    } catch (error) {
      setText(this.about, error.message);
      if (!this.closed) setTimeout(() => this.load(), RETRY_MS);
      return;
    }
    setText(this.about, text(record(definition).about));
    this.simulator.hidden = definition.has_simulation !== true;
    const commands = list(record(definition).commands);
    if (commands.length > 0) {
      this.form = new Commands(this.app, this.system, commands, list(definition.examples));
      this.commands.append(this.form.element);
    }
    this.app.draw(true);
  }

  update(app, jumped) {
    const nodes = nodesOf(app.state, this.system);
    this.empty.hidden = nodes.length > 0;
    this.content.hidden = nodes.length === 0;
    this.drawing?.update(app, jumped);
    this.table.update(nodes);
    this.guarantees.update(app, (each) => each.system === this.system);
    const wanted = (_key, system) => system === this.system;
    wanted.id = this.system;
    this.feed.update(app.state, wanted);
  }

  close() {
    this.closed = true;
    this.drawing?.close?.();
    this.form?.close();
  }
}

/** The nodes with the scalar fields of their views. */
class Table {
  constructor(app) {
    this.head = element("tr");
    const body = element("tbody");
    this.element = element("div.frame", element("table#nodes", element("thead", this.head), body));
    this.rows = new Keyed(
      body,
      (key) => {
        const button = element("button", { "data-node": key, onclick: () => app.choose(key) });
        return { node: element("tr", element("th", { scope: "row" }, button)), button };
      },
      (row, node) => this.draw(row, node),
    ).inOrder();
  }

  update(nodes) {
    const names = new Set(
      nodes.flatMap((node) => Object.keys(record(node.view)).filter(isScalar(node))),
    );
    const columns = [...names].slice(0, COLUMNS_LIMIT);
    if (columns.join() !== this.columns?.join()) {
      this.columns = columns;
      const heads = ["node", "health", ...columns];
      this.head.replaceChildren(
        ...heads.map((name) => element("th", { scope: "col" }, words(name))),
      );
      this.rows.reset();
    }
    this.rows.show(nodes.map((node) => [node.key, node]));
  }

  draw(row, node) {
    if (row.shown === node) return;
    row.shown = node;
    setText(row.button, node.name);
    set(row.button, { "data-health": node.health });
    const view = record(node.view);
    const cells = [words(node.health), ...this.columns.map((name) => cell(view[name]))];
    row.node.replaceChildren(
      row.node.firstChild,
      ...cells.map((value) => element("td.numbers", value)),
    );
  }
}

/** Whether a field of a view fits into a table cell. */
const isScalar = (node) => (name) => {
  const value = node.view[name];
  return value === null || typeof value !== "object";
};

/** A field that is null at one node may be an object at another. */
function cell(value) {
  if (value === null || value === undefined) return "–";
  return truncate(typeof value === "object" ? JSON.stringify(value) : String(value), 24);
}
