// Infers Raft's messages, election timers, leaders and entry states from changes in the nodes'
// views. An entry only counts as sent once a follower's `last` index has grown.

import { clamp, list, number, record, text } from "/page/values.js";

const SEGMENTS_LIMIT = 600;

/** Parsed views by node object, because every change creates a new one. */
const parsedViews = new WeakMap();

/** The Raft view of a node with defaults for missing fields. */
export function viewOf(node) {
  if (!parsedViews.has(node)) parsedViews.set(node, read(node));
  return parsedViews.get(node);
}

function read(node) {
  const view = record(node.view);
  return {
    seen: node.view !== null,
    id: text(view.id, node.name),
    role: text(view.role, node.view === null ? "unknown" : "?"),
    term: number(view.term),
    vote: text(view.vote) || null,
    leader: text(view.leader),
    first: number(view.first, 1),
    last: number(view.last),
    tail: list(view.tail).map((entry) => ({
      term: number(record(entry).term),
      command: text(record(entry).command),
    })),
    commit: number(view.commit),
    applied: number(view.applied),
    snapshot: number(view.snapshot),
    keys: number(record(view.store).keys),
    values: Array.isArray(view.values) ? view.values.map((value) => text(value)) : null,
    revision: number(record(view.store).revision),
    isFull: record(view.store).is_full === true,
    members: list(view.members).map(record),
    votes: list(view.votes).map((id) => text(id)),
    timeout: number(record(view.election).timeout_ms),
  };
}

/** The leader of the highest term, or null. */
export function leaderOf(nodes) {
  let best = null;
  for (const node of nodes) {
    const view = viewOf(node);
    if (view.role !== "leader" || node.health === "unreachable") continue;
    if (best === null || view.term > viewOf(best).term) best = node;
  }
  return best;
}

/**
 * The nodes, with the leader's log brought up to date. A follower may report an entry of the
 * current term before the leader does. Only the leader can have created that entry, so by Log
 * Matching it has the follower's whole log, and must not be drawn as if it lacked a part.
 */
export function withCurrentLeader(nodes) {
  const leader = leaderOf(nodes);
  if (!leader) return nodes;
  const { term, last, commit } = viewOf(leader);
  const isAhead = (view) => view.last > last && view.tail.at(-1)?.term === term;
  const ahead = nodes.filter((node) => node.health !== "unreachable" && isAhead(viewOf(node)));
  const newest = ahead.toSorted((a, b) => viewOf(a).last - viewOf(b).last).at(-1);
  if (!newest) return nodes;
  const view = {
    ...leader.view,
    last: newest.view.last,
    tail: newest.view.tail,
    commit: Math.max(commit, ...ahead.map((node) => viewOf(node).commit)),
  };
  return nodes.map((node) => (node === leader ? { ...leader, view } : node));
}

/** Whether a node is a candidate or a pre-candidate. */
export const isCandidate = (view) => view.role === "candidate" || view.role === "pre_candidate";

/** The voters in the configuration of a node, by id. */
export const votersOf = (view) =>
  view.members.filter((member) => member.role === "voter").map((member) => text(member.id));

/** The fraction of a live node's election timeout that remains. */
export function timerOf(node) {
  const { timeout } = viewOf(node);
  if (timeout <= 0 || node.health === "unreachable") return 0;
  return clamp(1 - number(node.view.election.elapsed_ms) / timeout, 0, 1);
}

/** The vote requests of a candidate, one to each other voter. */
function voteRequests(node, previous, current, byId) {
  const isNewElection =
    current.role !== previous.role ||
    current.term !== previous.term ||
    current.timeout !== previous.timeout;
  // A node that became leader between two views was a candidate, too: it voted for itself.
  const startedElection = isCandidate(current)
    ? isNewElection
    : current.vote === current.id && current.term > previous.term;
  if (!startedElection) return [];
  const term = current.role === "pre_candidate" ? current.term + 1 : current.term;
  return votersOf(current)
    .map((id) => byId.get(id))
    .filter((other) => other && other !== node)
    .map((other) => ["request-vote", node, other, `vote in t${term}?`]);
}

