//! The description of a system: all that the command line, the console and the fuzzer know about
//! it. The crate in a system's `tools/` exports one as `SYSTEM`, and the catalog lists them.

pub mod membership;

use std::path::Path;

use chassis::{Environment, Role};
use command::{Commands, Leader, Panel};
use fault_test::Workload;
use fuzzing::FuzzTarget;
use simulator::Simulation;

use self::membership::Membership;

/// A system. Declare it as a `const`, so that a program contains only the fields that it uses.
#[derive(Debug)]
pub struct System {
    /// Its kinds of process.
    pub roles: &'static [&'static Role],
    /// `ensemble SYSTEM …`.
    pub commands: &'static Commands,
    /// Its page in the console, and its checks.
    pub panel: &'static Panel,
    /// `ensemble test SYSTEM`.
    pub workload: &'static Workload,
    /// `ensemble simulate SYSTEM`.
    pub simulation: Option<&'static Simulation>,
    /// `--textbook`.
    pub textbook: Option<&'static Textbook>,
    /// `ensemble scale SYSTEM`.
    pub membership: &'static Membership,
    /// The role whose processes keep the users' data in memory only. `ensemble stop`, `restart` and
    /// `kill` warn when they take down the last one.
    pub in_memory_role: Option<&'static str>,
    /// The process that `SYSTEM:leader` names.
    pub leader: Option<Leader>,
    /// The text of its `compose.yaml`. The system in the repository's root file has none.
    pub topology: Option<&'static str>,
    /// What `ensemble up` warns about.
    pub warnings: Option<Warnings>,
    /// What `ensemble env` prints for other people's clients.
    pub client_variables: Option<ClientVariables>,
    /// Its targets of `scripts/fuzz`.
    pub fuzz_targets: &'static [FuzzTarget],
}

impl System {
    /// A system with only the parts that every system has.
    pub const fn new(
        roles: &'static [&'static Role],
        commands: &'static Commands,
        panel: &'static Panel,
        workload: &'static Workload,
    ) -> Self {
        Self {
            roles,
            commands,
            panel,
            workload,
            simulation: None,
            textbook: None,
            membership: &Membership::AUTOMATIC,
            in_memory_role: None,
            leader: None,
            topology: None,
            warnings: None,
            client_variables: None,
            fuzz_targets: &[],
        }
    }
}

/// The version of a system that its paper and its course document describe. Its roles run it with
/// `ENSEMBLE_TEXTBOOK=on`.
#[derive(Debug)]
pub struct Textbook {
    /// What `ensemble up --textbook` says about it: what runs, what it lacks, and what to do first.
    pub about: &'static str,
    /// Whether nodes can join and leave while it runs, for `ensemble scale`.
    pub can_scale: bool,
    /// `ensemble test SYSTEM --textbook`.
    pub workload: &'static Workload,
    /// The guarantees that it loses under faults, by the id of their check. Each has the addition
    /// that repairs it and the lesson about that, as sentences.
    pub repairs: &'static [(&'static str, &'static str)],
}

/// Returns the warnings to print after a role has started with these settings.
pub type Warnings = fn(&str, &Environment) -> Vec<&'static str>;

/// Environment variables: their names and values.
pub type Variables = Vec<(&'static str, String)>;

/// The variables by which other people's clients, such as `etcdctl`, find the nodes.
#[derive(Debug)]
pub struct ClientVariables {
    /// The role of the nodes.
    pub role: &'static str,
    /// Returns the variables for the nodes at these addresses. The path is a directory with a
    /// certificate, if the nodes require one.
    pub for_nodes: fn(&[String], Option<&Path>) -> Variables,
}
