//! What the tests and benchmarks of all systems share.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

pub mod bench;
pub mod checks;
pub mod collector;
pub mod commands;
pub mod peers;
pub mod process;
pub mod server;
pub mod wait;
