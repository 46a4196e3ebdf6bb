//! The registry's data: each node's id, and when the node's lease expires. This module does no I/O,
//! so callers pass in the time since the registry started.
//!
//! A node that registers with an incarnation (a number that identifies its process) must renew its
//! registration before its lease expires. Each address belongs to one process: a new incarnation
//! replaces the old one, which can no longer renew. A node whose lease has expired is no longer
//! listed. Because that node might just be paused, its id stays reserved until the node
//! deregisters. The node also counts as *silent* until its process is known to have exited. While
//! any node is silent, no other node starts a new ring.
//!
//! A restarted registry restores the reservations from disk. If the reservations are lost, the
//! nodes register again with their existing ids. A new node that was assigned one of those ids in
//! the meantime must give it up.

mod python_random;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chord_protocol::{Id, IdSpace, Peer};

use self::python_random::PythonRandom;

/// The maximum number of nodes, even on a wide circle.
const NODES_LIMIT: u64 = 65_536;
/// The incarnation of a node that never renews.
const NEVER_RENEWS: u64 = 0;

struct Entry {
    address: Arc<str>,
    /// `None` until the node has contacted a restarted registry.
    incarnation: Option<u64>,
    /// Orders nodes by their first registration.
    number: u64,
    /// `None` for a node that never renews.
    expires: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RegistrationError {
    /// There is no free id, or the registry has reached its limit.
    Full,
    /// A node that never renews is registered already, or a live process has its address.
    Registered(Id),
    /// A newer process has this address, or the node has another id.
    AddressTaken(Id),
    /// A node at another address has this id.
    IdTaken,
}

pub(crate) struct NodeTable {
    pub(crate) id_space: IdSpace,
    pub(crate) lease: Duration,
    random: PythonRandom,
    /// There is no index by address or time, because each renewal lists all nodes anyway.
    entries: BTreeMap<Id, Entry>,
    /// The address for every assigned id, including those whose leases have expired.
    reservations: BTreeMap<Id, Arc<str>>,
    /// The silent nodes, and when each is next probed.
    silent: BTreeMap<Id, Duration>,
    /// Ids that were assigned during the first lease, while running nodes may still be unknown.
    assigned_early: BTreeSet<Id>,
    registrations: u64,
}

impl NodeTable {
    pub(crate) fn new(id_space: IdSpace, lease: Duration) -> Self {
        Self {
            id_space,
            lease,
            random: PythonRandom::new(id_space),
            entries: BTreeMap::new(),
            reservations: BTreeMap::new(),
            silent: BTreeMap::new(),
            assigned_early: BTreeSet::new(),
            registrations: 0,
        }
    }

    /// Restores a reservation after a restart. A node that may be running is listed for one lease.
    pub(crate) fn restore(&mut self, Peer { id, address }: Peer, is_listed: bool) {
        self.reservations.insert(id, address.clone());
        if is_listed {
            let number = self.registrations;
            let expires = Some(self.lease);
            self.registrations += 1;
            self.entries.insert(id, Entry { address, incarnation: None, number, expires });
        }
    }

