// The parts of a backdrop: wires, boxes and labels, and a flow diagram with clients and queues.

import { patch, svg, unit } from "./dom.js";
import { byName, number } from "./values.js";

/** A `Backdrop` without state, which shows the shapes that `draw(scene)` returns in a group. */
export const backdropOf = (draw, selector = "g") =>
  class {
    element = svg(selector);

    update(scene) {
      patch(this.element, draw(scene));
    }
  };

/** A flow runs from left to right, or from top to bottom in an upright area. */
export const isUpright = ({ width, height }) => height > width * 1.3;

/** Whether a flow has room for only a few labels. */
export const isCramped = ({ width, height, rem, isLow }) =>
  isLow || Math.max(width, height) < rem * 38;

/** The point at these fractions along and across the flow. */
export function inFlow(area, along, across) {
  const [x, y] = isUpright(area) ? [across, along] : [along, across];
  return { x: Math.round(x * area.width), y: Math.round(y * area.height) };
}

/** The backdrop of a system through which requests flow. */
export class Diagram {
  shapes = svg("g");
  chips = svg("g");
  element = svg("g", this.shapes, this.chips);
  chipKeys = new Set();
  counters = new Map();

  /** Begins an update. */
  begin({ area, jumped }) {
    this.area = area;
    this.jumped = jumped;
    this.isNarrow = isUpright(area);
    this.isSmall = isCramped(area);
    if (jumped) {
      patch(this.chips);
      this.counters.clear();
    }
  }

  at(along, across) {
    return inFlow(this.area, along, across);
  }

  /** The points for the chips of a queue, from its head to its tail. */
  queue(head, tail, across) {
    const { rem, width, height } = this.area;
    const step = rem * (this.isNarrow ? 1.8 / height : (this.isSmall ? 0.8 : 2.6) / width);
    const length = Math.floor((head - tail) / step);
    return Array.from({ length }, (_, index) => this.at(head - (index + 0.6) * step, across));
  }

  /** A chip, {key, at, from, kind, text}, is a request that glides to each new position. */
  show(shapes, chips = []) {
    patch(this.shapes, shapes);
    this.showChips(chips.flatMap((chip) => (chip.at ? { ...chip, isSmall: this.isSmall } : [])));
  }

  showChips(unsorted) {
    // Reordering an element would cancel its transition, so the order depends only on the keys.
    const chips = unsorted.toSorted((a, b) => byName(a.key, b.key));
    const isArriving = (chip) => chip.from && !this.jumped && !this.chipKeys.has(chip.key);
    if (chips.some(isArriving)) {
      const atStart = chips.map((chip) => (isArriving(chip) ? { ...chip, at: chip.from } : chip));
      patch(this.chips, atStart.map(drawChip));
      // Force a layout, so that the transition starts from this position.
      this.chips.getBoundingClientRect();
    }
    patch(this.chips, chips.map(drawChip));
    this.chipKeys = new Set(chips.map((chip) => chip.key));
  }

  /** How much a counter has grown since the last update; 0 after a jump in time. */
  growth(name, value) {
    const before = this.counters.get(name) ?? Infinity;
    this.counters.set(name, number(value));
    return Math.max(0, number(value) - before);
  }
}

function drawChip({ key, at, kind, text, isSmall }) {
  const width = unit() * (isSmall ? 0.6 : 2.3);
  const height = unit() * (isSmall ? 0.6 : 1.5);
  return svg(
    "g.diagram-chip",
    { "data-key": key, "data-kind": kind, style: { transform: `translate(${at.x}px,${at.y}px)` } },
    svg("rect", { x: -width / 2, y: -height / 2, width, height, rx: height / 4 }),
    !isSmall && svg("text", { dy: "0.35em" }, text),
  );
}

const CLIENT_SLOTS = 12;
/** How long a disconnected client stays in the diagram, so that its last response can reach it. */
const LINGER_MS = 2000;

/** The clients at the start of a diagram. Each keeps its position while others come and go. */
export class Clients {
  constructor(diagram) {
    this.diagram = diagram;
    this.slots = new Map();
  }

  update(ids, now) {
    for (const [id, { seen }] of this.slots)
      if (this.diagram.jumped || (!ids.includes(id) && now - seen > LINGER_MS))
        this.slots.delete(id);
    for (const id of ids) {
      const used = [...this.slots.values()].map((slot) => slot.index);
      const free = [...Array(CLIENT_SLOTS).keys()].find((index) => !used.includes(index));
      const index = this.slots.get(id)?.index ?? free;
      if (index !== undefined) this.slots.set(id, { index, seen: now });
    }
  }

  /** The clients that have a wire. If there is none, null stands for the next one. */
  get ids() {
    return this.slots.size > 0 ? [...this.slots.keys()] : [null];
  }

  /** The point on the connection of a client. Slots are filled from the middle. */
  at(id, along = 0.06) {
    const index = this.slots.get(id)?.index ?? 0;
    return this.diagram.at(along, 0.5 + 0.076 * (index % 2 ? (index + 1) / 2 : -index / 2));
  }

  /** The clients, and their connections up to `along`. */
  shapes(along, kind) {
    const { diagram } = this;
    const { isSmall, isNarrow } = diagram;
    if (this.slots.size === 0 || isSmall) {
      const wires = this.ids.map((id) => wire(this.at(id), this.at(id, along), kind));
      return [wires, drawClients(diagram)];
    }
    const { width, height, rem } = diagram.area;
    const radius = Math.min(0.8, (0.036 * (isNarrow ? width : height)) / rem);
    const clients = this.ids.map((id) => [
      wire(this.at(id), this.at(id, along), kind),
      dot(this.at(id), radius),
      label(this.at(id), id % 1000),
    ]);
    const heading = isNarrow ? diagram.at(0.015, 0.5) : diagram.at(0.06, 0.03);
    return [label(heading, "clients", "title"), clients];
  }
}

/** All clients as one box at the start of a diagram. */
export const drawClients = (diagram) => [
  box(diagram.at(0.01, 0.02), diagram.at(0.1, 0.98), "quiet"),
  label(diagram.at(0.055, 0.5), "clients", diagram.isSmall ? "vertical" : "title"),
];

/** Whether a node is down or unreachable, so that its state is out of date. */
export const isDown = (node) => !node || node.health === "unreachable";

/** Returns "down" or "blocked" if a wire to these nodes is not working, and null otherwise. */
export function wireKind(...nodes) {
  if (nodes.some(isDown)) return "down";
  return nodes.some((node) => node.isCut) ? "blocked" : null;
}

/** A connection between two points. */
export const wire = (a, b, kind = null) =>
  svg("line.diagram-wire", { x1: a.x, y1: a.y, x2: b.x, y2: b.y, "data-kind": kind });

/** A rectangle from its top left to its bottom right corner. */
export function box(a, b, kind = null) {
  const size = { width: Math.max(0, b.x - a.x), height: Math.max(0, b.y - a.y) };
  return svg("rect.diagram-box", { ...a, ...size, rx: 5, "data-kind": kind });
}

/** A circle with a radius in rem. */
export const dot = ({ x, y }, radius, kind = null) =>
  svg("circle.diagram-box", { cx: x, cy: y, r: radius * unit(), "data-kind": kind });

/** Centered text; `style` is "title", "vertical" or null. */
export const label = (at, text, style = null) =>
  svg("text.diagram-label", { ...at, dy: "0.35em", "data-style": style }, String(text));

/** Moves a point right and down by distances in rem. */
export const shift = ({ x, y }, right, down) => ({ x: x + right * unit(), y: y + down * unit() });
