//! A distributed lock by a token ring: the node that holds the token may grant the lock to a
//! client.
//!
//! The token circulates in a ring (Le Lann, *Distributed systems: towards a formal approach*,
//! 1977). While no client waits, it moves one hop per `heartbeat`. A node with waiting clients
//! requests the token, and the holder sends it directly (as in Suzuki and Kasami, *A distributed
//! mutual exclusion algorithm*, 1985).
//!
//! # Guarantees
//!
//! - **No two locks have the same fencing token**, despite crashes, pauses and partitions. Within a
//!   round, fencing tokens increase.
//! - No client starves: a node serves the clients that were waiting when the token arrived, and
//!   then passes the token to the next node that requested it.
//! - A lost token is regenerated without a quorum, and a lock whose lease expires is revoked.
//!
//! # Limit
//!
//! Two clients may believe that they hold the lock: a paused process does not know that its lock
//! was revoked, and each side of a partition has its own token. Their fencing tokens differ, so the
//! protected resource must reject a fencing token that is smaller than one it has seen.
//!
//! # Rounds
//!
//! Each new token begins a round (an epoch). A [`FencingToken`] contains the round and the node
//! that created the token. A node persists a round before it takes part in it. After a restart it
//! takes no part in earlier rounds, because it does not know which of their fencing tokens it has
//! used. The ring therefore begins a new round when such a node joins.

mod fencing;
mod messages;
mod view;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol, RequestId};

pub use self::fencing::{FencingToken, HOPS_PER_ROUND, MAX_NODE_ID};
pub use self::messages::{
    Announce, Error, Event, Join, Lock, Member, Message, Notification, Request, RevokeReason, Ring,
    Token, TokenRequest,
};
pub use self::view::{LockView, MemberView, View};

/// The maximum number of clients that wait at one node.
const MAX_WAITERS: usize = 1000;
/// The remaining lease of a lock whose client has disconnected.
const ABANDONED_LEASE: Duration = Duration::from_secs(1);
/// The offset between the token timeouts of two neighbours. A new token is first used after this
/// delay, so that a second token created at the same time is superseded before it is used.
const STAGGER: Duration = Duration::from_millis(50);

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node, which is in the ring.
    pub me: NodeId,
    /// The initial ring. Announcements of the token holder replace it.
    pub ring: Ring,
    /// How long an idle token stays at a node, and the interval between announcements.
    pub heartbeat: Duration,
    /// The token is considered lost after this time without an announcement.
    pub token_timeout: Duration,
    /// The token is considered lost when its holder has been unreachable for this time. The grace
    /// period lets the holder's clients notice the failure first.
    pub grace: Duration,
}

/// A node of the ring.
#[derive(Debug)]
pub struct TokenRing {
    config: Config,
    now: Duration,
    ring: Ring,
    /// The last round in which this node has taken part. It is persisted.
    round: u64,
    /// The value of `round` that was read from disk at the last start.
    recovered_round: u64,
    /// The highest fencing token that this node has seen.
    highest: FencingToken,
    /// The last known holder of the token; `None` after a start.
    holder: Option<NodeId>,
    /// The node to which this one passed the token, until a message from it arrives.
    passed_to: Option<NodeId>,
    /// The deadline after which the token is considered lost.
    token_deadline: Duration,
    /// Nodes that have started while this one knew of no token.
    started: BTreeSet<NodeId>,
    /// Nodes that are suspected to have failed, because this node cannot reach them.
    suspected: BTreeSet<NodeId>,
    /// Whether a node became suspected since the last announcement. Other nodes may believe that
    /// the suspected node holds the token.
    must_announce: bool,
    token: Option<TokenState>,
    waiters: VecDeque<(RequestId, Lock)>,
    is_leaving: bool,
    locks: u64,
    revoked: u64,
}

/// The state of the token while this node holds it.
#[derive(Debug)]
struct TokenState {
    /// Whether the token was just created, so that another node may have created one too.
    is_new: bool,
    requesters: BTreeSet<NodeId>,
    /// The time of the last announcement.
    announced_at: Duration,
    /// The number of local clients to serve before the token goes to another requester.
    grants_left: usize,
    lock: Option<Grant>,
}

