//! Sends files over UDP, as fast as the line, and continues them after an interruption.
//!
//! | file | what it contains |
//! |---|---|
//! | `protocol/` | the algorithm, without any I/O: stop and wait, the window, loss detection, BBR |
//! | `endpoint.rs`, `end.rs`, `socket.rs` | run it: one thread, one socket, many transfers |
//! | `wire.rs` | datagrams, and their encryption |
//! | `files.rs` | a directory, and names that cannot lead out of it |
//! | `source.rs`, `partial.rs` | a file that is sent, and one that is still arriving |
//! | `server.rs`, `role.rs` | the process `transfer-server`, its limits and settings |
//! | `client.rs`, `addresses.rs`, `commands.rs` | `ensemble transfer …` |
//! | `checks.rs`, `panel/` | its guarantees and its page in the console |
//! | `workload.rs` | what `ensemble test transfer` does, and the rules that it can break |

mod addresses;
mod checks;
pub mod client;
mod commands;
mod end;
mod endpoint;
mod files;
mod partial;
mod role;
mod server;
mod socket;
mod source;
mod wire;
mod workload;

use command::Panel;

pub use self::commands::COMMANDS;
pub use self::role::{ROLES, SERVER};
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "transfer",
    title: "Transfer",
    about: "Sends files over UDP: the window, the rate and the losses of each transfer as it runs.",
    scripts: &[("transfer.js", include_str!("../panel/transfer.js"))],
    checks: checks::all,
};
