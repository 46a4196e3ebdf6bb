//! Gossip: a group without a leader, with failure detection, broadcast and a replicated map.
//!
//! The algorithm is in the crate `gossip-protocol`, which does no I/O. This crate runs it.

mod checks;
pub mod client;
mod commands;
mod compat;
mod fuzz;
mod role;
mod service;
mod simulation;
mod workload;

use command::Panel;

use self::checks::GossipChecks;
pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::role::{NODE, ROLES};
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "gossip",
    title: "Gossip",
    about: "A group without a leader: an update reaches all members in a few rounds.",
    scripts: &[
        ("gossip.js", include_str!("../panel/gossip.js")),
        ("gossip.css", include_str!("../panel/gossip.css")),
        ("spread.js", include_str!("../panel/spread.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: || Box::<GossipChecks>::default(),
};
