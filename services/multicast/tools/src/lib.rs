//! The tools that a person uses on multicast. No role contains them.
//!
//! | file | what it contains |
//! |---|---|
//! | `commands.rs` | `ensemble multicast …`, in the terminal, the shell and the console |
//! | `checks.rs` | the guarantees, checked on the views of running nodes |
//! | `workload.rs` | `ensemble test multicast`: its clients and its checkers |
//! | `fuzz.rs` | the fuzz targets |
//! | `../panel/` | the drawing and the actions in the console |

mod checks;
mod commands;
mod fuzz;
mod workload;

use command::Panel;
use system::System;

use self::commands::COMMANDS;
use self::fuzz::FUZZ_TARGETS;
use self::workload::WORKLOAD;

/// The entry in the catalog.
pub const SYSTEM: System = System {
    simulation: Some(&multicast_model::SIMULATION),
    fuzz_targets: FUZZ_TARGETS,
    ..System::new(multicast::ROLES, &COMMANDS, &PANEL, &WORKLOAD)
};

/// The page in the console.
static PANEL: Panel = Panel {
    system: "multicast",
    title: "Multicast",
    about: "A chat in which everyone reads the same messages in the same order, by Lamport clocks.",
    scripts: &[
        ("multicast.js", include_str!("../panel/multicast.js")),
        ("stage.css", include_str!("../panel/stage.css")),
        ("multicast.css", include_str!("../panel/multicast.css")),
        ("queues.js", include_str!("../panel/queues.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: checks::all,
};
