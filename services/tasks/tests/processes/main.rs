//! Tests that run real masters and workers on loopback.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

// Tests start in the order of their names, and these take longest.
mod batches;
mod chaos;
mod cluster;
mod commands;
mod compat;
// These tests need prlimit, /proc and the program setsid.
#[cfg(target_os = "linux")]
mod failures;
mod operation;
mod postgres;
mod proxy;
mod rest;
mod textbook;
mod traces;
mod upgrade;
