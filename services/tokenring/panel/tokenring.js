// Draws the ring, the token as it moves from node to node, the clients and the leases.

import { Leases, drawMarks } from "./leases.js";
import { Keyed, element, set, setText, svg, unit, widthOf } from "/page/dom.js";
import { Flights } from "/page/flights.js";
import { truncate, some } from "/page/format.js";
import { nodesOf } from "/page/state.js";
import { NodeGlyph, enter, leave, walk } from "/page/glyph.js";
import { list, number, record, text } from "/page/values.js";

export class Drawing {
  constructor(app) {
    this.app = app;
    this.flights = new Flights();
    this.rim = svg("circle.rim");
    this.nodes = svg("g");
    this.marks = svg("g");
    this.leases = new Leases();
    this.fencingToken = svg("text.big-under", { "text-anchor": "middle", dy: "0.35em" });
    this.lock = svg("text.glyph-role", { "text-anchor": "middle" });
    this.picture = svg(
      "svg.picture#token-ring",
      { role: "group", "aria-label": "The ring and its token: arrow keys walk among the nodes" },
      this.rim,
      this.fencingToken,
      this.lock,
      this.nodes,
      this.marks,
      this.flights.layer,
    );
    this.element = element("div.frame", this.picture, this.leases.element);
    this.keyed = new Keyed(
      this.nodes,
      (_key, { node }) =>
        new NodeGlyph(node, (key, byKeyboard) => app.choose(key, byKeyboard), {
          radius: unit() * 1.6,
          gap: 0.4,
        }),
      (glyph, { node, spot, role }) => {
        glyph.place(spot);
        glyph.update(node, app.now, app.chosen === node.key, { role });
      },
      leave,
    );
    walk(this.picture, () => [...this.keyed.elements.values()]);
  }

  update(app, jumped) {
    const width = widthOf(this.element);
    const members = ring(nodesOf(app.state, "tokenring"));
    if (members.length === 0 || width === 0) return;
    const size = unit();
    const side = Math.min(width, size * 32);
    const [middle, radius] = [side / 2, side / 2 - size * 4.5];
    members.forEach((member, at) => {
      const turn = (at / members.length) * 2 * Math.PI;
      member.spot = {
        x: middle + Math.sin(turn) * radius,
        y: middle - Math.cos(turn) * radius,
      };
    });
    if (side !== this.side) {
      this.side = side;
      set(this.picture, { viewBox: `0 0 ${side} ${side}`, width: side, height: side });
      set(this.rim, { cx: middle, cy: middle, r: radius });
      set(this.fencingToken, { x: middle, y: middle });
      set(this.lock, { x: middle, y: middle + size * 2 });
      this.keyed.reset();
    }
    this.keyed.show(members.map((member) => [member.node.key, member]));
    enter(this.keyed.elements.values());
    // The marks are above a node, because its caption is below.
    const marks = members.map(({ node, spot }) =>
      drawMarks(node, spot, { ...spot, y: 0 }, size * 1.6),
    );
    this.marks.replaceChildren(svg("g", marks));
    this.leases.update(
      members.map(({ node }) => node),
      (node) => number(record(node.view).clock_ms),
    );
    this.drawToken(members, jumped);
  }

  /** Writes the highest fencing token in the middle, and lets the token fly to its new holder. */
  drawToken(members, jumped) {
    const held = members.filter(({ view }) => view.has_token === true);
    const holder = held
      .toSorted((a, b) => number(a.view.fencing_token) - number(b.view.fencing_token))
      .at(-1);
    const newest = Math.max(...members.map(({ view }) => number(view.fencing_token)));
    setText(this.fencingToken, newest);
    const lock = record(holder?.view.lock);
    const label = text(lock.label);
    setText(
      this.lock,
      lock.fencing_token ? truncate(`locked${label ? `: ${label}` : ""}`, 40) : "free",
    );
    if (!holder) return;
    const { spot } = holder;
    if (this.spot && !jumped && this.holder !== holder.node.key) {
      this.flights.launch({ from: this.spot, to: spot, kind: "response", lasts: 250 });
    }
    Object.assign(this, { spot, holder: holder.node.key });
  }

  close() {
    this.flights.clear();
  }
}

/** The nodes in the order of the ring, each with its caption. */
function ring(nodes) {
  const members = nodes.map((node) => ({ node, view: record(node.view) }));
  const longest = members.map(({ view }) => list(view.ring)).sort((a, b) => b.length - a.length)[0];
  const order = (longest ?? []).map((member) => text(record(member).name));
  members.sort((a, b) => order.indexOf(a.node.name) - order.indexOf(b.node.name));
  return members.map((member) => {
    const waiting = number(member.view.waiting);
    let role = waiting > 0 ? some(waiting, "client") : "";
    if (member.view.lock) role = "holds the lock";
    if (member.view.is_ready === false) role = "no majority";
    return { ...member, role };
  });
}
