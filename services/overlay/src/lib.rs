//! The overlay: a leader with a queue and two teams of workers, as processes A to F on two hosts.
//!
//! `overlay_protocol` contains the algorithm. This crate runs it in processes connected by gRPC,
//! and does the actual counting and hashing. The README describes each file.
//!
//! The commands, the checks, the fault test and the panel are in the crate `overlay-tools`.

pub mod client;
pub mod config;
pub mod lint;
mod operations;
mod role;
mod service;
pub mod work;

pub use overlay_protocol::PAYLOAD_LIMIT;

pub use self::role::{LEADER, ROLES, TEAM_LEADER, WORKER};

/// The two-host configuration from the original spec (`docs/origin.md`).
pub const TWO_HOSTS: &str = include_str!("../two_hosts_config.json");
