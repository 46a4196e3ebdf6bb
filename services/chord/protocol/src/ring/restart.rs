//! Without this file, a ring whose nodes have all restarted has no member left to join through, and
//! the only way forward is a new, empty ring.
//!
//! A node that still stores keys therefore treats a restart like a long pause: it continues as a
//! member, with the neighbors that it last had. If those are out of date, stabilization and
//! `merging.rs` repair them, as they do after a partition. That is safe because a place on the ring
//! gives no right to serve keys; only an election does.
//!
//! A node that has handed over all of its keys joins as usual, but never creates or joins another
//! ring.

use protocol::Outbox;
use serde::{Deserialize, Serialize};

use super::{Phase, Purpose, Ring, Upcall};
use crate::{Event, Peer, PeerRequest};

/// How many contacts a restarted node asks for its successor right away.
const PROBES_LIMIT: usize = 8;

/// Who a node is, and where it last was on its ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The node's [`Voter::identity`](crate::Voter::identity).
    pub identity: u64,
    /// The identity of the node that created the ring.
    pub ring: u64,
    /// m: the number of bits of an id.
    pub bits: u32,
    /// The node's id and address.
    pub me: Peer,
    /// The node before it.
    pub predecessor: Option<Peer>,
    /// The nodes after it, in order.
    pub successors: Vec<Peer>,
    /// How many times in a row the node has stopped soon after it started. A stored record may end
    /// before this field.
    #[serde(default)]
    pub short_runs: u32,
}

/// What a node remembers from before its restart.
#[derive(Debug)]
pub(super) struct Restart {
    membership: Membership,
    /// The voters of its groups, or nothing if it is in none.
    voters: Vec<Peer>,
}

impl Ring {
    /// What a member must store, so that it can return to its ring.
    pub fn membership(&self) -> Option<Membership> {
        Some(Membership {
            identity: self.bootstrap.identity,
            ring: self.bootstrap.ring?,
            bits: self.config.bits,
            me: self.me().clone(),
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            short_runs: self.aside.short_runs_after_crash(),
        })
    }

    /// Called before the first step.
    pub fn restore(&mut self, membership: Membership, voters: Vec<Peer>) {
        assert_eq!(membership.bits, self.config.bits, "the records are from another id space");
        self.aside.restore(&membership, &voters);
        self.bootstrap.identity = membership.identity;
        self.bootstrap.ring = Some(membership.ring);
        self.bootstrap.restart = Some(Restart { membership, voters });
        self.add_remembered_contacts();
    }

    /// Adds the nodes that this one remembers, unless a contact has taken their id or address.
    pub(super) fn add_remembered_contacts(&mut self) {
        let Some(Restart { membership, voters }) = &self.bootstrap.restart else { return };
        let contacts = &mut self.bootstrap.contacts;
        for peer in membership.successors.iter().chain(&membership.predecessor).chain(voters) {
            let conflicts = |other: &Peer| other.id == peer.id || other.address == peer.address;
            if !contacts.iter().chain([&self.config.me, &membership.me]).any(conflicts) {
                contacts.push(peer.clone());
            }
        }
    }

    /// Continues as a member if this node is a voter, and returns whether it is.
    pub(super) fn resume(&mut self, out: &mut Outbox<Self>) -> bool {
        let restart = self.bootstrap.restart.as_ref().filter(|restart| !restart.voters.is_empty());
        let Some(mut last) = restart.map(|restart| restart.membership.clone()) else {
            return false;
        };
        // With another id, the node has other neighbors.
        let is_current =
            |peer: &Peer| last.me.id == self.me().id && self.bootstrap.contacts.contains(peer);
        last.successors.retain(is_current);
        let predecessor = last.predecessor.filter(is_current);
        self.phase = Phase::Member;
        out.notify(Upcall::Event(Event::Resumed));
        self.ask_after_restart(); // preloading.rs
        self.check_own_health(out); // stepping_aside.rs
        if let Some((successor, rest)) = last.successors.split_first() {
            self.set_successor(successor, out);
            self.copy_successor_list(rest);
            self.stabilize(out);
        }
        self.report_join(predecessor.as_ref(), out);
        self.set_predecessor(predecessor, out);
        for contact in self.bootstrap.contacts.clone().iter().take(PROBES_LIMIT) {
            self.call(contact, PeerRequest::GetInfo, Purpose::Probe, out);
        }
        true
    }

    /// Drops the old address of a node that has returned at a new one. The failure detector would
    /// never do that, because it counts the responses from the new address as signs of life.
    pub(super) fn forget_old_address(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        if let Some(old) = self.known_peer(from.id).filter(|known| known != from) {
            self.remove_peer(&old, &[], out);
        }
    }
}
