// Draws the nodes on every page. Each is a circle colored by its health, with its name and role, a
// crown if it is the leader, and a badge if it has faults. The arrow keys move the focus between
// them.

import { badge, iconPath, memo, patch, set, svg, unit } from "./dom.js";
import { truncate, short, words } from "./format.js";
import { conditionOf, isStaleLeader, leads, activeFaults, roleOf } from "./state.js";
import { byName } from "./values.js";

/**
 * @typedef {object} Look How a node is drawn.
 * @property {string} key
 * @property {{x: number, y: number}} at
 * @property {number} [radius] Required by the default drawing.
 * @property {number} [lines] The lines of text: none, the role (the default), or also the detail.
 * @property {string} [side] Where the text is. By default it is below, and lists the faults too.
 * @property {number} [gap] The distance of the text in rem.
 * @property {number} [room] The distance from `at` to the picture's edge, if the text is beside it.
 * @property {string} name
 * @property {string} health
 * @property {string} role
 * @property {string} [detail]
 * @property {string[][]} faults Each as [icon, words].
 * @property {string[]} facts For the tooltip and for screen readers.
 * @property {string | number} [color] Replaces the color of a healthy node.
 * @property {number} [timer] The fraction of a timeout that remains.
 * @property {boolean} [isLeader]
 * @property {boolean} [isActing]
 * @property {boolean} [isSelected]
 */

/** Maps the status of a simulated or tested node to the health that it is drawn with. */
export const HEALTH_OF_STATUS = { up: "serving", paused: "not_serving", down: "unreachable" };

/**
 * Returns the look of a live node in the console. `look` must contain at least `at` and `radius`. A
 * node with a radius below 1 rem only has space for its number or three letters.
 * @returns {Look}
 */
export function liveLook(app, node, look) {
  const { role: claimed = roleOf(node), detail = "" } = look;
  const isStale = claimed === roleOf(node) && isStaleLeader(app.state, node);
  const role = isStale ? "stale leader" : claimed;
  const { key, health, label, service, address } = node;
  const name = look.radius < unit() ? (/\d+$/.exec(label)?.[0] ?? label.slice(0, 3)) : label;
  return {
    ...look,
    key,
    health,
    name: short(name, 8),
    role: short(words(role), 16),
    detail: short(detail, 20),
    faults: activeFaults(node, app.now),
    facts: [service, words(role), conditionOf(node), address],
    isLeader: leads(app.state, node),
    isSelected: app.chosen === key,
  };
}

/**
 * The look of a node that is "up", "paused" or "down".
 * @returns {Look}
 */
export function statusLook(name, status, look) {
  const role = status === "up" ? (look.role ?? "") : status;
  return {
    ...look,
    key: name,
    name,
    role,
    health: HEALTH_OF_STATUS[status],
    faults: status === "paused" ? [["pause", ""]] : [],
    facts: [name, role, look.detail],
  };
}

const ARROWS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };
/** The duration of the `disappear` animation in style.css. */
const FADE_MS = 260;
/** The distance between a node and its caption, in rem. */
const CAPTION_DISTANCE = 0.75;
/** The average width of a caption's characters in a wide font, in rem. */
const CHARACTER_WIDTHS = { role: 0.58, detail: 0.47 };

/** The nodes of one picture. Only one is in the tab order, and the arrow keys reach the others. */
export class Glyphs {
  /** `owner` and `hasKeys` are as for a Stage. `draw(look)` returns the group for one node. */
  constructor(owner, hasKeys = true, draw = drawGlyph) {
    this.owner = owner;
    this.hasKeys = hasKeys;
    this.draw = draw;
    this.present = svg("g");
    this.departed = svg("g");
    this.layer = svg("g", this.present, this.departed);
  }

  /** @param {Look[]} looks */
  show(looks) {
    // Reordering an element would restart its animation and take the focus from it.
    this.looks = looks.toSorted((a, b) => byName(a.key, b.key));
    const keys = new Set(looks.map((look) => look.key));
    for (const glyph of Array.from(this.present.children)) {
      if (!keys.has(glyph.getAttribute("data-node"))) this.fadeOut(glyph);
    }
    if (!keys.has(this.tabStop)) this.tabStop = this.looks[0]?.key;
    const glyphs = this.looks.map((look) => this.glyph(look));
    patch(this.present, glyphs);
    // Timers change in every frame, which is too often to redraw hundreds of nodes.
    this.looks.forEach(({ timer, lines }, index) => {
      if (timer === undefined) return;
      const dashes = `${(timer * 100).toFixed(lines === 0 ? 0 : 1)} 100`;
      set(this.present.children[index].querySelector(".glyph-timer"), {
        "stroke-dasharray": dashes,
      });
    });
  }

  glyph(look) {
    const { key, at, timer: _timer, ...rest } = look;
    const isTabStop = this.hasKeys ? key === this.tabStop : look.lines !== 0;
    return memo(key, [at.x, at.y, isTabStop, unit(), JSON.stringify(rest)], () => {
      const glyph = this.draw(look);
      glyph.style.transform = `translate(${at.x}px, ${at.y}px)`;
      glyph.addEventListener("click", (event) => this.owner.choose(key, event.shiftKey));
      glyph.addEventListener("keydown", (event) => this.onKey(event, key));
      return set(glyph, {
        role: "button",
        tabindex: isTabStop ? 0 : -1,
        "data-node": key,
        "data-health": look.health,
        "data-faulty": look.faults.length > 0,
        "data-chosen": look.isSelected,
        "aria-pressed": String(Boolean(look.isSelected)),
        "aria-label": factsOf(look).join(", "),
      });
    });
  }

