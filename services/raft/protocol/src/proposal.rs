//! Commands: appending them to the log, returning their results, and limiting how many are pending.
//!
//! A deposed leader keeps the callers of its uncommitted entries. If such an entry is committed
//! after all, the caller receives the result. If an entry of a later term is committed first, the
//! command had no effect. Until then a different entry at the same index proves nothing (figure
//! 3.7).

use std::collections::{BTreeSet, btree_map};

use protocol::{NodeId, Outbox, RequestId, Trace};

use crate::log::command_size;
use crate::store::{self, Action, Answer, Command, Query};
use crate::{Entry, Index, Message, Notification, Payload, Raft, Refusal, Role, Route, Term};

/// The number of used tickets remembered for one member, to detect repeated messages.
const USED_TICKETS_LIMIT: usize = 65_536;

/// A ticket consists of a random incarnation number of its server, and a counter in the lower bits.
pub(crate) const INCARNATION_SHIFT: u32 = 31;
const INCARNATIONS_LIMIT: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    Local(RequestId),
    /// A member that forwarded a command.
    Proposal(NodeId, RequestId),
    /// A member that forwarded a membership change or a leadership transfer.
    Change(NodeId, RequestId),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Forwarded {
    pub(crate) caller: RequestId,
    pub(crate) to: NodeId,
}

/// The tickets used by one member, so that a repeated message is processed once.
#[derive(Debug, Default)]
pub(crate) struct UsedTickets {
    /// By incarnation, the latest last.
    incarnations: Vec<(u64, BTreeSet<RequestId>)>,
}

impl UsedTickets {
    /// Returns false if the ticket was used before, or is older than the remembered ones.
    pub(crate) fn insert(&mut self, request_id: RequestId) -> bool {
        let number = request_id.0 >> INCARNATION_SHIFT;
        let Some((_, used)) = self.incarnations.iter_mut().find(|(known, _)| *known == number)
        else {
            if self.incarnations.len() >= INCARNATIONS_LIMIT {
                self.incarnations.remove(0);
            }
            self.incarnations.push((number, BTreeSet::from([request_id])));
            return true;
        };
        if used.len() < USED_TICKETS_LIMIT {
            return used.insert(request_id);
        }
        let is_new = used.first() < Some(&request_id) && used.insert(request_id);
        if is_new {
            used.pop_first();
        }
        is_new
    }
}

impl Raft {
    pub(crate) fn on_proposal(
        &mut self,
        request_id: RequestId,
        command: Command,
        route: Route,
        out: &mut Outbox<Self>,
    ) {
        if let Err((field, problem)) = store::check(&command.action) {
            return out.notify(Notification::Refused(request_id, Refusal::Invalid(field, problem)));
        }
        if let Role::Leader(_) = self.role {
            return self.propose(Origin::Local(request_id), command, out);
        }
        let term = self.term;
        self.forward(
            request_id,
            route,
            |request_id| Message::Propose(term, request_id, command),
            out,
        );
    }

    /// Sends a request of a local caller to the leader, if `route` allows it.
    pub(crate) fn forward(
        &mut self,
        caller: RequestId,
        route: Route,
        message: impl FnOnce(RequestId) -> Message,
        out: &mut Outbox<Self>,
    ) {
        match self.forward_target(route, self.forwarded.len()) {
            Ok(to) => {
                self.serial += 1;
                let request_id = RequestId(self.serial);
                self.forwarded.insert(request_id, Forwarded { caller, to });
                out.send(to, message(request_id));
            }
            Err(refusal) => out.notify(Notification::Refused(caller, refusal)),
        }
    }

    /// Returns the leader if `route` allows forwarding and fewer than the limit are `waiting`.
    pub(crate) fn forward_target(&self, route: Route, waiting: usize) -> Result<NodeId, Refusal> {
        match (self.leader, route) {
            (Some(_), Route::Forward) if waiting >= self.config.waiting_limit => Err(Refusal::Busy),
            (Some(leader), Route::Forward) if !self.leader_gone => Ok(leader),
            (leader, _) => Err(Refusal::NotLeader(leader)),
        }
    }

    pub(crate) fn on_propose(
        &mut self,
        (from, request_id): (NodeId, RequestId),
        term: Term,
        command: Command,
        out: &mut Outbox<Self>,
    ) {
        let origin = Origin::Proposal(from, request_id);
        let current = self.term == term;
        match self.as_leader() {
            Some(leader) if current => {
                if leader.seen.entry(from).or_default().insert(request_id) {
                    self.propose(origin, command, out);
                }
            }
            // This may repeat a message that this server accepted while it led in that term.
            Some(_) | None => self.reject(origin, Refusal::Unknown, out),
        }
    }

