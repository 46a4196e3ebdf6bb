//! Without this file, an interval is unavailable while an election copies its keys to the nodes
//! that are new in its group, and that takes longer the more keys there are.
//!
//! A node with many keys therefore keeps the copying out of its elections:
//!
//! - **Only a quorum needs the keys before the commit,** just as for a write. The nodes that were
//!   in the old group are usually enough. The others catch up through anti-entropy while the
//!   interval is served. Until they have, no tombstone expires, and they are not ready.
//! - **A future owner is a replica first.** While it waits (`ring/preloading.rs`), its successor
//!   elects a group that has this *newcomer* in place of the last successor. Once the newcomer has
//!   caught up, it takes over its ids as a member of their old group, with nothing left to fetch.
//!
//! The second rule only changes which groups the ring suggests, and the voting is safe for any.

use std::time::Duration;

use chord_protocol::{Peer, PeerRequest, RingHandle};

use super::election::Stage;
use super::{Purpose, ReplicatedStore};

#[derive(Debug, Default)]
pub(super) struct Preloading {
    /// The successor that this node has asked for its keys in this round.
    pub(super) asked: Option<Peer>,
    /// The node that is getting its keys from this one, and when it counts as gone.
    newcomer: Option<(Peer, Duration)>,
    /// The end of this node's latest lease, even if its term has ended since.
    pub(super) lease_end: Duration,
    /// Until when this node may be handing ids over to a newcomer, or taking them over as one.
    handover_end: Duration,
}

impl ReplicatedStore {
    /// The nodes that belong in this node's group, apart from itself.
    pub(super) fn wanted_replicas<'a>(
        &'a self,
        ring: &'a RingHandle,
    ) -> impl Iterator<Item = &'a Peer> {
        let newcomer = self.newcomer(ring);
        let room = self.config.successors() - usize::from(newcomer.is_some());
        ring.successors().iter().take(room).chain(newcomer)
    }

    /// Whether an election may go on although some replicas still lack keys.
    pub(super) fn has_copied_enough(&self, ring: &RingHandle) -> bool {
        let term = self.term.as_ref().filter(|term| term.stage == Stage::Copy);
        ring.has_many_keys()
            && term.is_some_and(|term| term.group.quorum() <= 1 + term.replicated.len())
    }

    /// Whether comparisons only fetch items, so that an election doesn't wait for an old voter that
    /// is still catching up.
    pub(super) fn only_fetches(&self, ring: &RingHandle) -> bool {
        ring.has_many_keys() && self.term.as_ref().is_some_and(|term| term.stage == Stage::Fetch)
    }

    /// Asks the successor once per round, until the wait is over.
    pub(super) fn ask_for_keys(&mut self, ring: &mut RingHandle) {
        if !ring.wants_keys() {
            return;
        }
        let Some(successor) = ring.successors().first().cloned() else {
            return ring.on_preloaded(true);
        };
        if self.preloading.asked.as_ref() != Some(&successor) {
            self.call(&successor, PeerRequest::Preload, Purpose::Preload, ring);
            self.preloading.asked = Some(successor);
        }
    }

    pub(super) fn on_preloaded(&mut self, is_done: bool, ring: &mut RingHandle) {
        if !is_done {
            self.preloading.handover_end = ring.now() + self.config.lease();
        }
        ring.on_preloaded(is_done);
    }

    /// Returns whether a newcomer should take over its ids now. It waits only if that keeps them
    /// available: this node must be serving them, or they have just gone to another newcomer.
    pub(super) fn on_preload(&mut self, from: &Peer, ring: &RingHandle) -> bool {
        let is_serving = ring.now() < self.preloading.lease_end && self.serves_id_of(from, ring);
        if !(ring.has_many_keys() && is_serving) {
            let was_newcomer = self.preloading.newcomer.take_if(|(it, _)| it == from).is_some();
            return was_newcomer || !ring.is_member() || self.preloading.handover_end <= ring.now();
        }
        // Newcomers take turns. One that has stopped responding would stall the election.
        let is_its_turn = self.newcomer(ring).is_none_or(|newcomer| newcomer == from);
        if is_its_turn && ring.may_become_predecessor(from.id) {
            self.preloading.handover_end = ring.now() + self.config.lease();
            self.preloading.newcomer = Some((from.clone(), self.preloading.handover_end));
        }
        let term = self.leased_term(ring).filter(|term| term.replicas.contains(from));
        term.is_some_and(|term| term.replicated.contains_key(&from.id))
            && !self.is_catching_up(ring)
    }

    fn newcomer(&self, ring: &RingHandle) -> Option<&Peer> {
        let (newcomer, until) = self.preloading.newcomer.as_ref()?;
        (ring.now() < *until && self.serves_id_of(newcomer, ring)).then_some(newcomer)
    }

    fn serves_id_of(&self, peer: &Peer, ring: &RingHandle) -> bool {
        ring.own_interval().is_some_and(|own| own.contains(peer.id, self.id_space))
            && ring.successors().iter().all(|successor| successor.id != peer.id)
    }
}
