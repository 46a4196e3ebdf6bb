//! The checkers of Maelstrom's workloads, which also check the histories of other tools.
//!
//! The input of an operation is an object: the fields of its request, and `"node"` with the name of
//! its node. A final read also has `"final": true`.

pub mod counter;
pub mod echo;
pub mod kafka;
pub mod operations;
pub mod register;
pub mod set;
pub mod transactions;
pub mod unique_ids;
