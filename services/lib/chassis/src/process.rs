//! The top layer, which assembles a process from all the others and runs it until it shuts down.
//!
//! - `host.rs`: the role that keeps the network namespace of a simulated host alive.
//! - `role.rs`: the definition of a role.
//! - `run.rs`: the `main` of every role. Start here.

pub(crate) mod host;
pub(crate) mod role;
pub(crate) mod run;
