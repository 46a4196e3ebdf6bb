//! Commands: appending them to the log, returning their results, and limiting how many are pending.
//!
//! A deposed leader keeps the callers of its uncommitted entries. If such an entry is committed
//! after all, the caller receives the result. If an entry of a later term is committed first, the
//! command had no effect. Until then a different entry at the same index is not conclusive (figure
//! 3.7).
//!
//! A follower that has forwarded a command follows the same rule, because the entry names it. So
//! its caller gets a definite outcome even if the leader dies.

use std::collections::{BTreeSet, btree_map};
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId, Trace};

use crate::{Entry, Error, Message, Notification, Payload, Raft, Role, Route, StateMachine, Term};

/// The number of request ids remembered for one member, to detect duplicate messages.
const RECEIVED_IDS_LIMIT: usize = 65_536;

/// A request id consists of a random incarnation number of its server, and a counter in the lower
/// bits.
pub(crate) const INCARNATION_SHIFT: u32 = 31;
const INCARNATIONS_LIMIT: usize = 4;
/// How many overdue commands a follower sends again at once.
const RETRIES_LIMIT: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    Local(RequestId),
    /// A member that forwarded a command.
    Proposal(NodeId, RequestId),
    /// A member that forwarded a membership change or a leadership transfer.
    ConfChange(NodeId, RequestId),
}

impl Origin {
    pub(crate) fn forwarded_by(self) -> Option<(NodeId, RequestId)> {
        if let Self::Proposal(peer, request_id) = self { Some((peer, request_id)) } else { None }
    }
}

/// A command that this server has sent to the leader of `term`.
#[derive(Debug)]
pub(crate) struct Proposal<S: StateMachine> {
    caller: RequestId,
    pub(crate) term: Term,
    command: S::Command,
    sent_at: Duration,
}

/// A membership change that this server has sent to the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forwarded {
    pub(crate) caller: RequestId,
    pub(crate) to: NodeId,
}

/// The request ids received from one member, so that a duplicate message is processed once.
#[derive(Debug, Default)]
pub(crate) struct ReceivedRequestIds {
    /// By incarnation, the latest last.
    incarnations: Vec<(u64, BTreeSet<RequestId>)>,
}

impl ReceivedRequestIds {
    /// Returns false if the request id was used before, or is older than the remembered ones.
    pub(crate) fn insert(&mut self, request_id: RequestId) -> bool {
        let incarnation = request_id.0 >> INCARNATION_SHIFT;
        let Some((_, used)) = self.incarnations.iter_mut().find(|(known, _)| *known == incarnation)
        else {
            if self.incarnations.len() >= INCARNATIONS_LIMIT {
                self.incarnations.remove(0);
            }
            self.incarnations.push((incarnation, BTreeSet::from([request_id])));
            return true;
        };
        if used.len() < RECEIVED_IDS_LIMIT {
            return used.insert(request_id);
        }
        let is_new = used.first() < Some(&request_id) && used.insert(request_id);
        if is_new {
            used.pop_first();
        }
        is_new
    }
}

impl<S: StateMachine> Raft<S> {
    pub(crate) fn on_proposal(
        &mut self,
        request_id: RequestId,
        command: S::Command,
        route: Route,
        out: &mut Outbox<Self>,
    ) {
        if let Role::Leader(_) = self.role {
            return self.propose(Origin::Local(request_id), command, out);
        }
        match self.forward_target(route, self.proposals.len()) {
            Ok(leader) => {
                let caller = request_id;
                let term = self.current_term;
                let id = self.next_request_id();
                out.send(leader, Message::Propose(term, id, command.clone()));
                self.proposals.insert(id, Proposal { caller, term, command, sent_at: self.now });
            }
            Err(error) => out.notify(Notification::Failed(request_id, error)),
        }
    }

    /// Sends old commands again, because a message may have been lost. The leader ignores
    /// duplicates.
    pub(crate) fn retry_proposals(&mut self, out: &mut Outbox<Self>) {
        let (Some(leader), timeout) = (self.leader, *self.config.election_timeout.end()) else {
            return;
        };
        for (id, proposal) in self.proposals.iter_mut().take(RETRIES_LIMIT) {
            if proposal.term == self.current_term && proposal.sent_at + timeout < self.now {
                proposal.sent_at = self.now;
                out.send(leader, Message::Propose(proposal.term, *id, proposal.command.clone()));
            }
        }
    }

