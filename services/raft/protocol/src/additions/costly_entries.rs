//! Without this file, an entry that takes long to apply, such as the deletion of a million keys,
//! causes an election.
//!
//! A server sends nothing while it applies an entry. The leader applies it first, so its followers
//! time out. If they don't, they apply it next, and check-quorum deposes the leader.
//!
//! Every server has the entry and the same state, so each can tell [how much work it
//! is](StateMachine::work) without a message, and waits that much longer for the others. The price
//! is a later failover if the leader dies just then.

use std::time::Duration;

use protocol::Outbox;

use crate::{Entry, Raft, StateMachine};

/// A generous limit on the time for one unit of work, which allows for a busy machine.
const TIME_PER_UNIT: Duration = Duration::from_micros(20);
/// The usual timeouts allow for this many units.
const USUAL_WORK: usize = 2_000;

impl<S: StateMachine> Raft<S> {
    fn time_to_apply(&self, entry: &Entry<S>) -> Duration {
        let work = self.state.work(entry.time, entry.command()).saturating_sub(USUAL_WORK);
        TIME_PER_UNIT * u32::try_from(work).unwrap_or(u32::MAX)
    }

    /// Notes until when this server and then the others may be busy with an entry.
    pub(crate) fn allow_for_applying(&mut self, entry: &Entry<S>) {
        let time = self.time_to_apply(entry);
        if !time.is_zero() {
            self.busy_until = self.busy_until.max(self.now) + 2 * time;
        }
    }

    /// Whether the others may be silent because they are applying an entry.
    pub(crate) fn may_be_applying(&self) -> bool {
        self.now < self.busy_until
    }

    /// Postpones the election timer that has just expired, if the leader may be applying an entry.
    /// Returns whether it did.
    pub(crate) fn waits_for_busy_leader(&mut self, out: &mut Outbox<Self>) -> bool {
        let Some(heard) = self.last_heard.filter(|_| self.leader.is_some()) else { return false };
        let unapplied = self.log.slice(self.last_applied.next(), usize::MAX, usize::MAX);
        let time: Duration = unapplied.iter().map(|entry| self.time_to_apply(entry)).sum();
        let left = (heard + time).max(self.busy_until).saturating_sub(self.now);
        if !left.is_zero() {
            self.arm_election_timer(left + self.election_timeout, out);
        }
        !left.is_zero()
    }
}
