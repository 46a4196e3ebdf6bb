//! What Ensemble adds to the spec's algorithm. Each file starts by describing the failure that it
//! prevents, and `hooks.rs` shows where the additions attach.
//!
//! | file | without it |
//! |---|---|
//! | `deadlines.rs` | a stalled process or a lost message makes a request wait forever |
//! | `heartbeats.rs` | every request waits until its deadline for a process that has gone silent |
//! | `detours.rs` | a team is lost together with its leader |
//! | `cancellation.rs` | requests that nobody is waiting for keep their slots |
//! | `splitting.rs` | the workers have no work to share |
//! | `reports.rs` | a client cannot tell a partial result from a complete one |
//! | `overload.rs` | large requests exhaust the leader's memory, and clients retry too early |

mod cancellation;
mod deadlines;
mod detours;
pub(crate) mod heartbeats;
mod hooks;
mod overload;
mod reports;
mod splitting;
