//! The server side of a process: its listeners, its gRPC services and the limits on requests.
//!
//! A request passes through these files, in this order:
//!
//! - `entry_points.rs`: the `serve*` methods that a role calls. Start here.
//! - `listener.rs`: binds a port and accepts connections.
//! - `connection.rs`: TLS and HTTP for one connection.
//! - `other_users.rs`: turns away the machine's other users.
//! - `rights.rs`: what the client's certificate allows.
//! - `middleware.rs`: metrics, traces and the deadline of each call.
//! - `routes.rs`: selects the gRPC method or the page.
//! - `services.rs`: the services of the role.
//!
//! The chassis adds these services:
//!
//! - `fault_service.rs`: fault injection.
//! - `health.rs`: readiness.
//! - `observe.rs`: the view, events, traffic and log for observers.
//! - `reflection.rs`: describes the services to clients such as grpcurl.
//!
//! The other files:
//!
//! - `authority.rs`: accepts the invalid `:authority` of an old etcd client.
//! - `body_limits.rs`: limits for request bodies.
//! - `clear_text.rs`: rejects unencrypted ports on public addresses.
//! - `gzip.rs`: decompresses requests.
//! - `idle.rs`: closes idle connections at shutdown.
//! - `deadline.rs`: parses `grpc-timeout`.
//! - `metrics_port.rs`: a port for Prometheus, without access to the data.
//! - `overload.rs`: rejects connections beyond the limit.
//! - `pacing.rs`: keeps a burst of calls from delaying the other tasks.
//! - `slow_start.rs`: explains why a role is slow to start serving.

mod authority;
pub mod body_limits;
pub(crate) mod clear_text;
mod connection;
pub(crate) mod deadline;
mod entry_points;
mod fault_service;
mod gzip;
mod health;
mod idle;
mod listener;
mod metrics_port;
pub(crate) mod middleware;
mod observe;
mod other_users;
mod overload;
mod pacing;
mod reflection;
mod rights;
pub(crate) mod routes;
pub(crate) mod services;
mod slow_start;

pub use self::gzip::fuzz_gzip;
pub use self::other_users::UserCheck;
