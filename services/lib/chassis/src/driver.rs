//! The driver, which runs a protocol with a real clock, disk and network.
//!
//! - `event_loop.rs`: passes inputs to the protocol and performs its effects. Start here.
//! - `faults.rs`: the injected faults that the loop applies to messages.
//! - `inbox.rs`: the bounded queue of inputs.
//! - `peer_work.rs`: measures the work that peers ask for.
//! - `pending_requests.rs`: matches outcomes to the callers that are waiting for them.
//! - `timers.rs`: the armed timers.
//! - `trace_rules.rs`: what a system tells the driver so that requests can be traced.
//! - `traces.rs`: follows sampled requests from inputs to effects.

pub(crate) mod event_loop;
pub(crate) mod faults;
pub(crate) mod inbox;
mod peer_work;
pub(crate) mod pending_requests;
mod timers;
pub(crate) mod trace_rules;
pub(crate) mod traces;
