//! Membership changes, one at a time and with learners (4.1, 4.2.1), and leadership transfer
//! (3.10).
//!
//! A change starts only after the previous change and an entry of the leader's own term are
//! committed. Otherwise the majorities of two configurations might not overlap (Ongaro on raft-dev,
//! July 2015).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::{NodeId, Outbox, RequestId};

use crate::progress::Progress;
use crate::proposing::Origin;
use crate::replication::Leader;
use crate::{
    Change, Configuration, Index, MEMBERS_LIMIT, Member, Message, Notification, Occurrence,
    Payload, Raft, Refusal, Role, Route, Standing, Timer,
};

/// A learner that lacks at most this many entries has caught up.
const LAG_LIMIT: u64 = 64;

#[derive(Debug)]
pub(crate) struct Transfer {
    target: NodeId,
    origin: Origin,
    requested: bool,
}

impl Raft {
    /// The latest configuration in the log, committed or not (4.1).
    pub(crate) fn configuration(&self) -> &Arc<Configuration> {
        let (_, configuration) = self.configurations.last().expect("there is always one");
        configuration
    }

    pub(crate) fn configuration_at(&self, index: Index) -> Arc<Configuration> {
        let earlier = self.configurations.iter().rev().find(|(at, _)| *at <= index);
        let (_, configuration) = earlier.expect("the oldest is that of what is applied");
        configuration.clone()
    }

    pub(crate) fn drop_old_configurations(&mut self) {
        let current = self.configurations.partition_point(|(at, _)| *at <= self.applied);
        self.configurations.drain(..current.saturating_sub(1));
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        let members = self.configuration().members.iter();
        members.filter(|(_, member)| member.standing == Standing::Voter).map(|(id, _)| *id)
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters().filter(|voter| *voter != self.config.me)
    }

    pub(crate) fn is_voter(&self, node: NodeId) -> bool {
        let member = self.configuration().members.get(&node);
        member.is_some_and(|member| member.standing == Standing::Voter)
    }

    /// Whether this server is a voter in any configuration that may be in effect. The latest one
    /// may need the vote of a removed server to be committed (4.2.2).
    pub(crate) fn can_be_candidate(&self) -> bool {
        let mut members = self.configurations.iter().map(|(_, of)| of.members.get(&self.config.me));
        members.any(|member| member.is_some_and(|member| member.standing == Standing::Voter))
    }

