//! The client side: connections to other processes, retries and deadlines.
//!
//! - `any_node.rs`: fails over between nodes, follows redirects, and retries what is safe.
//! - `backoff.rs`: exponential backoff with jitter.
//! - `channel.rs`: gRPC connections, in clear text or with mutual TLS, and their errors.
//! - `health.rs`: checks the health of another process.
//! - `inject.rs`: injects faults into another process.
//! - `sent_request.rs`: the CLIENT span of a request.

mod any_node;
mod backoff;
pub mod channel;
pub mod health;
pub mod inject;
pub(crate) mod sent_request;

pub use self::any_node::{
    AnyNode, Attempt, CallError, Destination, Failure, Policy, SendError, request,
};
pub use self::backoff::Backoff;
