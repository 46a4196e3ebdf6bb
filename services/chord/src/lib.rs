//! A distributed hash table based on Chord: a ring of nodes that stores keys and values.
//!
//! The algorithm is in the crate `chord-protocol`, which does no I/O. This crate runs it:
//!
//! | file | what it contains |
//! |---|---|
//! | `role.rs` | the processes `chord-registry` and `chord-node`, and their settings |
//! | `id_scheme.rs` | the ids of nodes and keys |
//! | `node_table.rs` | the registry's data: the id of each node, and when it expires |
//! | `service.rs` | the gRPC services, and the effects of the protocol |
//! | `validation.rs` | validates the messages of other nodes |
//! | `wire.rs` | converts between the types of gRPC and those of the protocol |
//! | `client.rs` | the typed client |
//! | `commands.rs` | `ensemble chord …`, in the terminal, the shell and the console |
//! | `checks.rs` | its guarantees, checked on the views of its nodes |
//! | `workload.rs` | what `ensemble test chord` does, and the bugs that it can inject |
//! | `simulation.rs`, `lessons/` | `ensemble simulate chord`: sentences, invariants and lessons |

mod checks;
pub mod client;
mod commands;
mod fuzz;
mod id_scheme;
mod node_table;
mod role;
mod service;
mod simulation;
mod validation;
mod wire;
mod workload;

use command::Panel;

use self::checks::ChordChecks;
pub use self::commands::COMMANDS;
pub use self::fuzz::FUZZ_TARGETS;
pub use self::role::{NODE, REGISTRY, ROLES};
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "chord",
    title: "Chord",
    about: "A hash ring: every node finds any key in a few hops, and each key is on several nodes.",
    scripts: &[
        ("chord.js", include_str!("../panel/chord.js")),
        ("chord.css", include_str!("../panel/chord.css")),
        ("routing.js", include_str!("../panel/routing.js")),
        ("stage.js", include_str!("../panel/stage.js")),
        ("geometry.js", include_str!("../panel/geometry.js")),
    ],
    checks: || Box::<ChordChecks>::default(),
};
