//! Without this check, a node with another store's directory can become a member. Raft assumes that
//! entries with the same index and term are identical, which is true only within one cluster. The
//! node would keep the other store's entries, and serve its keys.
//!
//! Names, ids and addresses can't tell two stores apart, because they are often the defaults. So a
//! cluster is identified by its *founders*: the random identities of the directories that formed
//! it. A node stores them along with its first entries, and later members inherit them from their
//! leader. A cluster may form before all of its initial members have met, so each of them records
//! at least a majority. Any two members therefore share a founder, and two clusters share none.

use std::collections::{BTreeMap, BTreeSet};

use protocol::NodeId;

/// The identities of a cluster's first directories. The set is empty while they are unknown.
pub(super) type Founders = BTreeSet<u64>;

/// Which clusters this node and its peers belong to.
#[derive(Default)]
pub(super) struct Clusters {
    pub(super) own: Founders,
    /// What each peer said in its latest handshake.
    pub(super) peers: BTreeMap<NodeId, Founders>,
}

impl Clusters {
    /// Whether these founders are known to be those of another cluster.
    pub(super) fn is_foreign(&self, founders: &Founders) -> bool {
        !self.own.is_empty() && !founders.is_empty() && self.own.is_disjoint(founders)
    }

    /// Whether to accept a message. A blank node may have links to two clusters, so it joins the
    /// cluster of the first leader that it hears from, and ignores the other one from then on.
    pub(super) fn admit(&mut self, from: NodeId, is_from_leader: bool) -> bool {
        let Some(founders) = self.peers.get(&from) else { return true };
        if is_from_leader && self.own.is_empty() {
            self.own.clone_from(founders);
        }
        !self.is_foreign(founders)
    }

    /// Chooses the founders of a node that has entries, but met its leader before that one had any.
    /// `majority` has the initial members' identities, if this node saw the cluster form.
    pub(super) fn settle(&mut self, majority: Option<Founders>) {
        let inherited = || self.peers.values().find(|founders| !founders.is_empty()).cloned();
        self.own = majority.or_else(inherited).unwrap_or_default();
    }
}
