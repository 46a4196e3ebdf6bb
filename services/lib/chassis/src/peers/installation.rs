//! Tells this installation's nodes apart from another's, without an extra setting or stored state.
//!
//! An installation consists of the nodes that name each other in their settings, directly or
//! through other nodes. An address alone does not identify a node, because another installation may
//! use the same address later.
//!
//! - The *fingerprint* of a node is a hash of its own address and its seeds, so the fingerprint
//!   stays the same after a restart.
//! - Linked nodes share all fingerprints that they know. Nodes with a common fingerprint belong
//!   together.
//! - A node may *join* one of its seeds without a common fingerprint, but only once. If a process
//!   with unknown settings later listens at that seed's address, the process belongs to another
//!   installation.
//!
//! A process with the same id, address and seeds as an earlier one counts as a restart of that
//! process. If two installations agree on all of these, only the cluster name separates them.

use std::collections::{BTreeMap, BTreeSet};

use proto::ensemble::peers::v1 as pb;
use protocol::NodeId;

use super::Identity;
use crate::client::channel::is_loopback;

/// The maximum size of `fingerprints` and of `foreign`. A node whose fingerprint does not fit must
/// join again.
const FINGERPRINTS_LIMIT: usize = 512;
/// The maximum number of seeds in a handshake.
const SEEDS_LIMIT: usize = 16;

/// A node's knowledge of its installation.
#[derive(Debug, Default)]
pub(super) struct Installation {
    /// Empty if this node has no seeds. It then accepts all nodes.
    fingerprints: BTreeSet<u64>,
    /// The fingerprints of rejected nodes, so that these cannot join after a restart.
    foreign: BTreeSet<u64>,
    /// The addresses of the seeds and of this node.
    seeds: BTreeMap<NodeId, String>,
    /// The seeds that this node may still join.
    uncontacted: BTreeSet<NodeId>,
}

impl Installation {
    pub(super) fn new(Identity { me, seeds, .. }: &Identity) -> Self {
        let Some(seeds) = seeds else { return Self::default() };
        let all = seeds.iter().chain([me]).map(|peer| (peer.id, peer.address.clone()));
        let seeds = all.collect::<BTreeMap<_, _>>();
        let text = seeds.iter().map(|(id, address)| format!("{}={address},", id.0));
        // FNV-1a, because the hash of the standard library may differ between two builds.
        let hash = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let fingerprint = text.flat_map(String::into_bytes).fold(0xcbf2_9ce4_8422_2325, hash);
        let uncontacted = seeds.keys().copied().collect();
        Self { fingerprints: [fingerprint].into(), foreign: BTreeSet::new(), seeds, uncontacted }
    }

    pub(super) fn fingerprints(&self) -> Vec<u64> {
        self.fingerprints.iter().copied().collect()
    }

    /// The seeds to present to a node, or none if this node may not join it.
    pub(super) fn seeds_for(&self, node: NodeId) -> Vec<pb::Seed> {
        let seeds =
            self.seeds.iter().filter(|_| self.uncontacted.contains(&node)).take(SEEDS_LIMIT);
        seeds.map(|(id, address)| pb::Seed { node: id.0, address: address.clone() }).collect()
    }

    /// Records that a seed has responded, so that this node joins no later process at its address.
    pub(super) fn mark_contacted(&mut self, node: NodeId) {
        self.uncontacted.remove(&node);
    }

    /// Whether a node belongs to this installation, or may join it.
    pub(super) fn admits(&mut self, remote: &pb::Handshake) -> bool {
        let is_any_in =
            |set: &BTreeSet<u64>| remote.fingerprints.iter().any(|hash| set.contains(hash));
        let is_unknown = self.fingerprints.is_empty() || remote.fingerprints.is_empty();
        let joins =
            !remote.seeds.is_empty() && !is_any_in(&self.foreign) && !self.contradicts(remote);
        let admits = is_unknown || is_any_in(&self.fingerprints) || joins;
        if !admits && !remote.is_probe {
            if self.foreign.len() >= FINGERPRINTS_LIMIT {
                self.foreign.clear();
            }
            self.foreign.extend(remote.fingerprints.iter().take(FINGERPRINTS_LIMIT));
        }
        admits
    }

