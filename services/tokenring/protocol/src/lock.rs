//! The robust lock. In Le Lann's ring, one crash or one lost message blocks all clients forever.
//!
//! The basic idea is the same: the node that holds the token may grant the lock to a client. A
//! token that seems lost is regenerated, but no node can tell a lost token from one that is behind
//! a partition. So a token is valid only under a lease from a majority, and only a majority can
//! create the next token. Each new token begins a *round*.
//!
//! | file | the failure that it prevents | lesson |
//! |---|---|---|
//! | `lock/token.rs` | a message with the token is lost or duplicated | `regeneration` |
//! | `lock/election.rs` | the token dies with its holder | `regeneration` |
//! | `lock/skipping.rs` | the token is sent to a dead node on every lap | `skipping` |
//! | `lock/slow_nodes.rs` | every client waits for one node's slow links | |
//! | `lock/unreliable_nodes.rs` | the idle token gets stuck at a half-working node | |
//! | `lock/lease.rs` | each side of a partition has a token | `majority` |
//! | `lock/clients.rs` | a client is still working when the token is replaced | `leases` |
//! | `fencing.rs` | a paused client writes after its lease | `fencing` |
//! | `lock/requests.rs` | a client waits a lap for a free lock | `requests` |
//! | `lock/recovery.rs` | a node that has lost its disk votes twice | |
//! | `lock/membership.rs` | old and new members form two majorities | |
//!
//! # Guarantees
//!
//! - **At most one client holds the lock**, despite crashes, pauses, partitions, joins and leaves.
//! - **Fencing tokens grow in real time.**
//! - A majority that can communicate grants the lock, and no client starves.
//!
//! # Limits
//!
//! - The rates of any two clocks must differ by at most 3 %.
//! - A client holds the lock until its [`Grant`](crate::Grant) ends. A paused client may notice the
//!   end too late, so the protected resource must check the fencing token.
//! - A majority of the members, and a majority of the initial members, must keep their disks.

mod clients;
mod election;
mod lease;
mod membership;
mod recovery;
mod requests;
mod skipping;
mod slow_nodes;
mod token;
mod unreliable_nodes;
mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Input, LinkReport, NodeId, Outbox, RequestId};

use self::clients::Waiter;
use self::election::Election;
pub use self::lease::shorten_for_drift;
use self::lease::{Lease, Promise, Readiness};
use self::membership::Changes;
use self::recovery::Recovery;
use self::token::TokenState;
use self::unreliable_nodes::Lapses;
use crate::{
    Ack, Config, Error, FencingToken, Incarnation, Membership, Message, Record, Request, Ring,
    Stamp, Timer, Token, TokenRing,
};

/// Returns the smallest number of nodes that is more than half of `members`.
pub fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// A node of the robust lock.
#[derive(Debug)]
pub struct RobustLock {
    config: Config,
    incarnation: Incarnation,
    now: Duration,
    /// The last round that this node has voted for or acknowledged. It is persisted. `None` while
    /// the disk is empty: the node then serves clients, but doesn't count toward a majority.
    round: Option<u64>,
    /// The newest membership that this node knows. It is persisted with the round.
    membership: Membership,
    /// The initial members and the added ones.
    ring: Ring,
    changes: Changes,
    /// The highest round that any node is known to have.
    newest_round: u64,
    /// The highest fencing token that this node has seen since its start.
    highest: FencingToken,
    /// The last known holder of the token.
    holder: Option<NodeId>,
    token: Option<TokenState>,
    /// The token that this node has passed on, until its arrival is certain.
    passed: Option<(NodeId, Token)>,
    promise: Promise,
    lease: Lease,
    readiness: Readiness,
    /// Until when clients may wait here without a new lease.
    ready_until: Duration,
    election: Option<Election>,
    /// The number of elections that this node has started since it last heard of a token.
    attempts: u32,
    recovery: Recovery,
    /// Each peer's last acknowledgment, and when it arrived.
    acknowledged: BTreeMap<NodeId, (Ack, Duration)>,
    /// Nodes that the token skips, because they are slow or do not respond.
    suspected: BTreeSet<NodeId>,
    lapses: BTreeMap<NodeId, Lapses>,
    /// What the host has measured on this node's links.
    links: LinkReport,
    waiters: VecDeque<Waiter>,
    is_leaving: bool,
    /// The request to leave, until the token is passed on.
    leave_request: Option<RequestId>,
    locks: u64,
    revoked: u64,
}

impl RobustLock {
    pub(crate) fn new(config: Config, records: &[Record], seed: u64) -> Self {
        let round = records.last().map(|record| record.round);
        Self {
            incarnation: Incarnation(seed),
            now: Duration::ZERO,
            round,
            membership: records.last().map(|record| record.membership.clone()).unwrap_or_default(),
            ring: config.initial.clone(),
            changes: Changes::default(),
            newest_round: round.unwrap_or(0),
            highest: FencingToken::default(),
            holder: None,
            token: None,
            passed: None,
            promise: Promise::default(),
            lease: Lease::default(),
            readiness: Readiness::Starting,
            ready_until: Duration::ZERO,
            election: None,
            attempts: 0,
            recovery: Recovery::default(),
            acknowledged: BTreeMap::new(),
            suspected: BTreeSet::new(),
            lapses: BTreeMap::new(),
            links: LinkReport::default(),
            waiters: VecDeque::new(),
            is_leaving: false,
            leave_request: None,
            locks: 0,
            revoked: 0,
            config,
        }
    }

