// The leases in the simulator: the master faces its workers, and each worker has its commands
// beside it. A table shows each lease twice, as its worker and as the master count it.

import { Keyed, element, set, setText, svg } from "/page/dom.js";
import { clamp } from "/page/values.js";

const MASTER = "m1";
const AT_MOST_ONCE = "at-most-once";

/** The name of a worker, given the number of its node. */
const workerName = (id) => `w${id - 1}`;
const seconds = (ms) => `${(ms / 1000).toFixed(1)} s`;
const workersOf = (nodes) => nodes.filter((node) => node.name !== MASTER);
const masterOf = ({ nodes }) => nodes.find((it) => it.name === MASTER && it.status !== "down");
const timerOf = ({ timers }, node, name) =>
  timers.find((timer) => timer.node === node && timer.name === name);

/** The rest of a lease in ms, as its worker counts it. */
function leaseLeft(scene, { name }) {
  return Math.max(0, (timerOf(scene, name, "Lease")?.due ?? 0) - scene.time) / 1000;
}

/** The commands that run. The shim ends those of a paused worker with its lease. */
function commandsOf(scene, node) {
  const running = node.status === "down" ? [] : (node.state?.running ?? []);
  const hasLease = leaseLeft(scene, node) > 0;
  const commands = running.map(([id, semantics]) => ({ ...id, semantics }));
  return commands.filter((it) => hasLease || it.semantics === AT_MOST_ONCE);
}

export function describe(node, scene) {
  const { name, state } = node;
  if (name === MASTER)
    return { role: "master", detail: `grants ${state.lease_ms / 1000} s`, colour: 2 };
  const hasLease = leaseLeft(scene, node) > 0;
  return {
    role: hasLease ? "worker" : "no lease",
    detail: `session ${state.session}`,
    colour: hasLease ? 0 : 6,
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
    this.commands = new Keyed(this.element, makeCommand, drawCommand);
  }

  update(scene) {
    const { places, radius, area } = scene;
    const boxes = workersOf(scene.nodes).flatMap((node) => {
      const [commands, spot] = [commandsOf(scene, node), places.get(node.name)];
      // A narrow picture has room only below the labels.
      const isNarrow = area.width - spot.x < area.rem * 16.5;
      const x = spot.x + radius + area.rem * (isNarrow ? 0.75 : 5.5);
      const top = spot.y + area.rem * (isNarrow ? 1.3 : -0.7 * commands.length);
      return commands.map((command, at) => [
        `${node.name} ${command.task} ${command.attempt}`,
        { ...command, x, y: top + area.rem * 1.4 * at, rem: area.rem, isNarrow },
      ]);
    });
    this.commands.show(boxes);
  }
}

function makeCommand() {
  const box = svg("rect", { rx: 3, fill: "var(--colour)", "fill-opacity": 0.25 });
  const label = svg("text", { dy: "0.35em", "text-anchor": "middle", fill: "currentColor" });
  return { node: svg("g", box, label), box, label };
}

function drawCommand({ node, box, label }, { task, attempt, semantics, x, y, rem, isNarrow }) {
  const [width, height] = [rem * (isNarrow ? 4 : 9), rem * 1.25];
  const isOnce = semantics === AT_MOST_ONCE;
  const detail = isOnce ? "at most once" : `attempt ${attempt}`;
  set(node, { transform: `translate(${x} ${y})`, "data-colour": isOnce ? 5 : 1 });
  set(box, { width, height });
  set(label, { x: width / 2, y: height / 2, "font-size": rem * 0.8 });
  setText(label, isNarrow ? `task ${task}` : `task ${task}, ${detail}`);
}

export class Details {
  constructor() {
    const [leases, tasks] = [element("tbody"), element("tbody")];
    this.leases = new Keyed(leases, makeLeaseRow, drawLeaseRow).inOrder();
    this.tasks = new Keyed(tasks, makeTaskRow, drawTaskRow).inOrder();
    this.table = makeTable(["Task", "Runs", "In the database", "Command runs on"], tasks);
    this.note = element("p.soft");
    const heads = ["Worker", "Its lease ends in", "The master waits for"];
    const bars = makeTable(heads, leases);
    // The two bars of a lease are comparable only in columns of one width.
    bars.style.tableLayout = "fixed";
    bars.querySelector("th").style.width = "4.5rem";
    this.element = element("div", bars, this.table, this.note);
  }

  update(scene) {
    const [master, workers] = [masterOf(scene)?.state, workersOf(scene.nodes)];
    const checked = timerOf(scene, MASTER, "Check")?.armed ?? scene.time;
    const rows = workers.map((node) => {
      const session = master?.sessions.findLast((it) => workerName(it.worker) === node.name);
      const expires = session?.expires_ms && session.expires_ms - (scene.time - checked) / 1000;
      const missing = master ? (session ? "new session" : "no session") : "master is down";
      return { node, left: leaseLeft(scene, node), session, expires, missing };
    });
    // Both bars have one scale, on which the master's longest wait just fits.
    const lengths = rows.flatMap((it) => [it.left, it.session?.lease_ms ?? 0]);
    const scale = 1.5 * Math.max(master?.lease_ms ?? Number(scene.setup.lease), ...lengths);
    this.leases.show(rows.map((row) => [row.node.name, { ...row, scale }]));
    const tasks = (master?.tasks ?? []).map((task) => {
      const runs = (node) => commandsOf(scene, node).some((it) => it.task === task.task);
      return [task.task, { ...task, hosts: workers.filter(runs).map((node) => node.name) }];
    });
    this.tasks.show(tasks);
    this.table.hidden = tasks.length === 0;
    const note = master
      ? "Click m1 and send it a request to submit a task."
      : "The master is down.";
    setText(this.note, note).hidden = tasks.length > 0;
  }
}

function makeTable(heads, body) {
  const cells = heads.map((it) => element("th", it));
  return element("table", element("thead", element("tr", cells)), body);
}

function makeLeaseRow() {
  const name = element("th");
  const [own, master] = ["lease", "promise"].map((kind) =>
    element("div.time-left", { "data-kind": kind }),
  );
  return {
    node: element("tr", name, element("td", own), element("td", master)),
    name,
    own,
    master,
  };
}

function drawLeaseRow(row, { node, left, expires, missing, scale }) {
  const drawBar = (bar, ms, text) => {
    bar.style.setProperty("--left", `${(clamp(ms / scale, 0, 1) * 100).toFixed(1)}%`);
    setText(bar, text);
  };
  setText(row.name, node.name);
  drawBar(row.own, left, left > 0 ? seconds(left) : "no lease");
  const wait = Math.max(0, expires ?? 0);
  drawBar(row.master, wait, typeof expires === "number" ? seconds(wait) : missing);
}

function makeTaskRow() {
  const cells = [element("th"), element("td"), element("td"), element("td")];
  return { node: element("tr", cells), cells };
}

function drawTaskRow({ cells }, { task, attempt, semantics, state, worker, hosts }) {
  const stored = state === "running" ? `attempt ${attempt} on ${workerName(worker)}` : state;
  const texts = [String(task), semantics.replaceAll("-", " "), stored, hosts.join(" and ")];
  cells.forEach((cell, at) => setText(cell, texts[at]));
  cells[3].style.color = hosts.length > 1 ? "var(--bad)" : "";
}
