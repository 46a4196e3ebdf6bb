//! Without this file, a node that loses every third message keeps its keys but rarely serves them.
//! The failure detector misses it, because its timeouts are seldom consecutive, and so does the
//! link monitor, because the pings that do arrive are fast.
//!
//! A node therefore counts its *losses*: the timeouts after which the peer turns out to be alive.
//! If it keeps having losses with peers that have few themselves, the fault is its own, and it
//! steps aside (`stepping_aside.rs`). If the whole network loses messages, no node does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::links::RECOVERY_PERIOD;

use super::Ring;
use crate::{Id, NodeInfo};

/// A pause or a partition causes one loss with every peer, so it takes more to blame a link.
const LOSSES_PER_LOSSY_LINK: usize = 3;

/// Both collections cover the last [`RECOVERY_PERIOD`].
#[derive(Debug, Default)]
pub(super) struct State {
    /// When a call to each peer has timed out, unless that peer has responded since.
    timeouts: BTreeMap<Id, Duration>,
    losses: Vec<Loss>,
}

#[derive(Debug)]
struct Loss {
    at: Duration,
    peer: Id,
    is_peer_lossy: bool,
}

impl State {
    pub(super) fn on_timeout(&mut self, peer: Id, now: Duration) {
        self.timeouts.insert(peer, now);
    }

    pub(super) fn on_info(&mut self, peer: Id, info: &NodeInfo) {
        if let Some(at) = self.timeouts.remove(&peer) {
            self.losses.push(Loss { at, peer, is_peer_lossy: info.is_lossy });
        }
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.timeouts.retain(|_, at| now < *at + RECOVERY_PERIOD);
        self.losses.retain(|loss| now < loss.at + RECOVERY_PERIOD);
    }
}

impl Ring {
    /// The number of peers that have good links, except to this node. Once the node has stepped
    /// aside, a single loss is enough, so that it doesn't flap.
    pub(super) fn more_reliable_nodes(&self) -> usize {
        let limit = if self.is_member() { LOSSES_PER_LOSSY_LINK } else { 1 };
        let mut counts: BTreeMap<Id, usize> = BTreeMap::new();
        for loss in self.losses.losses.iter().filter(|loss| !loss.is_peer_lossy) {
            *counts.entry(loss.peer).or_default() += 1;
        }
        counts.into_values().filter(|count| limit <= *count).count()
    }

    /// Whether this node has had losses with more peers than a group's minority could explain.
    pub(super) fn is_lossy(&self) -> bool {
        let peers: BTreeSet<_> = self.losses.losses.iter().map(|loss| loss.peer).collect();
        self.config.replicas <= peers.len()
    }
}
