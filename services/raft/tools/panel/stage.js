// Raft in the simulator: the role, term and vote of each node, and the logs beside them.

import { Log, logLegend } from "./log.js";
import { isCandidate, leaderOf, termColour, viewOf, votersOf } from "./terms.js";
import { element } from "/page/dom.js";

export function describe(node) {
  const view = viewOf(node);
  const membership = view.members.find((member) => String(member.id) === view.id)?.role;
  const role =
    membership === "voter" || view.role === "leader"
      ? view.role.replace("_", "-")
      : (membership ?? "no member");
  const vote = view.vote && view.role === "follower" ? `, voted n${view.vote}` : "";
  const votes = isCandidate(view) ? `, ${view.votes.length} of ${votersOf(view).length}` : vote;
  return {
    role,
    detail: `term ${view.term}${votes}`,
    colour: termColour(view.term),
    isLeader: view.role === "leader",
  };
}

export class Details {
  constructor() {
    this.log = new Log();
    this.element = element("div", this.log.element, logLegend());
  }

  update({ nodes }) {
    this.log.update(nodes, leaderOf(nodes));
  }
}
