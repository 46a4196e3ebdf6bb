// Draws the nodes of any system, their timers, the partitions, and each message on its way.
//
// The module `stage.js` of a system adds what only it has. Each of its exports is optional:
// - `describe(node, scene)`: {role, detail, colour, isLeader} of a running node; all are optional.
// - `place(nodes, area)`: a Map from names to {x, y}. The default is a circle.
// - `Backdrop`: a class with an SVG group `element` behind the nodes, and `update(scene)`.
// - `Details`: a class with an HTML `element` beside the drawing, and `update(scene)`.
// plain.js has the defaults. A scene is described in app.js.

import { progressOf } from "./run.js";
import { Keyed, badge, iconPath, set, setText, svg, unit } from "/page/dom.js";
import { clamp } from "/page/values.js";

/** With more nodes, they have no labels, and partitions are not drawn link by link. */
const CROWD = 16;
/** With more nodes, they have one line of text instead of two. */
const FEW = 10;
/** The most messages that are drawn. Routine ones are left out first. */
const MESSAGES_LIMIT = 300;
const LABELS_LIMIT = 24;
/** With more messages, a crowd that plays has plain dots, because elements move too slowly. */
const SWARM = 40;

export class Stage {
  constructor(app, frame, module) {
    this.app = app;
    this.frame = frame;
    this.module = module;
    this.backdrop = module.Backdrop && new module.Backdrop(app);
    const [walls, nodes, messages] = [svg("g"), svg("g"), svg("g")];
    this.picture = svg("svg.picture#picture", this.backdrop?.element, walls, nodes, messages);
    this.swarm = new Keyed(
      this.picture.appendChild(svg("g.swarm")),
      (colour) => svg("path", { "data-colour": colour }),
      (path, dots) => set(path, { d: dots.map(({ x, y }) => `M${x} ${y}h0`).join("") }),
    );
    this.picture.addEventListener("click", (event) => {
      if (event.target === this.picture) app.select(null);
    });
    frame.replaceChildren(this.picture);
    this.walls = new Keyed(walls, makeWall, (wall, ends) => this.drawWall(wall, ends));
    this.nodes = new Keyed(
      nodes,
      (name) => this.makeNode(name),
      (shape, node) => this.drawNode(shape, node),
    );
    this.messages = new Keyed(messages, (_, it) => this.makeMessage(it.message), drawMessage);
    new ResizeObserver(([{ contentRect }]) => {
      this.size = contentRect;
      app.draw();
    }).observe(frame);
  }

  /** Places the nodes, and adds `places`, `radius` and `area` to the scene. */
  layOut(scene) {
    const { width, height } = this.size ?? { width: 600, height: 400 };
    const rem = unit();
    const key = `${width} ${height} ${rem} ${scene.nodes.map((node) => node.name).join()}`;
    if (key !== this.layoutKey) {
      this.layoutKey = key;
      const isCrowded = scene.nodes.length > CROWD;
      const margin = isCrowded ? [1.5, 1.5] : [9, 4.4];
      const ring = Math.max(
        rem * 3,
        Math.min(width / 2 - rem * margin[0], height / 2 - rem * margin[1]),
      );
      const radius = clamp((ring * 2.3) / scene.nodes.length, rem * 0.22, rem * 1.6);
      const area = { width, height, x: width / 2, y: height / 2, ring, radius, rem };
      const places = (this.module.place ?? placeOnCircle)(scene.nodes, area);
      this.layout = { places, radius: area.radius, area, isCrowded };
      set(this.picture, { viewBox: `0 0 ${width} ${height}`, width, height });
      this.nodes.reset();
      this.partitions = null;
    }
    Object.assign(scene, this.layout);
  }

  update(scene) {
    this.scene = scene;
    this.backdrop?.update(scene);
    if (this.partitions !== scene.partitions) this.updatePartitions(scene);
    this.arcs = new Map(scene.timers.filter((it) => it.is_drawn).map((it) => [it.node, it]));
    this.nodes.show(scene.nodes.map((node) => [node.name, node]));
    const placed = this.placeMessages(scene);
    const isSwarm = scene.isCrowded && placed.length > SWARM && this.app.player.isPlaying;
    this.swarm.show(Map.groupBy(isSwarm ? placed : [], (it) => it.message.colour));
    this.messages.show(
      (isSwarm ? [] : placed).map((it) => [`${scene.runNumber} ${it.message.id}`, it]),
    );
  }

  updatePartitions({ partitions, nodes, isCrowded }) {
    this.partitions = partitions;
    const links = [...partitions].map((link) => link.split(">"));
    const bySender = Map.groupBy(links, ([from]) => from);
    this.isolated = new Set(
      [...bySender].filter(([, its]) => its.length >= nodes.length / 2).map(([name]) => name),
    );
    const once = links.filter(([from, to]) => from < to || !partitions.has(`${to}>${from}`));
    const drawn = isCrowded && once.length > CROWD ? [] : once;
    this.hasMarks = drawn.length <= 6;
    this.walls.show(drawn.map((ends) => [ends.join(">"), ends]));
  }

