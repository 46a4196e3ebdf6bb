//! Without forwarding, a client must find the leader itself: a follower rejects its request and
//! says who the leader is (§8). But etcd clients expect any member to serve them.
//!
//! With [`Route::Forward`], a follower passes the request on (6.2). The resulting entry names that
//! follower. The follower responds when it applies either that entry or an entry from a later term,
//! so the client gets a definite outcome even if the leader dies. The lesson `forwarding` shows
//! both runs.

use std::collections::{BTreeSet, btree_map};
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use crate::proposal::Origin;
use crate::{Error, Message, Notification, Raft, Route, StateMachine, Term};

/// The number of request ids remembered for one member, to detect duplicate messages.
const RECEIVED_IDS_LIMIT: usize = 65_536;

/// A request id consists of a random incarnation number of its server, and a counter in the lower
/// bits.
pub(crate) const INCARNATION_SHIFT: u32 = 31;
const INCARNATIONS_LIMIT: usize = 4;
/// How many overdue commands a follower sends again at once.
const RETRIES_LIMIT: usize = 16;

/// A command that this server has sent to the leader of `term`.
#[derive(Debug)]
pub(crate) struct Proposal<S: StateMachine> {
    pub(crate) caller: RequestId,
    term: Term,
    command: S::Command,
    /// `None` if the link has broken since.
    sent_at: Option<Duration>,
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
    /// The ids from each incarnation, oldest incarnation first.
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
    /// Sends a command of a local caller to the leader, if `route` allows it.
    pub(crate) fn forward_command(
        &mut self,
        caller: RequestId,
        command: S::Command,
        route: Route,
        out: &mut Outbox<Self>,
    ) {
        match self.forward_target(route, self.proposals.len()) {
            Ok(leader) => {
                let term = self.current_term;
                let id = self.next_request_id();
                out.send(leader, Message::Propose(term, id, command.clone()));
                let sent_at = Some(self.now);
                self.proposals.insert(id, Proposal { caller, term, command, sent_at });
            }
            Err(error) => out.notify(Notification::Failed(caller, error)),
        }
    }

    /// Repeats overdue requests when an AppendEntries shows that the leader is reachable.
    pub(crate) fn retry_forwarded(&mut self, from: NodeId, out: &mut Outbox<Self>) {
        if self.leader == Some(from) {
            self.retry_read_index(out);
            self.retry_proposals(out);
        }
    }

    /// Sends old commands again, because a message may have been lost. The leader ignores
    /// duplicates.
    fn retry_proposals(&mut self, out: &mut Outbox<Self>) {
        let Some(leader) = self.leader else { return };
        let timeout = self.timeout_for(self.leader);
        for (id, proposal) in self.proposals.iter_mut().take(RETRIES_LIMIT) {
            let is_overdue = proposal.sent_at.is_none_or(|at| at + timeout < self.now);
            if proposal.term == self.current_term && is_overdue {
                proposal.sent_at = Some(self.now);
                out.send(leader, Message::Propose(proposal.term, *id, proposal.command.clone()));
            }
        }
    }

    /// Restarts the retry timeouts, because the forwarded commands are only waiting for a slow
    /// link.
    pub(crate) fn postpone_retries(&mut self) {
        for proposal in self.proposals.values_mut().take(RETRIES_LIMIT) {
            proposal.sent_at = proposal.sent_at.map(|_| self.now);
        }
    }

    /// Makes the retries due. If the new link is busy, they would otherwise be postponed forever.
    pub(crate) fn expect_lost_proposals(&mut self) {
        self.proposals.values_mut().for_each(|proposal| proposal.sent_at = None);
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
