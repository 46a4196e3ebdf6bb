//! Lookups, the paper's `find_successor` (section IV-D): each node on the path names the closest
//! preceding node that it knows, until one knows the successor of the id.
//!
//! An iterative lookup queries each node in turn. If a node does not respond, the previous one is
//! queried for another route. A recursive lookup is forwarded from node to node. If its result does
//! not arrive in time, it is retried iteratively. Lookups for local callers are repeated, with a
//! backoff, until their deadline.
//!
//! A save or remove first locates the responsible node, and is then sent to it together with that
//! node's time. So a retry or a delayed message cannot take effect a second time.

use std::time::Duration;

use protocol::{Outbox, RequestId, Trace};

use crate::replication::Caller;
use crate::{
    Action, Attempt, Body, Chord, Hop, Id, Interval, Mode, Notification, Operation, OperationError,
    OperationResult, Outcome, Peer, PeerRequest, Purpose, Reason, Rejection, Route, Timer,
    Timestamp, WriteId,
};
use crate::{EXCLUDED_LIMIT, HOPS_LIMIT};

/// The backoff between two attempts doubles between these limits.
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(640);

#[derive(Debug)]
pub(crate) struct Lookup {
    target: Id,
    pub(crate) goal: Goal,
    /// The node that is queried first, if not this one.
    through: Option<Peer>,
    mode: Mode,
    path: Vec<Hop>,
    /// The pending request whose timeout guards a recursive lookup.
    expected: Option<RequestId>,
    excluded: Vec<Id>,
    started_at: Duration,
    /// When the local caller stops waiting.
    deadline: Duration,
    attempts: u32,
    /// How often a save or remove was sent and may have taken effect.
    writes_sent: u32,
    /// The time of the responsible node before the first of these.
    since: Option<Timestamp>,
    reason: OperationError,
}

#[derive(Clone, Debug)]
pub(crate) enum Goal {
    /// Executes the operation of the local caller with this request id.
    Execute(RequestId, Operation),
    /// Finds the successor, to join the ring.
    Join,
    /// Finds a successor in a separate ring.
    StrongStabilize,
    Finger(u32),
    /// Finds the node that knows the group of this interval.
    Inquire(Interval),
}

impl Chord {
    /// The id and the known path of the newest unfinished lookup for a local caller.
    pub fn newest_lookup(&self) -> Option<(Id, &[Hop])> {
        let lookups = self.callers.values().filter_map(|request_id| self.lookups.get(request_id));
        let lookup = lookups.max_by_key(|lookup| lookup.started_at)?;
        Some((lookup.target, &lookup.path))
    }

    pub(crate) fn on_execute(
        &mut self,
        caller: RequestId,
        operation: Operation,
        mode: Mode,
        timeout: Duration,
        out: &mut Outbox<Self>,
    ) {
        let error = if self.callers.contains_key(&caller) {
            Some(OperationError::Busy)
        } else if self.is_leaving() {
            Some(OperationError::NotReady)
        } else if self.config.max_lookups <= self.callers.len() {
            Some(OperationError::Busy)
        } else if !self.id_space.contains(operation.id) {
            Some(OperationError::LookupFailed)
        } else {
            None
        };
        if let Some(error) = error {
            self.totals.failed += 1;
            return out.notify(Notification::Completed(caller, Err(error)));
        }
        let target = operation.id;
        let request_id = self.begin(target, Goal::Execute(caller, operation), None, mode);
        if let Some(lookup) = self.lookups.get_mut(&request_id) {
            lookup.deadline = self.now.saturating_add(timeout);
        }
        self.callers.insert(caller, request_id);
        out.arm(Timer::Deadline(caller), timeout);
        self.start_attempt(request_id, out);
    }

    pub(crate) fn look_up_through(
        &mut self,
        other: &Peer,
        target: Id,
        goal: Goal,
        out: &mut Outbox<Self>,
    ) {
        let request_id = self.begin(target, goal, Some(other.clone()), Mode::Iterative);
        self.start_attempt(request_id, out);
    }