    fn propose(&mut self, origin: Origin, command: Command, out: &mut Outbox<Self>) {
        let uncommitted = self.as_leader().map_or(0, |leader| leader.uncommitted);
        let size = command_size(&command);
        let puts = matches!(command.action, Action::Put { .. });
        let bytes = self.store.counts().bytes + (uncommitted + size) as u64;
        if self.transfer.is_some() {
            self.reject(origin, Refusal::HandingOver, out);
        } else if uncommitted > self.config.uncommitted_bytes
            || self.waiting.len() >= self.config.waiting_limit
        {
            self.reject(origin, Refusal::Busy, out);
        } else if puts && bytes > self.config.store_bytes {
            self.reject(origin, Refusal::Full, out);
        } else {
            let trace = command.trace;
            self.append(Payload::Command(command), Some(origin), out);
            if trace != Trace::default() {
                out.notify(Notification::Logged(self.log.last().0, trace));
            }
        }
    }

    pub(crate) fn answer_caller(
        &mut self,
        entry: &Entry,
        answer: Option<Answer>,
        out: &mut Outbox<Self>,
    ) {
        self.reject_before(entry.term, out);
        let Some(origin) = self.waiting.remove(&(entry.term, entry.index)) else { return };
        if let Payload::Command(command) = &entry.payload
            && command.trace != Trace::default()
        {
            out.notify(Notification::Committed(entry.index));
        }
        match (origin, answer) {
            (Origin::Local(request_id), Some(answer)) => {
                out.notify(Notification::Answered(request_id, answer, entry.index));
            }
            (Origin::Proposal(peer, request_id), Some(answer)) => {
                out.send(peer, Message::Proposed(request_id, Ok(answer)));
            }
            (origin, _) => self.confirm(origin, out),
        }
    }

    /// Once an entry of `term` is committed, no later leader has entries of earlier terms.
    pub(crate) fn reject_before(&mut self, term: Term, out: &mut Outbox<Self>) {
        while let Some(first) = self.waiting.first_entry()
            && first.key().0 < term
        {
            let origin = first.remove();
            self.reject(origin, Refusal::Overwritten, out);
        }
    }

    pub(crate) fn confirm(&self, origin: Origin, out: &mut Outbox<Self>) {
        match origin {
            Origin::Local(request_id) => out.notify(Notification::Done(request_id)),
            Origin::Proposal(peer, request_id) | Origin::Change(peer, request_id) => {
                out.send(peer, Message::Administered(request_id, Ok(())));
            }
        }
    }

    pub(crate) fn reject(&self, origin: Origin, refusal: Refusal, out: &mut Outbox<Self>) {
        match origin {
            Origin::Local(request_id) => out.notify(Notification::Refused(request_id, refusal)),
            Origin::Proposal(peer, request_id) => {
                out.send(peer, Message::Proposed(request_id, Err(refusal)));
            }
            Origin::Change(peer, request_id) => {
                out.send(peer, Message::Administered(request_id, Err(refusal)));
            }
        }
    }

    /// The leader answered a forwarded request. Only commands have an answer besides success.
    pub(crate) fn on_forwarded(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        outcome: Result<Option<Answer>, Refusal>,
        out: &mut Outbox<Self>,
    ) {
        let btree_map::Entry::Occupied(request) = self.forwarded.entry(request_id) else { return };
        if request.get().to != from {
            return;
        }
        let Forwarded { caller, .. } = request.remove();
        out.notify(match outcome {
            Ok(Some(answer)) => Notification::Answered(caller, answer, Index(0)),
            Ok(None) => Notification::Done(caller),
            Err(refusal) => Notification::Refused(caller, refusal),
        });
    }

    /// The outcome of forwarded commands is unknown; reads are safe to retry.
    pub(crate) fn fail_forwarded(&mut self, out: &mut Outbox<Self>) {
        for (_, Forwarded { caller, .. }) in std::mem::take(&mut self.forwarded) {
            out.notify(Notification::Refused(caller, Refusal::Unknown));
        }
        self.fail_reads(out);
    }

    pub(crate) fn cancel(&mut self, request_id: RequestId) {
        self.forwarded.retain(|_, forwarded| forwarded.caller != request_id);
        self.reads.cancel(request_id);
        if let Some(leader) = self.as_leader() {
            leader.pending_reads.retain(|read| !read.is_from(request_id));
        }
    }

    pub(crate) fn answer_query(
        &self,
        request_id: RequestId,
        query: &Query,
        out: &mut Outbox<Self>,
    ) {
        match store::check_query(query) {
            Ok(()) => {
                let answer = self.store.query(query);
                out.notify(Notification::Answered(request_id, answer, self.applied));
            }
            Err((field, problem)) => {
                out.notify(Notification::Refused(request_id, Refusal::Invalid(field, problem)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_tickets_are_detected_per_incarnation() {
        let mut seen = UsedTickets::default();
        let request_id =
            |incarnation: u64, count: u64| RequestId((incarnation << INCARNATION_SHIFT) + count);
        for count in 1..=USED_TICKETS_LIMIT as u64 + 10 {
            assert!(seen.insert(request_id(9, count)));
        }
        for count in [1, 11, USED_TICKETS_LIMIT as u64 + 10] {
            assert!(!seen.insert(request_id(9, count)), "{count}");
        }
        // A lower incarnation number is not a repetition.
        assert!(seen.insert(request_id(3, 1)));
        assert!(!seen.insert(request_id(3, 1)));
        assert!(!seen.insert(request_id(9, 12)));
    }
}
