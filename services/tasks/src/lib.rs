//! A durable job runner: masters keep tasks in a database, and workers run them.
//!
//! | file | what it contains |
//! |---|---|
//! | `task.rs`, `schedule.rs` | the public types: tasks, workers, filters and schedules |
//! | `database.rs` | opens SQLite or PostgreSQL, and migrates the schema |
//! | `queue.rs` | every change of the database, as functions of a transaction |
//! | `master.rs` | commits many requests in one transaction (group commit), and assigns tasks |
//! | `worker.rs` | runs commands, and resends its reports until a master acknowledges them |
//! | `shims.rs`, `notifier.rs` | runs a command under a shim; delivers notifications |
//! | `service.rs`, `rest.rs`, `access.rs` | the interfaces of a master, and access control |
//! | `client.rs` | the typed client, and a worker's connection |
//! | `network.rs` | applies injected network faults to calls and streams |
//! | `role.rs` | the processes `task-master` and `task-worker`, and their settings |
//! | `commands.rs`, `checks.rs` | `ensemble tasks …`, and the guarantees |
//! | `workload.rs`, `simulation.rs` | `ensemble test tasks`, and `ensemble simulate tasks` |
//!
//! A worker holds its tasks under a lease: see the crate `tasks-protocol`. A command runs under a
//! shim, which kills it and all of its descendants when the worker dies, freezes or loses its
//! lease: see [`chassis::platform::shim`]. So a task may run again without running twice at the
//! same time.

mod access;
mod checks;
pub mod client;
mod commands;
mod database;
mod master;
mod network;
mod notifier;
mod queue;
mod rest;
mod role;
pub mod schedule;
mod service;
mod shims;
mod simulation;
pub mod task;
mod worker;
mod workload;

use command::{Leader, Panel};

pub use self::access::warnings;
pub use self::commands::COMMANDS;
pub use self::commands::crontab::FUZZ_TARGETS;
pub use self::role::{MASTER, ROLES, WORKER};
pub use self::simulation::SIMULATION;
pub use self::workload::WORKLOAD;

/// `tasks:leader` is the master, if there is only one.
pub static LEADER_TARGET: Leader = Leader { role: "task-master", term: None };

/// The page in the console.
pub static PANEL: Panel = Panel {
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
