// Draws Raft: each node's role, term and vote, and a line to the leader that it follows. The
// simulator also has a client in a corner, and the logs and state machines beside the drawing.

import { Log } from "./log.js";
import { isCandidate, leaderOf, termColor, termLegend, viewOf, votersOf } from "./terms.js";
import { backdropOf, isDown, wire } from "/page/flow.js";
import { svg } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { arrange, placeOnCircle } from "/page/stage.js";
import { clamp, text as textOf } from "/page/values.js";

/** The model keeps the same number of requests. */
const REQUESTS_LIMIT = 3;
/** A response's arrow stays visible for this many network latencies. */
const ANSWER_LATENCIES = 4;
/** The height of a log if a few of them have the space-time diagram's room too. */
const TALL_ROW_REM = 3.4;
const REQUEST_EVENT = /^A client sends (\S+) a request: (.*)$/;

/** A follower counts as silent if the leader has not heard from it for this long. */
const SILENCE_MS = 1000;

export function legend({ nodes, area }) {
  const terms = nodes.filter((node) => !isDown(node)).map((node) => viewOf(node).term);
  return [
    ...termLegend(terms, "term", "node"),
    !area.isThin && ["follows", { class: "line-wire" }],
    !area.isThin && ["silent", { class: "line-down" }],
    !area.isThin && ["outer arc: election timer"],
  ];
}

export function describe(node, { nodes }) {
  const view = viewOf(node);
  const membership = view.members.find((member) => textOf(member.id) === view.id)?.role;
  const role =
    membership === "voter" || view.role === "leader"
      ? view.role.replace("_", "-")
      : (membership ?? "non-member");
  const choice = nodes.find((other) => viewOf(other).id === view.vote)?.name ?? view.vote;
  const vote = view.vote && view.role === "follower" ? `, voted ${choice}` : "";
  const votes = isCandidate(view) ? `, ${view.votes.length} of ${votersOf(view).length}` : vote;
  return {
    role,
    detail: `term ${view.term}${votes}`,
    color: termColor(view.term),
    isLeader: view.role === "leader",
  };
}

/** In a narrow picture, simulated nodes leave the top to their client. */
export function place(nodes, area) {
  const { width, height, rem } = area;
  if (width < rem * 34 && !nodes[0]?.service) {
    const top = clamp(height - rem * 10, 0, rem * 4.8);
    const rest = arrange(nodes, { width, height: height - top }).area;
    Object.assign(area, rest, { y: rest.y + top });
  }
  return placeOnCircle(nodes, area);
}

export const Backdrop = backdropOf((scene) => {
  const lines = scene.nodes.map((node) => drawLineToLeader(node, scene));
  return [svg("g", lines), scene.run && drawClient(scene)];
});

function drawLineToLeader(node, { nodes, places }) {
  const view = viewOf(node);
  const leader = nodes.find((other) => other !== node && viewOf(other).id === view.leader);
  if (!leader || isDown(node)) return null;
  const member = viewOf(leader).members.find(({ id }) => textOf(id) === view.id);
  const isSilent = isDown(leader) || member?.silent_ms >= SILENCE_MS;
  return wire(places.get(node.name), places.get(leader.name), isSilent ? "down" : null);
}

/** The client: its latest requests with their answers, and an arrow to or from their nodes. */
function drawClient(scene) {
  const requests = scene.nodes
    .flatMap((node) =>
      (node.state?.requests ?? []).map((request) => describeRequest(request, node)),
    )
    .sort((a, b) => a.id - b.id)
    .concat(unreceivedRequests(scene))
    .slice(-REQUESTS_LIMIT);
  if (requests.length === 0) return null;
  const { rem } = scene.area;
  const lineY = (line) => rem * (1.4 + line);
  const box = {
    x: rem * 0.4,
    y: rem * 0.4,
    width: rem * 12.6,
    height: lineY(requests.length),
    rx: rem * 0.5,
  };
  const isRecent = ({ outcome, answeredAt }) =>
    outcome === "waits" || scene.time <= answeredAt + ANSWER_LATENCIES * scene.latency;
  const latestByNode = new Map(requests.filter(isRecent).map((request) => [request.node, request]));
  const drawLine = ({ text, node, answer, outcome }, at) => [
    svg("text", { x: rem * 0.9, y: lineY(at + 1) }, `${truncate(text, 11)} → ${node}`),
    svg("text.answer", { x: box.width, y: lineY(at + 1), "data-outcome": outcome }, answer),
  ];
  return svg(
    "g#raft-client",
    [...latestByNode.values()].map((request) => drawArrow(box, request, scene)),
    svg("rect", box),
    svg("text.client-name", { x: rem * 0.9, y: lineY(0) }, "client"),
    requests.map(drawLine),
  );
}

function describeRequest({ id, text, answer }, node) {
  const request = { id, text, node: node.name, answeredAt: answer?.at ?? -Infinity };
  if (answer) {
    const outcome = answer.is_error ? "failed" : "succeeded";
    return { ...request, answer: truncate(answer.text, 11), outcome };
  }
  if (node.status === "down") return { ...request, answer: "no response", outcome: "failed" };
  return { ...request, answer: "waiting…", outcome: "waits" };
}

/** A request only appears in a node's state after that node's next step. */
function unreceivedRequests({ run, index }) {
  const requests = [];
  for (let at = index; at > 0 && run.events[at].states === undefined; at -= 1) {
    const [, node, text] = REQUEST_EVENT.exec(run.events[at].text) ?? [];
    if (node) requests.unshift({ text, node, answer: "waiting…", outcome: "waits" });
    if (run.events[at].node) break;
  }
  return requests;
}

/** The arrow points to the node while the client waits, and back for the answer. */
function drawArrow(box, { node, outcome }, { places, radius, area: { rem } }) {
  const center = places.get(node);
  const client = {
    x: clamp(center.x, box.x, box.x + box.width),
    y: clamp(center.y, box.y, box.y + box.height),
  };
  const distance = Math.hypot(center.x - client.x, center.y - client.y);
  const share = clamp(1 - (radius + rem * 0.7) / distance, 0.01, 1);
  const edge = {
    x: client.x + (center.x - client.x) * share,
    y: client.y + (center.y - client.y) * share,
  };
  const [from, to] = outcome === "waits" ? [client, edge] : [edge, client];
  const degrees = (Math.atan2(to.y - from.y, to.x - from.x) * 180) / Math.PI;
  return svg(
    "g.client-arrow",
    { "data-outcome": outcome },
    svg("line", { x1: from.x, y1: from.y, x2: to.x, y2: to.y }),
    svg("path", {
      d: "M0 0L-2 0.8V-0.8Z",
      transform: `translate(${to.x} ${to.y}) rotate(${degrees}) scale(${rem * 0.35})`,
    }),
  );
}

export class Details {
  constructor() {
    this.log = new Log();
    this.element = this.log.element;
  }

  update({ nodes, shows }) {
    this.log.hasIndexes = shows("bookkeeping");
    const isAlone = !shows("diagram") && nodes.length <= 3;
    this.log.update(nodes, leaderOf(nodes), isAlone ? TALL_ROW_REM : undefined);
  }
}
