//! Histories of operations, and the checkers of their consistency. It does no I/O, so that the same
//! checker serves a simulation and a test of real processes.
//!
//! | file | what it contains |
//! |---|---|
//! | `operations.rs` | a [`History`]: the operations of all clients, with times and outcomes |
//! | `faults.rs` | the faults that these operations have met |
//! | `history_file.rs` | a history in Jepsen's format |
//! | `check_result.rs` | the result of a checker: passed, failed or inconclusive |
//! | `linearizability.rs` | the search for an order, and the models of a register and a store |
//! | `models.rs` | checks a [`History`] with these models |

mod check_result;
pub mod checkers;
mod faults;
mod history_file;
pub mod linearizability;
mod models;
mod operations;

pub use self::check_result::{CheckResult, Verdict, Violation};
pub use self::faults::{Fault, FaultKind};
pub use self::history_file::{HistoryFile, is_history, json_lines, read_history};
pub use self::models::SequentialModel;
pub use self::operations::{History, OPERATIONS_LIMIT, Operation, Outcome};