    fn begin(&mut self, target: Id, goal: Goal, through: Option<Peer>, mode: Mode) -> RequestId {
        let request_id = self.request_id();
        let lookup = Lookup {
            target,
            goal,
            through,
            mode,
            path: Vec::new(),
            expected: None,
            excluded: Vec::new(),
            started_at: self.now,
            deadline: Duration::MAX,
            attempts: 0,
            writes_sent: 0,
            since: None,
            reason: OperationError::NotReady,
        };
        self.lookups.insert(request_id, lookup);
        request_id
    }

    pub(crate) fn start_attempt(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let me = self.config.me.clone();
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        lookup.path = vec![Hop { peer: me, reason: Reason::Entry, latency: None, responded: true }];
        lookup.excluded.clear();
        match (&lookup.goal, &lookup.through) {
            // The node looks for its successor, so the result must not be the node itself.
            (Goal::Join | Goal::StrongStabilize, _) => lookup.excluded.push(self.config.me.id),
            (Goal::Execute(..) | Goal::Finger(_) | Goal::Inquire(_), _) => (),
        }
        let target = lookup.target;
        let excluded = lookup.excluded.clone();
        let next = match lookup.through.clone() {
            Some(other) => Some((other, Reason::Entry)),
            None => self.next_hop(target, &excluded),
        };
        self.advance(request_id, next, out);
    }

    /// One step of `find_successor`: the responsible node if this node knows it, otherwise the
    /// closest preceding node.
    pub(crate) fn next_hop(&self, target: Id, excluded: &[Id]) -> Option<(Peer, Reason)> {
        if !self.is_member() || !self.id_space.contains(target) {
            return None;
        }
        let me = &self.config.me;
        let is_excluded = |id: Id| excluded.contains(&id);
        if !is_excluded(me.id)
            && self.own_interval().is_some_and(|own| own.contains(target, self.id_space))
        {
            return Some((me.clone(), Reason::Responsible));
        }
        let mut before = me.id;
        for peer in self.successors.iter().filter(|peer| !is_excluded(peer.id)) {
            if Interval::new(before, peer.id).contains(target, self.id_space) {
                return Some((peer.clone(), Reason::Responsible));
            }
            before = peer.id;
        }
        self.closest_preceding_node(target, excluded)
    }

    /// The node in the finger table or the successor list that most closely precedes an id.
    fn closest_preceding_node(&self, target: Id, excluded: &[Id]) -> Option<(Peer, Reason)> {
        let me = &self.config.me;
        let is_excluded = |id: Id| excluded.contains(&id);
        let successors = (0u32..).zip(&self.successors);
        let successors = successors.map(|(index, peer)| (Reason::Successor(index), peer));
        let fingers = self.fingers.with_index();
        let fingers = fingers.map(|(index, peer)| (Reason::Finger(index), peer));
        let known = successors.chain(fingers).filter(|(_, peer)| {
            self.id_space.is_between(peer.id, me.id, target) && !is_excluded(peer.id)
        });
        // Prefer nodes that responded to their last request.
        let (reason, peer) = known.max_by_key(|(reason, peer)| {
            let distance = self.id_space.distance(me.id, peer.id);
            (self.detector.is_responsive(peer.id), distance, matches!(reason, Reason::Finger(_)))
        })?;
        Some((peer.clone(), reason))
    }

    fn advance(
        &mut self,
        request_id: RequestId,
        next: Option<(Peer, Reason)>,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let Some((peer, reason)) = next.filter(|_| lookup.path.len() < HOPS_LIMIT) else {
            return self.retry_later(request_id, out);
        };
        let is_first_hop = lookup.path.len() == 1;
        if reason == Reason::Responsible {
            return self.send_to_owner(request_id, &peer, reason, out);
        }
        if peer == self.config.me || lookup.excluded.contains(&peer.id) {
            return self.retry_later(request_id, out);
        }
        lookup.path.push(Hop { peer: peer.clone(), reason, latency: None, responded: false });
        match (&lookup.goal, lookup.mode) {
            (Goal::Execute(_, operation), Mode::Recursive) if is_first_hop => {
                let operation = operation.first_step();
                let mut path = lookup.path.clone();
                if let Some(hop) = path.last_mut() {
                    hop.responded = true;
                }
                // The request only arms a timeout: the result arrives as `Body::Routed`.
                let expected = self.await_response(&peer, Purpose::Lookup(request_id), out);
                if let Some(lookup) = self.lookups.get_mut(&request_id) {
                    lookup.expected = Some(expected);
                }
                let origin = self.config.me.clone();
                let route = Route { origin, request_id, operation, last: false, path };
                self.send(&peer, Body::Route(route), out);
            }
            (_, Mode::Iterative | Mode::Recursive) => {
                let request = lookup.next_hop_request();
                self.send_request(&peer, request, Purpose::Lookup(request_id), out);
            }
        }
    }

