// Draws the links between peers. Their width shows the traffic and their animation its main
// direction. Numbers appear for the hovered link or the selected node; faults are marked.

import { Keyed, badge, setText, set, svg, unit } from "./dom.js";
import { count } from "./format.js";
import { severed } from "./state.js";

const FLOWING_LIMIT = 20;

export class Links {
  constructor() {
    this.layer = svg("g.links");
    this.keyed = new Keyed(this.layer, make, (made, each) => this.draw(made, each));
  }

  /** Draws the pairs [one, other, forth, back] between places; numbers at the chosen node. */
  show(pairs, places, chosen = null) {
    this.places = places;
    this.chosen = chosen;
    set(this.layer, { "data-flowing": pairs.size <= FLOWING_LIMIT });
    this.keyed.show(
      [...pairs].filter(([, [one, other]]) => places.has(one.key) && places.has(other.key)),
    );
  }

  draw(made, [one, other, forth, back]) {
    set(made.node, { "data-labelled": one.key === this.chosen || other.key === this.chosen });
    const [a, b] = [this.places.get(one.key), this.places.get(other.key)];
    if (
      made.one === one &&
      made.other === other &&
      made.a === a &&
      made.b === b &&
      made.forth === forth &&
      made.back === back
    )
      return;
    Object.assign(made, { one, other, a, b, forth, back });
    const line = { x1: a.x, y1: a.y, x2: b.x, y2: b.y };
    const reverse = { x1: b.x, y1: b.y, x2: a.x, y2: a.y };
    set(made.base, line);
    set(made.hit, line);
    set(made.flow, forth >= back ? line : reverse);
    const rate = forth + back;
    const cut = severed(one, other);
    const dead = one.health === "unreachable" || other.health === "unreachable";
    set(made.node, { "data-cut": cut, "data-dead": dead, "data-busy": rate > 0 && !dead });
    const width = (1.6 + Math.min(3.4, Math.log2(1 + rate) * 0.42)).toFixed(1);
    if (made.width !== width) {
      made.width = width;
      made.node.style.setProperty("--width", width);
    }
    const [x, y] = [(a.x + b.x) / 2, (a.y + b.y) / 2];
    set(made.mark, { transform: `translate(${x} ${y}) scale(${unit() / 15})` });
    // The label stands beside its line and nearer to the lower end, because names are written under
    // nodes.
    const part = Math.abs(a.y - b.y) < unit() ? 0.5 : a.y < b.y ? 0.62 : 0.38;
    set(made.rate, { x: a.x + (b.x - a.x) * part, y: a.y + (b.y - a.y) * part - unit() * 0.45 });
    setText(made.rate, rate > 0 && !dead ? `${count(rate)}/s` : "");
    const label = words(made, cut, dead);
    setText(made.title, label);
    set(made.node, { "aria-label": label });
  }
}

function make(id) {
  const made = {
    title: svg("title"),
    base: svg("line.link-base"),
    flow: svg("line.link-flow"),
    hit: svg("line.link-hit"),
    rate: svg("text.link-rate", { "text-anchor": "middle" }),
    mark: svg("g.link-mark", badge("cut")),
  };
  return {
    ...elements,
    node: svg(
      "g.link",
      { role: "img", "data-link": id },
      made.title,
      made.base,
      made.flow,
      made.hit,
      made.mark,
      made.rate,
    ),
  };
}

/** Describes a link in a sentence. */
function words({ one, other, forth, back }, cut, dead) {
  const flow = (rate, from, to) => `${count(rate)} from ${from.name} to ${to.name}`;
  const traffic =
    forth + back === 0
      ? "no messages"
      : `messages per second: ${flow(forth, one, other)}, ${flow(back, other, one)}`;
  return [
    `${one.name} – ${other.name}: ${traffic}`,
    cut ? "cut by a fault" : "",
    dead ? "one end is unreachable" : "",
  ]
    .filter(Boolean)
    .join(", ");
}