/// A lock that a local client holds.
#[derive(Debug)]
struct Grant {
    fencing_token: FencingToken,
    lock: Lock,
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Announces the token, or passes it on.
    Heartbeat,
    /// The lease of the lock has expired.
    Lease,
    /// No announcement of the token arrived in time.
    TokenLost,
}

impl TokenRing {
    /// Creates a node. `records` are the rounds that it has persisted.
    pub fn new(config: Config, records: &[u64]) -> Self {
        let recovered_round = records.iter().copied().max().unwrap_or(0);
        Self {
            now: Duration::ZERO,
            ring: config.ring.clone(),
            config,
            round: recovered_round,
            recovered_round,
            highest: FencingToken::last(recovered_round),
            holder: None,
            passed_to: None,
            token_deadline: Duration::MAX,
            started: BTreeSet::new(),
            suspected: BTreeSet::new(),
            must_announce: false,
            token: None,
            waiters: VecDeque::new(),
            is_leaving: false,
            locks: 0,
            revoked: 0,
        }
    }

    fn me(&self) -> NodeId {
        self.config.me
    }

    /// The other nodes in the order of the ring, beginning after `node`.
    fn successors(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let (before, after) = (self.ring.range(..node), self.ring.range(node..));
        after.chain(before).map(|(id, _)| *id).filter(move |id| *id != node)
    }

    /// Whether the token can be passed to a node.
    fn is_reachable(&self, node: NodeId) -> bool {
        node != self.me() && self.ring.contains_key(&node) && !self.suspected.contains(&node)
    }

    fn join_message(&self) -> Message {
        let (node, member) = (self.me(), self.config.ring[&self.me()].clone());
        Message::Join(Join { node, member, recovered_round: self.recovered_round })
    }

    fn send_to_others(&self, message: &Message, out: &mut Outbox<Self>) {
        self.successors(self.me()).for_each(|id| out.send(id, message.clone()));
    }

    /// Returns this node's extra delay before it regenerates the token. The delay grows with the
    /// distance from the last holder, so that usually only the holder's successor regenerates it.
    fn stagger_delay(&self) -> Duration {
        let last = self.holder.or(self.ring.keys().next_back().copied()).unwrap_or(self.me());
        self.successors(last).take_while(|id| *id != self.me()).count() as u32 * STAGGER
    }

    /// Arms the timer after which the token is considered lost.
    fn arm_token_timeout(&mut self, timeout: Duration, out: &mut Outbox<Self>) {
        let timeout = timeout + self.stagger_delay();
        self.token_deadline = self.now + timeout;
        out.arm(Timer::TokenLost, timeout);
    }

    /// Waits for the token after a start. No token exists if all nodes have started and none knows
    /// one.
    fn await_first_token(&mut self, out: &mut Outbox<Self>) {
        if self.successors(self.me()).all(|id| self.started.contains(&id)) {
            self.arm_token_timeout(Duration::ZERO, out);
        } else if self.token_deadline == Duration::MAX {
            self.arm_token_timeout(self.config.token_timeout, out);
        }
    }

    /// Shortens the token timeout, because the holder is unreachable or has restarted.
    fn suspect_token_lost(&mut self, out: &mut Outbox<Self>) {
        // Repeated failure reports must not postpone the timeout.
        let is_sooner = self.now + self.config.grace + self.stagger_delay() < self.token_deadline;
        if self.token.is_none() && is_sooner {
            self.arm_token_timeout(self.config.grace, out);
        }
    }

    /// Creates the first token, or regenerates a lost one.
    fn create_token(&mut self, out: &mut Outbox<Self>) {
        self.suspected.extend(self.passed_to.take());
        self.must_announce = true;
        let fencing_token = self.new_round(0);
        out.notify(Notification::Event(Event::Created(fencing_token)));
        self.accept_token(
            Token { fencing_token, requesters: BTreeSet::new(), since_announce_ms: 0 },
            true,
            out,
        );
        out.arm(Timer::Heartbeat, STAGGER);
    }

