//! Sends files over UDP at the speed of the link, and resumes them after an interruption.
//!
//! | file | what it contains |
//! |---|---|
//! | `protocol/` | the algorithm, without any I/O: stop and wait, the window, loss detection, BBR |
//! | `endpoint.rs`, `connection.rs`, `socket.rs` | the driver: one thread and one socket |
//! | `wire.rs` | datagrams, and their encryption |
//! | `files.rs` | a directory, and names that cannot lead out of it |
//! | `content.rs`, `source.rs`, `partial.rs` | the bytes that are sent or are still arriving |
//! | `server.rs`, `role.rs` | the process `transfer-server`, its limits and settings |
//! | `client.rs`, `addresses.rs`, `commands.rs` | `ensemble transfer …` |
//! | `checks.rs`, `panel/` | its guarantees and its panel in the console |
//! | `workload.rs` | the workload of `ensemble test transfer`, its checkers and injected bugs |
//! | `simulation.rs`, `lessons/` | `ensemble simulate transfer` |

mod addresses;
mod checks;
pub mod client;
mod commands;
mod connection;
mod content;
mod endpoint;
mod files;
mod fuzz;
mod partial;
mod role;
mod server;
mod simulation;
mod socket;
mod source;
mod wire;
mod workload;

use command::Panel;

pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::role::{ROLES, SERVER};
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// The panel in the console.
pub static PANEL: Panel = Panel {
    system: "transfer",
    title: "Transfer",
    about: "Sends files over UDP: the window, the rate and the losses of each transfer as it runs.",
    scripts: &[
        ("transfer.js", include_str!("../panel/transfer.js")),
        ("transfer.css", include_str!("../panel/transfer.css")),
        ("chart.js", include_str!("../panel/chart.js")),
        ("path.js", include_str!("../panel/path.js")),
        ("samples.js", include_str!("../panel/samples.js")),
        ("sequence.js", include_str!("../panel/sequence.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: checks::all,
};
