//! The overlay: a leader with a queue and two teams of workers on two hosts, processes A to F.
//!
//! `overlay_protocol` contains the algorithm. This crate runs it as processes connected by gRPC,
//! and does the work. The README lists the files.
//!
//! The commands, the checks, the fault test and the panel are in the crate `overlay-tools`.

pub mod client;
pub mod config;
pub mod lint;
mod role;
mod service;
pub mod work;

pub use self::role::{LEADER, ROLES, TEAM_LEADER, WORKER};

/// Limits a payload, in bytes.
pub const PAYLOAD_LIMIT: usize = 8 << 20;

/// The configuration of the course document (`docs/origin.md`).
pub const TWO_HOSTS: &str = include_str!("../two_hosts_config.json");
