// The overlay's panel, which animates requests along the drawing's edges and explains the last one.

import { fetchJson } from "/page/http.js";
import { element, setText } from "/page/dom.js";
import { HOP_MS } from "/page/flights.js";
import { count, span, truncate, words } from "/page/format.js";
import { path, tree } from "/page/spans.js";
import { isReporting, nodesOf } from "/page/state.js";
import { list, number, record, text } from "/page/values.js";

export * from "./stage.js";

export const isStacked = true;

/** Each process exports its spans once per second. */
const SPANS_DELAY_MS = 1500;

const INTRODUCTION =
  "Click Forward to send a request. The leader forwards it to the team leaders, which pass it " +
  "on to their workers. The results return the same way and are merged into one response.";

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
  {
    label: "Query",
    fields: [
      { name: "operation", label: "Operation", value: "sample" },
      { name: "argument", label: "Arguments", value: "OZONE,9 3" },
    ],
    words: ({ operation, argument }) => [
      "query",
      "--",
      operation,
      ...argument.split(" ").filter(Boolean),
    ],
  },
  { label: "Show the queues", fields: [], words: () => ["status"] },
];

/** Finds the last request: a command of the console, or another client's traced request. */
export function observe(scene, before) {
  const { state, now } = scene.app;
  const traces = (scene.traces = before.traces ?? new Traces());
  scene.actions = state.actions.filter((each) => each.system === "overlay" && each.response.visits);
  for (const action of scene.actions) {
    traces.seen.add(action.traceId);
    if (!before.actions.includes(action)) animate(scene, hops(action.response));
  }
  traces.poll(scene);
  const { traced } = traces;
  const { at, response } = scene.actions.at(-1) ?? {};
  if (traced && traced.at <= now && traced.at > number(at)) {
    const visited = traced.steps.map(([, name]) => name);
    scene.hops = traced.steps;
    const rest = traced.isWhole ? "" : " Its trace lacks a part of the path.";
    scene.summary = sentence(traced.took, visited, traced.missing) + rest;
  } else {
    scene.hops = hops(response);
    scene.summary = response ? `${summarize(response)} ${explain(response)}` : INTRODUCTION;
  }
  scene.summary = progress(state) || scene.summary;
}

/** How far each worker is with its running queries. */
function progress(state) {
  const workers = nodesOf(state, "overlay").filter(
    (node) => isReporting(node) && node.view?.role === "worker",
  );
  const parts = workers.flatMap(({ name, view }) =>
    list(view.queries)
      .map(record)
      .map(
        (query) =>
          `${name} has sent ${count(number(query.lines))} lines of ${text(query.operation)}`,
      ),
  );
  return parts.length > 0 && `${truncate(parts.join(", "), 200)}.`;
}

export class Details {
  element = element("p#overlay-last");

  update({ summary }) {
    setText(this.element, summary);
  }
}

/** Finds the requests of other clients in their traces. */
class Traces {
  seen = new Set();

  /** Fetches the newest traces, and animates each once. */
  async poll(scene) {
    const { live, state, now } = scene.app;
    const received = number(state.stats?.received);
    if (!live || document.hidden || this.polling || this.received === received) return;
    this.received = received;
    this.polling = true;
    try {
      const query = "service=overlay-leader&text=Forward&limit=8";
      const found = list(record(await fetchJson(`/traces?${query}`)).traces).map(record);
      // A path would lack the processes whose spans have not arrived yet.
      const settled = found.filter((each) => number(each.start) < now - SPANS_DELAY_MS);
      if (settled.length < found.length) this.received = null;
      const fresh = settled
        .map((each) => text(each.trace_id))
        .filter((id) => id && !this.seen.has(id));
      for (const id of fresh) this.seen.add(id);
      if (this.seen.size > 500) this.seen = new Set([...this.seen].slice(-100));
      for (const id of fresh.slice(0, 2).reverse()) await this.trace(id, scene);
      this.hasPolled = true;
    } catch {
      // A trace that cannot be fetched is not animated.
    }
    setTimeout(() => {
      this.polling = false;
    }, 1500);
  }

  async trace(id, scene) {
    const spans = tree(record(await fetchJson(`/traces/${encodeURIComponent(id)}`)).spans);
    const name = (key) => (key === null ? null : key.split("/").slice(1).join("/"));
    const depth = new Map();
    const steps = path(spans, scene.app.state)
      .filter(([, to]) => to.startsWith("overlay/"))
      .map(([from, to]) => {
        const level = from !== null && depth.has(from) ? depth.get(from) + 1 : 0;
        depth.set(to, level);
        return [name(from), name(to), level];
      });
    if (steps.length === 0) return;
    // The root is measured by one clock, while the clocks of two machines may disagree.
    const { start: at, took } = spans[0];
    const isReceived = (call) => spans.some((each) => each.parent === call.id);
    const isWhole = spans.filter((each) => each.kind === "client" && !each.error).every(isReceived);
    // The leader's span comes first. It lists missing processes as "E Unreachable, F TimedOut".
    const absent = spans.map((each) => text(each.attributes["ensemble.missing"])).find(Boolean);
    const missing = absent?.split(", ").map((entry) => entry.split(" ")[0]) ?? [];
    // An earlier request's trace can be completed later, if one of its spans arrives late.
    if (!this.traced || this.traced.at <= at) this.traced = { at, took, steps, missing, isWhole };
    if (!isWhole) this.seen.delete(id);
    // The first list has only old traces, which are not animated.
    if (isWhole && this.hasPolled) animate(scene, steps);
  }
}

/** Animates the hops [from, to, depth] in order, and then the responses. */
function animate({ fly }, steps) {
  const deepest = Math.max(0, ...steps.map((step) => step[2]));
  for (const [from, to, depth] of steps) {
    fly("request", [from, to], { after: (depth - 1) * HOP_MS });
    fly("response", [to, from], { after: (2 * deepest - depth) * HOP_MS });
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

/** Names the processes that served a request, and those that are missing. */
function sentence(took, visited, missing) {
  const join = (names) => truncate(names.join(", "), 60);
  const absent = missing.length > 0 ? ` Missing: ${join(missing)}.` : "";
  return `The last request took ${span(took)} through ${join(visited)}.${absent}`;
}

function summarize({ visits, missing }) {
  const names = (parts) => list(parts).map((part) => text(record(part).process));
  return sentence(record(list(visits)[0]).total_us, names(visits), names(missing));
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
