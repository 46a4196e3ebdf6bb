//! The checkers of histories, both for our own tests and for the files of other tools.
//!
//! The input of an operation is an object: the fields of its request in Maelstrom's protocol, and
//! `"node"` with the name of its node. A final read also has `"final": true`.

pub mod counter;
pub mod echo;
pub mod kafka;
pub mod kv;
pub mod operations;
pub mod register;
mod search;
pub mod set;
pub mod store;
pub mod transactions;
pub mod unique_ids;
pub mod visibility;
