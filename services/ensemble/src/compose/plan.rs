//! The plan of what to run: each service as a child process, with its environment and addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chassis::Role;
use command::Node;
use serde::{Deserialize, Serialize};

use super::file::{Condition, Restart};
use super::interpolate::VariableUse;
use super::roles;
use super::sizes::Scaling;

/// The setting with which a role runs its textbook version.
pub(crate) const TEXTBOOK: &str = "ENSEMBLE_TEXTBOOK";

/// The services of the selected profiles.
pub(crate) struct Plan {
    pub(crate) profiles: Vec<String>,
    /// In order of their dependencies.
    pub(crate) units: Vec<Unit>,
    /// With `--host`, the services of the other hosts, whether they are selected or not.
    pub(crate) remote: Vec<RemoteService>,
    /// Services that only Docker can run because they are not roles.
    pub(crate) skipped: Vec<String>,
    /// How each system in the topology changes its size, whether it is selected or not.
    pub(crate) scalings: BTreeMap<String, Scaling>,
}

impl Plan {
    /// Returns the names of the services that it runs.
    pub(crate) fn services(&self) -> Vec<String> {
        self.units.iter().map(|unit| unit.service.clone()).collect()
    }
}

/// A service on another machine. Commands can send it requests, but cannot start or stop it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RemoteService {
    pub(crate) service: String,
    pub(crate) role: String,
    /// The name within its system, such as `A`, or else the service's name.
    pub(crate) id: String,
    pub(crate) address: SocketAddr,
}

/// A service that runs as a child process.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Unit {
    pub(crate) service: String,
    #[serde(with = "roles::by_name")]
    pub(crate) role: &'static Role,
    pub(crate) environment: BTreeMap<String, String>,
    /// The working directory, and so the base of relative paths in its settings.
    pub(crate) directory: PathBuf,
    /// A running service to copy the environment and directory from, so that an added node has the
    /// same settings as the others. `environment` then holds only the differences.
    pub(crate) copy_of: Option<String>,
    pub(crate) address: SocketAddr,
    pub(crate) other_addresses: Vec<SocketAddr>,
    /// The ports in its settings, including those of other services.
    pub(crate) ports: Ports,
    /// Whether it joined the system after the initial members.
    pub(crate) has_joined: bool,
    /// What `ensemble up` prints about it, beside the warnings about its settings.
    pub(crate) notes: Vec<String>,
    /// The services that it depends on.
    pub(crate) after: Vec<(String, Condition)>,
    pub(crate) restart: Restart,
    pub(crate) stop_grace_period: Duration,
    /// The gRPC service for health checks. If empty, the whole process is checked.
    pub(crate) health_service: String,
    pub(crate) health_interval: Duration,
    pub(crate) health_retries: u32,
    /// Checked or created before the start.
    #[serde(skip)]
    pub(crate) mounts: Vec<MountedPath>,
    /// The variables used in its values.
    #[serde(skip)]
    pub(crate) uses: Vec<VariableUse>,
    /// The variables that the compose file keeps empty, whatever the user sets.
    #[serde(skip)]
    pub(crate) blank: Vec<String>,
    /// The names of its settings that the user has set.
    #[serde(skip)]
    pub(crate) user_settings: Vec<String>,
}

impl Unit {
    pub(crate) fn is_textbook(&self) -> bool {
        self.environment.get(TEXTBOOK).is_some_and(|value| value == "on")
    }

    /// Returns the name within its system, such as `A`, if its settings contain one.
    pub(crate) fn id(&self) -> Option<&str> {
        let variable = format!("{}ID", self.role.variables.0);
        self.environment.get(&variable).map(String::as_str)
    }

    /// Returns it as the commands of its system see it.
    pub(crate) fn node(&self) -> Node {
        let id = self.id().unwrap_or(&self.service).to_owned();
        Node { id, service: self.service.clone(), address: self.address.to_string() }
    }

    /// Returns all addresses at which it listens.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        std::iter::once(self.address).chain(self.other_addresses.iter().copied())
    }

    /// Returns the addresses at which it accepts TCP connections.
    pub(crate) fn tcp_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let is_udp = |number| self.ports.values().any(|port| port.is_udp && port.number == number);
        self.addresses().filter(move |address| !is_udp(address.port()))
    }
}

/// Ports by the variables that set them, such as `RAFT_1_PORT`.
pub(crate) type Ports = BTreeMap<String, Port>;

/// A port on loopback.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Port {
    pub(crate) number: u16,
    pub(crate) is_udp: bool,
    /// The ports of one group move together. A system is a group.
    pub(crate) group: String,
    pub(crate) choice: PortChoice,
}

/// Which numbers a port may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PortChoice {
    /// Only the one that the user has set.
    Set,
    /// The documented one if it is free, or else any free one.
    Documented,
    /// Any free one but the documented one.
    Other,
}

/// A path on this machine that a service uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MountedPath {
    pub(crate) path: PathBuf,
    /// Whether it is a directory that the topology owns, and not a file or directory of the user.
    pub(crate) is_volume: bool,
}
