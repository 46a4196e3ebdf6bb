//! The kinds of faults, and what a system declares about those that it tolerates.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// Kills processes without warning. They restart later and keep their disks
    Kill,
    /// Kills all processes at once
    KillAll,
    /// Kills all processes at once, and loses the writes that they have not synced
    PowerLoss,
    /// Replaces processes by ones with empty disks
    Wipe,
    /// Stops some processes in order, and starts them again
    Restart,
    /// Stops all processes in order, and starts them again
    RestartAll,
    /// Makes the disk of one process stop responding
    Stall,
    /// Pauses processes, which later continue as if no time had passed
    #[value(alias = "freeze")]
    Pause,
    /// Pauses a majority of the processes
    MajorityLoss,
    /// Splits the nodes into two groups that cannot reach each other
    Partition,
    /// Blocks the messages between two groups in one direction
    OneWayPartition,
    /// Splits the nodes into two groups, and one node that still reaches both
    Bridge,
    /// Delays each message of some nodes by up to 200 ms, which reorders them
    Delay,
    /// Drops 30 % of the messages of some nodes
    Loss,
    /// Limits the links to some nodes to 1 Mbit/s
    Bandwidth,
    /// Delivers 30 % of the messages of some nodes twice
    Duplication,
}

/// The faults that a system tolerates, and how the nemesis injects them.
#[derive(Clone, Copy, Debug)]
pub struct NemesisConfig {
    /// The role of the target nodes, such as `chord-node`, or a system for all its roles.
    pub role: &'static str,
    /// The faults of a default run.
    pub kinds: &'static [FaultKind],
    /// Returns how many nodes a kill, a wipe or a pause may hit at once, given the number of
    /// nodes.
    pub max_faulty: fn(usize) -> usize,
    /// Whether a node with this view is a preferred target, such as a leader. Half of the faults
    /// hit such a node.
    pub is_target: fn(&Value) -> bool,
    /// Whether the system has recovered from a fault, given the views of all its processes. The
    /// next fault waits for this.
    pub is_recovered: fn(&[Value]) -> bool,
    /// Whether the other nodes serve all requests while up to [`Self::max_faulty`] nodes are down
    /// or partitioned. A long fault of these then lasts until they do. The input of each operation
    /// must name its `node`.
    pub fails_over: bool,
    /// The timing of a default run.
    pub timing: Timing,
    /// The timing of a run with `--quick`, in which the nodes have shorter timeouts.
    pub quick_timing: Timing,
}

/// The settings of the nodes under test, and the times of the nemesis that depend on them.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Variables for the nodes, such as shorter timeouts. The user's own replace them.
    pub settings: &'static [(&'static str, &'static str)],
    /// The duration of a long fault, which exceeds every timeout and lease of the system.
    pub long_fault: Duration,
    /// The shortest time after a fault until the views of the nodes show its effect, so that
    /// [`NemesisConfig::is_recovered`] can be trusted.
    pub recovery_time: Duration,
}

impl Timing {
    /// The timing of a system with its default settings, whose longest timeout is shorter than
    /// `long_fault`.
    pub const fn with_long_fault(long_fault: Duration) -> Self {
        Self { settings: &[], long_fault, recovery_time: Duration::ZERO }
    }
}

impl NemesisConfig {
    /// The faults for processes without named peers, one at a time and without a preferred target.
    pub const fn of_processes(role: &'static str) -> Self {
        Self {
            role,
            kinds: FaultKind::WITHOUT_PEERS,
            max_faulty: |_| 1,
            is_target: |_| false,
            is_recovered: |_| true,
            fails_over: false,
            timing: Timing::with_long_fault(Duration::from_secs(5)),
            quick_timing: Timing::with_long_fault(Duration::from_millis(1_500)),
        }
    }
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
        self.to_possible_value().expect("no kind is hidden").get_name().to_owned()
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
                | Self::Duplication
        )
    }

    /// Whether the fault removes some nodes from the rest of the system.
    pub(crate) fn isolates_nodes(self) -> bool {
        matches!(self, Self::Kill | Self::Pause | Self::Partition | Self::OneWayPartition)
    }

    /// Whether the fault ends processes without warning.
    pub fn kills_process(self) -> bool {
        matches!(self, Self::Kill | Self::KillAll | Self::PowerLoss | Self::Wipe)
    }

    /// Whether the fault ends processes in any way, so that they lose their memory.
    pub fn ends_process(self) -> bool {
        self.kills_process() || matches!(self, Self::Restart | Self::RestartAll)
    }

    /// Whether a process applies the fault to itself until it is healed.
    pub fn is_applied_by_process(self) -> bool {
        self.is_network_fault() || self == Self::Stall
    }
}
