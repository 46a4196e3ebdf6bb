//! A distributed lock by a token ring: the node that has the token may give the lock to a caller.
//!
//! The token visits the nodes in a ring (Le Lann, *Distributed systems: towards a formal approach*,
//! 1977). While nobody wants the lock it moves on once per `beat`. A node with waiting callers asks
//! for it, and it comes without visiting the others (as in Suzuki and Kasami, *A distributed mutual
//! exclusion algorithm*, 1985).
//!
//! # Guarantees
//!
//! - **No number is used for two locks**, whatever crashes, pauses or cuts happen. Numbers of one
//!   token grow.
//! - Every caller that waits gets the lock: a node serves the callers that wait when the token
//!   arrives, then the token moves on to the next node that wants it.
//! - A lost token is replaced without asking anyone, and a lock that is not renewed is revoked.
//!
//! # Limit
//!
//! Two callers may believe that they have the lock: a paused process does not know that its lock
//! was revoked, and two halves of a cut network have a token each. Their numbers differ, so the
//! resource that the lock protects must reject a number smaller than one it has seen.
//!
//! # Rounds
//!
//! A new token begins a round, and its numbers contain the round and the node that created it. A
//! node makes a round durable before it takes part, and takes no part in a round of before its last
//! restart: it may have forgotten numbers that it used. A ring that such a node joins begins a new
//! round.

mod messages;
mod number;
mod view;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol, RequestId};

pub use self::messages::{
    Event, Here, Join, Lock, Member, Message, Notification, Reason, Refusal, Request, Ring, Token,
    Want,
};
pub use self::number::{HOPS, ID_LIMIT, Number};
pub use self::view::{LockView, MemberView, View};

/// More callers than this cannot wait at one node.
const CALLERS_LIMIT: usize = 1000;
/// How long a lock lasts when its caller seems to be gone.
const ABANDONED_LEASE: Duration = Duration::from_secs(1);
/// The time between two nodes that would replace a lost token. A new token is used after this time,
/// so that of two new tokens only one ever is.
const STAGGER: Duration = Duration::from_millis(50);

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node, which is in the ring.
    pub me: NodeId,
    /// The ring, until the node that has the token knows better.
    pub ring: Ring,
    /// How long the token stays at a node while nobody wants it, and how often all are told where
    /// it is.
    pub beat: Duration,
    /// The token counts as lost if nothing is heard of it for this long.
    pub patience: Duration,
    /// The token counts as lost if the node that has it is unreachable for this long, so that its
    /// callers notice first.
    pub grace: Duration,
}

/// A node of the ring.
#[derive(Debug)]
pub struct TokenRing {
    config: Config,
    now: Duration,
    ring: Ring,
    /// The last round that this node has taken part in. It is durable.
    round: u64,
    /// The value of `round` at the last start.
    forgotten: u64,
    /// The greatest number that it has heard of.
    newest: Number,
    /// The node that had the token with that number; `None` after a start.
    holder: Option<NodeId>,
    /// The node that this one has passed the token to, until it is heard.
    passed_to: Option<NodeId>,
    /// When the token counts as lost.
    lost_at: Duration,
    /// Nodes that have started while this one knew of no token.
    started: BTreeSet<NodeId>,
    /// Nodes that this one cannot reach.
    silent: BTreeSet<NodeId>,
    /// Whether a node went silent since this one told where the token is. Others may think that it
    /// had the token.
    must_tell: bool,
    token: Option<Held>,
    callers: VecDeque<(RequestId, Lock)>,
    is_leaving: bool,
    locks: u64,
    revoked: u64,
}

/// The token while it is here.
#[derive(Debug)]
struct Held {
    /// Whether it was just created, and another node may have created one too.
    is_new: bool,
    wanting: BTreeSet<NodeId>,
    /// When all nodes were told where it is.
    told_at: Duration,
    /// How many callers are served before another node's.
    turns: usize,
    lock: Option<(Number, Lock)>,
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Tell all nodes where the token is, or pass it on.
    Beat,
    /// The lock was not renewed.
    Lease,
    /// Nothing was heard of the token.
    Lost,
}

impl TokenRing {
    /// Creates a node. `records` are the rounds that it has made durable.
    pub fn new(config: Config, records: &[u64]) -> Self {
        let forgotten = records.iter().copied().max().unwrap_or(0);
        Self {
            now: Duration::ZERO,
            ring: config.ring.clone(),
            config,
            round: forgotten,
            forgotten,
            newest: Number::last(forgotten),
            holder: None,
            passed_to: None,
            lost_at: Duration::MAX,
            started: BTreeSet::new(),
            silent: BTreeSet::new(),
            must_tell: false,
            token: None,
            callers: VecDeque::new(),
            is_leaving: false,
            locks: 0,
            revoked: 0,
        }
    }

