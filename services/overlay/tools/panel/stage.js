// Draws the overlay as its spec does: a box for each host with its address, and in it the processes
// with their roles, teams and ports. The simulator shows the last result beside it.
//
// No edge may pass through a process, because it would look like two edges. In the spec's topology
// it is enough to put each host's processes on an arc. Larger topologies are drawn in rows.

import { element, patch, svg } from "/page/dom.js";
import { backdropOf, box, isDown, label, shift, wire } from "/page/flow.js";
import { count, short, truncate, words } from "/page/format.js";
import { clamp, list, number, text } from "/page/values.js";

const ROLES = ["leader", "team_leader", "worker"];
const TEAM_COLORS = new Map([
  ["green", 4],
  ["pink", 5],
]);
/** The height of a host's heading, in rem. */
const HEADING = 1.7;
/** The width that a caption needs, in rem. */
const CAPTION = 6.5;

export const legend = ({ area: { isThin }, hops }) => [
  ...[...TEAM_COLORS].map(([team, color]) => [
    isThin ? team : `${team} team`,
    { class: "node", "data-color": color },
  ]),
  !isThin && [
    hops ? "last request" : "awaiting a response",
    { class: "line-wire", "data-kind": "active" },
  ],
  !isThin && ["silent", { class: "line-down" }],
];

/** A simulated process has no socket, so it gets the address that the spec gives it. */
function addressOf(node) {
  const { address, name } = node;
  if (address === undefined)
    return { host: `192.168.1.${hostOf(node)}`, port: 50051 + "ABCDEF".indexOf(name) };
  const colon = address.lastIndexOf(":");
  return { host: address.slice(0, colon), port: truncate(address.slice(colon + 1), 5) };
}

export function describe(node, { area }) {
  const { role, team, active, active_limit, queued, queue_limit, waits_for, queries } = node.state;
  const awaited = list(waits_for).join(", ");
  const showsQueue = queued > 0 || (queue_limit > 0 && !area.isLow);
  return {
    role: words(role),
    detail: [
      // The glyph itself has room for eight characters.
      node.name.length > 8 && short(node.name, 14),
      `port ${addressOf(node).port}`,
      awaited
        ? `awaits ${awaited}`
        : active > 0 && `${count(active)}/${count(active_limit)} active`,
      list(queries).length > 0 && `${count(number(queries[0]?.lines))} lines`,
      showsQueue && `${count(queued)}/${count(queue_limit)} queued`,
    ],
    color: TEAM_COLORS.get(team),
    isLeader: role === "leader",
  };
}

/** A simulated process is on the spec's host. A live one that has never answered comes last. */
function hostOf({ address, name, state }) {
  if (address === undefined) return "ABD".includes(name) ? 1 : 2;
  return number(state?.host, Infinity);
}

function fitsOnArcs(nodes) {
  const hosts = [...Map.groupBy(nodes, hostOf).values()];
  const fits = (members) => members.length <= 3 && members.every(({ name }) => name.length <= 3);
  return hosts.length <= 2 && hosts.every(fits);
}

/** The hosts from left to right, each with its `members` by rank and the edges of its box. */
function hostsOf(nodes, { width, rem }) {
  const rank = (node) => ROLES.indexOf(node.state?.role);
  const ranked = nodes.toSorted((a, b) => rank(a) - rank(b));
  const hosts = [...Map.groupBy(ranked, hostOf)].sort(([a], [b]) => a - b);
  const hasArcs = fitsOnArcs(nodes);
  const columnsOf = (members) =>
    hasArcs ? 1 : Math.max(...rowsOf(members, nodes).map((row) => row.length));
  const columns = hosts.reduce((sum, [, members]) => sum + columnsOf(members), 0);
  const step = Math.min(width / columns, rem * 25);
  const gap = Math.max(rem * 0.15, (step - rem * 14) * 0.2);
  let end = (width - columns * step) / 2;
  return hosts.map(([id, members]) => {
    const start = end;
    end += columnsOf(members) * step;
    return { id, members, left: start + gap, right: end - gap };
  });
}

/** Leaders, their neighbors, and all others. No edge skips one of these rows. */
function rowsOf(members, nodes) {
  const isLeader = (node) => node.state?.role === "leader";
  const leaders = nodes.filter(isLeader);
  const isSecond = (node) =>
    node.state?.role === "team_leader" ||
    leaders.some((leader) => entry(leader, node) || entry(node, leader));
  const rowOf = (node) => (isLeader(node) ? 0 : isSecond(node) ? 1 : 2);
  return [0, 1, 2].map((row) => members.filter((node) => rowOf(node) === row));
}

/** What one process knows about its neighbor, as [name, isAlive]. */
const entry = (from, to) => list(from.state?.neighbors).find((each) => text(each?.[0]) === to.name);

export const place = (nodes, area) => (fitsOnArcs(nodes) ? onArcs : inRows)(nodes, area);

