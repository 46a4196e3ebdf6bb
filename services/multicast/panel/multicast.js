// Draws the chat beside a Lamport diagram: a line for each node, a dot for each message at the
// clock of its sender, and lines to the clocks at which the others received it.

import { Keyed, element, field, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { run } from "/page/run.js";
import { nodesOf } from "/page/state.js";
import { NodeGlyph, enter, leave, walk } from "/page/glyph.js";
import { list, number, record, text } from "/page/values.js";

const MESSAGES_LIMIT = 200;
/** The latest messages, which the diagram shows. */
const DRAWN = 10;

export class Drawing {
  constructor(app) {
    this.app = app;
    this.messages = new Map();
    this.lines = svg("g", { "aria-hidden": "true" });
    this.glyphs = svg("g");
    this.picture = svg(
      "svg.picture#multicast-diagram",
      { role: "group", "aria-label": "The Lamport diagram: arrow keys walk among the nodes" },
      this.lines,
      this.glyphs,
    );
    this.keyed = new Keyed(
      this.glyphs,
      (_key, { node }) =>
        new NodeGlyph(node, (key, byKeyboard) => app.choose(key, byKeyboard), {
          radius: unit() * 1.2,
          label: false,
        }),
      (glyph, { node, spot }) => {
        glyph.place(spot);
        glyph.update(node, app.now, app.chosen === node.key);
      },
      leave,
    );
    walk(this.picture, () => [...this.keyed.elements.values()]);
    this.frame = element("div.frame", this.picture);
    this.chat = element("ol", {
      id: "multicast-chat",
      class: "feed",
      role: "log",
      tabindex: "0",
      style: { "max-height": "24rem", "overflow-y": "auto" },
    });
    this.keyedLines = new Keyed(
      this.chat,
      () => element("li"),
      (row, message) => drawLine(row, message),
    ).inOrder();
    this.name = element("input#multicast-name", { value: "guest", maxlength: 64 });
    this.text = element("input#multicast-text", { required: true, autocomplete: "off" });
    this.problem = element("p.soft", { role: "status" });
    const form = element(
      "form",
      {
        class: "row",
        onsubmit: (event) => {
          event.preventDefault();
          this.send();
        },
      },
      field("Name", this.name),
      field("Message", this.text),
      element("button.primary", { type: "submit" }, "Send"),
    );
    this.element = element(
      "div.halves",
      element(
        "div.stack",
        this.frame,
        element(
          "p.soft",
          "Time runs to the right. A message is delivered when every member has it (a full dot), in the order of the senders' clocks.",
        ),
      ),
      element("section.stack", { "aria-label": "Chat" }, this.chat, form, this.problem),
    );
  }

  async send() {
    const message = this.text.value;
    this.text.value = "";
    setText(this.problem, "");
    try {
      await run("multicast", ["send", "--name", this.name.value || "guest", "--", message]);
    } catch (error) {
      setText(this.problem, error.message);
      this.text.value ||= message;
    }
  }

  update(app, jumped) {
    const nodes = nodesOf(app.state, "multicast");
    const width = widthOf(this.frame);
    if (nodes.length === 0 || width === 0) return;
    if (jumped) this.messages.clear();
    if (jumped || app.state.nodes !== this.shown) {
      for (const node of nodes) this.collect(node);
      const all = [...this.messages].sort(([, a], [, b]) => compare(a, b)).slice(-MESSAGES_LIMIT);
      this.messages = new Map(all);
      this.keyedLines.show(all.filter(([, message]) => message.delivered));
      this.chat.scrollTop = this.chat.scrollHeight;
    }
    Object.assign(this, { shown: app.state.nodes });
    this.draw(nodes, width);
  }

  /** Adds the latest messages in a node's view. */
  collect(node) {
    for (const each of list(record(node.view).batches).map(record)) {
      const timestamp = {
        epoch: number(each.epoch),
        clock: number(each.clock),
        sender: number(each.sender),
      };
      const key = `${timestamp.epoch}/${timestamp.clock}/${timestamp.sender}`;
      const known = this.messages.get(key);
      const message = known ?? { key, timestamp, received: new Map(), delivered: false };
      const members = list(each.members).map((member) => text(member));
      Object.assign(message, { name: text(each.name), text: text(each.text), members });
      message.delivered ||= each.delivered === true;
      if (typeof each.received === "number") message.received.set(node.key, each.received);
      this.messages.set(key, message);
    }
  }

  draw(nodes, width) {
    const size = unit();
    const [left, gap, top] = [size * 4, size * 4.5, size * 2];
    const height = top + gap * (nodes.length - 1) + size * 2.5;
    const rows = new Map(nodes.map((node, at) => [node.key, top + at * gap]));
    const senders = new Map(nodes.map((node) => [number(Number(/\d*$/.exec(node.name)[0])), node]));
    const messages = [...this.messages.values()].slice(-DRAWN);
    const clocks = new Set(
      messages.flatMap(({ timestamp, received }) => [timestamp.clock, ...received.values()]),
    );
    const sorted = [...clocks].sort((a, b) => a - b);
    const step = (width - left - size * 2) / Math.max(1, sorted.length - 1);
    const x = new Map(sorted.map((clock, at) => [clock, left + size + at * step]));
    set(this.picture, { viewBox: `0 0 ${width} ${height}`, width, height });
    this.keyed.show(
      nodes.map((node) => [node.key, { node, spot: { x: size * 1.8, y: rows.get(node.key) } }]),
    );
    enter(this.keyed.elements.values());
    const drawn = [...rows.values()].map((y) =>
      svg("line.tick", { x1: left, x2: width, y1: y, y2: y }),
    );
    for (const { timestamp, received, delivered, name, text: content, members } of messages) {
      const sender = senders.get(timestamp.sender);
      if (!sender) continue;
      const [from, y] = [x.get(timestamp.clock), rows.get(sender.key)];
      const colour = `var(--s${timestamp.sender % 8})`;
      for (const [key, clock] of received) {
        if (key === sender.key || !rows.has(key)) continue;
        const to = { x2: x.get(clock), y2: rows.get(key) };
        drawn.push(svg("line", { x1: from, y1: y, ...to, style: { stroke: colour } }));
      }
      const fill = delivered ? colour : "var(--ground)";
      const dot = svg("circle", {
        cx: from,
        cy: y,
        r: size * 0.35,
        style: { fill, stroke: colour },
      });
      const words = members.length > 0 ? `members ${members.join(", ")}` : `${name}: ${content}`;
      dot.append(setText(svg("title"), `clock ${timestamp.clock}, ${words}`));
      const label = { class: "log-head", x: from, y: y - size * 0.7, "text-anchor": "middle" };
      drawn.push(dot, setText(svg("text", label), timestamp.clock));
    }
    this.lines.replaceChildren(...drawn);
  }
}

/** Compares messages by their Lamport timestamps. */
function compare({ timestamp: one }, { timestamp: other }) {
  return one.epoch - other.epoch || one.clock - other.clock || one.sender - other.sender;
}

function drawLine(row, message) {
  if (row.shown === message) return;
  row.shown = message;
  const content =
    message.members.length > 0
      ? `the members are ${message.members.join(", ")}`
      : [element("b", truncate(message.name, 20)), ` ${message.text}`];
  const clock = element("span.soft.numbers", message.timestamp.clock);
  row.replaceChildren(clock, element("span", content));
}
