// Raft's panel. It adds the messages that can be inferred from the views to the drawing, and shows
// the logs and a timeline of leaders beside it.

import { element, setText, unit } from "/page/dom.js";
import { HOP_MS } from "/page/flights.js";
import { count, some } from "/page/format.js";
import { Log } from "./log.js";
import { nodesOf } from "/page/state.js";
import { Timeline } from "./timeline.js";
import { leaderOf, inferMessages, timerOf, viewOf, withCurrentLeader } from "./terms.js";
import { clamp, text } from "/page/values.js";

export * from "./stage.js";

/** The order of the messages when an election has happened between two views. */
const ELECTION = ["request-vote", "vote", "entry"];
/** The height of the text around the logs and the timeline, in rem. */
const TEXT_HEIGHT = 14.5;

/** The entries that open and close a client's session, which makes a retried write safe. */
const SESSION = "session";

const KEY = { name: "key", label: "Key", value: "greeting" };

export const member = "node";

export const textbook = {
  about: "Figure 2 of the paper, without pre-vote and check-quorum.",
};

export const actions = [
  {
    label: "Put",
    fields: [KEY, { name: "value", label: "Value", value: "hello" }],
    words: ({ key, value }) => ["put", "--", key, value],
  },
  { label: "Get", fields: [KEY], words: ({ key }) => ["get", "--", key] },
  {
    label: "Transfer",
    fields: [{ name: "to", label: "New leader", options: successors }],
    words: ({ to }) => (to === "any" ? ["transfer"] : ["transfer", to]),
  },
];

/** The nodes that can take over from the leader, as options. */
function successors(app) {
  const nodes = nodesOf(app.state, "raft");
  const followers = nodes.filter(
    (node) => node.health === "serving" && viewOf(node).role === "follower",
  );
  return [["any", "any follower"], ...followers.map((node) => [node.name, node.service])];
}

export function observe(scene, before) {
  scene.nodes = withCurrentLeader(scene.nodes).map((node) => ({ ...node, timer: timerOf(node) }));
  const messages = inferMessages(before.nodes, scene.nodes);
  const hasElection = messages.some(([kind]) => kind === "request-vote");
  for (const [kind, from, to, label] of messages) {
    // A message is only inferred, so it may have come from another node.
    if (scene.partitions.has(`${from.key}>${to.key}`)) continue;
    const after = hasElection ? ELECTION.indexOf(kind) * HOP_MS : 0;
    scene.fly(kind === "vote" ? "response" : "request", [from.name, to.name], { after, label });
  }
}

export class Details {
  constructor(app) {
    this.log = new Log(SESSION);
    this.timeline = new Timeline(app);
    this.facts = element("p.soft.numbers#raft-facts");
    const logs = [element("h3", "Logs by index"), this.log.element, this.facts];
    this.element = element(
      "div.stack.raft",
      element("section", { "aria-label": "Logs" }, logs),
      this.timeline.element,
    );
  }

  update({ app, nodes }) {
    const leader = leaderOf(nodes);
    // Each node has a row in the logs and a lane in the timeline.
    const room = (app.drawingHeight / unit() - TEXT_HEIGHT) / nodes.length;
    this.log.update(nodes, leader, clamp(room * 0.66, 1.9, 2.8));
    this.timeline.update(app, clamp(room * 0.33, 0.85, 1.5));
    const view = leader ? viewOf(leader) : null;
    const hasSessions = view?.tail.some((entry) => entry.command === SESSION);
    setText(
      this.facts,
      view
        ? `Committed ${count(view.commit)} of ${count(view.last)} entries, applied ` +
            `${count(view.applied)}; ${some(view.keys, "key")} in the store, ` +
            `at revision ${count(view.revision)}.` +
            (hasSessions ? " Narrow entries open and close a client's session." : "") +
            (view.isFull ? " The store is full and rejects puts (alarm NOSPACE)." : "")
        : hasUnobservedLeader(nodes)
          ? "The leader does not report its state. A legacy lab server has no log."
          : "Nothing can be committed without a leader.",
    );
  }
}

/** Whether all reachable nodes follow one leader that reports no view, such as a lab server. */
function hasUnobservedLeader(nodes) {
  const reachable = nodes.filter((node) => node.health !== "unreachable");
  const [name, ...others] = new Set(reachable.map((node) => text(node.view?.leader)));
  const isObserved = reachable.some((node) => node.name === name);
  return Boolean(name) && others.length === 0 && !isObserved;
}