/** Edges pass above and below the upper rows, so only the last row has its captions below it. */
function inRows(nodes, area) {
  const { height, rem } = area;
  const step = (height - HEADING * rem) / 3;
  const places = new Map();
  for (const { members, left, right } of hostsOf(nodes, area)) {
    rowsOf(members, nodes).forEach((processes, row) => {
      const width = (right - left) / processes.length;
      const y = HEADING * rem + (0.32 + row) * step;
      processes.forEach(({ name }, index) => {
        // A glyph widens to show a name, unless it is only a dot or the name ends with a number.
        const needed = (Math.min(name.length, 8) * 0.5 + 0.8) * rem;
        const isDot = name.length > 3 && !/\d$/.test(name) && width < needed;
        const radius = Math.min(width * 0.45, step * 0.18, rem * (isDot ? 0.55 : 1.3));
        const room = (width - (row < 2 ? Math.max(needed, 2 * radius) + rem : 0)) / rem;
        const lines = room >= CAPTION && step > rem * 7 ? 2 : 0;
        const shifted = lines > 0 && row < 2 ? (CAPTION / 2) * rem : 0;
        const x = left + (index + 0.5) * width - shifted;
        places.set(name, { x, y, radius, lines, side: row < 2 ? "right" : "below", step });
      });
    });
  }
  return places;
}

function onArcs(nodes, area) {
  const { height, rem } = area;
  const places = new Map();
  for (const { members, left, right } of hostsOf(nodes, area)) {
    const side = left + right < area.width ? "left" : "right";
    const step = (height - HEADING * rem) / members.length;
    const radius = clamp(Math.min(step * 0.38, (right - left) * 0.09), rem * 0.7, rem * 1.8);
    const margin = radius + Math.max(rem * 0.3, (right - left - rem * 11.5) * 0.4);
    members.forEach(({ name }, row) => {
      const bulge = Math.sin((Math.PI * row) / Math.max(1, members.length - 1));
      const inset = margin + bulge * radius * 1.7;
      const x = side === "left" ? right - inset : left + inset;
      places.set(name, { x, y: HEADING * rem + (row + 0.45) * step, side, radius });
    });
  }
  return places;
}

export const Backdrop = backdropOf((scene) => {
  const { nodes, area } = scene;
  const hosts = hostsOf(nodes, area).map((host) => drawHost(host, scene));
  const edges = nodes.map((one, index) =>
    nodes.slice(index + 1).map((other) => drawEdge(one, other, scene)),
  );
  return [hosts, edges];
});

function drawHost({ id, members, left, right }, { area, places, nodes }) {
  const addresses = new Set(members.map((node) => addressOf(node).host));
  // In Kubernetes, each process has an address of its own.
  const address = addresses.size === 1 && truncate([...addresses][0], 15);
  const shown = id === Infinity ? "?" : String(id);
  const heading = [`Host ${shown}`, address].filter(Boolean);
  const titles = [heading.join(" · "), heading[0], shown];
  if (area.isCompact) titles[0] = heading.at(-1);
  const title = titles.find((each) => each.length * area.rem * 0.45 < right - left) ?? "";
  const drawPort = (node) => {
    const at = places.get(node.name);
    return label(shift(at, at.side === "left" ? -2.3 : 2.3, 0), addressOf(node).port);
  };
  const top = { x: (left + right) / 2, y: area.rem * 0.8 };
  return svg(
    "g.host",
    { "data-box": `overlay host ${id}` },
    box({ x: left, y: 2 }, { x: right, y: area.height - 2 }),
    label(top, title, "title"),
    area.isCompact && fitsOnArcs(nodes) && members.map(drawPort),
  );
}

/** `hops` is the path of the last request in a live system. */
function drawEdge(one, other, { places, hops = [] }) {
  const either = (test) => test(one, other) || test(other, one);
  if (!either(entry)) return null;
  const seesDown = (from, to) => !isDown(from) && entry(from, to)?.[1] === false;
  const uses = (from, to) =>
    (!isDown(from) && list(from.state?.waits_for).includes(to.name)) ||
    hops.some((hop) => hop[0] === from.name && hop[1] === to.name);
  const kind = either(seesDown) ? "down" : either(uses) ? "active" : null;
  const [a, b] = [places.get(one.name), places.get(other.name)].sort((p, q) => p.y - q.y);
  return svg("g.edge", a.step ? curve(a, b, kind) : wire(a, b, kind));
}

/** An edge that keeps to the gap between two rows. `a` is not lower than `b`. */
function curve(a, b, kind) {
  const leave = a.step * (a.side === "below" ? -0.24 : 0.24);
  const enter = a.y === b.y ? leave : -leave;
  const [from, to] = [a.y + leave, b.y + enter];
  const bend = `C${a.x} ${from + leave} ${b.x} ${to + enter} ${b.x} ${to}`;
  return svg("path.diagram-wire", { d: `M${a.x} ${a.y}V${from}${bend}V${b.y}`, "data-kind": kind });
}

export class Details {
  element = element("div#overlay-result");

  update({ nodes }) {
    const responses = nodes.map((node) => node.state?.response).filter(Boolean);
    const newest = responses.sort((a, b) => a.at_us - b.at_us).at(-1);
    const none = "No client has a result yet. Click a node to send it a request.";
    patch(this.element, newest ? drawResponse(newest) : element("p.soft", none));
  }
}

function drawResponse({ summary, contributions }) {
  const row = ({ process, parent, part, took_us, missing }) =>
    element(
      missing ? "tr.error" : "tr",
      element("td", process, parent && ` for ${parent}`),
      element("td", part),
      element("td", missing ? `missing: ${missing}` : `${Math.round(took_us / 1000)} ms`),
    );
  return [element("h3", `Last result: ${summary}`), element("table", contributions.map(row))];
}
