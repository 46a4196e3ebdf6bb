// Computes the geometry of the Chord ring. Positions are BigInts, and angles run clockwise from the
// top.

import { byName, number, place, record } from "/page/values.js";

const RESOLUTION = 1n << 48n;

/** The angle of a position on a ring of 2^bits, in radians, 0 at the top. */
export function angle(at, bits) {
  const size = 1n << BigInt(Math.min(64, Math.max(1, Math.round(number(bits, 64)))));
  const fraction = Number(((at % size) * RESOLUTION) / size);
  return (fraction / Number(RESOLUTION)) * 2 * Math.PI;
}

/** The point at an angle and a radius around a center. */
export const point = (center, radius, theta) => ({
  x: center + Math.sin(theta) * radius,
  y: center - Math.cos(theta) * radius,
});

/** An SVG arc, clockwise from one angle to another; a full circle when they are equal. */
export function arc(center, radius, from, to) {
  let sweep = to - from;
  while (sweep <= 1e-9) sweep += 2 * Math.PI;
  const start = point(center, radius, from);
  if (sweep > 2 * Math.PI - 1e-6) {
    const far = point(center, radius, from + Math.PI);
    return (
      `M${start.x} ${start.y}A${radius} ${radius} 0 0 1 ${far.x} ${far.y}` +
      `A${radius} ${radius} 0 0 1 ${start.x} ${start.y}`
    );
  }
  const end = point(center, radius, to);
  const isLarge = Number(sweep > Math.PI);
  return `M${start.x} ${start.y}A${radius} ${radius} 0 ${isLarge} 1 ${end.x} ${end.y}`;
}

/** A chord between two angles, bent towards the middle. */
export function bent(center, radius, from, to) {
  const [a, b] = [point(center, radius, from), point(center, radius, to)];
  const [x, y] = [(a.x + b.x) / 2, (a.y + b.y) / 2];
  const pull = 0.45;
  return `M${a.x} ${a.y}Q${x + (center - x) * pull} ${y + (center - y) * pull} ${b.x} ${b.y}`;
}

/** Moves angles apart to a distance of at least `minGap`, and keeps their order. */
export function spread(angles, minGap) {
  const total = angles.length;
  const order = angles.map((theta, index) => ({ theta, index })).sort((a, b) => a.theta - b.theta);
  const gap = Math.min(minGap, (2 * Math.PI * 0.98) / Math.max(1, total));
  for (let round = 0; round < 60; round += 1) {
    let moved = false;
    for (let at = 0; at < total && total > 1; at += 1) {
      const [one, other] = [order[at], order[(at + 1) % total]];
      const apart = other.theta - one.theta + (at + 1 === total ? 2 * Math.PI : 0);
      if (apart < gap - 1e-6) {
        const push = (gap - apart) / 2;
        one.theta -= push;
        other.theta += push;
        moved = true;
      }
    }
    if (!moved) break;
  }
  const out = Array.from({ length: total });
  for (const each of order) out[each.index] = each.theta;
  return out;
}

/** The nodes of the ring in order, with position, angle, key range and fingers. */
export function ring(nodes) {
  const bits = nodes.reduce((max, node) => Math.max(max, number(record(node.view).bits)), 0);
  /** @type {any[]} */
  const members = [];
  for (const node of nodes) {
    const view = record(node.view);
    const at = place(record(view.node).id) ?? place(node.name);
    if (at === null) continue;
    members.push({ node, at, view });
  }
  const maxId = members.reduce((max, each) => (each.at > max ? each.at : max), 0n);
  const size = Math.min(
    64,
    bits > 0 ? Math.max(bits, maxId.toString(2).length) : maxId.toString(2).length,
  );
  members.sort((a, b) => (a.at < b.at ? -1 : a.at > b.at ? 1 : byName(a.node.key, b.node.key)));
  for (const each of members) {
    each.angle = angle(each.at, size);
    const before = place(record(each.view.ready).after) ?? place(record(each.view.predecessor).id);
    each.after = before;
    each.from = before === null ? null : angle(before, size);
  }
  return { bits: size, members };
}
