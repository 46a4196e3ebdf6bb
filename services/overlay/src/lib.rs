//! The overlay: a leader with a queue and two teams of workers on two hosts, processes A to F.
//!
//! `overlay_protocol` contains the algorithm. This crate runs it as processes connected by gRPC,
//! and does the work. The README lists the files.

mod checks;
pub mod client;
mod commands;
mod config;
mod fuzz;
mod graph;
mod lint;
mod role;
mod service;
mod simulation;
pub mod work;
mod workload;

use command::{Leader, Panel};

use self::checks::OverlayChecks;
pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::role::{LEADER, ROLES, TEAM_LEADER, WORKER};
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// Limits a payload, in bytes.
pub const PAYLOAD_LIMIT: usize = 8 << 20;

/// The configuration of the course document (`docs/origin.md`).
pub const TWO_HOSTS: &str = include_str!("../two_hosts_config.json");

/// `overlay:leader` is the process that receives the requests.
pub static LEADER_TARGET: Leader = Leader { role: "overlay-leader", term: None };

/// The panel in the console.
pub static PANEL: Panel = Panel {
    system: "overlay",
    title: "Overlay",
    about: "A leader queues requests and fans them out to the workers of two teams.",
    scripts: &[
        ("overlay.js", include_str!("../panel/overlay.js")),
        ("overlay.css", include_str!("../panel/overlay.css")),
        ("graph.js", include_str!("../panel/graph.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: || Box::<OverlayChecks>::default(),
};
