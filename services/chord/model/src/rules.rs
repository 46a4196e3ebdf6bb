//! The rules that the sentences refer to, each with the function that implements it.

use simulator::{Rule, rule};

const OWNER_TEXT: &str = "The first node at or after an id is responsible for it (section IV-B)";
const JOIN_TEXT: &str = "A new node only looks up its successor. Stabilization does the rest \
                         (section IV-E.1)";
const STABILIZE_TEXT: &str = "A node asks its successor for its predecessor, and adopts that node \
                              if it is closer (stabilize, section IV-E.1)";
const ELECTION_TEXT: &str = "A node serves ids only after a quorum of their previous group has \
                             elected it and the old lease has expired (dynamic voting, Jajodia \
                             and Mutchler)";
const COPY_TEXT: &str = "A key is stored on its owner and the owner's successors. A write needs r \
                         copies (section IV-E.3; Cates, 2003)";
const COMPARE_TEXT: &str = "The nodes in a group compare their keys and copy any that are missing \
                            (anti-entropy; Cates, 2003)";
const MOVE_TEXT: &str = "A new node takes its keys from its successor (section IV-B)";
const LEAVE_TEXT: &str = "A leaving node hands over its keys and tells its neighbors (section \
                          IV-E.4)";
const GROUP_TEXT: &str = "A node deletes its copies when it learns that their group no longer \
                          includes it";

// Lookups.
pub(crate) const FIND_SUCCESSOR: Rule =
    rule!(OWNER_TEXT, "protocol/src/ring.rs", find_successor, "let mut found =");
pub(crate) const CLOSEST: Rule = rule!(
    "A lookup goes to the known node that most closely precedes the id (closest_preceding_node, \
     section IV-D)",
    "protocol/src/ring.rs",
    closest_preceding_node,
    "for (peer, reason) in"
);
pub(crate) const LIST_ROUTING: Rule = rule!(
    "A lookup goes to the responsible node if the successor list has it, and otherwise to the \
     known node that most closely precedes the id (section IV-E.3)",
    "protocol/src/ring/list_routing.rs",
    search_successor_list,
    "if !is_usable"
);
pub(crate) const ITERATE: Rule = rule!(
    "In an iterative lookup, the first node asks each node on the path itself (section V-A)",
    "protocol/src/ring/lookup.rs",
    advance,
    "let Some(operation) ="
);
pub(crate) const ARRIVE: Rule =
    rule!(OWNER_TEXT, "protocol/src/ring/lookup.rs", arrive, "self.deliver");
pub(crate) const LOOKUP_TIMEOUT: Rule = rule!(
    "When a forwarded lookup times out, the node retries it iteratively to find out which node is \
     not responding",
    "protocol/src/ring/retries.rs",
    on_lookup_timeout,
    "if was_forwarded"
);
pub(crate) const REROUTE: Rule = rule!(
    "A lookup avoids an unresponsive node and tries the next best one (section IV-E.3)",
    "protocol/src/ring/retries.rs",
    reroute,
    "lookup.excluded.push"
);

// Operations of clients.
pub(crate) const RESPONSIBLE: Rule =
    rule!(OWNER_TEXT, "store/src/storage.rs", check_responsible, "if ring.own_interval()");
pub(crate) const SERVE: Rule =
    rule!(OWNER_TEXT, "store/src/single_copy.rs", serve, "match check_responsible");
pub(crate) const SERVE_WITH_LEASE: Rule = rule!(
    "The responsible node serves a key only while it has a lease from its group (Gray and \
     Cheriton, 1989)",
    "store/src/replicated/replication.rs",
    time_at,
    "match (self.leased_term"
);
pub(crate) const WRITE: Rule = rule!(
    "A write first locates the responsible node, and is then sent to it",
    "store/src/operations.rs",
    on_outcome,
    "Outcome::Located(time)"
);
pub(crate) const FINISH: Rule = rule!(
    "The node that the client contacted returns the result, or the reason for the failure",
    "store/src/operations.rs",
    finish,
    "Notification::Completed"
);
pub(crate) const GIVE_UP: Rule = rule!(
    "Without retries, an operation fails as soon as its first lookup does",
    "store/src/operations.rs",
    on_undelivered,
    "if ring.is_member()"
);
pub(crate) const BACK_OFF: Rule = rule!(
    "A failed operation is retried with backoff until its deadline",
    "store/src/operations.rs",
    retry_later,
    "let backoff ="
);

