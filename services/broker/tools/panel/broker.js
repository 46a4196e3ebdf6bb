// Draws the broker. Requests leave the clients, wait in their service's queue, and go to a worker.
// If a worker dies, its request returns to the queue in a different color. Lab 3's four sockets
// are beside this flow.

import {
  Clients,
  Diagram,
  box,
  dot,
  inFlow,
  isCramped,
  isDown,
  isUpright,
  label,
  shift,
  wire,
  wireKind,
} from "/page/flow.js";
import { count, short, some, truncate } from "/page/format.js";
import { inColumn } from "/page/stage.js";
import { byName, list, number, record, text } from "/page/values.js";

export const member = "worker";

export const actions = [
  {
    label: "Send",
    fields: [{ name: "request", label: "Request: gcd A B, or isprime N", value: "gcd 12 18" }],
    words: ({ request }) => ["request", ...request.trim().split(/\s+/)],
    isRepeatable: true,
  },
  {
    label: "Start load",
    fields: [
      { name: "clients", label: "Clients", type: "number", value: 11, min: 1, max: 12 },
      { name: "work", label: "Work (ms)", type: "number", value: 1200, min: 0, max: 3000 },
      { name: "seconds", label: "Seconds", type: "number", value: 30, min: 1, max: 600 },
    ],
    words: ({ clients, work, seconds }) =>
      `load --clients ${clients} --work-ms ${work} --seconds ${seconds}`.split(" "),
  },
];

/** Positions along the flow. */
const [ROUTER, TAIL, HEAD, DEALER, JOB, WORKER] = [0.17, 0.39, 0.63, 0.68, 0.78, 0.85];
const SERVICES = new Map([
  ["broker-gcd", "gcd"],
  ["broker-prime", "isprime"],
]);
const QUEUES_LIMIT = 4;
/** The room for Lab 3's sockets beside the flow, in rem. */
const LAB_ROOM = 4.8;
/** The two ways through Lab 3's sockets. `offset` is the distance from the flow, in rem. */
const LAB_LANES = [
  { offset: 1.2, ends: ["client_inputs", "worker_inputs"], types: ["REP", "PUB"], arrows: "→↓" },
  { offset: 3.2, ends: ["client_outputs", "worker_outputs"], types: ["PUB", "SUB"], arrows: "←↑" },
];

export const legend = [
  ["pending", { class: "block", "data-kind": "active" }],
  ["retried", { class: "block", "data-kind": "warning" }],
];

const brokerOf = (nodes) => nodes.find((node) => node.role === "broker");
/** The queues are in memory, so a dead broker has none. */
const viewOf = (nodes) => (isDown(brokerOf(nodes)) ? {} : brokerOf(nodes).state);

export function figures({ nodes }) {
  const view = viewOf(nodes);
  const counters = ["waiting", "assigned", "succeeded", "retried", "failed"];
  return counters.map((name) => [name in view ? count(view[name]) : "–", name]);
}

export function describe(node, { nodes }) {
  if (!SERVICES.has(node.role)) return { role: "" };
  const { state } = findWorkers(nodes).find((worker) => worker.node === node);
  const activity = state?.is_stalled ? "stalled" : state?.request ? "working" : "idle";
  return { role: state ? activity : "not connected", detail: `${count(node.state.replies)} done` };
}

/** The first worker of a service has no number. Where names are shortened, it needs one: "g1". */
export function observe({ nodes, shapes }) {
  for (const node of nodes.filter(({ role, label }) => SERVICES.has(role) && !/\d$/.test(label))) {
    if (shapes.get(node.name).lines === 0) node.label += "-1";
  }
}

/** The part of an area for the flow through the service port. */
function flowArea(area) {
  if (isCramped(area)) return area;
  const side = isUpright(area) ? "width" : "height";
  return { ...area, [side]: area[side] - LAB_ROOM * area.rem };
}

export function place(nodes, whole) {
  const area = flowArea(whole);
  const broker = { ...inFlow(area, area.isThin ? 0.33 : 0.29, 0.5), side: "below" };
  return new Map([...nodes.map(({ name }) => [name, broker]), ...placeWorkers(nodes, area)]);
}

