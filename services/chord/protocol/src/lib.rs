//! Chord as a pure state machine: the ring of nodes, the lookups, and the replicated keys.
//!
//! The ring is that of Stoica, Morris, Liben-Nowell, Karger, Kaashoek, Dabek and Balakrishnan,
//! "Chord: A Scalable Peer-to-Peer Lookup Protocol for Internet Applications" (2003). Its
//! maintenance follows Zave, "Reasoning about Identifier Spaces: How to Make Chord Correct" (2017).
//! Replication follows Cates, "Robust and Efficient Data Management for a Distributed Hash Table"
//! (2003). Chord alone lets two nodes serve one key during a partition, so a node must also win an
//! election among the replicas of its interval.
//!
//! | file | what it contains |
//! |---|---|
//! | `types` | peers, items, versions, operations and their outcomes |
//! | `message` | the messages between nodes |
//! | `interface` | local requests, notifications and timers |
//! | `id_space` | identifiers, distances and intervals |
//! | `join_leave` | `create` and `join`, and the voluntary departure of a node |
//! | `stabilization` | `stabilize`, `notify` (`rectify`), `check_predecessor`; ring merging |
//! | `failure_detector` | failure detection |
//! | `finger_table` | the finger table, and `fix_fingers` |
//! | `lookup` | `find_successor`, iterative and recursive, and `closest_preceding_node` |
//! | `group` | the nodes that store an interval, and their quorums |
//! | `election` | how a node becomes responsible for its interval, and its lease |
//! | `promises` | the rules that say when a candidate has enough votes |
//! | `voting` | the voter's side of an election |
//! | `range_map` | a value for every id, stored by ranges |
//! | `replication` | operations at the responsible node: find, save, remove, replicate |
//! | `anti_entropy` | finds and repairs differences between two nodes |
//! | `store` | the items of a node, and their fingerprints |
//! | `member_count` | counts the members by a message that goes once round the ring |
//! | `invariants` | checks whether members agree with each other: Zave's invariant |
//!
//! # Guarantees
//!
//! - The operations on one key are linearizable, also during partitions and pauses of any length.
//!   A node that cannot be sure responds with an error.
//! - An acknowledged save or remove is on r nodes. It is on fewer only if the ring has never had r
//!   nodes, or has become smaller because nodes left or were given up with [`Request::Forget`].
//! - The ring repairs itself while fewer than r nodes fail at once: there is one ordered ring, and
//!   every member is on it or leads to it (Zave's invariant).
//! - The parts of a partitioned ring merge again, because each part remembers nodes of the other.
//!
//! # Limits
//!
//! Nothing is on disk, so keys can be lost if r nodes of a group crash before the next election. If
//! they restart, the rest of the group continues, and reports [`Event::KeysMayBeLost`]. An interval
//! is served only while r nodes of its group respond, or all of a smaller group; otherwise it waits
//! until they respond, restart, or are given up with [`Request::Forget`].
//!
//! An interval is not served while an election copies its keys. Leases assume that the rates of
//! clocks differ by less than 10 %, and an address has one process at a time. The size limit stops
//! saves, but not the copies of an election. A message that is delayed for longer than
//! [`Config::tombstone_ttl`] can restore a removed key. A list is not linearizable: it also shows
//! writes that are in progress. Nodes trust each other: a byzantine node can corrupt the ring, so
//! the service must check identities.

