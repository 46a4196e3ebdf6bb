//! Without this addition, the two rings that form during a partition stay apart after the partition
//! heals. Each ring is consistent on its own, so `stabilize` finds nothing to repair.
//!
//! With this addition, a node periodically looks up its own successor through some other node that
//! it knows: a finger, a contact, or a suspected node that has started responding again. This is
//! called strong stabilization (Liben-Nowell, Balakrishnan and Karger, "Analysis of the Evolution
//! of Peer-to-Peer Systems", 2002; for partitions, see Shafaat, Ghodsi and Haridi, "Handling
//! Network Partitions and Mergers in Structured Overlay Networks", 2007). The `merging` lesson
//! shows both runs.

use protocol::Outbox;
use rand::seq::IndexedRandom as _;

use super::{Goal, Ring};
use crate::{NodeInfo, Peer};

/// The number of rounds between checks for a separate ring.
const ROUNDS_BETWEEN_CHECKS: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct State {
    /// The number of rounds so far.
    pub(super) rounds: u64,
}

impl Ring {
    pub(super) fn look_for_other_rings(&mut self, out: &mut Outbox<Self>) {
        self.probe_suspected(out);
        let is_due = self.merging.rounds.is_multiple_of(ROUNDS_BETWEEN_CHECKS);
        if !self.config.additions.merging || !is_due || !self.has_joined() {
            return;
        }
        let others = self.fingers.all().chain(&self.successors).chain(&self.bootstrap.contacts);
        let others = others.filter(|peer| self.detector.is_responsive(peer.id));
        let others = others.cloned().collect::<Vec<_>>();
        if let Some(other) = others.choose(&mut self.random) {
            self.strong_stabilize(other, out);
        }
    }

    pub(super) fn on_probe_response(
        &mut self,
        from: &Peer,
        info: &NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        if self.config.additions.merging && info.member && self.has_joined() {
            self.strong_stabilize(from, out);
        }
    }

    fn strong_stabilize(&mut self, other: &Peer, out: &mut Outbox<Self>) {
        self.look_up(self.me().id, Goal::Merge, Some(other), out);
    }

    /// If the lookup found a closer successor than the current one, that node belongs to another
    /// ring. Once one node has crossed over, `stabilize` zips the rest together.
    pub(super) fn finish_strong_stabilize(&mut self, found: Option<&Peer>, out: &mut Outbox<Self>) {
        let closer = found.filter(|peer| self.is_before_successor(peer.id));
        self.ask_before_adopting(closer, out);
        if closer.is_none() {
            self.notify_past_successor(found, out);
        }
    }
}
