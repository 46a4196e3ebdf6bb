//! Estimates how many keys and events an entry touches, so that the servers can wait for each
//! other.

use raft_protocol::Time;

use crate::{Action, Command, HISTORY_DIVISOR, Operation, RestoreStep, Store};

/// Dropping an event is about this many times faster than deleting a key.
const EVENTS_PER_KEY: usize = 2;

impl Store {
    pub(crate) fn estimate_work(&self, time: Time, command: Option<&Command>) -> usize {
        let expiring = self.leases.expiring(time).map(|id| 1 + self.leases.keys(id).count());
        let expired: usize = expiring.sum();
        let Some(Command { action, quota_bytes, .. }) = command else { return expired };
        let own = match action {
            Action::Operation(operation) => self.cost(operation) + self.deletions(operation),
            Action::Revoke(id) => self.leases.keys(*id).count(),
            Action::Compact(revision) => self.compacted_work(*revision),
            Action::Restore(_, RestoreStep::Load { .. }) => 0,
            Action::Restore(..) => self.items.len() + self.compacted_work(self.head.revision),
            Action::OpenSession
            | Action::CloseSession(_)
            | Action::Grant(..)
            | Action::KeepAlive(_)
            | Action::SetAlarm(_) => 0,
        };
        // A large deletion can leave the history beyond its share, and the next write compacts it.
        let is_overgrown =
            *quota_bytes != 0 && quota_bytes / HISTORY_DIVISOR < self.history.bytes();
        expired + own + if is_overgrown { self.compacted_work(self.head.revision) } else { 0 }
    }

    fn deletions(&self, operation: &Operation) -> usize {
        match operation {
            Operation::Delete(delete) if !delete.keys.end.is_empty() => self.count(&delete.keys),
            Operation::Delete(_) | Operation::Range(_) | Operation::Put(_) => 0,
            Operation::Transaction(transaction) => {
                transaction.branches().map(|operation| self.deletions(operation)).sum()
            }
        }
    }

    /// The work of dropping the events up to a revision.
    fn compacted_work(&self, revision: crate::Revision) -> usize {
        (self.history.events.len() - self.history.count_after(revision)) / EVENTS_PER_KEY
    }
}
