//! The leases, their deadlines, and the keys attached to them.

use std::ops::Bound;
use std::time::Duration;

use raft_protocol::Time;

use crate::pages::Pages;
use crate::{Key, LeaseId};

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Leases {
    pub(crate) by_id: Pages<LeaseId, Lease>,
    deadlines: Pages<(Time, LeaseId), ()>,
    keys: Pages<(LeaseId, Key), ()>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Lease {
    pub(crate) ttl: Duration,
    pub(crate) deadline: Time,
}

impl Leases {
    /// Returns false if the lease exists.
    pub(crate) fn insert(&mut self, id: LeaseId, ttl: Duration, deadline: Time) -> bool {
        let is_new = self.by_id.get(&id).is_none();
        if is_new {
            self.by_id.insert(id, Lease { ttl, deadline });
            self.deadlines.insert((deadline, id), ());
        }
        is_new
    }

    /// Renews a lease and returns its time to live, if it exists.
    pub(crate) fn renew(&mut self, id: LeaseId, time: Time) -> Option<Duration> {
        let lease = self.by_id.get_mut(&id)?;
        let deadline = time.after(lease.ttl);
        if lease.deadline != deadline {
            self.deadlines.remove(&(lease.deadline, id));
            self.deadlines.insert((deadline, id), ());
            lease.deadline = deadline;
        }
        Some(lease.ttl)
    }

    /// Returns false if the lease does not exist. The caller deletes its keys.
    pub(crate) fn remove(&mut self, id: LeaseId) -> bool {
        let Some(lease) = self.by_id.remove(&id) else { return false };
        self.deadlines.remove(&(lease.deadline, id));
        true
    }

    /// The keys of a lease, in order.
    pub(crate) fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Key> {
        let entries = self.keys.range(Bound::Included(&(id, Key::default())));
        entries.map_while(move |((lease, key), ())| (*lease == id).then_some(key))
    }

    pub(crate) fn expired(&self, time: Time) -> Option<LeaseId> {
        let ((deadline, id), ()) = self.deadlines.first()?;
        (*deadline <= time).then_some(*id)
    }

    /// The leases that expire by this time.
    pub(crate) fn expiring(&self, time: Time) -> impl Iterator<Item = LeaseId> {
        let deadlines = self.deadlines.range(Bound::Unbounded);
        deadlines.map_while(move |((deadline, id), ())| (*deadline <= time).then_some(*id))
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|((deadline, _), ())| *deadline)
    }

    pub(crate) fn attach(&mut self, lease: Option<LeaseId>, key: &Key) {
        if let Some(id) = lease {
            self.keys.insert((id, key.clone()), ());
        }
    }

    pub(crate) fn detach(&mut self, lease: Option<LeaseId>, key: &Key) {
        if let Some(id) = lease {
            self.keys.remove(&(id, key.clone()));
        }
    }
}
