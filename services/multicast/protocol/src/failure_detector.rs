//! The failure detector: finds, from heartbeats, a set of nodes that can all reach each other.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::Multicast;
use crate::messages::{CrashVector, Notification, Phase, ViewId};
use crate::view_change::View;

/// Orders the heartbeats of one node, also across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeartbeatId {
    pub(crate) incarnation: u64,
    pub(crate) sequence: u64,
}

/// The content of another node's last heartbeat.
#[derive(Debug)]
pub(crate) struct PeerState {
    /// The id of its last heartbeat.
    pub(crate) latest: HeartbeatId,
    /// When its last heartbeat arrived. `None` if the link broke after that.
    pub(crate) received_at: Option<Duration>,
    /// The nodes from which it receives heartbeats.
    pub(crate) receives_from: BTreeSet<NodeId>,
    /// Its view.
    pub(crate) view: ViewId,
}

impl Default for PeerState {
    fn default() -> Self {
        Self {
            latest: HeartbeatId::default(),
            received_at: None,
            receives_from: BTreeSet::new(),
            view: ViewId::NONE,
        }
    }
}

impl Multicast {
    /// Returns the peers that are not suspected, because a recent heartbeat has arrived.
    pub(crate) fn alive_peers(&self, now: Duration) -> impl Iterator<Item = NodeId> {
        let timeout = self.config.suspect_after;
        let alive = self.peers.iter().filter(move |(_, peer)| {
            peer.received_at.is_some_and(|received_at| now < received_at + timeout)
        });
        alive.map(|(node, _)| *node)
    }

    /// Suspects a node whose connection has failed.
    pub(crate) fn suspect(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.received_at = None;
        }
    }

    /// Returns a fully connected set of nodes that includes this one.
    ///
    /// A link may fail in one direction, or between two nodes that a third one can reach. The node
    /// with the most failed links is therefore removed until no failed link remains. In a tie,
    /// members of the current view stay.
    pub(crate) fn reachable(&self, now: Duration) -> BTreeSet<NodeId> {
        let receives_from = |one: NodeId, other| self.peers[&one].receives_from.contains(&other);
        let alive = self.alive_peers(now).filter(|node| receives_from(*node, self.config.me));
        let mut group: BTreeSet<NodeId> = alive.collect();
        loop {
            let failed_links = |node: NodeId| {
                let others = group.iter().filter(|other| **other != node);
                others
                    .filter(|other| !receives_from(node, **other) || !receives_from(**other, node))
                    .count()
            };
            let is_new = |node: &NodeId| !self.view.members.contains(node);
            match group.iter().copied().max_by_key(|node| (failed_links(*node), is_new(node))) {
                Some(worst) if failed_links(worst) > 0 => group.remove(&worst),
                Some(_) | None => break,
            };
        }
        group.insert(self.config.me);
        group
    }

    /// Returns the last known view of a node.
    pub(crate) fn view_of(&self, node: NodeId) -> ViewId {
        self.peers.get(&node).map_or(self.view.id, |peer| peer.view)
    }

    /// Merges another crash vector. If it has a later incarnation of this node, then this node's
    /// clock was set back before a restart, or another process has run as the same node.
    pub(crate) fn merge_crash_vector(
        &mut self,
        crash_vector: &CrashVector,
        out: &mut Outbox<Self>,
    ) {
        for (node, theirs) in crash_vector {
            if !self.config.nodes.contains(node) {
                continue;
            }
            let ours = self.crash_vector.entry(*node).or_default();
            if *ours >= *theirs {
                continue;
            }
            *ours = *theirs;
            if *node == self.config.me {
                *ours = theirs.saturating_add(1);
                if self.view.id != ViewId::NONE {
                    self.rejoin(out);
                }
            }
        }
    }

    /// Rejoins like a restarted node, because the promises of the other process are unknown. The
    /// delivered batches stay valid.
    fn rejoin(&mut self, out: &mut Outbox<Self>) {
        (self.view, self.promised, self.change) = (View::NONE, ViewId::NONE, None);
        self.pending.clear();
        out.notify(Notification::Replaced);
        self.set_phase(Phase::Joining, out);
        self.reject_unconfirmed(out);
    }
}
