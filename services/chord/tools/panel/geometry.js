// Computes the geometry of the Chord ring. Positions are BigInts, and angles run clockwise from the
// top.

import { byName, number, place, record } from "/page/values.js";

const TURN = 2 * Math.PI;
const RESOLUTION = 1n << 48n;

/** The angle of a position on a ring of 2^bits, in radians, 0 at the top. */
export function angle(at, bits) {
  const size = 1n << BigInt(Math.min(64, Math.max(1, Math.round(number(bits, 64)))));
  const fraction = Number(((at % size) * RESOLUTION) / size);
  return (fraction / Number(RESOLUTION)) * TURN;
}

/** The point at an angle and a radius around the origin. */
export const point = (radius, theta) => ({
  x: Math.sin(theta) * radius,
  y: -Math.cos(theta) * radius,
});

/** An SVG arc, clockwise from one angle to another; a full circle when they are equal. */
export function arc(radius, from, to) {
  let sweep = to - from;
  while (sweep <= 1e-9) sweep += TURN;
  const start = point(radius, from);
  if (sweep > TURN - 1e-6) {
    const far = point(radius, from + Math.PI);
    return (
      `M${start.x} ${start.y}A${radius} ${radius} 0 0 1 ${far.x} ${far.y}` +
      `A${radius} ${radius} 0 0 1 ${start.x} ${start.y}`
    );
  }
  const end = point(radius, to);
  const isLarge = Number(sweep > Math.PI);
  return `M${start.x} ${start.y}A${radius} ${radius} 0 ${isLarge} 1 ${end.x} ${end.y}`;
}

/** A chord between two angles, bent towards the middle. */
export function bent(radius, from, to) {
  const [a, b] = [point(radius, from), point(radius, to)];
  return `M${a.x} ${a.y}Q${(a.x + b.x) * 0.275} ${(a.y + b.y) * 0.275} ${b.x} ${b.y}`;
}

/** Moves ascending angles apart to a distance of at least `minGap`. */
export function spread(angles, minGap) {
  const moved = [...angles];
  const gap = Math.min(minGap, (TURN * 0.98) / angles.length);
  for (let round = 0; round < 60; round += 1) {
    moved.forEach((theta, at) => {
      const next = (at + 1) % moved.length;
      const push = Math.max(0, gap - (moved[next] - theta + (next === 0 ? TURN : 0))) / 2;
      moved[at] -= push;
      moved[next] += push;
    });
  }
  return moved;
}

/** Moves an angle along with the two of `angles` around it, which `spread` has `moved`. */
export function stretch(theta, angles, moved) {
  if (angles.length === 0) return theta;
  const wrap = (all) => [all.at(-1) - TURN, ...all, all[0] + TURN];
  const [from, to] = [wrap(angles), wrap(moved)];
  const at = from.findLastIndex((each) => each <= theta);
  return to[at] + ((theta - from[at]) / (from[at + 1] - from[at])) * (to[at + 1] - to[at]);
}

/** The nodes of the ring in order, with position, angle, key range and fingers. */
export function ring(nodes) {
  const bits = nodes.reduce((max, node) => Math.max(max, number(record(node.view).bits)), 0);
  /** @type {any[]} */
  const members = [];
  for (const node of nodes) {
    const view = record(node.view);
    const at = place(record(view.node).id) ?? place(node.name.replace(/^n/, ""));
    if (at === null) continue;
    members.push({ node, at, view });
  }
  const maxId = members.reduce((max, each) => (each.at > max ? each.at : max), 0n);
  const size = Math.min(64, Math.max(bits, maxId.toString(2).length));
  members.sort((a, b) => (a.at < b.at ? -1 : a.at > b.at ? 1 : byName(a.node.key, b.node.key)));
  for (const each of members) {
    each.angle = angle(each.at, size);
    each.after = place(record(each.view.ready).after) ?? place(record(each.view.predecessor).id);
  }
  return { bits: size, members };
}
