//! Shared support for the tests and benchmarks of every system.
//!
//! - [`mod@bench`] generates load, takes measurements and prints result tables.
//! - [`browser`] controls a headless browser, using the small client in [`http`].
//! - [`checks`] feeds observations to a system's checks.
//! - [`cluster`] runs a system's nodes as real processes.
//! - [`collector`] receives traces.
//! - [`commands`] runs a system's commands without a terminal.
//! - [`health`] checks whether a process is serving.
//! - [`peers`] sends a forged handshake to a node.
//! - [`process`] starts a single process and finds free ports.
//! - [`samples`] provides the data that released versions wrote, and pins stored types.
//! - [`server`] provides servers with injected faults, for testing clients.
//! - [`slow_link`] limits the bandwidth to a server.
//! - [`wait`] polls for a condition.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

pub mod bench;
pub mod browser;
pub mod checks;
pub mod cluster;
pub mod collector;
pub mod commands;
pub mod health;
pub mod http;
pub mod peers;
pub mod process;
pub mod samples;
pub mod server;
pub mod slow_link;
pub mod wait;
