//! A chat built on total order broadcast. All clients read the same messages in the same order,
//! even while nodes crash, pause, get partitioned and rejoin.
//!
//! The algorithm is in the crate `multicast-protocol`, which does no I/O. This crate runs the
//! algorithm.
//!
//! The commands, the checks, the fault test and the panel are in the crate `multicast-tools`.

pub mod client;
mod role;
mod service;

pub use self::role::{NODE, ROLES};
