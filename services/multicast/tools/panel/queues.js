// The clock of each node, the last texts that it has delivered, and its hold-back queue. A text in
// a queue has a dot for each member, which is full when that member has acknowledged it.

import { Keyed, element } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { clamp, list, number, record, text } from "/page/values.js";

const DELIVERED_LIMIT = 3;
/** A queue has room for about this many dots. */
const DOTS_LIMIT = 12;

/** The id of a node in timestamps: the number at the end of its name. */
export const idOf = (node) => number(Number(/\d*$/.exec(node.name)[0]));

export const colourOf = (id) => `var(--s${id % 8})`;

export class Queues {
  constructor() {
    const rows = element("tbody");
    const headings = ["Node", "Clock", "Delivered", "Queue and acknowledgements"];
    const head = headings.map((name) => element("th", { scope: "col" }, name));
    this.element = element("table.queues", element("thead", element("tr", head)), rows);
    this.rows = new Keyed(rows, () => element("tr"), drawRow).inOrder();
  }

  update(nodes) {
    this.rows.show(nodes.map((node) => [node.key, node]));
  }
}

function drawRow(row, node) {
  const shown = node.health === "unreachable" ? null : node.view;
  if (row.shown === shown && row.hasChildNodes()) return;
  row.shown = shown;
  const view = record(shown);
  const batches = list(view.batches).map(record);
  const delivered = batches.filter((it) => it.delivered).slice(-DELIVERED_LIMIT);
  const room = clamp(Math.round(DOTS_LIMIT / list(view.members).length), 1, 3);
  const queued = batches.filter((it) => !it.delivered).slice(0, room);
  const more = number(view.pending) - queued.length;
  const cells = (some) => some.map((batch) => drawBatch(batch, list(view.members)));
  row.replaceChildren(
    // A simulated node has only a name.
    element("th", { scope: "row" }, node.label ?? node.name),
    element("td", shown ? text(view.clock) : "down"),
    element("td", element("div", cells(delivered))),
    element("td", element("div", cells(queued), more > 0 && `+${more}`)),
  );
}

function drawBatch(batch, members) {
  const isView = list(batch.members).length > 0;
  const words = isView ? `${list(batch.members).length} members` : text(batch.text);
  const missing = new Set(list(batch.waits_for));
  const acknowledgement = (member) =>
    element(
      "i",
      {
        "data-missing": missing.has(member),
        title: `${missing.has(member) ? "Waits for" : "Acknowledged by"} node ${text(member)}`,
      },
      text(member),
    );
  return element(
    "span.batch",
    {
      "data-delivered": batch.delivered === true,
      title: words,
      style: { "--colour": isView ? "var(--line-strong)" : colourOf(number(batch.sender)) },
    },
    element("b", truncate(words, 10)),
    element(
      "small",
      `(${text(batch.clock)}, n${text(batch.sender)})`,
      !batch.delivered && members.map(acknowledgement),
    ),
  );
}
