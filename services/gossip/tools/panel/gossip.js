// The gossip panel. It animates the latest rumor in the drawing, and lists which node each member
// heard it from, and in which round.

import { Curve } from "./spread.js";
import { summaryOf } from "./stage.js";
import { cells, element, patch, setText, table, unit } from "/page/dom.js";
import { HOP_MS } from "/page/flights.js";
import { truncate, some, span } from "/page/format.js";
import { reachableNodes } from "/page/state.js";
import { byName, clamp, list, number, record, text } from "/page/values.js";

export * from "./stage.js";

const running = (app) => reachableNodes(app.state, "gossip").map((node) => [node.name, node.label]);

const KEY = { name: "key", label: "Key", value: "motd" };
const NODE = { name: "node", label: "At node", options: running };

export const member = "node";

export const textbook = {
  about: "With only rumor mongering, an update can miss a node.",
};

export const actions = [
  {
    label: "Send",
    fields: [{ name: "rumor", label: "Rumor", value: "tea is ready" }, NODE],
    words: ({ rumor, node }) => ["send", "--node", node, "--", rumor],
    isRepeatable: true,
  },
  {
    label: "Put",
    fields: [KEY, { name: "value", label: "Value", value: "welcome" }, NODE],
    words: ({ key, value, node }) => ["put", "--node", node, "--", key, value],
  },
  {
    label: "Get",
    // The last node comes first, so that the default reads what another node has written.
    fields: [KEY, { ...NODE, options: (app) => running(app).reverse() }],
    words: ({ key, node }) => ["get", "--node", node, "--", key],
  },
];

export function observe(scene, before) {
  const versionOf = (node) => JSON.stringify(node?.state.newest?.rumor?.version);
  for (const node of scene.nodes) {
    const members = record(node.state.members);
    const having = (state) => Object.keys(members).filter((id) => members[id]?.state === state);
    node.state = { ...node.state, suspects: having("Suspect"), down: having("Down") };
    if (versionOf(node) === versionOf(before.nodes.find(({ key }) => key === node.key))) continue;
    const { from, round } = record(node.state.newest);
    if (round === 0) continue;
    scene.fly("request", [text(from), node.name], { after: (number(round, 1) - 1) * HOP_MS });
  }
}

export class Details {
  constructor() {
    this.curve = new Curve("Node ");
    this.title = element("h3#gossip-rumor");
    this.rows = element("tbody#gossip-spread");
    const headings = ["Node", "Received from", "Round", "After", "Messages sent"];
    const receipts = table("table.small", headings, this.rows);
    this.latest = element("ul#gossip-latest");
    const scroll = { "aria-label": "Reports", tabindex: 0 };
    this.reports = element("div", this.title, element("section.scroll", scroll, receipts));
    this.element = element("div.stack.gossip", this.curve.element, this.reports);
    this.more = element("section", element("h2", "Latest rumors"), this.latest);
  }

  update(scene) {
    const views = scene.nodes.map((node) => node.state);
    // The chart gets the height that the text and the table leave.
    const room = scene.app.drawingHeight / unit() - 10 - 1.6 * views.length;
    this.curve.update(summaryOf(scene), clamp(room, 6, 14));
    const time = (view) => number(record(record(view.spread).version).time);
    const author = views.reduce((best, view) => (time(view) > time(best) ? view : best), {});
    const spread = record(author.spread);
    /** @type {[string, any][]} */
    const entries = Object.entries(record(spread.reached)).map(([name, receipt]) => [
      name,
      record(receipt),
    ]);
    this.reports.hidden = entries.length === 0;
    this.show(spread, entries);
    const newest = views.reduce(
      (best, view) => (number(view.clock) > number(best.clock) ? view : best),
      {},
    );
    const item = (rumor) =>
      element(
        "li",
        element("b", `Node ${text(record(rumor.version).author)}:`),
        ` ${truncate(text(rumor.text), 80)}`,
      );
    patch(this.latest, list(newest.latest).map(record).map(item));
  }

  /** Shows what the author of the latest rumor knows about its spread. */
  show(spread, entries) {
    const messages = entries.reduce((sum, [, receipt]) => sum + number(receipt.sent), 0);
    const share = `${entries.length} of ${some(number(spread.members), "member")}`;
    setText(this.title, `Reports to the author: ${share}, ${some(messages, "message")}`);
    const order = ([a, one], [b, two]) =>
      number(one.after_us) - number(two.after_us) || byName(a, b);
    const row = ([name, { from, round, after_us, sent }]) => {
      const arrival =
        number(round) === 0 ? ["(author)", "–", "–"] : [text(from), round, span(after_us)];
      return element("tr", cells([name, ...arrival, number(sent)], "td.numbers"));
    };
    patch(this.rows, entries.sort(order).map(row));
  }
}
