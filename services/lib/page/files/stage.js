// The stage draws a system's nodes, the partitions between them, and their messages. It works the
// same way for live and simulated systems.
//
// There are two kinds of message. A packet has known send and arrival times, so the caller draws it
// at a given moment. A flight is only inferred from a change in the views, and animates itself.

import { badge, patch, svg, unit } from "./dom.js";
import { Flights } from "./flights.js";
import { Glyphs } from "./glyph.js";
import { Packets } from "./packets.js";
import { clamp } from "./values.js";

/** Above this many nodes, captions are hidden and large partitions are not drawn link by link. */
const CROWD = 16;
/** Above this many nodes, captions have one line instead of two. */
const FEW = 10;

export class Stage {
  /**
   * `owner.choose(key, isAdded)` is called when the user selects a node, and the optional
   * `owner.chooseMessage(id)` for a packet. `behind` has the SVG layers of the owner.
   * Without `hasKeys`, the arrow keys and Space are left to the page.
   */
  constructor(owner, { id, label, behind, hasKeys = true }) {
    this.glyphs = new Glyphs(owner, hasKeys);
    this.flights = new Flights();
    this.packets = new Packets(this, (message) => owner.chooseMessage?.(message));
    this.walls = svg("g");
    this.picture = svg(
      "svg.picture",
      {
        id,
        role: "group",
        "aria-label": hasKeys ? `${label}; arrow keys move between them` : label,
      },
      [behind, this.walls, this.flights.layer, this.glyphs.layer, this.packets.layer],
    );
  }

  /**
   * @param {import("./glyph.js").Look[]} nodes
   * @param {object} network
   * @param {Set<string>} network.partitions The blocked links as "from>to". It must be a new set
   *   after each change.
   * @param {import("./packets.js").Packet[]} [network.packets]
   * @param {boolean} [network.isMoving] Whether the next moment follows at once.
   */
  show(nodes, { partitions, packets = [], isMoving = false }) {
    const hasMoved = nodes.some(({ key, at }) => this.looks?.get(key)?.at !== at);
    this.looks = new Map(nodes.map((look) => [look.key, look]));
    this.isCrowded = nodes.length > CROWD;
    if (hasMoved || partitions !== this.partitions) this.showPartitions(partitions, nodes.length);
    const mark = (look) => ({ ...look, faults: [...look.faults, ["partition", "partitioned"]] });
    this.glyphs.show(nodes.map((look) => (this.isolated.has(look.key) ? mark(look) : look)));
    this.packets.show(packets, isMoving);
  }

  showPartitions(partitions, total) {
    this.partitions = partitions;
    const isKnown = (ends) => ends.every((key) => this.looks.has(key));
    const links = [...partitions].map((link) => link.split(">")).filter(isKnown);
    const bySender = [...Map.groupBy(links, ([from]) => from)];
    this.isolated = new Set(
      bySender.filter(([, blocked]) => blocked.length >= total / 2).map(([sender]) => sender),
    );
    const once = links.filter(([from, to]) => from < to || !partitions.has(`${to}>${from}`));
    const drawn = this.isCrowded && once.length > CROWD ? [] : once;
    const hasRoom = drawn.length <= 6 && drawn.every(([from]) => this.looks.get(from).lines !== 0);
    const scale = unit() / (hasRoom ? 22 : 50);
    const walls = drawn.map((ends) => this.drawWall(ends, scale));
    patch(this.walls, walls);
  }

  /** A one-way partition is drawn only as far as its messages get. */
  drawWall([from, to], scale) {
    const isOneWay = !this.partitions.has(`${to}>${from}`);
    const at = (progress) => this.pointOn(from, to, progress, isOneWay ? 1 : 0);
    const [start, middle, end] = [0, 0.5, isOneWay ? 0.5 : 1].map(at);
    return svg(
      "g.wall",
      { "data-link": `${from}>${to}` },
      svg("line", { x1: start.x, y1: start.y, x2: end.x, y2: end.y }),
      svg(
        "g",
        { transform: `translate(${middle.x} ${middle.y}) scale(${scale})` },
        badge("partition"),
      ),
    );
  }

  /** A point between the edges of two nodes. Messages keep to the right, like cars. */
  pointOn(from, to, progress, lane) {
    const { at: a, radius } = this.looks.get(from);
    const b = this.looks.get(to)?.at ?? a;
    const length = Math.hypot(b.x - a.x, b.y - a.y) || 1;
    const dx = (b.x - a.x) / length;
    const dy = (b.y - a.y) / length;
    const gap = Math.min(radius + unit() * 0.9, length * 0.4);
    const along = gap + (length - 2 * gap) * progress;
    const side = lane * Math.min(unit() * 0.5, radius * 0.6);
    return { x: a.x + dx * along - dy * side, y: a.y + dy * along + dx * side, dx, dy };
  }
}

