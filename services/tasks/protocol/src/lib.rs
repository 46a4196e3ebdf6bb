//! The leases of a job runner, without any I/O (Gray and Cheriton, *Leases*, 1989).
//!
//! A worker holds its attempts under one lease, which its heartbeats renew. It counts the lease
//! from the moment when it sent a heartbeat. The master counts a longer time from the arrival, so
//! the lease ends on the worker first, and no clocks of two machines are compared.
//!
//! | file | what it contains |
//! |---|---|
//! | `lease.rs` | the worker's side of a lease, and when it changes its master |
//! | `detector.rs` | the master's side: when a lease has certainly ended |
//! | `attempt.rs` | what happens to an attempt without a lease |
//!
//! The real processes add a queue in SQL, and commands under a shim. The crate `tasks-model` adds
//! simulated ones.
//!
//! # Guarantees
//!
//! - Two attempts of a task never run at the same time.
//! - A task with [`Semantics::AtMostOnce`] never starts twice.
//! - Every accepted task ends, once a master and a worker can talk. Only a task that runs at most
//!   once can end as lost.
//!
//! The first holds if the rates of the clocks differ by less than a tenth, and something kills the
//! commands of a paused worker when its lease ends.

mod attempt;
mod detector;
mod lease;

pub use self::attempt::{AttemptId, Semantics};
pub use self::detector::{FailureDetector, StoredSession, expiry_time};
pub use self::lease::{Lease, heartbeat_interval};
