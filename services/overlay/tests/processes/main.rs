//! Tests the guarantees with the real processes A to F, and their behaviour with bad input.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_input;
mod certificates;
mod cluster;
mod compat;
mod faults;
mod guarantees;
mod shutdown;
mod traces;