    /// Returns the first fencing token of a round that follows `round` and all known rounds.
    fn new_round(&self, round: u64) -> FencingToken {
        FencingToken::first(self.highest.round().max(self.round).max(round) + 1, self.me())
    }

    /// Accepts the token, unless it is a duplicate or superseded.
    fn on_token(&mut self, token: Token, out: &mut Outbox<Self>) {
        let is_expected = self.highest == token.fencing_token && self.token.is_none();
        if is_expected || self.highest < token.fencing_token {
            self.accept_token(token, false, out);
        }
    }

    fn accept_token(&mut self, token: Token, is_new: bool, out: &mut Outbox<Self>) {
        self.drop_token(RevokeReason::Superseded, out);
        let Token { fencing_token, requesters, since_announce_ms } = token;
        (self.highest, self.holder) = (fencing_token, Some(self.me()));
        (self.passed_to, self.token_deadline) = (None, Duration::MAX);
        self.started.clear();
        out.disarm(Timer::TokenLost);
        let since_announce = Duration::from_millis(since_announce_ms).min(self.config.heartbeat);
        let announced_at = self.now.saturating_sub(since_announce);
        let grants_left = self.waiters.len();
        self.token = Some(TokenState { is_new, requesters, announced_at, grants_left, lock: None });
        if since_announce < self.config.heartbeat && !self.must_announce {
            out.arm(Timer::Heartbeat, self.config.heartbeat - since_announce);
        } else {
            out.notify(Notification::Event(Event::Received(fencing_token)));
            self.send_announce(out);
        }
        self.serve(out);
        if self.is_leaving {
            self.on_heartbeat(out);
        }
    }

    /// Removes the token, and revokes the lock if a client holds it.
    fn drop_token(&mut self, reason: RevokeReason, out: &mut Outbox<Self>) -> Option<TokenState> {
        self.revoke(reason, out);
        out.disarm(Timer::Heartbeat);
        self.token.take()
    }

    fn revoke(&mut self, reason: RevokeReason, out: &mut Outbox<Self>) {
        if let Some(Grant { fencing_token, .. }) =
            self.token.as_mut().and_then(|state| state.lock.take())
        {
            self.revoked += 1;
            out.disarm(Timer::Lease);
            out.notify(Notification::Revoked(fencing_token, reason));
        }
    }

    /// Returns an announcement of what this node knows about the token.
    fn announcement(&self) -> Message {
        Message::Announce(Announce {
            fencing_token: self.highest,
            holder: self.holder.unwrap_or(self.me()),
            is_locked: self.token.as_ref().is_some_and(|state| state.lock.is_some()),
            ring: self.ring.clone(),
            suspected: self.suspected.clone(),
        })
    }

    /// Announces to all nodes, including suspected ones, that this node holds the token.
    fn send_announce(&mut self, out: &mut Outbox<Self>) {
        let Some(state) = &mut self.token else { return };
        state.announced_at = self.now;
        self.must_announce = false;
        self.send_to_others(&self.announcement(), out);
        out.arm(Timer::Heartbeat, self.config.heartbeat);
    }

    /// Grants the lock to the next client, or passes the token to the next requester.
    fn serve(&mut self, out: &mut Outbox<Self>) {
        let is_free = |state: &&TokenState| state.lock.is_none() && !state.is_new;
        let Some(state) = self.token.as_ref().filter(is_free) else { return };
        let has_requested = |id: &NodeId| state.requesters.contains(id) && self.is_reachable(*id);
        let next = self.successors(self.me()).find(has_requested);
        match next {
            Some(next) if state.grants_left == 0 || self.waiters.is_empty() => self.pass(next, out),
            Some(_) | None => self.grant_next(out),
        }
    }

    fn grant_next(&mut self, out: &mut Outbox<Self>) {
        let Some((request_id, lock)) = self.waiters.pop_front() else { return };
        let fencing_token = self.next_fencing_token(out);
        let Some(state) = &mut self.token else { return };
        out.arm(Timer::Lease, lock.lease);
        state.grants_left = state.grants_left.saturating_sub(1);
        state.lock = Some(Grant { fencing_token, lock });
        self.locks += 1;
        out.notify(Notification::Response(request_id, Ok(fencing_token)));
        self.reject_waiters(Error::Taken, |lock| lock.is_try, out);
    }

