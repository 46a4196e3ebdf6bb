//! A Compose file with its variables interpolated. The topology selects services, orders them by
//! their dependencies, and returns them as a [`Plan`](super::plan::Plan).

mod planning;
mod ports;
mod unit;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use chassis::Environment;
use serde_json::Value;
use system::ConfigFile;

use crate::compose::document::Loader;
use crate::compose::embedded;
use crate::compose::file::{Compose, Service};
use crate::compose::plan::Ports;
use crate::compose::roles;
use crate::compose::settings::UserSettings;
use crate::compose::sizes::{self, Scaling, Sizes};
use crate::terminal::suggest::suggestion;

/// What errors call the embedded file, since the user has never seen its path.
const EMBEDDED_NAME: &str = "the built-in topology";
/// The setting of the console that lists the nodes of all systems.
const CONSOLE_NODES: &str = "CONSOLE_NODES";

#[derive(Clone)]
pub(crate) struct Topology {
    /// The name of the file in errors.
    file: String,
    /// The flattened file, with the variables still in it.
    document: Arc<Value>,
    /// The parts of it that child processes need.
    compose: Compose,
    /// The base of relative paths in the file. The built-in topology uses the current directory.
    directory: PathBuf,
    /// Contains a directory for each volume.
    volumes: PathBuf,
    /// The user's variables.
    caller: Environment,
    /// The addresses of hosts 1, 2 and so on in the `--config` file, if there is one.
    configured_hosts: Vec<String>,
    /// With the variables filled in.
    services: BTreeMap<String, Service>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// Profiles and single services. If empty, the default profiles are used.
    pub(crate) names: Vec<String>,
    /// Selects only the services of this host, with their real addresses.
    pub(crate) host: Option<u32>,
    /// Contains a directory with certificates for each service.
    pub(crate) certs: Option<PathBuf>,
}

impl Topology {
    /// Loads `file`, or else the topology in the binary. `cluster` is the directory of the cluster.
    pub(crate) fn load(file: Option<&Path>, cluster: &Path, caller: &Environment) -> Result<Self> {
        let Some(file) = file else {
            let document = embedded::document().context(EMBEDDED_NAME)?;
            return Self::of_document(EMBEDDED_NAME, document.into(), cluster, caller);
        };
        let name = file.display().to_string();
        let text = input::read_file(file)?;
        let directory = file.parent().unwrap_or(file).to_owned();
        let own = format!("./{}", file.file_name().unwrap_or_default().display());
        let read = |path: &str| {
            if path == own {
                Ok(text.clone())
            } else {
                input::read(fs::File::open(directory.join(path))?, input::LIMIT)
            }
        };
        let document = Loader::new(&read).load(&own).with_context(|| name.clone())?;
        Ok(Self { directory, ..Self::of_document(&name, document.into(), cluster, caller)? })
    }

    fn of_document(
        file: &str,
        document: Value,
        cluster: &Path,
        caller: &Environment,
    ) -> Result<Self> {
        let topology = Self {
            file: file.to_owned(),
            compose: Compose::of_document(&document).with_context(|| file.to_owned())?,
            document: Arc::new(document),
            directory: PathBuf::from("."),
            volumes: cluster.join("volumes"),
            caller: caller.clone(),
            configured_hosts: Vec::new(),
            services: BTreeMap::new(),
        };
        topology.interpolated()
    }

    fn interpolated(self) -> Result<Self> {
        let mut compose = self.compose.clone();
        let lookup = |name: &str| self.caller.get(name).map(str::to_owned);
        compose.interpolate(&lookup).with_context(|| self.file.clone())?;
        Ok(Self { services: compose.services, ..self })
    }

    /// Returns the topology with these numbers of nodes.
    pub(crate) fn with_sizes(&self, sizes: &Sizes) -> Result<Self> {
        let mut sizes = sizes.clone();
        sizes.retain(|system, size| self.size(system, None).ok() != Some(*size));
        if sizes.is_empty() {
            return Ok(self.clone());
        }
        let document = self.document(&sizes)?;
        let compose = Compose::of_document(&document).with_context(|| self.file.clone())?;
        Self { compose, document: Arc::new(document), ..self.clone() }.interpolated()
    }

    /// Returns the topology with the processes that a system's own configuration file lists.
    pub(crate) fn with_config(self, format: &ConfigFile, file: &str, text: &str) -> Result<Self> {
        let file = file.to_owned();
        let mut document = Value::clone(&self.document);
        let configured_hosts = (format.apply)(text, &mut document).with_context(|| file.clone())?;
        let compose = Compose::of_document(&document).with_context(|| file.clone())?;
        let document = Arc::new(document);
        Self { file, compose, document, configured_hosts, ..self }.interpolated()
    }

