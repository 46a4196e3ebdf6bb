// Builds the cluster's observed state from a snapshot and the frames that follow it, for both the
// live stream and playback. States are immutable, so views can detect a changed node by comparing
// object identity.

import { byName, list, number, record, text } from "./values.js";

export const EVENTS_LIMIT = 2000;
export const ACTIONS_LIMIT = 200;

/** The label for each health state. */
export const HEALTH = {
  serving: "serving",
  not_serving: "alive, not serving",
  unreachable: "unreachable",
  unknown: "unknown health",
};

/** The initial state. */
export const emptyState = () => ({
  at: 0,
  number: 0,
  oldest: 0,
  supervised: false,
  isTrafficOn: false,
  nodes: new Map(),
  guarantees: new Map(),
  logs: new Map(),
  stats: null,
  events: [],
  actions: [],
});

/** Validates a node and fills in missing fields; null if it is invalid. */
function node(raw) {
  const given = record(raw);
  const key = text(given.key);
  if (key === "") return null;
  const [system, ...rest] = key.split("/");
  const health = Object.hasOwn(HEALTH, text(given.health)) ? given.health : "unknown";
  const name = text(given.name, rest.join("/") || key);
  const service = text(given.service, `${system}-${name}`);
  const suffix = service.startsWith(`${system}-`) ? service.slice(system.length + 1) : service;
  // Faults and traffic end with their process.
  const { faults, traffic } = record(hasExited(given) ? null : given);
  return {
    key,
    system: text(given.system, system || "?"),
    role: text(given.role),
    name,
    service,
    // The short form of the service, for drawings.
    label: suffix === name.toLowerCase() ? name : suffix,
    process: text(given.process),
    is_remote: given.is_remote === true,
    has_peers: given.has_peers === true,
    address: text(given.address),
    host: text(given.host, "unknown host"),
    health,
    waiting: text(given.waiting),
    since: number(given.since),
    started: typeof given.started === "number" ? given.started : null,
    is_textbook: given.is_textbook === true,
    faults_on: given.faults_on === true,
    faults: record(faults),
    traffic: record(traffic),
    view: given.view !== null && typeof given.view === "object" ? given.view : null,
    viewed: number(given.viewed),
  };
}

function guarantee(raw) {
  const given = record(raw);
  const id = text(given.id);
  if (id === "") return null;
  return {
    id,
    system: text(given.system),
    title: text(given.title, id),
    passed: typeof given.passed === "boolean" ? given.passed : null,
    since: number(given.since),
    checked: number(given.checked),
    evidence: list(given.evidence)
      .map((line) => text(line))
      .filter(Boolean),
  };
}

const put = (map, item) => {
  if (item !== null) map.set(item.id, item);
};

/** Adds nodes. The peers of their partitions get the labels that the page shows. */
function putNodes(nodes, changed) {
  const added = changed.map(node).filter(Boolean);
  for (const each of added) nodes.set(each.key, each);
  for (const each of added.filter(({ faults }) => faults.partitions)) {
    const label = (peer) => nodes.get(`${each.system}/${text(peer)}`)?.label ?? peer;
    const partitions = list(each.faults.partitions)
      .map(record)
      .map((partition) => ({ ...partition, labels: list(partition.peers).map(label) }));
    each.faults = { ...each.faults, partitions };
  }
}

/** The state after a snapshot. Earlier events are kept. */
export function applySnapshot(state, raw) {
  const given = record(raw);
  const nodes = new Map();
  putNodes(nodes, list(given.nodes));
  const guarantees = new Map();
  for (const each of list(given.guarantees)) put(guarantees, guarantee(each));
  return {
    ...state,
    at: number(given.at, state.at),
    oldest: number(given.oldest, number(given.at)),
    supervised: given.supervised === true,
    isTrafficOn: given.is_traffic_on === true,
    nodes,
    guarantees,
    logs: newest(given.logs),
    stats: given.spans ? record(given.spans) : state.stats,
  };
}

/** Maps each log to its newest line number. */
const newest = (logs) =>
  new Map(Object.entries(record(logs)).map(([key, last]) => [key, number(last)]));

