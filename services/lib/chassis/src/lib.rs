//! The parts that every process shares: settings, telemetry, TLS, health, reflection, observation,
//! faults, shutdown, and [`drive()`], which runs a protocol on a real clock and network.
//!
//! Only this crate reads the environment, installs signal handlers or builds channels. What differs
//! between operating systems is in [`platform`].

pub mod client;
mod driver;
pub mod peers;
pub mod platform;
pub mod process;
pub mod server;
pub mod telemetry;

pub use self::driver::event_loop::{EffectHandler, Inbox, InboxReceiver, drive};
pub use self::driver::faults::Faults;
pub use self::driver::pending::PendingRequests;
pub use self::peers::one_way::OneWayLink;
pub use self::peers::queue::Outgoing;
pub use self::process::host::HOST;
pub use self::process::random::{secret, seed};
pub use self::process::role::{Chassis, Role, Start, run, run_role};
pub use self::process::settings::{
    CommonSettings, Environment, LogFormat, Settings, Switch, Variable, resolve,
};
pub use self::process::shutdown::Shutdown;
pub use self::process::tls::Tls;
pub use self::server::observe::Events;
pub use self::server::services::{Services, time_left};
pub use self::telemetry::traffic::{Counter, Traffic};
