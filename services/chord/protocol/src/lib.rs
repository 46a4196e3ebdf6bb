//! Chord as a pure state machine: the ring of nodes, the lookups, and the replicated keys.
//!
//! The ring is that of Stoica, Morris, Liben-Nowell, Karger, Kaashoek, Dabek and Balakrishnan,
//! "Chord: A Scalable Peer-to-Peer Lookup Protocol for Internet Applications" (2003). Its
//! maintenance follows Zave, "Reasoning about Identifier Spaces: How to Make Chord Correct" (2017).
//! Replication follows Cates, "Robust and Efficient Data Management for a Distributed Hash Table"
//! (2003).
//!
//! | file | what it contains |
//! |---|---|
//! | [`vocabulary`](self) | the types of messages, requests and notices |
//! | `circle` | identifiers, distances and intervals |
//! | `joining` | how a node joins and leaves |
//! | `ring` | predecessor and successors: stabilise and rectify, merging of separate rings |
//! | `suspicion` | failure detection |
//! | `fingers` | the finger table |
//! | `lookup` | iterative and recursive lookups |
//! | `keeping` | operations at the responsible node: find, save, remove, replicate |
//! | `repair` | anti-entropy: finds and repairs differences between two nodes |
//! | `store` | the items of a node, and their fingerprints |
//! | `member_count` | counts the members by a message that goes once round the ring |
//! | `audit` | checks whether members agree with each other: Zave's invariant |
//!
//! # Guarantees
//!
//! - The ring repairs itself while fewer than r successive nodes fail at once: there is one ordered
//!   ring, and every member is on it or leads to it (Zave's invariant).
//! - An acknowledged save or remove is on r nodes, or on all nodes if there are fewer. It survives
//!   while fewer than r successive nodes fail before the ring has repaired itself and copied their
//!   keys again.
//! - A key holds the value that was saved last. A save does not replace an existing value unless it
//!   is an overwrite. Retries of a save have no further effect.
//! - A node answers for its interval only after its successor has accepted it as predecessor and
//!   all replicas have been compared. A node that was suspended repeats both steps.
//! - The parts of a partitioned ring merge again, because each part remembers nodes of the other.
//!
//! # Limits
//!
//! Nothing is on disk, so keys are lost if all r replicas fail at once. A node that stores twice
//! its limit rejects further copies, so those keys have one replica fewer. During a partition, or
//! when a live node is suspected, two nodes may answer for the same key. If both accept a value,
//! one of the two wins on all nodes. A removed key may return if a replica was unreachable for
//! longer than `Config::remembers`. Nodes trust each other: a malicious node can corrupt the ring,
//! so the service must check identities.

mod audit;
mod circle;
mod fingers;
mod joining;
mod keeping;
mod lookup;
mod member_count;
mod repair;
mod ring;
mod store;
mod suspicion;
mod view;
mod vocabulary;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{Input, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

pub use self::audit::{Audit, Member};
pub use self::circle::{Circle, Id, Interval};
use self::fingers::Fingers;
use self::joining::Joining;
use self::keeping::{RecentWrites, Write};
use self::lookup::{Goal, Lookup};
use self::repair::{Repair, RepairKind};
use self::store::Store;
use self::suspicion::Suspicion;
pub use self::view::{Totals, View};
pub use self::vocabulary::{
    Action, Answer, Body, Content, Decline, Description, Event, Fingerprint, Hop, Item, Joined,
    Key, Listing, MemberCount, Message, Mode, Notification, Operation, Outcome, Page, Peer,
    Performed, Question, Reason, Record, Refusal, Request, Route, Stamp, Timer, Value, WriteId,
};

/// The longest key, in bytes.
pub const KEY_LIMIT: usize = 4 << 10;
/// The longest value, in bytes.
pub const VALUE_LIMIT: usize = 1 << 20;
/// The most nodes on the path of a lookup.
pub const HOPS_LIMIT: usize = 128;
/// The most nodes that a lookup may exclude.
pub const AVOID_LIMIT: usize = 32;
/// The most successors that a node keeps.
pub const REPLICAS_LIMIT: usize = 16;
/// The most bytes of items in one message, unless one item alone is longer.
pub const ITEMS_BYTES: usize = 1 << 20;
/// The most stamps or keys in one page.
pub const PAGE_STAMPS: usize = 512;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's own id and address.
    pub me: Peer,
    /// m: the number of bits of an id, 1 to 64.
    pub bits: u32,
    /// r: the number of successors, which also replicate the node's keys; 1 to [`REPLICAS_LIMIT`].
    pub replicas: usize,
    /// Time between two rounds of ring maintenance.
    pub stabilise: Duration,
    /// Timeout of a question to another node. A joining node waits longer if answers are late.
    pub patience: Duration,
    /// Successive timeouts after which a node counts as dead.
    pub strikes: u32,
    /// How long all contacts must be silent before the node starts a new ring; `None`: it never
    /// does. A node without contacts starts one at once.
    pub founds_after: Option<Duration>,
    /// Size of keys and values above which the node rejects saves.
    pub bytes_limit: u64,
    /// How long a removed key is remembered.
    pub remembers: Duration,
    /// The most concurrent lookups; further operations are refused.
    pub waiting_limit: usize,
}