mod anti_entropy;
mod election;
mod failure_detector;
mod finger_table;
mod group;
mod id_space;
mod interface;
mod invariants;
mod join_leave;
mod lookup;
mod member_count;
mod message;
mod promises;
mod range_map;
mod replication;
mod stabilization;
mod store;
mod types;
mod view;
mod voting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{Input, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

use self::anti_entropy::Repair;
use self::election::{ELECTIONS_LIMIT, PendingVote, Term};
use self::failure_detector::FailureDetector;
use self::finger_table::FingerTable;
pub use self::group::{Assignment, Group, Proposal, Voter};
pub use self::id_space::{Id, IdSpace, Interval};
pub use self::interface::{
    Event, Neighbours, Notification, OperationError, OperationResult, Record, Request, Timer,
};
pub use self::invariants::{Invariants, Member};
use self::join_leave::Joining;
use self::lookup::{Goal, Lookup};
pub use self::message::{
    Body, Fingerprint, MemberCount, Message, NodeInfo, Page, PeerRequest, PeerResponse, Route,
    Step, Vote,
};
use self::replication::{Caller, RecentWrites, Write};
use self::store::Store;
pub use self::types::{
    Action, Attempt, Content, Hop, Item, Key, Listing, Mode, Operation, Outcome, Peer, Reason,
    Rejection, Timestamp, Value, Version, WriteId,
};
pub use self::view::{FingerRun, Totals, View};
use self::voting::Votes;

/// The longest key, in bytes.
pub const KEY_LIMIT: usize = 4 << 10;
/// The longest value, in bytes.
pub const VALUE_LIMIT: usize = 1 << 20;
/// The maximum number of nodes on the path of a lookup.
pub const HOPS_LIMIT: usize = 128;
/// The maximum number of nodes that a lookup may exclude.
pub const EXCLUDED_LIMIT: usize = 32;
/// The maximum of r.
pub const REPLICAS_LIMIT: usize = 9;
/// The maximum length of the successor list.
pub const SUCCESSORS_LIMIT: usize = 2 * REPLICAS_LIMIT - 2;
/// The maximum number of bytes of items in one message, unless one item alone is longer.
pub const ITEMS_BYTES: usize = 1 << 20;
/// The maximum number of keys in one page.
pub const PAGE_KEYS: usize = 512;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's own id and address.
    pub me: Peer,
    /// m: the number of bits of an id, 1 to 64.
    pub bits: u32,
    /// r: the number of copies of an acknowledged write, 2 to [`REPLICAS_LIMIT`].
    pub replicas: usize,
    /// Time between two maintenance rounds: `stabilize`, `check_predecessor`, `fix_fingers` and
    /// anti-entropy.
    pub stabilize_interval: Duration,
    /// Timeout of a request to another node. A joining node waits longer if responses are late.
    pub rpc_timeout: Duration,
    /// Consecutive timeouts after which a node counts as dead.
    pub max_timeouts: u32,
    /// How long the node waits before it starts a new ring, if all contacts report that they are
    /// joining too; `None`: it never does. A node without contacts starts one at once.
    pub create_after: Option<Duration>,
    /// Size of keys and values above which the node rejects saves.
    pub bytes_limit: u64,
    /// How long the tombstone of a removed key is kept at least.
    pub tombstone_ttl: Duration,
    /// The maximum number of concurrent lookups; further operations are rejected.
    pub max_lookups: usize,
}

impl Config {
    /// Timeouts for a local network, and limits for a small machine.
    pub fn new(me: Peer, bits: u32) -> Self {
        Self {
            me,
            bits,
            replicas: 3,
            stabilize_interval: Duration::from_millis(500),
            rpc_timeout: Duration::from_millis(500),
            max_timeouts: 3,
            // Even a live contact may need six seconds to accept the first link.
            create_after: Some(Duration::from_secs(8)),
            bytes_limit: 256 << 20,
            tombstone_ttl: Duration::from_secs(600),
            max_lookups: 4096,
        }
    }

    /// The size of a group: 2r − 1, so that r nodes are a majority.
    pub fn group_size(&self) -> usize {
        2 * self.replicas - 1
    }

    /// The length of a full successor list.
    pub fn successors(&self) -> usize {
        self.group_size() - 1
    }

    /// The duration of a lease. It outlasts the loss of one renewal.
    pub fn lease(&self) -> Duration {
        2 * (self.stabilize_interval + self.rpc_timeout)
    }
}

#[derive(Debug)]
enum Phase {
    /// Looking for its successor.
    Joining(Joining),
    /// A ring member, or an appendage in Zave's terms: its successors lead to the ring.
    Member,
    /// Voting until no group includes it.
    Leaving {
        since: Duration,
        /// Whether it has notified the other nodes in this maintenance round.
        has_announced: bool,
    },
    /// No longer part of the ring.
    Left,
}

