// Draws the pipeline: numbers leave the source, the active master hands them to workers, and their
// squares go to the registry. A timeline of the results shows a failover as a gap.

import { injectFault } from "/page/control.js";
import { element, patch, setSize, svg, unit, widthOf } from "/page/dom.js";
import { backdropOf, dot, label, shift, wire, wireKind } from "/page/flow.js";
import { count, truncate } from "/page/format.js";
import { inColumn } from "/page/stage.js";
import { nodesOf } from "/page/state.js";
import { list, number, record, text } from "/page/values.js";

export const member = "worker";

export const actions = [
  {
    label: "Square",
    fields: [{ name: "value", label: "Number", value: "12" }],
    words: ({ value }) => ["assign", value],
  },
  {
    label: "Fail over",
    fields: [
      {
        name: "seconds",
        label: "Pause the active master (s)",
        type: "number",
        value: 8,
        min: 1,
        max: 60,
      },
    ],
    run: async ({ seconds }, app) => {
      const active = withRole(app.state, "registry")[0]?.view?.active;
      const master = withRole(app.state, "master").find((node) => node.name === active);
      if (!master) throw new Error("No master is active. Start the registry and a master.");
      await injectFault(master.key, { fault: "pause", for_ms: Math.round(seconds * 1000) });
      return `${master.service} is paused for ${seconds} s, so the registry misses its heartbeats.`;
    },
  },
];

const WINDOW_S = 40;
const RESULTS_LIMIT = 10_000;

const equation = (result) => `${truncate(result.number, 6)}² = ${truncate(result.square, 12)}`;
const roleOf = (node) => node.role.replace("pipeline-", "");
const withRole = (state, role) =>
  nodesOf(state, "pipeline").filter((node) => roleOf(node) === role);

/** Collects the results of the masters from the history. */
class Results {
  all = [];
  lastIndex = new Map();

  observe(state) {
    for (const { key, view } of withRole(state, "master")) {
      const { index = 0, epoch } = record(view?.last);
      if (index > this.lastIndex.get(key)) this.all.push({ at: state.at, key, epoch });
      if (view) this.lastIndex.set(key, index);
    }
    if (this.all.length > RESULTS_LIMIT) this.all.splice(0, RESULTS_LIMIT / 10);
  }
}

const mastersOf = (nodes) => nodes.filter((node) => roleOf(node) === "master");
const registryOf = (nodes) => record(nodes.find((node) => roleOf(node) === "registry")?.state);

export const isStacked = true;

export const legend = ({ area }) => [
  ["numbers", { class: "line-wire", "data-kind": "active" }],
  !area.isThin && ["only heartbeats", { class: "line-wire" }],
];

export function figures({ nodes }) {
  const { active, epoch } = registryOf(nodes);
  const results = mastersOf(nodes).map((master) => record(master.state.last));
  const last = record(results.toSorted((a, b) => number(b.index) - number(a.index))[0]);
  return [
    [truncate(active, 16) || "No master", `is active in epoch ${count(epoch)}`],
    ...(last.index ? [[equation(last), `is result ${count(last.index)}`]] : []),
  ];
}

/** Places the source and the registry, the masters and the workers in three columns. */
export function place(nodes, area) {
  const { width, rem } = area;
  const workers = nodes.filter((node) => roleOf(node) === "worker");
  const others = nodes.filter((node) => !["master", "worker"].includes(roleOf(node)));
  const isWide = width > rem * 28;
  const right = isWide ? width * 0.9 - rem * 6 : width * 0.85;
  return new Map([
    ...inColumn(others.reverse(), width * 0.17, "below", area),
    ...inColumn(mastersOf(nodes), (width * 0.17 + right) / 2, "below", area),
    ...inColumn(workers, right, isWide ? "right" : "below", area),
  ]);
}

export const Backdrop = backdropOf(({ nodes, places }) =>
  mastersOf(nodes).flatMap((master) => {
    const isActive = master.name === registryOf(nodes).active;
    // A standby only sends heartbeats.
    const isPeer = (node) => (isActive ? roleOf(node) !== "master" : roleOf(node) === "registry");
    return nodes.filter(isPeer).map((peer) => {
      const kind = wireKind(master, peer) ?? (isActive ? "active" : null);
      return wire(places.get(master.name), places.get(peer.name), kind);
    });
  }),
);

/** A lane for each master, with a dot for each result that the registry has accepted. */
export class Details {
  picture = svg("svg.picture", { role: "img", "aria-label": "Results by master over time" });
  element = element("div.frame", this.picture);

  update({ app, nodes }) {
    const masters = mastersOf(nodes);
    const [width, rem] = [widthOf(this.element), unit()];
    const height = (masters.length * 1.7 + 2) * rem;
    const [left, right] = [5 * rem, width - 1.8 * rem];
    const xOf = (ageS) => Math.round(right - (ageS / WINDOW_S) * (right - left));
    const { all } = app.history.follow(Results);
    const lanes = masters.map((master, row) => {
      const y = (row + 1) * 1.7 * rem;
      const dots = all.flatMap(({ at, key, epoch }, index) => {
        const point = { x: xOf((app.now - at) / 1000), y };
        if (key !== master.key || point.x < left || point.x > right) return [];
        const isFirst = epoch !== all[index - 1]?.epoch;
        return [
          dot(point, 0.22, "active"),
          isFirst && label(shift(point, 0, -0.8), `epoch ${count(epoch)}`, "title"),
        ];
      });
      const name = label({ x: 2.2 * rem, y }, truncate(master.label, 9));
      return [name, wire({ x: left, y }, { x: right, y }, "quiet"), dots];
    });
    const ticks = [0, 0.25, 0.5, 0.75, 1].map((fraction) => fraction * WINDOW_S);
    setSize(this.picture, width, height);
    patch(
      this.picture,
      label({ x: 2.2 * rem, y: 0.6 * rem }, "results", "title"),
      ticks.map((ageS) =>
        label({ x: xOf(ageS), y: height - 0.8 * rem }, ageS ? `−${ageS} s` : "now"),
      ),
      lanes,
    );
  }
}

/** Animates each master's new result. */
export function observe({ nodes, fly }, before) {
  const named = (role) => nodes.find((node) => roleOf(node) === role)?.name;
  for (const { name, state } of mastersOf(nodes)) {
    const result = record(state.last);
    const old = before.nodes.find((node) => node.name === name)?.state.last;
    if (number(result.index) <= number(old?.index)) continue;
    const worker = text(result.worker);
    const after = fly("request", [named("source"), name, worker], {
      label: truncate(result.number, 9),
    });
    fly("response", [worker, name, named("registry")], {
      after,
      label: truncate(result.square, 9),
    });
  }
}

/** A process's caption. The verdict of the failure detector replaces its counter. */
export function describe(node, { nodes }) {
  const registry = registryOf(nodes);
  const view = record(node.view);
  const state = text(
    list(registry.members)
      .map(list)
      .find(([id]) => id === node.name)?.[1],
  ).toLowerCase();
  const counter = { source: "sent", worker: "squared" }[roleOf(node)] ?? "reported";
  const isReplaced = view.role === "active" && view.epoch < registry.epoch;
  return {
    role: isReplaced ? "stale master" : text(view.role) || roleOf(node),
    detail:
      state && state !== "alive" ? `listed as ${state}` : `${count(view[counter])} ${counter}`,
  };
}
