//! What the supervisor records about a running cluster and its services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use command::{Node, has_role};
use serde::{Deserialize, Serialize};

use crate::compose::plan::RemoteService;
use crate::compose::roles::system_of;
use crate::supervisor::build::Build;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) pid: u32,
    pub(crate) started_unix_ms: u64,
    pub(crate) profiles: Vec<String>,
    pub(crate) host: Option<u32>,
    /// With `--host`, the services of the other hosts.
    pub(crate) remote: Vec<RemoteService>,
    /// The files of `ensemble up`, which later commands use too.
    pub(crate) files: Files,
    /// The client certificates for connections to the services.
    pub(crate) client_certs: Option<PathBuf>,
    /// Whether the console was started alone, and so outlives the systems.
    pub(crate) keeps_console: bool,
    /// Whether the supervisor is a user's command, which stops with its terminal.
    pub(crate) is_foreground: bool,
    /// The supervisor's binary, as it was at the start.
    pub(crate) build: Option<Build>,
    pub(crate) services: Vec<ServiceState>,
}

/// The files that a user has named, by their absolute paths.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Files {
    pub(crate) compose: Option<PathBuf>,
    pub(crate) variables: Option<PathBuf>,
    /// The cluster keeps this only for as long as it has a service of that system.
    pub(crate) config: Option<SystemConfig>,
}

/// A copy of a `--config` file, which the user may edit or delete while the system runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SystemConfig {
    pub(crate) system: String,
    /// The file's name in errors.
    pub(crate) file: String,
    pub(crate) text: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServiceState {
    pub(crate) service: String,
    pub(crate) role: String,
    /// The name within its system, such as `A`, if its settings contain one.
    pub(crate) id: Option<String>,
    pub(crate) address: SocketAddr,
    /// All addresses at which it listens, by the variables that set their ports.
    pub(crate) listeners: BTreeMap<String, SocketAddr>,
    pub(crate) pid: Option<u32>,
    pub(crate) started_unix_ms: Option<u64>,
    pub(crate) restarts: u32,
    pub(crate) state: Phase,
    /// What it waits for and how to end the wait, or why its process has just failed.
    pub(crate) waiting: Option<String>,
    /// The warnings that `ensemble up` prints about it.
    pub(crate) warnings: Vec<String>,
    /// Whether it was started with `--textbook`.
    pub(crate) is_textbook: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    /// It waits for its dependencies.
    Waiting,
    /// It is running but has not been healthy yet.
    Starting,
    Healthy,
    /// It fails its health checks after having been healthy.
    Unhealthy,
    /// It exited and will be restarted.
    Restarting,
    /// It exited successfully and is not restarted.
    Finished,
    /// It failed and is not restarted.
    Failed,
    /// A user stopped it.
    Stopped,
}

impl Phase {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn runs(self) -> bool {
        matches!(self, Self::Starting | Self::Healthy | Self::Unhealthy)
    }

    /// Whether it has exited and is not restarted automatically.
    pub(crate) fn is_over(self) -> bool {
        matches!(self, Self::Finished | Self::Failed | Self::Stopped)
    }
}

impl State {
    /// Returns the systems that keep their data only in memory, and that would have no running node
    /// left without these services.
    pub(crate) fn systems_that_lose_data(&self, stopping: &[String]) -> Vec<&'static str> {
        let loses_all_nodes = |role: &&str| {
            let nodes = self.services.iter().filter(|service| service.role == *role);
            let mut running = nodes.filter(|node| node.pid.is_some()).peekable();
            running.peek().is_some() && running.all(|node| stopping.contains(&node.service))
        };
        catalog::in_memory_roles().filter(loses_all_nodes).filter_map(system_of).collect()
    }

    /// Returns the services with this role, sorted by id, except finished ones.
    pub(crate) fn nodes(&self, role: &str) -> Vec<Node> {
        let is_node = |service: &&ServiceState| {
            service.state != Phase::Finished && has_role(&service.role, role)
        };
        let node = |service: &ServiceState| Node {
            id: service.id.as_ref().unwrap_or(&service.service).clone(),
            service: service.service.clone(),
            address: service.address.to_string(),
        };
        let mut all: Vec<_> = self.services.iter().filter(is_node).map(node).collect();
        all.sort();
        all
    }

    /// Like [`Self::nodes`], but includes the services of the other hosts.
    pub(crate) fn nodes_on_all_hosts(&self, role: &str) -> Vec<Node> {
        let remote = self.remote.iter().filter(|remote| has_role(&remote.role, role));
        let mut all = self.nodes(role);
        all.extend(remote.map(|RemoteService { service, id, address, .. }| Node {
            id: id.clone(),
            service: service.clone(),
            address: address.to_string(),
        }));
        all.sort();
        all
    }

    pub(crate) fn service(&self, name: &str) -> Option<&ServiceState> {
        self.services.iter().find(|service| service.service == name)
    }

    /// # Panics
    ///
    /// There is no such service.
    pub(super) fn service_mut(&mut self, name: &str) -> &mut ServiceState {
        self.services.iter_mut().find(|service| service.service == name).expect("a known service")
    }

    /// Returns the directory that contains the certificates of all services.
    pub(crate) fn certs(&self) -> Option<&Path> {
        self.client_certs.as_deref()?.parent()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.services.iter().map(|service| service.service.clone()).collect()
    }

    /// Returns the systems that have a service here.
    pub(crate) fn systems(&self) -> BTreeSet<&'static str> {
        self.services.iter().filter_map(|service| system_of(&service.role)).collect()
    }

    pub(crate) fn only(mut self, names: &[String]) -> Self {
        self.services.retain(|service| names.contains(&service.service));
        self
    }

    pub(crate) fn unhealthy(&self) -> String {
        let missing = self.services.iter().filter(|service| service.state != Phase::Healthy);
        let list = missing.map(|service| format!("{} ({})", service.service, service.state.name()));
        list.collect::<Vec<_>>().join(", ")
    }

    /// Stopped services are ignored.
    pub(crate) fn all_healthy(&self) -> bool {
        let is_ok = |state| matches!(state, Phase::Healthy | Phase::Finished | Phase::Stopped);
        self.services.iter().all(|service| is_ok(service.state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_sorted_by_id_or_name() {
        let service = |service: &str, role: &str, id: Option<&str>| ServiceState {
            is_textbook: false,
            service: service.to_owned(),
            role: role.to_owned(),
            id: id.map(str::to_owned),
            address: ([127, 0, 0, 1], 1).into(),
            listeners: BTreeMap::new(),
            pid: Some(7),
            started_unix_ms: Some(1),
            restarts: 2,
            state: Phase::Healthy,
            waiting: None,
            warnings: Vec::new(),
        };
        let state = State {
            keeps_console: false,
            is_foreground: false,
            build: None,
            pid: 3,
            started_unix_ms: 1,
            profiles: vec!["p".to_owned()],
            host: None,
            remote: Vec::new(),
            files: Files::default(),
            client_certs: None,
            services: vec![
                service("overlay-c", "overlay-worker", Some("C")),
                service("overlay-x", "overlay-worker", None),
                service("raft-1", "raft-node", Some("1")),
                service("overlay-a", "overlay-leader", Some("A")),
            ],
        };
        let known = state.nodes("overlay");
        let ids: Vec<_> = known.iter().map(|known| known.id.as_str()).collect();
        assert_eq!(ids, ["A", "C", "overlay-x"]);
        assert_eq!(known[0].address, "127.0.0.1:1");
    }
}