impl Config {
    /// Timeouts for a local network, and limits for a small machine.
    pub fn of(me: Peer, bits: u32) -> Self {
        Self {
            me,
            bits,
            replicas: 3,
            stabilise: Duration::from_millis(500),
            patience: Duration::from_millis(500),
            strikes: 3,
            // Even a live contact may need six seconds to accept the first link.
            founds_after: Some(Duration::from_secs(8)),
            bytes_limit: 256 << 20,
            remembers: Duration::from_secs(600),
            waiting_limit: 4096,
        }
    }
}

#[derive(Debug)]
enum Phase {
    /// Looking for its successor.
    Joining(Joining),
    /// On the ring, or leading to it.
    Member,
    /// Handing over its keys. These neighbours have not yet acknowledged that it leaves.
    Leaving(BTreeSet<Peer>),
    /// No longer part of the ring.
    Left,
}

#[derive(Debug)]
struct PendingQuestion {
    peer: Peer,
    purpose: Purpose,
    since: Duration,
}

/// What the answer to a question is for.
#[derive(Clone, Debug)]
enum Purpose {
    /// Tells the successor about this node, and asks for the successor's predecessor.
    Notify,
    /// Becomes the first successor if it is a member.
    Candidate,
    /// Checks whether the node is alive.
    Ping,
    /// Looks for a lost part of the ring.
    Probe,
    /// Becomes the successor when this node joins.
    Join,
    /// Acknowledges that this node leaves.
    Leave,
    /// Belongs to the lookup with this ticket.
    Lookup(RequestId),
    /// Replicates this write.
    Copy((Id, Key), Stamp),
    /// Compares and repairs keys.
    Repair(RepairKind),
}

/// A node of the ring.
#[derive(Debug)]
pub struct Chord {
    config: Config,
    circle: Circle,
    random: StdRng,
    now: Duration,
    phase: Phase,
    wants_to_leave: bool,
    predecessor: Option<Peer>,
    /// The predecessor if the current one turns out to be dead.
    next_predecessor: Option<Peer>,
    /// At most r, in ring order; empty when the node is alone.
    successors: Vec<Peer>,
    fingers: Fingers,
    suspicion: Suspicion,
    contacts: Vec<Peer>,
    /// The last ticket. The first one is random, so that a restarted node does not reuse tickets.
    last_ticket: u64,
    pending: BTreeMap<RequestId, PendingQuestion>,
    lookups: BTreeMap<RequestId, Lookup>,
    /// From the tickets of local callers to those of their lookups.
    callers: BTreeMap<RequestId, RequestId>,
    store: Store,
    /// Saves and removes that wait for their replicas.
    writes: BTreeMap<(Id, Key), Write>,
    recent_writes: RecentWrites,
    repairs: BTreeMap<(Id, RepairKind), Repair>,
    /// The nodes that replicate to this one: their interval, and when they last compared it.
    primaries: BTreeMap<Id, (Interval, Duration)>,
    /// The successor that has accepted this node as its predecessor.
    accepted_by: Option<Id>,
    /// The successors whose copies have been compared since this node's interval last grew.
    synced: BTreeSet<Id>,
    /// The interval for which this node answers requests.
    ready: Option<Interval>,
    /// Successors without room.
    full: BTreeSet<Id>,
    member_count: member_count::State,
    /// Number and time of the maintenance rounds.
    ticks: u64,
    last_tick: Duration,
    totals: Totals,
}

