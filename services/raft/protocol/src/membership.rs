//! Membership changes, one at a time and with learners (4.1, 4.2.1), and leadership transfer
//! (3.10).
//!
//! A change starts only after the leader has committed both the previous change and an entry from
//! its own term. Otherwise the majorities of two configurations might not overlap (Ongaro on
//! raft-dev, July 2015).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use crate::proposal::Origin;
use crate::{
    ConfChange, Configuration, Entry, Error, Index, MEMBERS_LIMIT, Member, MemberRole, Message,
    Notification, Payload, Progress, Raft, Role, Route, ServerEvent, StateMachine, Term, Timer,
};

/// A learner that lacks at most this many entries has caught up.
const LAG_LIMIT: u64 = 64;

#[derive(Debug)]
pub(crate) struct Transfer {
    target: NodeId,
    origin: Origin,
    requested: bool,
}

impl<S: StateMachine> Raft<S> {
    /// The latest configuration in the log, committed or not (4.1).
    pub(crate) fn configuration(&self) -> &Arc<Configuration> {
        let (_, configuration) = self.log.configurations.last().expect("there is always one");
        configuration
    }

    pub(crate) fn configuration_at(&self, index: Index) -> Arc<Configuration> {
        let earlier = self.log.configurations.iter().rev().find(|(at, _)| *at <= index);
        let (_, configuration) = earlier.expect("the oldest configuration is applied");
        configuration.clone()
    }

    /// Tells the host if storing or deleting entries may have changed the configuration.
    pub(crate) fn notify_if_members_changed(
        &self,
        has_deleted: bool,
        entries: &[Arc<Entry<S>>],
        out: &mut Outbox<Self>,
    ) {
        let is_change = |entry: &Arc<Entry<S>>| matches!(entry.payload, Payload::Configuration(_));
        if has_deleted || entries.iter().any(is_change) {
            out.notify(Notification::ConfigurationChanged(self.configuration().clone()));
        }
    }

    pub(crate) fn drop_old_configurations(&mut self) {
        let current = self.log.configurations.partition_point(|(at, _)| *at <= self.last_applied);
        self.log.configurations.drain(..current.saturating_sub(1));
    }

