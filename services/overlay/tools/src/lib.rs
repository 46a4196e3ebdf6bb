//! The tools that a person uses on the overlay. No role contains them.
//!
//! | file | what it contains |
//! |---|---|
//! | `commands.rs` | `ensemble overlay …`, in the terminal, the shell and the console |
//! | `graph.rs` | draws a configuration as SVG |
//! | `checks.rs` | the guarantees, checked on the views of running nodes |
//! | `workload.rs` | `ensemble test overlay`: its clients and its checkers |
//! | `simulation.rs`, `../lessons/` | `ensemble simulate overlay` |
//! | `fuzz.rs` | the fuzz targets |
//! | `../panel/` | the drawing and the actions in the console |

mod checks;
mod commands;
mod fuzz;
mod graph;
mod simulation;
mod workload;

use command::{Leader, Panel};
pub use overlay::{ROLES, TWO_HOSTS};

use self::checks::OverlayChecks;
pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// `overlay:leader` is the process that receives the requests.
pub static LEADER_TARGET: Leader = Leader { role: "overlay-leader", term: None };

/// The panel in the console.
pub static PANEL: Panel = Panel {
    system: "overlay",
    title: "Overlay",
    about: "A leader queues requests and fans them out to the workers of two teams.",
    scripts: &[
        ("overlay.js", include_str!("../panel/overlay.js")),
        ("overlay.css", include_str!("../panel/overlay.css")),
        ("graph.js", include_str!("../panel/graph.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: || Box::<OverlayChecks>::default(),
};