/** The messages between two views of the same nodes: [kind, from, to, label]. */
export function inferMessages(before, after) {
  const leader = leaderOf(after);
  const byId = new Map(after.map((node) => [viewOf(node).id, node]));
  const found = [];
  for (const node of after) {
    const old = before.find(({ key }) => key === node.key);
    if (!old?.view) continue;
    const [previous, current] = [viewOf(old), viewOf(node)];
    if (leader && node !== leader && current.last > previous.last) {
      found.push(["entry", leader, node, `entry ${current.last}`]);
    }
    if (
      current.vote !== null &&
      current.vote !== current.id &&
      (current.vote !== previous.vote || current.term !== previous.term)
    ) {
      const to = byId.get(current.vote);
      if (to) found.push(["vote", node, to, "vote"]);
    }
    found.push(...voteRequests(node, previous, current, byId));
    // Pre-votes appear only in the pre-candidate's view.
    for (const id of current.role === "pre_candidate" ? current.votes : []) {
      const from = byId.get(id);
      if (from && from !== node && !previous.votes.includes(id)) {
        found.push(["vote", from, node, "pre-vote"]);
      }
    }
  }
  return found;
}

/** The state of one entry in one log. */
export function cell(view, index) {
  if (index <= view.snapshot && index < view.first) return "snapshot";
  if (index > view.last || index < 1) return "absent";
  return index <= view.commit ? "committed" : "appended";
}

/** The term and the command of an entry, or null if the view does not have it. */
export const entryAt = (view, index) =>
  view.tail[view.tail.length - 1 - (view.last - index)] ?? null;

/** The color of a term, which no message or warning shares. Term 0 has no leader or entries. */
export const termColor = (term) => (term < 1 ? "soft" : [2, 0, 5, 1][Math.trunc(term) % 4]);

/** Legend entries for the latest of `terms`, such as "term 1" and "2", with swatches of a class. */
export const termLegend = (terms, words, kind) =>
  [...new Set(terms)]
    .sort((a, b) => a - b)
    .slice(-8)
    .map((term, at) => [
      at === 0 ? `${words} ${term}` : `${term}`,
      { class: kind, "data-color": termColor(term) },
    ]);

/** The columns of the log blocks: the newest indices that fit. */
export function columns(views, fit) {
  const last = Math.max(0, ...views.map((view) => Math.max(view.last, view.commit)));
  const to = Number.isSafeInteger(last) ? last : 0;
  return { from: Math.max(1, to - fit + 1), to };
}

/** The role of each node over time as segments, extended frame by frame. */
export class Terms {
  constructor() {
    this.lanes = new Map();
    this.at = 0;
  }

  /** Adds the state at a time. Only changed nodes are processed. */
  observe(state) {
    this.at = Math.max(this.at, state.at);
    for (const node of state.nodes.values()) {
      if (node.system !== "raft") continue;
      const lane = this.lanes.get(node.key);
      if (lane && lane.node === node) continue;
      const view = viewOf(node);
      const role = node.health === "unreachable" ? "unreachable" : view.role;
      const segments = lane ? lane.segments : [];
      const open = segments.at(-1);
      if (!open || open.role !== role || open.term !== view.term) {
        segments.push({ from: state.at, role, term: view.term });
        if (segments.length > SEGMENTS_LIMIT) segments.shift();
      }
      this.lanes.set(node.key, { node, segments, gone: null });
    }
    for (const [key, lane] of this.lanes) {
      if (!state.nodes.has(key) && lane.gone === null) {
        lane.gone = state.at;
        lane.segments.push({ from: state.at, role: "gone", term: 0 });
      }
    }
  }

  /** The segments within a time range: [key, [{from, to, role, term}]]. */
  between(from, to) {
    return [...this.lanes].map(([key, lane]) => [
      key,
      lane.segments
        .map((each, index) => ({
          ...each,
          to: lane.segments[index + 1]?.from ?? Math.max(this.at, to),
        }))
        .filter((each) => each.to > from && each.from < to),
    ]);
  }

  get from() {
    return Math.min(
      this.at,
      ...[...this.lanes.values()].map((lane) => number(lane.segments[0]?.from, this.at)),
    );
  }
}
