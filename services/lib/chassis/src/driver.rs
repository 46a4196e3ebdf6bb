//! The driver, which runs a protocol with a real clock, disk and network.

pub(crate) mod event_loop;
pub(crate) mod faults;
pub(crate) mod pending;
