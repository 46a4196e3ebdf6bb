//! Runs processes A to F to test their guarantees and how they handle bad input.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_input;
mod certificates;
mod cluster;
mod compat;
mod faults;
mod guarantees;
#[cfg(target_os = "linux")]
mod queries;
mod shutdown;
mod stand_in;
mod traces;
