// Draws a node on every page: a circle coloured by health, its name and role, a crown for a leader,
// and a mark for faults. Also moves the focus between nodes by arrow keys.

import { Keyed, badge, iconPath, patch, setText, set, svg, unit } from "./dom.js";
import { truncate, short, words } from "./format.js";
import { conditionOf, isStaleLeader, leads, activeFaults, roleOf } from "./state.js";

/**
 * @typedef {object} Look How a node is drawn.
 * @property {string} key
 * @property {{x: number, y: number}} at
 * @property {number} radius
 * @property {number} [lines] The lines of text: none, the role (the default), or also the detail.
 * @property {string} [side] Where the text is. By default it is below, and lists the faults too.
 * @property {number} [gap] The distance of the text in rem.
 * @property {string} name
 * @property {string} health
 * @property {string} role
 * @property {string} [detail]
 * @property {string[][]} faults Each as [icon, words].
 * @property {string[]} facts For the tooltip and for screen readers.
 * @property {string | number} [colour] Replaces the colour of a healthy node.
 * @property {number} [timer] The share of a timeout that is left.
 * @property {boolean} [isLeader]
 * @property {boolean} [isActing]
 * @property {boolean} [isSelected]
 */

/** The health of a node of which only the status is known. */
export const HEALTH_OF_STATUS = { up: "serving", paused: "not_serving", down: "unreachable" };

/**
 * The look of a node of the console. `look` has at least its `at` and `radius`. A radius below
 * 1 rem has room only for the number of the node, or three letters.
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

/** The nodes of one picture. Its parameters are those of a Stage. */
export class Glyphs {
  constructor(owner, hasKeys = true) {
    this.hasKeys = hasKeys;
    this.layer = svg("g");
    this.keyed = new Keyed(
      this.layer,
      (key) => new Glyph(key, owner, hasKeys),
      (glyph, look) => glyph.update(look),
      leave,
    );
    if (hasKeys) walk(this.layer, () => this.keyed.elements.values());
  }

  /** @param {Look[]} looks */
  show(looks) {
    this.keyed.show(looks.map((look) => [look.key, look]));
    if (this.hasKeys) enter(this.keyed.elements.values());
  }
}

class Glyph {
  constructor(key, owner, hasKeys) {
    this.hasKeys = hasKeys;
    this.node = svg("g.glyph", { role: "button", tabindex: -1, "data-node": key });
    this.node.addEventListener("click", (event) => owner.choose(key, event.shiftKey));
    this.node.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" && !(hasKeys && event.key === " ")) return;
      event.preventDefault();
      owner.choose(key, event.shiftKey);
    });
  }

  /** Changes only what differs, because a crowd is updated in every frame. */
  update(look) {
    const { at, radius, lines = 1, side, gap = 0, timer } = look;
    if (at.x !== this.spot?.x || at.y !== this.spot.y) {
      this.spot = at;
      this.node.style.setProperty("transform", `translate(${at.x}px, ${at.y}px)`);
    }
    const shape = `${radius} ${unit()} ${lines} ${side} ${gap}`;
    if (shape !== this.shape) {
      this.shape = shape;
      this.content = null;
      this.build(look);
    }
    if (timer !== undefined) {
      set(this.timer, { "stroke-dasharray": `${(timer * 100).toFixed(lines > 0 ? 1 : 0)} 100` });
    }
    const { name, health, role, detail, faults, facts, colour } = look;
    const flags = [look.isLeader, look.isActing, look.isSelected];
    const content = [name, health, role, detail, faults, facts, colour, flags].join("|");
    if (content !== this.content) {
      this.content = content;
      this.fill(look);
    }
  }

  /** @param {Look} look */
  build({ radius, lines = 1, side, gap = 0, timer }) {
    const rem = unit();
    const scale = Math.min(rem, radius / 0.85) / 15;
    const corner = (sign) => `translate(${sign * radius * 0.72} ${-radius * 0.72}) scale(${scale})`;
    const around = (rems) => radius + rems * Math.min(rem, radius);
    // Text may be above the node, so the crown is then inside it.
    const crown = side
      ? `translate(${-radius * 0.3} ${-radius * 0.98}) scale(${radius / 40})`
      : `translate(${-9 * scale} ${-radius - 18 * scale}) scale(${0.75 * scale})`;
    const line = (kind, index) => svg(`text.${kind}`, placeText(side, radius + rem * gap, index));
    this.title = svg("title");
    this.name = svg("text.glyph-name", { "text-anchor": "middle", dy: "0.35em" });
    this.role = line("glyph-role", 0);
    this.detail = line("glyph-detail", 1);
    this.fault = line("glyph-fault", lines);
    this.mark = svg("g.glyph-mark", { transform: corner(1) });
    this.timer = svg("circle.glyph-timer", { r: around(0.3), pathLength: 100 });
    this.unreachable = svg("g.glyph-unreachable", { transform: corner(-1) });
    const isDot = radius < rem * 0.6;
    const parts = [
      this.title,
      svg("circle.glyph-ring", { r: around(timer === undefined ? 0.33 : 0.55) }),
      svg("circle.glyph-body", { r: radius }),
      svg("g.glyph-crown", { transform: crown }, iconPath("crown")),
      timer !== undefined && this.timer,
      !isDot && this.name,
      ...[this.role, this.detail].slice(0, lines),
      lines > 0 && !side && this.fault,
      this.unreachable,
      this.mark,
    ];
    this.node.replaceChildren(...parts.filter(Boolean));
    set(this.node, { "data-side": side, "data-dot": isDot });
    if (!this.hasKeys) set(this.node, { tabindex: lines > 0 ? 0 : -1 });
  }

  /** @param {Look} look */
  fill({ name, radius, health, role, detail = "", faults, ...look }) {
    const size = Math.min(unit(), radius * Math.min(0.85, 0.1 + 2 / [...name].length));
    set(setText(this.name, name), { "font-size": size });
    setText(this.role, role);
    setText(this.detail, detail);
    const texts = faults.map(([, text]) => text).filter(Boolean);
    setText(this.fault, texts.length > 1 ? `${texts.length} faults` : truncate(texts[0], 24));
    const facts = [...look.facts, texts.join("; ")].filter(Boolean);
    setText(this.title, facts.join("\n"));
    set(this.node, {
      "data-health": health,
      "data-role": role,
      "data-colour": look.colour,
      "data-leads": look.isLeader,
      "data-acts": look.isActing,
      "data-faulty": faults.length > 0,
      "data-chosen": look.isSelected,
      "aria-pressed": String(Boolean(look.isSelected)),
      "aria-label": facts.join(", "),
    });
    patch(this.unreachable, health === "unreachable" && badge("cross"));
    patch(this.mark, faults.length > 0 && badge(faults[0][0]));
  }
}