// Bad nodes and links.
pub(crate) const STEP_ASIDE: Rule = rule!(
    "A node that has bad links or keeps crashing gives up its ids until it has recovered",
    "protocol/src/ring/stepping_aside.rs",
    check_own_health,
    "if self.aside.handicap != handicap"
);
pub(crate) const RELAY: Rule = rule!(
    "Two nodes without a working link send their messages through a third (Alfatafta et al., 2020)",
    "protocol/src/ring/detours.rs",
    relay
);

// Joins and stabilization.
pub(crate) const CREATE: Rule = rule!(
    "The first node creates a ring, and is its own successor (create, section IV-E.1)",
    "protocol/src/ring.rs",
    create
);
pub(crate) const JOIN: Rule = rule!(JOIN_TEXT, "protocol/src/ring.rs", join, "self.look_up");
pub(crate) const FINISH_JOIN: Rule =
    rule!(JOIN_TEXT, "protocol/src/ring.rs", finish_join, "self.set_successor");
pub(crate) const JOIN_AFTER_RESPONSE: Rule = rule!(
    "A new node joins only after its successor has responded as a member (Zave, 2017)",
    "protocol/src/ring/zave.rs",
    on_successor_info,
    "if !info.member"
);
pub(crate) const STABILIZE: Rule =
    rule!(STABILIZE_TEXT, "protocol/src/ring.rs", stabilize, "self.ask_for_predecessor");
pub(crate) const FINISH_STABILIZE: Rule =
    rule!(STABILIZE_TEXT, "protocol/src/ring.rs", finish_stabilize, "let mut closer =");
pub(crate) const NEW_SUCCESSOR: Rule = rule!(
    "A node adopts a closer successor only after that node has responded (Zave, 2017)",
    "protocol/src/ring/zave.rs",
    on_new_successor,
    "if info.member"
);
pub(crate) const NEIGHBORS: Rule =
    rule!(STABILIZE_TEXT, "protocol/src/ring.rs", node_info, "predecessor:");
pub(crate) const NOTIFY: Rule = rule!(
    "The notifying node becomes the predecessor if it is closer than the current one, or if the \
     current one has failed (notify, section IV-E.1)",
    "protocol/src/ring.rs",
    notify,
    "if self.predecessor"
);
pub(crate) const FINGERS: Rule = rule!(
    "Finger i of node n is the first node at or after n + 2^(i−1). A node refreshes them in \
     turn (fix_fingers, section IV-E.1)",
    "protocol/src/ring.rs",
    fix_fingers,
    "if is_due"
);
pub(crate) const FAST_FINGERS: Rule = rule!(
    "Finger i of node n is the first node at or after n + 2^(i−1). One lookup result sets every \
     finger that it determines",
    "protocol/src/ring/fast_fingers.rs",
    set_later_fingers,
    "for later in"
);
pub(crate) const COUNT: Rule = rule!(
    "A message travels from successor to successor and counts the members",
    "protocol/src/ring/member_count.rs",
    forward_count,
    "let count ="
);
pub(crate) const COUNT_RETURNED: Rule = rule!(
    "A node is on the ring only if its count comes back after exactly one lap",
    "protocol/src/ring/member_count.rs",
    on_count_returned,
    "let is_on_ring ="
);

// Failures.
pub(crate) const TIMEOUT: Rule = rule!(
    "A node that does not respond in time counts as failed (section IV-E.3)",
    "protocol/src/ring/calls.rs",
    on_no_response,
    "Purpose::Stabilize | Purpose::Ping if"
);
pub(crate) const SUSPECT: Rule = rule!(
    "A node counts as failed only after several timeouts in a row",
    "protocol/src/ring/failure_detector.rs",
    count_timeout,
    "if self.config.max_timeouts"
);
pub(crate) const TRUST: Rule = rule!(
    "A node that responds no longer counts as failed",
    "protocol/src/ring/failure_detector.rs",
    mark_alive,
    "remove_suspected"
);
pub(crate) const FORGET_PREDECESSOR: Rule = rule!(
    "A node forgets a failed predecessor, so that another can take its place \
     (check_predecessor, section IV-E.1)",
    "protocol/src/ring.rs",
    on_failure,
    "if self.predecessor"
);
pub(crate) const LIST: Rule = rule!(
    "A node replaces a failed successor with the next one in its list (section IV-E.3)",
    "protocol/src/ring/successor_list.rs",
    remove_peer,
    "let successor ="
);

