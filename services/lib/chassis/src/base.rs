//! The bottom layer: small facilities that every other layer may use.
//!
//! - `advice.rs`: advice in error messages that fits a local process, a container or a pod.
//! - `clock.rs`: timeouts that don't count the time during which this process was suspended.
//! - `disk.rs`: durable files, and injected disk faults.
//! - `names.rs`: the names of attributes, metrics and log targets.
//! - `platform.rs`: the code that differs between operating systems.
//! - `random.rs`: seeds and secrets.
//! - `settings.rs`: settings from environment variables.
//! - `shutdown.rs`: the shutdown signal.
//! - `span.rs`: spans, and how their context travels between processes.
//! - `status.rs`: gRPC errors with machine-readable details.
//! - `stored.rs`: errors for stored data that this version can't read.
//! - `terminal.rs`: output that doesn't disturb a prompt.
//! - `tls.rs`: certificates for mutual TLS.
//! - `trust.rs`: checks that no other user controls a path that we write to.

pub mod advice;
pub mod clock;
pub mod disk;
pub mod names;
pub mod platform;
pub(crate) mod random;
pub(crate) mod settings;
pub(crate) mod shutdown;
pub(crate) mod span;
pub mod status;
pub mod stored;
pub mod terminal;
pub(crate) mod tls;
pub mod trust;