  drawWall(wall, [from, to]) {
    const isOneWay = !this.partitions.has(`${to}>${from}`);
    const at = (progress) => this.pointOn({ from, to }, progress, isOneWay ? 1 : 0);
    const [a, b, middle] = [at(0), at(1), at(0.5)];
    set(wall.line, {
      x1: a.x,
      y1: a.y,
      x2: (isOneWay ? middle : b).x,
      y2: (isOneWay ? middle : b).y,
    });
    set(wall.mark, {
      transform: `translate(${middle.x} ${middle.y}) scale(${unit() / (this.hasMarks ? 22 : 50)})`,
    });
  }

  /** A point between the edges of two nodes. Messages keep to the right, like cars. */
  pointOn({ from, to }, progress, lane = 1) {
    const { places, radius, area } = this.layout;
    const [a, b] = [places.get(from), places.get(to) ?? places.get(from)];
    const length = Math.hypot(b.x - a.x, b.y - a.y) || 1;
    const [dx, dy] = [(b.x - a.x) / length, (b.y - a.y) / length];
    const gap = Math.min(radius + area.rem * 0.9, length * 0.4);
    const along = gap + (length - 2 * gap) * progress;
    const side = lane * Math.min(area.rem * 0.5, radius * 0.6);
    return { x: a.x + dx * along - dy * side, y: a.y + dy * along + dx * side, dx, dy };
  }

  makeNode(name) {
    const { places, radius, area, isCrowded } = this.layout;
    const { x, y, side } = places.get(name);
    // The labels are outside the circle of nodes, where no message passes.
    const [dx, dy] = [(x - area.x) / area.ring, (y - area.y) / area.ring];
    const where =
      side ?? (Math.abs(dx) > 0.1 ? (dx > 0 ? "right" : "left") : dy < 0 ? "above" : "below");
    const gap = radius + area.rem * 0.75;
    const [left, top, anchor] = {
      right: [gap, -area.rem * 0.2, "start"],
      left: [-gap, -area.rem * 0.2, "end"],
      above: [0, -gap - area.rem * 1.05, "middle"],
      below: [0, gap + area.rem * 0.6, "middle"],
    }[where];
    const label = (kind, line) =>
      svg(`text.${kind}`, { x: left, y: top + line * area.rem * 1.05, "text-anchor": anchor });
    const shape = {
      role: label("actor-role", 0),
      detail: label("actor-detail", 1),
      title: svg("title"),
      arc: svg("circle.actor-timer", {
        r: radius + Math.min(area.rem * 0.3, radius * 0.3),
        pathLength: 100,
        transform: "rotate(-90)",
      }),
    };
    const fontSize = Math.min(radius * 0.72, (radius * 2.9) / name.length);
    shape.node = svg(
      "g.actor",
      {
        transform: `translate(${x} ${y})`,
        "data-actor": name,
        role: "button",
        tabindex: isCrowded ? -1 : 0,
      },
      shape.title,
      svg("circle.actor-body", { r: radius }),
      fontSize < area.rem * 0.45
        ? null
        : svg("text.actor-name", { dy: "0.35em", "font-size": fontSize }, name),
      svg(
        "g.actor-crown",
        { transform: `translate(${-radius * 0.3} ${-radius * 0.98}) scale(${radius / 40})` },
        iconPath("crown"),
      ),
      shape.arc,
      isCrowded ? null : [shape.role, places.size <= FEW || side ? shape.detail : null],
    );
    onActivate(shape.node, (event) => this.app.select({ node: name }, event.shiftKey));
    return shape;
  }

  drawNode(shape, node) {
    const { scene } = this;
    const timer = this.arcs.get(node.name);
    const left = timer ? clamp((timer.due - scene.time) / (timer.due - timer.armed || 1), 0, 1) : 0;
    set(shape.arc, { "stroke-dasharray": `${(left * 100).toFixed(scene.isCrowded ? 0 : 1)} 100` });
    const look =
      node.status === "down" || node.state === null ? {} : this.module.describe(node, scene);
    const role = node.status === "up" ? (look.role ?? "") : node.status;
    const flags = {
      "data-status": node.status,
      "data-colour": look.colour ?? null,
      "data-leads": look.isLeader ?? false,
      "data-acts": scene.event.node === node.name,
      "data-selected": scene.selection?.nodes?.includes(node.name) ?? false,
      "data-isolated": this.isolated.has(node.name),
      "aria-label": [node.name, role, look.detail].filter(Boolean).join(", "),
    };
    const key = Object.values(flags).join();
    if (key === shape.key) return;
    shape.key = key;
    set(shape.node, flags);
    setText(shape.role, role);
    setText(shape.detail, look.detail ?? "");
    setText(shape.title, flags["aria-label"]);
  }

