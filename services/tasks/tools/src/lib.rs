//! The tools that a person uses on the job runner. No role contains them.
//!
//! | file | what it contains |
//! |---|---|
//! | `commands.rs` | `ensemble tasks …`, in the terminal, the shell and the console |
//! | `checks.rs` | the guarantees, checked on the views of running nodes |
//! | `workload.rs` | `ensemble test tasks`: its clients and its checkers |
//! | `../panel/` | the drawing and the actions in the console |

mod checks;
mod commands;
mod workload;

use command::{Leader, Panel};
use system::System;

use self::commands::COMMANDS;
use self::commands::crontab::FUZZ_TARGETS;
use self::workload::WORKLOAD;

/// The entry in the catalog.
pub const SYSTEM: System = System {
    simulation: Some(&tasks_model::SIMULATION),
    // `tasks:leader` is the master, if there is only one.
    leader: Some(Leader { role: "task-master", term: None }),
    warnings: Some(tasks::warnings),
    fuzz_targets: FUZZ_TARGETS,
    ..System::new(tasks::ROLES, &COMMANDS, &PANEL, &WORKLOAD)
};

/// The page in the console.
static PANEL: Panel = Panel {
    system: "tasks",
    title: "Tasks",
    about: "Runs commands on workers, and loses none. Click a task for its attempts and output.",
    scripts: &[
        ("tasks.js", include_str!("../panel/tasks.js")),
        ("tasks.css", include_str!("../panel/tasks.css")),
        ("cluster.js", include_str!("../panel/cluster.js")),
        ("requests.js", include_str!("../panel/requests.js")),
        ("timeline.js", include_str!("../panel/timeline.js")),
        ("table.js", include_str!("../panel/table.js")),
        ("details.js", include_str!("../panel/details.js")),
        ("schedules.js", include_str!("../panel/schedules.js")),
        ("stage.js", include_str!("../panel/stage.js")),
    ],
    checks: checks::all,
};
