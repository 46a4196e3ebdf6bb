// Draws the chat beside a Lamport diagram: a line for each node, a dot for each message at the
// clock of its sender, and arrows to the clocks at which the others received it.

import { Queues, colourOf, idOf } from "./queues.js";
import { Keyed, element, field, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { run } from "/page/run.js";
import { nodesOf } from "/page/state.js";
import { NodeGlyph, enter, leave, walk } from "/page/glyph.js";
import { list, number, record, text } from "/page/values.js";

const MESSAGES_LIMIT = 200;
/** The most messages that the diagram shows. It shows fewer if their clocks would overlap. */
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
    this.queues = new Queues();
    this.element = element(
      "div.halves",
      element(
        "div.stack",
        this.frame,
        element(
          "p.soft",
          "The numbers are Lamport clocks. A large dot is a send, and is full when the message is delivered. A small dot is a receipt, and is full when the sender has its acknowledgement.",
        ),
        element("div.scroll", this.queues.element),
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
    this.queues.update(nodes);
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
      if (idOf(node) === timestamp.sender) message.waitsFor = list(each.waits_for);
      if (typeof each.received === "number") message.received.set(node.key, each.received);
      this.messages.set(key, message);
    }
  }

  draw(nodes, width) {
    const size = unit();
    const [left, gap, top] = [size * 4, size * 4.5, size * 2];
    const height = top + gap * (nodes.length - 1) + size * 2.5;
    const rows = new Map(nodes.map((node, at) => [node.key, top + at * gap]));
    const { messages, clocks } = latestThatFit(
      [...this.messages.values()],
      width - left - size * 3.5,
    );
    const step = (width - left - size * 3.5) / Math.max(1, clocks.length - 1);
    const x = new Map(clocks.map((clock, at) => [clock, left + size + at * step]));
    set(this.picture, { viewBox: `0 0 ${width} ${height}`, width, height });
    this.keyed.show(
      nodes.map((node) => [node.key, { node, spot: { x: size * 1.8, y: rows.get(node.key) } }]),
    );
    enter(this.keyed.elements.values());
    const drawn = [...rows.values()].map((y) =>
      svg("line.tick", { x1: left, x2: width, y1: y, y2: y }),
    );
    const shapes = messages.map((message) => drawMessage(message, nodes, x, rows));
    this.lines.replaceChildren(
      ...drawn,
      ...shapes.flatMap((it) => it.arrows),
      ...shapes.flatMap((it) => it.events),
    );
  }
}

/** The latest messages whose clocks fit side by side into a width, and these clocks in order. */
function latestThatFit(all, width) {
  const messages = all.filter((it) => it.timestamp.epoch === all.at(-1).timestamp.epoch);
  for (let count = DRAWN; ; count -= 1) {
    const latest = messages.slice(-count);
    const used = latest.flatMap(({ timestamp, received }) => [
      timestamp.clock,
      ...received.values(),
    ]);
    const clocks = [...new Set(used)].sort((a, b) => a - b);
    const labelWidth = unit() * (0.9 + 0.5 * String(clocks.at(-1)).length);
    if (count === 1 || clocks.length * labelWidth <= width) return { messages: latest, clocks };
  }
}

/** The send and the receipts of a message, and the arrows between them. */
function drawMessage(message, nodes, x, rows) {
  const { timestamp, received, members, delivered, waitsFor } = message;
  const sender = nodes.find((node) => idOf(node) === timestamp.sender);
  if (!sender) return { arrows: [], events: [] };
  const [size, colour] = [unit(), colourOf(timestamp.sender)];
  const words =
    members.length > 0 ? `members ${members.join(", ")}` : `${message.name}: ${message.text}`;
  const spot = (node, clock) => ({ x: x.get(clock), y: rows.get(node.key), clock });
  const event = (at, radius, isFull) => {
    const style = { fill: isFull ? colour : "var(--ground)", stroke: colour };
    return svg(
      "g.lamport-event",
      { transform: `translate(${at.x} ${at.y})` },
      svg("title", `clock ${at.clock}, ${words}`),
      svg("circle", { r: size * radius, style }),
      svg("text", { x: size * 0.2, y: -size * 0.55 }, String(at.clock)),
    );
  };
  const from = spot(sender, timestamp.clock);
  const shapes = { arrows: [], events: [event(from, 0.35, delivered)] };
  for (const node of nodes.filter((it) => it !== sender && received.has(it.key))) {
    const to = spot(node, received.get(node.key));
    const isAcknowledged = waitsFor ? !waitsFor.includes(idOf(node)) : delivered;
    shapes.arrows.push(arrow(from, to, colour));
    shapes.events.push(event(to, 0.2, isAcknowledged));
  }
  return shapes;
}

function arrow(from, to, colour) {
  const [size, dx, dy] = [unit(), to.x - from.x, to.y - from.y];
  const length = Math.hypot(dx, dy) - size * 0.25;
  return svg("path", {
    d: `M0 0H${length}l${-size * 0.6} ${-size * 0.2}v${size * 0.4}L${length} 0`,
    transform: `translate(${from.x} ${from.y}) rotate(${(Math.atan2(dy, dx) * 180) / Math.PI})`,
    style: { stroke: colour, fill: colour },
  });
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