    pub(crate) fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let (mut all, mut with) = (0, 0);
        for voter in self.voters() {
            all += 1;
            with += usize::from(nodes.contains(&voter));
        }
        all < 2 * with
    }

    /// The highest value, such as an index or a round, that a majority of the voters has reached.
    pub(crate) fn majority_reached<T: Ord + Default + Copy>(
        &self,
        leader: &Leader,
        own: T,
        reached: impl Fn(&Progress) -> T,
    ) -> T {
        let of_voter = |voter: NodeId| match leader.progress.get(&voter) {
            Some(progress) => reached(progress),
            None if voter == self.config.me => own,
            None => T::default(),
        };
        let mut all = self.voters().map(of_voter).collect::<Vec<_>>();
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    pub(crate) fn change_pending(&self) -> bool {
        self.configurations.last().is_some_and(|(at, _)| self.commit < *at)
    }

    /// Removed members stay until they learn of their removal.
    pub(crate) fn track_members(&mut self) {
        let (now, last, me) = (self.now, self.log.last().0, self.config.me);
        let members = self.configuration().members.keys().copied().collect::<BTreeSet<_>>();
        let Some(leader) = self.as_leader() else { return };
        for (peer, progress) in &mut leader.progress {
            progress.removed = !members.contains(peer);
        }
        for peer in members.into_iter().filter(|peer| *peer != me) {
            leader.progress.entry(peer).or_insert_with(|| Progress::new(last, now));
        }
    }

    pub(crate) fn on_administration(
        &mut self,
        request_id: RequestId,
        change: Change,
        route: Route,
        out: &mut Outbox<Self>,
    ) {
        if let Role::Leader(_) = self.role {
            return self.administer(Origin::Local(request_id), change, out);
        }
        self.forward(request_id, route, |request_id| Message::Administer(request_id, change), out);
    }

    pub(crate) fn on_administer(
        &mut self,
        (from, request_id): (NodeId, RequestId),
        change: Change,
        out: &mut Outbox<Self>,
    ) {
        let origin = Origin::Change(from, request_id);
        match self.as_leader() {
            Some(leader) => {
                if leader.seen.entry(from).or_default().insert(request_id) {
                    self.administer(origin, change, out);
                }
            }
            // This may repeat a message that this server accepted while it led.
            None => self.reject(origin, Refusal::Unknown, out),
        }
    }

    /// Only the leader calls this.
    fn administer(&mut self, origin: Origin, change: Change, out: &mut Outbox<Self>) {
        if let Change::Transfer(target) = change {
            return self.start_transfer(origin, target, out);
        }
        match self.configuration_after(change) {
            Ok(members) => self.reconfigure(members, Some(origin), out),
            Err(refusal) => self.reject(origin, refusal, out),
        }
    }

    fn configuration_after(&self, change: Change) -> Result<Configuration, Refusal> {
        if !self.knows_commit_index() || self.change_pending() {
            return Err(Refusal::ChangePending);
        }
        if self.transfer.is_some() {
            return Err(Refusal::HandingOver);
        }
        let mut next = Configuration::clone(self.configuration());
        match change {
            Change::Add(id, address, standing) => {
                if !next.members.contains_key(&id) && next.members.len() >= MEMBERS_LIMIT {
                    return Err(Refusal::TooManyMembers);
                }
                let standing = match standing {
                    // A new member must catch up before it votes.
                    Standing::Voter | Standing::Joining => Standing::Joining,
                    Standing::Learner => Standing::Learner,
                };
                let added = Member { address: address.clone(), standing };
                next.members.entry(id).or_insert(added).address = address;
            }
            Change::Promote(id) => {
                let member = next.members.get_mut(&id).ok_or(Refusal::NoMember(id))?;
                if member.standing == Standing::Voter {
                    return Err(Refusal::AlreadyVoter(id));
                }
                member.standing = Standing::Voter;
                let lag = self.lag(id);
                if lag > LAG_LIMIT {
                    return Err(Refusal::Behind(id, lag));
                }
            }
            Change::Remove(id) => {
                next.members.remove(&id).ok_or(Refusal::NoMember(id))?;
                if !next.members.values().any(|member| member.standing == Standing::Voter) {
                    return Err(Refusal::LastVoter);
                }
            }
            Change::Transfer(_) => (),
        }
        Ok(next)
    }

    fn lag(&self, node: NodeId) -> u64 {
        let last = self.log.last().0.0;
        let Role::Leader(leader) = &self.role else { return last };
        leader.progress.get(&node).map_or(last, |progress| last - progress.matched.0)
    }

    fn reconfigure(&mut self, next: Configuration, origin: Option<Origin>, out: &mut Outbox<Self>) {
        let next = Arc::new(next);
        self.append(Payload::Configuration(next.clone()), origin, out);
        self.track_members();
        out.notify(Notification::Configured(next));
    }

    pub(crate) fn promote_when_caught_up(&mut self, node: NodeId, out: &mut Outbox<Self>) {
        let member = self.configuration().members.get(&node);
        let joins = member.is_some_and(|member| member.standing == Standing::Joining);
        let matched = self.progress(node).map_or(Index(0), |progress| progress.matched);
        if joins
            && matched > Index(0)
            && let Ok(next) = self.configuration_after(Change::Promote(node))
        {
            self.reconfigure(next, None, out);
        }
    }

    pub(crate) fn notify_if_removed(&self, next: &Configuration, out: &mut Outbox<Self>) {
        let before = self.configuration_at(self.applied);
        let me = self.config.me;
        if before.members.contains_key(&me) && !next.members.contains_key(&me) {
            out.notify(Notification::Occurred(Occurrence::Removed));
        }
    }

    /// Stops replicating to removed members, and steps down if the leader itself was removed.
    pub(crate) fn complete_change(&mut self, out: &mut Outbox<Self>) {
        if self.change_pending() {
            return;
        }
        let me = self.config.me;
        let member = self.configuration().members.contains_key(&me);
        let Some(leader) = self.as_leader() else { return };
        if leader.progress.values().any(|progress| progress.removed) {
            // This message tells them about their removal. They need no further ones.
            self.broadcast_commit_index(out);
            let Some(leader) = self.as_leader() else { return };
            leader.progress.retain(|_, progress| !progress.removed);
        }
        if !member && self.transfer.is_none() {
            self.broadcast_commit_index(out);
            // The last voter cannot be removed, so there is another one.
            let Some(target) = self.most_up_to_date_voter() else { return };
            out.send(target, Message::TimeoutNow { term: self.term });
            self.become_follower(self.term, None, out);
        }
    }

    fn most_up_to_date_voter(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let progress =
            |node: &NodeId| leader.progress.get(node).map(|of| (of.matched, of.last_heard));
        self.other_voters().max_by_key(progress)
    }

    fn start_transfer(&mut self, origin: Origin, target: Option<NodeId>, out: &mut Outbox<Self>) {
        let election_timeout = *self.config.election.end();
        let Some(target) = target.or_else(|| self.most_up_to_date_voter()) else {
            return self.reject(origin, Refusal::NoHeir, out);
        };
        if target == self.config.me {
            return self.confirm(origin, out);
        }
        if !self.is_voter(target) {
            return self.reject(origin, Refusal::NoMember(target), out);
        }
        if self.transfer.is_some() {
            return self.reject(origin, Refusal::HandingOver, out);
        }
        let last_heard =
            self.progress(target).map_or(Duration::ZERO, |progress| progress.last_heard);
        if self.now.saturating_sub(last_heard) > election_timeout {
            return self.reject(origin, Refusal::NoHeir, out);
        }
        self.transfer = Some(Transfer { target, origin, requested: false });
        out.arm(Timer::Transfer, election_timeout);
        self.request_election_when_ready(target, out);
    }

    /// Waits until the target has the whole log, because it could not win before.
    pub(crate) fn request_election_when_ready(&mut self, from: NodeId, out: &mut Outbox<Self>) {
        let last = self.log.last().0;
        if let Some(transfer) = &mut self.transfer
            && let Role::Leader(leader) = &mut self.role
            && (transfer.target, transfer.requested) == (from, false)
            && leader.progress.get(&from).is_some_and(|progress| progress.matched == last)
        {
            (transfer.requested, leader.lease_revoked) = (true, true);
            out.send(from, Message::TimeoutNow { term: self.term });
        }
    }

    pub(crate) fn complete_transfer(&mut self, leader: NodeId, out: &mut Outbox<Self>) {
        let Some(Transfer { target, origin, .. }) = self.transfer.take() else { return };
        out.disarm(Timer::Transfer);
        if target == leader {
            self.confirm(origin, out);
        } else if self.config.me == leader {
            self.reject(origin, Refusal::NoHeir, out);
        } else {
            self.reject(origin, Refusal::Unknown, out);
        }
    }

    pub(crate) fn on_transfer_timeout(&mut self, out: &mut Outbox<Self>) {
        if let Some(Transfer { origin, .. }) = self.transfer.take() {
            // Without this leader, the target or another server may have become leader.
            let leads = matches!(self.role, Role::Leader(_));
            let refusal = if leads { Refusal::NoHeir } else { Refusal::Unknown };
            self.reject(origin, refusal, out);
        }
        // A removal of this leader may have been committed during the transfer.
        self.complete_change(out);
    }
}
