//! A text service: reverses and splits texts, and tests numbers for primality.
//!
//! This is the smallest complete system, and the example to copy when adding one:
//!
//! | file | what it contains |
//! |---|---|
//! | `operations.rs` | the three operations, without any I/O |
//! | `role.rs` | the process `text-server` and its settings |
//! | `service.rs` | the gRPC service, and the counters that the console shows |
//! | `client.rs` | the typed client |
//! | `service/compat.rs`, `client/compat.rs` | the course document's services (`docs/origin.md`) |
//! | `commands.rs` | `ensemble text …`, which is also the form in the console |
//! | `../panel/text.js` | the drawing and the actions in the console |
//! | `checks.rs` | the guarantee, checked against the view that a running server reports |
//! | `workload.rs` | the fault test `ensemble test text`: its clients and its checkers |
//!
//! The servers are stateless, so a client retries on the next one when a server fails. A new system
//! needs no `compat.rs`.

mod checks;
pub mod client;
mod commands;
mod operations;
mod role;
mod service;
mod workload;

use command::Panel;

pub use self::commands::COMMANDS;
pub use self::operations::MAX_TEXT_BYTES;
pub use self::role::{ROLES, SERVER};
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "text",
    title: "Text",
    about: "Reverses and splits texts, and tests numbers for primality.",
    scripts: &[("text.js", include_str!("../panel/text.js"))],
    checks: checks::all,
};
