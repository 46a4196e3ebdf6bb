//! [`Chassis`]: the settings and shared facilities that a role receives when it starts.

pub(crate) mod waiting;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use crate::base::settings::{CommonSettings, Environment};
use crate::base::shutdown::Shutdown;
use crate::client::channel::Connector;
use crate::context::waiting::Waiting;
use crate::driver::faults::InjectedFaults;
use crate::telemetry::Telemetry;
use crate::telemetry::events::Events;
use crate::telemetry::log_stream::Logs;
use crate::telemetry::traffic::Traffic;

/// The settings and shared facilities of a running role. Clones share the facilities.
#[derive(Clone, Debug)]
pub struct Chassis {
    /// The role's name.
    pub role: &'static str,
    /// The address to listen on.
    pub address: SocketAddr,
    /// The port of `address`, if it is open already.
    pub(crate) listener: Arc<Mutex<Option<tokio::net::TcpListener>>>,
    /// The other ports that are open, each with what it serves.
    pub(crate) ports: Vec<(&'static str, SocketAddr)>,
    /// The settings that all roles share.
    pub common: CommonSettings,
    /// The variables with the role's own settings.
    pub environment: Environment,
    /// Signals that the process must stop.
    pub shutdown: Shutdown,
    /// Connects to peers.
    pub connector: Connector,
    /// Events for observers.
    pub events: Events,
    /// Message counts for observers.
    pub traffic: Traffic,
    pub(crate) logs: Logs,
    pub(crate) waiting: Waiting,
    /// Injected faults.
    pub faults: InjectedFaults,
    /// Metrics and traces.
    pub telemetry: Arc<Telemetry>,
}

impl Chassis {
    /// Creates a chassis that doesn't listen for signals, and whose log nobody can watch.
    pub(crate) fn new(
        role: &'static str,
        address: SocketAddr,
        environment: Environment,
        connector: Connector,
    ) -> anyhow::Result<Self> {
        let common: CommonSettings = environment.read()?;
        let name = common.instance_name(&environment);
        Ok(Self {
            role,
            address,
            listener: Arc::default(),
            ports: Vec::new(),
            events: Events::new(name.as_deref().unwrap_or(role)),
            traffic: Traffic::default(),
            logs: Logs::default(),
            waiting: Waiting::default(),
            faults: InjectedFaults::default(),
            telemetry: Arc::new(Telemetry::start(role, &common, &environment, &connector)?),
            shutdown: Shutdown::default(),
            connector,
            common,
            environment,
        })
    }

    #[cfg(test)]
    pub(crate) fn for_test() -> Self {
        let address = ([127, 0, 0, 1], 0).into();
        Self::new("test-node", address, Environment::default(), Connector::new(None)).unwrap()
    }
}
