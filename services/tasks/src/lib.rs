//! A durable job runner: masters keep tasks in a database, and workers run them.
//!
//! | file | what it contains |
//! |---|---|
//! | `task.rs`, `schedule.rs` | the public types: tasks, workers, filters and schedules |
//! | `database.rs` | opens SQLite or PostgreSQL, and migrates the schema |
//! | `queue.rs` | every change of the database, as functions of a transaction |
//! | `master.rs` | commits many requests in one transaction (group commit), and assigns tasks |
//! | `worker.rs` | runs commands, and resends its reports until a master acknowledges them |
//! | `service.rs`, `rest.rs`, `access.rs` | the interfaces of a master, and access control |
//! | `client.rs` | the typed client, and a worker's connection |
//! | `network.rs` | applies injected network faults to calls and streams |
//! | `role.rs` | the processes `task-master` and `task-worker`, and their settings |
//! | `commands.rs`, `checks.rs` | `ensemble tasks …`, and the guarantees |
//! | `workload.rs` | the fault test `ensemble test tasks` |
//!
//! A worker holds its tasks under a lease (Gray and Cheriton, *Leases*, 1989). A command runs under
//! a shim, which kills it and all of its descendants when the worker dies, freezes or loses its
//! lease: see [`chassis::platform::shim`]. So a task may run again without running twice at the
//! same time.

mod access;
mod checks;
pub mod client;
mod commands;
mod database;
mod master;
mod network;
mod queue;
mod rest;
mod role;
pub mod schedule;
mod service;
pub mod task;
mod worker;
mod workload;

use command::Panel;

pub use self::access::warnings;
pub use self::commands::COMMANDS;
pub use self::role::{MASTER, ROLES, WORKER};
pub use self::workload::WORKLOAD;

/// The page in the console.
pub static PANEL: Panel = Panel {
    system: "tasks",
    title: "Tasks",
    about: "Runs commands on workers, and loses none. Click a task for its output.",
    scripts: &[("tasks.js", include_str!("../panel/tasks.js"))],
    checks: checks::all,
};