    /// The forwarded commands are not lost, but wait for a slow link.
    pub(crate) fn postpone_retries(&mut self) {
        for proposal in self.proposals.values_mut().take(RETRIES_LIMIT) {
            proposal.sent_at = self.now;
        }
    }

    pub(crate) fn next_request_id(&mut self) -> RequestId {
        self.last_request_id += 1;
        RequestId(self.last_request_id)
    }

    /// Sends a membership change of a local caller to the leader, if `route` allows it.
    pub(crate) fn forward(
        &mut self,
        caller: RequestId,
        route: Route,
        message: impl FnOnce(RequestId) -> Message<S>,
        out: &mut Outbox<Self>,
    ) {
        match self.forward_target(route, self.forwarded.len()) {
            Ok(to) => {
                let request_id = self.next_request_id();
                self.forwarded.insert(request_id, Forwarded { caller, to });
                out.send(to, message(request_id));
            }
            Err(error) => out.notify(Notification::Failed(caller, error)),
        }
    }

    /// Returns the leader if `route` allows forwarding and `pending` is below the limit.
    pub(crate) fn forward_target(&self, route: Route, pending: usize) -> Result<NodeId, Error> {
        match (self.leader, route) {
            (Some(_), Route::Forward) if pending >= self.config.pending_limit => Err(Error::Busy),
            (Some(leader), Route::Forward) if !self.leader_disconnected => Ok(leader),
            (leader, _) => Err(Error::NotLeader(leader)),
        }
    }

    pub(crate) fn on_forwarded_proposal(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        term: Term,
        command: S::Command,
        out: &mut Outbox<Self>,
    ) {
        // The sender learns from the log of a later term that its command had no effect.
        if self.current_term == term
            && let Some(leader) = self.as_leader()
            && leader.received_ids.entry(from).or_default().insert(request_id)
        {
            self.propose(Origin::Proposal(from, request_id), command, out);
        }
    }

    pub(crate) fn on_proposal_rejected(
        &mut self,
        request_id: RequestId,
        error: Error,
        out: &mut Outbox<Self>,
    ) {
        if let Some(Proposal { caller, .. }) = self.proposals.remove(&request_id) {
            out.notify(Notification::Failed(caller, error));
        }
    }

    fn propose(&mut self, origin: Origin, command: S::Command, out: &mut Outbox<Self>) {
        let uncommitted = self.as_leader().map_or(0, |leader| leader.uncommitted);
        if self.transfer.is_some() {
            self.reject(origin, Error::TransferInProgress, out);
        } else if uncommitted > self.config.uncommitted_bytes
            || self.pending.len() >= self.config.pending_limit
        {
            self.reject(origin, Error::Busy, out);
        } else {
            let trace = S::trace(&command);
            self.append(Payload::Command(command), Some(origin), out);
            if trace != Trace::default() {
                out.notify(Notification::CommandAppended(self.log.last().index, trace));
            }
        }
    }

    pub(crate) fn respond_to_caller(
        &mut self,
        entry: &Entry<S>,
        response: Option<S::Response>,
        out: &mut Outbox<Self>,
    ) {
        self.reject_before(entry.term, out);
        let origin = self.pending.remove(&(entry.term, entry.index));
        if origin.is_some() && entry.command().is_some_and(|it| S::trace(it) != Trace::default()) {
            out.notify(Notification::CommandCommitted(entry.index));
        }
        let own = entry.forwarded_by.filter(|(peer, _)| *peer == self.config.me);
        let proposal = own.and_then(|(_, request_id)| self.proposals.remove(&request_id));
        match (proposal.map(|it| Origin::Local(it.caller)).or(origin), response) {
            (Some(Origin::Local(request_id)), Some(response)) => {
                out.notify(Notification::Response(request_id, response, entry.index));
            }
            (Some(origin), _) => self.confirm(origin, out),
            (None, _) => (),
        }
    }

