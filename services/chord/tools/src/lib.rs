//! Chord's user-facing tools. They live in their own crate so that the nodes don't link them.
//!
//! | file | what it contains |
//! |---|---|
//! | `commands.rs` | `ensemble chord …`, in the terminal, the shell and the console |
//! | `examples.rs` | the example commands, for the demo, the help and the console |
//! | `checks.rs` | the guarantees, checked on the views of running nodes |
//! | `scale.rs` | `ensemble scale chord`: how nodes join and leave |
//! | `workload.rs` | `ensemble test chord`: its clients and its checkers |
//! | `fuzz.rs` | the fuzz targets |
//! | `../panel/` | the drawing and the actions in the console |

mod checks;
mod commands;
mod examples;
mod fuzz;
mod scale;
mod workload;

use command::Panel;
use system::{System, Textbook};

use self::checks::ChordChecks;
use self::commands::COMMANDS;
use self::fuzz::FUZZ_TARGETS;
use self::workload::{REPAIRS, TEXTBOOK_WORKLOAD, WORKLOAD};

/// The entry in the catalog.
pub const SYSTEM: System = System {
    simulation: Some(&chord_model::SIMULATION),
    textbook: Some(&Textbook {
        about: "the paper's pseudocode, which keeps each key only in its successor's memory. A \
                crash loses that node's keys and breaks the ring until the node is back. Try \
                `ensemble chord get Kazan --path`.",
        can_scale: true,
        workload: &TEXTBOOK_WORKLOAD,
        repairs: REPAIRS,
    }),
    membership: &scale::MEMBERSHIP,
    fuzz_targets: FUZZ_TARGETS,
    topology: Some(include_str!("../../compose.yaml")),
    ..System::new(chord::ROLES, &COMMANDS, &PANEL, &WORKLOAD)
};

/// The page in the console.
static PANEL: Panel = Panel {
    system: "chord",
    title: "Chord",
    about: "A hash ring in which any node finds any key in a few hops, even as nodes come and go.",
    scripts: &[
        ("chord.js", include_str!("../panel/chord.js")),
        ("stage.css", include_str!("../panel/stage.css")),
        ("routing.js", include_str!("../panel/routing.js")),
        ("replicas.js", include_str!("../panel/replicas.js")),
        ("stage.js", include_str!("../panel/stage.js")),
        ("geometry.js", include_str!("../panel/geometry.js")),
    ],
    checks: || Box::<ChordChecks>::default(),
};