/** The state after a frame. */
export function applyFrame(state, raw) {
  const given = record(raw);
  const next = {
    ...state,
    at: number(given.at, state.at),
    number: number(given.number, state.number),
  };
  const changed = list(given.nodes);
  const gone = list(given.gone);
  if (changed.length > 0 || gone.length > 0) {
    next.nodes = new Map(state.nodes);
    putNodes(next.nodes, changed);
    for (const key of gone) next.nodes.delete(text(key));
  }
  if (list(given.guarantees).length > 0 || given.retired) {
    next.guarantees = new Map(state.guarantees);
    for (const each of list(given.guarantees)) put(next.guarantees, guarantee(each));
    for (const id of list(given.retired)) next.guarantees.delete(text(id));
  }
  if (list(given.events).length > 0) {
    const events = list(given.events)
      .map(record)
      .map((event) => ({
        at: number(event.at, next.at),
        started: number(event.at, next.at),
        node: text(event.node),
        system: text(event.node).split("/")[0],
        service:
          (next.nodes.get(event.node) ?? state.nodes.get(event.node))?.service ?? text(event.node),
        isCause: event.is_cause === true,
        text: text(event.text),
      }));
    next.events = [...state.events, ...events].slice(-EVENTS_LIMIT);
  }
  if (list(given.actions).length > 0) {
    const actions = list(given.actions)
      .map(record)
      .map((action) => ({
        at: number(action.at, next.at),
        started: number(action.started, number(action.at, next.at)),
        isCause: true,
        text: text(action.text),
        problem: text(action.problem),
        traceId: text(action.trace_id) || null,
        system: text(action.system),
        response: record(action.response),
      }));
    next.actions = [...state.actions, ...actions].slice(-ACTIONS_LIMIT);
  }
  if (given.logs) next.logs = new Map([...state.logs, ...newest(given.logs)]);
  if (typeof given.is_traffic_on === "boolean") next.isTrafficOn = given.is_traffic_on;
  if (given.spans) next.stats = record(given.spans);
  return next;
}

/** The nodes of a system in natural order. */
export function nodesOf(state, system) {
  return [...state.nodes.values()]
    .filter((each) => each.system === system)
    .sort((a, b) => byName(a.service, b.service) || byName(a.name, b.name));
}

/** The nodes of a system that the console can reach. */
export const reachableNodes = (state, system) =>
  nodesOf(state, system).filter((each) => each.health !== "unreachable");

/** The systems that have nodes. */
export const systems = (state) =>
  [...new Set([...state.nodes.values()].map((each) => each.system))].sort(byName);

/** Whether the supervisor reports that a node's process is not running. */
export const hasExited = (each) => !["", "running", "paused"].includes(text(each.process));

/** Whether a node's last reports still describe it. */
export const isReporting = (each) => each.health !== "unreachable" && !hasExited(each);

/** The node's role, in its own system's terminology. */
export function roleOf(each) {
  const view = record(isReporting(each) ? each.view : null);
  if (text(view.role) !== "") return text(view.role);
  if (text(view.phase) !== "") return text(view.phase);
  return each.role.replace(`${each.system}-`, "");
}

/** Describes a node's health, or why its process is not running. */
export const conditionOf = (each) =>
  new Map([
    ["stopped", "stopped"],
    ["restarting", "down, restarting soon"],
    ["finished", "exited"],
  ]).get(each.process) ?? HEALTH[each.health];

const claimsToLead = (each) => isReporting(each) && ["leader", "active"].includes(each.view?.role);
const termOf = ({ view }) => number(view.term ?? view.epoch);

/**
 * Whether a node claims to be the leader although another node leads a later term or epoch. Either
 * its view is slightly out of date, or it has not heard about the new leader yet. Neither is a
 * violation.
 */
export const isStaleLeader = (state, each) =>
  claimsToLead(each) &&
  nodesOf(state, each.system).some((other) => claimsToLead(other) && termOf(other) > termOf(each));

/** Whether a node is the current leader, or the entry point for requests. */
export const leads = (state, each) => claimsToLead(each) && !isStaleLeader(state, each);

/** The active faults of a node, each as [icon, words]. */
export function activeFaults(each, now) {
  const faults = each.faults;
  const all = [];
  if (each.process === "paused") all.push(["pause", "paused"]);
  const until = number(faults.paused_until);
  if (until > now) {
    all.push(["pause", `paused for ${Math.ceil((until - now) / 1000)} s`]);
  }
  for (const partition of list(faults.partitions).map(record)) {
    const peers =
      list(partition.labels ?? partition.peers)
        .map((peer) => text(peer, "?"))
        .join(", ") || "all";
    const effect =
      { in: "receives nothing from", out: "sends nothing to" }[partition.direction] ??
      "partitioned from";
    all.push(["partition", `${effect} ${peers}`]);
  }
  if (list(faults.delay).length === 2) {
    all.push(["delay", `delayed ${number(faults.delay[0])}–${number(faults.delay[1])} ms`]);
  }
  if (number(faults.loss) > 0) {
    all.push(["loss", `${Math.round(number(faults.loss) * 100)}% loss`]);
  }
  if (number(faults.bandwidth) > 0) {
    all.push(["delay", `limited to ${number(faults.bandwidth) / 1000} Mbit/s`]);
  }
  if (number(faults.slow) > 0) all.push(["delay", `slowed by up to ${number(faults.slow)} ms`]);
  if (faults.stalled === true) all.push(["pause", "disk stalled"]);
  return all;
}

/** Whether a node is down, partitioned or paused. */
export const isCut = (each, now) =>
  each.health === "unreachable" ||
  activeFaults(each, now).some(([kind]) => kind === "partition" || kind === "pause");
