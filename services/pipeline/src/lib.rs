//! The pipeline: the six parts of the course document (`docs/origin.md`), a first tutorial on
//! distributed systems, as one system.
//!
//! A source sends random numbers, masters hand them to workers, and workers return their squares. A
//! registry tracks which processes are alive, and elects one active master.
//!
//! `README.md` lists the six parts and their files. `wire.rs` translates between the domain types
//! and the gRPC messages, and `registry.rs` keeps the state of the registry on disk.

mod checks;
pub mod client;
mod commands;
mod failover;
mod heartbeats;
mod master;
mod members;
mod registry;
mod role;
mod service;
mod source;
mod tls;
mod wire;
mod worker;
mod workload;

use std::time::Duration;

use command::{Leader, Panel};

pub use self::commands::COMMANDS;
pub use self::failover::Square;
pub use self::members::{Member, State};
pub use self::role::{MASTER, REGISTRY, ROLES, SOURCE, WORKER};
pub use self::workload::WORKLOAD;

/// How long a client or a server may take for one message.
const IO_TIMEOUT: Duration = Duration::from_secs(5);

/// `pipeline:leader` is the active master.
pub static LEADER_TARGET: Leader = Leader {
    role: "pipeline-master",
    term: Some(|view| view["epoch"].as_u64().filter(|_| view["role"] == "active")),
};

/// The panel in the console.
pub static PANEL: Panel = Panel {
    system: "pipeline",
    title: "Pipeline",
    about: "Numbers leave a source, a master hands them to workers, and squares come back. Another \
            master takes over when the active one fails.",
    scripts: &[("pipeline.js", include_str!("../panel/pipeline.js"))],
    checks: checks::all,
};
