//! Loads a backup through the log, so that every member loads the same.
//!
//! The store then continues at a revision above all that clients may have seen, and compacts there.
//! A watch from before fails with "compacted", so its client reads everything again. Otherwise it
//! would keep a cache of changes that the backup lacks.

use std::ops::Bound;

use crate::{Head, RestoreStep, Revision, Store, StoreError};

impl Store {
    pub(crate) fn restore(&mut self, id: u64, step: &RestoreStep) -> Result<(), StoreError> {
        match step {
            RestoreStep::Begin { replace } => {
                let keys = self.items.len() as u64;
                // The keys of an interrupted restore are not worth keeping.
                if 0 < keys && !replace && self.head.restore.is_none() {
                    return Err(StoreError::NotEmpty(keys));
                }
                let Head { time, revision, compacted, .. } = self.head;
                let head = Head { time, revision, compacted, restore: Some(id), ..Head::default() };
                *self = Self { head, sessions: self.sessions.clone(), ..Self::default() };
                self.skip_to(0);
            }
            _ if self.head.restore != Some(id) => return Err(StoreError::OtherRestore),
            RestoreStep::Load { leases, items } => {
                for (id, ttl) in leases {
                    // It cannot be renewed yet, so it must not expire.
                    self.leases.insert(*id, *ttl, raft_protocol::Time(u64::MAX));
                }
                for (key, item) in items {
                    self.head.revision = self.head.revision.max(item.mod_revision);
                    self.insert_item(key.clone(), item.clone());
                }
                self.head.compacted = self.head.revision;
            }
            RestoreStep::Finish(revision) => {
                self.head.restore = None;
                self.skip_to(*revision);
                let leases = self.leases.by_id.range(Bound::Unbounded).map(|(id, _)| *id);
                for id in leases.collect::<Vec<_>>() {
                    self.leases.renew(id, self.head.time);
                }
            }
        }
        Ok(())
    }

    /// Continues at this revision or a later one, without a history. Every watch then fails,
    /// including one that waits for the very next revision.
    pub fn skip_to(&mut self, revision: Revision) {
        self.head.revision = revision.max(self.head.revision + 2);
        self.head.compacted = self.head.revision;
        self.history = <_>::default();
    }
}
