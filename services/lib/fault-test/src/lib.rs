//! Fault tests for running systems (`ensemble test SYSTEM`). The terminology follows Jepsen.
//!
//! The clients of a [`Workload`] invoke operations at a steady rate while the nemesis injects
//! faults into the nodes. The [`History`] records every operation and its outcome. The system has
//! to recover after each fault, and at the end the workload's checkers examine the history. The
//! checks from `ensemble SYSTEM check` run as well. The [`Verdict`] is passed, failed or
//! inconclusive.
//!
//! To be testable, a system only has to export a static [`Workload`].

mod burst;
mod client;
mod endpoints;
mod faults;
mod load;
mod nemesis;
pub mod network;
mod observer;
pub mod overload;
mod progress;
mod recorder;
mod report;
mod run;
mod schedule;
mod sizes;
mod slow_node;
mod test_run;

use std::pin::Pin;

pub use command::Failure;
pub use history::{
    CheckOptions, CheckResult, Fault, FaultKind, History, HistoryFile, ModelName, Operation,
    Outcome, Verdict, Violation, check_file, checkers, is_history, json_lines,
};

pub use self::burst::{
    BURST_TIMEOUT, Burst, Replies, Reply, Wave, at_once, call_at_once, read_at_once,
};
pub use self::client::{Client, PendingOperation};
pub use self::endpoints::{AtEndpoints, Endpoints, Probe, run_at_endpoints};
pub use self::faults::{NemesisConfig, Timing, parse_views};
pub use self::load::Load;
pub use self::nemesis::{Cluster, EXTRA_NODES, Ports, Scalable, Step, TwinPlan};
pub use self::observer::{NodeEvent, NodeStatus, NodeTimeline};
pub use self::progress::check_progress;
pub use self::recorder::STALE_READ;
pub use self::report::{html, is_report};
pub use self::run::{Options, Progress, run};
pub use self::schedule::{Episode, Groups, Schedule, SlowLink};
pub use self::sizes::MinimumSize;
pub use self::test_run::{Figure, INTERRUPTED, Outage, StopReason, TestRun};

/// The work of one client, which ends when [`Client::next`] returns false.
pub type Work = Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>>;

/// The fault test of one system: its clients, its checkers and the faults that it tolerates.
#[derive(Debug)]
pub struct Workload {
    /// The name of the system, as in `ensemble up SYSTEM`.
    pub system: &'static str,
    /// What the clients do and what is checked, in one or two sentences.
    pub about: &'static str,
    /// The work of each client. All clients run it at the same time.
    pub client: fn(Client) -> Work,
    /// The final operations of one client after the system has recovered, such as reading from all
    /// nodes. They are part of the history.
    pub finish: Option<fn(Client) -> Work>,
    /// Runs the checkers on the complete history. It must be deterministic.
    pub check: fn(&History) -> Vec<CheckResult>,
    /// The limit of each guarantee by its id, in the words of the system's README.
    pub limits: &'static [(&'static str, &'static str)],
    /// The faults that the system tolerates.
    pub nemesis: NemesisConfig,
    /// The test of other people's systems with the same API, if there are any.
    pub at_endpoints: Option<&'static AtEndpoints>,
    /// Whether the test can run against pods.
    pub in_kubernetes: InKubernetes,
}

/// Whether a workload can run against pods, of which it reaches only the gRPC ports.
#[derive(Clone, Copy, Debug)]
pub enum InKubernetes {
    /// It can.
    Supported {
        /// What the test does to the user's data, in sentences. The user has to agree to it.
        side_effects: &'static str,
    },
    /// It needs the processes on this machine.
    Unsupported {
        /// The words after "because" in the error message.
        reason: &'static str,
    },
}

impl Workload {
    fn limit(&self, id: &str) -> &'static str {
        self.limits.iter().find(|(other, _)| *other == id).map_or("", |(_, limit)| limit)
    }
}
