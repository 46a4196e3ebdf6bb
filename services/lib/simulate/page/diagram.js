// The space-time diagram (Lamport, 1978): time runs to the right, each node is a line, each step a
// dot, and each message an arrow. It is a canvas, because it may have thousands of arrows.

import { progressOf } from "./run.js";
import { element, unit } from "/page/dom.js";
import { clamp } from "/page/values.js";

/** The most events that are drawn, and how many of them may be routine. */
const EVENTS_LIMIT = 4000;
const ROUTINE_LIMIT = 600;
/** While a crowd plays, the diagram is drawn once in this many frames. */
const CROWD_FRAMES = 6;
const COLOURS = ["ink", "soft", "line-strong", "surface", "bad", "fault"];

export class Diagram {
  constructor(app, canvas) {
    this.app = app;
    this.canvas = canvas;
    this.zoom = 1;
    this.colours = null;
    this.frames = 0;
    new ResizeObserver(([{ contentRect }]) => {
      this.size = contentRect;
      app.draw();
    }).observe(canvas.parentNode);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
      this.colours = null;
      app.draw();
    });
    canvas.addEventListener("wheel", (event) => {
      event.preventDefault();
      this.zoomBy(event.deltaY > 0 ? 1.25 : 0.8);
    });
    canvas.addEventListener("click", ({ offsetX, offsetY }) => {
      const distance = (dot) => Math.hypot(dot.x - offsetX, dot.y - offsetY);
      const [nearest] = this.dots.toSorted((a, b) => distance(a) - distance(b));
      if (nearest && distance(nearest) < unit()) app.player.seek(nearest.index);
    });
  }

  zoomBy(factor) {
    this.zoom = clamp(this.zoom * factor, 0.05, 500);
    this.app.draw();
  }

  update(scene) {
    if (!this.size) return;
    this.frames += 1;
    if (scene.isCrowded && this.app.player.isPlaying && this.frames % CROWD_FRAMES !== 0) return;
    const { width, height } = this.size;
    const [rem, ratio] = [unit(), devicePixelRatio];
    this.colours ??= readColours();
    Object.assign(this.canvas, { width: width * ratio, height: height * ratio });
    const pen = this.canvas.getContext("2d");
    pen.scale(ratio, ratio);
    pen.font = `${rem * 0.75}px system-ui, sans-serif`;
    pen.textBaseline = "middle";
    const isViolated = scene.run.violation && scene.index === scene.run.last;
    // At a violation, the diagram reaches back to its first cause.
    const causes = isViolated
      ? scene.time - (scene.run.events[scene.run.violation.marked[0]]?.at ?? 0)
      : 0;
    const span = Math.max(scene.latency * 16 * this.zoom, causes * 1.1);
    const from = Math.max(0, scene.time - span * 0.96);
    const left = rem * (0.9 + 0.45 * Math.max(...scene.nodes.map((node) => node.name.length)));
    const laneHeight = (height - rem * 1.9) / scene.nodes.length;
    const lanes = new Map(
      scene.nodes.map((node, at) => [node.name, rem * 0.6 + (at + 0.5) * laneHeight]),
    );
    const x = (time) => left + ((time - from) / span) * (width - left - rem * 0.5);
    this.pen = pen;
    this.scene = scene;
    this.rem = rem;
    this.lanes = lanes;
    this.laneHeight = laneHeight;
    this.x = x;
    this.from = from;
    this.isViolated = isViolated;
    this.dots = [];
    this.drawAxes({ left, width, height, span });
    pen.beginPath();
    pen.rect(left - rem * 0.3, 0, width, height - rem * 1.1);
    pen.clip();
    this.drawEvents();
  }

  drawAxes({ left, width, height, span }) {
    const { pen, rem, colours, scene } = this;
    const every = Math.ceil((rem * 0.85) / this.laneHeight);
    pen.fillStyle = colours.soft;
    scene.nodes.forEach((node, at) => {
      if (at % every !== 0) return;
      const y = this.lanes.get(node.name);
      pen.fillText(node.name, rem * 0.3, y);
      this.line(left, y, width, y, colours["line-strong"], 1, node.status === "up" ? [] : [2, 4]);
    });
    const power = 10 ** Math.floor(Math.log10(span / 4));
    const tick = power * [5, 2, 1].find((factor) => power * factor <= span / 4);
    pen.textAlign = "center";
    for (
      let time = Math.ceil(this.from / tick) * tick;
      this.x(time) < width - rem * 2;
      time += tick
    ) {
      pen.fillText(`${(time / 1000).toLocaleString("en")} ms`, this.x(time), height - rem * 0.6);
    }
    this.line(
      this.x(scene.time),
      0,
      this.x(scene.time),
      height - rem * 1.2,
      colours.soft,
      1,
      [3, 3],
    );
  }

  drawEvents() {
    const { scene, colours } = this;
    const { events } = scene.run;
    const first = Math.max(
      scene.run.indexAt(this.from - 2 * scene.latency),
      scene.index - EVENTS_LIMIT,
    );
    const hasRoutine = scene.index - first <= ROUTINE_LIMIT;
    const isDrawn = (it) => hasRoutine || !it.is_routine;
    for (let index = first; index <= scene.index; index += 1) {
      for (const [id, dropped] of events[index].ended ?? []) {
        const message = scene.run.messages.get(id);
        // The one event of `skip` is later than the arrivals that it contains.
        const { at, node } = events[index];
        const until = node || dropped ? at : Math.min(at, message.arrives);
        if (isDrawn(message)) this.drawMessage(message, until, 1, dropped);
      }
      for (const message of events[index].sent ?? []) {
        const isOver = message.dropped && message.arrives <= scene.time;
        if (isOver && isDrawn(message))
          this.drawMessage(message, message.arrives, 1, message.dropped);
      }
    }
    for (const message of scene.messages.filter(isDrawn)) {
      this.drawMessage(message, scene.time, progressOf(message, scene.time), message.dropped);
    }
    for (let index = first; index <= scene.index; index += 1) {
      const event = events[index];
      if (event.node && isDrawn(event)) this.drawStep(event, index);
      for (const [node, status] of Object.entries(event.statuses ?? {})) {
        if (status !== "up")
          this.cross(this.x(event.at), this.lanes.get(node), colours.fault, 0.35);
      }
      if (event.links)
        this.line(
          this.x(event.at),
          0,
          this.x(event.at),
          this.size.height,
          colours.fault,
          1.5,
          [6, 4],
        );
    }
  }

  /** Draws the part of a message's way that it has made until a time. */
  drawMessage(message, until, progress, dropped) {
    const { pen, rem } = this;
    // A lost message ends between two lines, so that it does not seem to reach another node.
    const lines =
      Math.round(
        Math.abs(this.lanes.get(message.to) - this.lanes.get(message.from)) / this.laneHeight,
      ) || 1;
    const end = !dropped || dropped.includes("down") ? 1 : (Math.ceil(lines / 2) - 0.5) / lines;
    const part = progress > end ? end / progress : 1;
    const [x1, y1] = [this.x(message.sent), this.lanes.get(message.from)];
    const x2 = x1 + (this.x(until) - x1) * part;
    const y2 = y1 + ((this.lanes.get(message.to) ?? y1) - y1) * progress * part;
    const colour = this.colours[`s${message.colour}`];
    const isSelected = this.scene.selection?.message === message.id;
    pen.globalAlpha = message.is_routine && !isSelected ? 0.3 : 1;
    this.line(x1, y1, x2, y2, colour, isSelected ? 3.5 : 1.4, message.is_response ? [4, 2] : []);
    if (dropped && progress >= end) {
      this.cross(x2, y2, this.colours.bad, 0.2);
    } else if (progress === 1) {
      const [angle, size] = [Math.atan2(y2 - y1, x2 - x1), rem * 0.55];
      pen.beginPath();
      pen.moveTo(x2, y2);
      for (const turn of [-0.33, 0.33])
        pen.lineTo(x2 - size * Math.cos(angle + turn), y2 - size * Math.sin(angle + turn));
      pen.fillStyle = colour;
      pen.fill();
    }
    pen.globalAlpha = 1;
  }

  drawStep(event, index) {
    const { pen, rem, colours, scene } = this;
    const [x, y] = [this.x(event.at), this.lanes.get(event.node)];
    const isMarked = (this.isViolated && scene.run.marked.has(index)) || event.bug;
    const size = index === scene.index || isMarked ? 0.3 : event.is_routine ? 0.1 : 0.18;
    pen.fillStyle = isMarked ? colours.bad : event.is_routine ? colours.soft : colours.ink;
    pen.beginPath();
    pen.arc(x, y, Math.min(rem * size, Math.max(1.5, this.laneHeight / 2)), 0, 2 * Math.PI);
    pen.fill();
    const hasRoom = this.laneHeight > rem * 1.2;
    const isFree = () =>
      !this.dots.some(
        (dot) => dot.hasTag && dot.y === y && x - dot.x < rem * 0.55 * (event.tag.length + 1),
      );
    const hasTag = Boolean(event.tag) && hasRoom && isFree();
    if (hasTag) {
      Object.assign(pen, { strokeStyle: colours.surface, lineWidth: 3, fillStyle: colours.ink });
      pen.setLineDash([]);
      pen.strokeText(event.tag, x, y - rem * 0.65);
      pen.fillText(event.tag, x, y - rem * 0.65);
    }
    this.dots.push({ x, y, index, hasTag });
  }

  line(x1, y1, x2, y2, strokeStyle, lineWidth, dashes = []) {
    const pen = Object.assign(this.pen, { strokeStyle, lineWidth });
    pen.setLineDash(dashes);
    pen.beginPath();
    pen.moveTo(x1, y1);
    pen.lineTo(x2, y2);
    pen.stroke();
  }

  cross(x, y, colour, rems) {
    const size = this.rem * rems;
    this.line(x - size, y - size, x + size, y + size, colour, 2);
    this.line(x - size, y + size, x + size, y - size, colour, 2);
  }
}

/** The colours of the style sheet, which a canvas cannot use by name. */
function readColours() {
  const probe = document.body.appendChild(element("i"));
  const names = [...COLOURS, ...Array.from({ length: 8 }, (_, at) => `s${at}`)];
  const read = (name) => {
    probe.style.setProperty("color", `var(--${name})`);
    return [name, getComputedStyle(probe).color];
  };
  const colours = Object.fromEntries(names.map(read));
  probe.remove();
  return colours;
}
