// Draws a scene's recent events as a space-time diagram, with time to scale.

import { progressOf } from "./run.js";
import { patch, set, svg, unit } from "/page/dom.js";
import { SpaceTime } from "/page/space-time.js";
import { byName, clamp } from "/page/values.js";

/** The maximum number of events to draw, and the number above which routine ones are hidden. */
const EVENTS_LIMIT = 4000;
const ROUTINE_LIMIT = 600;
/** While a large cluster is playing, the diagram is only redrawn once in this many frames. */
const CROWD_FRAMES = 6;
/** The length of the time axis, and of a lesson that is shown whole, in network latencies. */
const SPAN_LATENCIES = 16;
const SHORT_LATENCIES = 40;
/** The lines on which a lane's tags are written, in order of preference. */
const TAG_ROWS = [-1, 1, -2, 2];

/** The period in which a lesson's nodes act, or null if it is too long to be drawn whole. */
function periodOfLesson({ run, index, latency }, chapters) {
  const last = chapters.at(-1)?.end ?? -1;
  if (last < index || last > ROUTINE_LIMIT) return null;
  const events = run.events.slice(0, last + 1);
  const first = events.find((event) => event.node && !event.is_routine);
  if (!first) return null;
  const start = Math.min(first.at, events[chapters[0].start].at);
  const length = events[last].at - start;
  const flights = events.flatMap((event) => event.sent ?? []);
  // Single links can be slower than the network's latency.
  const slowest = Math.max(latency, ...flights.map((message) => message.arrives - message.sent));
  return length <= slowest * SHORT_LATENCIES ? { start, length: Math.max(length, latency) } : null;
}

/** The time of each node's latest recent event that is on the cut. */
function cutOf({ run, index }) {
  const recent = run.events.slice(Math.max(0, index - ROUTINE_LIMIT), index + 1);
  const onCut = recent.filter((event) => event.is_on_cut && event.node);
  return new Map(onCut.map((event) => [event.node, event.at]));
}

export class Diagram {
  constructor(app, picture) {
    this.app = app;
    this.zoom = 1;
    this.frames = 0;
    this.steps = [];
    this.spaceTime = new SpaceTime();
    this.labels = svg("g.diagram-axes");
    // The nested <svg> clips anything that is older than the start of the time axis.
    this.window = svg("svg", this.spaceTime.element);
    picture.append(this.labels, this.window);
    new ResizeObserver(([{ contentRect }]) => {
      this.size = contentRect;
      app.draw();
    }).observe(picture.parentNode);
    picture.addEventListener("wheel", (event) => {
      event.preventDefault();
      this.zoomBy(event.deltaY > 0 ? 1.25 : 0.8);
    });
    picture.addEventListener("click", ({ clientX, clientY }) => {
      const { x, y } = picture.getBoundingClientRect();
      this.seekTo(clientX - x, clientY - y);
    });
  }

  zoomBy(factor) {
    this.zoom = clamp(this.zoom * factor, 0.05, 500);
    this.app.draw();
  }

  /** Shows the step at a point, if there is one. */
  seekTo(x, y) {
    const distance = (step) => Math.hypot(step.at - x, this.spaceTime.lanes.get(step.lane) - y);
    const [nearest] = this.steps.toSorted((a, b) => distance(a) - distance(b));
    if (nearest && distance(nearest) < unit()) this.app.player.seek(nearest.index);
  }

  update(scene) {
    // The diagram has no size while the inspector is shown in its place.
    if (!this.size?.width) return;
    this.frames += 1;
    if (scene.isCrowded && this.app.player.isPlaying && this.frames % CROWD_FRAMES !== 0) return;
    const { width, height } = this.size;
    const rem = unit();
    const { run, nodes } = scene;
    this.scene = scene;
    this.isViolated = run.violation && scene.index === run.last;
    const cutTimes = cutOf(scene);
    const { from, span } = this.choosePeriod(cutTimes);
    this.left = rem * (0.9 + 0.45 * Math.max(0, ...nodes.map((node) => node.name.length)));
    this.x = (at) => this.left + ((at - from) / span) * (width - this.left - rem * 0.5);
    this.laneHeight = (height - rem * 1.9) / nodes.length;
    const every = Math.ceil((rem * 0.85) / this.laneHeight);
    const lanes = nodes.map(({ name, status }, index) => ({
      name,
      at: rem * 0.6 + (index + 0.5) * this.laneHeight,
      line: index % every !== 0 ? "none" : status === "up" ? null : "dashed",
    }));
    this.drawAxes(lanes, from, span);
    const x = this.left - rem * 0.3;
    const box = { width: Math.max(0, width - x), height: Math.max(0, height - rem * 1.2) };
    set(this.window, { x, ...box, viewBox: `${x} 0 ${box.width} ${box.height}` });
    const longestFlight = Math.max(2 * scene.latency, run.slowestLink);
    const first = Math.max(run.indexAt(from - longestFlight), scene.index - EVENTS_LIMIT);
    const shapes = this.describeEvents(first);
    const cut = new Map([...cutTimes].map(([name, at]) => [name, this.x(at)]));
    this.spaceTime.show({ lanes, start: this.left, end: width, breadth: height, cut, ...shapes });
  }

  /** The start and the length of the time axis. */
  choosePeriod(cutTimes) {
    const { run, time, latency } = this.scene;
    const lesson = periodOfLesson(this.scene, this.app.chapters);
    // A round trip on the slowest link must fit too.
    const forMessages = Math.max(latency * SPAN_LATENCIES, run.slowestLink * 3);
    const usual = lesson ? lesson.length * 1.1 : forMessages;
    const sinceCut = time - Math.min(time, ...cutTimes.values());
    // At a violation, the diagram reaches back to its first cause.
    const causes = this.isViolated ? time - (run.events[run.violation.marked[0]]?.at ?? 0) : 0;
    const span = Math.max(Math.max(usual, sinceCut * 1.1) * this.zoom, causes * 1.1);
    const start = lesson ? Math.min(lesson.start, time - causes) - span * 0.04 : 0;
    return { from: Math.max(start, time - span * 0.96), span };
  }

