//! A distributed lock by a token ring.
//!
//! The algorithm is in the crate `tokenring-protocol`, which does no I/O. This crate runs it.

mod checks;
pub mod client;
mod commands;
mod fuzz;
mod machines;
mod prompt;
mod role;
mod service;
mod simulation;
mod storage;
mod workload;

use std::time::Duration;

use command::Panel;

use self::checks::LockChecks;
pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::role::{NODE, ROLES};
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// The lease of a lock, unless the client sets another.
const DEFAULT_LEASE: Duration = Duration::from_secs(5);

/// The `domain` of the gRPC error details.
const DOMAIN: &str = "ensemble.tokenring";
/// The error reason when another client holds the lock.
const TAKEN: &str = "TAKEN";
/// The error reason when a node hears no majority.
const NO_MAJORITY: &str = "NO_MAJORITY";
/// The error reason when the lock is no longer held.
const LOST: &str = "LOST";

/// The panel in the console.
pub static PANEL: Panel = Panel {
    system: "tokenring",
    title: "Token ring",
    about: "One token circulates in a ring. The node that holds it grants the lock to a client.",
    scripts: &[
        ("tokenring.js", include_str!("../panel/tokenring.js")),
        ("tokenring.css", include_str!("../panel/tokenring.css")),
        ("holders.js", include_str!("../panel/holders.js")),
        ("leases.js", include_str!("../panel/leases.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: || Box::<LockChecks>::default(),
};
