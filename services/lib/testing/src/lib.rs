//! Support for the tests and benchmarks of all systems.
//!
//! - [`mod@bench`]: load, measurements and result tables for benchmarks.
//! - [`browser`], [`http`]: a headless Chromium, and the client that controls it.
//! - [`checks`]: feeds observations to the checks of a system.
//! - [`cluster`]: the nodes of a system as real processes.
//! - [`collector`]: receives traces.
//! - [`commands`]: runs the commands of a system without a terminal.
//! - [`peers`]: sends a forged handshake to a node.
//! - [`process`]: real processes and free ports.
//! - [`server`]: servers with injected faults, for the tests of clients.
//! - [`wait`]: polls for a condition.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

pub mod bench;
pub mod browser;
pub mod checks;
pub mod cluster;
pub mod collector;
pub mod commands;
pub mod http;
pub mod peers;
pub mod process;
pub mod server;
pub mod wait;
