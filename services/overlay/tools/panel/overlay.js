// Draws the overlay's graph with each node's queue and limits, marks broken edges, and animates
// requests along the edges.

import { fetchJson } from "/page/http.js";
import { badge, element, legend, patch, setSize, setText, svg, unit, widthOf } from "/page/dom.js";
import { count, span, truncate, words } from "/page/format.js";
import { Flights } from "/page/flights.js";
import { cardHeight, edgesOf, graph, seesDown } from "./graph.js";
import { extent, path, tree } from "/page/spans.js";
import { activeFaults, hostOf, nodesOf, roleOf, isPartitioned } from "/page/state.js";
import { clamp, list, number, record, text } from "/page/values.js";
import { Glyphs, factsOf, faultCaption } from "/page/glyph.js";

const HOP_MS = 480;
/** Each process exports its spans once per second. */
const SPANS_DELAY_MS = 1500;
/** The room for the text about the last request and for the legend, in rem. */
const TEXT_HEIGHT = 4.4;

const INTRODUCTION =
  "Click Forward to send a request. The leader forwards it to the team leaders, which pass it " +
  "on to their workers. The results return the same way and are merged into one response.";

const LEGEND = [
  ["team green", { "data-team": "green" }],
  ["team pink", { "data-team": "pink" }],
  ["request", { "data-flight": "request" }],
  ["response", { "data-flight": "response" }],
  ["path of the last request", { class: "line-used" }],
  ["no heartbeats", { class: "dashed" }],
];

const choices =
  (...values) =>
  () =>
    values.map((value) => [value, words(value)]);

export const textbook = {
  about: "Without deadlines or heartbeats, one stalled process blocks the requests that need it.",
};

export const actions = [
  {
    label: "Forward",
    fields: [
      { name: "payload", label: "Payload", value: "hello" },
      {
        name: "operation",
        label: "Operation",
        options: choices("process", "word-count", "digest"),
      },
      { name: "team", label: "Team", options: choices("both", "green", "pink") },
    ],
    words: ({ payload, operation, team }) => [
      "forward",
      "--operation",
      operation,
      "--team",
      team,
      "--",
      payload,
    ],
    isRepeatable: true,
  },
  { label: "Show the queues", fields: [], words: () => ["status"] },
];

export class Drawing {
  constructor(app) {
    this.app = app;
    this.flights = new Flights();
    this.edges = svg("g");
    this.cards = new Glyphs(app, true, drawCard);
    this.picture = svg(
      "svg.picture#overlay-graph",
      { role: "group", "aria-label": "Overlay processes; arrow keys move between them" },
      this.edges,
      this.flights.layer,
      this.cards.layer,
    );
    this.frame = element("div.frame", this.picture);
    this.summary = element("p#overlay-last");
    this.element = element("div.overlay", this.frame, this.summary, legend(LEGEND));
    this.knownActions = null;
    this.seen = new Set();
  }

  lookOf(node) {
    const view = record(node.view);
    const role = words(roleOf(node));
    const load = `${count(view.queued)} queued, ${count(view.active)} active`;
    const team = `team ${text(view.team, "unknown")}`;
    return {
      ...this.layout.card,
      key: node.key,
      at: this.layout.positions.get(node.key),
      height: cardHeight(node, this.layout.card.isNarrow, unit()),
      name: node.name,
      role,
      host: hostOf(node),
      team: text(view.team),
      health: node.health,
      queue: [number(view.queued), number(view.queue_limit)],
      active: [number(view.active), number(view.active_limit)],
      faults: activeFaults(node, this.app.now),
      facts: [`overlay ${node.name}`, role, team, words(node.health), load, node.address],
      isSelected: this.app.chosen === node.key,
    };
  }

