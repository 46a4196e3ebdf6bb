//! Describes a system to the command line, the console and the fuzzer. Each system's `tools/` crate
//! exports its description as `SYSTEM`, and the catalog lists them all.

pub mod membership;

use std::path::Path;

use chassis::{Environment, Role};
use command::{Commands, Leader, Panel};
use fault_test::Workload;
use fuzzing::FuzzTarget;
use serde_json::Value;
use simulator::Simulation;

use self::membership::Membership;

/// A system. Declare it as a `const`, so that a program contains only the fields that it uses.
#[derive(Debug)]
pub struct System {
    /// The kinds of processes that it runs.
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
    /// `ensemble up SYSTEM --config FILE`.
    pub config_file: Option<ConfigFile>,
    /// What `ensemble up` warns about.
    pub warnings: Option<Warnings>,
    /// The environment variables that `ensemble env` prints for third-party clients.
    pub client_variables: Option<ClientVariables>,
    /// Its fuzz targets, which `scripts/fuzz` runs.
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
            config_file: None,
            warnings: None,
            client_variables: None,
            fuzz_targets: &[],
        }
    }
}

/// A system exactly as its paper and its original spec describe it. Its roles run this version when
/// `ENSEMBLE_TEXTBOOK=on` is set.
#[derive(Debug)]
pub struct Textbook {
    /// What `ensemble up --textbook` says about it: what runs, what it lacks, and what to do first.
    pub about: &'static str,
    /// Whether nodes can join and leave while it runs, for `ensemble scale`.
    pub can_scale: bool,
    /// `ensemble test SYSTEM --textbook`.
    pub workload: &'static Workload,
    /// The guarantees that it loses under faults, by check id. Each comes with a few sentences that
    /// name the addition that restores it and the lesson that explains it.
    pub repairs: &'static [(&'static str, &'static str)],
}

/// A system's own file format for listing its processes, as an alternative to a Compose file.
#[derive(Debug)]
pub struct ConfigFile {
    /// The setting that passes the file to the processes, which must all have the same value.
    pub setting: &'static str,
    /// Replaces the system's services in a flattened Compose document with those in the text of
    /// such a file. Returns the addresses that the file gives to `host-1`, `host-2` and so on.
    pub apply: fn(&str, &mut Value) -> anyhow::Result<Vec<String>>,
    /// Returns the warnings about the text of such a file.
    pub warnings: fn(&str) -> Vec<String>,
}

/// Returns the warnings to print after a role has started with these settings.
pub type Warnings = fn(&str, &Environment) -> Vec<&'static str>;

/// Environment variables: their names and values.
pub type Variables = Vec<(&'static str, String)>;

/// The environment variables that tell third-party clients such as `etcdctl` where the nodes are.
#[derive(Debug)]
pub struct ClientVariables {
    /// The role of the nodes.
    pub role: &'static str,
    /// Returns the variables for the nodes at these addresses. The path is a directory with a
    /// certificate, if the nodes require one.
    pub for_nodes: fn(&[String], Option<&Path>) -> Variables,
}
