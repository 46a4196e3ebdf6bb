//! The ring's interface to the layers above it. Those layers can route an operation to an id's
//! successor, call another node, and leave the ring. They can read the neighbor pointers, but can't
//! change them.
//!
//! The ring responds with [`Upcall`]s, which this module queues together with the ring's other
//! effects, preserving their order.

use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::ops::Deref;
use std::time::Duration;

use protocol::{Input, LinkReport, Outbox, Protocol as _, RequestId};
use rand::rngs::StdRng;

use super::{Caller, Goal, Lookup, Phase, Purpose, Ring, Upcall};
use crate::{
    Attempt, Body, Event, HOPS_LIMIT, Hop, Id, Key, Mode, Operation, Outcome, Peer, PeerRequest,
    PeerResponse, Reason, Totals,
};

/// The ring, together with its unhandled effects.
pub struct RingHandle {
    ring: Ring,
    /// The layer above must drain these after each call.
    pub effects: Outbox<Ring>,
    /// The counters of the layers above.
    pub totals: Totals,
    /// The id, key and path of the last completed operation. Only the view reads it.
    pub last_lookup: Option<(Id, Key, Vec<Hop>)>,
}

impl Debug for RingHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ring.fmt(f)
    }
}

impl Deref for RingHandle {
    type Target = Ring;

    fn deref(&self) -> &Ring {
        &self.ring
    }
}

impl RingHandle {
    /// Wraps a ring.
    pub fn new(ring: Ring) -> Self {
        Self { ring, effects: Outbox::default(), totals: Totals::default(), last_lookup: None }
    }

    /// Must be called at the beginning of each step.
    pub fn set_time(&mut self, now: Duration) {
        self.ring.now = now;
    }

    /// The time of the current step.
    pub fn now(&self) -> Duration {
        self.ring.now
    }

    /// Passes an input to the ring.
    pub fn step(&mut self, input: Input<Ring>) {
        self.ring.step(self.ring.now, input, &mut self.effects);
    }

    /// The node's only source of random numbers.
    pub fn random(&mut self) -> &mut StdRng {
        &mut self.ring.random
    }

    /// Reports an event, in order with the ring's own.
    pub fn emit(&mut self, event: Event) {
        self.effects.notify(Upcall::Event(event));
    }

    /// A random number that changes only when the node starts without stored data.
    pub fn identity(&self) -> u64 {
        self.ring.bootstrap.identity
    }

    /// Whether the node is alone, or its successor knows about it.
    pub fn is_accepted(&self) -> bool {
        let is_alone = self.successors().is_empty() && self.predecessor().is_none();
        is_alone || self.ring.zave.accepted_by == Some(self.successor().id)
    }
}

/// Lookups.
impl RingHandle {
    /// Looks up the successor of an id through another node. [`Upcall::Found`] follows.
    pub fn find_through(&mut self, other: &Peer, id: Id) -> RequestId {
        let request_id = self.ring.calls.request_id();
        self.ring.look_up(id, Goal::Find(request_id), Some(other), &mut self.effects);
        request_id
    }

    /// Carries an operation to the successor of its id. [`Upcall::Delivered`] or
    /// [`Upcall::Undelivered`] follows, with the id of the lookup that this returns.
    pub fn route(&mut self, operation: Operation, mode: Mode) -> RequestId {
        let request_id = self.ring.calls.request_id();
        let lookup = Lookup::new(operation.id, Goal::Deliver(operation), None, mode);
        self.ring.lookups.insert(request_id, lookup);
        self.ring.start_attempt(request_id, &mut self.effects);
        request_id
    }

    /// Restarts a lookup in iterative mode.
    pub fn route_again(&mut self, lookup: RequestId) {
        self.ring.lookups.entry(lookup).and_modify(|lookup| lookup.mode = Mode::Iterative);
        self.ring.start_attempt(lookup, &mut self.effects);
    }

    /// Redirects a lookup to `peer`, the predecessor of the node that it found. Returns false, and
    /// does nothing, unless `peer` is closer to the id and still at or after it.
    pub fn redirect(&mut self, request_id: RequestId, peer: &Peer) -> bool {
        let Some(lookup) = self.ring.lookups.get(&request_id) else { return false };
        let found = lookup.path.last().map_or(lookup.target, |hop| hop.peer.id);
        let remaining = |id: Id| self.ring.id_space.distance(lookup.target, id);
        let is_followed = remaining(peer.id) < remaining(found)
            && peer != self.me()
            && !lookup.excluded.contains(&peer.id)
            && lookup.path.len() < HOPS_LIMIT;
        if is_followed {
            self.ring.arrive(request_id, peer, Reason::Redirected, &mut self.effects);
        }
        is_followed
    }

