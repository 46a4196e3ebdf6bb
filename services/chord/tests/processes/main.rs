//! Tests a registry and nodes as real processes on loopback. This covers the Lab 5 ring (see
//! `docs/origin.md`), the commands, and the parts of joining, leaving and identity checking that
//! need real processes.
//!
//! The `chord-model` simulations and `ensemble test chord` check that no key is lost.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands;
mod compat;
mod identities;
mod leaving;
mod restarts;
mod ring;
mod traces;
