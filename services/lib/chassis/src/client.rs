//! The client side: connections to other processes, retries and deadlines.

mod any_node;
pub mod channel;
pub mod health;
pub mod inject;

pub use self::any_node::{AnyNode, CallError, request, within};