#[derive(Debug)]
struct PendingRpc {
    peer: Peer,
    purpose: Purpose,
    since: Duration,
}

/// Why a request was sent, and thus how its response is handled.
#[derive(Clone, Debug)]
enum Purpose {
    /// Notifies the successor of this node, and requests the successor's predecessor.
    Notify,
    /// The peer becomes the first successor if it is a member.
    NewSuccessor,
    /// Checks whether the node is alive.
    Ping,
    /// Retries a suspected node, which may be in another part of a partitioned ring.
    Probe,
    /// The peer becomes the successor of this joining node.
    Join,
    /// Checks whether a contact of this joining node is joining too.
    Contact,
    /// Checks whether a voter and this candidate reach each other.
    PreVote(PendingVote),
    /// Belongs to an election of this node.
    Vote(PendingVote),
    /// Requests the group of an interval.
    Inquire,
    /// Belongs to the lookup with this request id.
    Lookup(RequestId),
    /// Replicates this write.
    Replicate((Id, Key), Version),
    /// Compares and repairs keys.
    Repair(Proposal),
}

/// A node of the ring.
#[derive(Debug)]
pub struct Chord {
    config: Config,
    id_space: IdSpace,
    random: StdRng,
    now: Duration,
    phase: Phase,
    /// Whether it has sent [`Notification::Ready`].
    was_ready: bool,
    voter: Voter,
    /// Identifies the ring; the node that creates it chooses the number.
    ring: Option<u64>,
    predecessor: Option<Peer>,
    /// The id of the last predecessor, also if that is suspected now.
    last_predecessor: Option<Id>,
    /// The candidate that replaces the predecessor if that turns out to be dead.
    next_predecessor: Option<Peer>,
    /// The successor list, in ring order; empty when the node is alone.
    successors: Vec<Peer>,
    fingers: FingerTable,
    detector: FailureDetector,
    contacts: Vec<Peer>,
    /// The first request id is random, so that a restarted node does not reuse ids.
    last_request_id: u64,
    pending: BTreeMap<RequestId, PendingRpc>,
    lookups: BTreeMap<RequestId, Lookup>,
    /// Maps the request id of a local caller to that of its lookup.
    callers: BTreeMap<RequestId, RequestId>,
    store: Store,
    /// Saves and removes that wait for their replicas.
    writes: BTreeMap<(Id, Key), Write>,
    recent_writes: RecentWrites,
    /// The number of saves and removes that this node has executed.
    counter: u64,
    repairs: BTreeMap<Id, Repair>,
    /// The successor that has accepted this node as its predecessor.
    accepted_by: Option<Id>,
    votes: Votes,
    term: Option<Term>,
    /// How many more elections it may start in this maintenance round.
    elections_left: u32,
    /// Voters that the operator has given up.
    forgotten: BTreeSet<Voter>,
    /// The intervals that it has taken over although acknowledged writes may have been lost.
    damaged: Vec<Interval>,
    /// Successors that are full.
    full: BTreeSet<Id>,
    member_count: member_count::State,
    /// The number of maintenance rounds so far.
    ticks: u64,
    totals: Totals,
}

