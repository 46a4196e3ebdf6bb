//! The leases, their deadlines, and the keys attached to them.

use std::ops::Bound;
use std::time::Duration;

use super::pages::Pages;
use super::{Key, LeaseId};
use crate::Time;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Leases {
    pub(super) by_id: Pages<LeaseId, Lease>,
    deadlines: Pages<(Time, LeaseId), ()>,
    keys: Pages<(LeaseId, Key), ()>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Lease {
    pub(super) ttl: Duration,
    pub(super) deadline: Time,
    pub(super) keys: u64,
}

impl Leases {
    pub(super) fn insert(&mut self, id: LeaseId, ttl: Duration, deadline: Time) {
        let before = self.by_id.insert(id, Lease { ttl, deadline, keys: 0 });
        assert!(before.is_none(), "an entry grants one lease, and no two have the same index");
        self.deadlines.insert((deadline, id), ());
    }

    /// Renews a lease and returns its time to live, if it exists.
    pub(super) fn renew(&mut self, id: LeaseId, time: Time) -> Option<Duration> {
        let lease = self.by_id.get_mut(&id)?;
        let deadline = time.after(lease.ttl);
        if lease.deadline != deadline {
            self.deadlines.remove(&(lease.deadline, id));
            self.deadlines.insert((deadline, id), ());
            lease.deadline = deadline;
        }
        Some(lease.ttl)
    }

    /// Removes a lease and returns its attached keys in order, if it exists.
    pub(super) fn remove(&mut self, id: LeaseId) -> Option<Vec<Key>> {
        let lease = self.by_id.remove(&id)?;
        self.deadlines.remove(&(lease.deadline, id));
        let first_key = (id, Key::default());
        let range = self.keys.range(Bound::Included(&first_key)).map(|(entry, ())| entry);
        let attached = range.take_while(|(lease_id, _)| *lease_id == id);
        let keys: Vec<_> = attached.map(|(_, key)| key.clone()).collect();
        for key in &keys {
            self.keys.remove(&(id, key.clone()));
        }
        Some(keys)
    }

    pub(super) fn expired(&self, time: Time) -> Option<LeaseId> {
        let ((deadline, id), ()) = self.deadlines.first()?;
        (*deadline <= time).then_some(*id)
    }

    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    /// Attaches a key to a lease. Returns false if the lease does not exist.
    pub(super) fn attach(&mut self, id: LeaseId, key: &Key) -> bool {
        let Some(lease) = self.by_id.get_mut(&id) else { return false };
        if self.keys.insert((id, key.clone()), ()).is_none() {
            lease.keys += 1;
        }
        true
    }

    pub(super) fn detach(&mut self, id: LeaseId, key: &Key) {
        let lease = self.by_id.get_mut(&id).expect("the lease of an attached key exists");
        if self.keys.remove(&(id, key.clone())).is_some() {
            lease.keys -= 1;
        }
    }
}