  makeMessage(message) {
    const { area, isCrowded } = this.layout;
    const r = area.rem * (message.is_routine ? 0.3 : 0.45) * (isCrowded ? 0.7 : 1);
    const arrow = svg("path.packet-arrow", {
      d: `M${r * 1.15} ${-r * 0.7}l${r} ${r * 0.7}l${-r} ${r * 0.7}z`,
    });
    const label = svg("text.packet-label", { dy: "0.35em" }, message.text);
    const node = svg(
      "g.packet",
      {
        "data-message": message.id,
        "data-colour": message.colour,
        "data-response": message.is_response,
      },
      svg("title", `${message.kind} from ${message.from} to ${message.to}`),
      svg("circle.packet-target", { r: Math.max(r * 2, area.rem * 0.6) }),
      svg("circle.packet-body", { r }),
      arrow,
      label,
    );
    // A moving target is gone before a click ends.
    node.addEventListener("pointerdown", () => this.app.select({ message: message.id }));
    return { node, arrow, label };
  }

  /** The messages with their positions. Labels that would cover something are left out. */
  placeMessages(scene) {
    const { rem } = scene.area;
    const all = scene.messages
      .toSorted((a, b) => a.is_routine - b.is_routine)
      .slice(0, MESSAGES_LIMIT);
    const taken = new Map();
    const placed = all.map((message) => {
      const fate = message.dropped ?? scene.run.fates.get(message.id)?.dropped;
      const isBlocked =
        fate?.includes("partition") || scene.partitions.has(`${message.from}>${message.to}`);
      const progress = progressOf(message, scene.time);
      const isLost = Boolean(isBlocked || message.dropped) && progress >= 0.45;
      const shown = isLost ? 0.45 : progress;
      // Messages that travel together are drawn side by side.
      const key = `${message.from}>${message.to} ${Math.round(shown * 12)}`;
      taken.set(key, (taken.get(key) ?? -1) + 1);
      const isSelected = scene.selection?.message === message.id;
      return {
        message,
        isLost,
        isSelected,
        rem,
        ...this.pointOn(message, shown, 1 + 1.8 * taken.get(key)),
      };
    });
    const box = ({ x, y }, width, height = width) => ({ x, y, width, height });
    const boxes = [...scene.places.values()].map((it) => box(it, scene.radius * 2.3));
    boxes.push(...placed.map((it) => box(it, rem * 0.8)));
    for (const it of scene.isCrowded ? [] : placed.slice(0, LABELS_LIMIT)) {
      if (it.message.is_routine || !it.message.text) continue;
      const [width, height] = [it.message.text.length * rem * 0.46 + 4, rem];
      const distance = rem * 0.6 + (Math.abs(it.dy) * width + Math.abs(it.dx) * height) / 2;
      const sides = [1, -1].map((side) =>
        box(
          { x: it.x - it.dy * distance * side, y: it.y + it.dx * distance * side },
          width,
          height,
        ),
      );
      it.label = sides.find((candidate) => !boxes.some((other) => overlaps(candidate, other)));
      if (it.label) boxes.push(it.label);
    }
    return placed;
  }
}

function drawMessage({ node, arrow, label }, it) {
  const transform = `translate(${it.x.toFixed(1)} ${it.y.toFixed(1)})`;
  set(node, { transform, "data-lost": it.isLost, "data-selected": it.isSelected });
  set(arrow, { transform: `rotate(${Math.round((Math.atan2(it.dy, it.dx) * 180) / Math.PI)})` });
  set(label, { visibility: it.label ? null : "hidden" });
  if (it.label) set(label, { x: Math.round(it.label.x - it.x), y: Math.round(it.label.y - it.y) });
}

const overlaps = (a, b) =>
  Math.abs(a.x - b.x) < (a.width + b.width) / 2 && Math.abs(a.y - b.y) < (a.height + b.height) / 2;

function makeWall() {
  const [line, mark] = [svg("line"), svg("g", badge("partition"))];
  return { node: svg("g.wall", line, mark), line, mark };
}

/** A few nodes use the width too, so that their messages have room. */
function placeOnCircle(nodes, { x, y, ring, width, rem }) {
  const distance = nodes.length > 1 ? ring : 0;
  const stretch = nodes.length > CROWD ? 1 : clamp((width / 2 - rem * 10.5) / ring, 1, 1.4);
  // Two nodes stand side by side.
  const start = nodes.length === 2 ? -Math.PI / 2 : 0;
  return new Map(
    nodes.map((node, at) => {
      const angle = start + (at / nodes.length) * 2 * Math.PI;
      return [
        node.name,
        { x: x + Math.sin(angle) * distance * stretch, y: y - Math.cos(angle) * distance },
      ];
    }),
  );
}

function onActivate(target, handler) {
  target.addEventListener("click", handler);
  target.addEventListener("keydown", (event) => {
    if (event.key === "Enter") handler(event);
  });
}
