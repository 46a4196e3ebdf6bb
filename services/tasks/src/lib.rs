//! A durable job runner: masters keep tasks in a database, and workers run them.
//!
//! | file | what it contains |
//! |---|---|
//! | `task.rs`, `schedule.rs` | what clients see: tasks, workers, filters and schedules |
//! | `database.rs` | opens SQLite or PostgreSQL, and brings the tables up to date |
//! | `queue.rs` | every change of the database, as functions of a transaction |
//! | `master.rs` | writes the changes of many callers in one transaction, and gives out work |
//! | `worker.rs` | runs commands, and reports until a master has written it down |
//! | `service.rs`, `rest.rs`, `access.rs` | the interfaces of a master, and who may use them |
//! | `client.rs` | the typed client, and a worker's connection |
//! | `role.rs` | the processes `task-master` and `task-worker`, and their settings |
//! | `commands.rs`, `checks.rs` | `ensemble tasks …`, and the guarantees |
//! | `workload.rs` | what `ensemble test tasks` does, and the rules that it can break |
//!
//! A command runs under a shim, which ends it with everything that it has started when its
//! worker dies, freezes or loses its lease: see [`chassis::platform::shim`]. So a task may
//! run again without running twice at the same time.

mod access;
mod checks;
pub mod client;
mod commands;
mod database;
mod master;
mod queue;
mod rest;
mod role;
pub mod schedule;
mod service;
pub mod task;
mod worker;
mod workload;

use command::Panel;

pub use self::access::notifications;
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
