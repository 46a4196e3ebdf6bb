//! Prevents a node with slow links from being worse than a dead one. Such a node still responds, so
//! the token would visit it on every lap, and all clients would wait for the token to come back. If
//! the node's leases arrive too late to be used, the token would never come back.
//!
//! The host reports which nodes are slow: see [`protocol::links`]. The others *suspect* such a node
//! even though it responds, so the idle token skips it. The node itself rejects its clients, who
//! then try another node, and passes on the token if it has it. The script `slow-node` shows a run.
//!
//! The node keeps voting and promising, and the host reports no node that a majority needs. A wrong
//! report only moves the token or rejects a client, so safety does not depend on the reports.

use protocol::{LinkReport, NodeId, Outbox};

use super::RobustLock;
use super::lease::Readiness;
use crate::{Error, Notification, TokenRing};

impl RobustLock {
    pub(crate) fn set_links(&mut self, report: &LinkReport) {
        self.links.clone_from(report);
        if !self.config.has_skipping {
            self.links.closer.clear();
        }
    }

    /// Whether this node is much farther from a majority than other members are.
    pub(crate) fn is_slow(&self) -> bool {
        !self.links.closer.is_empty()
    }

    /// A slow node passes the token on even without a lease. The token must get closer to a
    /// majority each time, or two slow nodes could keep it between them forever.
    pub(crate) fn may_pass_to(&self, node: NodeId) -> bool {
        !self.is_slow() || self.links.closer.contains(&node)
    }

    /// Stops serving clients if this node is slow, because each of them would fetch the token. Once
    /// the node has recovered, its next lease makes it ready again.
    pub(crate) fn step_aside_if_slow(&mut self, out: &mut Outbox<TokenRing>) {
        if self.is_slow() && self.readiness != Readiness::NoMajority {
            self.readiness = Readiness::NoMajority;
            out.notify(Notification::TooSlow);
            self.reject_waiters(Error::NoMajority, |_| true, out);
        }
    }
}
