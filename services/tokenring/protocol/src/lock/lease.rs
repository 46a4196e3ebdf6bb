//! Prevents each side of a partition from having a token. A holder that is cut off looks dead to
//! the other nodes, so the holder must stop using its token before they create a new one.
//!
//! A token is therefore valid only for a limited time (Gray and Cheriton, *Leases*, 1989). As in
//! Chandra, Griesemer and Redstone, *Paxos made live*, 2007, section 5.2, a majority grants that
//! time. The lesson `majority` shows an example.
//!
//! A node that receives an announcement *promises* that it won't vote for another token until one
//! token timeout has passed. A node has a *lease* while the promises of a majority last. Any two
//! majorities share a node, so no new token is created during a lease.
//!
//! The lease belongs to the round rather than to the holder, so passing the token doesn't need a
//! majority. Each node measures the lease on its own clock. A response may be delayed indefinitely,
//! so the node counts from the time when it *sent* its request. Only announcements extend a
//! promise, so a lost token's lease expires no matter how many nodes are waiting for the token.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use super::RobustLock;
use crate::{Ack, Error, LeaseRequest, Message, Notification, Timer, TokenRing};

/// Returns a time on one clock that has certainly not passed on a clock that is 3 % faster.
pub fn shorten_for_drift(time: Duration) -> Duration {
    time - time / 32
}

/// A node's promise not to vote for a new token.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Promise {
    /// The round that it protects. `None` if a restart has erased it.
    pub(crate) round: Option<u64>,
    pub(crate) until: Duration,
}

/// What this node knows of the promises for its membership and the round of its highest fencing
/// token.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    /// The time until which the promise of each node certainly lasts.
    promises: BTreeMap<NodeId, Duration>,
    /// The time until which the promises of a majority last.
    pub(crate) end: Duration,
    /// The earliest time for the next [`LeaseRequest`].
    next_request_at: Duration,
}

impl Lease {
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Whether a node can serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// It has had no lease yet. Clients wait.
    Starting,
    /// It has a lease, or had one so recently that a new token may be about to be created.
    Ready,
    /// It has no lease, or is slow. Clients are rejected, so that they try another node.
    NoMajority,
}

impl RobustLock {
    pub(crate) fn lease_left(&self) -> Duration {
        self.lease.end.saturating_sub(self.now)
    }

    pub(crate) fn has_promised(&self, node: NodeId) -> bool {
        self.lease.promises.get(&node).is_some_and(|until| self.now < *until)
    }

    /// Whether the lease is about as long as it can be.
    pub(crate) fn has_fresh_lease(&self) -> bool {
        shorten_for_drift(self.config.token_timeout)
            <= self.lease_left() + 2 * self.config.heartbeat
    }

    /// Promises not to replace the token of this round, unless this node is in a later one.
    pub(crate) fn promise(&mut self, round: u64, out: &mut Outbox<TokenRing>) {
        if self.round.is_none_or(|own| round < own) {
            return;
        }
        self.enter_round(round, out);
        let timeout = self.config.token_timeout;
        self.promise = Promise { round: Some(round), until: self.now + timeout };
        if self.token.is_none() {
            self.election = None;
            self.attempts = 0;
        }
        self.arm_token_timeout(timeout, out);
    }

    /// Returns how much longer this node's promise for a round lasts.
    fn promise_left(&self, round: u64) -> Duration {
        if self.round == Some(round) && self.promise.round == Some(round) {
            self.promise.until.saturating_sub(self.now)
        } else {
            Duration::ZERO
        }
    }

    /// Reports this node's promise without extending it.
    pub(crate) fn acknowledge(
        &self,
        to: NodeId,
        request: LeaseRequest,
        out: &mut Outbox<TokenRing>,
    ) {
        let ack = Ack {
            request,
            incarnation: self.incarnation,
            round: self.round.unwrap_or(0),
            promised_us: self.promise_left(request.round).as_micros() as u64,
            version: self.membership.version,
            can_serve: self.readiness != Readiness::NoMajority,
        };
        out.send(to, Message::Ack(ack));
    }

