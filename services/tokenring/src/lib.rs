//! A distributed lock by a token ring.
//!
//! The algorithm is in the crate `tokenring-protocol`, which does no I/O. This crate runs it.

mod checks;
pub mod client;
mod commands;
mod machines;
mod prompt;
mod role;
mod service;
mod storage;
mod workload;

use std::time::Duration;

use command::Panel;

use self::checks::LockChecks;
pub use self::commands::COMMANDS;
pub use self::role::{NODE, ROLES};
pub use self::workload::WORKLOAD;

/// How long a lock lasts without being renewed, unless its caller says otherwise.
const DEFAULT_LEASE: Duration = Duration::from_secs(5);

/// The domain of the reasons of errors.
const DOMAIN: &str = "ensemble.tokenring";
/// Somebody else has the lock.
const TAKEN: &str = "TAKEN";
/// The lock is not held any more.
const LOST: &str = "LOST";

/// The panel in the console.
pub static PANEL: Panel = Panel {
    system: "tokenring",
    title: "Token ring",
    about: "One token visits the nodes of a ring. The node that has it gives the lock to a caller.",
    scripts: &[("tokenring.js", include_str!("../panel/tokenring.js"))],
    checks: || Box::<LockChecks>::default(),
};