/**
 * Fills an area with nodes, and puts their text where no message passes. `place(nodes, area)`
 * returns a Map from names to {x, y}, with an optional `side`, `lines` and `radius` as in a Look.
 * It may change `area.radius`.
 */
export function arrange(nodes, size, place = placeOnCircle) {
  const isCrowded = nodes.length > CROWD;
  const area = measure(nodes.length, size);
  const places = place(nodes, area);
  const shapes = new Map();
  for (const [name, at] of places) {
    const fitting = isCrowded || area.isCompact ? 0 : nodes.length <= FEW || at.side ? 2 : 1;
    const { side = outside(at, area), lines = fitting, radius = area.radius } = at;
    const room = { left: at.x, right: area.width - at.x }[side];
    shapes.set(name, { at, radius, lines, side, room, isInLowerHalf: at.y > area.y });
  }
  return { places, shapes, radius: area.radius, area, isCrowded };
}

/**
 * Describes an area for `total` nodes. Text never shrinks, so a small area has less of it. Captions
 * go beside the nodes if it `isLow`, above and below them if it `isSlim`, and are left out if it
 * `isCompact`. A legend takes some of the height, so it may depend only on the width: `isThin`.
 */
function measure(total, { width, height }) {
  const rem = unit();
  const isThin = width < rem * 21;
  const isCompact = isThin || height < rem * 9;
  const isLow = height < rem * 17;
  const isSlim = width < rem * 34 && !isLow && total <= 7;
  const hasCaptions = !isCompact && total <= CROWD;
  const margin = rem * (!hasCaptions ? 1.5 : isSlim ? 4.4 : clamp(width / rem / 4, 7.8, 10.5));
  const top = rem * (!hasCaptions ? 1.4 : isLow ? 2 : 4.6);
  const ring = Math.max(rem, Math.min(width / 2 - margin, height / 2 - top));
  const largest = isCompact ? 0.8 : isLow ? 1.2 : 1.6;
  const radius = clamp((ring * 2.3) / total, rem * 0.22, rem * largest);
  const middle = { x: width / 2, y: height / 2 };
  return { ...middle, width, height, ring, radius, rem, margin, isThin, isCompact, isLow, isSlim };
}

/** The side of a node that faces away from the middle. */
function outside({ x, y }, area) {
  const isAside = Math.abs(x - area.x) > area.ring * 0.1 && !area.isSlim;
  if (isAside || area.isLow) return x < area.x - 1 ? "left" : "right";
  return y < area.y ? "above" : "below";
}

/** A position on the area's circle, clockwise from the top. It is widened for the messages. */
export function onCircle(index, total, { x, y, ring, width, margin }) {
  const across = total > CROWD ? ring : clamp(width / 2 - margin, ring, ring * 1.5);
  // Two nodes go side by side.
  const angle = ((total === 2 ? index - 0.5 : index) / total) * 2 * Math.PI;
  return total === 1
    ? { x, y }
    : { x: x + Math.sin(angle) * across, y: y - Math.cos(angle) * ring };
}

/**
 * Places nodes on a circle.
 * @returns {Map<string, any>}
 */
export const placeOnCircle = (nodes, area) =>
  new Map(nodes.map((node, index) => [node.name, onCircle(index, nodes.length, area)]));

/**
 * Places nodes in a column at `x`, with their captions on one `side`, and returns entries for a
 * Map. If there is not enough room, they lose their captions and spread over several columns.
 */
export function inColumn(nodes, x, side, { height, radius, rem, isCompact }) {
  const step = height / nodes.length;
  const isSmall = isCompact || step < (side === "below" ? 2 * radius + rem * 2.7 : rem * 2.8);
  const lift = side === "below" ? Math.max(0, radius + rem * 2.6 - step / 2) : 0;
  const columns = Math.ceil((rem * 1.7) / step);
  return nodes.map(({ name }, index) => {
    const y = clamp((index + 0.5) * step, rem, height - rem);
    if (!isSmall) return [name, { x, y: y - lift, side }];
    const offset = ((index % columns) - (columns - 1) / 2) * rem * 1.7;
    return [name, { x: x + offset, y, lines: 0, radius: clamp(step * 0.4, rem * 0.8, radius) }];
  });
}
