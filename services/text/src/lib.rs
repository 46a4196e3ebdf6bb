//! A text service: reverses and splits texts, and tests numbers for primality.
//!
//! This is the smallest complete system, and the example to copy when adding one:
//!
//! | file | what it contains |
//! |---|---|
//! | `work.rs` | what the service computes, without any I/O |
//! | `role.rs` | the process `text-server` and its settings |
//! | `service.rs` | its gRPC services: ours, and the three of the original lab |
//! | `client.rs` | the typed client |
//! | `commands.rs` | `ensemble text …`, which is also the form in the console |
//! | `checks.rs` | its guarantees, checked on the state that a process reports |
//! | `workload.rs` | what `ensemble test text` does, and the rules that it can break |
//!
//! Any process can answer any request, so a client goes on to the next one when a process fails.

mod checks;
pub mod client;
mod commands;
mod role;
mod service;
mod work;
mod workload;

use command::Panel;

pub use self::commands::COMMANDS;
pub use self::role::{ROLES, SERVER};
pub use self::workload::WORKLOAD;

/// The most bytes of a text.
pub const TEXT_LIMIT: usize = 1 << 20;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "text",
    title: "Text",
    about: "Reverses and splits texts, and tells which numbers are prime.",
    scripts: &[],
    checks: checks::all,
};
