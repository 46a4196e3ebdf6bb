//! Lookups (section IV-D of the paper): each node on the path names the closest preceding node that
//! it knows, until one knows the successor of the id.
//!
//! An iterative lookup asks each node in turn. If a node does not answer, it asks the last one that
//! did for another route. A recursive lookup is forwarded from node to node. If its result does not
//! arrive in time, it is retried iteratively. Lookups for local callers are repeated, with a
//! backoff, until their time is over.

use std::time::Duration;

use protocol::{Outbox, RequestId, Trace};

use crate::keeping::Caller;
use crate::{AVOID_LIMIT, HOPS_LIMIT};
use crate::{
    Action, Body, Chord, Decline, Hop, Id, Interval, Mode, Notification, Operation, Outcome, Peer,
    Performed, Purpose, Question, Reason, Refusal, Route, Timer, WriteId,
};

/// The backoff between two attempts doubles between these limits.
const LEAST_PAUSE: Duration = Duration::from_millis(10);
const MOST_PAUSE: Duration = Duration::from_millis(640);

#[derive(Debug)]
pub(crate) struct Lookup {
    place: Id,
    pub(crate) goal: Goal,
    /// The node that is asked first, if not this one.
    through: Option<Peer>,
    mode: Mode,
    path: Vec<Hop>,
    /// The ticket of the timeout of a recursive lookup.
    expected: Option<RequestId>,
    avoid: Vec<Id>,
    began: Duration,
    tries: u32,
    /// The number of saves or removes that were sent and whose outcome is unknown.
    unresolved: u32,
    reason: Refusal,
}

#[derive(Clone, Debug)]
pub(crate) enum Goal {
    /// Carries out the operation of the local caller with this ticket.
    Perform(RequestId, Operation),
    /// Finds the successor, to join the ring.
    Join,
    /// Finds a successor in a separate ring.
    StrongStabilise,
    Finger(u32),
    /// Finds the owner of a key for which this node is not responsible.
    Misplaced,
}

impl Chord {
    pub(crate) fn on_perform(
        &mut self,
        caller: RequestId,
        operation: Operation,
        mode: Mode,
        budget: Duration,
        out: &mut Outbox<Self>,
    ) {
        let refusal = match self.callers.contains_key(&caller) {
            true => Some(Refusal::Busy),
            false if self.is_leaving() => Some(Refusal::Unready),
            false if self.config.waiting_limit <= self.lookups.len() => Some(Refusal::Busy),
            false if !self.circle.contains(operation.id) => Some(Refusal::Lost),
            false => None,
        };
        if let Some(refusal) = refusal {
            self.totals.refused += 1;
            return out.notify(Notification::Performed(caller, Err(refusal)));
        }
        let place = operation.id;
        let request_id = self.begin(place, Goal::Perform(caller, operation), None, mode);
        self.callers.insert(caller, request_id);
        out.arm(Timer::Budget(caller), budget);
        self.start_attempt(request_id, out);
    }

    pub(crate) fn look_up_through(
        &mut self,
        other: &Peer,
        place: Id,
        goal: Goal,
        out: &mut Outbox<Self>,
    ) {
        let request_id = self.begin(place, goal, Some(other.clone()), Mode::Iterative);
        self.start_attempt(request_id, out);
    }

    /// Looks up the owner of a key for which this node is not responsible.
    pub(crate) fn find_owner(&mut self, place: Id, out: &mut Outbox<Self>) {
        let request_id = self.begin(place, Goal::Misplaced, None, Mode::Iterative);
        self.start_attempt(request_id, out);
    }

    fn begin(&mut self, place: Id, goal: Goal, through: Option<Peer>, mode: Mode) -> RequestId {
        let request_id = self.request_id();
        let lookup = Lookup {
            place,
            goal,
            through,
            mode,
            path: Vec::new(),
            expected: None,
            avoid: Vec::new(),
            began: self.now,
            tries: 0,
            unresolved: 0,
            reason: Refusal::Unready,
        };
        self.lookups.insert(request_id, lookup);
        request_id
    }

