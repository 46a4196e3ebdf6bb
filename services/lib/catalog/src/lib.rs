//! The list of systems, and nothing else: a new system is one line here.
//!
//! Each system is a Cargo feature, so that a person who works on one system builds only that one.
//!
//! Each list is a static of its own, so that the linker leaves the services out of the console and
//! the commands out of the roles' binaries.

use std::path::Path;

use chassis::{Environment, Role};
use command::{Commands, Leader, Panel};
use fault_test::Workload;
use fuzzing::FuzzTarget;
use stepper::Simulation;

/// A slice of the items whose feature is on.
macro_rules! enabled {
    ($($feature:literal => $item:expr,)*) => { &[$(#[cfg(feature = $feature)] $item,)*] };
}

macro_rules! systems {
    ($($feature:literal => $system:ident,)*) => {
        /// The roles of each system.
        pub static ROLES: &[&[&Role]] = enabled![$($feature => $system::ROLES,)*];
        /// The commands of each system.
        pub static COMMANDS: &[&Commands] = enabled![$($feature => &$system::COMMANDS,)*];
        /// The panel of each system in the console.
        pub static PANELS: &[&Panel] = enabled![$($feature => &$system::PANEL,)*];
        /// The workload of `ensemble test` for each system.
        pub static WORKLOADS: &[&Workload] = enabled![$($feature => &$system::WORKLOAD,)*];
        /// The names of all systems, including those that this build leaves out.
        pub static NAMES: &[&str] = &[$($feature,)*];
    };
}

/// The files that `compose.yaml` mounts, by their path from the root, with their content.
pub static FILES: &[(&str, &str)] = enabled![
    "overlay" => ("services/overlay/two_hosts_config.json", overlay::TWO_HOSTS),
];

/// Returns the warnings that `ensemble up` prints after it has started a role with these settings.
pub type Warnings = fn(&str, &Environment) -> Vec<&'static str>;

/// The systems that have warnings.
pub static WARNINGS: &[Warnings] = enabled![
    "tasks" => tasks::warnings,
];

/// Returns the variables by which other people's clients find the nodes at these addresses. The
/// path is a directory with a certificate, if the nodes require one.
pub type ClientVariables = fn(&[String], Option<&Path>) -> Vec<(&'static str, String)>;

/// The roles that have such clients, for `ensemble env`.
pub static CLIENT_VARIABLES: &[(&str, ClientVariables)] = enabled![
    "raft" => ("raft-node", raft::etcdctl_variables),
];

/// The systems that have a leader.
pub static LEADERS: &[&Leader] = enabled![
    "raft" => &raft::LEADER_TARGET,
    "overlay" => &overlay::LEADER_TARGET,
    "pipeline" => &pipeline::LEADER_TARGET,
    "tasks" => &tasks::LEADER_TARGET,
];

/// The systems whose algorithm can be stepped through in the simulator.
pub static SIMULATIONS: &[&Simulation] = enabled![
    "raft" => &raft::SIMULATION,
    "chord" => &chord::SIMULATION,
    "gossip" => &gossip::SIMULATION,
    "multicast" => &multicast::SIMULATION,
    "tokenring" => &tokenring::SIMULATION,
    "tasks" => &tasks::SIMULATION,
    "overlay" => &overlay::SIMULATION,
    "transfer" => &transfer::SIMULATION,
];

/// The targets of `scripts/fuzz`. They are constants, so that only their users compile them.
pub const FUZZ_TARGETS: &[&[FuzzTarget]] = &[
    fuzzing::FUZZ_TARGETS,
    #[cfg(feature = "broker")]
    broker::FUZZ_TARGETS,
    #[cfg(feature = "chord")]
    chord::FUZZ_TARGETS,
    #[cfg(feature = "gossip")]
    gossip::FUZZ_TARGETS,
    #[cfg(feature = "multicast")]
    multicast::FUZZ_TARGETS,
    #[cfg(feature = "overlay")]
    overlay::FUZZ_TARGETS,
    #[cfg(feature = "raft")]
    raft::FUZZ_TARGETS,
    #[cfg(feature = "tasks")]
    tasks::FUZZ_TARGETS,
    #[cfg(feature = "tokenring")]
    tokenring::FUZZ_TARGETS,
    #[cfg(feature = "transfer")]
    transfer::FUZZ_TARGETS,
];

systems! {
    "overlay" => overlay,
    "raft" => raft,
    "chord" => chord,
    "gossip" => gossip,
    "multicast" => multicast,
    "tasks" => tasks,
    "text" => text,
    "primes" => primes,
    "pipeline" => pipeline,
    "broker" => broker,
    "tokenring" => tokenring,
    "transfer" => transfer,
}
