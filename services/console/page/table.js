// A table of a system's nodes and the scalar fields in their views.

import { cells, element, patch, table } from "/page/dom.js";
import { truncate, words } from "/page/format.js";
import { fieldLabel, formatField } from "/page/tree.js";
import { isSameList, record } from "/page/values.js";

/** The maximum number of columns. A node's panel shows all of its fields. */
const COLUMNS_LIMIT = 10;

export class Table {
  constructor(app) {
    this.app = app;
    this.element = element("div.scroll");
  }

  update(nodes) {
    if (isSameList(this.nodes, nodes)) return;
    this.nodes = nodes;
    const names = new Set(
      nodes.flatMap((node) => Object.keys(record(node.view)).filter(isScalar(node))),
    );
    const columns = [...names].slice(0, COLUMNS_LIMIT);
    const rows = nodes.map((node) => this.row(node, columns));
    const headings = ["node", "health", ...columns].map(fieldLabel);
    patch(this.element, table("table#nodes", headings, element("tbody", rows)));
  }

  row({ key, service, health, view }, columns) {
    const onclick = () => this.app.inspect(key);
    const button = element(
      "button.link",
      { "data-row": key, "data-health": health, onclick },
      service,
    );
    const values = columns.map((name) => truncate(formatField(name, record(view)[name]), 24));
    return element(
      "tr",
      { "data-key": key, "data-health": health },
      element("th", { scope: "row" }, button),
      cells([words(health), ...values], "td.numbers"),
    );
  }
}

/** Whether a field of a view fits into a table cell. */
const isScalar = (node) => (name) => {
  const value = node.view[name];
  return value === null || typeof value !== "object";
};