    pub(crate) fn start_attempt(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let me = self.config.me.clone();
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        lookup.path = vec![Hop { peer: me, reason: Reason::Entry, took: None, answered: true }];
        lookup.avoid.clear();
        match (&lookup.goal, &lookup.through) {
            // The node looks for its successor, so the result must not be the node itself.
            (Goal::Join | Goal::StrongStabilise, _) => lookup.avoid.push(self.config.me.id),
            (Goal::Perform(..) | Goal::Finger(_) | Goal::Misplaced, _) => (),
        }
        let (place, avoid) = (lookup.place, lookup.avoid.clone());
        let next = match lookup.through.clone() {
            Some(other) => Some((other, Reason::Entry)),
            None => self.next_hop(place, &avoid),
        };
        self.advance(request_id, next, out);
    }

    /// The next node towards an id, from this node's own tables (the paper's
    /// `closest_preceding_node`).
    pub(crate) fn next_hop(&self, place: Id, avoid: &[Id]) -> Option<(Peer, Reason)> {
        if !self.is_member() || !self.circle.contains(place) {
            return None;
        }
        let me = &self.config.me;
        let avoids = |id: Id| avoid.contains(&id);
        if !avoids(me.id) && self.own_interval().is_some_and(|own| own.contains(place, self.circle))
        {
            return Some((me.clone(), Reason::Responsible));
        }
        let mut before = me.id;
        for peer in self.successors.iter().filter(|peer| !avoids(peer.id)) {
            if Interval::new(before, peer.id).contains(place, self.circle) {
                return Some((peer.clone(), Reason::Responsible));
            }
            before = peer.id;
        }
        let successors = (0u32..).zip(&self.successors);
        let successors = successors.map(|(index, peer)| (Reason::Successor(index), peer));
        let fingers = self.fingers.with_index();
        let fingers = fingers.map(|(index, peer)| (Reason::Finger(index), peer));
        let known = successors
            .chain(fingers)
            .filter(|(_, peer)| self.circle.is_between(peer.id, me.id, place) && !avoids(peer.id));
        // Prefer nodes that answered their last question.
        let (reason, peer) = known.max_by_key(|(reason, peer)| {
            let distance = self.circle.distance(me.id, peer.id);
            (self.suspicion.is_responsive(peer.id), distance, matches!(reason, Reason::Finger(_)))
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
        let first = lookup.path.len() == 1;
        if reason == Reason::Responsible {
            return self.ask_responsible(request_id, &peer, reason, out);
        }
        if peer == self.config.me || lookup.avoid.contains(&peer.id) {
            return self.retry_later(request_id, out);
        }
        lookup.path.push(Hop { peer: peer.clone(), reason, took: None, answered: false });
        match (&lookup.goal, lookup.mode) {
            (Goal::Perform(_, operation), Mode::Recursive) if first => {
                lookup.unresolved += u32::from(operation.is_write());
                let (operation, mut path) = (operation.clone(), lookup.path.clone());
                if let Some(hop) = path.last_mut() {
                    hop.answered = true;
                }
                // The question only arms a timeout: the result arrives as `Body::Routed`.
                let expected = self.await_answer(&peer, Purpose::Lookup(request_id), out);
                if let Some(lookup) = self.lookups.get_mut(&request_id) {
                    lookup.expected = Some(expected);
                }
                let origin = self.config.me.clone();
                let route = Route { origin, request_id, operation, last: false, path };
                self.send(&peer, Body::Route(route), out);
            }
            (_, Mode::Iterative | Mode::Recursive) => {
                let question = lookup.step();
                self.ask(&peer, question, Purpose::Lookup(request_id), out);
            }
        }
    }

    fn ask_responsible(
        &mut self,
        request_id: RequestId,
        peer: &Peer,
        reason: Reason,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let operation = match &lookup.goal {
            Goal::Perform(_, operation) => operation.clone(),
            Goal::Join | Goal::StrongStabilise | Goal::Finger(_) | Goal::Misplaced => {
                return self.finish_internal(request_id, Some(peer.clone()), out);
            }
        };
        let write = WriteId { origin: self.config.me.id, request_id };
        if *peer == self.config.me {
            return self.serve(Caller::Own(request_id), write, operation, out);
        }
        lookup.path.push(Hop { peer: peer.clone(), reason, took: None, answered: false });
        lookup.unresolved += u32::from(operation.is_write());
        self.ask(peer, Question::Perform { write, operation }, Purpose::Lookup(request_id), out);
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
            Goal::Join => self.on_located(other, out),
            Goal::StrongStabilise => {
                other.into_iter().for_each(|peer| self.on_separate_ring(peer, out))
            }
            Goal::Finger(index) => self.on_finger(index, found.as_ref()),
            Goal::Misplaced => {
                other.into_iter().for_each(|peer| self.offer(peer, lookup.place, out))
            }
            Goal::Perform(..) => (),
        }
    }

    pub(crate) fn on_stepped(
        &mut self,
        request_id: RequestId,
        from: &Peer,
        took: Duration,
        next: Option<(Peer, Reason)>,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        let Some(hop) = lookup.path.iter_mut().rev().find(|hop| hop.peer == *from) else { return };
        hop.took = Some(took);
        hop.answered = true;
        let Some((peer, reason)) = next else {
            if let Goal::Join = lookup.goal {
                self.on_rival(from.id);
            }
            return self.reroute(request_id, from, out);
        };
        // Every hop must be closer to the id, so that the lookup ends.
        let left = |peer: &Peer| self.circle.distance(peer.id, lookup.place);
        if reason != Reason::Responsible && left(from) <= left(&peer) {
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

    /// Excludes a node, and asks the last one that answered for another route.
    fn reroute(&mut self, request_id: RequestId, peer: &Peer, out: &mut Outbox<Self>) {
        let me = self.config.me.clone();
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        if lookup.avoid.len() == AVOID_LIMIT || lookup.path.len() == HOPS_LIMIT {
            return self.retry_later(request_id, out);
        }
        lookup.avoid.push(peer.id);
        let trusted = |hop: &&Hop| {
            hop.answered && hop.reason != Reason::Redirected && !lookup.avoid.contains(&hop.peer.id)
        };
        let last = lookup.path.iter().rev().find(trusted).map(|hop| hop.peer.clone());
        let (place, question) = (lookup.place, lookup.step());
        match last {
            Some(last) if last != me => self.ask(&last, question, Purpose::Lookup(request_id), out),
            // A lookup through another node cannot start at this one.
            _ if lookup.through.is_some() => self.retry_later(request_id, out),
            _ => {
                let avoid = lookup.avoid.clone();
                let next = self.next_hop(place, &avoid);
                self.advance(request_id, next, out);
            }
        }
    }

    /// Schedules the next attempt for a local caller. Lookups for the node itself end here, because
    /// maintenance repeats them. A leaving node does not retry either, because its callers can ask
    /// another node.
    pub(crate) fn retry_later(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let leaving = self.is_leaving();
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        if !matches!(lookup.goal, Goal::Perform(..)) {
            return self.finish_internal(request_id, None, out);
        }
        if leaving {
            let reason = lookup.reason;
            return self.refuse(request_id, reason, out);
        }
        let pause = LEAST_PAUSE * (1 << lookup.tries.min(16));
        lookup.tries += 1;
        lookup.mode = Mode::Iterative;
        out.arm(Timer::Again(request_id), pause.min(MOST_PAUSE));
    }

    pub(crate) fn on_performed(
        &mut self,
        request_id: RequestId,
        took: Duration,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        if let Some(hop) = lookup.path.last_mut()
            && !hop.answered
        {
            hop.answered = true;
            hop.took = Some(took);
            lookup.unresolved = lookup.unresolved.saturating_sub(1);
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
        // After the timeout, only a result that was carried out counts.
        if path.first().is_none_or(|hop| hop.peer != self.config.me)
            || (late && matches!(outcome, Outcome::Declined(_)))
        {
            return self.totals.ignored += 1;
        }
        lookup.path = path;
        lookup.unresolved -= u32::from(!late && lookup.unresolved > 0);
        if let Some(expected) = current {
            self.pending.remove(&expected);
            out.disarm(Timer::Patience(expected));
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
            Outcome::Declined(Decline::NotMine(peer)) => {
                let by = lookup.path.last().map_or(lookup.place, |hop| hop.peer.id);
                // The predecessor must be closer to the id, and still at or after it.
                let left = |id: Id| self.circle.distance(lookup.place, id);
                let nearer = left(peer.id) < left(by);
                lookup.reason = Refusal::Lost;
                if nearer
                    && peer != self.config.me
                    && !lookup.avoid.contains(&peer.id)
                    && lookup.path.len() < HOPS_LIMIT
                {
                    return self.ask_responsible(request_id, &peer, Reason::Redirected, out);
                }
                self.retry_later(request_id, out);
            }
            Outcome::Declined(Decline::Unready) => {
                lookup.reason = Refusal::Unready;
                self.retry_later(request_id, out);
            }
            Outcome::Declined(Decline::Busy) => self.refuse(request_id, Refusal::Busy, out),
            Outcome::Declined(Decline::Full) => self.refuse(request_id, Refusal::Full, out),
            Outcome::Located
            | Outcome::Found(_)
            | Outcome::Missing
            | Outcome::Saved
            | Outcome::Exists
            | Outcome::Removed
            | Outcome::Listed(_) => self.finish(request_id, outcome, out),
        }
    }

    fn finish(&mut self, request_id: RequestId, outcome: Outcome, out: &mut Outbox<Self>) {
        let Some((caller, lookup)) = self.end(request_id, out) else { return };
        let by = lookup.path.last().map_or(&self.config.me, |hop| &hop.peer).clone();
        self.totals.performed += 1;
        self.totals.hops += lookup.path.len() as u64 - 1;
        self.totals.took += self.now.saturating_sub(lookup.began);
        let performed = Performed { outcome, by, path: lookup.path };
        out.notify(Notification::Performed(caller, Ok(performed)));
        self.hand_over(out);
    }

    fn refuse(&mut self, request_id: RequestId, refusal: Refusal, out: &mut Outbox<Self>) {
        let Some((caller, lookup)) = self.end(request_id, out) else { return };
        self.totals.refused += 1;
        let refusal = if lookup.unresolved == 0 { refusal } else { Refusal::Unknown };
        out.notify(Notification::Performed(caller, Err(refusal)));
        self.hand_over(out);
    }

    fn end(
        &mut self,
        request_id: RequestId,
        out: &mut Outbox<Self>,
    ) -> Option<(RequestId, Lookup)> {
        let lookup = self.lookups.remove(&request_id)?;
        let Goal::Perform(caller, _) = lookup.goal else { return None };
        self.callers.remove(&caller);
        out.disarm(Timer::Budget(caller));
        out.disarm(Timer::Again(request_id));
        Some((caller, lookup))
    }

    pub(crate) fn expire(&mut self, caller: RequestId, out: &mut Outbox<Self>) {
        let Some(request_id) = self.callers.get(&caller).copied() else { return };
        let (own, member) = (self.has_pending_write(request_id), self.is_member());
        let Some(lookup) = self.lookups.get_mut(&request_id) else { return };
        lookup.unresolved += u32::from(own);
        let refusal = if member { lookup.reason } else { Refusal::Unready };
        self.refuse(request_id, refusal, out);
    }

    pub(crate) fn forget(&mut self, caller: RequestId, out: &mut Outbox<Self>) {
        if let Some(request_id) = self.callers.get(&caller).copied() {
            self.end(request_id, out);
            self.hand_over(out);
        }
    }

    /// Forwards a recursive lookup, or carries it out if this node is responsible.
    pub(crate) fn on_route(&mut self, route: Route, out: &mut Outbox<Self>) {
        let place = route.operation.id;
        let next = match route.path.len() {
            ..HOPS_LIMIT if !route.last => self.next_hop(place, &[]),
            _ => None,
        };
        match next {
            Some((peer, reason)) if peer != self.config.me => {
                let mut path = route.path;
                path.push(Hop { peer: peer.clone(), reason, took: None, answered: true });
                let last = reason == Reason::Responsible;
                self.send(&peer, Body::Route(Route { path, last, ..route }), out);
            }
            Some(_) | None => {
                let write = WriteId { origin: route.origin.id, request_id: route.request_id };
                let caller = Caller::Route(route.origin, route.request_id, route.path);
                self.serve(caller, write, route.operation, out);
            }
        }
    }
}

impl Operation {
    pub(crate) fn is_write(&self) -> bool {
        match self.action {
            Action::Locate | Action::Find | Action::List { .. } => false,
            Action::Save(_) | Action::Overwrite(_) | Action::Remove => true,
        }
    }
}

impl Lookup {
    fn step(&self) -> Question {
        let trace = match &self.goal {
            Goal::Perform(_, operation) => operation.trace,
            Goal::Join | Goal::StrongStabilise | Goal::Finger(_) | Goal::Misplaced => {
                Trace::default()
            }
        };
        Question::Step { id: self.place, avoid: self.avoid.clone(), trace }
    }
}