impl Chord {
    /// A node that joins through one of these contacts, or starts a ring if there are none.
    ///
    /// # Panics
    ///
    /// If the id is outside the circle, or the number of replicas is out of range.
    pub fn new(config: Config, contacts: Vec<Peer>, mut random: StdRng) -> Self {
        let id_space = IdSpace::new(config.bits);
        assert!(id_space.contains(config.me.id), "node {} is outside the id space", config.me.id);
        assert!((2..=REPLICAS_LIMIT).contains(&config.replicas), "2 to {REPLICAS_LIMIT} replicas");
        let contacts = contacts.into_iter().filter(|peer| peer.id != config.me.id).collect();
        let last_request_id = random.random();
        Self {
            id_space,
            now: Duration::ZERO,
            phase: Phase::Joining(Joining::default()),
            voter: Voter { peer: config.me.clone(), incarnation: random.random() },
            was_ready: false,
            ring: None,
            predecessor: None,
            last_predecessor: None,
            next_predecessor: None,
            successors: Vec::new(),
            fingers: FingerTable::new(id_space, config.me.clone()),
            detector: FailureDetector::default(),
            contacts,
            last_request_id,
            pending: BTreeMap::new(),
            lookups: BTreeMap::new(),
            callers: BTreeMap::new(),
            store: Store::new(id_space),
            writes: BTreeMap::new(),
            recent_writes: RecentWrites::default(),
            repairs: BTreeMap::new(),
            counter: 0,
            accepted_by: None,
            votes: Votes::new(id_space),
            term: None,
            elections_left: ELECTIONS_LIMIT,
            forgotten: BTreeSet::new(),
            damaged: Vec::new(),
            full: BTreeSet::new(),
            member_count: member_count::State::default(),
            ticks: 0,
            totals: Totals::default(),
            config,
            random,
        }
    }

    /// The node's own id and address.
    pub fn me(&self) -> &Peer {
        &self.config.me
    }

    /// The node before this one, if known.
    pub fn predecessor(&self) -> Option<&Peer> {
        self.predecessor.as_ref()
    }

    /// The nodes after this one, in order; empty when it is alone.
    pub fn successors(&self) -> &[Peer] {
        &self.successors
    }

    /// Finger `index`, if known: the first node at or after `id + 2^index`.
    pub fn finger(&self, index: u32) -> Option<&Peer> {
        self.fingers.get(index)
    }

    /// Whether the node is a member of the ring.
    pub fn is_member(&self) -> bool {
        matches!(self.phase, Phase::Member)
    }

