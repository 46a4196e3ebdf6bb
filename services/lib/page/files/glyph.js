// Draws the nodes on every page. Each is a circle colored by its health, with its name and role, a
// crown if it is the leader, and a badge if it has faults. The arrow keys move the focus between
// them.

import { badge, iconPath, memo, patch, set, svg, unit } from "./dom.js";
import { short } from "./format.js";
import { byName, clamp } from "./values.js";

/**
 * @typedef {object} Look How a node is drawn.
 * @property {string} key
 * @property {{x: number, y: number}} at
 * @property {number} radius
 * @property {number} [lines] The lines of text: none, the role (the default), or also the detail.
 * @property {string} side Where the text is: left, right, above or below.
 * @property {boolean} [isInLowerHalf]
 * @property {number} [room] The distance from `at` to the picture's edge, if the text is beside it.
 * @property {string} name
 * @property {string} health
 * @property {string} role
 * @property {string | string[]} [detail]
 * @property {string} [notice] A word or two about its faults.
 * @property {string[][]} faults Each as [icon, words].
 * @property {string[]} facts For the tooltip and for screen readers.
 * @property {string | number} [color] Replaces the color of a healthy node.
 * @property {number} [timer] The fraction of a timeout that remains.
 * @property {boolean} [isLeader]
 * @property {boolean} [isActing]
 * @property {boolean} [isSelected]
 */

const ARROWS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };
/** The duration of the `disappear` animation in style.css. */
const FADE_MS = 260;
/** The distance between a node and its caption, in rem. */
const CAPTION_DISTANCE = 0.75;
/** The average width of a caption's characters in a wide font, in rem. */
const CHARACTER_WIDTHS = { role: 0.58, detail: 0.47 };

/** The nodes of one picture. Only one is in the tab order, and the arrow keys reach the others. */
export class Glyphs {
  /** `owner` and `hasKeys` are as for a Stage. */
  constructor(owner, hasKeys) {
    this.owner = owner;
    this.hasKeys = hasKeys;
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
      const glyph = drawGlyph(look);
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
const factsOf = (look) => [...look.facts.flat(), faultTexts(look).join("; ")].filter(Boolean);

/**
 * Text never shrinks below a legible size. Instead, a node widens to fit its name, or shortens
 * "worker-12" to "w12" or "12". Returns the `name`, and the node's `reach` to each side.
 */
function fitName({ name, radius }) {
  const rem = unit();
  const needed = (text) => text.length * rem * 0.25;
  const digits = /\d+$/.exec(name)?.[0];
  const widest = radius >= rem * (digits ? 1.25 : 0.6) ? rem * 2 : radius;
  const forms = digits ? [name, name[0] + digits, digits] : [short(name, 8)];
  const form = forms.find((each) => needed(each) <= widest) ?? "";
  return { name: form, reach: Math.max(radius, form.length > 3 ? needed(form) + rem * 0.3 : 0) };
}

/** @param {Look} look */
function drawGlyph(look) {
  const { health, role, faults, radius } = look;
  const { name, reach } = fitName(look);
  const outline = (r) => {
    const x = radius - reach - r;
    return { x, y: -r, width: -2 * x, height: 2 * r, rx: r };
  };
  const rem = unit();
  const scale = Math.min(rem, radius / 1.35) / 15;
  const corner = (sign) =>
    `translate(${sign * (reach - radius * 0.28)} ${-radius * 0.72}) scale(${scale})`;
  const around = (rems) => radius + rems * Math.min(rem, radius);
  const crown = `translate(${-10 * scale} ${-radius - 16 * scale}) scale(${scale / 1.2})`;
  const isDot = radius < rem * 0.6;
  const hasTimer = look.timer !== undefined;
  const size = clamp(radius * Math.min(0.85, 0.1 + 2 / name.length), rem * 0.8, rem);
  return svg(
    "g.glyph",
    {
      "data-dot": isDot,
      "data-role": role,
      "data-color": look.color,
      "data-leads": look.isLeader,
      "data-acts": look.isActing,
    },
    svg("title", factsOf(look).join("\n")),
    svg("rect.glyph-ring", outline(around(hasTimer ? 0.55 : 0.33))),
    svg("rect.glyph-body", outline(radius)),
    svg("g.glyph-crown", { transform: crown }, iconPath("crown")),
    hasTimer && svg("circle.glyph-timer", { r: around(0.3), pathLength: 100 }),
    !isDot &&
      svg("text.glyph-name", { "text-anchor": "middle", dy: "0.35em", "font-size": size }, name),
    look.lines !== 0 && [drawCaption(look, reach), look.notice && drawNotice(look)],
    health === "unreachable" &&
      svg("g.glyph-unreachable", { transform: corner(-1) }, badge("cross")),
    faults.length > 0 && svg("g.glyph-mark", { transform: corner(1) }, badge(faults[0][0])),
  );
}

/** @param {Look} look */
function drawCaption(look, reach) {
  const { role, detail = "", radius, lines = 1, side, room = Infinity } = look;
  const rem = unit();
  const width = (room - reach) / rem - CAPTION_DISTANCE;
  const rowsOf = (kind, text) =>
    wrap(text, width / CHARACTER_WIDTHS[kind]).map((row) => [kind, row]);
  const details = lines > 1 ? [detail].flat().filter(Boolean) : [];
  const rows = [...rowsOf("role", role), ...details.flatMap((text) => rowsOf("detail", text))];
  const shown = rows.filter(([, text]) => text);
  const distance = (side === "left" || side === "right" ? reach : radius) + rem * CAPTION_DISTANCE;
  const height = (shown.length - 1) * rem;
  const [x, top, anchor] = {
    right: [distance, rem * 0.3 - height / 2, "start"],
    left: [-distance, rem * 0.3 - height / 2, "end"],
    above: [0, -distance - height - rem * 0.25, "middle"],
    below: [0, distance + rem * 0.5, "middle"],
  }[side];
  return shown.map(([kind, text], index) =>
    svg(`text.glyph-${kind}`, { x, y: top + index * rem, "text-anchor": anchor }, text),
  );
}

/** The notice keeps clear of the caption and of the picture's edge. */
function drawNotice({ notice = "", radius, side, isInLowerHalf = false }) {
  const isAbove = side === "below" || (side !== "above" && isInLowerHalf);
  const y = isAbove ? -radius - unit() * 0.6 : radius + unit() * 1.2;
  return svg("text.glyph-fault", { y, "text-anchor": "middle" }, notice);
}

/** Breaks a text that is longer than `limit` at the space nearest to its middle. */
function wrap(text, limit) {
  if (!(text?.length > limit)) return [text];
  const offCenter = (index) => Math.abs(index - text.length / 2);
  const spaces = [...text.matchAll(/ /g)].map((space) => space.index);
  const [at] = spaces.sort((a, b) => offCenter(a) - offCenter(b));
  return at ? [text.slice(0, at), text.slice(at + 1)] : [text];
}