/** The attributes of a line of text on one side of a circle. */
function placeText(side, radius, index) {
  const rem = unit();
  const distance = radius + rem * 0.75;
  const [x, top, anchor] = {
    right: [distance, -rem * 0.2, "start"],
    left: [-distance, -rem * 0.2, "end"],
    above: [0, -distance - rem * 1.05, "middle"],
    below: [0, distance + rem * 0.6, "middle"],
  }[side] ?? [0, radius + rem, "middle"];
  return { x, y: top + index * rem * (side ? 1.05 : 1), "text-anchor": anchor };
}

/** Moves the focus between the nodes of an SVG by arrow keys; one of them is in the tab order. */
export function walk(root, glyphs) {
  root.addEventListener("keydown", (event) => {
    const directions = {
      ArrowLeft: [-1, 0],
      ArrowRight: [1, 0],
      ArrowUp: [0, -1],
      ArrowDown: [0, 1],
    };
    const direction = directions[event.key];
    const focused = [...glyphs()].find((glyph) => glyph.node === document.activeElement);
    if (!direction || !focused || !focused.spot) return;
    event.preventDefault();
    let [best, minCost] = [null, Infinity];
    for (const glyph of glyphs()) {
      if (glyph === focused || !glyph.spot) continue;
      const [dx, dy] = [glyph.spot.x - focused.spot.x, glyph.spot.y - focused.spot.y];
      const along = dx * direction[0] + dy * direction[1];
      const across = Math.abs(dx * direction[1]) + Math.abs(dy * direction[0]);
      if (along <= 1) continue;
      const cost = along + across * 5;
      if (cost < minCost) [best, minCost] = [glyph, cost];
    }
    if (best) focus(best, glyphs());
  });
}

function focus(glyph, all) {
  for (const each of all) each.node.setAttribute("tabindex", each === glyph ? "0" : "-1");
  glyph.node.focus();
}

/** Puts one node, by default the first, into the tab order. */
export function enter(glyphs) {
  const all = [...glyphs];
  if (all.length > 0 && !all.some((each) => each.node.getAttribute("tabindex") === "0")) {
    all[0].node.setAttribute("tabindex", "0");
  }
}

/** Fades a node out and removes it. */
export function leave(node) {
  node.classList.add("leaving");
  setTimeout(() => node.remove(), 260);
}
