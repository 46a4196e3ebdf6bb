//! The faults that were injected while a history was recorded.

use std::ops::Range;

use serde::Serialize;
use serde_json::json;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Kills processes without warning, and later restarts them with their disks intact
    Kill,
    /// Kills all processes at once
    KillAll,
    /// Kills all processes at once, and discards any writes that they have not synced
    PowerLoss,
    /// Replaces processes with new ones that have empty disks
    Wipe,
    /// Kills all processes, damages a file of one, and starts it beside those that are behind
    Damage,
    /// Copies the directory of a running process, and starts the copy at another address
    Twin,
    /// Shuts down some processes gracefully, and starts them again
    Restart,
    /// Shuts down all processes gracefully, and starts them again
    RestartAll,
    /// Makes the disk of one process stop responding
    Stall,
    /// Pauses processes, which later continue as if no time had passed
    Pause,
    /// Pauses a majority of the processes
    MajorityLoss,
    /// Splits the nodes into two groups that cannot reach each other
    Partition,
    /// Blocks the messages between two groups in one direction
    OneWayPartition,
    /// Splits the nodes into two groups, with one node that can still reach both
    Bridge,
    /// Delays some nodes' messages by up to 200 ms each, which reorders them
    Delay,
    /// Drops 30% of some nodes' messages
    Loss,
    /// Limits the links to some nodes to 1 Mbit/s
    Bandwidth,
    /// Slows one node's links by up to 5 s each way, until the other nodes have been timed
    Slow,
    /// Sends a burst of the most numerous and the largest requests that the system allows
    Overload,
    /// Duplicates 30% of some nodes' messages
    Duplication,
    /// Removes and adds nodes with `ensemble scale`, killing that command at random points
    Scale,
    /// Kills one of three members and then tries to remove another, which must be refused
    UnsafeRemoval,
    /// Adds nodes, and restarts all nodes on other ports
    Move,
}

/// One fault, from its injection until the system has recovered.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Fault {
    /// The kind of the fault.
    pub kind: FaultKind,
    /// The affected services. For a partition, the smaller group.
    pub nodes: Vec<String>,
    /// The fault in words, such as `raft-1, raft-2 | raft-3, raft-4, raft-5`.
    pub description: String,
    /// When it began, in microseconds since the start.
    pub began_us: u64,
    /// When it was healed, in microseconds since the start.
    pub ended_us: u64,
    /// When the system had recovered, in microseconds since the start.
    pub recovered_us: u64,
    /// Why it had no effect, if it had none. Such a fault does not count.
    pub problem: Option<String>,
}

impl Fault {
    /// Creates a fault from which the system recovers as soon as it is healed.
    pub fn new(kind: FaultKind, nodes: &[&str], period_us: Range<u64>) -> Self {
        Self {
            kind,
            nodes: nodes.iter().map(ToString::to_string).collect(),
            description: nodes.join(", "),
            began_us: period_us.start,
            ended_us: period_us.end,
            recovered_us: period_us.end,
            problem: None,
        }
    }

    /// Whether another fault was active at the same time. `faults` includes this one.
    pub fn overlaps_another(&self, faults: &[Self]) -> bool {
        let overlaps =
            |other: &&Self| other.began_us <= self.ended_us && self.began_us <= other.ended_us;
        faults.iter().filter(overlaps).count() > 1
    }
}

impl FaultKind {
    /// The faults for processes without named peers. A partition isolates such a process from
    /// everything, its clients included.
    pub const WITHOUT_PEERS: &'static [Self] = &[
        Self::Kill,
        Self::KillAll,
        Self::Restart,
        Self::RestartAll,
        Self::Pause,
        Self::Partition,
        Self::OneWayPartition,
        Self::Delay,
        Self::Loss,
    ];

    /// The faults for peers that keep their data in memory, so that some must survive.
    pub const IN_MEMORY: &'static [Self] = &[
        Self::Kill,
        Self::Restart,
        Self::Pause,
        Self::MajorityLoss,
        Self::Partition,
        Self::OneWayPartition,
        Self::Bridge,
        Self::Delay,
        Self::Loss,
        Self::Bandwidth,
    ];

    /// The name, as on the command line.
    pub fn name(self) -> String {
        json!(self).as_str().expect("a kind is serialized as its name").to_owned()
    }

    /// Whether the fault affects messages instead of processes.
    pub fn is_network_fault(self) -> bool {
        matches!(
            self,
            Self::Partition
                | Self::OneWayPartition
                | Self::Bridge
                | Self::Delay
                | Self::Loss
                | Self::Bandwidth
                | Self::Slow
                | Self::Duplication
        )
    }

    /// Whether the fault removes some nodes from the rest of the system.
    pub fn isolates_nodes(self) -> bool {
        matches!(self, Self::Kill | Self::Pause | Self::Partition | Self::OneWayPartition)
    }

    /// Whether the fault ends processes without warning.
    pub fn kills_process(self) -> bool {
        matches!(self, Self::Kill | Self::KillAll | Self::PowerLoss | Self::Wipe | Self::Damage)
    }

    /// Whether the fault ends processes in any way, so that they lose their memory.
    pub fn ends_process(self) -> bool {
        self.kills_process() || matches!(self, Self::Restart | Self::RestartAll | Self::Move)
    }

    /// Whether the fault runs `ensemble scale`.
    pub fn changes_size(self) -> bool {
        matches!(self, Self::Scale | Self::UnsafeRemoval | Self::Move)
    }

    /// Whether a process applies the fault to itself until it is healed.
    pub fn is_applied_by_process(self) -> bool {
        self.is_network_fault() || self == Self::Stall
    }
}
