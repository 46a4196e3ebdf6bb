//! Tests a registry and nodes as real processes on loopback: the ring of the course document (see
//! `docs/origin.md`), the commands, and those parts of joining, leaving and identity checks that
//! need real processes.
//!
//! The simulations of `chord-model` and `ensemble test chord` show that no key is lost.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands;
mod compat;
mod identities;
mod leaving;
mod ring;
mod traces;
