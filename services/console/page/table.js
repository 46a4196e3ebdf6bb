// The nodes of a system with the scalar fields of their views.

import { Keyed, element, set, setText } from "/page/dom.js";
import { truncate, words } from "/page/format.js";
import { fieldLabel, formatField } from "/page/tree.js";
import { record } from "/page/values.js";

/** The most columns of the table; the panel of a node shows everything. */
const COLUMNS_LIMIT = 10;

export class Table {
  constructor(app) {
    this.head = element("tr");
    const body = element("tbody");
    this.element = element("div.scroll", element("table#nodes", element("thead", this.head), body));
    this.rows = new Keyed(
      body,
      (key) => {
        const button = element("button.link", { "data-row": key, onclick: () => app.inspect(key) });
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
        ...heads.map((name) => element("th", { scope: "col" }, fieldLabel(name))),
      );
      this.rows.reset();
    }
    this.rows.show(nodes.map((node) => [node.key, node]));
  }

  draw(row, node) {
    if (row.shown === node) return;
    row.shown = node;
    setText(row.button, node.service);
    set(row.button, { "data-health": node.health });
    const view = record(node.view);
    const cells = [
      words(node.health),
      ...this.columns.map((name) => truncate(formatField(name, view[name]), 24)),
    ];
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