    pub(crate) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving { .. } | Phase::Left)
    }

    /// The interval that the node serves, if it is ready.
    pub fn ready(&self) -> Option<Interval> {
        self.leased_term().map(|term| term.interval).filter(|it| Some(*it) == self.own_interval())
    }

    /// The value of a key in this node's store, as an owner or as a replica.
    pub fn value(&self, id: Id, key: &Key) -> Option<&Value> {
        self.store.get(id, key)?.1
    }

    /// The first successor; the node itself when it is alone.
    fn successor(&self) -> &Peer {
        self.successors.first().unwrap_or(&self.config.me)
    }

    /// The interval for which the node is responsible. Without a predecessor it keeps the last one,
    /// because a predecessor that only this node cannot reach is never replaced.
    fn own_interval(&self) -> Option<Interval> {
        match (&self.predecessor, self.successors.is_empty()) {
            (Some(predecessor), _) => Some(Interval::new(predecessor.id, self.config.me.id)),
            (None, true) => Some(Interval::new(self.config.me.id, self.config.me.id)),
            (None, false) => Some(Interval::new(self.last_predecessor?, self.config.me.id)),
        }
    }

    fn request_id(&mut self) -> RequestId {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        RequestId(self.last_request_id)
    }

    fn send(&self, to: &Peer, body: Body, out: &mut Outbox<Self>) {
        let ring = self.ring.filter(|_| !matches!(self.phase, Phase::Joining(_)));
        let message = Message { from: self.config.me.clone(), to: to.clone(), ring, body };
        out.send(to.node(), message);
    }

    /// Sends a request to another node. `on_peer_response` or `on_no_response` handles the result.
    fn send_request(
        &mut self,
        peer: &Peer,
        request: PeerRequest,
        purpose: Purpose,
        out: &mut Outbox<Self>,
    ) {
        let request_id = self.await_response(peer, purpose, out);
        self.send(peer, Body::Request { request_id, request }, out);
    }

    /// Records a pending request and arms its timeout.
    fn await_response(
        &mut self,
        peer: &Peer,
        purpose: Purpose,
        out: &mut Outbox<Self>,
    ) -> RequestId {
        let request_id = self.request_id();
        self.pending
            .insert(request_id, PendingRpc { peer: peer.clone(), purpose, since: self.now });
        out.arm(Timer::Rpc(request_id), self.timeout_for(peer.id));
        request_id
    }

    fn respond(
        &self,
        to: &Peer,
        request_id: RequestId,
        response: PeerResponse,
        out: &mut Outbox<Self>,
    ) {
        self.send(to, Body::Response { request_id, response }, out);
    }

    fn emit(event: Event, out: &mut Outbox<Self>) {
        out.notify(Notification::Event(event));
    }

    fn node_info(&self) -> NodeInfo {
        NodeInfo {
            member: self.is_member(),
            leaving: self.is_leaving(),
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            has_space: self.store.bytes() < self.config.bytes_limit,
        }
    }

    fn on_message(&mut self, message: Message, out: &mut Outbox<Self>) {
        let Message { from, to, ring, body } = message;
        if to != self.config.me || from.id == self.config.me.id || matches!(self.phase, Phase::Left)
        {
            return self.totals.ignored += 1;
        }
        match (&self.phase, ring) {
            (Phase::Joining(_), Some(ring)) => self.on_ring_seen(&from, ring),
            (_, Some(_)) if ring != self.ring => return self.totals.ignored += 1,
            (_, _) => (),
        }
        if matches!(body, Body::Response { .. }) {
            self.mark_alive(&from, out);
        }
        self.check_sender(&from, out);
        match body {
            Body::Request { request_id, request } => {
                self.on_peer_request(&from, request_id, request, out)
            }
            Body::Response { request_id, response } => {
                self.on_peer_response(&from, request_id, response, out)
            }
            Body::Route(route) => self.on_route(route, out),
            Body::Routed { request_id, outcome, path } => {
                self.on_routed(request_id, outcome, path, out)
            }
            Body::Count(count) => self.on_member_count(count, out),
        }
    }

    fn on_peer_request(
        &mut self,
        from: &Peer,
        request_id: RequestId,
        request: PeerRequest,
        out: &mut Outbox<Self>,
    ) {
        let response = match request {
            PeerRequest::GetInfo => {
                self.on_info_request(from);
                PeerResponse::Info(self.node_info())
            }
            PeerRequest::Notify => {
                self.rectify(from, out);
                PeerResponse::Info(self.node_info())
            }
            PeerRequest::Leave { predecessor, successors } => {
                self.on_leave(from, predecessor, &successors, out);
                PeerResponse::Info(self.node_info())
            }
            PeerRequest::NextHop { id, excluded, .. } => {
                PeerResponse::NextHop(self.next_hop(id, &excluded))
            }
            PeerRequest::Vote { interval, proposal, step } => {
                let vote = self.vote(interval, proposal, step);
                self.end_superseded_term(out);
                PeerResponse::Voted(vote)
            }
            PeerRequest::GetAssignments(interval) => {
                // During an election, the old assignment would make a new replica delete its items.
                let known = self.leased_term().map(|_| self.votes.known(interval));
                PeerResponse::Assignments(known.unwrap_or_default())
            }
            PeerRequest::Replicate(proposal, items) => self.on_replicate(proposal, items),
            PeerRequest::Compare { proposal, interval, fingerprint } => {
                self.on_compare(proposal, interval, fingerprint)
            }
            PeerRequest::Reconcile(proposal, page) => self.on_reconcile(proposal, &page),
            PeerRequest::Execute { attempt, operation } => {
                let caller = Caller::Peer(from.clone(), request_id);
                return self.serve(caller, attempt, operation, out);
            }
        };
        self.respond(from, request_id, response, out);
    }

    fn on_peer_response(
        &mut self,
        from: &Peer,
        request_id: RequestId,
        response: PeerResponse,
        out: &mut Outbox<Self>,
    ) {
        let matches =
            |sent: &PendingRpc| sent.peer == *from && self.is_valid_response(sent, &response);
        if !self.pending.get(&request_id).is_some_and(matches) {
            // The response is late, a duplicate, or of the wrong kind. In the last case the request
            // times out.
            self.on_late_response(request_id);
            return self.totals.ignored += 1;
        }
        let Some(PendingRpc { purpose, since, .. }) = self.pending.remove(&request_id) else {
            return;
        };
        out.disarm(Timer::Rpc(request_id));
        match (purpose, response) {
            (Purpose::Lookup(lookup), PeerResponse::NextHop(next)) => {
                self.on_next_hop(lookup, from, self.now.saturating_sub(since), next, out);
            }
            (Purpose::Lookup(lookup), PeerResponse::Executed(outcome)) => {
                self.on_executed(lookup, self.now.saturating_sub(since), outcome, out);
            }
            (Purpose::Replicate(item_key, version), PeerResponse::Replicated) => {
                self.on_replicated(from, item_key, version, out);
            }
            (Purpose::Vote(pending), PeerResponse::Voted(vote)) => {
                self.on_vote(from, &pending, since, vote, out);
            }
            (Purpose::Inquire, PeerResponse::Assignments(assignments)) => {
                assignments.iter().for_each(|(part, assignment)| self.learn(*part, assignment));
                self.end_superseded_term(out);
            }
            (Purpose::Repair(proposal), response) => self.on_repair(from, proposal, response, out),
            (purpose, PeerResponse::Info(mut info)) => {
                // The response may be older than the announcement.
                info.member &= !self.has_left_since(from.id, since);
                self.on_node_info(from, &purpose, info, out);
            }
            // After a `WrongProposal`, the next renewal of the lease ends the term.
            (_, _) => self.totals.ignored += 1,
        }
    }

    fn is_valid_response(&self, sent: &PendingRpc, response: &PeerResponse) -> bool {
        match (&sent.purpose, response) {
            (Purpose::Lookup(_), PeerResponse::NextHop(_)) => true,
            (Purpose::Lookup(request_id), PeerResponse::Executed(_)) => self
                .lookups
                .get(request_id)
                .is_some_and(|lookup| matches!(lookup.goal, Goal::Execute(..))),
            (Purpose::Replicate(..) | Purpose::Repair(_), response) => matches!(
                response,
                PeerResponse::Compared(_)
                    | PeerResponse::Reconciled { .. }
                    | PeerResponse::Replicated
                    | PeerResponse::WrongProposal
            ),
            (Purpose::Vote(_), response) => matches!(response, PeerResponse::Voted(_)),
            (Purpose::Inquire, response) => matches!(response, PeerResponse::Assignments(_)),
            (purpose, PeerResponse::Info(_)) => !matches!(purpose, Purpose::Lookup(_)),
            (_, _) => false,
        }
    }

    fn on_node_info(
        &mut self,
        from: &Peer,
        purpose: &Purpose,
        info: NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        if info.member {
            self.detector.remove_left(from.id);
        }
        if info.leaving {
            self.on_leave(from, info.predecessor.clone(), &info.successors, out);
        }
        self.note_space(from, &info);
        match purpose {
            Purpose::Notify => self.on_notify_response(from, info, out),
            Purpose::NewSuccessor => self.on_new_successor(from, info, out),
            Purpose::Probe => self.on_probe_response(from, &info, out),
            Purpose::Join => self.on_successor_info(from, info, out),
            Purpose::Contact => self.on_contact_info(from, &info),
            Purpose::PreVote(pending) => self.request_promise(from, pending, out),
            Purpose::Ping => (),
            Purpose::Lookup(_)
            | Purpose::Replicate(..)
            | Purpose::Repair(_)
            | Purpose::Vote(_)
            | Purpose::Inquire => self.totals.ignored += 1,
        }
    }

    fn note_space(&mut self, peer: &Peer, info: &NodeInfo) {
        if !info.has_space && self.successors.contains(peer) {
            self.full.insert(peer.id)
        } else {
            self.full.remove(&peer.id)
        };
    }

    /// The request timed out, or the link to the node broke.
    fn on_no_response(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let Some(PendingRpc { peer, purpose, .. }) = self.pending.remove(&request_id) else {
            return;
        };
        out.disarm(Timer::Rpc(request_id));
        self.on_join_timeout(request_id);
        match purpose {
            Purpose::Lookup(lookup) => self.on_lookup_timeout(lookup, &peer, out),
            Purpose::Repair(proposal) => self.abandon_comparison(&peer, proposal, out),
            Purpose::Vote(pending) => self.on_voter_timeout(&peer, pending.proposal(), out),
            Purpose::Join => self.try_next_contact(),
            Purpose::Notify
            | Purpose::Contact
            | Purpose::Inquire
            | Purpose::NewSuccessor
            | Purpose::Ping
            | Purpose::PreVote(_)
            | Purpose::Probe
            | Purpose::Replicate(..) => (),
        }
    }

    fn on_request(&mut self, request: Request, out: &mut Outbox<Self>) {
        match request {
            Request::Execute(request_id, operation, mode, timeout) => {
                self.on_execute(request_id, operation, mode, timeout, out);
            }
            Request::Cancel(request_id) => self.cancel(request_id, out),
            Request::SetContacts(peers) => self.set_contacts(peers),
            Request::WrongPeer(peer) => self.on_wrong_peer(&peer, out),
            Request::Leave => self.leave(out),
            Request::Forget(ids) => self.forget(&ids, out),
        }
    }

    /// One round of maintenance. It also resends whatever a lost message left undone.
    fn tick(&mut self, out: &mut Outbox<Self>) {
        self.ticks += 1;
        self.detector.expire(self.now);
        match self.phase {
            Phase::Left => return,
            Phase::Joining(_) => self.join(out),
            Phase::Member | Phase::Leaving { .. } => {
                self.stabilize(out);
                self.fix_fingers(out);
                self.resend_writes(out);
                self.repeat_stage(out);
                self.release_intervals(out);
                self.count_members(out);
                if let Phase::Leaving { has_announced, .. } = &mut self.phase {
                    *has_announced = false;
                }
            }
        }
        // Jitter, so that nodes do not synchronise.
        let period = self.config.stabilize_interval.mul_f64(self.random.random_range(0.9..1.1));
        out.arm(Timer::Stabilize, period);
    }
}

