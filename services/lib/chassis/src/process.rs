//! The life of a process: its role, settings, certificates, start and shutdown.

pub mod compat;
pub(crate) mod host;
pub(crate) mod random;
pub(crate) mod role;
pub(crate) mod settings;
pub(crate) mod shutdown;
pub(crate) mod tls;