    pub(crate) fn reservations(&self) -> &BTreeMap<Id, Arc<str>> {
        &self.reservations
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn capacity(&self) -> u64 {
        NODES_LIMIT.min(self.id_space.last().0.saturating_add(1))
    }

    /// Whether this is a valid id, and neither it nor the address is reserved.
    pub(crate) fn is_free(&self, id: Id, address: &str) -> bool {
        let mut reservations = self.reservations.iter();
        self.id_space.contains(id)
            && !reservations.any(|(other, at)| *other == id || **at == *address)
    }

    /// Registers a node, or renews its lease. `id` is the node's current id, if it has one.
    pub(crate) fn register(
        &mut self,
        address: &str,
        id: Option<Id>,
        incarnation: u64,
        now: Duration,
    ) -> Result<Id, RegistrationError> {
        self.expire(now);
        let mut reservations = self.reservations.iter();
        let known = reservations.find(|(_, other)| ***other == *address).map(|(id, _)| *id);
        let id = match (known, id) {
            (Some(known), id) => self.check_existing(known, id, incarnation)?,
            (None, Some(id)) if self.reservations.contains_key(&id) => {
                // This node had the id before the registry restarted and gave it to another one.
                if self.lease <= now || !self.assigned_early.remove(&id) {
                    return Err(RegistrationError::IdTaken);
                }
                id
            }
            (None, _) if self.reservations.len() as u64 >= self.capacity() => {
                return Err(RegistrationError::Full);
            }
            (None, Some(id)) => id,
            (None, None) => {
                let id = self.draw_free_id();
                if now < self.lease {
                    self.assigned_early.insert(id);
                }
                id
            }
        };
        let number = self.entries.get(&id).map_or(self.registrations, |entry| entry.number);
        self.registrations += 1;
        let expires = (incarnation != NEVER_RENEWS).then(|| now + self.lease);
        let address = Arc::<str>::from(address);
        let incarnation = Some(incarnation);
        self.reservations.insert(id, address.clone());
        self.entries.insert(id, Entry { address, incarnation, number, expires });
        self.silent.remove(&id);
        Ok(id)
    }

    /// Decides whether a process may have the id that is registered for its address.
    fn check_existing(
        &self,
        known: Id,
        id: Option<Id>,
        incarnation: u64,
    ) -> Result<Id, RegistrationError> {
        let current = self.entries.get(&known).and_then(|entry| entry.incarnation);
        let is_same_incarnation = current.is_none_or(|current| current == incarnation);
        match id {
            _ if incarnation == NEVER_RENEWS && current.is_some() => {
                Err(RegistrationError::Registered(known))
            }
            None => Ok(known),
            Some(id) if is_same_incarnation && id == known => Ok(known),
            Some(_) => Err(RegistrationError::AddressTaken(known)),
        }
    }

    /// Draws ids until one is free. The caller has checked that there is one.
    fn draw_free_id(&mut self) -> Id {
        loop {
            let id = self.random.next();
            if !self.reservations.contains_key(&id) {
                return id;
            }
        }
    }

    pub(crate) fn deregister(&mut self, id: Id) -> bool {
        self.entries.remove(&id);
        self.silent.remove(&id);
        self.reservations.remove(&id).is_some()
    }

    /// Removes the nodes whose leases have expired, and returns them.
    pub(crate) fn expire(&mut self, now: Duration) -> Vec<Peer> {
        let has_expired = |at: Duration| at <= now;
        let expired =
            self.entries.extract_if(.., |_, entry| entry.expires.is_some_and(has_expired));
        let expired: Vec<_> =
            expired.map(|(id, entry)| Peer { id, address: entry.address }).collect();
        self.silent.extend(expired.iter().map(|peer| (peer.id, now)));
        expired
    }

    /// The nodes that have expired and may still run.
    pub(crate) fn silent_nodes(&self) -> Vec<Peer> {
        self.silent.keys().map(|id| self.peer(*id)).collect()
    }

    /// The silent nodes to probe now. Each is due once per lease.
    pub(crate) fn due_probes(&mut self, now: Duration) -> Vec<Peer> {
        let due = self.silent.iter().filter(|(_, at)| **at <= now);
        let due: Vec<_> = due.map(|(id, _)| self.peer(*id)).collect();
        self.silent.extend(due.iter().map(|peer| (peer.id, now + self.lease)));
        due
    }

    /// Records that a silent node's process has exited.
    pub(crate) fn mark_as_exited(&mut self, id: Id) {
        self.silent.remove(&id);
    }

    /// All nodes in order of registration. Call [`Self::expire`] first.
    pub(crate) fn nodes(&self) -> Vec<Peer> {
        let mut ids = self.entries.keys().copied().collect::<Vec<_>>();
        ids.sort_by_key(|id| self.entries[id].number);
        ids.into_iter().map(|id| self.peer(id)).collect()
    }

    fn peer(&self, id: Id) -> Peer {
        Peer { id, address: self.reservations[&id].clone() }
    }

    /// The predecessor of a node, and the distinct successors of `id + 2^i` for i from 0 to m − 1.
    /// Returns `None` for an unknown node.
    pub(crate) fn neighbors(&self, id: Id) -> Option<(Peer, Vec<Peer>)> {
        let mut nodes = self.entries.keys().copied();
        let first = nodes.next()?;
        let last = nodes.next_back();
        if !self.entries.contains_key(&id) {
            return None;
        }
        let before = self.entries.range(..id).next_back().map(|(id, _)| *id);
        let predecessor = before.or(last).unwrap_or(first);
        let mut fingers = Vec::<Id>::new();
        for index in 0..self.id_space.bits() {
            let start = self.id_space.finger_start(id, index);
            let finger = self.entries.range(start..).next().map_or(first, |(id, _)| *id);
            if !fingers.contains(&finger) {
                fingers.push(finger);
            }
        }
        Some((self.peer(predecessor), fingers.into_iter().map(|id| self.peer(id)).collect()))
    }
}