    /// Whether the two nodes have other seeds in common, and disagree on the address of every one.
    fn contradicts(&self, remote: &pb::Handshake) -> bool {
        let third_nodes =
            remote.seeds.iter().filter(|seed| ![remote.node, remote.to].contains(&seed.node));
        let agreements = third_nodes.filter_map(|seed| {
            Some(may_be_same_address(self.seeds.get(&NodeId(seed.node))?, &seed.address))
        });
        agreements.max() == Some(false)
    }

    /// Adds the fingerprints of a linked node. Returns the new ones.
    pub(super) fn merge(&mut self, theirs: &[u64]) -> Vec<u64> {
        let known = &mut self.fingerprints;
        let mut is_new =
            |hash| (1..FINGERPRINTS_LIMIT).contains(&known.len()) && known.insert(hash);
        theirs.iter().copied().filter(|hash| is_new(*hash)).collect()
    }
}

/// A machine may call itself `localhost` while the others use its name.
fn may_be_same_address(one: &str, other: &str) -> bool {
    let has_same_port = one.rsplit(':').next() == other.rsplit(':').next();
    one == other || has_same_port && (is_loopback(one) || is_loopback(other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::Peer;
    use crate::peers::tests::identity;

    struct Node {
        id: NodeId,
        installation: Installation,
    }

    /// Starts a node from a list of `ID=ADDRESS`: the node itself first, then its seeds.
    fn start(settings: &str) -> Node {
        let mut peers = settings.split(' ').map(|entry| {
            let (id, address) = entry.split_once('=').unwrap();
            Peer { id: NodeId(id.parse().unwrap()), name: id.into(), address: address.into() }
        });
        let me = peers.next().unwrap();
        let seeds = Some(peers.collect());
        let identity = Identity { me, seeds, ..identity(0, "") };
        Node { id: identity.me.id, installation: Installation::new(&identity) }
    }

    fn try_link(from: &mut Node, to: &mut Node) -> bool {
        let fingerprints = from.installation.fingerprints();
        let seeds = from.installation.seeds_for(to.id);
        let node = from.id.0;
        let empty = pb::Handshake::default();
        let admits = to.installation.admits(&pb::Handshake {
            node,
            to: to.id.0,
            fingerprints,
            seeds,
            ..empty
        });
        from.installation.mark_contacted(to.id);
        if admits {
            to.installation.mark_contacted(from.id);
            to.installation.merge(&from.installation.fingerprints());
            from.installation.merge(&to.installation.fingerprints());
        }
        admits
    }

    #[test]
    fn restarted_seed_is_recognised_but_another_node_at_its_address_is_not() {
        let mut member = start("2=a2 1=a1");
        assert!(try_link(&mut member, &mut start("1=a1")));
        let mut restarted = start("1=a1");
        assert!(try_link(&mut start("3=a3 1=a1"), &mut restarted), "a new node links first");
        assert!(try_link(&mut member, &mut restarted));
        let mut foreign = start("1=a1 7=b7");
        assert!(!try_link(&mut member, &mut foreign));
        assert!(!try_link(&mut start("2=a2 1=a1"), &mut foreign), "not after a restart either");
    }

    #[test]
    fn new_node_connects_the_groups_of_its_seeds() {
        let [mut one, mut two, mut three] = ["1=a1", "2=a2", "3=a3 1=a1 2=a2"].map(start);
        assert!(!try_link(&mut one, &mut two));
        assert!(try_link(&mut three, &mut two) && try_link(&mut three, &mut one));
        assert!(try_link(&mut one, &mut two));
    }

    #[test]
    fn lists_that_share_one_address_stay_apart_but_a_node_may_move() {
        assert!(!try_link(&mut start("1=a1 2=a2 3=a3"), &mut start("3=a3 1=b1 2=b2")));
        assert!(try_link(&mut start("1=new 2=a2 3=a3"), &mut start("3=a3 1=a1 2=a2")));
        assert!(try_link(&mut start("1=a1 2=localhost:2 3=a3"), &mut start("3=a3 1=a1 2=a:2")));
    }
}
