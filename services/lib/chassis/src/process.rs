//! The life cycle of a process: its role, settings, certificates, start and shutdown.
//!
//! - `compat.rs`: the machine file and the prompts of the course documents' programs.
//! - `context.rs`: `Chassis`, which a role receives when it starts.
//! - `host.rs`: the role that keeps the network namespace of a simulated host alive.
//! - `random.rs`: seeds and secrets.
//! - `role.rs`: the definition of a role.
//! - `run.rs`: the `main` of every role. Start here.
//! - `settings.rs`: settings from environment variables.
//! - `shutdown.rs`: the shutdown signal.
//! - `tls.rs`: certificates for mutual TLS.

pub mod compat;
pub(crate) mod context;
pub(crate) mod host;
pub(crate) mod random;
pub(crate) mod role;
pub(crate) mod run;
pub(crate) mod settings;
pub(crate) mod shutdown;
pub(crate) mod tls;
