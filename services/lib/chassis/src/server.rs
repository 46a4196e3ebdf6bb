//! The server side of a process: its listeners, its gRPC services and the limits on requests.

pub(crate) mod body_limits;
pub(crate) mod listener;
pub(crate) mod middleware;
pub(crate) mod observe;
pub(crate) mod services;
pub mod status;
