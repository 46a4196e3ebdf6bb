// Draws a running test on the stage, with the nodes in a ring, the clients on the left, the
// services on the right, and a sample of the messages between them.

import { patch, reduced, svg, unit } from "/page/dom.js";
import { short } from "/page/format.js";
import { statusLook } from "/page/glyph.js";
import { Stage, arrange, placeOnCircle } from "/page/stage.js";

const SERVICES = new Set(["lin-kv", "seq-kv", "lww-kv", "lin-tso"]);
/** The shortest time that a message is shown in ms, so that one without latency is visible. */
const FLIGHT_MS = 600;
/** How many messages are added in each update, and how many are shown at once. */
const LAUNCHES_LIMIT = 6;
const FLIGHTS_LIMIT = 48;

const placeOf = (name) => (/^c\d+$/.test(name) ? "clients" : name);

export class Cluster {
  /** `choose(name)` is called for a click on a node. */
  constructor(frame, choose) {
    this.frame = frame;
    this.services = new Set();
    /** The blocked links, each as "from>to". */
    this.partitions = new Set();
    this.looks = [];
    this.others = [];
    this.flying = [];
    this.launched = 0;
    this.boxes = svg("g");
    this.stage = new Stage({ choose }, { label: "Nodes", behind: [this.boxes] });
    frame.append(this.stage.picture);
  }

  show(view, selected) {
    const size = { width: this.frame.clientWidth, height: this.frame.clientHeight };
    const nodes = view.nodes.map(([name, status]) => ({ name, status }));
    const { shapes } = arrange(nodes, size, placeBetweenOthers);
    this.stage.resize(size.width, size.height);
    this.looks = nodes.map(({ name, status }) =>
      statusLook(name, status, { ...shapes.get(name), isSelected: selected.has(name) }),
    );
    const links = view.blocked.map(([from, to]) => `${nodes[from].name}>${nodes[to].name}`);
    this.partitions = new Set(links);
    const rem = unit();
    const other = (key, x, y) => ({ key, at: { x, y: size.height / 2 + y }, radius: rem * 1.8 });
    const services = [...this.services].map((name, index) =>
      other(name, size.width - rem * 2.6, (index - (this.services.size - 1) / 2) * rem * 4),
    );
    this.others = [other("clients", rem * 2.6, 0), ...services];
    patch(this.boxes, this.others.map(box));
    this.draw();
  }

  isBlocked(from, to) {
    return this.partitions.has(`${from}>${to}`);
  }

  /** Adds a sample of the messages, spread over `interval` ms. */
  launch(messages, interval) {
    for (const { to } of messages) if (SERVICES.has(to)) this.services.add(to);
    const places = new Set([...this.looks, ...this.others].map((look) => look.key));
    const isVisible = ({ from, to }) =>
      places.has(placeOf(from)) && places.has(placeOf(to)) && placeOf(from) !== placeOf(to);
    // A fixed stride could hit only the requests, or only one node.
    const chance = LAUNCHES_LIMIT / messages.length;
    const sample = messages.filter((message) => Math.random() < chance && isVisible(message));
    sample.slice(0, FLIGHTS_LIMIT - this.flying.length).forEach((message, index) => {
      this.launched += 1;
      this.flying.push({
        key: this.launched,
        message: describe(message),
        isDropped: message.dropped_by !== null,
        start: performance.now() + (index / sample.length) * interval,
        lasts: Math.max(FLIGHT_MS, (message.ended_us - message.sent_us) / 1000),
      });
    });
  }

  /** Draws the current moment, and keeps animating while any message is in flight. */
  draw() {
    const now = performance.now();
    this.flying = this.flying.filter(({ start, lasts }) => now < start + lasts);
    const packets = this.flying
      .filter(({ start }) => start <= now)
      .map((flight) => ({
        ...flight,
        progress: reduced() ? 0.72 : (now - flight.start) / flight.lasts,
      }));
    const { partitions, others } = this;
    this.stage.show(this.looks, { partitions, packets, others, isMoving: true });
    cancelAnimationFrame(this.nextFrame);
    if (this.flying.length > 0) this.nextFrame = requestAnimationFrame(() => this.draw());
  }
}

/** Even a crowd leaves room for the clients and the services. */
function placeBetweenOthers(nodes, area) {
  const ring = Math.min(area.ring, Math.max(area.rem * 3, area.width / 2 - area.rem * 9));
  return placeOnCircle(nodes, { ...area, ring, width: area.width - area.rem * 4 });
}

/** A message as the stage draws it. The legend in index.html has the same colors. */
function describe({ from, to, label, dropped_by: cause }) {
  const hasClient = [from, to].map(placeOf).includes("clients");
  return {
    from: placeOf(from),
    to: placeOf(to),
    kind: label,
    text: short(label, 16),
    color: cause !== null ? "bad" : hasClient ? "soft" : "accent",
    is_response: /_ok$|^error$/.test(label),
    is_routine: false,
  };
}

function box({ key, at: { x, y } }) {
  const rem = unit();
  return svg(
    "g.outsider",
    svg("rect", { x: x - rem * 2.5, y: y - rem, width: rem * 5, height: rem * 2, rx: 8 }),
    svg("text", { x, y, dy: "0.35em" }, key),
  );
}