    fn me(&self) -> NodeId {
        self.config.me
    }

    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.ring.keys().copied().collect()
    }

    /// The number of members that it takes to create a token and give it a lease.
    fn quorum(&self, ring: &Ring) -> usize {
        self.config.quorum.unwrap_or(majority(ring.len()))
    }

    /// The other nodes in the order of the ring, beginning after `node`.
    fn successors(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let before = self.ring.range(..node);
        let after = self.ring.range(node..);
        after.chain(before).map(|(id, _)| *id).filter(move |id| *id != node)
    }

    fn send_to_others(&self, message: &Message, out: &mut Outbox<TokenRing>) {
        self.successors(self.me()).for_each(|id| out.send(id, message.clone()));
    }

    fn stamp(&self) -> Stamp {
        Stamp { incarnation: self.incarnation, at_us: self.now.as_micros() as u64 }
    }

    /// Returns when a request was sent, unless an earlier incarnation sent it.
    fn sent_at(&self, stamp: Stamp) -> Option<Duration> {
        (stamp.incarnation == self.incarnation).then(|| Duration::from_micros(stamp.at_us))
    }

    /// Persists a higher round. From then on, this node acknowledges no lower one.
    fn enter_round(&mut self, round: u64, out: &mut Outbox<TokenRing>) {
        if self.round < Some(round) {
            self.round = Some(round);
            self.newest_round = self.newest_round.max(round);
            self.persist(out);
        }
    }

    /// An empty disk stays empty until the node has recovered.
    fn persist(&self, out: &mut Outbox<TokenRing>) {
        if let Some(round) = self.round {
            out.persist(Record { round, membership: self.membership.clone() });
        }
    }

    /// Starts the timers, and the recovery if the disk is empty.
    fn on_start(&mut self, out: &mut Outbox<TokenRing>) {
        let Config { heartbeat, token_timeout, .. } = self.config;
        self.apply_membership(out);
        // Promises are not persisted, so the node assumes that it gave one just before it stopped.
        self.promise = Promise { round: None, until: self.now + token_timeout };
        self.arm_token_timeout(token_timeout, out);
        self.ready_until = self.now + token_timeout + 6 * heartbeat;
        out.arm(Timer::NoMajority, self.ready_until - self.now);
        self.start_recovery(out);
        self.request_change(out);
    }

    /// Handles a message. Any message but `Leave` shows that its sender responds again.
    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Outbox<TokenRing>) {
        self.changes.heard_at.entry(from).and_modify(|at| *at = self.now);
        if !matches!(message, Message::Leave) && !self.links.slow.contains(&from) {
            self.clear_suspicion(from, out);
        }
        match message {
            Message::Token(token) => self.on_token(token, out),
            Message::Relay(to, token) => out.send(to, Message::Token(token)),
            Message::TokenRequest(request) => self.on_token_request(request, out),
            Message::Taken => self.reject_waiters(Error::Taken, |lock| lock.is_try, out),
            Message::Announce(announce) => self.on_announce(from, announce, out),
            Message::LeaseRequest(request) => self.acknowledge(from, request, out),
            Message::Ack(ack) => self.on_ack(from, ack, out),
            Message::VoteRequest(request) => self.on_vote_request(from, request, out),
            Message::Vote(vote) => self.on_vote(from, vote, out),
            Message::Probe(probe) => self.on_probe(from, probe, out),
            Message::ProbeResponse(response) => self.on_probe_response(from, response, out),
            Message::Admit(admit) => self.on_admit(admit, out),
            Message::ChangeRequest(request) => self.on_change_request(from, request, out),
            Message::Membership(membership) => self.on_membership(membership, out),
            Message::Removed(stamp) => self.on_removed(stamp, out),
            Message::Leave => self.suspect(from, out),
            // The handshake rejects nodes that run Le Lann's ring.
            Message::PlainToken(_) => (),
        }
    }

    fn on_request(&mut self, request: Request, out: &mut Outbox<TokenRing>) {
        match request {
            Request::Lock(request_id, lock) => self.lock(request_id, lock, out),
            Request::Cancel(request_id) => self.cancel(request_id, out),
            Request::Renew(request_id, fencing_token) => self.renew(request_id, fencing_token, out),
            Request::Unlock(request_id, fencing_token) => {
                self.unlock(request_id, fencing_token, out);
            }
            Request::Start(request_id) => self.start(request_id, out),
            Request::Leave(request_id) => self.leave(request_id, out),
        }
    }

    /// Excuses the peers' silence during the time that this node was suspended. Its lease is not
    /// extended, so it cannot use the token until a majority has confirmed it again.
    pub(crate) fn discount_suspension(&mut self, duration: Duration) {
        self.ready_until += duration;
        for heard_at in self.changes.heard_at.values_mut() {
            *heard_at += duration;
        }
        if let Some(state) = &mut self.token {
            state.received_at += duration;
        }
    }

    pub(crate) fn step(
        &mut self,
        now: Duration,
        input: Input<TokenRing>,
        out: &mut Outbox<TokenRing>,
    ) {
        self.now = now;
        match input {
            Input::Start => self.on_start(out),
            Input::Message(from, message) => self.on_message(from, message, out),
            Input::Unreachable(peer) => self.suspect(peer, out),
            // The ring has no long messages.
            Input::Transferring(_) | Input::Synced(_) => (),
            Input::Timeout(Timer::Idle) => (),
            Input::Timeout(Timer::Heartbeat) => self.on_heartbeat(out),
            Input::Timeout(Timer::Lock) => self.expire_lock(out),
            Input::Timeout(Timer::TokenLost) => self.on_token_lost(out),
            Input::Timeout(Timer::NoMajority) => self.on_no_majority(out),
            Input::Timeout(Timer::Probe) => self.probe(out),
            Input::Timeout(Timer::Membership) => self.request_change(out),
            Input::Request(request) => self.on_request(request, out),
        }
        self.step_aside_if_slow(out);
    }
}