impl Chord {
    /// A node that joins through one of these contacts, or starts a ring if there are none.
    ///
    /// # Panics
    ///
    /// If the id is outside the circle, or the number of replicas is out of range.
    pub fn new(config: Config, contacts: Vec<Peer>, mut random: StdRng) -> Self {
        let circle = Circle::new(config.bits);
        assert!(circle.contains(config.me.id), "node {} is outside its circle", config.me.id);
        assert!((1..=REPLICAS_LIMIT).contains(&config.replicas), "1 to {REPLICAS_LIMIT} copies");
        let contacts = contacts.into_iter().filter(|peer| peer.id != config.me.id).collect();
        let last_ticket = random.random();
        Self {
            circle,
            now: Duration::ZERO,
            phase: Phase::Joining(Joining::default()),
            wants_to_leave: false,
            predecessor: None,
            next_predecessor: None,
            successors: Vec::new(),
            fingers: Fingers::new(circle, config.me.clone()),
            suspicion: Suspicion::default(),
            contacts,
            last_ticket,
            pending: BTreeMap::new(),
            lookups: BTreeMap::new(),
            callers: BTreeMap::new(),
            store: Store::new(circle),
            writes: BTreeMap::new(),
            recent_writes: RecentWrites::default(),
            repairs: BTreeMap::new(),
            primaries: BTreeMap::new(),
            accepted_by: None,
            synced: BTreeSet::new(),
            ready: None,
            full: BTreeSet::new(),
            member_count: member_count::State::default(),
            ticks: 0,
            last_tick: Duration::ZERO,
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
        matches!(self.phase, Phase::Leaving(_) | Phase::Left)
    }

    /// The interval for which the node answers requests, if it is ready.
    pub fn ready(&self) -> Option<Interval> {
        self.ready
    }

    /// The value of a key in this node's store, as an owner or as a replica.
    pub fn value(&self, id: Id, key: &Key) -> Option<&Value> {
        self.store.get(id, key)?.1
    }

    /// The first successor; the node itself when it is alone.
    fn successor(&self) -> &Peer {
        self.successors.first().unwrap_or(&self.config.me)
    }

    /// The interval for which the node is responsible, if its predecessor is known.
    fn own_interval(&self) -> Option<Interval> {
        match (&self.predecessor, self.successors.is_empty()) {
            (Some(predecessor), _) => Some(Interval::new(predecessor.id, self.config.me.id)),
            (None, true) => Some(Interval::new(self.config.me.id, self.config.me.id)),
            (None, false) => None,
        }
    }

    fn request_id(&mut self) -> RequestId {
        self.last_ticket = self.last_ticket.wrapping_add(1);
        RequestId(self.last_ticket)
    }

    fn send(&self, to: &Peer, body: Body, out: &mut Outbox<Self>) {
        let message = Message { from: self.config.me.clone(), to: to.clone(), body };
        out.send(to.node(), message);
    }

    /// Asks another node. `on_answer` or `on_no_answer` handles the result.
    fn ask(&mut self, peer: &Peer, question: Question, purpose: Purpose, out: &mut Outbox<Self>) {
        let request_id = self.await_answer(peer, purpose, out);
        self.send(peer, Body::Question { request_id, question }, out);
    }

    /// Registers a question and arms its timeout.
    fn await_answer(&mut self, peer: &Peer, purpose: Purpose, out: &mut Outbox<Self>) -> RequestId {
        let request_id = self.request_id();
        self.pending
            .insert(request_id, PendingQuestion { peer: peer.clone(), purpose, since: self.now });
        out.arm(Timer::Patience(request_id), self.patience());
        request_id
    }

    fn answer(&self, to: &Peer, request_id: RequestId, answer: Answer, out: &mut Outbox<Self>) {
        self.send(to, Body::Answer { request_id, answer }, out);
    }

    fn emit(event: Event, out: &mut Outbox<Self>) {
        out.notify(Notification::Event(event));
    }

    fn describe(&self) -> Description {
        Description {
            member: self.is_member(),
            leaving: self.is_leaving(),
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            room: self.store.bytes() < self.config.bytes_limit,
        }
    }

    fn on_message(&mut self, message: Message, out: &mut Outbox<Self>) {
        let Message { from, to, body } = message;
        if to != self.config.me || from.id == self.config.me.id || matches!(self.phase, Phase::Left)
        {
            return self.totals.ignored += 1;
        }
        self.mark_alive(&from, out);
        match body {
            Body::Question { request_id, question } => {
                self.on_question(&from, request_id, question, out)
            }
            Body::Answer { request_id, answer } => self.on_answer(&from, request_id, answer, out),
            Body::Route(route) => self.on_route(route, out),
            Body::Routed { request_id, outcome, path } => {
                self.on_routed(request_id, outcome, path, out)
            }
            Body::Count(count) => self.on_member_count(count, out),
        }
    }

    fn on_question(
        &mut self,
        from: &Peer,
        request_id: RequestId,
        question: Question,
        out: &mut Outbox<Self>,
    ) {
        let answer = match question {
            Question::Describe => Answer::Described(self.describe()),
            Question::Notify => {
                self.on_notify(from, out);
                Answer::Described(self.describe())
            }
            Question::TakeOver(successors) => {
                if self.is_leaving() {
                    self.skip_leaving(from, &successors, out);
                } else if self.predecessor.is_none() {
                    // The sender remains the predecessor until it has left.
                    self.on_notify(from, out);
                }
                Answer::Described(self.describe())
            }
            Question::Leave { predecessor, successors } => {
                self.on_leave(from, predecessor, successors, out);
                Answer::Described(self.describe())
            }
            Question::Step { id: place, avoid, .. } => {
                Answer::Stepped(self.next_hop(place, &avoid))
            }
            Question::Keep(items) => Answer::Kept(self.on_keep(items)),
            Question::Compare { interval, fingerprint } => {
                Answer::Compared(self.on_compare(from, interval, fingerprint))
            }
            Question::Reconcile(page) => self.on_reconcile(from, &page),
            Question::Perform { write, operation } => {
                let caller = keeping::Caller::Peer(from.clone(), request_id);
                return self.serve(caller, write, operation, out);
            }
        };
        self.answer(from, request_id, answer, out);
    }

    fn on_answer(
        &mut self,
        from: &Peer,
        request_id: RequestId,
        answer: Answer,
        out: &mut Outbox<Self>,
    ) {
        let fits =
            |asked: &PendingQuestion| asked.peer == *from && self.is_valid_answer(asked, &answer);
        if !self.pending.get(&request_id).is_some_and(fits) {
            // Late, repeated, or of the wrong kind. The timeout treats the last as unanswered.
            self.on_late_answer(&answer);
            return self.totals.ignored += 1;
        }
        let Some(PendingQuestion { purpose, since, .. }) = self.pending.remove(&request_id) else {
            return;
        };
        out.disarm(Timer::Patience(request_id));
        match (purpose, answer) {
            (Purpose::Lookup(lookup), Answer::Stepped(next)) => {
                self.on_stepped(lookup, from, self.now.saturating_sub(since), next, out);
            }
            (Purpose::Lookup(lookup), Answer::Performed(outcome)) => {
                self.on_performed(lookup, self.now.saturating_sub(since), outcome, out);
            }
            (Purpose::Copy(place, stamp), Answer::Kept(kept)) => {
                self.on_copied(from, place, stamp, kept, out);
            }
            (Purpose::Repair(kind), answer) => self.on_repair(from, kind, answer, out),
            (purpose, Answer::Described(description)) => {
                self.on_described(from, &purpose, description, out);
            }
            (
                _,
                Answer::Stepped(_)
                | Answer::Performed(_)
                | Answer::Kept(_)
                | Answer::Compared(_)
                | Answer::Reconciled { .. },
            ) => self.totals.ignored += 1,
        }
    }

    fn is_valid_answer(&self, asked: &PendingQuestion, answer: &Answer) -> bool {
        match (&asked.purpose, answer) {
            (Purpose::Lookup(_), Answer::Stepped(_)) => true,
            (Purpose::Lookup(request_id), Answer::Performed(_)) => self
                .lookups
                .get(request_id)
                .is_some_and(|lookup| matches!(lookup.goal, Goal::Perform(..))),
            (Purpose::Copy(..), answer) => matches!(answer, Answer::Kept(_)),
            (Purpose::Repair(_), answer) => {
                matches!(answer, Answer::Compared(_) | Answer::Reconciled { .. } | Answer::Kept(_))
            }
            (purpose, Answer::Described(_)) => !matches!(purpose, Purpose::Lookup(_)),
            (_, _) => false,
        }
    }

    fn on_described(
        &mut self,
        from: &Peer,
        purpose: &Purpose,
        description: Description,
        out: &mut Outbox<Self>,
    ) {
        if description.member {
            self.suspicion.remove_left(from.id);
        }
        match description.room {
            true => self.full.remove(&from.id),
            false => self.full.insert(from.id),
        };
        match purpose {
            Purpose::Notify => self.on_notified(from, description, out),
            Purpose::Candidate => self.on_candidate(from, description, out),
            Purpose::Probe => self.on_probed(from, &description, out),
            Purpose::Join => self.on_successor_described(from, description, out),
            // The successor began to leave after it had taken the keys.
            Purpose::Leave if description.leaving && self.successors.first() == Some(from) => {
                self.skip_leaving(from, &description.successors, out);
            }
            Purpose::Leave => self.on_leave_answer(from, true, out),
            Purpose::Ping => (),
            Purpose::Lookup(_) | Purpose::Copy(..) | Purpose::Repair(_) => self.totals.ignored += 1,
        }
    }

    /// The question timed out, or the link to the node broke.
    fn on_no_answer(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let Some(PendingQuestion { peer, purpose, .. }) = self.pending.remove(&request_id) else {
            return;
        };
        out.disarm(Timer::Patience(request_id));
        match purpose {
            Purpose::Lookup(lookup) => self.on_lookup_timeout(lookup, &peer, out),
            Purpose::Repair(kind) => self.abandon(&peer, kind, out),
            Purpose::Join => self.try_next_contact(),
            Purpose::Leave => self.on_leave_answer(&peer, false, out),
            Purpose::Notify
            | Purpose::Candidate
            | Purpose::Ping
            | Purpose::Probe
            | Purpose::Copy(..) => (),
        }
    }

    fn on_request(&mut self, request: Request, out: &mut Outbox<Self>) {
        match request {
            Request::Perform(request_id, operation, mode, budget) => {
                self.on_perform(request_id, operation, mode, budget, out);
            }
            Request::Forget(request_id) => self.forget(request_id, out),
            Request::Meet(peers) => self.set_contacts(peers),
            Request::Mistaken(peer) => self.on_mistaken(&peer, out),
            Request::Leave => self.leave(out),
        }
    }

    /// One round of maintenance. It also resends whatever a lost message left undone.
    fn tick(&mut self, out: &mut Outbox<Self>) {
        self.ticks += 1;
        self.last_tick = self.now;
        self.store.expire(self.now);
        self.suspicion.expire(self.now);
        match self.phase {
            Phase::Left => return,
            Phase::Joining(_) => self.join(out),
            Phase::Member | Phase::Leaving(_) => {
                self.stabilise(out);
                self.refresh_fingers(out);
                self.resend_writes(out);
                self.compare_replicas(out);
                self.count_members(out);
                if self.wants_to_leave {
                    self.leave(out);
                }
            }
        }
        // Jitter, so that nodes do not synchronise.
        let period = self.config.stabilise.mul_f64(self.random.random_range(0.9..1.1));
        out.arm(Timer::Stabilise, period);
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
        self.detect_suspension();
        match input {
            Input::Start | Input::Timeout(Timer::Stabilise) => self.tick(out),
            Input::Message(_, message) => self.on_message(message, out),
            Input::Unreachable(node) => self.on_unreachable(node.into(), out),
            Input::Timeout(Timer::Patience(request_id)) => self.on_timeout(request_id, out),
            Input::Timeout(Timer::Budget(request_id)) => self.expire(request_id, out),
            Input::Timeout(Timer::Again(lookup)) => self.start_attempt(lookup, out),
            Input::Request(request) => self.on_request(request, out),
        }
    }

    fn view(&self) -> View {
        let own = self.own_interval();
        let keys = own.map_or(0, |own| self.store.values(own));
        View {
            node: self.config.me.clone(),
            bits: self.config.bits,
            phase: match self.phase {
                Phase::Joining(_) => "joining",
                Phase::Member => "member",
                Phase::Leaving(_) => "leaving",
                Phase::Left => "left",
            },
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            fingers: self.fingers.runs(),
            ready: self.ready,
            keys,
            copies: self.store.all_values() - keys,
            bytes: self.store.bytes(),
            bytes_limit: self.config.bytes_limit,
            writing: self.writes.len(),
            lookups: self.lookups.len(),
            counted: self.member_count.counted,
            on_ring: self.member_count.on_ring,
            lost: self.suspicion.lost().cloned().collect(),
            totals: self.totals,
        }
    }
}