    /// Increments the fencing token while this node is the holder. The round is persisted before
    /// the fencing token is used.
    fn next_fencing_token(&mut self, out: &mut Outbox<Self>) -> FencingToken {
        self.highest = self.highest.next().unwrap_or_else(|| self.new_round(0));
        if self.round < self.highest.round() {
            self.round = self.highest.round();
            out.persist(self.round);
        }
        self.highest
    }

    fn pass(&mut self, to: NodeId, out: &mut Outbox<Self>) {
        let fencing_token = self.next_fencing_token(out);
        let Some(state) = self.drop_token(RevokeReason::Stopping, out) else { return };
        let mut requesters = state.requesters;
        requesters.remove(&to);
        if !self.waiters.is_empty() {
            requesters.insert(self.me());
        }
        let since_announce_ms = (self.now - state.announced_at).as_millis() as u64;
        out.send(to, Message::Token(Token { fencing_token, requesters, since_announce_ms }));
        (self.holder, self.passed_to) = (Some(to), Some(to));
        self.arm_token_timeout(self.config.token_timeout, out);
    }

    /// Passes an idle token to the successor, or announces a busy one.
    fn on_heartbeat(&mut self, out: &mut Outbox<Self>) {
        if let Some(state) = &mut self.token
            && std::mem::take(&mut state.is_new)
        {
            out.arm(Timer::Heartbeat, self.config.heartbeat);
            return self.serve(out);
        }
        let is_idle = self.token.as_ref().is_some_and(|state| state.lock.is_none());
        let next = self.successors(self.me()).find(|id| self.is_reachable(*id));
        match next {
            Some(next) if is_idle => self.pass(next, out),
            Some(_) | None => self.send_announce(out),
        }
    }

    /// Handles another node's announcement of the token holder.
    fn on_announce(&mut self, from: NodeId, announce: Announce, out: &mut Outbox<Self>) {
        if announce.fencing_token < self.highest {
            return match self.holder {
                // The sender's token is superseded.
                Some(_) => out.send(from, self.announcement()),
                // This node held the token before it restarted.
                None if announce.holder == self.me() => self.suspect_token_lost(out),
                // This node needs a new round.
                None => {
                    out.send(announce.holder, self.join_message());
                    self.arm_token_timeout(self.config.token_timeout, out);
                }
            };
        }
        if self.highest.round() < announce.fencing_token.round() {
            self.suspected.extend(self.passed_to.take());
        }
        if self.highest < announce.fencing_token {
            self.drop_token(RevokeReason::Superseded, out);
        }
        (self.highest, self.holder) = (announce.fencing_token, Some(announce.holder));
        if self.token.is_some() {
            return;
        }
        self.started.clear();
        self.arm_token_timeout(self.config.token_timeout, out);
        let is_known =
            announce.ring.contains_key(&self.me()) && !announce.suspected.contains(&self.me());
        if !is_known && !self.is_leaving {
            out.send(from, self.join_message());
        }
        if self.ring != announce.ring {
            self.ring = announce.ring;
            self.ring.entry(self.me()).or_insert_with(|| self.config.ring[&self.config.me].clone());
            out.notify(Notification::Ring(self.ring.clone()));
        }
        if announce.is_locked {
            self.reject_waiters(Error::Taken, |lock| lock.is_try, out);
        }
        self.request_token(out);
    }

    /// Requests the token if clients are waiting.
    fn request_token(&self, out: &mut Outbox<Self>) {
        if let Some(holder) = self.holder.filter(|id| *id != self.me())
            && !self.waiters.is_empty()
        {
            let is_try = self.waiters.iter().any(|(_, lock)| lock.is_try);
            let hops = self.ring.len().min(u8::MAX.into()) as u8;
            out.send(holder, Message::TokenRequest(TokenRequest { node: self.me(), hops, is_try }));
        }
    }

