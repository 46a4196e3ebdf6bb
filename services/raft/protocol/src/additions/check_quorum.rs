//! Without check-quorum, a leader that has lost its majority keeps its clients waiting (6.2).
//!
//! Such a leader never hears of a later term, so it keeps accepting commands that it cannot commit.
//! With check-quorum, it steps down after an election timeout without responses from a majority,
//! and its clients try another server. The lesson `check-quorum` shows both runs.
//!
//! The same switch makes followers stick to their leader (§6, 4.2.3). A server that does not hear
//! the leader, for example because it was removed, would otherwise depose the leader after each
//! timeout. So a server that has just heard from a leader ignores RequestVote. This rule depends on
//! check-quorum. Without check-quorum, a leader that can send but not receive would keep its
//! followers forever while committing nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::NodeId;

use crate::{Raft, RequestVote, Role, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Returns whether this leader must step down. Called before each round of heartbeats.
    pub(crate) fn check_quorum(&mut self) -> bool {
        let now = self.now;
        let timeout = self.response_timeout() * self.backoff_factor();
        let is_excused = self.may_be_applying();
        let Role::Leader(leader) = &mut self.role else { return false };
        // After a slow sync or a pause, the responses may still be waiting in the queue.
        let was_stalled = timeout < now - leader.last_heartbeat;
        leader.last_heartbeat = now;
        if !self.config.check_quorum || was_stalled || is_excused {
            return false;
        }
        let members = leader.progress.iter();
        let active = members.filter(|(_, peer)| now.saturating_sub(peer.last_heard) <= timeout);
        let mut active = active.map(|(peer, _)| *peer).collect::<BTreeSet<_>>();
        active.insert(self.config.me);
        !self.is_quorum(&active)
    }

    pub(crate) fn on_member_heard(&mut self, member: NodeId) {
        let now = self.now;
        if let Some(progress) = self.progress(member) {
            progress.last_heard = now;
            progress.is_connected = true;
        }
    }

    /// Whether this server refuses its vote, and keeps its term. Lease reads rely on this refusal,
    /// so they imply it. An election that the leader has asked for is exempt.
    pub(crate) fn sticks_to_leader(&self, request: RequestVote) -> bool {
        let is_on = self.config.check_quorum || self.config.lease_reads;
        is_on && !request.transfer && self.has_live_leader()
    }

    /// Whether this server leads, or has heard from a leader within the shortest election timeout.
    pub(crate) fn has_live_leader(&self) -> bool {
        let min_timeout = *self.config.election_timeout.start();
        let recent = self.last_heard.is_some_and(|at| self.now.saturating_sub(at) < min_timeout);
        matches!(self.role, Role::Leader(_)) || recent && !self.leader_disconnected
    }

    pub(crate) fn on_leader_heard(&mut self) {
        self.last_heard = Some(self.now);
        self.busy_until = Duration::ZERO;
        self.leader_disconnected = false;
    }

    /// Called when the election timer expires. It may have expired early, so with lease reads the
    /// leader's lease must still be honored.
    pub(crate) fn on_leader_silent(&mut self) {
        if !self.config.lease_reads {
            self.last_heard = None;
        }
    }
}
