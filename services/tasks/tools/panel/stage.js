// Draws leases in the simulator. The master faces its workers, and each worker has its running
// commands beside it. A table shows each lease twice, as the worker and the master each measure it.

import { cells, element, patch, setText, svg, table } from "/page/dom.js";
import { clamp } from "/page/values.js";

const MASTER = "m1";
const AT_MOST_ONCE = "at-most-once";

/** Converts a worker's node number to its name. */
const workerName = (id) => `w${id - 1}`;
const seconds = (ms) => `${(ms / 1000).toFixed(1)} s`;
const workersOf = (nodes) => nodes.filter((node) => node.name !== MASTER);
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
  const running = node.status === "down" ? [] : (node.state?.running ?? []);
  const hasLease = leaseLeft(scene, node) > 0;
  const commands = running.map(([id, semantics]) => ({ ...id, semantics }));
  return commands.filter((command) => hasLease || command.semantics === AT_MOST_ONCE);
}

export function describe(node, scene) {
  const { name, state } = node;
  if (name === MASTER)
    return { role: "master", detail: `grants ${state.lease_ms / 1000} s`, color: 2 };
  const hasLease = leaseLeft(scene, node) > 0;
  return {
    role: hasLease ? "worker" : "no lease",
    detail: `session ${state.session}`,
    color: hasLease ? 0 : 6,
  };
}

export function place(nodes, { width, height, rem }) {
  const workers = workersOf(nodes);
  const x = Math.max(width * 0.55, width - rem * 17);
  const y = (at) => (height * (at + 0.5)) / workers.length;
  return new Map([
    [MASTER, { x: Math.max(rem * 3.5, width * 0.12), y: height / 2, side: "below" }],
    ...workers.map((node, at) => [node.name, { x, y: y(at), side: "right" }]),
  ]);
}

export class Backdrop {
  constructor() {
    this.element = svg("g");
  }

  update(scene) {
    const { places, radius, area } = scene;
    const boxes = workersOf(scene.nodes).flatMap((node) => {
      const [commands, spot] = [commandsOf(scene, node), places.get(node.name)];
      // A narrow picture has room only below the labels.
      const isNarrow = area.width - spot.x < area.rem * 16.5;
      const x = spot.x + radius + area.rem * (isNarrow ? 0.75 : 5.5);
      const top = spot.y + area.rem * (isNarrow ? 1.3 : -0.7 * commands.length);
      return commands.map((command, at) =>
        drawCommand(command, { x, y: top + area.rem * 1.4 * at, rem: area.rem, isNarrow }),
      );
    });
    patch(this.element, boxes);
  }
}

function drawCommand({ task, attempt, semantics }, { x, y, rem, isNarrow }) {
  const width = rem * (isNarrow ? 4 : 9);
  const height = rem * 1.25;
  const isOnce = semantics === AT_MOST_ONCE;
  const detail = isOnce ? "at most once" : `attempt ${attempt}`;
  const middle = { x: width / 2, y: height / 2, dy: "0.35em", "text-anchor": "middle" };
  const label = isNarrow ? `task ${task}` : `task ${task}, ${detail}`;
  return svg(
    "g",
    { transform: `translate(${x} ${y})`, "data-color": isOnce ? 5 : 1 },
    svg("rect", { width, height, rx: 3, fill: "var(--color)", "fill-opacity": 0.25 }),
    svg("text", { ...middle, fill: "currentColor", "font-size": rem * 0.8 }, label),
  );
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