    /// Asks for the promises if clients need a fresh lease, or if the node would not stay ready.
    pub(crate) fn refresh_lease(&mut self, out: &mut Outbox<TokenRing>) {
        let is_needed = if self.waiters.is_empty() {
            // On long links the node asks earlier, so that it has a lease when the token arrives.
            self.lease_left() < self.config.token_timeout / 3 + self.links.margin
        } else {
            !self.has_fresh_lease()
        };
        if is_needed && self.lease.next_request_at <= self.now {
            self.request_lease(out);
        }
    }

    /// A request may be lost, or overtake the first announcement of its round. If the holder then
    /// crashes, no announcement prompts another request, so a node without a lease sets a timer.
    fn request_lease(&mut self, out: &mut Outbox<TokenRing>) {
        let interval = self.config.heartbeat / 2;
        self.lease.next_request_at = self.now + interval;
        if self.lease_left().is_zero() {
            out.arm(Timer::NoMajority, interval);
        }
        let request = LeaseRequest { round: self.highest.round(), stamp: self.stamp() };
        self.send_to_others(&Message::LeaseRequest(request), out);
        self.count_own_promise(out);
    }

    /// Counts a promise from the time of the request, because the response may have been delayed.
    pub(crate) fn on_ack(&mut self, from: NodeId, ack: Ack, out: &mut Outbox<TokenRing>) {
        let Some(sent_at) = self.sent_at(ack.request.stamp) else { return };
        self.record_ack(from, ack);
        self.newest_round = self.newest_round.max(ack.round);
        if ack.request.round == self.highest.round() && self.membership.version <= ack.version {
            let promised = shorten_for_drift(Duration::from_micros(ack.promised_us));
            self.count_promise(from, sent_at + promised, out);
        }
        self.serve(out);
    }

    pub(crate) fn count_own_promise(&mut self, out: &mut Outbox<TokenRing>) {
        let promised = shorten_for_drift(self.promise_left(self.highest.round()));
        self.count_promise(self.me(), self.now + promised, out);
    }

    /// Records a promise, and extends the lease to the time until which a majority has promised.
    fn count_promise(&mut self, node: NodeId, until: Duration, out: &mut Outbox<TokenRing>) {
        if !self.ring.contains_key(&node) {
            return;
        }
        let known = self.lease.promises.entry(node).or_default();
        *known = until.max(*known);
        let mut ends: Vec<_> = self.lease.promises.values().copied().collect();
        ends.sort_unstable();
        let end = ends.into_iter().nth_back(self.quorum(&self.ring) - 1).unwrap_or_default();
        if end <= self.lease.end.max(self.now) {
            return;
        }
        self.lease.end = end;
        self.ready_until = end + self.time_to_elect();
        out.arm(Timer::NoMajority, self.lease_left());
        if self.readiness != Readiness::Ready && !self.is_slow() {
            self.readiness = Readiness::Ready;
            out.notify(Notification::Ready(true));
        }
    }

    /// The node has no lease. It stays ready for as long as an election takes. If it has heard of
    /// the token since it last asked, the promises of the others may last longer than it knows.
    pub(crate) fn on_no_majority(&mut self, out: &mut Outbox<TokenRing>) {
        if self.now < self.ready_until {
            out.arm(Timer::NoMajority, self.ready_until - self.now);
        } else if self.readiness != Readiness::NoMajority {
            self.readiness = Readiness::NoMajority;
            out.notify(Notification::Ready(false));
            self.reject_waiters(Error::NoMajority, |_| true, out);
        }
        let known_until = self.now.max(self.lease.end + self.config.heartbeat / 2);
        if known_until < self.promise.until && self.token.is_none() {
            self.request_lease(out);
        }
    }
}
