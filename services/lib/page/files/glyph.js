// Draws a node in every view: a circle coloured by health, its name and role, a crown for a leader,
// and a mark for faults. Also moves the focus between nodes by arrow keys.

import { badge, iconPath, setText, set, svg, unit } from "./dom.js";
import { truncate, short, words } from "./format.js";
import { conditionOf, leads, activeFaults, roleOf } from "./state.js";

export class NodeGlyph {
  /**
   * `open(key)` is called when the node is selected; `gap` is the distance of the text in rem. A
   * glyph with a radius below 1 rem has room only for the number of its node, or three letters.
   */
  constructor(node, open, { radius, label = true, detail = false, gap = 0 }) {
    this.radius = radius;
    const size = unit();
    this.isSmall = radius < size;
    const below = radius + size * gap;
    const scale = size / 15;
    this.name = svg("text.glyph-name", { "text-anchor": "middle", dy: "0.35em" });
    this.role = svg("text.glyph-role", { "text-anchor": "middle", y: below + size });
    this.detail = svg("text.glyph-detail", { "text-anchor": "middle", y: below + size * 2 });
    this.fault = svg("text.glyph-fault", {
      "text-anchor": "middle",
      y: below + size * (detail ? 3 : 2),
    });
    this.body = svg("circle.glyph-body", { r: radius });
    this.crown = svg(
      "g",
      {
        class: "glyph-crown",
        transform: `translate(${-9 * scale} ${-radius - 18 * scale}) scale(${0.75 * scale})`,
      },
      iconPath("crown"),
    );
    this.mark = svg("g", {
      class: "glyph-mark",
      transform: `translate(${radius * 0.72} ${-radius * 0.72}) scale(${scale})`,
    });
    this.unreachableBadge = svg(
      "g",
      {
        class: "glyph-unreachable",
        transform: `translate(${-radius * 0.72} ${-radius * 0.72}) scale(${scale})`,
      },
      badge("cross"),
    );
    this.title = svg("title");
    this.group = svg(
      "g.glyph-body-group",
      svg("circle.glyph-ring", { r: radius + size * 0.33 }),
      this.body,
      this.crown,
      this.name,
      label ? this.role : null,
      label && detail ? this.detail : null,
      label ? this.fault : null,
      this.unreachableBadge,
      this.mark,
    );
    this.node = svg(
      "g.glyph",
      { role: "button", tabindex: -1, "data-node": node.key, "data-small": this.isSmall },
      this.title,
      this.group,
    );
    this.key = node.key;
    this.node.addEventListener("click", () => open(this.key));
    this.node.addEventListener("keydown", (event) => {
      if (event.key === "Enter" || event.key === " ") {
        event.preventDefault();
        open(this.key, true);
      }
    });
  }

  place(spot) {
    if (!spot) return;
    this.spot = spot;
    this.node.style.setProperty("transform", `translate(${spot.x}px, ${spot.y}px)`);
  }

  /** Updates the drawing only if the node or its marks changed. */
  update(node, now, chosen, { role = roleOf(node), detail = "" } = {}) {
    const faults = activeFaults(node, now);
    const faultText = faults.map(([, text]) => text).join("; ");
    const same =
      this.shown === node &&
      this.faultText === faultText &&
      this.chosen === chosen &&
      this.roleText === role &&
      this.detailText === detail;
    if (same) return;
    this.shown = node;
    this.faultText = faultText;
    this.chosen = chosen;
    this.roleText = role;
    this.detailText = detail;
    const whole = node.label ?? node.name;
    const label = this.isSmall ? (/\d+$/.exec(whole)?.[0] ?? whole.slice(0, 3)) : whole;
    setText(this.name, short(label, 8));
    set(this.name, { "data-long": [...label].length > 3 ? "" : null });
    setText(this.role, short(words(role), 16));
    setText(this.detail, short(detail, 20));
    setText(
      this.fault,
      faults.length > 1 ? `${faults.length} faults` : truncate(faults[0]?.[1] ?? "", 24),
    );
    const name = node.service ?? `${node.system} ${node.name}`;
    const facts = [name, words(role), conditionOf(node), node.address, faultText].filter(Boolean);
    set(this.node, {
      "data-health": node.health,
      "data-role": role,
      "data-leads": leads(node) && node.health !== "unreachable",
      "data-faulty": faults.length > 0,
      "data-chosen": chosen,
      "aria-pressed": chosen ? "true" : "false",
      "aria-label": facts.join(", "),
    });
    setText(this.title, facts.join("\n"));
    const icons = faults.map(([icon]) => icon).join();
    if (this.icons !== icons) {
      this.icons = icons;
      this.mark.replaceChildren(...(faults.length === 0 ? [] : badge(faults[0][0])));
    }
  }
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
      const cost = along + across * 2;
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