    /// Records a request for the token, or forwards it to the holder.
    fn on_token_request(&mut self, request: TokenRequest, out: &mut Outbox<Self>) {
        let TokenRequest { node, hops, is_try } = request;
        match (&mut self.token, self.holder) {
            (Some(state), _) => {
                state.requesters.insert(node);
                if is_try && state.lock.is_some() {
                    out.send(node, self.announcement());
                }
                self.serve(out);
            }
            (None, Some(holder)) if ![node, self.config.me].contains(&holder) && 0 < hops => {
                out.send(holder, Message::TokenRequest(TokenRequest { hops: hops - 1, ..request }));
            }
            // The token is in transit, or the requester retries after the next announcement.
            (None, _) => (),
        }
    }

    /// Handles a node that has started or is missing from the ring.
    fn on_join(&mut self, from: NodeId, join: Join, out: &mut Outbox<Self>) {
        let Join { node, recovered_round, .. } = join;
        if self.token.is_some() {
            return self.admit(join, out);
        }
        match self.holder {
            // The holder has restarted and lost the token.
            Some(holder) if holder == node => {
                if self.highest.round() <= recovered_round {
                    self.suspect_token_lost(out);
                }
            }
            Some(holder) if from == node && holder != self.me() => {
                out.send(holder, Message::Join(join));
            }
            // The token is in transit.
            Some(_) => (),
            None => {
                self.started.insert(node);
                self.await_first_token(out);
            }
        }
    }

    /// Adds a node to the ring. Only the token holder does this.
    fn admit(&mut self, join: Join, out: &mut Outbox<Self>) {
        let Join { node, member, recovered_round } = join;
        let is_known = self.ring.get(&node) == Some(&member);
        if self.highest.round() <= recovered_round {
            self.highest = self.new_round(recovered_round);
        } else if is_known {
            return out.send(node, self.announcement());
        } else {
            self.next_fencing_token(out);
        }
        if !is_known {
            self.ring.insert(node, member);
            out.notify(Notification::Ring(self.ring.clone()));
        }
        self.send_announce(out);
    }

    /// Handles a node that is shutting down.
    fn on_leave(&mut self, node: NodeId, out: &mut Outbox<Self>) {
        self.suspected.insert(node);
        out.notify(Notification::Event(Event::Suspected(node)));
        if self.token.is_some() && self.ring.remove(&node).is_some() {
            out.notify(Notification::Ring(self.ring.clone()));
        }
    }

