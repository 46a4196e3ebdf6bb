//! The client side: connections to other processes, retries and deadlines.

mod any_node;
mod backoff;
pub mod channel;
pub mod health;
pub mod inject;

pub use self::any_node::{AnyNode, CallError, request, within};
pub use self::backoff::Backoff;