    /// Rejects the pending entries of terms before `term`. Once an entry of `term` is applied, they
    /// can no longer be committed.
    pub(crate) fn reject_before(&mut self, term: Term, out: &mut Outbox<Self>) {
        while let Some(first) = self.pending.first_entry()
            && first.key().0 < term
        {
            let origin = first.remove();
            self.reject(origin, Error::Overwritten, out);
        }
        self.fail_proposals_before(term, &Error::Overwritten, out);
    }

    pub(crate) fn fail_proposals_before(
        &mut self,
        term: Term,
        error: &Error,
        out: &mut Outbox<Self>,
    ) {
        while let Some(first) = self.proposals.first_entry()
            && first.get().term < term
        {
            out.notify(Notification::Failed(first.remove().caller, error.clone()));
        }
    }

    pub(crate) fn confirm(&mut self, origin: Origin, out: &mut Outbox<Self>) {
        match origin {
            Origin::Local(request_id) => out.notify(Notification::Done(request_id)),
            Origin::Proposal(peer, _) => self.send_commit_index(peer, out),
            Origin::ConfChange(peer, request_id) => {
                out.send(peer, Message::ConfChangeResponse(request_id, Ok(())));
            }
        }
    }

    pub(crate) fn reject(&self, origin: Origin, error: Error, out: &mut Outbox<Self>) {
        match origin {
            Origin::Local(request_id) => out.notify(Notification::Failed(request_id, error)),
            Origin::Proposal(peer, request_id) => {
                out.send(peer, Message::ProposeRejected(request_id, error));
            }
            Origin::ConfChange(peer, request_id) => {
                out.send(peer, Message::ConfChangeResponse(request_id, Err(error)));
            }
        }
    }

    /// Handles the leader's response to a forwarded membership change.
    pub(crate) fn on_forwarded_response(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        outcome: Result<(), Error>,
        out: &mut Outbox<Self>,
    ) {
        let btree_map::Entry::Occupied(request) = self.forwarded.entry(request_id) else { return };
        if request.get().to != from {
            return;
        }
        let Forwarded { caller, .. } = request.remove();
        out.notify(match outcome {
            Ok(()) => Notification::Done(caller),
            Err(error) => Notification::Failed(caller, error),
        });
    }

    /// Fails the forwarded changes, whose outcome is unknown, and reads, which are safe to retry.
    pub(crate) fn fail_forwarded(&mut self, out: &mut Outbox<Self>) {
        for (_, Forwarded { caller, .. }) in std::mem::take(&mut self.forwarded) {
            out.notify(Notification::Failed(caller, Error::Unknown));
        }
        self.fail_reads(out);
    }

    pub(crate) fn cancel(&mut self, request_id: RequestId) {
        self.forwarded.retain(|_, forwarded| forwarded.caller != request_id);
        self.proposals.retain(|_, proposal| proposal.caller != request_id);
        self.reads.cancel(request_id);
        if let Some(leader) = self.as_leader() {
            leader.pending_reads.retain(|read| !read.is_from(request_id));
        }
    }

    pub(crate) fn execute_query(
        &self,
        request_id: RequestId,
        query: &S::Query,
        out: &mut Outbox<Self>,
    ) {
        let response = self.state.query(query, self.time());
        out.notify(Notification::Response(request_id, response, self.last_applied));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_request_ids_are_detected_per_incarnation() {
        let mut received_ids = ReceivedRequestIds::default();
        let request_id =
            |incarnation: u64, count: u64| RequestId((incarnation << INCARNATION_SHIFT) + count);
        for count in 1..=RECEIVED_IDS_LIMIT as u64 + 10 {
            assert!(received_ids.insert(request_id(9, count)));
        }
        for count in [1, 11, RECEIVED_IDS_LIMIT as u64 + 10] {
            assert!(!received_ids.insert(request_id(9, count)), "{count}");
        }
        // A lower incarnation number is not a duplicate.
        assert!(received_ids.insert(request_id(3, 1)));
        assert!(!received_ids.insert(request_id(3, 1)));
        assert!(!received_ids.insert(request_id(9, 12)));
    }
}
