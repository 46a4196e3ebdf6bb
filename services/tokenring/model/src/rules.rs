//! The robust lock's rules, each linked to the protocol function that implements it.

use simulator::{Rule, rule};

// How the token moves.
pub(crate) const CIRCULATE: Rule = rule!(
    "An idle token moves to the next node (Le Lann, 1977)",
    "protocol/src/lock/token.rs",
    on_heartbeat,
    "if is_idle"
);
pub(crate) const SKIP: Rule = rule!(
    "The token skips a node that is slow or does not respond",
    "protocol/src/lock/skipping.rs",
    suspect,
    "self.suspected.insert"
);
pub(crate) const SKIP_SILENT: Rule = rule!(
    "The token skips a node that is slow or has not acknowledged the last announcement",
    "protocol/src/lock/skipping.rs",
    suspect_silent_nodes,
    "for node in"
);
pub(crate) const STEP_ASIDE: Rule = rule!(
    "A node whose links are much slower than the others' sends its clients to another node",
    "protocol/src/lock/slow_nodes.rs",
    step_aside_if_slow,
    "if self.is_slow()"
);
pub(crate) const REQUEST: Rule = rule!(
    "A node with waiting clients requests the token (Suzuki and Kasami)",
    "protocol/src/lock/requests.rs",
    request_token,
    "if self.wants_token()"
);
pub(crate) const RECORD_REQUEST: Rule = rule!(
    "A request follows the token, and the holder adds it to the token's queue",
    "protocol/src/lock/requests.rs",
    on_token_request,
    "match (&mut self.token"
);
pub(crate) const SERVE: Rule = rule!(
    "The holder passes a free token on in ring order, or with requests, to the next requester \
     (Suzuki and Kasami)",
    "protocol/src/lock/token.rs",
    serve,
    "let next = if"
);
pub(crate) const ACCEPT_TOKEN: Rule = rule!(
    "The fencing token grows with each hop, so a node recognizes an old token",
    "protocol/src/lock/token.rs",
    on_token,
    "fencing_token <= self.highest"
);
pub(crate) const RESEND: Rule = rule!(
    "A node sends the token again until it hears that the token has arrived",
    "protocol/src/lock/token.rs",
    send_passed_token,
    "if let Some((to, token))"
);
pub(crate) const RELAY: Rule = rule!(
    "Other nodes relay a copy of the token, which gets it around a broken link",
    "protocol/src/lock.rs",
    on_message,
    "Message::Relay"
);
pub(crate) const ANNOUNCE: Rule = rule!(
    "The holder announces the token, so that the others extend their promises",
    "protocol/src/lock/token.rs",
    announce,
    "self.send_to_others"
);
pub(crate) const YIELD: Rule = rule!(
    "A node drops its token when it hears of a newer one",
    "protocol/src/lock/token.rs",
    on_announce,
    "if self.token.is_some()"
);
pub(crate) const DROP_TOKEN: Rule = rule!(
    "A node that loses the token revokes its client's lock",
    "protocol/src/lock/token.rs",
    drop_token,
    "self.revoke"
);
pub(crate) const GIVE_UP: Rule = rule!(
    "A token is valid only while a majority has promised not to replace it (Paxos made live, \
     section 5.2)",
    "protocol/src/lock/token.rs",
    on_heartbeat,
    "if self.lease_left().is_zero()"
);

// How its holder grants the lock.
pub(crate) const ADMIT_CLIENT: Rule = rule!(
    "A client waits in its node's queue, unless the node has to reject it",
    "protocol/src/lock/clients.rs",
    lock,
    "let error = match"
);
pub(crate) const GRANT: Rule = rule!(
    "Only the holder of the token grants the lock, each time with a higher fencing token",
    "protocol/src/lock/clients.rs",
    grant_next,
    "self.highest.next()"
);
pub(crate) const EXTEND_LOCK: Rule = rule!(
    "A client's lock lasts no longer than its node's lease (Chubby, section 2.8)",
    "protocol/src/lock/clients.rs",
    extend_lock,
    "let length ="
);
pub(crate) const RENEW: Rule = rule!(
    "Only the client that holds the lock can renew it",
    "protocol/src/lock/clients.rs",
    renew,
    "let is_held ="
);
pub(crate) const UNLOCK: Rule = rule!(
    "Only the client that holds the lock can unlock it, which frees the token",
    "protocol/src/lock/clients.rs",
    unlock,
    "if self.held_lock()"
);
pub(crate) const EXPIRE_LOCK: Rule = rule!(
    "A lock ends unless its client renews it (Chubby, section 2.8)",
    "protocol/src/lock/clients.rs",
    expire_lock,
    "self.revoke"
);
pub(crate) const REJECT_TRY: Rule = rule!(
    "A client that only tries the lock does not wait while it is taken",
    "protocol/src/lock.rs",
    on_message,
    "Message::Taken"
);
pub(crate) const LEAVE: Rule = rule!(
    "A stopping node rejects its waiting clients, and waits until the lock is free",
    "protocol/src/lock/clients.rs",
    leave,
    "self.reject_waiters"
);
pub(crate) const HAND_OVER: Rule = rule!(
    "A stopping node passes the token on, so that it need not be regenerated",
    "protocol/src/lock/token.rs",
    hand_over,
    "if let Some((next"
);

