// Draws the nodes on a ring, the clients on its left, the services on its right, and the messages
// between them.

import { patch, set, svg, unit } from "/page/dom.js";
import { Flights, edge } from "/page/flights.js";
import { short } from "/page/format.js";
import { NodeGlyph, enter, walk } from "/page/glyph.js";

const HEALTH = { up: "serving", paused: "not_serving", down: "unreachable" };
const SERVICES = new Set(["lin-kv", "seq-kv", "lww-kv", "lin-tso"]);
/** With more nodes, the links that work are not drawn. */
const CROWD = 9;
/** The shortest flight in ms, so that a message without latency is visible. */
const FLIGHT_MS = 600;
/** How many flights start in each update. They are a sample of the messages. */
const LAUNCHES_LIMIT = 6;
/** How many flights have a label. More labels would cover each other. */
const LABELS_LIMIT = 6;

const isClient = (name) => /^c\d+$/.test(name);

export class Stage {
  /** `select(name)` is called for a click on a node. */
  constructor(frame, select) {
    this.frame = frame;
    this.select = select;
    this.glyphs = new Map();
    this.services = new Set();
    this.places = new Map();
    /** The blocked links, each as `sender destination`. */
    this.blocked = new Set();
    this.flights = new Flights();
    this.wires = svg("g.wires");
    this.outsiders = svg("g");
    this.nodes = svg("g");
    const root = svg("svg.picture", this.wires, this.outsiders, this.nodes, this.flights.layer);
    frame.append(root);
    walk(root, () => this.glyphs.values());
  }

  show(view, selected) {
    const names = view.nodes.map(([name]) => name);
    this.radius = unit() * (names.length > CROWD ? 1.3 : 1.9);
    this.arrange(names);
    for (const [name, status] of view.nodes) {
      const role = status === "up" ? "" : status;
      const health = HEALTH[status];
      const node = { key: name, name, system: "node", role, health, faults: {} };
      if (!this.glyphs.has(name)) {
        this.glyphs.set(name, new NodeGlyph(node, this.select, { radius: this.radius }));
        this.nodes.append(this.glyphs.get(name).node);
      }
      this.glyphs.get(name).place(this.places.get(name));
      this.glyphs.get(name).update(node, 0, selected.has(name));
    }
    enter(this.glyphs.values());
    this.blocked = new Set(view.blocked.map(([from, to]) => `${names[from]} ${names[to]}`));
    this.drawWires(names);
    const outsiders = ["clients", ...this.services].map((name) => this.outsider(name));
    patch(this.outsiders, outsiders);
  }

  arrange(names) {
    const [width, height, rem] = [this.frame.clientWidth, this.frame.clientHeight, unit()];
    const [x, y] = [width / 2, height / 2];
    const size = names.length === 1 ? 0 : Math.max(rem * 4, Math.min(x - rem * 9, y - rem * 3.2));
    names.forEach((name, index) => {
      const angle = (index / names.length) * 2 * Math.PI - Math.PI / 2;
      this.places.set(name, { x: x + Math.cos(angle) * size, y: y + Math.sin(angle) * size });
    });
    this.places.set("clients", { x: rem * 2.6, y });
    [...this.services].forEach((name, index) => {
      const offset = (index - (this.services.size - 1) / 2) * rem * 4;
      this.places.set(name, { x: width - rem * 2.6, y: y + offset });
    });
  }

  outsider(name) {
    const [{ x, y }, rem] = [this.places.get(name), unit()];
    return svg(
      "g.outsider",
      svg("rect", { x: x - rem * 2.5, y: y - rem, width: rem * 5, height: rem * 2, rx: 8 }),
      svg("text", { x, y, dy: "0.35em" }, name),
    );
  }

  isBlocked(from, to) {
    return this.blocked.has(`${from} ${to}`);
  }

  drawWires(names) {
    const spots = names.map((name) => this.places.get(name));
    const wires = [];
    spots.forEach((one, from) => {
      spots.slice(0, from).forEach((other, to) => {
        const there = this.isBlocked(names[from], names[to]);
        const back = this.isBlocked(names[to], names[from]);
        if (!there && !back && names.length > CROWD) return;
        const ends = { x1: one.x, y1: one.y, x2: other.x, y2: other.y };
        wires.push(svg("line", { ...ends, "data-blocked": there || back }));
        if (there !== back) wires.push(there ? arrow(one, other) : arrow(other, one));
      });
    });
    set(this.wires, { "data-crowded": names.length > CROWD });
    patch(this.wires, wires);
  }

  /** Animates a sample of the messages, spread over `interval` ms. */
  launch(messages, interval) {
    for (const { to } of messages) if (SERVICES.has(to)) this.services.add(to);
    // A fixed stride could hit only the requests, or only one node.
    const chance = LAUNCHES_LIMIT / messages.length;
    const sample = messages.filter(() => Math.random() < chance);
    sample.forEach((message, index) => this.fly(message, (index / sample.length) * interval));
  }

  fly(message, after) {
    const place = (name) => this.places.get(isClient(name) ? "clients" : name);
    const [sender, destination] = [place(message.from), place(message.to)];
    if (!sender || !destination || sender === destination) return;
    // The test may report a drop only later, but the message must not seem to arrive.
    const isDropped = message.dropped_by !== null || this.isBlocked(message.from, message.to);
    const hasClient = isClient(message.from) || isClient(message.to);
    const kind = /_ok$|^error$/.test(message.label) ? "response" : "request";
    const middle = { x: (sender.x + destination.x) / 2, y: (sender.y + destination.y) / 2 };
    const labels = [...this.flights.all].filter((flight) => flight.label).length;
    this.flights.launch({
      from: edge(sender, destination, this.radius),
      to: isDropped ? middle : edge(destination, sender, this.radius),
      kind: isDropped ? "dropped" : hasClient ? "client" : kind,
      label: labels < LABELS_LIMIT ? short(message.label, 16) : null,
      after,
      lasts: Math.max(FLIGHT_MS, (message.ended_us - message.sent_us) / (isDropped ? 2000 : 1000)),
      radius: hasClient ? 3.5 : 5,
    });
  }
}

/** Points in the direction in which a link drops messages. */
function arrow(from, to) {
  const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI;
  const middle = `${(from.x + to.x) / 2} ${(from.y + to.y) / 2}`;
  return svg("path", {
    d: "M-6-5L6 0L-6 5z",
    transform: `translate(${middle}) rotate(${degrees})`,
  });
}