    /// Sends a second operation to the node that a lookup has found.
    pub fn deliver(&mut self, lookup: RequestId, attempt: Attempt, operation: Operation) {
        self.ring.deliver(lookup, Some(attempt), operation, &mut self.effects);
    }

    /// The nodes that a lookup has visited so far.
    pub fn path(&self, lookup: RequestId) -> &[Hop] {
        self.ring.lookups.get(&lookup).map_or(&[], |lookup| &lookup.path)
    }

    /// Ends a lookup, and returns its path.
    pub fn end_lookup(&mut self, lookup: RequestId) -> Vec<Hop> {
        self.ring.lookups.remove(&lookup).map(|lookup| lookup.path).unwrap_or_default()
    }

    /// The number of lookups in progress.
    pub fn lookups(&self) -> usize {
        self.ring.lookups.len()
    }

    /// Responds to an [`Upcall::Deliver`].
    pub fn reply(&mut self, caller: Caller, outcome: Outcome) {
        match caller {
            Caller::Own(lookup) => self.effects.notify(Upcall::Delivered(lookup, outcome)),
            Caller::Peer(peer, request_id) => {
                self.respond(&peer, request_id, PeerResponse::Executed(outcome));
            }
            Caller::Route(origin, request_id, path) if origin == *self.me() => {
                self.ring.on_routed(request_id, outcome, path, &mut self.effects);
            }
            Caller::Route(origin, request_id, path) => {
                let body = Body::Routed { request_id, outcome, path };
                self.ring.send(&origin, body, &mut self.effects);
            }
        }
    }
}

/// Calls.
impl RingHandle {
    /// Sends a request. [`Upcall::Response`] follows with a response that passes `accepts`, or else
    /// [`Upcall::NoResponse`].
    pub fn call(
        &mut self,
        peer: &Peer,
        request: PeerRequest,
        accepts: fn(&PeerResponse) -> bool,
    ) -> RequestId {
        self.ring.call(peer, request, Purpose::Application(accepts), &mut self.effects)
    }

    /// Responds to an [`Upcall::Request`].
    pub fn respond(&mut self, to: &Peer, request_id: RequestId, response: PeerResponse) {
        self.ring.send(to, Body::Response { request_id, response }, &mut self.effects);
    }

    /// Passes on the driver's measurements.
    pub fn set_links(&mut self, report: &LinkReport) {
        self.ring.calls.link_margin = report.margin;
        self.ring.aside.set_links(report);
    }

    /// Sets the size of the stored items. Other nodes learn whether it is large, and receive
    /// [`Upcall::HasSpace`].
    pub fn set_bytes(&mut self, bytes: u64) {
        let config = &self.ring.config;
        self.ring.calls.has_space = bytes < config.bytes_limit;
        self.ring.preloading.has_many_keys =
            config.additions.replication && config.preload_bytes < bytes;
    }

    /// Passes on the successor's response to [`PeerRequest::Preload`].
    pub fn on_preloaded(&mut self, is_done: bool) {
        self.ring.on_preloaded(is_done, &mut self.effects);
    }
}

/// Leaving.
impl RingHandle {
    /// Stops being a member. The node still responds, so that it can hand over its keys.
    pub fn begin_leaving(&mut self) {
        self.ring.begin_leaving(&mut self.effects);
    }

    /// When the node began to leave, unless it has finished.
    pub fn leaving_since(&self) -> Option<Duration> {
        let Phase::Leaving { since, .. } = self.ring.phase else { return None };
        Some(since)
    }

    /// Tells the neighbors and `others` that this node is leaving, at most once per round.
    pub fn announce_leave(&mut self, others: BTreeSet<Peer>) {
        self.ring.announce_leave(others, &mut self.effects);
    }

    /// Whether an announcement is still waiting for its response.
    pub fn is_announcing_leave(&self) -> bool {
        self.ring.calls.pending.values().any(|call| matches!(call.purpose, Purpose::Leave))
    }

    /// Ends the handover. [`Upcall::Left`] follows.
    pub fn finish_leaving(&mut self) {
        self.ring.finish_leaving(&mut self.effects);
    }
}
