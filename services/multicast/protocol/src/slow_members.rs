//! Slow members. Every delivery waits for every member, so one member behind a slow link delays all
//! messages, although its heartbeats keep arriving (see the script `slow-member`). A member that
//! loses half of its messages does the same, because every delivery waits for a retransmission.
//!
//! The host measures the links, and reports the nodes that are much slower than a majority. Such a
//! node is *left behind*: the others treat it as suspected, and form a view without it. It joins
//! again once the host reports that its link has recovered.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::NodeId;

use crate::Multicast;

impl Multicast {
    /// The nodes that are too slow to be members, which may include this one.
    pub fn left_behind(&self) -> &BTreeSet<NodeId> {
        &self.left_behind
    }

    /// Leaves the slow nodes behind, unless the others can't form a view without them.
    pub(crate) fn choose_left_behind(&mut self, now: Duration) {
        // One node's verdict is enough. If the nodes disagreed, they would see a broken link, and
        // might remove its healthy end.
        let mut slow = self.links.slow.clone();
        slow.extend(self.heard_peers(now).flat_map(|node| &self.peers[&node].slow));
        // The host counts the nodes that respond, but a restarted node isn't part of a quorum yet.
        let can_spare = !slow.is_empty() && {
            let nodes = self.heard_peers(now).chain([self.config.me]);
            let others = nodes.filter(|node| !slow.contains(node));
            self.is_quorum(&others.map(|node| (node, self.view_of(node))).collect())
        };
        self.left_behind = if can_spare { slow } else { BTreeSet::new() };
    }

    /// The extra time for a view change among these nodes. It waits for each of them, so it would
    /// time out forever if it didn't allow for the longest link.
    pub(crate) fn view_change_margin(&self, group: &BTreeSet<NodeId>) -> Duration {
        let round_trips = group.iter().filter_map(|node| self.links.round_trips.get(node));
        self.links.margin + round_trips.max().copied().unwrap_or_default()
    }
}
