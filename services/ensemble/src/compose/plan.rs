//! The plan of what to run: each service as a child process, with its environment and addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chassis::Role;
use serde::{Deserialize, Serialize};

use super::file::{Condition, Restart};
use super::interpolate::VariableUse;
use super::roles;

/// The services of the selected profiles.
pub(crate) struct Plan {
    pub(crate) profiles: Vec<String>,
    /// In order of their dependencies.
    pub(crate) units: Vec<Unit>,
    /// Services that only Docker can run because they are not roles.
    pub(crate) skipped: Vec<String>,
}

/// A service that runs as a child process.
#[derive(Serialize, Deserialize)]
pub(crate) struct Unit {
    pub(crate) service: String,
    #[serde(with = "roles::by_name")]
    pub(crate) role: &'static Role,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) address: SocketAddr,
    pub(crate) other_addresses: Vec<SocketAddr>,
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
    /// Returns the name within its system, such as `A`, if its settings contain one.
    pub(crate) fn id(&self) -> Option<&str> {
        let variable = format!("{}ID", self.role.variables.0);
        self.environment.get(&variable).map(String::as_str)
    }
}

/// A path on this machine that a service uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MountedPath {
    pub(crate) path: PathBuf,
    /// Whether it is a directory that the topology owns, and not a file or directory of the user.
    pub(crate) is_volume: bool,
}
