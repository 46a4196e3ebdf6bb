//! Carries `find_successor` from node to node (section V-A).
//!
//! In an iterative lookup, the first node queries each node on the path in turn. In a recursive
//! lookup, each node forwards the lookup to the next node, as in the pseudocode. A lookup started
//! by the upper layer also delivers an operation to the node that it finds, and brings back the
//! response. As in `ring.rs`, you can skip the statements that end with a file name.

use std::time::Duration;

use protocol::{Outbox, RequestId};

use super::{Caller, Purpose, Ring, RingTimer, Upcall};
use crate::{
    Attempt, Body, HOPS_LIMIT, Hop, Id, Mode, Operation, Outcome, Peer, PeerRequest, Reason, Route,
};

#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) target: Id,
    pub(super) goal: Goal,
    /// The node to query first, if it isn't this one.
    pub(super) through: Option<Peer>,
    pub(super) mode: Mode,
    pub(super) path: Vec<Hop>,
    /// The pending call whose timeout guards a recursive lookup.
    expected: Option<RequestId>,
    /// The nodes that the lookup avoids.
    pub(super) excluded: Vec<Id>,
}

/// Why a node is looking for an id's successor.
#[derive(Clone, Debug)]
pub(super) enum Goal {
    Join,
    Finger(u32),
    /// Finds this node's successor in a separate ring.
    Merge,
    /// Reports the successor to the upper layer, with this request id.
    Find(RequestId),
    /// Sends this operation to the successor. The lookup lasts until the upper layer ends it.
    Deliver(Operation),
}

impl Lookup {
    pub(super) fn new(target: Id, goal: Goal, through: Option<Peer>, mode: Mode) -> Self {
        Self { target, goal, through, mode, path: Vec::new(), expected: None, excluded: Vec::new() }
    }

    pub(super) fn next_hop_request(&self) -> PeerRequest {
        PeerRequest::NextHop { id: self.target, excluded: self.excluded.clone() }
    }

    fn operation(&self) -> Option<&Operation> {
        match &self.goal {
            Goal::Deliver(operation) => Some(operation),
            Goal::Join | Goal::Finger(_) | Goal::Merge | Goal::Find(_) => None,
        }
    }
}

impl Ring {
    /// Starts an iterative lookup at the node `through`, or at this node if that is `None`.
    pub(super) fn look_up(
        &mut self,
        target: Id,
        goal: Goal,
        through: Option<&Peer>,
        out: &mut Outbox<Self>,
    ) {
        let request_id = self.calls.request_id();
        let lookup = Lookup::new(target, goal, through.cloned(), Mode::Iterative);
        self.lookups.insert(request_id, lookup);
        self.start_attempt(request_id, out);
    }

    pub(super) fn start_attempt(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let me = self.config.me.clone();
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        lookup.excluded.clear();
        lookup.skip_own_entry(&self.config); // successor_list.rs
        let target = lookup.target;
        lookup.path = vec![Hop { peer: me, reason: Reason::Entry, latency: None, responded: true }];
        let next = match lookup.through.clone() {
            Some(other) => Some((other, Reason::Entry)),
            None => self.next_hop(target, &[]),
        };
        self.advance(request_id, next, out);
    }

    /// Performs this node's step of a lookup. Returns `None` if the node knows no next hop.
    pub(super) fn next_hop(&self, target: Id, excluded: &[Id]) -> Option<(Peer, Reason)> {
        if !self.is_member() || !self.id_space.contains(target) {
            return None;
        }
        self.find_successor(target, excluded)
    }

    /// Continues a lookup at the node that the previous step returned.
    pub(super) fn advance(
        &mut self,
        request_id: RequestId,
        next: Option<(Peer, Reason)>,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let Some((peer, reason)) = next.filter(|_| lookup.path.len() < HOPS_LIMIT) else {
            return self.finish_lookup(request_id, None, out);
        };
        if reason == Reason::Responsible {
            return self.arrive(request_id, &peer, reason, out);
        }
        if peer == self.config.me || lookup.excluded.contains(&peer.id) {
            return self.finish_lookup(request_id, None, out);
        }
        let is_forwarded = lookup.mode == Mode::Recursive && lookup.path.len() == 1;
        lookup.path.push(Hop { peer: peer.clone(), reason, latency: None, responded: false });
        let Some(operation) = lookup.operation().filter(|_| is_forwarded).cloned() else {
            let request = lookup.next_hop_request();
            self.call(&peer, request, Purpose::Lookup(request_id), out);
            return;
        };
        let mut path = lookup.path.clone();
        if let Some(hop) = path.last_mut() {
            hop.responded = true;
        }
        // The call only arms a timeout: the result arrives as `Body::Routed`.
        let expected = self.await_response(&peer, Purpose::Lookup(request_id), out);
        if let Some(lookup) = self.lookups.get_mut(&request_id) {
            lookup.expected = Some(expected);
        }
        let route = Route { origin: self.me().clone(), request_id, operation, last: false, path };
        self.send(&peer, Body::Route(route), out);
    }

