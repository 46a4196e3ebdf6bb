//! Without this file, an interval with many keys is unavailable when too few nodes of its new group
//! have them, because a quorum needs them before the commit. That happens when several nodes join
//! at once, or when a ring of fewer than r nodes grows.
//!
//! Such a group is therefore reached in steps. The candidate first elects an *interim* group, in
//! which the old voters are a quorum. It keeps that group until the new nodes have caught up, and
//! then holds the next election. If the old group had fewer than r nodes, the interim group makes
//! only as many copies of a write as that group did.

use chord_protocol::{Group, RingHandle};

use super::ReplicatedStore;
use super::promises::Promises;

/// Returns the group to elect on the way to the suggested one, or `None` to wait for more promises.
pub(super) fn next_group(
    suggested: Group,
    promises: &Promises,
    ring: &RingHandle,
) -> Option<Group> {
    let holders: Vec<_> = promises.holders().collect();
    let (mut voters, new): (Vec<_>, Vec<_>) =
        suggested.voters.iter().cloned().partition(|voter| holders.contains(voter));
    let is_holder = voters.first() == suggested.voters.first();
    if !ring.has_many_keys() || !is_holder || suggested.quorum() <= voters.len() {
        return Some(suggested);
    }
    let largest = promises.old_groups().map(|old| old.voters.len()).max();
    let copies = suggested.copies.min(largest.unwrap_or_default());
    if holders.len() < copies {
        return (!promises.expects_more()).then_some(suggested);
    }
    voters.extend(holders.into_iter().filter(|holder| !suggested.voters.contains(holder)));
    voters.truncate(copies);
    // A quorum must share a voter with every majority, and no group has more than 2r − 1.
    voters.extend(new.into_iter().take(copies.min(suggested.copies - 1)));
    let id_space = ring.config().id_space();
    voters.sort_by_key(|voter| id_space.distance(ring.me().id, voter.peer.id));
    Some(Group { voters, copies })
}

impl ReplicatedStore {
    /// Whether a replica that stays in the group is still receiving many keys. The next election
    /// waits for it, because it counts on the old voters to have them.
    pub(super) fn is_catching_up(&self, ring: &RingHandle) -> bool {
        let Some(term) = self.leased_term(ring).filter(|_| ring.has_many_keys()) else {
            return false;
        };
        self.wanted_replicas(ring)
            .any(|peer| term.replicas.contains(peer) && !term.replicated.contains_key(&peer.id))
    }
}
