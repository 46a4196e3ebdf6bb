//! Describes the faults that a system tolerates.

use std::time::Duration;

use history::{FaultKind, Operation};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::burst::Burst;
use crate::sizes::MinimumSize;

/// The faults that a system tolerates, and how the nemesis injects them.
#[derive(Clone, Copy, Debug)]
pub struct NemesisConfig {
    /// The role of the target nodes, such as `chord-node`, or a system for all its roles.
    pub role: &'static str,
    /// The faults of a default run, apart from those of [`Self::is_timed`] and [`Self::burst`].
    pub kinds: &'static [FaultKind],
    /// The faults and guarantees that do not apply to a small cluster.
    pub minimum_sizes: &'static [MinimumSize],
    /// Returns how many nodes a kill, a wipe or a pause may hit at once, given the number of
    /// nodes. Such a fault always hits at least one node.
    pub max_faulty: fn(usize) -> usize,
    /// Whether a node with this view is a preferred target, such as a leader. Half of the faults
    /// hit such a node.
    pub is_target: fn(&Value) -> bool,
    /// Whether the system has recovered from a fault, given the views of all its processes. The
    /// next fault waits for this.
    pub is_recovered: fn(&[Value]) -> serde_json::Result<bool>,
    /// Whether the other nodes serve all requests while up to [`Self::max_faulty`] nodes are down
    /// or partitioned. If so, a long fault of that kind lasts until they do. The input of each
    /// operation must name its `node`.
    pub fails_over: bool,
    /// Selects the operations that must succeed quickly at the healthy nodes while one node is
    /// slow. A system that makes no such promise has `None`, and gets no slow fault.
    pub is_timed: Option<fn(&Operation) -> bool>,
    /// The requests of the overload fault.
    pub burst: Option<&'static Burst>,
    /// The timing of a default run.
    pub timing: Timing,
    /// The timing of a run with `--quick`, in which the nodes have shorter timeouts.
    pub quick_timing: Timing,
}

/// The settings of the nodes under test, and the times of the nemesis that depend on them.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Variables for the nodes, such as shorter timeouts. The user's own settings take precedence.
    pub settings: &'static [(&'static str, &'static str)],
    /// The duration of a long fault, which exceeds every timeout and lease of the system.
    pub long_fault: Duration,
    /// The shortest time after a fault until the views of the nodes show its effect, so that
    /// [`NemesisConfig::is_recovered`] can be trusted.
    pub recovery_time: Duration,
}

/// Parses the views that [`NemesisConfig::is_recovered`] receives.
pub fn parse_views<V: DeserializeOwned>(views: &[Value]) -> serde_json::Result<Vec<V>> {
    views.iter().map(V::deserialize).collect()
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
            minimum_sizes: &[],
            max_faulty: |_| 1,
            is_target: |_| false,
            is_recovered: |_| Ok(true),
            fails_over: false,
            is_timed: None,
            burst: None,
            timing: Timing::with_long_fault(Duration::from_secs(5)),
            quick_timing: Timing::with_long_fault(Duration::from_millis(1_500)),
        }
    }

    /// All faults of a default run.
    pub fn default_kinds(&self) -> Vec<FaultKind> {
        let slow = self.is_timed.map(|_| FaultKind::Slow);
        let overload = self.burst.map(|_| FaultKind::Overload);
        self.kinds.iter().copied().chain(slow).chain(overload).collect()
    }

    /// Returns the size that a fault needs, if the cluster is smaller than that.
    pub fn excludes_fault(&self, kind: FaultKind, nodes: usize) -> Option<&MinimumSize> {
        self.minimum_sizes.iter().find(|size| nodes < size.nodes && size.faults.contains(&kind))
    }

    /// Returns the size that a guarantee needs, if the cluster is smaller than that.
    pub fn excludes_guarantee(&self, id: &str, nodes: usize) -> Option<&MinimumSize> {
        self.minimum_sizes.iter().find(|size| nodes < size.nodes && size.guarantees.contains(&id))
    }
}