    fn me(&self) -> NodeId {
        self.config.me
    }

    /// The other nodes in the order of the ring, beginning after `node`.
    fn after(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let (before, after) = (self.ring.range(..node), self.ring.range(node..));
        after.chain(before).map(|(id, _)| *id).filter(move |id| *id != node)
    }

    /// Whether the token can be passed to a node.
    fn is_reachable(&self, node: NodeId) -> bool {
        node != self.me() && self.ring.contains_key(&node) && !self.silent.contains(&node)
    }

    fn join(&self) -> Message {
        let (node, member) = (self.me(), self.config.ring[&self.me()].clone());
        Message::Join(Join { node, member, forgotten: self.forgotten })
    }

    fn send_to_others(&self, message: &Message, out: &mut Outbox<Self>) {
        self.after(self.me()).for_each(|id| out.send(id, message.clone()));
    }

    /// Nodes take turns to create a new token, so that usually one alone does it. The first one
    /// follows the node that had the token.
    fn turn(&self) -> Duration {
        let last = self.holder.or(self.ring.keys().next_back().copied()).unwrap_or(self.me());
        self.after(last).take_while(|id| *id != self.me()).count() as u32 * STAGGER
    }

    /// Takes the token for lost if nothing is heard of it for this long.
    fn expect_token(&mut self, within: Duration, out: &mut Outbox<Self>) {
        let within = within + self.turn();
        self.lost_at = self.now + within;
        out.arm(Timer::Lost, within);
    }

    /// Waits for the token after a start. There is none if all nodes have started and none has
    /// heard of it.
    fn expect_first_token(&mut self, out: &mut Outbox<Self>) {
        if self.after(self.me()).all(|id| self.started.contains(&id)) {
            self.expect_token(Duration::ZERO, out);
        } else if self.lost_at == Duration::MAX {
            self.expect_token(self.config.patience, out);
        }
    }

    /// The node that has the token cannot be reached, or has forgotten it.
    fn doubt_token(&mut self, out: &mut Outbox<Self>) {
        // Repeated hints must not postpone the end.
        let is_sooner = self.now + self.config.grace + self.turn() < self.lost_at;
        if self.token.is_none() && is_sooner {
            self.expect_token(self.config.grace, out);
        }
    }

    /// Creates a token, because there is none.
    fn create_token(&mut self, out: &mut Outbox<Self>) {
        self.silent.extend(self.passed_to.take());
        self.must_tell = true;
        let number = self.new_round(0);
        out.notify(Notification::Event(Event::Created(number)));
        self.hold(Token { number, wanting: BTreeSet::new(), quiet_ms: 0 }, true, out);
        out.arm(Timer::Beat, STAGGER);
    }

    /// The first number of a new round after `round` and all others that are known.
    fn new_round(&self, round: u64) -> Number {
        Number::first(self.newest.round().max(self.round).max(round) + 1, self.me())
    }

    /// Receives the token, unless it is a repeated or replaced one.
    fn receive_token(&mut self, token: Token, out: &mut Outbox<Self>) {
        let is_awaited = self.newest == token.number && self.token.is_none();
        if is_awaited || self.newest < token.number {
            self.hold(token, false, out);
        }
    }

    fn hold(&mut self, token: Token, is_new: bool, out: &mut Outbox<Self>) {
        self.drop_token(Reason::Superseded, out);
        let Token { number, wanting, quiet_ms } = token;
        (self.newest, self.holder) = (number, Some(self.me()));
        (self.passed_to, self.lost_at) = (None, Duration::MAX);
        self.started.clear();
        out.disarm(Timer::Lost);
        let quiet = Duration::from_millis(quiet_ms).min(self.config.beat);
        let told_at = self.now.saturating_sub(quiet);
        let turns = self.callers.len();
        self.token = Some(Held { is_new, wanting, told_at, turns, lock: None });
        if quiet < self.config.beat && !self.must_tell {
            out.arm(Timer::Beat, self.config.beat - quiet);
        } else {
            out.notify(Notification::Event(Event::Received(number)));
            self.tell_where(out);
        }
        self.serve(out);
        if self.is_leaving {
            self.beat(out);
        }
    }

    /// Removes the token, and revokes the lock if a caller has it.
    fn drop_token(&mut self, reason: Reason, out: &mut Outbox<Self>) -> Option<Held> {
        self.revoke(reason, out);
        out.disarm(Timer::Beat);
        self.token.take()
    }