    fn send_to_owner(
        &mut self,
        request_id: RequestId,
        peer: &Peer,
        reason: Reason,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let operation = match &lookup.goal {
            Goal::Execute(_, operation) => operation.first_step(),
            Goal::Join | Goal::StrongStabilize | Goal::Finger(_) | Goal::Inquire(_) => {
                return self.finish_internal(request_id, Some(peer.clone()), out);
            }
        };
        let is_me = *peer == self.config.me;
        if !is_me || lookup.path.last().is_some_and(|hop| hop.peer != *peer) {
            lookup.path.push(Hop { peer: peer.clone(), reason, latency: None, responded: is_me });
        }
        self.execute_at(peer, request_id, None, operation, out);
    }

    fn execute_at(
        &mut self,
        peer: &Peer,
        request_id: RequestId,
        attempt: Option<Attempt>,
        operation: Operation,
        out: &mut Outbox<Self>,
    ) {
        if *peer == self.config.me {
            return self.serve(Caller::Own(request_id), attempt, operation, out);
        }
        let request = PeerRequest::Execute { attempt, operation };
        self.send_request(peer, request, Purpose::Lookup(request_id), out);
    }

    /// The responsible node has responded with its time, so a save or remove is now sent to it.
    fn on_located(&mut self, request_id: RequestId, time: Timestamp, out: &mut Outbox<Self>) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let operation = match &lookup.goal {
            Goal::Execute(_, operation) if operation.is_write() => operation.clone(),
            Goal::Execute(..)
            | Goal::Join
            | Goal::StrongStabilize
            | Goal::Finger(_)
            | Goal::Inquire(_) => return self.finish(request_id, Outcome::Located(time), out),
        };
        // After a pause, messages arrive before the timer of the deadline fires. A retry this late
        // could restore a key whose tombstone has expired.
        if lookup.deadline <= self.now {
            return;
        }
        let owner = lookup.path.last().map_or(&self.config.me, |hop| &hop.peer).clone();
        let write = WriteId { origin: self.config.me.id, request_id };
        let attempt = Attempt { write, since: *lookup.since.get_or_insert(time) };
        lookup.writes_sent += 1;
        self.execute_at(&owner, request_id, Some(attempt), operation, out);
    }

    fn finish_internal(
        &mut self,
        request_id: RequestId,
        found: Option<Peer>,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.remove(&request_id) else { return };
        let other = found.as_ref().filter(|peer| **peer != self.config.me);
        match lookup.goal {
            Goal::Join => self.on_successor_found(other, out),
            Goal::StrongStabilize => {
                other.into_iter().for_each(|peer| self.on_separate_ring(peer, out))
            }
            Goal::Finger(index) => self.on_finger(index, found.as_ref()),
            Goal::Inquire(interval) => {
                if let Some(peer) = other {
                    let request = PeerRequest::GetAssignments(interval);
                    self.send_request(peer, request, Purpose::Inquire, out);
                }
            }
            Goal::Execute(..) => (),
        }
    }

    pub(crate) fn on_next_hop(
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
            return self.reroute(request_id, from, out);
        };
        // Every hop must be closer to the id, so that the lookup terminates.
        let remaining = |peer: &Peer| self.id_space.distance(peer.id, lookup.target);
        if reason != Reason::Responsible && remaining(from) <= remaining(&peer) {
            return self.reroute(request_id, from, out);
        }
        self.advance(request_id, Some((peer, reason)), out);
    }

    pub(crate) fn on_lookup_timeout(
        &mut self,
        request_id: RequestId,
        peer: &Peer,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        if lookup.mode == Mode::Recursive && lookup.path.len() == 2 {
            // The forwarded lookup was lost somewhere on its path.
            lookup.mode = Mode::Iterative;
            return self.start_attempt(request_id, out);
        }
        self.reroute(request_id, peer, out);
    }

    /// Excludes a node, and requests another route from the last one that responded.
    fn reroute(&mut self, request_id: RequestId, peer: &Peer, out: &mut Outbox<Self>) {
        let me = self.config.me.clone();
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        if lookup.excluded.len() == EXCLUDED_LIMIT || lookup.path.len() == HOPS_LIMIT {
            return self.retry_later(request_id, out);
        }
        lookup.excluded.push(peer.id);
        let trusted = |hop: &&Hop| {
            hop.responded
                && hop.reason != Reason::Redirected
                && !lookup.excluded.contains(&hop.peer.id)
        };
        let last = lookup.path.iter().rev().find(trusted).map(|hop| hop.peer.clone());
        let target = lookup.target;
        let request = lookup.next_hop_request();
        match last {
            Some(last) if last != me => {
                self.send_request(&last, request, Purpose::Lookup(request_id), out)
            }
            // A lookup through another node cannot start at this one.
            _ if lookup.through.is_some() => self.retry_later(request_id, out),
            _ => {
                let excluded = lookup.excluded.clone();
                let next = self.next_hop(target, &excluded);
                self.advance(request_id, next, out);
            }
        }
    }

    /// Schedules the next attempt for a local caller. The node's internal lookups fail instead,
    /// because maintenance repeats them. A leaving node does not retry either, because its callers
    /// can use another node.
    pub(crate) fn retry_later(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let leaving = self.is_leaving();
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        if !matches!(lookup.goal, Goal::Execute(..)) {
            return self.finish_internal(request_id, None, out);
        }
        if leaving {
            let reason = lookup.reason;
            return self.fail(request_id, reason, out);
        }
        let backoff = MIN_BACKOFF * (1 << lookup.attempts.min(16));
        lookup.attempts += 1;
        lookup.mode = Mode::Iterative;
        out.arm(Timer::Retry(request_id), backoff.min(MAX_BACKOFF));
    }

    pub(crate) fn on_executed(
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
        self.on_outcome(request_id, outcome, out);
    }

    pub(crate) fn on_routed(
        &mut self,
        request_id: RequestId,
        outcome: Outcome,
        path: Vec<Hop>,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let current = lookup.expected.take();
        let late = current.is_none_or(|expected| !self.pending.contains_key(&expected));
        // After the timeout, the retry is in progress. Only a final result is still used.
        if path.first().is_none_or(|hop| hop.peer != self.config.me)
            || (late && matches!(outcome, Outcome::Rejected(_) | Outcome::Located(_)))
        {
            return self.totals.ignored += 1;
        }
        lookup.path = path;
        if let Some(expected) = current {
            self.pending.remove(&expected);
            out.disarm(Timer::Rpc(expected));
        }
        self.on_outcome(request_id, outcome, out);
    }

    /// Handles the result of an operation: finishes, follows a redirect, or retries.
    pub(crate) fn on_outcome(
        &mut self,
        request_id: RequestId,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        match outcome {
            Outcome::Rejected(Rejection::NotResponsible(peer)) => {
                let owner = lookup.path.last().map_or(lookup.target, |hop| hop.peer.id);
                // The predecessor must be closer to the id, and still at or after it.
                let remaining = |id: Id| self.id_space.distance(lookup.target, id);
                let nearer = remaining(peer.id) < remaining(owner);
                lookup.reason = OperationError::LookupFailed;
                if nearer
                    && peer != self.config.me
                    && !lookup.excluded.contains(&peer.id)
                    && lookup.path.len() < HOPS_LIMIT
                {
                    return self.send_to_owner(request_id, &peer, Reason::Redirected, out);
                }
                self.retry_later(request_id, out);
            }
            Outcome::Rejected(Rejection::NotReady) => {
                lookup.reason = OperationError::NotReady;
                self.retry_later(request_id, out);
            }
            Outcome::Rejected(Rejection::NoQuorum) => {
                lookup.reason = OperationError::NoQuorum;
                self.retry_later(request_id, out);
            }
            // The only attempt had no effect, so the write can begin again.
            Outcome::Rejected(Rejection::Outdated) if lookup.writes_sent == 1 => {
                lookup.writes_sent = 0;
                lookup.since = None;
                self.retry_later(request_id, out);
            }
            Outcome::Rejected(Rejection::Outdated) => {
                self.fail(request_id, OperationError::Unknown, out);
            }
            Outcome::Rejected(reason @ (Rejection::Busy | Rejection::Full)) => {
                lookup.writes_sent = lookup.writes_sent.saturating_sub(1);
                let is_full = reason == Rejection::Full;
                let error = if is_full { OperationError::Full } else { OperationError::Busy };
                self.fail(request_id, error, out);
            }
            Outcome::Located(time) => self.on_located(request_id, time, out),
            Outcome::Found(_)
            | Outcome::Missing
            | Outcome::Saved
            | Outcome::Exists
            | Outcome::Removed
            | Outcome::Listed(_) => self.finish(request_id, outcome, out),
        }
    }

    fn finish(&mut self, request_id: RequestId, outcome: Outcome, out: &mut Outbox<Self>) {
        let Some((caller, lookup)) = self.end(request_id, out) else { return };
        let owner = lookup.path.last().map_or(&self.config.me, |hop| &hop.peer).clone();
        self.totals.completed += 1;
        self.totals.hops += lookup.path.len() as u64 - 1;
        self.totals.lookup_time += self.now.saturating_sub(lookup.started_at);
        let completed = OperationResult { outcome, owner, path: lookup.path };
        out.notify(Notification::Completed(caller, Ok(completed)));
    }

    fn fail(&mut self, request_id: RequestId, error: OperationError, out: &mut Outbox<Self>) {
        let Some((caller, lookup)) = self.end(request_id, out) else { return };
        self.totals.failed += 1;
        let error = if lookup.writes_sent == 0 { error } else { OperationError::Unknown };
        out.notify(Notification::Completed(caller, Err(error)));
    }

    fn end(
        &mut self,
        request_id: RequestId,
        out: &mut Outbox<Self>,
    ) -> Option<(RequestId, Lookup)> {
        let lookup = self.lookups.remove(&request_id)?;
        let Goal::Execute(caller, _) = lookup.goal else { return None };
        self.callers.remove(&caller);
        out.disarm(Timer::Deadline(caller));
        out.disarm(Timer::Retry(request_id));
        Some((caller, lookup))
    }

    pub(crate) fn on_deadline(&mut self, caller: RequestId, out: &mut Outbox<Self>) {
        let Some(request_id) = self.callers.get(&caller).copied() else { return };
        let Some(lookup) = self.lookups.get(&request_id) else { return };
        let error = if self.is_member() { lookup.reason } else { OperationError::NotReady };
        self.fail(request_id, error, out);
    }

    pub(crate) fn cancel(&mut self, caller: RequestId, out: &mut Outbox<Self>) {
        if let Some(request_id) = self.callers.get(&caller).copied() {
            self.end(request_id, out);
        }
    }

    /// Forwards a recursive lookup, or executes it if this node is responsible.
    pub(crate) fn on_route(&mut self, route: Route, out: &mut Outbox<Self>) {
        let target = route.operation.id;
        let next = match route.path.len() {
            ..HOPS_LIMIT if !route.last => self.next_hop(target, &[]),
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
                self.serve(caller, None, route.operation, out);
            }
        }
    }
}

impl Operation {
    /// The operation that a lookup carries: a save or remove only locates the responsible node.
    fn first_step(&self) -> Self {
        let action = if self.is_write() { Action::Locate } else { self.action.clone() };
        Self { action, key: self.key.clone(), ..*self }
    }

    pub(crate) fn is_write(&self) -> bool {
        match self.action {
            Action::Locate | Action::Find | Action::List { .. } => false,
            Action::Save(_) | Action::Overwrite(_) | Action::Remove => true,
        }
    }
}

impl Lookup {
    fn next_hop_request(&self) -> PeerRequest {
        let trace = match &self.goal {
            Goal::Execute(_, operation) => operation.trace,
            Goal::Join | Goal::StrongStabilize | Goal::Finger(_) | Goal::Inquire(_) => {
                Trace::default()
            }
        };
        PeerRequest::NextHop { id: self.target, excluded: self.excluded.clone(), trace }
    }
}
