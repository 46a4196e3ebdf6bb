//! The list of all systems. To add a system, add one line at the end of this file.
//!
//! Each system is a Cargo feature, so you can build only the one you are working on.
//!
//! Each field of [`system::System`] becomes a separate list at compile time, so that a program
//! links only the lists that it uses. With a single list of whole systems, the console would
//! contain every role, and every program would contain the fuzz targets.

use chassis::Role;
use command::{Commands, Leader, Panel};
use fault_test::Workload;
use fuzzing::FuzzTarget;
use simulator::Simulation;
use system::membership::Membership;
use system::{ClientVariables, ConfigFile, Textbook, Warnings};

/// Returns the simulations of the systems that have one and of the classics, in course order.
pub fn simulations() -> impl Iterator<Item = &'static Simulation> {
    SIMULATIONS.iter().copied().flatten()
}

/// Returns the names and contents of the files that draw a system or a topic.
pub fn drawing(system: &str) -> &'static [(&'static str, &'static str)] {
    #[cfg(feature = "classics")]
    if let Some(files) = classics::drawing(system) {
        return files;
    }
    PANELS.iter().find(|panel| panel.system == system).map_or(&[], |panel| panel.scripts)
}

/// Returns the Markdown of the chapter in a directory of `services`.
pub fn chapter(directory: &str) -> Option<&'static str> {
    CHAPTERS.iter().find(|(known, _)| *known == directory).map(|(_, text)| *text)
}

/// Returns the textbook versions of the systems that have one.
pub fn textbooks() -> impl Iterator<Item = &'static Textbook> {
    TEXTBOOKS.iter().copied().flatten()
}

/// Returns the textbook version of a system.
pub fn textbook(system: &str) -> Option<&'static Textbook> {
    textbooks().find(|textbook| textbook.workload.system == system)
}

/// Returns how a system's nodes join and leave.
pub fn membership(system: &str) -> &'static Membership {
    let found = MEMBERSHIPS.iter().find(|(name, _)| *name == system);
    found.map_or(&Membership::AUTOMATIC, |(_, membership)| membership)
}

/// Returns the roles that keep the users' data in memory only.
pub fn in_memory_roles() -> impl Iterator<Item = &'static str> {
    IN_MEMORY_ROLES.iter().copied().flatten()
}

/// Returns the leaders of the systems that have one.
pub fn leaders() -> impl Iterator<Item = &'static Leader> {
    LEADERS.iter().flatten()
}

/// Returns the name of each system that has its own `compose.yaml`, with the text of that file.
pub fn topologies() -> impl Iterator<Item = (&'static str, &'static str)> {
    TOPOLOGIES.iter().filter_map(|(system, text)| Some((*system, (*text)?)))
}

/// Returns the name of each system that accepts `--config`, with the format of its file.
pub fn config_files() -> impl Iterator<Item = (&'static str, &'static ConfigFile)> {
    CONFIG_FILES.iter().filter_map(|(system, format)| Some((*system, format.as_ref()?)))
}

/// Returns the warning functions of the systems that define one.
pub fn warnings() -> impl Iterator<Item = Warnings> {
    WARNINGS.iter().copied().flatten()
}

/// Returns the environment variables that third-party clients need for each system.
pub fn client_variables() -> impl Iterator<Item = &'static ClientVariables> {
    CLIENT_VARIABLES.iter().flatten()
}

macro_rules! chapter {
    ($directory:expr) => {
        ($directory, include_str!(concat!("../../", $directory, "/README.md")))
    };
}

macro_rules! systems {
    ($($feature:literal => $system:path $(, then [$($topic:ident),+])?;)*) => {
        /// The names of all systems, including those that this build leaves out.
        pub static NAMES: &[&str] = &[$($feature,)*];
        /// The roles of each system.
        pub static ROLES: &[&[&Role]] = &[$(#[cfg(feature = $feature)] $system.roles,)*];
        /// The commands of each system.
        pub static COMMANDS: &[&Commands] = &[$(#[cfg(feature = $feature)] $system.commands,)*];
        /// The panel of each system in the console.
        pub static PANELS: &[&Panel] = &[$(#[cfg(feature = $feature)] $system.panel,)*];
        /// The workload of `ensemble test` for each system.
        pub static WORKLOADS: &[&Workload] = &[$(#[cfg(feature = $feature)] $system.workload,)*];
        /// The targets of `scripts/fuzz`. They are a constant, so that only its users compile them.
        pub const FUZZ_TARGETS: &[&[FuzzTarget]] =
            &[fuzzing::FUZZ_TARGETS, $(#[cfg(feature = $feature)] $system.fuzz_targets,)*];

        static SIMULATIONS: &[Option<&Simulation>] = &[$(
            #[cfg(feature = $feature)] $system.simulation,
            $($(#[cfg(feature = "classics")] Some(&classics::$topic::SIMULATION),)+)?
        )*];
        static CHAPTERS: &[(&str, &str)] = &[$(
            #[cfg(feature = $feature)] chapter!($feature),
            $($(#[cfg(feature = "classics")] chapter!(concat!("classics/", stringify!($topic))),)+)?
        )*];
        static TEXTBOOKS: &[Option<&Textbook>] =
            &[$(#[cfg(feature = $feature)] $system.textbook,)*];
        static MEMBERSHIPS: &[(&str, &Membership)] =
            &[$(#[cfg(feature = $feature)] ($feature, $system.membership),)*];
        static IN_MEMORY_ROLES: &[Option<&str>] =
            &[$(#[cfg(feature = $feature)] $system.in_memory_role,)*];
        static LEADERS: &[Option<Leader>] = &[$(#[cfg(feature = $feature)] $system.leader,)*];
        static TOPOLOGIES: &[(&str, Option<&str>)] =
            &[$(#[cfg(feature = $feature)] ($feature, $system.topology),)*];
        static CONFIG_FILES: &[(&str, Option<ConfigFile>)] =
            &[$(#[cfg(feature = $feature)] ($feature, $system.config_file),)*];
        static WARNINGS: &[Option<Warnings>] = &[$(#[cfg(feature = $feature)] $system.warnings,)*];
        static CLIENT_VARIABLES: &[Option<ClientVariables>] =
            &[$(#[cfg(feature = $feature)] $system.client_variables,)*];
    };
}

// In the order of the course, which `docs/course.md` explains. `then` lists the topics in
// `classics` that follow a system's chapter.
systems! {
    "primes" => primes::SYSTEM;
    "text" => text::SYSTEM;
    "pipeline" => pipeline::SYSTEM;
    "broker" => broker::SYSTEM;
    "overlay" => overlay::SYSTEM;
    "transfer" => transfer::SYSTEM;
    "tasks" => tasks::SYSTEM;
    "multicast" => multicast::SYSTEM, then [vector_clocks, snapshots];
    "gossip" => gossip::SYSTEM, then [quorums, two_phase_commit, paxos];
    "raft" => raft::SYSTEM;
    "chord" => chord::SYSTEM;
    "tokenring" => tokenring::SYSTEM;
}
