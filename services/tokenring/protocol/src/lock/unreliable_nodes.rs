//! Prevents the idle token from getting stuck at a node that works only in part. A node that keeps
//! crashing, or reaches its neighbor but no majority, still responds often enough to get the token,
//! and its links look fast. All clients may then wait for two token timeouts, on every lap.
//!
//! An idle token has no need to visit any node, so it visits only the reliable ones. A node that
//! requests the token still gets it, so no client starves.

use std::time::Duration;

use protocol::NodeId;

use super::RobustLock;
use crate::Incarnation;

/// A node is unreliable if it has become suspected twice within this many token timeouts. Once is
/// not enough, or the token would avoid every node that has restarted.
const MEMORY_TIMEOUTS: u32 = 4;

/// The last two times at which a node became suspected.
#[derive(Debug, Default)]
pub(crate) struct Lapses {
    last: Option<Duration>,
    previous: Option<Duration>,
}

impl RobustLock {
    pub(crate) fn record_lapse(&mut self, node: NodeId) {
        let lapses = self.lapses.entry(node).or_default();
        lapses.previous = lapses.last.replace(self.now);
    }

    /// The node that the idle token visits next.
    pub(crate) fn next_reliable_neighbor(&self) -> Option<(NodeId, Incarnation)> {
        let memory = MEMORY_TIMEOUTS * self.config.token_timeout;
        self.receivers().find_map(|id| {
            let (ack, _) = self.acknowledged.get(&id)?;
            let previous_lapse = self.lapses.get(&id).and_then(|lapses| lapses.previous);
            let is_reliable =
                ack.can_serve && previous_lapse.is_none_or(|at| at + memory <= self.now);
            (is_reliable || !self.config.has_skipping).then_some((id, ack.incarnation))
        })
    }
}
