//! Adapts a fault test to the number of nodes.
//!
//! A small cluster promises less than a large one: two Raft nodes have no majority once one of them
//! fails. Each system lists the parts of its test that depend on the number of nodes. The test
//! skips the parts that don't apply, and reports that it skipped them.

use std::fmt;

use history::FaultKind;

/// Faults and guarantees that apply only to a cluster with enough nodes.
#[derive(Clone, Copy, Debug)]
pub struct MinimumSize {
    /// The smallest number of nodes to which they apply.
    pub nodes: usize,
    /// The faults that a smaller cluster cannot have, or does not promise to survive.
    pub faults: &'static [FaultKind],
    /// The ids of the guarantees that a smaller cluster does not give.
    pub guarantees: &'static [&'static str],
    /// The words that follow "needs at least 3 nodes, because".
    pub reason: &'static str,
}

impl MinimumSize {
    /// The size that the network faults need in a system of peers.
    pub const LINKS: Self = Self {
        nodes: 2,
        faults: &[
            FaultKind::Partition,
            FaultKind::OneWayPartition,
            FaultKind::Delay,
            FaultKind::Loss,
            FaultKind::Bandwidth,
        ],
        guarantees: &[],
        reason: "it affects the messages between nodes",
    };

    /// The size at which a twin meets anyone.
    pub const TWIN: Self = Self {
        nodes: 2,
        faults: &[FaultKind::Twin],
        guarantees: &[],
        reason: "another node must see both twins",
    };

    /// The size that a bridge needs.
    pub const BRIDGE: Self = Self {
        nodes: 3,
        faults: &[FaultKind::Bridge],
        guarantees: &[],
        reason: "one node connects two groups",
    };

    /// The size at which a majority can leave a slow node behind.
    pub const SLOW: Self = Self {
        nodes: 3,
        faults: &[FaultKind::Slow],
        guarantees: &[],
        reason: "the other nodes must form a majority",
    };

    /// The size at which a system without disks keeps its data when a process ends.
    pub const SURVIVOR: Self = Self {
        nodes: 2,
        faults: &[FaultKind::Kill, FaultKind::Restart],
        guarantees: &[],
        reason: "the data is only in memory",
    };
}

impl fmt::Display for MinimumSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "needs at least {} nodes, because {}", self.nodes, self.reason)
    }
}
