// Draws the masters facing their workers, and each worker's running commands. In the simulator, a
// table shows each lease twice, as the worker and the master each measure it.

import { cells, element, patch, setText, table } from "/page/dom.js";
import { backdropOf, box, label, wire, wireKind } from "/page/flow.js";
import { count } from "/page/format.js";
import { inColumn } from "/page/stage.js";
import { clamp, list, number, record } from "/page/values.js";

const MASTER = "m1";
const AT_MOST_ONCE = "at-most-once";

/** Converts a worker's node number to its name. */
const workerName = (id) => `w${id - 1}`;
const seconds = (ms) => `${(ms / 1000).toFixed(1)} s`;
export const isWorker = (node) => (node.role ? node.role === "task-worker" : node.name !== MASTER);
const workersOf = (nodes) => nodes.filter(isWorker);
const masterOf = ({ nodes }) =>
  nodes.find((node) => node.name === MASTER && node.status !== "down");
const timerOf = ({ timers }, node, name) =>
  timers.find((timer) => timer.node === node && timer.name === name);

/** The time left on a lease in ms, according to the worker. */
function leaseLeft(scene, { name }) {
  return Math.max(0, (timerOf(scene, name, "Lease")?.due ?? 0) - scene.time) / 1000;
}

/** A node's running commands. The shim kills a paused worker's commands when its lease expires. */
function commandsOf(scene, node) {
  const running = node.status === "down" ? [] : list(node.state?.running);
  if (!scene.run) return running.map(record);
  const hasLease = leaseLeft(scene, node) > 0;
  const commands = running.map(([id, semantics]) => ({ ...id, semantics }));
  return commands.filter((command) => hasLease || command.semantics === AT_MOST_ONCE);
}

export const legend = [["running task", { class: "block", "data-kind": "active" }]];

/** A live node reports its load, and a simulated one its lease. */
export function describe(node, scene) {
  const { queue, lease_ms, slots, running, session } = node.state;
  if (!isWorker(node)) {
    const detail = scene.run ? `grants ${lease_ms / 1000} s` : `${count(queue?.ready)} ready`;
    return { role: "master", detail };
  }
  if (!scene.run)
    return { role: "worker", detail: `${list(running).length} of ${count(slots)} slots` };
  const detail = `session ${session}`;
  if (leaseLeft(scene, node) > 0) return { role: "worker", detail };
  return { role: "no lease", detail, color: "warn" };
}

export function place(nodes, area) {
  const { width, height, rem, isCompact } = area;
  const masters = nodes.filter((node) => !isWorker(node));
  // The last worker's commands are below its caption.
  const column = { ...area, height: isCompact ? height : height - rem };
  return new Map([
    ...inColumn(masters, width * 0.15, "below", area),
    ...inColumn(workersOf(nodes), width * 0.5, "right", column),
  ]);
}

export const Backdrop = backdropOf((scene) => {
  const { nodes, places } = scene;
  const masters = nodes.filter((node) => !isWorker(node));
  const connect = (master, worker) => {
    const kind = wireKind(master, worker) ?? (worker.state?.master === null ? "down" : null);
    return wire(places.get(master.name), places.get(worker.name), kind);
  };
  return workersOf(nodes).map((worker) => [
    masters.map((master) => connect(master, worker)),
    drawCommands(commandsOf(scene, worker), scene.shapes.get(worker.name), scene.area),
  ]);
});

/** A row of boxes beside a worker, each with the longest label that fits. */
function drawCommands(commands, { at, radius, lines }, { width, rem }) {
  const left = at.x + radius + rem * 0.9;
  const y = at.y + (lines === 0 ? 0 : rem * 1.8);
  const step = Math.min((width - left) / commands.length, rem * 10.5);
  return commands.map(({ task, attempt, semantics }, index) => {
    const x = left + index * step;
    const id = String(number(task));
    const detail = semantics === AT_MOST_ONCE ? "at most once" : `attempt ${number(attempt)}`;
    const fits = (words) => words.length * rem * 0.48 + 4 < step;
    return [
      box({ x, y: y - rem * 0.6 }, { x: x + step - 2, y: y + rem * 0.6 }, "active"),
      label({ x: x + step / 2, y }, [`task ${id}, ${detail}`, `task ${id}`, id].find(fits) ?? ""),
    ];
  });
}

export class Details {
  constructor() {
    this.leases = element("tbody");
    this.tasks = element("tbody");
    this.table = table("table", ["Task", "Runs", "In the database", "Command runs on"], this.tasks);
    this.note = element("p.soft");
    const heads = ["Worker", "Lease expires in", "Master waits for"];
    const bars = table("table", heads, this.leases);
    // A lease's two bars can only be compared if their columns are equally wide.
    bars.style.tableLayout = "fixed";
    bars.querySelector("th").style.width = "4.5rem";
    this.element = element("div", bars, this.table, this.note);
  }

  update(scene) {
    const [master, workers] = [masterOf(scene)?.state, workersOf(scene.nodes)];
    const checked = timerOf(scene, MASTER, "Check")?.armed ?? scene.time;
    const rows = workers.map((node) => {
      const session = master?.sessions.findLast((known) => workerName(known.worker) === node.name);
      const expires = session?.expires_ms && session.expires_ms - (scene.time - checked) / 1000;
      const missing = master ? (session ? "new session" : "no session") : "master is down";
      return { node, left: leaseLeft(scene, node), session, expires, missing };
    });
    // Both bars have one scale, on which the master's longest wait just fits.
    const lengths = rows.flatMap((row) => [row.left, row.session?.lease_ms ?? 0]);
    const scale = 1.5 * Math.max(master?.lease_ms ?? Number(scene.setup.lease), ...lengths);
    patch(
      this.leases,
      rows.map((row) => drawLease(row, scale)),
    );
    const tasks = (master?.tasks ?? []).map((task) => {
      const runs = (node) => commandsOf(scene, node).some((command) => command.task === task.task);
      const hosts = workers.filter(runs).map((node) => node.name);
      return drawTask(task, hosts);
    });
    patch(this.tasks, tasks);
    this.table.hidden = tasks.length === 0;
    const note = master
      ? "Click m1 and send it a request to submit a task."
      : "The master is down.";
    setText(this.note, note).hidden = tasks.length > 0;
  }
}

function drawLease({ node, left, expires, missing }, scale) {
  const bar = (kind, ms, text) => {
    const style = { "--left": `${(clamp(ms / scale, 0, 1) * 100).toFixed(1)}%` };
    return element("div.time-left", { "data-kind": kind, style }, text);
  };
  const wait = Math.max(0, expires ?? 0);
  const own = bar("lease", left, left > 0 ? seconds(left) : "no lease");
  const master = bar("promise", wait, typeof expires === "number" ? seconds(wait) : missing);
  return element("tr", element("th", node.name), cells([own, master]));
}

/** `hosts` are the workers on which the task's command is running. */
function drawTask({ task, attempt, semantics, state, worker }, hosts) {
  const stored = state === "running" ? `attempt ${attempt} on ${workerName(worker)}` : state;
  return element(
    "tr",
    element("th", task),
    cells([semantics.replaceAll("-", " "), stored]),
    element("td", { style: hosts.length > 1 && { color: "var(--bad)" } }, hosts.join(" and ")),
  );
}