  drawAxes(lanes, from, span) {
    const { width, height } = this.size;
    const rem = unit();
    const named = lanes.filter((lane) => lane.line !== "none");
    const texts = named.map(({ name, at }) => svg("text", { x: rem * 0.3, y: at }, name));
    const closest = span * Math.max(0.1, (rem * 5) / width);
    const power = 10 ** Math.floor(Math.log10(closest));
    const tick = power * [1, 2, 5, 10].find((factor) => power * factor >= closest);
    const firstTick = Math.max(0, Math.ceil(from / tick) * tick);
    for (let at = firstTick; this.x(at) < width - rem * 2; at += tick) {
      const place = { x: this.x(at), y: height - rem * 0.6, "text-anchor": "middle" };
      texts.push(svg("text", place, `${(at / 1000).toLocaleString("en")} ms`));
    }
    patch(this.labels, texts);
  }

  /** The arrows, the steps and the faults from an event to the present one. */
  describeEvents(first) {
    const { run, time, index: last, messages } = this.scene;
    const hasRoutine = last - first <= ROUTINE_LIMIT;
    const isDrawn = (item) => hasRoutine || !item.is_routine;
    const arrows = [];
    const crosses = [];
    const periods = [{ from: this.x(time), color: "soft" }];
    const add = (message, ...rest) => isDrawn(message) && arrows.push(this.arrow(message, ...rest));
    this.steps = [];
    for (let index = first; index <= last; index += 1) {
      const event = run.events[index];
      const at = this.x(event.at);
      for (const [id, dropped] of event.ended ?? []) {
        const message = run.messages.get(id);
        // The one event of `skip` is later than the arrivals that it contains.
        const until = event.node || dropped ? event.at : Math.min(event.at, message.arrives);
        add(message, until, 1, dropped);
      }
      for (const message of event.sent ?? []) {
        const { dropped, arrives } = message;
        if (dropped && arrives <= time) add(message, arrives, 1, dropped);
      }
      if (at < this.left - 1) continue;
      if (event.node && isDrawn(event)) this.steps.push(this.step(event, index));
      for (const [lane, status] of Object.entries(event.statuses ?? {})) {
        if (status === "up") continue;
        crosses.push({ lane, at, radius: unit() * 0.35, color: "fault", shape: "cross" });
      }
      if (event.links) periods.push({ from: at, color: "fault" });
    }
    for (const message of messages) add(message, time, progressOf(message, time), message.dropped);
    const tagged = this.steps.filter((step) => step.tag);
    for (const steps of Map.groupBy(tagged, (step) => step.lane).values()) this.placeTags(steps);
    return { arrows, periods, steps: [...this.steps, ...crosses] };
  }

  /** The arrow for the distance that a message has traveled by the time `until`. */
  arrow(message, until, progress, dropped) {
    const isSelected = this.scene.selection?.message === message.id;
    return {
      from: message.from,
      to: message.to,
      sent: this.x(message.sent),
      ended: this.x(until),
      progress,
      fate: dropped && (dropped.includes("down") ? "dropped" : "lost"),
      color: message.color,
      weight: isSelected ? "strong" : message.is_routine ? "faint" : null,
      isDashed: message.is_response,
    };
  }

  step(event, index) {
    const rem = unit();
    const at = this.x(event.at);
    const isMarked = (this.isViolated && this.scene.run.marked.has(index)) || event.bug;
    const size = index === this.scene.index || isMarked ? 0.3 : event.is_routine ? 0.1 : 0.18;
    return {
      index,
      lane: event.node,
      at,
      radius: Math.min(rem * size, Math.max(1.5, this.laneHeight / 2)),
      color: isMarked ? "bad" : event.is_routine ? "soft" : "ink",
      tag: this.laneHeight > rem * 1.2 ? event.tag : null,
      tagRow: event.tag && this.sideWithoutArrows(event),
    };
  }

  /** 1 if all of an event's arrows are above its lane, and otherwise -1. */
  sideWithoutArrows({ node, sent = [], ended = [] }) {
    const senders = ended.map(([id]) => this.scene.run.messages.get(id).from);
    const peers = [...senders, ...sent.map((message) => message.to)];
    return peers.length > 0 && peers.every((peer) => byName(peer, node) < 0) ? 1 : -1;
  }

  /** Puts each of a lane's tags on the first line that has room, and omits it if none has. */
  placeTags(steps) {
    const rem = unit();
    const rows = TAG_ROWS.slice(0, Math.max(1, Math.floor(this.laneHeight / (rem * 1.1))));
    const lastInRow = new Map();
    for (const step of steps) {
      const half = rem * (0.22 * step.tag.length + 0.25);
      step.tagAt = clamp(step.at, this.left - rem * 0.3 + half, this.size.width - half);
      const hasRoom = (row) => (lastInRow.get(row)?.end ?? -Infinity) <= step.tagAt - half;
      const preferred = rows.filter((row) => row === step.tagRow);
      step.tagRow = [...preferred, ...rows].find(hasRoom);
      // The newest tag describes the node's present state, so an older one makes room for it.
      if (step.tagRow === undefined && step === steps.at(-1)) {
        [step.tagRow] = rows;
        lastInRow.get(step.tagRow).step.tag = null;
      }
      if (step.tagRow === undefined) step.tag = null;
      else lastInRow.set(step.tagRow, { step, end: step.tagAt + half });
    }
  }
}
