//! The tools that a person uses on multicast. No role contains them.
//!
//! | file | what it contains |
//! |---|---|
//! | `commands.rs` | `ensemble multicast …`, in the terminal, the shell and the console |
//! | `checks.rs` | the guarantees, checked on the views of running nodes |
//! | `workload.rs` | `ensemble test multicast`: its clients and its checkers |
//! | `simulation.rs`, `../lessons/` | `ensemble simulate multicast` |
//! | `fuzz.rs` | the fuzz targets |
//! | `../panel/` | the drawing and the actions in the console |

mod checks;
mod commands;
mod fuzz;
mod simulation;
mod workload;

use command::Panel;
pub use multicast::ROLES;

pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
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
