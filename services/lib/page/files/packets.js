// Draws the messages on a stage at one moment, each at its place between two nodes.

import { Keyed, set, svg, unit } from "./dom.js";

/**
 * @typedef {object} Packet
 * @property {string | number} key
 * @property {any} message Its `id`, `from`, `to`, `kind`, `text`, `colour`, `is_response` and
 *   `is_routine`.
 * @property {number} progress From 0 to 1.
 * @property {boolean} [isDropped] Whether it will not arrive.
 * @property {boolean} [isSelected]
 */

/** The most messages that are drawn. Routine ones are left out first. */
const MESSAGES_LIMIT = 300;
const LABELS_LIMIT = 24;
/** With more messages, a crowd that moves has plain dots, because elements move too slowly. */
const SWARM = 40;
/** How far a dropped message gets. */
const DROPPED_AT = 0.45;

export class Packets {
  /** `onSelect(id)` is called when the user presses a message. */
  constructor(stage, onSelect) {
    this.stage = stage;
    this.onSelect = onSelect;
    this.shapes = new Keyed(svg("g"), (_key, { message }) => this.make(message), draw);
    this.swarm = new Keyed(
      svg("g.swarm"),
      (colour) => svg("path", { "data-colour": colour }),
      (path, dots) => set(path, { d: dots.map(({ x, y }) => `M${x} ${y}h0`).join("") }),
    );
    this.layer = svg("g.packets", this.shapes.parent, this.swarm.parent);
  }

  /** @param {Packet[]} packets */
  show(packets, isMoving) {
    const placed = this.place(packets);
    if (!this.stage.isCrowded) this.placeLabels(placed);
    const isSwarm = this.stage.isCrowded && placed.length > SWARM && isMoving;
    this.swarm.show(Map.groupBy(isSwarm ? placed : [], (it) => it.message.colour));
    this.shapes.show((isSwarm ? [] : placed).map((it) => [it.key, it]));
  }

  make(message) {
    const r = unit() * (message.is_routine ? 0.3 : 0.45) * (this.stage.isCrowded ? 0.7 : 1);
    const arrow = svg("path.packet-arrow", {
      d: `M${r * 1.15} ${-r * 0.7}l${r} ${r * 0.7}l${-r} ${r * 0.7}z`,
    });
    const label = svg("text.packet-label", { dy: "0.35em" }, message.text);
    const node = svg(
      "g.packet",
      {
        "data-message": message.id,
        "data-colour": message.colour,
        "data-response": message.is_response,
      },
      svg("title", `${message.kind} from ${message.from} to ${message.to}`),
      svg("circle.packet-target", { r: Math.max(r * 2, unit() * 0.6) }),
      svg("circle.packet-body", { r }),
      arrow,
      label,
    );
    // A moving target is gone before a click ends.
    node.addEventListener("pointerdown", () => this.onSelect(message.id));
    return { node, arrow, label };
  }

  place(packets) {
    const taken = new Map();
    const all = packets.toSorted((a, b) => a.message.is_routine - b.message.is_routine);
    return all.slice(0, MESSAGES_LIMIT).map((packet) => {
      const { from, to } = packet.message;
      const isDropped = packet.isDropped || this.stage.partitions.has(`${from}>${to}`);
      const isLost = isDropped && packet.progress >= DROPPED_AT;
      const shown = isLost ? DROPPED_AT : packet.progress;
      // Messages that travel together are drawn side by side.
      const spot = `${from}>${to} ${Math.round(shown * 12)}`;
      taken.set(spot, (taken.get(spot) ?? -1) + 1);
      return {
        ...packet,
        isLost,
        ...this.stage.pointOn(from, to, shown, 1 + 1.8 * taken.get(spot)),
      };
    });
  }

  /** Labels that would cover something are left out. */
  placeLabels(placed) {
    const rem = unit();
    const box = ({ x, y }, width, height = width) => ({ x, y, width, height });
    const boxes = [...this.stage.looks.values()].map((it) => box(it.at, it.radius * 2.3));
    boxes.push(...placed.map((it) => box(it, rem * 0.8)));
    for (const it of placed.slice(0, LABELS_LIMIT)) {
      if (it.message.is_routine || !it.message.text) continue;
      const width = it.message.text.length * rem * 0.46 + 4;
      const distance = rem * 0.6 + (Math.abs(it.dy) * width + Math.abs(it.dx) * rem) / 2;
      const sides = [1, -1].map((side) =>
        box({ x: it.x - it.dy * distance * side, y: it.y + it.dx * distance * side }, width, rem),
      );
      it.label = sides.find((candidate) => !boxes.some((other) => overlaps(candidate, other)));
      if (it.label) boxes.push(it.label);
    }
  }
}

function draw({ node, arrow, label }, it) {
  const transform = `translate(${it.x.toFixed(1)} ${it.y.toFixed(1)})`;
  set(node, { transform, "data-lost": it.isLost, "data-selected": it.isSelected });
  set(arrow, { transform: `rotate(${Math.round((Math.atan2(it.dy, it.dx) * 180) / Math.PI)})` });
  set(label, { visibility: it.label ? null : "hidden" });
  if (it.label) set(label, { x: Math.round(it.label.x - it.x), y: Math.round(it.label.y - it.y) });
}

const overlaps = (a, b) =>
  Math.abs(a.x - b.x) < (a.width + b.width) / 2 && Math.abs(a.y - b.y) < (a.height + b.height) / 2;
