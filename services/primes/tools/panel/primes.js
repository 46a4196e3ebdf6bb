// Draws the primes server. Each connection has its own task, which tests small numbers immediately.
// Large numbers wait in a queue until a worker in the pool is free.

import { Clients, Diagram, box, inFlow, isDown, label, shift, wire, wireKind } from "/page/flow.js";
import { count } from "/page/format.js";
import { clamp, list, number, record } from "/page/values.js";

export const actions = [
  {
    label: "Test",
    fields: [{ name: "numbers", label: "Numbers", value: "15492781 15492810" }],
    words: ({ numbers }) => numbers.trim().split(/\s+/),
    isRepeatable: true,
  },
  {
    label: "Start load",
    fields: [
      { name: "clients", label: "Clients", type: "number", value: 8, min: 1, max: 11 },
      { name: "work", label: "Work (ms)", type: "number", value: 1200, min: 0, max: 3000 },
      { name: "seconds", label: "Seconds", type: "number", value: 30, min: 1, max: 600 },
    ],
    words: ({ clients, work, seconds }) =>
      `load --clients ${clients} --work-ms ${work} --seconds ${seconds}`.split(" "),
  },
];

/** Positions along the flow. */
const [SERVER, TASK, TAIL, HEAD, POOL] = [0.16, 0.26, 0.43, 0.74, 0.88];
const WORKERS_LIMIT = 4;

export const legend = [["large number", { class: "block", "data-kind": "active" }]];

/** The drawing shows the inside of the selected server, or else of the first. */
const serverOf = ({ nodes, app }) => nodes.find((node) => node.key === app.chosen) ?? nodes[0];
const viewOf = (server) => (isDown(server) ? {} : server.state);

export function figures(scene) {
  const view = viewOf(serverOf(scene));
  return [
    [count(view.connections), "connected"],
    [count(view.waiting), "waiting"],
    [`${count(view.testing)} of ${count(view.workers)}`, "workers busy"],
    [count(number(view.succeeded) - number(view.tested)), "tested in a task"],
    [count(view.tested), "tested in the pool"],
  ];
}

export const describe = ({ state }) => ({ role: "server", detail: `port ${number(state.port)}` });

export function place(nodes, area) {
  const spot = (index) => inFlow(area, 0.53 + (index - (nodes.length - 1) / 2) * 0.14, 0.19);
  const side = area.isLow ? "left" : "below";
  return new Map(nodes.map(({ name }, index) => [name, { ...spot(index), side }]));
}

export class Backdrop extends Diagram {
  clients = new Clients(this);
  /** The responses of each connection in the last update. */
  responses = {};
  /** The workers of the connections whose response is still to be animated. */
  workerOf = new Map();

  update(scene) {
    const { clients } = this;
    this.begin(scene);
    const server = serverOf(scene);
    const view = viewOf(server);
    const length = clamp(number(server?.view?.workers), 1, WORKERS_LIMIT);
    const workers = Array.from({ length }, (_, index) => ({
      at: this.at(POOL, 0.05 + (0.9 * (index + 0.5)) / length),
      id: number(record(view.pool)[index]),
    }));
    this.animate(view, workers, scene);

    const slots = this.queue(HEAD, TAIL, 0.5);
    const waiting = list(view.queue).map((id, index) => ({ id: number(id), at: slots[index] }));
    const large = [...waiting, ...workers.filter(({ id }) => id > 0)];
    const kind = wireKind(server);
    const shapes = [
      box(this.at(SERVER, 0.005), this.at(0.995, 0.995), kind),
      clients.shapes(TASK, kind),
      this.taskShapes(view, large),
      this.poolShapes(workers, isDown(server) ? "down" : "idle"),
    ];
    const chip = ({ id, at }) => ({
      key: id,
      at,
      from: clients.at(id),
      kind: "active",
      text: id % 1000,
    });
    this.show(shapes, large.map(chip));
  }

  taskShapes(view, large) {
    const { clients } = this;
    const { ids } = clients;
    if (this.isSmall) return ids.map((id) => wire(clients.at(id, TASK), this.at(TAIL, 0.5)));
    const half = this.isNarrow ? 0.75 : 3.2;
    const tasks = ids.map((id) => {
      const [at, responses] = [clients.at(id, TASK), record(view.clients)[id]];
      const isWaiting = large.some((each) => each.id === id);
      const idle = responses === 0 ? "silent" : responses ? `${count(responses)} done` : "closed";
      const exit = this.isNarrow ? at : shift(at, half, 0);
      return [
        wire(exit, this.at(TAIL, 0.5), isWaiting ? "active" : null),
        box(shift(at, -half, -0.7), shift(at, half, 0.7), isWaiting ? "active" : "quiet"),
        !this.isNarrow && label(at, isWaiting ? "awaits pool" : id === null ? "no task" : idle),
      ];
    });
    const heading = this.isNarrow
      ? label(this.at(0.37, 0.17), "one task each", "title")
      : label(this.at(TASK, 0.04), "one task per connection", "title");
    return [tasks, heading];
  }

  poolShapes(workers, otherwise) {
    const caption = this.at((TAIL + HEAD) / 2, this.isNarrow ? 0.78 : 0.65);
    const half = Math.min(
      2.6,
      this.area.width / this.area.rem / 10,
      this.area.height / this.area.rem / 2.4 / workers.length,
    );
    return [
      box(this.at(TAIL, 0.44), this.at(HEAD, 0.56), "quiet"),
      label(caption, "queue", "title"),
      !this.isSmall && label(shift(caption, 0, 1.2), "numbers over 64 bits"),
      workers.map(({ at, id }, index) => [
        wire(this.at(HEAD, 0.5), at),
        box(shift(at, -half, -half), shift(at, half, half), id > 0 ? null : "quiet"),
        label(shift(at, 0, -half * 0.58), `${half > 2 ? "worker " : "w"}${index + 1}`, "title"),
        half > 2 && label(shift(at, 0, 1.5), id > 0 ? "testing" : otherwise),
      ]),
    ];
  }

  /** Updates the clients, and animates the responses since the last update. */
  animate(view, workers, { app: { now }, fly }) {
    const { clients } = this;
    const responses = { ...record(view.clients) };
    const [accepted, succeeded, tested] = ["accepted", "succeeded", "tested"].map((name) =>
      this.growth(name, view[name]),
    );
    // A short connection can open and close between two views.
    if (accepted > 0 && succeeded > 0) responses[number(view.accepted)] ??= 1;
    const ids = Object.keys(responses).map(Number);
    clients.update(ids, now);
    const served = ids.filter((id) => responses[id] > number(this.responses[id]));
    if (this.jumped) this.workerOf.clear();
    for (const id of this.jumped ? [] : served) {
      const worker = this.workerOf.get(id);
      const path = [clients.at(id), clients.at(id, TASK)];
      if (worker || (tested > 0 && tested === succeeded)) path.push(worker ?? workers[0].at);
      fly("response", path.toReversed(), {
        after: worker ? 0 : fly("request", path),
      });
    }
    for (const id of this.workerOf.keys())
      if (served.includes(id) || !ids.includes(id)) this.workerOf.delete(id);
    for (const { id, at } of workers) this.workerOf.set(id, at);
    this.responses = responses;
  }
}
