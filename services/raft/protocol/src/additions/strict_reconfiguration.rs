//! Without this check, one mistaken membership change stops a cluster that was still working.
//!
//! A configuration takes effect as soon as it is in the log (4.1). Suppose that one of three voters
//! is dead, and an operator removes a live one. The new majority is two out of two, so the change
//! cannot be committed, and neither can a change that would undo it. The leader therefore refuses a
//! change unless a majority of the new voters is responding, as etcd does with its
//! `--strict-reconfig-check`. The script `removal-without-quorum` shows the run.
//!
//! Like every failure detector, the check can be late: a voter that falls silent without closing
//! its connection still counts for one election timeout.

use protocol::NodeId;

use crate::{Configuration, Error, MemberRole, Raft, Role, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Fails unless this leader is in contact with a majority of the voters in `next`.
    pub(crate) fn require_live_quorum(&self, next: &Configuration) -> Result<(), Error> {
        let voters = next.members.iter().filter(|(_, member)| member.role == MemberRole::Voter);
        let live = voters.clone().filter(|(id, _)| self.is_responding(**id));
        if voters.count() < 2 * live.count() { Ok(()) } else { Err(Error::WouldLoseQuorum) }
    }

    fn is_responding(&self, member: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let Some(progress) = leader.progress.get(&member) else { return member == self.config.me };
        let timeout = self.response_timeout() * self.backoff_factor();
        progress.is_connected && self.now.saturating_sub(progress.last_heard) <= timeout
    }
}
