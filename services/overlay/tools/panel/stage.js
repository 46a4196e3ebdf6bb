// Draws the overlay as its spec does: a box for each host with its address, and in it the processes
// with their roles, teams and ports. The simulator shows the last result beside it.

import { element, patch, svg } from "/page/dom.js";
import { backdropOf, box, isDown, label, shift, wire } from "/page/flow.js";
import { count, truncate, words } from "/page/format.js";
import { clamp, list, number, text } from "/page/values.js";

const ROLES = ["leader", "team_leader", "worker"];
const TEAM_COLORS = new Map([
  ["green", 4],
  ["pink", 5],
]);
/** The height of a host's heading, in rem. */
const HEADING = 1.7;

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
function addressOf({ address, name, state }) {
  if (address === undefined)
    return { host: `192.168.1.${state?.host}`, port: 50051 + "ABCDEF".indexOf(name) };
  const colon = address.lastIndexOf(":");
  return { host: address.slice(0, colon), port: truncate(address.slice(colon + 1), 5) };
}

export function describe(node, { area }) {
  const { role, team, active, active_limit, queued, queue_limit, waits_for } = node.state;
  const awaited = list(waits_for).join(", ");
  const showsQueue = queued > 0 || (queue_limit > 0 && !area.isLow);
  return {
    role: words(role),
    detail: [
      `port ${addressOf(node).port}`,
      awaited
        ? `awaits ${awaited}`
        : active > 0 && `${count(active)}/${count(active_limit)} active`,
      showsQueue && `${count(queued)}/${count(queue_limit)} queued`,
    ],
    color: TEAM_COLORS.get(team),
    isLeader: role === "leader",
  };
}

/** The hosts from left to right, each with its `members` by rank and the edges of its box. */
function hostsOf(nodes, { x, width, rem }) {
  const rank = (node) => ROLES.indexOf(node.state?.role);
  const ranked = nodes.toSorted((a, b) => rank(a) - rank(b));
  const hosts = [...Map.groupBy(ranked, (node) => number(node.state?.host, 1))];
  const step = Math.min(width / hosts.length, rem * 25);
  const gap = Math.max(rem * 0.15, (step - rem * 14) * 0.2);
  return hosts
    .sort(([a], [b]) => a - b)
    .map(([id, members], index) => {
      const left = x + (index - hosts.length / 2) * step;
      return { id, members, left: left + gap, right: left + step - gap };
    });
}

/** Each host's processes form an arc, so that no edge passes through a process or a caption. */
export function place(nodes, area) {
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

function drawHost({ id, members, left, right }, { area, places }) {
  const addresses = new Set(members.map((node) => addressOf(node).host));
  // In Kubernetes, each process has an address of its own.
  const address = addresses.size === 1 && truncate([...addresses][0], 15);
  const heading = [`Host ${id}`, address].filter(Boolean);
  const drawPort = (node) => {
    const at = places.get(node.name);
    return label(shift(at, at.side === "left" ? -2.3 : 2.3, 0), addressOf(node).port);
  };
  const top = { x: (left + right) / 2, y: area.rem * 0.8 };
  return svg(
    "g.host",
    { "data-box": `overlay host ${id}` },
    box({ x: left, y: 2 }, { x: right, y: area.height - 2 }),
    label(top, area.isCompact ? heading.at(-1) : heading.join(" · "), "title"),
    area.isCompact && members.map(drawPort),
  );
}

/** `hops` is the path of the last request in a live system. */
function drawEdge(one, other, { places, hops = [] }) {
  const either = (test) => test(one, other) || test(other, one);
  const entry = (from, to) =>
    list(from.state?.neighbors).find((each) => text(each?.[0]) === to.name);
  if (!either(entry)) return null;
  const seesDown = (from, to) => !isDown(from) && entry(from, to)?.[1] === false;
  const uses = (from, to) =>
    (!isDown(from) && list(from.state?.waits_for).includes(to.name)) ||
    hops.some((hop) => hop[0] === from.name && hop[1] === to.name);
  const kind = either(seesDown) ? "down" : either(uses) ? "active" : null;
  return svg("g.edge", wire(places.get(one.name), places.get(other.name), kind));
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