    /// A node has responded to one step of an iterative lookup.
    pub(super) fn on_next_hop(
        &mut self,
        request_id: RequestId,
        from: &Peer,
        latency: Duration,
        next: Option<(Peer, Reason)>,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let Some(hop) = lookup.path.iter_mut().rev().find(|hop| hop.peer == *from) else { return };
        hop.latency = Some(latency);
        hop.responded = true;
        let Some((peer, reason)) = next else {
            return self.on_dead_end(request_id, from, out);
        };
        // Every hop must be closer to the id, so that the lookup terminates.
        let remaining = |peer: &Peer| self.id_space.distance(peer.id, lookup.target);
        if reason != Reason::Responsible && remaining(from) <= remaining(&peer) {
            return self.on_dead_end(request_id, from, out);
        }
        self.advance(request_id, Some((peer, reason)), out);
    }

    /// Fails a lookup because `peer` could not bring it any closer to its id.
    fn on_dead_end(&mut self, request_id: RequestId, peer: &Peer, out: &mut Outbox<Self>) {
        if self.config.additions.retries {
            return self.reroute(request_id, peer, out); // retries.rs
        }
        self.finish_lookup(request_id, None, out);
    }

    /// Forwards a recursive lookup, or delivers its operation if it has arrived.
    pub(super) fn on_route(&mut self, route: Route, out: &mut Outbox<Self>) {
        let next = match route.path.len() {
            ..HOPS_LIMIT if !route.last => self.next_hop(route.operation.id, &[]),
            _ => None,
        };
        match next {
            Some((peer, reason)) if peer != self.config.me => {
                let mut path = route.path;
                path.push(Hop { peer: peer.clone(), reason, latency: None, responded: true });
                let last = reason == Reason::Responsible;
                self.send(&peer, Body::Route(Route { path, last, ..route }), out);
            }
            Some(_) | None => {
                let caller = Caller::Route(route.origin, route.request_id, route.path);
                out.notify(Upcall::Deliver(caller, None, route.operation));
            }
        }
    }

    /// Ends a lookup that has found the successor, or delivers its operation there.
    pub(super) fn arrive(
        &mut self,
        request_id: RequestId,
        peer: &Peer,
        reason: Reason,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let Some(operation) = lookup.operation().cloned() else {
            return self.finish_lookup(request_id, Some(peer.clone()), out);
        };
        let is_me = *peer == self.config.me;
        if !is_me || lookup.path.last().is_some_and(|hop| hop.peer != *peer) {
            lookup.path.push(Hop { peer: peer.clone(), reason, latency: None, responded: is_me });
        }
        self.deliver(request_id, None, operation, out);
    }

    /// Sends an operation to the last node on the path of a lookup.
    pub(super) fn deliver(
        &mut self,
        request_id: RequestId,
        attempt: Option<Attempt>,
        operation: Operation,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get(&request_id) else { return };
        let Some(hop) = lookup.path.last() else { return };
        if hop.peer == self.config.me {
            return out.notify(Upcall::Deliver(Caller::Own(request_id), attempt, operation));
        }
        let request = PeerRequest::Execute { attempt, operation };
        self.call(&hop.peer.clone(), request, Purpose::Lookup(request_id), out);
    }

    /// Hands a lookup's result to whoever started it. `found` is `None` if the lookup failed.
    pub(super) fn finish_lookup(
        &mut self,
        request_id: RequestId,
        found: Option<Peer>,
        out: &mut Outbox<Self>,
    ) {
        if self.carries_operation(request_id) {
            return out.notify(Upcall::Undelivered(request_id));
        }
        let Some(lookup) = self.lookups.remove(&request_id) else { return };
        match lookup.goal {
            Goal::Join => self.on_successor_found(found, lookup.through, out),
            Goal::Finger(index) => {
                // The node that answered may not have heard yet that its successor is gone.
                let found = found.filter(|peer| !self.detector.is_gone(peer.id));
                self.finish_fix_fingers(index, found.as_ref());
            }
            Goal::Merge => self.finish_strong_stabilize(found.as_ref(), out), // merging.rs
            Goal::Find(caller) => out.notify(Upcall::Found(caller, found)),
            Goal::Deliver(_) => (),
        }
    }

    pub(super) fn carries_operation(&self, request_id: RequestId) -> bool {
        self.lookups.get(&request_id).is_some_and(|lookup| lookup.operation().is_some())
    }

    pub(super) fn on_executed(
        &mut self,
        request_id: RequestId,
        latency: Duration,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        if let Some(hop) = lookup.path.last_mut()
            && !hop.responded
        {
            hop.responded = true;
            hop.latency = Some(latency);
        }
        out.notify(Upcall::Delivered(request_id, outcome));
    }

    /// The result of a recursive lookup has arrived.
    pub(super) fn on_routed(
        &mut self,
        request_id: RequestId,
        outcome: Outcome,
        path: Vec<Hop>,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let current = lookup.expected.take();
        let is_late = current.is_none_or(|expected| !self.calls.pending.contains_key(&expected));
        // After a timeout, a retry is already running, so only a final result is still useful.
        if lookup.operation().is_none()
            || path.first().is_none_or(|hop| hop.peer != self.config.me)
            || (is_late && matches!(outcome, Outcome::Rejected(_) | Outcome::Located(_)))
        {
            return self.calls.ignored += 1;
        }
        lookup.path = path;
        if let Some(expected) = current {
            self.calls.pending.remove(&expected);
            out.disarm(RingTimer::Rpc(expected));
        }
        out.notify(Upcall::Delivered(request_id, outcome));
    }
}
