//! The list of systems, and nothing else: a new system is one line here.
//!
//! Each list is a static of its own, so that the linker leaves the services out of the console and
//! the commands out of the roles' binaries.

use chassis::{Environment, Role};
use command::{Commands, Leader, Panel};
use fault_test::Workload;
use fuzzing::FuzzTarget;
use stepper::Simulation;

macro_rules! systems {
    ($($system:ident,)*) => {
        /// The roles of each system.
        pub static ROLES: &[&[&Role]] = &[$($system::ROLES,)*];
        /// The commands of each system.
        pub static COMMANDS: &[&Commands] = &[$(&$system::COMMANDS,)*];
        /// The panel of each system in the console.
        pub static PANELS: &[&Panel] = &[$(&$system::PANEL,)*];
        /// The workload of `ensemble test` for each system.
        pub static WORKLOADS: &[&Workload] = &[$(&$system::WORKLOAD,)*];
    };
}

/// The files that `compose.yaml` mounts, by their path from the root, with their content.
pub static FILES: &[(&str, &str)] =
    &[("services/overlay/two_hosts_config.json", overlay::TWO_HOSTS)];

/// Returns the warnings that `ensemble up` prints after it has started a role with these settings.
pub type Warnings = fn(&str, &Environment) -> Vec<&'static str>;

/// The systems that have warnings.
pub static WARNINGS: &[Warnings] = &[tasks::warnings];

/// The systems that have a leader.
pub static LEADERS: &[&Leader] = &[
    &raft::LEADER_TARGET,
    &overlay::LEADER_TARGET,
    &pipeline::LEADER_TARGET,
    &tasks::LEADER_TARGET,
];

/// The systems whose algorithm can be stepped through in the simulator.
pub static SIMULATIONS: &[&Simulation] = &[
    &raft::SIMULATION,
    &chord::SIMULATION,
    &gossip::SIMULATION,
    &multicast::SIMULATION,
    &tokenring::SIMULATION,
    &tasks::SIMULATION,
    &overlay::SIMULATION,
    &transfer::SIMULATION,
];

/// The targets of `scripts/fuzz`. They are constants, so that only their users compile them.
pub const FUZZ_TARGETS: &[&[FuzzTarget]] = &[
    broker::FUZZ_TARGETS,
    chord::FUZZ_TARGETS,
    fuzzing::FUZZ_TARGETS,
    gossip::FUZZ_TARGETS,
    multicast::FUZZ_TARGETS,
    overlay::FUZZ_TARGETS,
    raft::FUZZ_TARGETS,
    tasks::FUZZ_TARGETS,
    tokenring::FUZZ_TARGETS,
    transfer::FUZZ_TARGETS,
];

systems! {
    overlay,
    raft,
    chord,
    gossip,
    multicast,
    tasks,
    text,
    primes,
    pipeline,
    broker,
    tokenring,
    transfer,
}