    /// Returns the topology for `--host`. The hosts are then real machines, and have the addresses
    /// in the `--config` file unless the user has set others.
    pub(crate) fn with_real_hosts(mut self) -> Result<Self> {
        for index in 0..self.host_numbers().len() {
            let variable = host_variable(index as u32 + 1);
            let configured = self.configured_hosts.get(index).map(String::as_str);
            let Some(host) = self.caller.get(&variable).or(configured) else { continue };
            // The topology appends a port to it.
            let host = host.parse().map_or(host.to_owned(), |ip: Ipv6Addr| format!("[{ip}]"));
            self.caller.set(&variable, host);
        }
        self.interpolated()
    }

    /// Returns the topology with these ports.
    pub(crate) fn with_ports(mut self, ports: &Ports) -> Result<Self> {
        for (variable, port) in ports {
            self.caller.set(variable, port.number.to_string());
        }
        self.interpolated()
    }

    /// Returns a warning for each of the user's `OTEL_*` variables that the roles cannot follow.
    pub(crate) fn telemetry_warnings(&self) -> Vec<String> {
        chassis::telemetry::warnings(&self.caller)
    }

    /// Returns the whole file with these numbers of nodes, and with the variables still in it.
    pub(crate) fn document(&self, sizes: &Sizes) -> Result<Value> {
        let derived = sizes::derive(&self.document, &self.compose.sizes, sizes);
        derived.with_context(|| self.file.clone())
    }

    pub(crate) fn settings(&self) -> UserSettings {
        UserSettings::new(&self.caller, &self.document.to_string())
    }

    /// Returns how each system changes its size.
    pub(crate) fn scalings(&self) -> &BTreeMap<String, Scaling> {
        &self.compose.sizes
    }

    /// Returns how a system changes its size.
    pub(crate) fn scaling(&self, system: &str) -> Result<&Scaling> {
        self.scalings().get(system).with_context(|| {
            let systems = self.scalings().keys().map(String::as_str);
            if self.profiles().contains(system) {
                let others = systems.collect::<Vec<_>>().join(", ");
                format!("{system} has a fixed size; the systems you can resize are {others}")
            } else {
                format!("unknown system '{system}'{}", suggestion(system, systems))
            }
        })
    }

    /// Returns the size of a system that starts with `nodes` nodes, or with the number in the file.
    pub(crate) fn size(&self, system: &str, nodes: Option<u32>) -> Result<sizes::Size> {
        let scaling = self.scaling(system)?;
        let nodes = nodes.unwrap_or_else(|| scaling.count(self.services.keys()));
        scaling.new_size(system, nodes, &self.document, &self.caller)
    }

    /// Returns the directories of the volumes of a service.
    pub(crate) fn volumes_of(&self, service: &str) -> Vec<PathBuf> {
        let mounts =
            self.services.get(service).map(|service| self.mounts(service)).unwrap_or_default();
        let volumes = mounts.into_iter().filter(|(_, mount)| mount.is_volume);
        volumes.map(|(_, mount)| mount.path).collect()
    }

    pub(crate) fn profiles(&self) -> BTreeSet<&str> {
        self.services.values().flat_map(|service| &service.profiles).map(String::as_str).collect()
    }

    /// Returns all services that are roles, regardless of their profiles.
    pub(crate) fn role_services(&self) -> impl Iterator<Item = &str> {
        let is_role = |service: &Service| {
            !service.is_removed && service.role().is_some_and(|role| role != roles::HOST)
        };
        self.services
            .iter()
            .filter(move |(_, service)| is_role(service))
            .map(|(name, _)| name.as_str())
    }

    /// Returns all names for a certificate: the service, its host, and their addresses.
    pub(crate) fn names_of(&self, service: &str) -> Vec<String> {
        let mut names = vec![service.to_owned()];
        let Some(definition) = self.services.get(service) else {
            return names;
        };
        names.extend(definition.addresses().cloned());
        if let Some((name, host)) =
            definition.network_of().and_then(|name| self.services.get_key_value(name))
        {
            names.push(name.clone());
            names.extend(host.addresses().cloned());
        }
        names
    }

    /// Returns the service that represents a host.
    fn host(&self, number: u32) -> Result<String> {
        let name = format!("host-{number}");
        if self.services.contains_key(&name) {
            return Ok(name);
        }
        let hosts = self.host_numbers().join(", ");
        bail!("{} has no service {name}; its hosts are {hosts}", self.file)
    }

    pub(crate) fn host_numbers(&self) -> Vec<&str> {
        self.services.keys().filter_map(|name| name.strip_prefix("host-")).collect()
    }

    pub(crate) fn host_address(&self, number: u32) -> Result<&str> {
        let name = self.host(number)?;
        let address = self.services.get(&name).and_then(|service| service.addresses().next());
        Ok(address.with_context(|| format!("{}: {name} has no ipv4_address", self.file))?)
    }
}

/// Returns the variable that holds a host's address.
pub(crate) fn host_variable(number: u32) -> String {
    format!("HOST_{number}")
}

/// Splits a comma-separated list.
fn names(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests;
