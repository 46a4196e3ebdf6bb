// Draws the links between peers. A link's width shows how much traffic it carries, and its
// animation shows the main direction. Message rates appear on the hovered link and on the links of
// the selected node.

import { badge, memo, patch, set, svg, unit } from "./dom.js";
import { count } from "./format.js";
import { isPartitioned } from "./state.js";

const FLOWING_LIMIT = 20;

export class Links {
  constructor() {
    this.layer = svg("g.links");
  }

  /**
   * Draws the pairs from `links` in state.js between `places`. The links of the `chosen` node show
   * their message rates.
   */
  show(pairs, places, chosen = null) {
    set(this.layer, { "data-flowing": pairs.size <= FLOWING_LIMIT });
    // Reordering an element would restart its animation, so the order depends only on the ids.
    const shapes = [...pairs.keys()].sort().map((id) => {
      const pair = pairs.get(id);
      const [one, other] = pair;
      const ends = [places.get(one.key), places.get(other.key)];
      const isLabeled = one.key === chosen || other.key === chosen;
      const draw = () => drawLink(id, pair, ends, isLabeled);
      return ends.every(Boolean) && memo(id, [...pair, ...ends, isLabeled], draw);
    });
    patch(this.layer, shapes);
  }
}

function drawLink(id, pair, ends, isLabeled) {
  const [a, b] = ends;
  const [one, other, forward, backward] = pair;
  const line = { x1: a.x, y1: a.y, x2: b.x, y2: b.y };
  const reverse = { x1: b.x, y1: b.y, x2: a.x, y2: a.y };
  const rate = forward + backward;
  const partitioned = isPartitioned(one, other);
  const dead = one.health === "unreachable" || other.health === "unreachable";
  const isBusy = rate > 0 && !dead;
  const description = describe(pair, partitioned, dead);
  const middle = `translate(${(a.x + b.x) / 2} ${(a.y + b.y) / 2}) scale(${unit() / 15})`;
  // Captions are below their nodes, so the rate goes closer to the lower end of the line.
  const fraction = Math.abs(a.y - b.y) < unit() ? 0.5 : a.y < b.y ? 0.62 : 0.38;
  const x = a.x + (b.x - a.x) * fraction;
  const y = a.y + (b.y - a.y) * fraction - unit() * 0.45;
  return svg(
    "g.link",
    {
      role: "img",
      "aria-label": description,
      "data-link": id,
      "data-labeled": isLabeled,
      "data-partitioned": partitioned,
      "data-dead": dead,
      "data-busy": isBusy,
      style: { "--width": (1.6 + Math.min(3.4, Math.log2(1 + rate) * 0.42)).toFixed(1) },
    },
    svg("title", description),
    svg("line.link-base", line),
    svg("line.link-flow", forward >= backward ? line : reverse),
    svg("line.link-hit", line),
    svg("text.link-rate", { x, y, "text-anchor": "middle" }, isBusy && `${count(rate)}/s`),
    partitioned && svg("g.link-mark", { transform: middle }, badge("partition")),
  );
}

/** Describes a link in a sentence. */
function describe([one, other, forward, backward], partitioned, dead) {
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
