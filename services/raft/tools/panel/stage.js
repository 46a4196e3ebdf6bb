// Draws Raft in the simulator: each node's role, term and vote, the client in a corner, and the
// logs and state machines beside them.

import { Log, logLegend } from "./log.js";
import { isCandidate, leaderOf, termColor, viewOf, votersOf } from "./terms.js";
import { element, patch, svg } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { clamp } from "/page/values.js";

/** The model keeps the same number of requests. */
const REQUESTS_LIMIT = 3;
/** A response's arrow stays visible for this many network latencies. */
const ANSWER_LATENCIES = 4;
/** The height of a log if a few of them have the space-time diagram's room too. */
const TALL_ROW_REM = 3.4;
const REQUEST_EVENT = /^A client sends (\S+) a request: (.*)$/;

export function describe(node) {
  const view = viewOf(node);
  const membership = view.members.find((member) => String(member.id) === view.id)?.role;
  const role =
    membership === "voter" || view.role === "leader"
      ? view.role.replace("_", "-")
      : (membership ?? "non-member");
  const vote = view.vote && view.role === "follower" ? `, voted n${view.vote}` : "";
  const votes = isCandidate(view) ? `, ${view.votes.length} of ${votersOf(view).length}` : vote;
  return {
    role,
    detail: `term ${view.term}${votes}`,
    color: termColor(view.term),
    isLeader: view.role === "leader",
  };
}

/** The client: its latest requests with their answers, and an arrow to or from their nodes. */
export class Backdrop {
  constructor() {
    this.element = svg("g#raft-client");
  }

  update(scene) {
    const requests = scene.nodes
      .flatMap((node) =>
        (node.state?.requests ?? []).map((request) => describeRequest(request, node)),
      )
      .sort((a, b) => a.id - b.id)
      .concat(unreceivedRequests(scene))
      .slice(-REQUESTS_LIMIT);
    if (requests.length === 0) return patch(this.element);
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
    const latestByNode = new Map(
      requests.filter(isRecent).map((request) => [request.node, request]),
    );
    const drawLine = ({ text, node, answer, outcome }, at) => [
      svg("text", { x: rem * 0.9, y: lineY(at + 1) }, `${truncate(text, 11)} → ${node}`),
      svg("text.answer", { x: box.width, y: lineY(at + 1), "data-outcome": outcome }, answer),
    ];
    return patch(
      this.element,
      [...latestByNode.values()].map((request) => drawArrow(box, request, scene)),
      svg("rect", box),
      svg("text.client-name", { x: rem * 0.9, y: lineY(0) }, "client"),
      requests.map(drawLine),
    );
  }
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
    this.legend = logLegend();
    this.element = element("div", this.log.element, this.legend);
  }

  update({ nodes, shows }) {
    this.log.hasIndexes = shows("bookkeeping");
    this.legend.hidden = !shows("bookkeeping");
    const isAlone = !shows("diagram") && nodes.length <= 3;
    this.log.update(nodes, leaderOf(nodes), isAlone ? TALL_ROW_REM : undefined);
  }
}