    fn revoke(&mut self, reason: Reason, out: &mut Outbox<Self>) {
        if let Some((number, _)) = self.token.as_mut().and_then(|held| held.lock.take()) {
            self.revoked += 1;
            out.disarm(Timer::Lease);
            out.notify(Notification::Revoked(number, reason));
        }
    }

    /// What this node knows about the token.
    fn here(&self) -> Message {
        Message::Here(Here {
            number: self.newest,
            holder: self.holder.unwrap_or(self.me()),
            is_locked: self.token.as_ref().is_some_and(|held| held.lock.is_some()),
            ring: self.ring.clone(),
            silent: self.silent.clone(),
        })
    }

    /// Tells all nodes that the token is here, also those that seem to be silent.
    fn tell_where(&mut self, out: &mut Outbox<Self>) {
        let Some(held) = &mut self.token else { return };
        held.told_at = self.now;
        self.must_tell = false;
        self.send_to_others(&self.here(), out);
        out.arm(Timer::Beat, self.config.beat);
    }

    /// Gives the lock to the next caller, or the token to the next node that wants it.
    fn serve(&mut self, out: &mut Outbox<Self>) {
        let is_free = |held: &&Held| held.lock.is_none() && !held.is_new;
        let Some(held) = self.token.as_ref().filter(is_free) else { return };
        let wants = |id: &NodeId| held.wanting.contains(id) && self.is_reachable(*id);
        let next = self.after(self.me()).find(wants);
        match next {
            Some(next) if held.turns == 0 || self.callers.is_empty() => self.pass(next, out),
            Some(_) | None => self.lock_next(out),
        }
    }

    fn lock_next(&mut self, out: &mut Outbox<Self>) {
        let Some((request_id, lock)) = self.callers.pop_front() else { return };
        let number = self.next_number(out);
        let Some(held) = &mut self.token else { return };
        out.arm(Timer::Lease, lock.lease);
        held.turns = held.turns.saturating_sub(1);
        held.lock = Some((number, lock));
        self.locks += 1;
        out.notify(Notification::Settled(request_id, Ok(number)));
        self.refuse_callers(Refusal::Taken, |lock| lock.is_try, out);
    }

    /// Increases the number of the token, which is here. Its round is durable before the number is
    /// used.
    fn next_number(&mut self, out: &mut Outbox<Self>) -> Number {
        self.newest = self.newest.next().unwrap_or_else(|| self.new_round(0));
        if self.round < self.newest.round() {
            self.round = self.newest.round();
            out.persist(self.round);
        }
        self.newest
    }

    fn pass(&mut self, to: NodeId, out: &mut Outbox<Self>) {
        let number = self.next_number(out);
        let Some(held) = self.drop_token(Reason::Stopping, out) else { return };
        let mut wanting = held.wanting;
        wanting.remove(&to);
        if !self.callers.is_empty() {
            wanting.insert(self.me());
        }
        let quiet_ms = (self.now - held.told_at).as_millis() as u64;
        out.send(to, Message::Token(Token { number, wanting, quiet_ms }));
        (self.holder, self.passed_to) = (Some(to), Some(to));
        self.expect_token(self.config.patience, out);
    }

    /// Lets an idle token move on, and tells where a busy one is.
    fn beat(&mut self, out: &mut Outbox<Self>) {
        if let Some(held) = &mut self.token
            && std::mem::take(&mut held.is_new)
        {
            out.arm(Timer::Beat, self.config.beat);
            return self.serve(out);
        }
        let is_idle = self.token.as_ref().is_some_and(|held| held.lock.is_none());
        let next = self.after(self.me()).find(|id| self.is_reachable(*id));
        match next {
            Some(next) if is_idle => self.pass(next, out),
            Some(_) | None => self.tell_where(out),
        }
    }