    /// Suspects a node that cannot be reached.
    fn on_unreachable(&mut self, node: NodeId, out: &mut Outbox<Self>) {
        if self.ring.contains_key(&node) && self.suspected.insert(node) {
            out.notify(Notification::Event(Event::Suspected(node)));
            self.must_announce = true;
            self.send_announce(out);
        }
        if self.holder == Some(node) {
            self.suspect_token_lost(out);
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        if self.passed_to == Some(from) {
            self.passed_to = None;
        }
        if self.suspected.remove(&from) {
            out.notify(Notification::Event(Event::Recovered(from)));
        }
        match message {
            Message::Token(token) => self.on_token(token, out),
            Message::Announce(announce) => self.on_announce(from, announce, out),
            // This node's own message was forwarded back, so the token is here or in transit.
            Message::TokenRequest(TokenRequest { node, .. }) | Message::Join(Join { node, .. })
                if node == self.me() => {}
            Message::TokenRequest(request) => self.on_token_request(request, out),
            Message::Join(join) => self.on_join(from, join, out),
            Message::Leave => self.on_leave(from, out),
        }
    }

    /// Queues a client's request for the lock, or rejects it.
    fn lock(&mut self, request_id: RequestId, lock: Lock, out: &mut Outbox<Self>) {
        let is_taken = self.token.as_ref().is_some_and(|state| state.lock.is_some());
        let error = match () {
            () if self.is_leaving => Error::Stopping,
            () if self.waiters.len() >= MAX_WAITERS => Error::QueueFull,
            () if lock.is_try && is_taken => Error::Taken,
            () => {
                let is_first = self.waiters.is_empty() || lock.is_try;
                self.waiters.push_back((request_id, lock));
                match self.token {
                    Some(_) => self.serve(out),
                    None if is_first => self.request_token(out),
                    None => (),
                }
                return;
            }
        };
        out.notify(Notification::Response(request_id, Err(error)));
    }

    fn reject_waiters(
        &mut self,
        error: Error,
        predicate: impl Fn(&Lock) -> bool,
        out: &mut Outbox<Self>,
    ) {
        self.waiters.retain(|(request_id, lock)| {
            let is_rejected = predicate(lock);
            if is_rejected {
                out.notify(Notification::Response(*request_id, Err(error)));
            }
            !is_rejected
        });
    }

    /// Returns the granted lock, if it has this fencing token.
    fn held_lock(&mut self, fencing_token: FencingToken) -> Option<&mut Option<Grant>> {
        let lock = &mut self.token.as_mut()?.lock;
        lock.as_ref().is_some_and(|grant| grant.fencing_token == fencing_token).then_some(lock)
    }

    fn renew(
        &mut self,
        request_id: RequestId,
        fencing_token: FencingToken,
        out: &mut Outbox<Self>,
    ) {
        let lease =
            self.held_lock(fencing_token).and_then(|grant| Some(grant.as_ref()?.lock.lease));
        if let Some(lease) = lease {
            out.arm(Timer::Lease, lease);
        }
        let outcome = lease.map(|_| fencing_token).ok_or(Error::NotHeld);
        out.notify(Notification::Response(request_id, outcome));
    }

    fn abandon(&mut self, fencing_token: FencingToken, out: &mut Outbox<Self>) {
        if let Some(Some(Grant { lock, .. })) = self.held_lock(fencing_token) {
            out.arm(Timer::Lease, lock.lease.min(ABANDONED_LEASE));
        }
    }

    fn unlock(
        &mut self,
        request_id: RequestId,
        fencing_token: FencingToken,
        out: &mut Outbox<Self>,
    ) {
        let released = self.held_lock(fencing_token).and_then(Option::take);
        let outcome = released.map(|_| fencing_token).ok_or(Error::NotHeld);
        out.notify(Notification::Response(request_id, outcome));
        if outcome.is_ok() {
            out.disarm(Timer::Lease);
            self.serve(out);
        }
    }

    fn start(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        if self.holder.is_none() {
            self.create_token(out);
        }
        out.notify(Notification::Response(request_id, Ok(self.highest)));
    }

    fn leave(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        self.is_leaving = true;
        self.reject_waiters(Error::Stopping, |_| true, out);
        self.revoke(RevokeReason::Stopping, out);
        self.serve(out);
        self.on_heartbeat(out);
        self.send_to_others(&Message::Leave, out);
        out.notify(Notification::Response(request_id, Ok(self.highest)));
    }
}

impl Protocol for TokenRing {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    /// A round in which this node takes part.
    type Record = u64;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        match input {
            Input::Start => {
                self.send_to_others(&self.join_message(), out);
                self.await_first_token(out);
            }
            Input::Message(from, message) => self.on_message(from, message, out),
            Input::Unreachable(peer) => self.on_unreachable(peer, out),
            Input::Timeout(Timer::Heartbeat) => self.on_heartbeat(out),
            Input::Timeout(Timer::TokenLost) if self.is_leaving => (),
            Input::Timeout(Timer::TokenLost) => self.create_token(out),
            Input::Timeout(Timer::Lease) => {
                self.revoke(RevokeReason::Expired, out);
                self.serve(out);
            }
            Input::Request(Request::Lock(request_id, lock)) => self.lock(request_id, lock, out),
            Input::Request(Request::Cancel(request_id)) => {
                self.waiters.retain(|(waiting, _)| *waiting != request_id);
            }
            Input::Request(Request::Renew(request_id, fencing_token)) => {
                self.renew(request_id, fencing_token, out)
            }
            Input::Request(Request::Abandon(fencing_token)) => self.abandon(fencing_token, out),
            Input::Request(Request::Unlock(request_id, fencing_token)) => {
                self.unlock(request_id, fencing_token, out)
            }
            Input::Request(Request::Start(request_id)) => self.start(request_id, out),
            Input::Request(Request::Leave(request_id)) => self.leave(request_id, out),
        }
    }

    fn view(&self) -> View {
        View::of(self)
    }
}