function placeWorkers(nodes, area) {
  const { width, height, rem } = area;
  const workers = findWorkers(nodes).map(({ node, state }) => node ?? state);
  if (!isUpright(area)) {
    if (width >= rem * 52) return inColumn(workers, WORKER * width, "right", area);
    return inColumn(workers, 0.9 * width, "right", {
      ...area,
      isCompact: true,
      radius: Math.min(rem, area.radius),
    });
  }
  // In an upright flow, the column becomes a row.
  const row = { ...area, height: width, isCompact: width < workers.length * rem * 5 };
  const turn = ([name, at]) => [name, { ...at, x: at.y, y: at.x, side: "below" }];
  return inColumn(workers, WORKER * height, "right", row).map(turn);
}

export class Backdrop extends Diagram {
  clients = new Clients(this);

  update(scene) {
    const { clients } = this;
    const { app, nodes } = scene;
    const area = flowArea(scene.area);
    this.begin({ ...scene, area });
    const broker = brokerOf(nodes);
    const view = viewOf(nodes);
    const sample = record(view.sample);
    const pending = list(sample.pending).map(record);
    const places = placeWorkers(nodes, area);
    const workers = findWorkers(nodes).map((each, index) => ({ ...each, at: places[index][1] }));
    const queues = findQueues(workers, sample);
    const growth = this.growth("succeeded", view.succeeded);
    const completed = growth > 0 ? list(sample.completed).slice(-growth).map(record) : [];
    const ids = [...list(view.clients), ...completed.map((each) => each.client)];
    clients.update(
      ids.map((id) => number(id)),
      app.now,
    );
    for (const request of completed) this.animateReply(request, workers, scene);
    this.drawn = new Set(pending.map((request) => request.id));

    const kind = wireKind(broker);
    const shapes = [
      clients.shapes(ROUTER, kind),
      box(this.at(ROUTER, 0.01), inFlow(scene.area, DEALER, 0.99), kind),
      area !== scene.area && this.labShapes(record(view.sockets), kind),
      workers.map((worker) => this.workerShapes(worker, queues, broker)),
      this.socket(ROUTER, "ROUTER socket for clients", view),
      this.socket(DEALER, "DEALER socket for workers", view),
      queues.map((queue) => this.queueShapes(queue)),
    ];
    this.show(shapes, this.chipsOf(pending, queues, workers));
  }

  socket(along, name, view) {
    const port = view.service_port ? `, port ${number(view.service_port)}` : "";
    return [
      box(this.at(along - 0.016, 0.01), this.at(along + 0.016, 0.99), "quiet"),
      !this.isSmall && label(this.at(along, 0.5), name + port, this.isNarrow ? null : "vertical"),
    ];
  }

  /** Lab 3's sockets, and its clients and workers. `peers` has each socket's connections. */
  labShapes(peers, kind) {
    const { isNarrow } = this;
    const at = (along, offset, ahead = 0) =>
      isNarrow ? shift(this.at(along, 1), offset, ahead) : shift(this.at(along, 1), ahead, offset);
    const lane = ({ offset, ends, types, arrows }) => {
      const socket = (end, along, ahead) => [
        box(
          at(along, offset - 0.75, ahead - 4.8),
          at(along, offset + 0.75, ahead + 4.8),
          peers[ends[end]] > 0 ? null : "quiet",
        ),
        label(at(along, offset, ahead), `${ends[end]} (${types[end]})`, isNarrow && "vertical"),
      ];
      return [
        wire(at(0.1, offset), at(JOB, offset), kind),
        socket(0, ROUTER - 0.016, 4.8),
        socket(1, DEALER + 0.016, -4.8),
        label(at((DEALER + 0.016 + JOB) / 2, offset - 0.6), arrows[Number(isNarrow)], "title"),
      ];
    };
    const group = (along, text) => [
      box(at(along - 0.06, 0.2), at(along + 0.06, LAB_ROOM - 0.6), "quiet"),
      label(shift(at(along, 2.2), 0, -0.6), "Lab 3", "title"),
      label(shift(at(along, 2.2), 0, 0.6), text),
    ];
    return [
      LAB_LANES.map(lane),
      group(0.07, some(number(peers.client_inputs), "client")),
      group(JOB + 0.06, some(number(peers.worker_inputs), "worker")),
    ];
  }