    /// The servers that a leader replicates its log to, including those that don't vote.
    pub(crate) fn other_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.configuration().members.keys().copied().filter(|member| *member != self.config.me)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.configuration().members.iter();
        members.filter(|(_, member)| member.role == MemberRole::Voter).map(|(id, _)| *id)
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters().filter(|voter| *voter != self.config.me)
    }

    pub(crate) fn is_voter(&self, node: NodeId) -> bool {
        let member = self.configuration().members.get(&node);
        member.is_some_and(|member| member.role == MemberRole::Voter)
    }

    /// Whether this server is a voter in any configuration that may be in effect. The latest one
    /// may need the vote of a removed server to be committed (4.2.2).
    pub(crate) fn can_be_candidate(&self) -> bool {
        let mut members =
            self.log.configurations.iter().map(|(_, known)| known.members.get(&self.config.me));
        members.any(|member| member.is_some_and(|member| member.role == MemberRole::Voter))
    }

    pub(crate) fn change_pending(&self) -> bool {
        self.log.configurations.last().is_some_and(|(at, _)| self.commit_index < *at)
    }

    /// Tracks the progress of every member. Removed members stay until they learn of their removal.
    fn track_members(&mut self) {
        let now = self.now;
        let last = self.log.last().index;
        let me = self.config.me;
        let members = self.configuration().members.keys().copied().collect::<BTreeSet<_>>();
        let Some(leader) = self.as_leader() else { return };
        for (peer, progress) in &mut leader.progress {
            progress.removed = !members.contains(peer);
        }
        for peer in members.into_iter().filter(|peer| *peer != me) {
            leader
                .progress
                .entry(peer)
                .or_insert_with(|| Progress::new(last.next(), Index(0), now));
        }
    }

    pub(crate) fn on_conf_change(
        &mut self,
        request_id: RequestId,
        change: ConfChange,
        route: Route,
        out: &mut Outbox<Self>,
    ) {
        if let Role::Leader(_) = self.role {
            return self.start_conf_change(Origin::Local(request_id), change, out);
        }
        self.forward(request_id, route, |request_id| Message::ConfChange(request_id, change), out);
    }

    pub(crate) fn on_forwarded_conf_change(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        change: ConfChange,
        out: &mut Outbox<Self>,
    ) {
        let origin = Origin::ConfChange(from, request_id);
        match self.as_leader() {
            Some(leader) => {
                if leader.received_ids.entry(from).or_default().insert(request_id) {
                    self.start_conf_change(origin, change, out);
                }
            }
            // This may be a duplicate of a message that this server accepted while it was leader.
            None => self.reject(origin, Error::Unknown, out),
        }
    }

    /// Only the leader calls this.
    pub(crate) fn start_conf_change(
        &mut self,
        origin: Origin,
        change: ConfChange,
        out: &mut Outbox<Self>,
    ) {
        if let ConfChange::Transfer(target) = change {
            return self.start_transfer(origin, target, out);
        }
        if !self.config.no_op
            && !self.has_committed_in_term()
            && let Some(leader) = self.as_leader()
            && leader.deferred_change.is_none()
        {
            leader.deferred_change = Some((origin, change));
            return self.ensure_entry_of_term(out);
        }
        match self.configuration_after(change) {
            Ok(members) => self.reconfigure(members, Some(origin), out),
            Err(error) => self.reject(origin, error, out),
        }
    }

    /// Returns the members after a change, or the reason why the leader must reject it.
    fn configuration_after(&self, change: ConfChange) -> Result<Configuration, Error> {
        if !self.has_committed_in_term() || self.change_pending() {
            return Err(Error::ChangePending);
        }
        if self.transfer.is_some() {
            return Err(Error::TransferInProgress);
        }
        let mut next = Configuration::clone(self.configuration());
        match change {
            ConfChange::Add(id, address, role) => {
                if !next.members.contains_key(&id) && next.members.len() >= MEMBERS_LIMIT {
                    return Err(Error::TooManyMembers);
                }
                let role = match role {
                    // A new member must catch up before it votes.
                    MemberRole::Voter | MemberRole::Joining => MemberRole::Joining,
                    MemberRole::Learner => MemberRole::Learner,
                };
                let added = Member { address: address.clone(), role };
                next.members.entry(id).or_insert(added).address = address;
            }
            ConfChange::SetAddress(id, address) => {
                next.members.get_mut(&id).ok_or(Error::NoMember(id))?.address = address;
            }
            ConfChange::Promote(id) => {
                let member = next.members.get_mut(&id).ok_or(Error::NoMember(id))?;
                if member.role == MemberRole::Voter {
                    return Err(Error::AlreadyVoter(id));
                }
                member.role = MemberRole::Voter;
                let lag = self.lag(id);
                // A learner without any entry may never have started, however short the log is.
                if lag > LAG_LIMIT || lag == self.log.last().index.0 {
                    return Err(Error::Behind(id, lag));
                }
            }
            ConfChange::Remove(id) => {
                next.members.remove(&id).ok_or(Error::NoMember(id))?;
                if !next.members.values().any(|member| member.role == MemberRole::Voter) {
                    return Err(Error::LastVoter);
                }
            }
            ConfChange::Transfer(_) => (),
        }
        self.require_live_quorum(&next)?; // strict_reconfiguration.rs
        Ok(next)
    }

    fn lag(&self, node: NodeId) -> u64 {
        let last = self.log.last().index.0;
        let Role::Leader(leader) = &self.role else { return last };
        leader.progress.get(&node).map_or(last, |progress| last - progress.match_index.0)
    }

    /// Appends the new members as an entry. They count from now on, before its commit (4.1).
    fn reconfigure(&mut self, next: Configuration, origin: Option<Origin>, out: &mut Outbox<Self>) {
        let next = Arc::new(next);
        self.append(Payload::Configuration(next.clone()), origin, out);
        self.track_members();
        out.notify(Notification::ConfigurationChanged(next));
    }

    /// Makes a joining member a voter once it has caught up, so that it delays no commit (4.2.1).
    pub(crate) fn promote_when_caught_up(&mut self, node: NodeId, out: &mut Outbox<Self>) {
        let member = self.configuration().members.get(&node);
        let is_joining = member.is_some_and(|member| member.role == MemberRole::Joining);
        if is_joining {
            self.ensure_entry_of_term(out);
        }
        if is_joining && let Ok(next) = self.configuration_after(ConfChange::Promote(node)) {
            self.reconfigure(next, None, out);
        }
    }

    /// Reports a configuration before its entry is applied.
    pub(crate) fn report_committed_members(&self, entry: &Entry<S>, out: &mut Outbox<Self>) {
        let Payload::Configuration(next) = &entry.payload else { return };
        let before = self.configuration_at(self.last_applied);
        let me = self.config.me;
        if before.members.contains_key(&me) && !next.members.contains_key(&me) {
            out.notify(Notification::Event(ServerEvent::Removed));
        }
        out.notify(Notification::ConfigurationCommitted(next.clone()));
    }

    /// Stops replicating to removed members, and steps down if the leader itself was removed.
    pub(crate) fn complete_change(&mut self, out: &mut Outbox<Self>) {
        if self.change_pending() {
            return;
        }
        let me = self.config.me;
        let is_member = self.configuration().members.contains_key(&me);
        let Some(leader) = self.as_leader() else { return };
        if leader.progress.values().any(|progress| progress.removed) {
            // The new commit index informs removed members of their removal. It is their last
            // message.
            self.broadcast_commit_index(out);
            let Some(leader) = self.as_leader() else { return };
            leader.progress.retain(|_, progress| !progress.removed);
        }
        if !is_member && self.transfer.is_none() {
            self.broadcast_commit_index(out);
            // The last voter cannot be removed, so there is another one.
            let Some(target) = self.most_up_to_date(self.other_voters()) else { return };
            self.hand_over(target, out); // handover.rs
        }
    }

    pub(crate) fn most_up_to_date(&self, nodes: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let progress = |node: &NodeId| {
            leader.progress.get(node).map(|known| (known.match_index, known.last_heard))
        };
        nodes.max_by_key(progress)
    }

    fn start_transfer(&mut self, origin: Origin, target: Option<NodeId>, out: &mut Outbox<Self>) {
        let election_timeout = self.response_timeout();
        let Some(target) = target.or_else(|| self.most_up_to_date(self.other_voters())) else {
            return self.reject(origin, Error::NoTransferTarget, out);
        };
        if target == self.config.me {
            return self.confirm(origin, out);
        }
        if !self.is_voter(target) {
            return self.reject(origin, Error::NoMember(target), out);
        }
        if self.transfer.is_some() {
            return self.reject(origin, Error::TransferInProgress, out);
        }
        let last_heard =
            self.progress(target).map_or(Duration::ZERO, |progress| progress.last_heard);
        if self.now.saturating_sub(last_heard) > election_timeout {
            return self.reject(origin, Error::NoTransferTarget, out);
        }
        self.transfer = Some(Transfer { target, origin, requested: false });
        out.arm(Timer::Transfer, self.timeout_for(Some(target)));
        self.request_election_when_ready(target, out);
    }

    /// Sends `TimeoutNow` once the target has the whole log, because it could not win earlier.
    pub(crate) fn request_election_when_ready(&mut self, from: NodeId, out: &mut Outbox<Self>) {
        let last = self.log.last().index;
        if let Some(transfer) = &mut self.transfer
            && let Role::Leader(leader) = &mut self.role
            && (transfer.target, transfer.requested) == (from, false)
            && leader.progress.get(&from).is_some_and(|progress| progress.match_index == last)
        {
            transfer.requested = true;
            leader.reads.lease_revoked = true;
            out.send(from, Message::TimeoutNow { term: self.current_term });
        }
    }

    /// The leader transfers leadership to this server (3.10).
    pub(crate) fn on_timeout_now(&mut self, from: NodeId, term: Term, out: &mut Outbox<Self>) {
        if term == self.current_term && self.leader == Some(from) && self.is_voter(self.config.me) {
            self.start_election(true, out);
        }
    }

    pub(crate) fn complete_transfer(&mut self, leader: NodeId, out: &mut Outbox<Self>) {
        let Some(Transfer { target, origin, .. }) = self.transfer.take() else { return };
        out.disarm(Timer::Transfer);
        if target == leader {
            self.confirm(origin, out);
        } else if self.config.me == leader {
            self.reject(origin, Error::NoTransferTarget, out);
        } else {
            self.reject(origin, Error::Unknown, out);
        }
    }

    pub(crate) fn on_transfer_timeout(&mut self, out: &mut Outbox<Self>) {
        if let Some(Transfer { origin, .. }) = self.transfer.take() {
            // If this server has stepped down, the target or another server may be the leader.
            let is_leader = matches!(self.role, Role::Leader(_));
            let error = if is_leader { Error::NoTransferTarget } else { Error::Unknown };
            self.reject(origin, error, out);
        }
        // A removal of this leader may have been committed during the transfer.
        self.complete_change(out);
    }
}
