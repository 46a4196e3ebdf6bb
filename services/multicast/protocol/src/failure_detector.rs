//! Which nodes can work together, as far as this one knows.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::Multicast;
use crate::views::View;
use crate::vocabulary::{Incarnations, Notification, Phase, ViewId};

/// What another node has said.
#[derive(Debug)]
pub(crate) struct Peer {
    /// The incarnation and number of its last heartbeat.
    pub(crate) latest: (u64, u64),
    /// When its last heartbeat arrived. `None` if the link broke after that.
    pub(crate) heard_at: Option<Duration>,
    /// The nodes from which it receives heartbeats.
    pub(crate) hears: BTreeSet<NodeId>,
    /// Its view.
    pub(crate) view: ViewId,
}

impl Default for Peer {
    fn default() -> Self {
        Self { latest: (0, 0), heard_at: None, hears: BTreeSet::new(), view: ViewId::NONE }
    }
}

impl Multicast {
    /// The nodes whose heartbeats arrive.
    pub(crate) fn heard_recently(&self, now: Duration) -> impl Iterator<Item = NodeId> {
        let limit = self.config.suspect_after;
        let alive = self
            .peers
            .iter()
            .filter(move |(_, peer)| peer.heard_at.is_some_and(|heard_at| now < heard_at + limit));
        alive.map(|(node, _)| *node)
    }

    /// The link to a node is broken.
    pub(crate) fn lose(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.heard_at = None;
        }
    }

    /// A set of nodes, with this one, that all hear each other. A link may be broken in one
    /// direction, or between two nodes that a third one can reach: so the node with the most broken
    /// links is left out until none is left, and a member of the view only after the others.
    pub(crate) fn reachable(&self, now: Duration) -> BTreeSet<NodeId> {
        let hears = |one: NodeId, other| self.peers[&one].hears.contains(&other);
        let alive = self.heard_recently(now).filter(|node| hears(*node, self.config.me));
        let mut group: BTreeSet<NodeId> = alive.collect();
        loop {
            let broken_links = |node: NodeId| {
                let others = group.iter().filter(|other| **other != node);
                others.filter(|other| !hears(node, **other) || !hears(**other, node)).count()
            };
            let is_new = |node: &NodeId| !self.view.members.contains(node);
            match group.iter().copied().max_by_key(|node| (broken_links(*node), is_new(node))) {
                Some(worst) if broken_links(worst) > 0 => group.remove(&worst),
                Some(_) | None => break,
            };
        }
        group.insert(self.config.me);
        group
    }

    /// The view of a node, as far as known.
    pub(crate) fn view_of(&self, node: NodeId) -> ViewId {
        self.peers.get(&node).map_or(self.view.id, |peer| peer.view)
    }

    /// Learns about restarts. If this node itself is known with a later start, then its clock was
    /// set back before a restart, or another process has used its name.
    pub(crate) fn learn(&mut self, incarnations: &Incarnations, out: &mut Outbox<Self>) {
        for (node, theirs) in incarnations {
            if !self.config.nodes.contains(node) {
                continue;
            }
            let ours = self.incarnations.entry(*node).or_default();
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

    /// Goes on like a restarted node, because it does not know what the other process has promised
    /// in its name. What it has delivered stays valid.
    fn rejoin(&mut self, out: &mut Outbox<Self>) {
        (self.view, self.promised, self.change) = (View::NONE, ViewId::NONE, None);
        self.pending.clear();
        out.notify(Notification::Replaced);
        self.set_phase(Phase::Joining, out);
        self.reject_unanswered(out);
    }
}
