//! A chat on total order broadcast: all clients read the same messages in the same order, while
//! nodes crash, pause, are partitioned and rejoin.
//!
//! The algorithm is in the crate `multicast-protocol`, which does no I/O. This crate runs it.

mod checks;
pub mod client;
mod commands;
mod fuzz;
mod role;
mod service;
mod simulation;
mod workload;

use command::Panel;

pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::role::{NODE, ROLES};
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "multicast",
    title: "Multicast",
    about: "A chat in which everyone reads the same messages in the same order, by Lamport clocks.",
    scripts: &[
        ("multicast.js", include_str!("../panel/multicast.js")),
        ("multicast.css", include_str!("../panel/multicast.css")),
        ("queues.js", include_str!("../panel/queues.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: checks::all,
};