    /// Another node tells where the token is.
    fn hear_where(&mut self, from: NodeId, here: Here, out: &mut Outbox<Self>) {
        if here.number < self.newest {
            return match self.holder {
                // The sender has a token that was replaced.
                Some(_) => out.send(from, self.here()),
                // This node had the token, and has forgotten it.
                None if here.holder == self.me() => self.doubt_token(out),
                // This node needs a new round.
                None => {
                    out.send(here.holder, self.join());
                    self.expect_token(self.config.patience, out);
                }
            };
        }
        if self.newest.round() < here.number.round() {
            self.silent.extend(self.passed_to.take());
        }
        if self.newest < here.number {
            self.drop_token(Reason::Superseded, out);
        }
        (self.newest, self.holder) = (here.number, Some(here.holder));
        if self.token.is_some() {
            return;
        }
        self.started.clear();
        self.expect_token(self.config.patience, out);
        let is_known = here.ring.contains_key(&self.me()) && !here.silent.contains(&self.me());
        if !is_known && !self.is_leaving {
            out.send(from, self.join());
        }
        if self.ring != here.ring {
            self.ring = here.ring;
            self.ring.entry(self.me()).or_insert_with(|| self.config.ring[&self.config.me].clone());
            out.notify(Notification::Ring(self.ring.clone()));
        }
        if here.is_locked {
            self.refuse_callers(Refusal::Taken, |lock| lock.is_try, out);
        }
        self.want_token(out);
    }

    /// Asks for the token if callers wait.
    fn want_token(&self, out: &mut Outbox<Self>) {
        if let Some(holder) = self.holder.filter(|id| *id != self.me())
            && !self.callers.is_empty()
        {
            let is_try = self.callers.iter().any(|(_, lock)| lock.is_try);
            let hops = self.ring.len().min(u8::MAX.into()) as u8;
            out.send(holder, Message::Want(Want { node: self.me(), hops, is_try }));
        }
    }

    /// Another node wants the token.
    fn hear_want(&mut self, want: Want, out: &mut Outbox<Self>) {
        let Want { node, hops, is_try } = want;
        match (&mut self.token, self.holder) {
            (Some(held), _) => {
                held.wanting.insert(node);
                if is_try && held.lock.is_some() {
                    out.send(node, self.here());
                }
                self.serve(out);
            }
            (None, Some(holder)) if ![node, self.config.me].contains(&holder) && 0 < hops => {
                out.send(holder, Message::Want(Want { hops: hops - 1, ..want }));
            }
            // The token is on its way, or the node asks again when it hears of the token.
            (None, _) => (),
        }
    }

    /// A node has started, or is not in the ring.
    fn hear_join(&mut self, from: NodeId, join: Join, out: &mut Outbox<Self>) {
        let Join { node, forgotten, .. } = join;
        if self.token.is_some() {
            return self.admit(join, out);
        }
        match self.holder {
            // It had the token, and has forgotten it.
            Some(holder) if holder == node => {
                if self.newest.round() <= forgotten {
                    self.doubt_token(out);
                }
            }
            Some(holder) if from == node && holder != self.me() => {
                out.send(holder, Message::Join(join));
            }
            // The token is on its way.
            Some(_) => (),
            None => {
                self.started.insert(node);
                self.expect_first_token(out);
            }
        }
    }

    /// Lets a node take part in the ring, whose token is here.
    fn admit(&mut self, join: Join, out: &mut Outbox<Self>) {
        let Join { node, member, forgotten } = join;
        let is_known = self.ring.get(&node) == Some(&member);
        if self.newest.round() <= forgotten {
            self.newest = self.new_round(forgotten);
        } else if is_known {
            return out.send(node, self.here());
        } else {
            self.next_number(out);
        }
        if !is_known {
            self.ring.insert(node, member);
            out.notify(Notification::Ring(self.ring.clone()));
        }
        self.tell_where(out);
    }

    /// A node is stopping.
    fn hear_leave(&mut self, node: NodeId, out: &mut Outbox<Self>) {
        self.silent.insert(node);
        out.notify(Notification::Event(Event::Silent(node)));
        if self.token.is_some() && self.ring.remove(&node).is_some() {
            out.notify(Notification::Ring(self.ring.clone()));
        }
    }

    /// A node cannot be reached.
    fn lose(&mut self, node: NodeId, out: &mut Outbox<Self>) {
        if self.ring.contains_key(&node) && self.silent.insert(node) {
            out.notify(Notification::Event(Event::Silent(node)));
            self.must_tell = true;
            self.tell_where(out);
        }
        if self.holder == Some(node) {
            self.doubt_token(out);
        }
    }

    fn hear(&mut self, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        if self.passed_to == Some(from) {
            self.passed_to = None;
        }
        if self.silent.remove(&from) {
            out.notify(Notification::Event(Event::Returned(from)));
        }
        match message {
            Message::Token(token) => self.receive_token(token, out),
            Message::Here(here) => self.hear_where(from, here, out),
            // Its own message was forwarded to it, so the token is here or on its way.
            Message::Want(Want { node, .. }) | Message::Join(Join { node, .. })
                if node == self.me() => {}
            Message::Want(want) => self.hear_want(want, out),
            Message::Join(join) => self.hear_join(from, join, out),
            Message::Leave => self.hear_leave(from, out),
        }
    }