  queueShapes({ service, waiting, across }) {
    const half = this.isNarrow ? 0.065 : 0.045;
    const edge = this.at((TAIL + HEAD) / 2, across - half);
    const name = `${truncate(service, 10)} queue`;
    const length = `${count(waiting)} waiting`;
    const shapes = [
      wire(this.at(ROUTER + 0.016, across), this.at(TAIL, across)),
      box(this.at(TAIL, across - half), this.at(HEAD, across + half), "quiet"),
    ];
    if (this.isNarrow) {
      const caption = this.isSmall ? truncate(service, 8) : `${name}, ${length}`;
      return [shapes, label(shift(edge, -0.7, 0), caption, "vertical")];
    }
    const below = shift(this.at((TAIL + HEAD) / 2, across + half), 0, 0.7);
    return [
      shapes,
      !this.isSmall && label(shift(edge, 0, -1.8), name, "title"),
      label(
        this.area.isLow && across > 0.5 ? below : shift(edge, 0, -0.7),
        this.isSmall ? truncate(service, 8) : length,
      ),
    ];
  }

  workerShapes({ node, state, service, across, at }, queues, broker) {
    const bend = this.at(JOB - 0.045, across);
    const lane = queues.find((queue) => queue.service === service)?.across ?? across;
    const kind = wireKind(broker, node ?? broker) ?? (state ? null : "down");
    return [
      wire(this.at(HEAD, lane), this.at(DEALER, lane)),
      wire(this.at(DEALER + 0.016, lane), bend, kind),
      wire(bend, at, kind),
      !node && (this.isSmall ? dot(at, 0.7) : [dot(at, 1.6), label(at, short(state.name, 7))]),
    ];
  }

  chipsOf(pending, queues, workers) {
    const chip = (id, at, key = String(id)) => {
      const request = pending.find((each) => each.id === id);
      const kind = request?.is_retried ? "warning" : "active";
      const from = request && this.clients.at(request.client);
      return { key, at, from, kind, text: number(id) % 1000 };
    };
    const waiting = queues.flatMap(({ service, across }) => {
      const slots = this.queue(HEAD, TAIL, across);
      const requests = pending.filter((each) => each.is_waiting && each.service === service);
      return requests.map(({ id }, index) => chip(id, slots[index]));
    });
    const busy = workers.filter(({ state }) => state?.request);
    const assigned = busy.flatMap(({ state, across }) => {
      const at = this.at(JOB, across);
      const prefetched = state.next ? [chip(state.next, this.at(JOB - 0.045, across))] : [];
      if (!state.is_stalled) return [chip(state.request, at), ...prefetched];
      // Another worker may have the same request.
      return { ...chip(state.request, at, `stalled ${state.peer}`), from: null };
    });
    return [...waiting, ...assigned];
  }

  animateReply({ id, client, worker: peer }, workers, { fly }) {
    const { clients } = this;
    const worker = workers.find(({ state }) => state?.peer === peer);
    if (!worker) return;
    const path = [clients.at(client), clients.at(client, ROUTER), this.at(JOB, worker.across)];
    // A fast request begins and ends between two views.
    const after = this.drawn?.has(id) ? 0 : fly("request", path, { label: text(id) });
    fly("response", path.toReversed(), { after, label: text(id) });
  }
}

/** The workers: `node` if the console observes one, and `state` if the broker knows it. */
function findWorkers(nodes) {
  const states = list(viewOf(nodes).sample?.workers).map(record);
  const observed = nodes
    .filter((node) => SERVICES.has(node.role))
    .map((node) => {
      const state = states.find((each) => each.name === node.name);
      return { node, state, service: SERVICES.get(node.role) };
    });
  const others = states
    .filter((state) => !observed.some((each) => each.state === state))
    .map((state) => ({ node: null, state, service: text(state.service) }));
  return spread([...observed, ...others]);
}

function findQueues(workers, sample) {
  const lengths = record(sample.queues);
  const services = new Set([...workers.map((each) => each.service), ...Object.keys(lengths)]);
  const queues = [...services].map((service) => ({ service, waiting: lengths[service] }));
  return spread(queues.slice(0, QUEUES_LIMIT));
}

/** Sorts items by service, and gives each a position across the flow. */
const spread = (items) =>
  items
    .toSorted((a, b) => byName(a.service, b.service))
    .map((item, index) => ({ ...item, across: (index + 0.5) / items.length }));
