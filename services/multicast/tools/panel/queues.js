// Shows each node's clock, the last messages that it delivered, and its hold-back queue. A queued
// message has a dot for each member, which fills in once that member has acknowledged it.

import { element, memo, patch, table } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { clamp, list, number, record, text } from "/page/values.js";

const DELIVERED_LIMIT = 3;
/** A queue has room for about this many dots. */
const DOTS_LIMIT = 12;

/** The id that a node uses in timestamps, which is the number at the end of its name. */
export const idOf = (node) => number(Number(/\d*$/.exec(node.name)[0]));

export const colorOf = (id) => `var(--s${id % 8})`;

export class Queues {
  constructor() {
    this.rows = element("tbody");
    const headings = ["Node", "Clock", "Delivered", "Queue and acknowledgments"];
    this.element = table("table.queues", headings, this.rows);
  }

  update(nodes) {
    const rows = nodes.map((node) => memo(node.key, [node], () => drawRow(node)));
    patch(this.rows, rows);
  }
}

function drawRow(node) {
  const shown = node.health === "unreachable" ? null : node.view;
  const view = record(shown);
  const batches = list(view.batches).map(record);
  const delivered = batches.filter((batch) => batch.delivered).slice(-DELIVERED_LIMIT);
  const room = clamp(Math.round(DOTS_LIMIT / list(view.members).length), 1, 3);
  const queued = batches.filter((batch) => !batch.delivered).slice(0, room);
  const more = number(view.pending) - queued.length;
  const draw = (some) => some.map((batch) => drawBatch(batch, list(view.members)));
  return element(
    "tr",
    // A simulated node has only a name.
    element("th", { scope: "row" }, node.label ?? node.name),
    element("td", shown ? text(view.clock) : "down"),
    element("td", element("div", draw(delivered))),
    element("td", element("div", draw(queued), more > 0 && `+${more}`)),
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
        title: `${missing.has(member) ? "Waiting for" : "Acknowledged by"} node ${text(member)}`,
      },
      text(member),
    );
  return element(
    "span.batch",
    {
      "data-delivered": batch.delivered === true,
      title: words,
      style: { "--color": isView ? "var(--line-strong)" : colorOf(number(batch.sender)) },
    },
    element("b", truncate(words, 10)),
    element(
      "small",
      `(${text(batch.clock)}, n${text(batch.sender)})`,
      !batch.delivered && members.map(acknowledgement),
    ),
  );
}