    /// A caller wants the lock.
    fn lock(&mut self, request_id: RequestId, lock: Lock, out: &mut Outbox<Self>) {
        let is_taken = self.token.as_ref().is_some_and(|held| held.lock.is_some());
        let refusal = match () {
            () if self.is_leaving => Refusal::Stopping,
            () if self.callers.len() >= CALLERS_LIMIT => Refusal::Full,
            () if lock.is_try && is_taken => Refusal::Taken,
            () => {
                let is_first = self.callers.is_empty() || lock.is_try;
                self.callers.push_back((request_id, lock));
                match self.token {
                    Some(_) => self.serve(out),
                    None if is_first => self.want_token(out),
                    None => (),
                }
                return;
            }
        };
        out.notify(Notification::Settled(request_id, Err(refusal)));
    }

    fn refuse_callers(
        &mut self,
        refusal: Refusal,
        which: impl Fn(&Lock) -> bool,
        out: &mut Outbox<Self>,
    ) {
        self.callers.retain(|(request_id, lock)| {
            let is_refused = which(lock);
            if is_refused {
                out.notify(Notification::Settled(*request_id, Err(refusal)));
            }
            !is_refused
        });
    }

    /// The lock, if it has this number.
    fn held_lock(&mut self, number: Number) -> Option<&mut Option<(Number, Lock)>> {
        let lock = &mut self.token.as_mut()?.lock;
        lock.as_ref().is_some_and(|(held, _)| *held == number).then_some(lock)
    }

    fn renew(&mut self, request_id: RequestId, number: Number, out: &mut Outbox<Self>) {
        let lease = self.held_lock(number).and_then(|lock| Some(lock.as_ref()?.1.lease));
        if let Some(lease) = lease {
            out.arm(Timer::Lease, lease);
        }
        let outcome = lease.map(|_| number).ok_or(Refusal::NotHeld);
        out.notify(Notification::Settled(request_id, outcome));
    }

    fn abandon(&mut self, number: Number, out: &mut Outbox<Self>) {
        if let Some(Some((_, lock))) = self.held_lock(number) {
            out.arm(Timer::Lease, lock.lease.min(ABANDONED_LEASE));
        }
    }

    fn unlock(&mut self, request_id: RequestId, number: Number, out: &mut Outbox<Self>) {
        let released = self.held_lock(number).and_then(Option::take);
        let outcome = released.map(|_| number).ok_or(Refusal::NotHeld);
        out.notify(Notification::Settled(request_id, outcome));
        if outcome.is_ok() {
            out.disarm(Timer::Lease);
            self.serve(out);
        }
    }

    fn start(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        if self.holder.is_none() {
            self.create_token(out);
        }
        out.notify(Notification::Settled(request_id, Ok(self.newest)));
    }

    fn leave(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        self.is_leaving = true;
        self.refuse_callers(Refusal::Stopping, |_| true, out);
        self.revoke(Reason::Stopping, out);
        self.serve(out);
        self.beat(out);
        self.send_to_others(&Message::Leave, out);
        out.notify(Notification::Settled(request_id, Ok(self.newest)));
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
                self.send_to_others(&self.join(), out);
                self.expect_first_token(out);
            }
            Input::Message(from, message) => self.hear(from, message, out),
            Input::Unreachable(peer) => self.lose(peer, out),
            Input::Timeout(Timer::Beat) => self.beat(out),
            Input::Timeout(Timer::Lost) if self.is_leaving => (),
            Input::Timeout(Timer::Lost) => self.create_token(out),
            Input::Timeout(Timer::Lease) => {
                self.revoke(Reason::Expired, out);
                self.serve(out);
            }
            Input::Request(Request::Lock(request_id, lock)) => self.lock(request_id, lock, out),
            Input::Request(Request::Cancel(request_id)) => {
                self.callers.retain(|(waiting, _)| *waiting != request_id);
            }
            Input::Request(Request::Renew(request_id, number)) => {
                self.renew(request_id, number, out)
            }
            Input::Request(Request::Abandon(number)) => self.abandon(number, out),
            Input::Request(Request::Unlock(request_id, number)) => {
                self.unlock(request_id, number, out)
            }
            Input::Request(Request::Start(request_id)) => self.start(request_id, out),
            Input::Request(Request::Leave(request_id)) => self.leave(request_id, out),
        }
    }

    fn view(&self) -> View {
        View::of(self)
    }
}