// Keys that move, and departures.
pub(crate) const GIVE_KEYS: Rule =
    rule!(MOVE_TEXT, "store/src/single_copy.rs", on_pull, "first_items");
pub(crate) const TAKE_KEYS: Rule =
    rule!(MOVE_TEXT, "store/src/single_copy.rs", on_response, "PeerResponse::Keys");
pub(crate) const BEGIN_LEAVING: Rule =
    rule!(LEAVE_TEXT, "protocol/src/ring/leave.rs", begin_leaving, "Phase::Member =>");
pub(crate) const HAND_OVER: Rule =
    rule!(LEAVE_TEXT, "store/src/single_copy.rs", call_successor, "PeerRequest::HandOver");
pub(crate) const TAKE_OVER: Rule =
    rule!(LEAVE_TEXT, "store/src/single_copy.rs", on_hand_over, "if accepts");
pub(crate) const HANDED_OVER: Rule =
    rule!(LEAVE_TEXT, "store/src/single_copy.rs", on_response, "PeerResponse::HandedOver");
pub(crate) const NEIGHBOR_LEAVES: Rule =
    rule!(LEAVE_TEXT, "protocol/src/ring/leave.rs", on_leave, "if was_predecessor");
pub(crate) const LEAVE: Rule =
    rule!(LEAVE_TEXT, "store/src/single_copy.rs", continue_leaving, "if ring.leaving_since()");
pub(crate) const LEAVE_GROUPS: Rule = rule!(
    "A leaving node tells its neighbors, and stays until no group includes it",
    "store/src/replicated.rs",
    continue_leaving,
    "if is_released"
);

// Replication.
pub(crate) const VOTE: Rule =
    rule!(ELECTION_TEXT, "store/src/replicated/voting.rs", vote, "if is_prepare &&");
pub(crate) const COUNT_VOTE: Rule = rule!(
    ELECTION_TEXT,
    "store/src/replicated/election.rs",
    on_vote,
    "Stage::Prepare if vote.is_granted"
);
pub(crate) const ELECTED: Rule =
    rule!(ELECTION_TEXT, "store/src/replicated/promises.rs", elect, "let agrees =");
pub(crate) const ELECTED_AFTER_LOSS: Rule = rule!(
    "A node that takes over ids without reaching a copy of every write reports that keys may be \
     lost",
    "store/src/replicated/election.rs",
    prepare,
    "in term.promises.damaged_parts()"
);
pub(crate) const SYNC: Rule = rule!(
    "A copy counts only once it is on disk",
    "store/src/replicated/journal.rs",
    release,
    "while let Some((_, action))"
);
pub(crate) const RESUME: Rule = rule!(
    "A node that restarts with its keys continues where it was on the ring",
    "protocol/src/ring/restart.rs",
    resume,
    "self.phase = Phase::Member"
);
pub(crate) const PRELOAD: Rule = rule!(
    "A node gets a copy of many keys before it takes them over",
    "store/src/replicated/preloading.rs",
    on_preload,
    "let is_serving"
);
pub(crate) const TELL_GROUP: Rule =
    rule!(GROUP_TEXT, "store/src/replicated.rs", respond, "PeerRequest::GetAssignments");
pub(crate) const LEARN_GROUP: Rule =
    rule!(GROUP_TEXT, "store/src/replicated/voting.rs", learn, "for (part, known) in");
pub(crate) const REPLICATE: Rule =
    rule!(COPY_TEXT, "store/src/replicated/replication.rs", replicate, "for peer in");
pub(crate) const STORE_COPY: Rule =
    rule!(COPY_TEXT, "store/src/replicated/replication.rs", on_replicate, "for item in");
pub(crate) const COMPLETE_WRITE: Rule =
    rule!(COPY_TEXT, "store/src/replicated/replication.rs", try_complete, "let enough =");
pub(crate) const COMPARE: Rule =
    rule!(COMPARE_TEXT, "store/src/replicated/anti_entropy.rs", on_compare, "let same =");
pub(crate) const RECONCILE: Rule =
    rule!(COMPARE_TEXT, "store/src/replicated/anti_entropy.rs", on_reconcile, "let (missing_keys");
pub(crate) const REPAIR: Rule = rule!(
    COMPARE_TEXT,
    "store/src/replicated/anti_entropy.rs",
    on_repair,
    "PeerResponse::Reconciled"
);
