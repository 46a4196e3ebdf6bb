//! A durable job runner: masters keep tasks in a database, and workers run them.
//!
//! | file | what it contains |
//! |---|---|
//! | `task.rs`, `schedule.rs` | the public types: tasks, workers, filters and schedules |
//! | `database.rs` | opens SQLite or PostgreSQL, and creates the tables |
//! | `queue.rs` | every write to the database, as methods on a transaction |
//! | `master.rs` | commits many requests in one transaction (group commit), and assigns tasks |
//! | `worker.rs` | runs commands, and resends its reports until a master acknowledges them |
//! | `shims.rs`, `notifier.rs` | runs a command under a shim; delivers notifications |
//! | `service.rs`, `rest.rs`, `access.rs` | the master's APIs and access control |
//! | `client.rs` | the typed client, and a worker's connection |
//! | `network.rs` | applies injected network faults to calls and streams |
//! | `traces.rs` | the spans that make up a task's trace |
//! | `role.rs` | the processes `task-master` and `task-worker`, and their settings |
//! | `../tools/` | its commands, checks, fault test and panel (crate `tasks-tools`) |
//!
//! A worker holds its tasks under a lease (see the `tasks-protocol` crate). Each command runs under
//! a [`shim`], which kills the command and all of its descendants when the worker dies, is paused
//! or loses its lease. This way, a task may run again, but never twice at the same time.

mod access;
mod cgroup;
pub mod client;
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
pub mod task;
mod traces;
mod worker;

pub use self::access::{TokenSource, warnings};
pub use self::master::View as MasterView;
pub use self::role::{MASTER, ROLES, WORKER};
pub use self::worker::{AttemptView, View as WorkerView};
