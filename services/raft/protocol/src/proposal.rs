//! Commands: appending them to the log, returning their results, and limiting how many are pending.
//!
//! A deposed leader keeps the callers of its uncommitted entries. If such an entry is committed
//! after all, the caller receives the result. If an entry of a later term is committed first, the
//! command had no effect. Until then a different entry at the same index is not conclusive (figure
//! 3.7).

use std::collections::{BTreeSet, btree_map};

use protocol::{NodeId, Outbox, RequestId, Trace};

use crate::log::command_size;
use crate::store::{self, Action, Command, Query, StoreResponse};
use crate::{Entry, Error, Index, Message, Notification, Payload, Raft, Role, Route, Term};

/// The number of request ids remembered for one member, to detect duplicate messages.
const RECEIVED_IDS_LIMIT: usize = 65_536;

/// A request id consists of a random incarnation number of its server, and a counter in the lower
/// bits.
pub(crate) const INCARNATION_SHIFT: u32 = 31;
const INCARNATIONS_LIMIT: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    Local(RequestId),
    /// A member that forwarded a command.
    Proposal(NodeId, RequestId),
    /// A member that forwarded a membership change or a leadership transfer.
    ConfChange(NodeId, RequestId),
}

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

impl Raft {
    pub(crate) fn on_proposal(
        &mut self,
        request_id: RequestId,
        command: Command,
        route: Route,
        out: &mut Outbox<Self>,
    ) {
        if let Err((field, problem)) = store::check(&command.action) {
            return out.notify(Notification::Failed(request_id, Error::Invalid(field, problem)));
        }
        if let Role::Leader(_) = self.role {
            return self.propose(Origin::Local(request_id), command, out);
        }
        let term = self.current_term;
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
                self.last_request_id += 1;
                let request_id = RequestId(self.last_request_id);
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
        command: Command,
        out: &mut Outbox<Self>,
    ) {
        let origin = Origin::Proposal(from, request_id);
        let is_current_term = self.current_term == term;
        match self.as_leader() {
            Some(leader) if is_current_term => {
                if leader.received_ids.entry(from).or_default().insert(request_id) {
                    self.propose(origin, command, out);
                }
            }
            // This may be a duplicate of a message that this server accepted as that term's leader.
            Some(_) | None => self.reject(origin, Error::Unknown, out),
        }
    }

    fn propose(&mut self, origin: Origin, command: Command, out: &mut Outbox<Self>) {
        let uncommitted = self.as_leader().map_or(0, |leader| leader.uncommitted);
        let size = command_size(&command);
        let is_put = matches!(command.action, Action::Put { .. });
        let bytes = self.store.counts().bytes + (uncommitted + size) as u64;
        if self.transfer.is_some() {
            self.reject(origin, Error::TransferInProgress, out);
        } else if uncommitted > self.config.uncommitted_bytes
            || self.pending.len() >= self.config.pending_limit
        {
            self.reject(origin, Error::Busy, out);
        } else if is_put && bytes > self.config.store_bytes {
            self.reject(origin, Error::Full, out);
        } else {
            let trace = command.trace;
            self.append(Payload::Command(command), Some(origin), out);
            if trace != Trace::default() {
                out.notify(Notification::CommandAppended(self.log.last().index, trace));
            }
        }
    }

    pub(crate) fn respond_to_caller(
        &mut self,
        entry: &Entry,
        response: Option<StoreResponse>,
        out: &mut Outbox<Self>,
    ) {
        self.reject_before(entry.term, out);
        let Some(origin) = self.pending.remove(&(entry.term, entry.index)) else { return };
        if let Payload::Command(command) = &entry.payload
            && command.trace != Trace::default()
        {
            out.notify(Notification::CommandCommitted(entry.index));
        }
        match (origin, response) {
            (Origin::Local(request_id), Some(response)) => {
                out.notify(Notification::Response(request_id, response, entry.index));
            }
            (Origin::Proposal(peer, request_id), Some(response)) => {
                out.send(peer, Message::ProposeResponse(request_id, Ok(response)));
            }
            (origin, _) => self.confirm(origin, out),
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
    }

    pub(crate) fn confirm(&self, origin: Origin, out: &mut Outbox<Self>) {
        match origin {
            Origin::Local(request_id) => out.notify(Notification::Done(request_id)),
            Origin::Proposal(peer, request_id) | Origin::ConfChange(peer, request_id) => {
                out.send(peer, Message::ConfChangeResponse(request_id, Ok(())));
            }
        }
    }

    pub(crate) fn reject(&self, origin: Origin, error: Error, out: &mut Outbox<Self>) {
        match origin {
            Origin::Local(request_id) => out.notify(Notification::Failed(request_id, error)),
            Origin::Proposal(peer, request_id) => {
                out.send(peer, Message::ProposeResponse(request_id, Err(error)));
            }
            Origin::ConfChange(peer, request_id) => {
                out.send(peer, Message::ConfChangeResponse(request_id, Err(error)));
            }
        }
    }

    /// Handles the leader's response to a forwarded request. Only commands have a result.
    pub(crate) fn on_forwarded_response(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        outcome: Result<Option<StoreResponse>, Error>,
        out: &mut Outbox<Self>,
    ) {
        let btree_map::Entry::Occupied(request) = self.forwarded.entry(request_id) else { return };
        if request.get().to != from {
            return;
        }
        let Forwarded { caller, .. } = request.remove();
        out.notify(match outcome {
            Ok(Some(response)) => Notification::Response(caller, response, Index(0)),
            Ok(None) => Notification::Done(caller),
            Err(error) => Notification::Failed(caller, error),
        });
    }

    /// Fails all forwarded requests. The outcome of commands is unknown; reads are safe to retry.
    pub(crate) fn fail_forwarded(&mut self, out: &mut Outbox<Self>) {
        for (_, Forwarded { caller, .. }) in std::mem::take(&mut self.forwarded) {
            out.notify(Notification::Failed(caller, Error::Unknown));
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

    pub(crate) fn execute_query(
        &self,
        request_id: RequestId,
        query: &Query,
        out: &mut Outbox<Self>,
    ) {
        match store::check_query(query) {
            Ok(()) => {
                let response = self.store.query(query);
                out.notify(Notification::Response(request_id, response, self.last_applied));
            }
            Err((field, problem)) => {
                out.notify(Notification::Failed(request_id, Error::Invalid(field, problem)));
            }
        }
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
