//! The parts that every process shares: settings, telemetry, TLS, health, reflection, observation,
//! faults, shutdown, and [`drive()`], which runs a protocol on a real clock and network.
//!
//! Only this crate reads the environment, installs signal handlers or builds channels. What differs
//! between operating systems is in [`platform`].

mod callers;
mod calls;
pub mod channel;
pub mod client;
pub mod course;
mod drive;
mod faults;
pub mod health;
mod host;
pub mod inject;
mod intake;
mod link;
mod logs;
mod observe;
pub mod peers;
pub mod platform;
mod queue;
mod role;
mod seed;
mod serve;
mod services;
mod settings;
mod shutdown;
pub mod status;
pub mod telemetry;
mod tls;
mod traffic;

pub use self::callers::Callers;
pub use self::drive::{EffectHandler, Inbox, InboxReceiver, drive};
pub use self::faults::Faults;
pub use self::host::HOST;
pub use self::link::Link;
pub use self::observe::Events;
pub use self::queue::Outgoing;
pub use self::role::{Chassis, Role, Start, run, run_role};
pub use self::seed::{secret, seed};
pub use self::services::{Services, time_left};
pub use self::settings::{Common, Environment, LogFormat, Settings, Switch, Variable, resolve};
pub use self::shutdown::Shutdown;
pub use self::tls::Tls;
pub use self::traffic::{Counter, Traffic};