// How long a token is valid.
pub(crate) const PROMISE: Rule = rule!(
    "A node that hears of the token promises not to replace it for a while (Paxos made live, \
     section 5.2)",
    "protocol/src/lock/lease.rs",
    promise,
    "self.promise = Promise"
);
pub(crate) const REPORT_PROMISE: Rule = rule!(
    "Only an announcement extends a promise, so that a lost token expires",
    "protocol/src/lock/lease.rs",
    acknowledge,
    "promised_us:"
);
pub(crate) const NOTE_PROMISE: Rule = rule!(
    "A node measures a promise from the time when it sent its request",
    "protocol/src/lock/lease.rs",
    on_ack,
    "sent_at + promised"
);
pub(crate) const LEASE: Rule = rule!(
    "A token is valid while a majority has promised not to replace it (Paxos made live, section \
     5.2)",
    "protocol/src/lock/lease.rs",
    count_promise,
    "let end ="
);
pub(crate) const NO_MAJORITY: Rule = rule!(
    "A node that can't reach a majority rejects its clients, so that they try another node",
    "protocol/src/lock/lease.rs",
    on_no_majority,
    "self.reject_waiters"
);
pub(crate) const RESTART: Rule = rule!(
    "A restarted node assumes that it gave a promise just before it stopped",
    "protocol/src/lock.rs",
    on_start,
    "self.promise = Promise"
);

// How a majority regenerates it.
pub(crate) const MISS_TOKEN: Rule = rule!(
    "A member without the token starts an election when its promise has ended",
    "protocol/src/lock/election.rs",
    on_token_lost,
    "if self.token.is_none()"
);
pub(crate) const PRE_VOTE: Rule = rule!(
    "A node first asks whether it could win, so that a minority changes nothing (Ongaro, section \
     9.6)",
    "protocol/src/lock/election.rs",
    start_election,
    "self.request_votes"
);
pub(crate) const VOTE: Rule = rule!(
    "A node votes once per round, and stores the round first (Raft, section 5.2)",
    "protocol/src/lock/election.rs",
    vote,
    "let is_granted ="
);
pub(crate) const KEEP_PROMISE: Rule = rule!(
    "A node does not vote while its promise lasts (Ongaro, section 4.2.3), or with an empty disk",
    "protocol/src/lock/election.rs",
    may_vote,
    "self.promise.until <= self.now"
);
pub(crate) const COUNT_VOTES: Rule = rule!(
    "A candidate needs the pre-votes of a majority, and then the votes of a majority, to create a \
     token (Ongaro, section 9.6)",
    "protocol/src/lock/election.rs",
    on_vote,
    "match vote.request.round"
);
pub(crate) const CREATE_TOKEN: Rule = rule!(
    "A new token begins a new round, so that nodes can tell it from the old one",
    "protocol/src/lock/election.rs",
    create_token,
    "FencingToken::first"
);

// How a node with an empty disk becomes a voter.
pub(crate) const PROBE: Rule = rule!(
    "A node with an empty disk asks the others for their rounds (Viewstamped Replication \
     revisited, section 4.3)",
    "protocol/src/lock/recovery.rs",
    probe,
    "if self.round.is_none()"
);
pub(crate) const ANSWER_PROBE: Rule = rule!(
    "A node reports its round to a node with an empty disk",
    "protocol/src/lock/recovery.rs",
    on_probe,
    "let response ="
);
pub(crate) const RECOVER: Rule = rule!(
    "A node with an empty disk counts only when it knows a majority's rounds (Viewstamped \
     Replication revisited, section 4.3)",
    "protocol/src/lock/recovery.rs",
    on_probe_response,
    "if needed <= voters.count()"
);
pub(crate) const NEW_RING: Rule = rule!(
    "A ring is new if a majority of its initial members have empty disks at the same time",
    "protocol/src/lock/recovery.rs",
    start_new_ring,
    "if needed <="
);
pub(crate) const JOIN_NEW_RING: Rule = rule!(
    "The nodes that start a new ring vote at once, because they have forgotten nothing",
    "protocol/src/lock/recovery.rs",
    on_admit,
    "if receiver =="
);

// How nodes join and leave.
pub(crate) const VIEW_CHANGE: Rule = rule!(
    "The holder of the token adds or removes one node at a time (Ongaro, section 4.1)",
    "protocol/src/lock/membership.rs",
    change_membership,
    "if let Some(added)"
);
pub(crate) const ADOPT: Rule = rule!(
    "A node stores and uses the newest membership that it hears of",
    "protocol/src/lock/membership.rs",
    adopt,
    "self.membership = membership"
);
