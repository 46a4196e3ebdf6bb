//! History checkers, used both for our own tests' histories and for history files from other tools.
//!
//! An operation's input is an object with the fields of its Maelstrom request, plus a `"node"`
//! field that names the operation's node. A final read also has `"final": true`.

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

pub use self::search::GAVE_UP;
