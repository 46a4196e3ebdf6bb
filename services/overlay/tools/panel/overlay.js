// Draws the graph of the overlay with queues, limits, broken edges and missing parts, and animates
// requests along the edges.

import { fetchJson } from "/page/http.js";
import { Keyed, badge, element, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { count, span, truncate, words } from "/page/format.js";
import { Flights } from "/page/flights.js";
import { cardHeight, graph, seesDown } from "./graph.js";
import { extent, path, tree } from "/page/spans.js";
import { activeFaults, hostOf, nodesOf, roleOf, isPartitioned } from "/page/state.js";
import { clamp, list, number, record, text } from "/page/values.js";
import { enter, leave, walk } from "/page/glyph.js";

const HOP_MS = 480;
/** Each process exports its spans once per second. */
const SPANS_DELAY_MS = 1500;
/** The room for the text about the last request and for the legend, in rem. */
const TEXT_HEIGHT = 4.4;

const INTRODUCTION =
  "Click Forward to send a request. The leader forwards it to the team leaders, and they to " +
  "their workers. The results return the same way, and are joined into one response.";

const choices =
  (...values) =>
  () =>
    values.map((value) => [value, words(value)]);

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
    this.cards = svg("g");
    this.picture = svg(
      "svg.picture#overlay-graph",
      { role: "group", "aria-label": "Overlay processes; arrow keys move between them" },
      this.edges,
      this.flights.layer,
      this.cards,
    );
    this.frame = element("div.frame", this.picture);
    this.keyedEdges = new Keyed(
      this.edges,
      (id) => createEdge(id),
      (shapes, pair) => {
        this.drawEdge(shapes, pair);
        const names = pair.map((node) => node.name);
        set(shapes.node, {
          "data-used": this.hops.some(([from, to]) => names.includes(from) && names.includes(to)),
        });
      },
    );
    this.keyed = new Keyed(
      this.cards,
      (_key, node) => this.card(node),
      (shapes, node) => this.draw(shapes, node),
      leave,
    );
    walk(this.picture, () => [...this.keyed.elements.values()]);
    this.summary = element("p#overlay-last");
    this.element = element("div.overlay", this.frame, this.summary, legend());
    this.knownActions = null;
    this.seen = new Set();
  }

  card(node) {
    const size = unit();
    const parts = {
      name: svg("text.card-name"),
      role: svg("text.card-role"),
      queue: bar("queue"),
      active: bar("active"),
      rect: svg("rect.card-body", { rx: 10 }),
      team: svg("rect.card-team", { rx: 2 }),
      fault: svg("text.glyph-fault"),
      mark: svg("g.glyph-mark", svg("circle", { r: 10 })),
      title: svg("title"),
    };
    const group = svg(
      "g.card-group",
      parts.rect,
      parts.team,
      parts.name,
      parts.role,
      parts.queue.node,
      parts.active.node,
      parts.fault,
      parts.mark,
    );
    const shape = svg(
      "g.card.glyph",
      { role: "button", tabindex: -1, "data-node": node.key },
      parts.title,
      group,
    );
    shape.addEventListener("click", () => this.app.choose(node.key));
    shape.addEventListener("keydown", (event) => {
      if (event.key !== "Enter" && event.key !== " ") return;
      event.preventDefault();
      this.app.choose(node.key, true);
    });
    return { node: shape, size, ...parts };
  }

  draw(shapes, node) {
    const position = this.layout.positions.get(node.key);
    const { width, isNarrow } = this.layout.card;
    const height = cardHeight(node, isNarrow, unit());
    const faults = activeFaults(node, this.app.now);
    const faultText = faults.map(([, description]) => description).join("; ");
    const chosen = this.app.chosen === node.key;
    if (
      shapes.shown === node &&
      shapes.spot === position &&
      shapes.faultText === faultText &&
      shapes.chosen === chosen &&
      shapes.cardWidth === width
    )
      return;
    Object.assign(shapes, { shown: node, spot: position, faultText, chosen, cardWidth: width });
    if (!position) return;
    const view = record(node.view);
    const size = unit();
    const [left, top] = [-width / 2, -height / 2];
    const head = top + size * (isNarrow ? 2.85 : 1.65);
    shapes.node.style.setProperty("transform", `translate(${position.x}px, ${position.y}px)`);
    set(shapes.rect, { x: left, y: top, width, height });
    set(shapes.team, {
      x: left + size * 0.7,
      y: top + size * 0.7,
      width: 4,
      height: head - top - size * 0.5,
    });
    set(shapes.name, { x: left + size * 1.4, y: top + size * 1.75 });
    set(shapes.role, {
      x: isNarrow ? left + size * 1.4 : -left - size * 1.2,
      y: head,
      "text-anchor": isNarrow ? "start" : "end",
    });
    setText(shapes.name, truncate(node.name, 5));
    setText(
      shapes.role,
      truncate(
        isNarrow ? words(roleOf(node)) : `${words(roleOf(node))} · ${hostOf(node)}`,
        isNarrow ? 12 : Math.floor(width / (size * 0.5)),
      ),
    );
    const [queued, limit] = [number(view.queued), number(view.queue_limit)];
    const place = { x: left + size * 0.7, width: width - size * 1.4, size };
    fillBar(shapes.queue, queued, limit, { ...place, y: head + size * 1.4 });
    const below = head + size * (limit > 0 ? 3 : 1.4);
    fillBar(shapes.active, number(view.active), number(view.active_limit), { ...place, y: below });
    set(shapes.fault, { x: 0, y: -top + size * 1.1, "text-anchor": "middle" });
    setText(
      shapes.fault,
      faults.length > 1 ? `${faults.length} faults` : truncate(faults[0]?.[1] ?? "", 26),
    );
    set(shapes.mark, {
      transform: `translate(${-left - size * 0.5} ${top + size * 0.5}) scale(${size / 15})`,
      visibility: faults.length > 0 ? "visible" : "hidden",
    });
    const icons = faults.map(([name]) => name).join();
    if (shapes.icons !== icons) {
      shapes.icons = icons;
      shapes.mark.replaceChildren(...(faults.length > 0 ? badge(faults[0][0]) : []));
    }
    const load = `${count(view.queued)} queued, ${count(view.active)} active`;
    const role = `${words(roleOf(node))}, team ${text(view.team, "unknown")}`;
    const label = `overlay ${node.name}, ${role}, ${words(node.health)}, ${load}`;
    set(shapes.node, {
      "data-health": node.health,
      "data-team": text(view.team),
      "data-chosen": chosen,
      "data-faulty": faults.length > 0,
      "aria-label": `${label}${faultText ? `, ${faultText}` : ""}`,
    });
    setText(
      shapes.title,
      `${node.name}: ${words(node.health)}\n${node.address}${faultText ? `\n${faultText}` : ""}`,
    );
  }

  drawEdge(shapes, [one, other]) {
    const [a, b] = [this.layout.positions.get(one.key), this.layout.positions.get(other.key)];
    if (shapes.one === one && shapes.other === other && shapes.a === a) return;
    Object.assign(shapes, { one, other, a });
    if (!a || !b) return;
    set(shapes.line, { x1: a.x, y1: a.y, x2: b.x, y2: b.y });
    const isDown =
      seesDown(one, other) ||
      seesDown(other, one) ||
      one.health === "unreachable" ||
      other.health === "unreachable";
    const partitioned = isPartitioned(one, other);
    set(shapes.node, { "data-dead": isDown && !partitioned, "data-partitioned": partitioned });
    set(shapes.mark, {
      transform: `translate(${(a.x + b.x) / 2} ${(a.y + b.y) / 2}) scale(${unit() / 15})`,
    });
    const status = isDown ? "no heartbeats" : "connected";
    setText(
      shapes.title,
      `${one.name} – ${other.name}: ${partitioned ? "partitioned by a fault" : status}`,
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
          list(record(each.view).neighbours).map((peer) => text(list(peer)[0])),
      )
      .join()}`;
    if (key !== this.layoutKey) {
      this.layoutKey = key;
      this.layout = graph(nodes, width, app.drawingHeight - size * TEXT_HEIGHT, size);
      set(this.picture, {
        viewBox: `0 0 ${width} ${this.layout.height}`,
        width,
        height: this.layout.height,
      });
    }
    this.showLastRequest(app);
    const byKey = new Map(nodes.map((each) => [each.key, each]));
    this.keyedEdges.show(
      [...this.layout.edges].map(([id, [one, other]]) => [
        id,
        [byKey.get(one.key) ?? one, byKey.get(other.key) ?? other],
      ]),
    );
    this.keyed.show(nodes.map((each) => [each.key, each]));
    enter(this.keyed.elements.values());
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
    this.traced = { at, took, steps };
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

  close() {
    this.flights.clear();
  }
}

/** The hops of a response, [from name or null, to name, depth], in the order of the visits. */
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
        .map((it) => text(record(it).process))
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

function bar(kind) {
  const parts = {
    label: svg("text.bar-label", kind),
    value: svg("text.bar-value", { "text-anchor": "end" }),
    track: svg("rect.bar-track", { rx: 2.5 }),
    fill: svg("rect.bar-fill", { rx: 2.5 }),
  };
  return {
    node: svg(`g.bar-of.bar-${kind}`, Object.values(parts)),
    ...parts,
  };
}

function fillBar(shapes, value, limit, { x, y, width, size }) {
  const part = limit > 0 ? clamp(value / limit, 0, 1) : 0;
  set(shapes.node, {
    visibility: limit > 0 || value > 0 ? "visible" : "hidden",
    "data-full": part > 0.8,
  });
  set(shapes.label, { x, y });
  set(shapes.value, { x: x + width, y });
  setText(shapes.value, width < size * 7 ? count(value) : `${count(value)} of ${count(limit)}`);
  set(shapes.track, { x, y: y + size * 0.33, width: Math.max(0, width), height: size * 0.33 });
  set(shapes.fill, {
    x,
    y: y + size * 0.33,
    width: Math.max(0, width * part),
    height: size * 0.33,
  });
}

function createEdge(id) {
  const parts = {
    line: svg("line"),
    title: svg("title"),
    mark: svg("g.link-mark", badge("cross")),
  };
  return {
    node: svg("g.edge", { "data-edge": id }, parts.title, parts.line, parts.mark),
    ...parts,
  };
}

function legend() {
  return element(
    "ul.legend",
    { "aria-label": "Legend" },
    element("li", element("i.swatch", { "data-team": "green" }), "team green"),
    element("li", element("i.swatch", { "data-team": "pink" }), "team pink"),
    element("li", element("i.swatch", { "data-flight": "request" }), "request"),
    element("li", element("i.swatch", { "data-flight": "response" }), "response"),
    element("li", element("i.swatch.line-used"), "path of the last request"),
    element("li", element("i.swatch.dashed"), "no heartbeats"),
  );
}
