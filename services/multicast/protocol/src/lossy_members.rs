//! Lossy members. A member that loses half of its messages is rarely silent for long enough to be
//! suspected. But every delivery waits for its retransmissions, and its view changes fail one after
//! another, so the group can stall for many seconds.
//!
//! The heartbeats are numbered, so a node can count the gaps between them. A peer with many gaps
//! counts as slow (see `slow_members.rs`) until its heartbeats are nearly complete again.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::NodeId;

use crate::Multicast;

/// A peer is lossy if there are gaps before this many of its last 64 heartbeats.
const MANY_GAPS: u32 = 16;
/// A link with at most this many gaps is good. The two limits differ, so that a peer doesn't flap.
const FEW_GAPS: u32 = 4;

/// The losses on the link from one peer.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// One bit for each recent heartbeat, which is set if the one before it is missing. A partition
    /// leaves only one gap, so it doesn't keep a node out after it has healed.
    gaps: u64,
    is_lossy: bool,
}

impl Losses {
    fn is_good(&self) -> bool {
        self.gaps.count_ones() <= FEW_GAPS
    }
}

impl Multicast {
    /// Records whether a heartbeat from this peer has followed a gap.
    pub(crate) fn count_gap(&mut self, now: Duration, from: NodeId, is_gap: bool) {
        let may_blame = self.may_blame(now);
        let Some(losses) = self.peers.get_mut(&from).map(|peer| &mut peer.losses) else { return };
        losses.gaps = losses.gaps << 1 | u64::from(is_gap);
        // Old gaps alone prove nothing, because the link may have recovered since.
        let has_many = is_gap && MANY_GAPS <= losses.gaps.count_ones();
        losses.is_lossy = may_blame && !losses.is_good() && (losses.is_lossy || has_many);
    }

    /// The peers that this node finds slow or lossy.
    pub(crate) fn slow_peers(&self, now: Duration) -> BTreeSet<NodeId> {
        // A verdict on a silent peer is never updated, so it must not count.
        let lossy = self.heard_peers(now).filter(|node| self.peers[node].losses.is_lossy);
        lossy.chain(self.links.slow.iter().copied()).collect()
    }

    /// Without good links to a majority, this node may be the lossy one, so it blames no peer.
    fn may_blame(&self, now: Duration) -> bool {
        let good = self.heard_peers(now).filter(|node| self.peers[node].losses.is_good());
        let good: Vec<_> = good.chain([self.config.me]).collect();
        self.configuration.has_majority(|node| good.contains(node))
    }
}