impl Protocol for Chord {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Record;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        match input {
            Input::Start | Input::Timeout(Timer::Stabilize) => self.tick(out),
            Input::Message(_, message) => self.on_message(message, out),
            Input::Unreachable(node) => self.on_unreachable(node.into(), out),
            Input::Transferring(node) => self.on_transferring(node.into(), out),
            Input::Timeout(Timer::Rpc(request_id)) => self.on_timeout(request_id, out),
            Input::Timeout(Timer::Deadline(request_id)) => self.on_deadline(request_id, out),
            Input::Timeout(Timer::Retry(lookup)) => self.start_attempt(lookup, out),
            Input::Request(request) => self.on_request(request, out),
        }
        self.maintain_term(out);
        self.notify_if_ready(out);
        self.hand_over(out);
    }

    fn view(&self) -> View {
        let own = self.own_interval();
        let keys = own.map_or(0, |own| self.store.values(own));
        let awaited =
            self.awaited_voters().into_iter().map(|voter| voter.peer).collect::<BTreeSet<_>>();
        View {
            node: self.config.me.clone(),
            incarnation: self.voter.incarnation,
            stabilize_ms: self.config.stabilize_interval.as_millis(),
            bits: self.config.bits,
            phase: match self.phase {
                Phase::Joining(_) => "joining",
                Phase::Member => "member",
                Phase::Leaving { .. } => "leaving",
                Phase::Left => "left",
            },
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            fingers: self.fingers.runs(),
            ready: self.ready(),
            term: self.leased_term().map_or(0, |term| term.proposal.term),
            group: self.leased_term().map(|term| term.group.voters.clone()).unwrap_or_default(),
            group_size: self.config.group_size(),
            awaited: awaited.into_iter().collect(),
            damaged: self.damaged.clone(),
            keys,
            replica_keys: self.store.all_values() - keys,
            bytes: self.store.bytes(),
            bytes_limit: self.config.bytes_limit,
            pending_writes: self.writes.len(),
            lookups: self.lookups.len(),
            member_count: self.member_count.total,
            on_ring: self.member_count.on_ring,
            suspected: self.detector.suspected().cloned().collect(),
            totals: self.totals,
        }
    }
}
