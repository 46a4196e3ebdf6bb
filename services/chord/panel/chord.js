// Draws the Chord ring to scale: each node at its position, its key range as an arc, the fingers of
// the selected node as chords, and the path of a lookup hop by hop.

import { angle, arc, bent, fingers, point, ring, spread } from "./circle.js";
import { Keyed, element, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { Flights } from "/page/flights.js";
import { count, cut, short, some, span } from "/page/format.js";
import { nodesOf } from "/page/state.js";
import { NodeGlyph, enter, leave, walk } from "/page/glyph.js";
import { clamp, list, number, place, record, text } from "/page/values.js";

const HOP_MS = 800;

export class Drawing {
  constructor(app) {
    this.app = app;
    this.flights = new Flights();
    this.under = svg("g");
    this.arcs = svg("g.arcs");
    this.fingerLayer = svg("g.fingers");
    this.pathLayer = svg("g.lookup");
    this.tokens = svg("g");
    this.labels = svg("g", { "aria-hidden": "true" });
    this.picture = svg(
      "svg.picture#chord-circle",
      { role: "group", "aria-label": "Chord nodes; arrow keys move between them" },
      this.under,
      this.arcs,
      this.fingerLayer,
      this.pathLayer,
      this.labels,
      this.flights.layer,
      this.tokens,
    );
    this.frame = element("div.frame", this.picture);
    this.keyed = new Keyed(
      this.tokens,
      (_key, { node }) =>
        new NodeGlyph(node, (key, byKeyboard) => app.choose(key, byKeyboard), {
          radius: this.radius,
          label: false,
        }),
      (token, member) => {
        token.place(member.spot);
        token.update(member.node, app.now, app.chosen === member.node.key);
      },
      leave,
    );
    this.keyedArcs = new Keyed(
      this.arcs,
      () => svg("path", svg("title")),
      (made, item) => this.drawArc(made, item),
    );
    this.keyedLabels = new Keyed(
      this.labels,
      () => {
        const parts = {
          dot: svg("circle.place-dot", { r: 3.5 }),
          stem: svg("line.stem"),
          words: svg("text.token-role", { "text-anchor": "middle", dy: "0.35em" }),
        };
        return { node: svg("g", parts.stem, parts.dot, parts.words), ...parts };
      },
      (made, item) => this.drawLabel(made, item),
    );
    walk(this.picture, () => [...this.keyed.elements.values()]);
    this.rows = element("tbody#chord-table");
    this.keyedRows = new Keyed(this.rows, (key) => row(key, app), drawRow).inOrder();
    this.hops = element("ol.hops#chord-path");
    this.element = element(
      "div.halves",
      element("div.stack", this.frame, legend()),
      element("div.stack", this.hops, this.nodes()),
    );
  }

  nodes() {
    const heads = ["Node", "Key range", "Keys", "Successors", "Predecessor"];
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

  lay(circle, width) {
    const size = unit();
    this.side_ = Math.min(width, size * 44);
    this.middle = this.side_ / 2;
    this.radius = size * (circle.members.length > 16 ? 1.1 : 1.35);
    const crowded = circle.members.length > 16;
    const narrow = this.side_ < size * 28;
    const beside = narrow ? 0.9 : 1.5;
    this.rim = Math.max(40, this.middle - size * (crowded ? 6 : narrow ? 7.1 : 7.8));
    const out = this.rim + this.radius + size * (crowded ? 2.6 : 1.1);
    const turns = spread(
      circle.members.map((each) => each.angle),
      (this.radius * 2 + size * 0.5) / out,
    );
    circle.members.forEach((member, at) => {
      member.turn = turns[at];
      member.spot = point(this.middle, out, turns[at]);
      member.dot = point(this.middle, this.rim, member.angle);
      const away = this.radius + size * (1 + beside * Math.abs(Math.sin(turns[at])));
      member.label = point(this.middle, out + away, turns[at]);
    });
    set(this.picture, {
      viewBox: `0 0 ${this.side_} ${this.side_}`,
      width: this.side_,
      height: this.side_,
    });
    const ticks = circle.bits <= 6 ? 2 ** circle.bits : 64;
    const marks = Array.from({ length: ticks }, (_, at) => {
      const turn = (at / ticks) * 2 * Math.PI;
      const [a, b] = [
        point(this.middle, this.rim - 9, turn),
        point(this.middle, this.rim - (at % (ticks / 4) === 0 ? 17 : 13), turn),
      ];
      return svg("line.tick", { x1: a.x, y1: a.y, x2: b.x, y2: b.y });
    });
    const centred = { dy: "0.35em", "text-anchor": "middle" };
    const quarters = this.rim > size * 7 ? ["0", "¼", "½", "¾"] : [];
    const named = quarters.map((name, quarter) => {
      const at = point(this.middle, this.rim - 17 - size * 0.8, (quarter / 2) * Math.PI);
      return svg("text.log-head", { ...at, ...centred }, name);
    });
    const power = String(circle.bits).replace(/\d/g, (digit) => "⁰¹²³⁴⁵⁶⁷⁸⁹"[digit]);
    this.under.replaceChildren(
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
      const circle = ring(nodes);
      const places = circle.members.map((each) => `${each.node.key} ${each.at}`).join();
      const key = `${width} ${unit()} ${circle.bits} ${places}`;
      if (key !== this.laid) {
        this.laid = key;
        const before = this.radius;
        this.lay(circle, width);
        // Node symbols keep the size from their creation.
        if (this.radius !== before) this.keyed.reset();
        this.placed = false;
      } else {
        for (const each of circle.members) {
          const { turn, spot, dot, label } = this.spots.get(each.node.key);
          Object.assign(each, { turn, spot, dot, label });
        }
      }
      this.spots = new Map(circle.members.map((each) => [each.node.key, each]));
      this.byPlace = new Map(circle.members.map((each) => [each.at, each]));
      Object.assign(this, { circle, shown: app.state.nodes, width, size: unit() });
      this.keyedRows.show(circle.members.map((each) => [each.node.key, { member: each, circle }]));
    }
    if (!this.placed) this.drawPath(false);
    const { members } = this.circle;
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
    this.react(app.state, jumped);
  }

  drawArc(made, { member, at, chosen }) {
    const key = `${member.after} ${member.at} ${this.rim} ${chosen} ${at % 2} ${member.node.health}`;
    if (made.key === key) return;
    made.key = key;
    const kind =
      member.node.health === "unreachable"
        ? "arc lost"
        : chosen
          ? "arc chosen"
          : `arc arc-${at % 2}`;
    set(made, { class: kind, d: arc(this.middle, this.rim, member.from, member.angle) });
    setText(
      made.firstChild,
      `Node ${member.node.name} owns the ids after ${member.after} up to ${member.at}`,
    );
  }

  drawLabel(made, member) {
    if (made.member === member && made.spot === member.spot) return;
    Object.assign(made, { member, spot: member.spot });
    set(made.dot, { cx: member.dot.x, cy: member.dot.y });
    set(made.stem, { x1: member.dot.x, y1: member.dot.y, x2: member.spot.x, y2: member.spot.y });
    set(made.words, { x: member.label.x, y: member.label.y });
    const phase = text(member.view.phase);
    setText(
      made.words,
      this.circle?.members.length > 16
        ? ""
        : member.node.view === null
          ? ""
          : phase !== "" && phase !== "member"
            ? cut(phase, 10)
            : some(member.view.keys, "key"),
    );
  }

  drawFingers(member) {
    if (member?.node === this.fingered && member?.spot === this.fingerSpot) return;
    Object.assign(this, { fingered: member?.node, fingerSpot: member?.spot });
    if (!member) {
      this.fingerLayer.replaceChildren();
      return;
    }
    const line = (at, kind, name) => {
      const to = angle(at, this.circle.bits);
      const d = bent(this.middle, this.rim, member.angle, to);
      return svg(kind, { d }, svg("title", `${name} node ${at}`));
    };
    const lines = (peers, kind, name) =>
      peers
        .map((each) => place(record(each).id))
        .filter((at) => at !== null)
        .map((at) => line(at, kind, name));
    const { successors, predecessor, lost } = member.view;
    this.fingerLayer.replaceChildren(
      ...fingers(member).map(({ at, first, many }) =>
        line(at, "path.finger", `finger ${first}${many > 1 ? `–${first + many - 1}` : ""}:`),
      ),
      ...lines(list(successors).slice(0, 1), "path.finger.successor", "successor:"),
      ...lines([predecessor], "path.finger.predecessor", "predecessor:"),
      ...lines(list(lost), "path.finger.lost", "suspects"),
    );
  }

  /** Draws the latest lookup of any user. */
  react(state, jumped) {
    if (this.acted === state.actions) return;
    const known = new Set(this.acted ?? state.actions);
    this.acted = state.actions;
    if (jumped) return;
    const isLookup = (action) => action.system === "chord" && list(action.answer.path).length > 0;
    const latest = state.actions.findLast((action) => !known.has(action) && isLookup(action));
    if (latest) this.showLookup(latest.answer);
  }

  /** Draws the path of a lookup from the response of a command. */
  showLookup(answer) {
    const path = list(answer.path).map(record).slice(0, 64);
    this.flights.clear();
    this.hops.replaceChildren(
      ...path.map((hop, at) =>
        element(
          "li",
          { "data-hop": at, "data-answered": hop.answered !== false ? "yes" : "no" },
          element("b", short(text(hop.id, "?"), 22)),
          ` ${cut(text(hop.reason), 60)}`,
          element(
            "span.soft.numbers",
            hop.answered === false
              ? " did not answer"
              : typeof hop.took_us === "number"
                ? ` ${span(hop.took_us)}`
                : "",
          ),
        ),
      ),
    );
    Object.assign(this, { answer, hopsOf: path });
    this.drawPath(true);
  }

  /** Draws the last lookup at the current positions; `moving` animates it. */
  drawPath(moving) {
    if (!this.circle) return;
    this.placed = true;
    if (!this.answer) return;
    const { answer, hopsOf: path } = this;
    this.flights.clear();
    const where = path.map((hop) => this.byPlace.get(place(hop.id))?.dot);
    const at = place(answer.id);
    const goal = at === null ? null : point(this.middle, this.rim, angle(at, this.circle.bits));
    const drawn = [];
    for (let step = 1; step < where.length; step += 1) {
      const [from, to] = [where[step - 1], where[step]];
      if (!from || !to || from === to) continue;
      const line = svg("line", {
        class: path[step].answered === false ? "hop hop-lost" : "hop",
        x1: from.x,
        y1: from.y,
        x2: to.x,
        y2: to.y,
        visibility: moving ? "hidden" : "visible",
      });
      drawn.push(line);
      if (!moving) continue;
      this.flights.launch({
        from,
        to,
        kind: "request",
        radius: 7,
        label: String(step),
        after: (step - 1) * HOP_MS,
        lasts: HOP_MS,
        done: () => line.setAttribute("visibility", "visible"),
      });
    }
    if (goal)
      drawn.push(
        svg(
          "g.key-place",
          { transform: `translate(${goal.x} ${goal.y}) scale(${this.size / 15})` },
          svg("path", { d: "M0-8 8 0 0 8-8 0Z" }),
          svg("title", `id of the key: ${at}`),
        ),
      );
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
    next: element("td.numbers"),
    before: element("td.numbers"),
  };
  const { button, ...cells } = parts;
  return { node: element("tr", element("td", button), Object.values(cells)), ...parts };
}

function drawRow(made, { member }) {
  if (made.member === member.node) return;
  made.member = member.node;
  const { view } = member;
  setText(made.button, short(member.node.name, 12));
  set(made.node, { "data-health": member.node.health });
  setText(
    made.range,
    member.after === null
      ? "–"
      : `(${short(String(member.after), 9)}, ${short(String(member.at), 9)}]`,
  );
  setText(made.keys, count(clamp(number(view.keys), 0, Number.MAX_SAFE_INTEGER)));
  setText(
    made.next,
    list(view.successors)
      .slice(0, 4)
      .map((each) => short(record(each).id, 9))
      .join(" ") || "–",
  );
  setText(made.before, view.predecessor ? short(record(view.predecessor).id, 9) : "–");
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