  fadeOut(glyph) {
    glyph.classList.add("leaving");
    this.departed.append(glyph);
    setTimeout(() => glyph.remove(), FADE_MS);
  }

  onKey(event, key) {
    if (event.key === "Enter" || (this.hasKeys && event.key === " ")) {
      event.preventDefault();
      this.owner.choose(key, event.shiftKey);
    } else if (this.hasKeys && ARROWS[event.key]) {
      event.preventDefault();
      const focused = this.looks.find((look) => look.key === key);
      const next = focused && nearest(this.looks, focused.at, ARROWS[event.key]);
      if (!next) return;
      this.tabStop = next.key;
      this.show(this.looks);
      this.present.children[this.looks.indexOf(next)].focus();
    }
  }
}

/** The closest node in a direction, preferring nodes that lie straight ahead. */
function nearest(looks, from, [right, down]) {
  const along = ({ at }) => (at.x - from.x) * right + (at.y - from.y) * down;
  const across = ({ at }) => Math.abs((at.x - from.x) * down + (at.y - from.y) * right);
  const cost = (look) => along(look) + across(look) * 5;
  return looks.filter((look) => along(look) > 1).sort((a, b) => cost(a) - cost(b))[0];
}

const faultTexts = ({ faults }) => faults.map(([, text]) => text).filter(Boolean);

/** The lines of a node's tooltip. */
export const factsOf = (look) => [...look.facts, faultTexts(look).join("; ")].filter(Boolean);

/** A short summary of a node's faults. */
export function faultCaption(look) {
  const texts = faultTexts(look);
  return texts.length > 1 ? `${texts.length} faults` : truncate(texts[0], 24);
}

/** @param {Look} look */
function drawGlyph(look) {
  const { name, health, role, faults, radius, side } = look;
  const rem = unit();
  const scale = Math.min(rem, radius / 0.85) / 15;
  const corner = (sign) => `translate(${sign * radius * 0.72} ${-radius * 0.72}) scale(${scale})`;
  const around = (rems) => radius + rems * Math.min(rem, radius);
  // When the caption may be above the node, the crown goes inside the circle.
  const crown = side
    ? `translate(${-radius * 0.3} ${-radius * 0.98}) scale(${radius / 40})`
    : `translate(${-9 * scale} ${-radius - 18 * scale}) scale(${0.75 * scale})`;
  const isDot = radius < rem * 0.6;
  const hasTimer = look.timer !== undefined;
  const size = Math.min(rem, radius * Math.min(0.85, 0.1 + 2 / [...name].length));
  return svg(
    "g.glyph",
    {
      "data-side": side,
      "data-dot": isDot,
      "data-role": role,
      "data-color": look.color,
      "data-leads": look.isLeader,
      "data-acts": look.isActing,
    },
    svg("title", factsOf(look).join("\n")),
    svg("circle.glyph-ring", { r: around(hasTimer ? 0.55 : 0.33) }),
    svg("circle.glyph-body", { r: radius }),
    svg("g.glyph-crown", { transform: crown }, iconPath("crown")),
    hasTimer && svg("circle.glyph-timer", { r: around(0.3), pathLength: 100 }),
    !isDot &&
      svg("text.glyph-name", { "text-anchor": "middle", dy: "0.35em", "font-size": size }, name),
    drawCaption(look),
    health === "unreachable" &&
      svg("g.glyph-unreachable", { transform: corner(-1) }, badge("cross")),
    faults.length > 0 && svg("g.glyph-mark", { transform: corner(1) }, badge(faults[0][0])),
  );
}

/** @param {Look} look */
function drawCaption(look) {
  const { role, detail = "", radius, lines = 1, side, gap = 0, room = Infinity } = look;
  const rem = unit();
  const width = (room - radius) / rem - gap - CAPTION_DISTANCE;
  const rowsOf = (kind, text) =>
    wrap(text, width / CHARACTER_WIDTHS[kind]).map((row) => [kind, row]);
  const rows = [];
  if (lines > 0) rows.push(...rowsOf("role", role));
  if (lines > 1) rows.push(...rowsOf("detail", detail));
  // A caption that wraps stays centered beside its node.
  const first = (lines - rows.length) / 2;
  if (lines > 0 && !side) rows.push(["fault", faultCaption(look)]);
  return rows.map(([kind, text], index) =>
    svg(`text.glyph-${kind}`, placeText(side, radius + rem * gap, first + index), text),
  );
}

/** Breaks a text that is longer than `limit` at the space nearest to its middle. */
function wrap(text, limit) {
  if (!(text?.length > limit)) return [text];
  const offCenter = (index) => Math.abs(index - text.length / 2);
  const spaces = [...text.matchAll(/ /g)].map((space) => space.index);
  const [at] = spaces.sort((a, b) => offCenter(a) - offCenter(b));
  return at ? [text.slice(0, at), text.slice(at + 1)] : [text];
}

/** Positions a caption line on one side of a node. */
function placeText(side, radius, index) {
  const rem = unit();
  const distance = radius + rem * CAPTION_DISTANCE;
  const [x, top, anchor] = {
    right: [distance, -rem * 0.2, "start"],
    left: [-distance, -rem * 0.2, "end"],
    above: [0, -distance - rem * 1.05, "middle"],
    below: [0, distance + rem * 0.6, "middle"],
  }[side] ?? [0, radius + rem, "middle"];
  return { x, y: top + index * rem * (side ? 1.05 : 1), "text-anchor": anchor };
}
