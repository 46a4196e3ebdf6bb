// Draws the links between peers. Their width shows the traffic and their animation its main
// direction. Numbers appear for the hovered link or the selected node; faults are marked.

import { Keyed, badge, setText, set, svg, unit } from "./dom.js";
import { count } from "./format.js";
import { isPartitioned } from "./state.js";

const FLOWING_LIMIT = 20;

export class Links {
  constructor() {
    this.layer = svg("g.links");
    this.keyed = new Keyed(this.layer, make, (shape, each) => this.draw(shape, each));
  }

  /** Draws the pairs [one, other, forward, backward] between places; numbers at the chosen node. */
  show(pairs, places, chosen = null) {
    this.places = places;
    this.chosen = chosen;
    set(this.layer, { "data-flowing": pairs.size <= FLOWING_LIMIT });
    this.keyed.show(
      [...pairs].filter(([, [one, other]]) => places.has(one.key) && places.has(other.key)),
    );
  }

  draw(shape, [one, other, forward, backward]) {
    set(shape.node, { "data-labelled": one.key === this.chosen || other.key === this.chosen });
    const [a, b] = [this.places.get(one.key), this.places.get(other.key)];
    if (
      shape.one === one &&
      shape.other === other &&
      shape.a === a &&
      shape.b === b &&
      shape.forward === forward &&
      shape.backward === backward
    )
      return;
    Object.assign(shape, { one, other, a, b, forward, backward });
    const line = { x1: a.x, y1: a.y, x2: b.x, y2: b.y };
    const reverse = { x1: b.x, y1: b.y, x2: a.x, y2: a.y };
    set(shape.base, line);
    set(shape.hit, line);
    set(shape.flow, forward >= backward ? line : reverse);
    const rate = forward + backward;
    const partitioned = isPartitioned(one, other);
    const dead = one.health === "unreachable" || other.health === "unreachable";
    set(shape.node, {
      "data-partitioned": partitioned,
      "data-dead": dead,
      "data-busy": rate > 0 && !dead,
    });
    const width = (1.6 + Math.min(3.4, Math.log2(1 + rate) * 0.42)).toFixed(1);
    if (shape.width !== width) {
      shape.width = width;
      shape.node.style.setProperty("--width", width);
    }
    const [x, y] = [(a.x + b.x) / 2, (a.y + b.y) / 2];
    set(shape.mark, { transform: `translate(${x} ${y}) scale(${unit() / 15})` });
    // The label stands beside its line and nearer to the lower end, because names are written under
    // nodes.
    const fraction = Math.abs(a.y - b.y) < unit() ? 0.5 : a.y < b.y ? 0.62 : 0.38;
    set(shape.rate, {
      x: a.x + (b.x - a.x) * fraction,
      y: a.y + (b.y - a.y) * fraction - unit() * 0.45,
    });
    setText(shape.rate, rate > 0 && !dead ? `${count(rate)}/s` : "");
    const label = describe(shape, partitioned, dead);
    setText(shape.title, label);
    set(shape.node, { "aria-label": label });
  }
}

function make(id) {
  const shape = {
    title: svg("title"),
    base: svg("line.link-base"),
    flow: svg("line.link-flow"),
    hit: svg("line.link-hit"),
    rate: svg("text.link-rate", { "text-anchor": "middle" }),
    mark: svg("g.link-mark", badge("partition")),
  };
  return {
    ...shape,
    node: svg(
      "g.link",
      { role: "img", "data-link": id },
      shape.title,
      shape.base,
      shape.flow,
      shape.hit,
      shape.mark,
      shape.rate,
    ),
  };
}

/** Describes a link in a sentence. */
function describe({ one, other, forward, backward }, partitioned, dead) {
  const flow = (rate, from, to) => `${count(rate)} from ${from.label} to ${to.label}`;
  const traffic =
    forward + backward === 0
      ? "no messages"
      : `messages per second: ${flow(forward, one, other)}, ${flow(backward, other, one)}`;
  return [
    `${one.label} – ${other.label}: ${traffic}`,
    partitioned ? "partitioned" : "",
    dead ? "one end is unreachable" : "",
  ]
    .filter(Boolean)
    .join(", ");
}
