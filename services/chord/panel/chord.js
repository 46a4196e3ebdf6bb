// Draws the Chord ring to scale: each node at its position, its key range as an arc, the fingers of
// the selected node as chords, and the path of a lookup hop by hop.

import { angle, arc, point, ring, spread } from "./geometry.js";
import { drawFingers, drawHops, drawKey, fingerTable, listHops } from "./routing.js";
import { Keyed, element, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { Flights } from "/page/flights.js";
import { count, truncate, short, some } from "/page/format.js";
import { nodesOf } from "/page/state.js";
import { NodeGlyph, enter, leave, walk } from "/page/glyph.js";
import { clamp, list, number, place, record, text } from "/page/values.js";

const HOP_MS = 800;

export class Drawing {
  constructor(app) {
    this.app = app;
    this.flights = new Flights();
    this.background = svg("g");
    this.arcs = svg("g.arcs");
    this.fingerLayer = svg("g.fingers");
    this.pathLayer = svg("g.lookup");
    this.glyphs = svg("g");
    this.labels = svg("g", { "aria-hidden": "true" });
    this.picture = svg(
      "svg.picture#chord-circle",
      { role: "group", "aria-label": "Chord nodes; arrow keys move between them" },
      this.background,
      this.arcs,
      this.fingerLayer,
      this.pathLayer,
      this.labels,
      this.flights.layer,
      this.glyphs,
    );
    this.frame = element("div.frame", this.picture);
    this.keyed = new Keyed(
      this.glyphs,
      (_key, { node }) =>
        new NodeGlyph(node, (key, byKeyboard) => app.choose(key, byKeyboard), {
          radius: this.radius,
          label: false,
        }),
      (glyph, member) => {
        glyph.place(member.position);
        glyph.update(member.node, app.now, app.chosen === member.node.key);
      },
      leave,
    );
    this.keyedArcs = new Keyed(
      this.arcs,
      () => svg("path", svg("title")),
      (entry, item) => this.drawArc(entry, item),
    );
    this.keyedLabels = new Keyed(
      this.labels,
      () => {
        const parts = {
          dot: svg("circle.node-dot", { r: 3.5 }),
          stem: svg("line.stem"),
          caption: svg("text.glyph-role", { "text-anchor": "middle", dy: "0.35em" }),
        };
        return { node: svg("g", parts.stem, parts.dot, parts.caption), ...parts };
      },
      (entry, item) => this.drawLabel(entry, item),
    );
    walk(this.picture, () => [...this.keyed.elements.values()]);
    this.rows = element("tbody#chord-table");
    this.keyedRows = new Keyed(this.rows, (key) => row(key, app), drawRow).inOrder();
    this.hops = element("ol.hops#chord-path");
    this.fingers = element("div#chord-fingers");
    this.element = element(
      "div.halves",
      element("div.stack", this.frame, legend()),
      element("div.stack", this.hops, this.fingers, this.nodes()),
    );
  }

  nodes() {
    const heads = ["Node", "Key range", "Keys", "Term", "Successors", "Predecessor"];
    const head = heads.map((name) => element("th", { scope: "col" }, name));
    return element(
      "section",
      { "aria-label": "Nodes of the ring" },
      element("h3", "Nodes"),
      element(
        "div.scroll",
        element("table.small", element("thead", element("tr", head)), this.rows),
      ),
    );
  }

  layOut(layout, width) {
    const size = unit();
    this.side = Math.min(width, size * 44);
    this.middle = this.side / 2;
    this.radius = size * (layout.members.length > 16 ? 1.1 : 1.35);
    const crowded = layout.members.length > 16;
    const narrow = this.side < size * 28;
    const beside = narrow ? 0.9 : 1.5;
    this.rim = Math.max(40, this.middle - size * (crowded ? 6 : narrow ? 7.1 : 7.8));
    const out = this.rim + this.radius + size * (crowded ? 2.6 : 1.1);
    const thetas = spread(
      layout.members.map((each) => each.angle),
      (this.radius * 2 + size * 0.5) / out,
    );
    layout.members.forEach((member, at) => {
      member.theta = thetas[at];
      member.position = point(this.middle, out, thetas[at]);
      member.dot = point(this.middle, this.rim, member.angle);
      const away = this.radius + size * (1 + beside * Math.abs(Math.sin(thetas[at])));
      member.label = point(this.middle, out + away, thetas[at]);
    });
    set(this.picture, {
      viewBox: `0 0 ${this.side} ${this.side}`,
      width: this.side,
      height: this.side,
    });
    const ticks = layout.bits <= 6 ? 2 ** layout.bits : 64;
    const marks = Array.from({ length: ticks }, (_, at) => {
      const theta = (at / ticks) * 2 * Math.PI;
      const [a, b] = [
        point(this.middle, this.rim - 9, theta),
        point(this.middle, this.rim - (at % (ticks / 4) === 0 ? 17 : 13), theta),
      ];
      return svg("line.tick", { x1: a.x, y1: a.y, x2: b.x, y2: b.y });
    });
    const centred = { dy: "0.35em", "text-anchor": "middle" };
    const quarters = this.rim > size * 7 ? ["0", "¼", "½", "¾"] : [];
    const named = quarters.map((name, quarter) => {
      const at = point(this.middle, this.rim - 17 - size * 0.8, (quarter / 2) * Math.PI);
      return svg("text.log-head", { ...at, ...centred }, name);
    });
    const power = String(layout.bits).replace(/\d/g, (digit) => "⁰¹²³⁴⁵⁶⁷⁸⁹"[digit]);
    this.background.replaceChildren(
      svg("circle.rim", { cx: this.middle, cy: this.middle, r: this.rim }),
      ...marks,
      ...named,
      svg("text.big-under", { x: this.middle, y: this.middle, ...centred }, `2${power} ids`),
    );
  }

  update(app, jumped) {
    const nodes = nodesOf(app.state, "chord").filter((each) => !each.role.includes("registry"));
    if (nodes.length === 0) return;
    const width = widthOf(this.frame);
    if (width === 0) return;
    if (app.state.nodes !== this.shown || width !== this.width || unit() !== this.size) {
      const layout = ring(nodes);
      const ids = layout.members.map((each) => `${each.node.key} ${each.at}`).join();
      const key = `${width} ${unit()} ${layout.bits} ${ids}`;
      if (key !== this.layoutKey) {
        this.layoutKey = key;
        const before = this.radius;
        this.layOut(layout, width);
        // Glyphs keep the radius that they were created with, so recreate them.
        if (this.radius !== before) this.keyed.reset();
        this.isPathDrawn = false;
      } else {
        for (const each of layout.members) {
          const { theta, position, dot, label } = this.positions.get(each.node.key);
          Object.assign(each, { theta, position, dot, label });
        }
      }
      this.positions = new Map(layout.members.map((each) => [each.node.key, each]));
      Object.assign(this, { layout, shown: app.state.nodes, width, size: unit() });
      this.keyedRows.show(layout.members.map((each) => [each.node.key, { member: each, layout }]));
    }
    if (!this.isPathDrawn) this.drawPath(false);
    const { members } = this.layout;
    this.keyedArcs.show(
      members
        .filter((each) => each.from !== null)
        .map((each, at) => [
          each.node.key,
          { member: each, at, chosen: app.chosen === each.node.key },
        ]),
    );
    this.keyedLabels.show(members.map((each) => [each.node.key, each]));
    this.keyed.show(members.map((each) => [each.node.key, each]));
    enter(this.keyed.elements.values());
    this.drawFingers(members.find((each) => each.node.key === app.chosen));
    if (jumped) this.flights.clear();
    this.showLatestLookup(app.state, jumped);
  }

  drawArc(entry, { member, at, chosen }) {
    const key = `${member.after} ${member.at} ${this.rim} ${chosen} ${at % 2} ${member.node.health}`;
    if (entry.key === key) return;
    entry.key = key;
    const kind =
      member.node.health === "unreachable"
        ? "arc lost"
        : chosen
          ? "arc chosen"
          : `arc arc-${at % 2}`;
    set(entry, { class: kind, d: arc(this.middle, this.rim, member.from, member.angle) });
    setText(
      entry.firstChild,
      `Node ${member.node.name} owns the ids after ${member.after} up to ${member.at}`,
    );
  }

  drawLabel(entry, member) {
    if (entry.member === member && entry.position === member.position) return;
    Object.assign(entry, { member, position: member.position });
    set(entry.dot, { cx: member.dot.x, cy: member.dot.y });
    set(entry.stem, {
      x1: member.dot.x,
      y1: member.dot.y,
      x2: member.position.x,
      y2: member.position.y,
    });
    set(entry.caption, { x: member.label.x, y: member.label.y });
    const phase = text(member.view.phase);
    setText(
      entry.caption,
      this.layout?.members.length > 16
        ? ""
        : member.node.view === null
          ? ""
          : phase !== "" && phase !== "member"
            ? truncate(phase, 10)
            : some(member.view.keys, "key"),
    );
  }

  drawFingers(member) {
    if (member?.node === this.fingersOf && member?.position === this.fingersPosition) return;
    Object.assign(this, { fingersOf: member?.node, fingersPosition: member?.position });
    this.fingerLayer.replaceChildren(...(member ? drawFingers(member, this.circle()) : []));
    this.fingers.replaceChildren(...(member ? [fingerTable(member, this.layout.bits)] : []));
  }

  circle() {
    return { middle: this.middle, rim: this.rim, bits: this.layout.bits };
  }

  /** Draws the latest lookup of any user. */
  showLatestLookup(state, jumped) {
    if (this.seenActions === state.actions) return;
    const known = new Set(this.seenActions ?? state.actions);
    this.seenActions = state.actions;
    if (jumped) return;
    const isLookup = (action) => action.system === "chord" && list(action.response.path).length > 0;
    const latest = state.actions.findLast((action) => !known.has(action) && isLookup(action));
    if (latest) this.showLookup(latest.response);
  }

  /** Draws the path of a lookup from the response of a command. */
  showLookup(response) {
    const path = list(response.path).map(record).slice(0, 64);
    this.flights.clear();
    this.hops.replaceChildren(...listHops(path));
    Object.assign(this, { response, lookupPath: path });
    this.drawPath(true);
  }

  /** Draws the last lookup at the current positions; `moving` animates it. */
  drawPath(moving) {
    if (!this.layout) return;
    this.isPathDrawn = true;
    if (!this.response) return;
    const { response, lookupPath: path } = this;
    this.flights.clear();
    const hops = drawHops(path, this.circle());
    for (const { step, from, to, shape } of moving ? hops : []) {
      set(shape, { visibility: "hidden" });
      this.flights.launch({
        from,
        to,
        kind: "request",
        radius: 7,
        label: String(step),
        after: (step - 1) * HOP_MS,
        lasts: HOP_MS,
        done: () => set(shape, { visibility: "visible" }),
      });
    }
    const drawn = hops.map((hop) => hop.shape);
    const at = place(response.id);
    if (at !== null)
      drawn.push(drawKey(at, point(this.middle, this.rim, angle(at, this.layout.bits))));
    this.pathLayer.replaceChildren(...drawn);
  }

  close() {
    this.flights.clear();
  }
}

function row(key, app) {
  const parts = {
    button: element("button.link", { "data-row": key, onclick: () => app.choose(key, true) }),
    range: element("td.numbers"),
    keys: element("td.numbers"),
    term: element("td.numbers"),
    next: element("td.numbers"),
    before: element("td.numbers"),
  };
  const { button, ...cells } = parts;
  return { node: element("tr", element("td", button), Object.values(cells)), ...parts };
}

function drawRow(entry, { member }) {
  if (entry.member === member.node) return;
  entry.member = member.node;
  const { view } = member;
  setText(entry.button, short(member.node.name, 12));
  set(entry.node, { "data-health": member.node.health });
  setText(
    entry.range,
    member.after === null
      ? "–"
      : `(${short(String(member.after), 9)}, ${short(String(member.at), 9)}]`,
  );
  setText(entry.keys, count(clamp(number(view.keys), 0, Number.MAX_SAFE_INTEGER)));
  const awaited = list(view.awaited).map((each) => short(record(each).id, 9));
  const idle = awaited.length > 0 ? `waits for ${awaited.slice(0, 4).join(" ")}` : "–";
  setText(entry.term, number(view.term) > 0 ? String(number(view.term)) : idle);
  setText(
    entry.next,
    list(view.successors)
      .slice(0, 4)
      .map((each) => short(record(each).id, 9))
      .join(" ") || "–",
  );
  setText(entry.before, view.predecessor ? short(record(view.predecessor).id, 9) : "–");
}

function legend() {
  return element(
    "ul.legend",
    { "aria-label": "Legend" },
    element("li", element("i.swatch.line-finger"), "finger of the selected node"),
    element("li", element("i.swatch.line-successor"), "its successor"),
    element("li", element("i.swatch.line-predecessor"), "its predecessor"),
    element("li", element("i.swatch.line-hop"), "hop of a lookup"),
    element("li", element("i.swatch.diamond"), "id of a key"),
  );
}
