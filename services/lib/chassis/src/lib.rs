//! The parts that every process shares: settings, telemetry, TLS, health checks, reflection,
//! observation, fault injection, shutdown, and [`drive()`], which runs a protocol on a real clock
//! and network. No other crate reads the environment, installs signal handlers or builds channels.
//!
//! The crate is built in layers, listed here from the bottom up. A layer imports only from those
//! before it.
//!
//! 1. `base`: settings, [`clock`], [`disk`], [`platform`] and other basics.
//! 2. [`client`]: connections to other processes, with retries and backoff.
//! 3. [`telemetry`]: logs, metrics and traces, and their export.
//! 4. `driver`: the event loop that runs a protocol.
//! 5. `context`: [`Chassis`], which gives a role access to the layers below.
//! 6. [`server`]: ports, gRPC services, health checks and observation.
//! 7. [`peers`]: the links between the nodes of a system.
//! 8. [`process`]: roles, and the `main` that runs one.

mod base;
pub mod client;
mod context;
mod driver;
pub mod peers;
pub mod process;
pub mod server;
pub mod telemetry;

pub use self::base::random::{secret, seed};
pub use self::base::settings::{
    CommonSettings, Environment, FaultAccess, LogFormat, PlainSetting, Setting, Settings, Variable,
    check_range, resolve,
};
pub use self::base::shutdown::Shutdown;
pub use self::base::status::RpcResult;
pub use self::base::tls::Tls;
pub use self::base::{advice, clock, disk, platform, status, stored, terminal, trust};
pub use self::context::Chassis;
pub use self::driver::event_loop::{EffectHandler, drive};
pub use self::driver::faults::{Delivery, Flow, InjectedFaults, NetworkFaults};
pub use self::driver::inbox::{Inbox, InboxReceiver};
pub use self::driver::pending_requests::PendingRequests;
pub use self::driver::trace_rules::{Hop, TimerKind, TraceRules};
pub use self::driver::traces::HopSpans;
pub use self::process::host::HOST;
pub use self::process::role::{Role, Start};
pub use self::process::run::{run, run_role};
pub use self::server::deadline::time_left;
pub use self::server::middleware::{LargeResponse, rejectable};
pub use self::server::routes::GrpcService;
pub use self::server::services::Services;
pub use self::telemetry::escape::{escape, excerpt};
pub use self::telemetry::events::Events;
pub use self::telemetry::traffic::{Counter, Traffic};
