//! A chat on total order broadcast: all clients read the same messages in the same order, while
//! nodes crash, pause, are partitioned and rejoin.
//!
//! The algorithm is in the crate `multicast-protocol`, which does no I/O. This crate runs it.
//!
//! The commands, the checks, the fault test and the panel are in the crate `multicast-tools`.

pub mod client;
mod role;
mod service;

pub use self::role::{FORGET_AFTER, NODE, ROLES};