  drawEdge([id, [one, other]]) {
    const a = this.layout.positions.get(one.key);
    const b = this.layout.positions.get(other.key);
    const isDown =
      seesDown(one, other) ||
      seesDown(other, one) ||
      one.health === "unreachable" ||
      other.health === "unreachable";
    const partitioned = isPartitioned(one, other);
    const status = partitioned ? "partitioned by a fault" : isDown ? "no heartbeats" : "connected";
    const names = [one.name, other.name];
    const middle = `translate(${(a.x + b.x) / 2} ${(a.y + b.y) / 2}) scale(${unit() / 15})`;
    return svg(
      "g.edge",
      {
        "data-edge": id,
        "data-dead": isDown && !partitioned,
        "data-partitioned": partitioned,
        "data-used": this.hops.some(([from, to]) => names.includes(from) && names.includes(to)),
      },
      svg("title", `${one.name} – ${other.name}: ${status}`),
      svg("line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y }),
      svg("g.link-mark", { transform: middle }, badge("cross")),
    );
  }

  update(app, jumped) {
    const nodes = nodesOf(app.state, "overlay");
    if (nodes.length === 0) return;
    const width = widthOf(this.frame);
    const size = unit();
    const key = `${width} ${app.drawingHeight} ${size} ${nodes
      .map(
        (each) =>
          each.key +
          roleOf(each) +
          list(record(each.view).neighbors).map((peer) => text(list(peer)[0])),
      )
      .join()}`;
    if (key !== this.layoutKey) {
      this.layoutKey = key;
      this.layout = graph(nodes, width, app.drawingHeight - size * TEXT_HEIGHT, size);
      setSize(this.picture, width, this.layout.height);
    }
    this.showLastRequest(app);
    const edges = [...edgesOf(nodes)].map((edge) => this.drawEdge(edge));
    patch(this.edges, edges);
    this.cards.show(nodes.map((node) => this.lookOf(node)));
    if (jumped) this.flights.clear();
    this.animate(app, jumped);
  }

  /** Describes the last request: a command of the console, or another client's traced request. */
  showLastRequest({ state, now }) {
    const action = state.actions.findLast(
      (each) => each.system === "overlay" && each.response.visits,
    );
    const { traced } = this;
    if (traced && traced.at <= now && traced.at > number(action?.at)) {
      this.hops = traced.steps;
      const names = traced.steps.map(([, name]) => name).join(", ");
      setText(
        this.summary,
        `The last request took ${span(traced.took)} through ${truncate(names, 60)}.`,
      );
      return;
    }
    const last = action?.response;
    this.hops = hops(last);
    setText(this.summary, last ? `${describe(last)} ${explain(last)}` : INTRODUCTION);
  }

  /** Animates new actions and traces. */
  animate({ state, live }, jumped) {
    if (this.knownActions !== state.actions) {
      const known = new Set(this.knownActions ?? state.actions);
      this.knownActions = state.actions;
      for (const action of jumped ? [] : state.actions) {
        if (known.has(action) || action.system !== "overlay") continue;
        if (action.traceId) this.seen.add(action.traceId);
        this.fly(hops(action.response));
      }
    }
    const received = number(state.stats?.received);
    if (!live || this.polling || this.received === received) return;
    this.received = received;
    this.poll();
  }

  /** Fetches the newest traces, and animates each once, to show the requests of other clients. */
  async poll() {
    if (document.hidden) return;
    this.polling = true;
    try {
      const query = "service=overlay-leader&text=Forward&limit=8";
      const found = list(record(await fetchJson(`/traces?${query}`)).traces).map(record);
      // A path would lack the processes whose spans have not arrived yet.
      const settled = found.filter((each) => number(each.start) < this.app.now - SPANS_DELAY_MS);
      if (settled.length < found.length) this.received = null;
      const fresh = settled
        .map((each) => text(each.trace_id))
        .filter((id) => id && !this.seen.has(id));
      for (const id of fresh) this.seen.add(id);
      if (this.seen.size > 500) this.seen = new Set([...this.seen].slice(-100));
      for (const id of fresh.slice(0, 2).reverse()) await this.trace(id);
      this.hasPolled = true;
    } catch {
      // A trace that cannot be fetched is not animated.
    }
    setTimeout(() => {
      this.polling = false;
    }, 1500);
  }

  async trace(id) {
    const spans = tree(record(await fetchJson(`/traces/${encodeURIComponent(id)}`)).spans);
    const name = (key) => (key === null ? null : key.split("/").slice(1).join("/"));
    const depth = new Map();
    const steps = path(spans, this.app.state)
      .filter(([, to]) => to.startsWith("overlay/"))
      .map(([from, to]) => {
        const level = from !== null && depth.has(from) ? depth.get(from) + 1 : 0;
        depth.set(to, level);
        return [name(from), name(to), level];
      });
    if (steps.length === 0) return;
    const { from: at, took } = extent(spans);
    // An earlier request's trace can be completed later, if one of its spans arrives late.
    if (!this.traced || this.traced.at <= at) this.traced = { at, took, steps };
    // The first list has only old traces, which are not animated.
    if (this.hasPolled) this.fly(steps);
  }

  /** Animates the hops [from, to, depth] in order, and then the responses. */
  fly(steps) {
    const position = (name) => this.layout?.positions.get(`overlay/${name}`);
    const deepest = Math.max(0, ...steps.map((step) => step[2]));
    for (const [from, to, depth] of steps) {
      const at = position(to);
      const start = from === null ? at && { x: at.x, y: 0 } : position(from);
      this.flights.launch({
        from: start,
        to: at,
        kind: "request",
        after: depth * HOP_MS,
        lasts: HOP_MS,
      });
      this.flights.launch({
        from: at,
        to: start,
        kind: "response",
        radius: 5,
        after: (2 * deepest + 2 - depth) * HOP_MS,
        lasts: HOP_MS,
      });
    }
  }
}

/** A response's hops in visit order, each as [sender or null, receiver, depth]. */
function hops(response) {
  const depth = new Map();
  return list(record(response).visits).map((visit) => {
    const { process, parent } = record(visit);
    const [name, from] = [text(process), text(parent) || null];
    depth.set(name, (depth.get(from) ?? -1) + 1);
    return [from, name, depth.get(name)];
  });
}

/** The processes that served a request, and those that are missing, in a sentence. */
function describe({ visits, missing }) {
  const names = (parts) =>
    truncate(
      list(parts)
        .map((part) => text(record(part).process))
        .join(", "),
      60,
    );
  const time = span(record(list(visits)[0]).total_us);
  const absent = list(missing).length > 0 ? ` Missing: ${names(missing)}.` : "";
  return `The last request took ${time} through ${names(visits)}.${absent}`;
}

/** What the result of a request means, with examples from it. */
function explain(response) {
  const result = text(response.result);
  if (/^\d+ \d+ \d+$/.test(result))
    return "The response is the number of lines, words and bytes that the workers counted.";
  if (/^[\da-f]{64}$/.test(result))
    return "The response is the BLAKE3 digest of the payload, which the workers hashed in parts.";
  const sender = /^(\w{1,20})\|/.exec(result)?.[1];
  const worker = /(\w{1,20})-processed/.exec(result)?.[1];
  if (!sender || !worker) return "";
  return (
    `The response lists what each process did: “${sender}|” means that ${sender} forwarded the ` +
    `request, “${worker}-processed” that ${worker} did its work, and “;” separates the results.`
  );
}

/** Draws a process as a card, with a bar for its queue and one for its active requests. */
function drawCard(look) {
  const { width, height, isNarrow, role, queue, faults } = look;
  const rem = unit();
  const left = -width / 2;
  const top = -height / 2;
  const head = top + rem * (isNarrow ? 2.85 : 1.65);
  const caption = isNarrow
    ? { x: left + rem * 1.4, y: head, "text-anchor": "start" }
    : { x: -left - rem * 1.2, y: head, "text-anchor": "end" };
  const longRole = truncate(`${role} · ${look.host}`, Math.floor(width / (rem * 0.5)));
  const stripe = { x: left + rem * 0.7, y: top + rem * 0.7, height: head - top - rem * 0.5 };
  const bar = { x: left + rem * 0.7, width: Math.max(0, width - rem * 1.4) };
  const corner = `translate(${-left - rem * 0.5} ${top + rem * 0.5}) scale(${rem / 15})`;
  return svg(
    "g.card.glyph",
    { "data-team": look.team },
    svg("title", factsOf(look).join("\n")),
    svg("rect.card-body", { x: left, y: top, width, height, rx: 10 }),
    svg("rect.card-team", { ...stripe, width: 4, rx: 2 }),
    svg("text.card-name", { x: left + rem * 1.4, y: top + rem * 1.75 }, truncate(look.name, 5)),
    svg("text.card-role", caption, isNarrow ? truncate(role, 12) : longRole),
    drawBar("queue", queue, { ...bar, y: head + rem * 1.4 }),
    drawBar("active", look.active, { ...bar, y: head + rem * (queue[1] > 0 ? 3 : 1.4) }),
    faults.length > 0 && [
      svg("text.glyph-fault", { y: -top + rem * 1.1, "text-anchor": "middle" }, faultCaption(look)),
      svg("g.glyph-mark", { transform: corner }, badge(faults[0][0])),
    ],
  );
}

function drawBar(label, [value, limit], { x, y, width }) {
  if (limit <= 0 && value <= 0) return null;
  const rem = unit();
  const part = limit > 0 ? clamp(value / limit, 0, 1) : 0;
  const figure = width < rem * 7 ? count(value) : `${count(value)} of ${count(limit)}`;
  const track = { x, y: y + rem * 0.33, width, height: rem * 0.33, rx: 2.5 };
  return svg(
    "g.bar-of",
    { "data-full": part > 0.8 },
    svg("text.bar-label", { x, y }, label),
    svg("text.bar-value", { x: x + width, y, "text-anchor": "end" }, figure),
    svg("rect.bar-track", track),
    svg("rect.bar-fill", { ...track, width: width * part }),
  );
}
