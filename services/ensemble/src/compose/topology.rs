//! A Compose file with its variables interpolated. The topology selects services, orders them by
//! their dependencies, and returns them as a [`Plan`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf, absolute};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use chassis::Environment;
use chassis::client::channel::is_loopback;
use command::Node;
use serde_json::Value;
use system::ConfigFile;

use crate::compose::document::Loader;
use crate::compose::embedded;
use crate::compose::file::{Compose, PublishedPort, Service};
use crate::compose::plan::{MountedPath, Plan, Port, PortChoice, Ports, RemoteService, Unit};
use crate::compose::roles;
use crate::compose::settings::UserSettings;
use crate::compose::sizes::{self, Scaling, Sizes};
use crate::compose::substitute::{LOOPBACK, to_addresses, to_source, to_tls};
use crate::terminal::suggest::{nearest, suggestion};

/// What errors call the embedded file, since the user has never seen its path.
const EMBEDDED_NAME: &str = "the built-in topology";
/// The setting of the console that lists the nodes of all systems.
const CONSOLE_NODES: &str = "CONSOLE_NODES";
/// The variable with the default profiles.
const PROFILES: &str = "COMPOSE_PROFILES";
/// What child processes inherit besides [`shim::INHERITED`], which a worker passes on to its tasks.
/// Telemetry on Windows takes `host.name` from `COMPUTERNAME`.
const INHERITED_VARIABLES: [&str; 4] = ["COMPUTERNAME", "HOME", "RUST_BACKTRACE", "TZ"];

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
        let text = fs::read_to_string(file).with_context(|| format!("cannot read {name}"))?;
        let directory = file.parent().unwrap_or(file).to_owned();
        let own = format!("./{}", file.file_name().unwrap_or_default().display());
        let read = |path: &str| {
            if path == own { Ok(text.clone()) } else { fs::read_to_string(directory.join(path)) }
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

    /// Returns the ports in the settings of the selected services.
    pub(crate) fn ports(&self, selection: &Selection) -> Result<Ports> {
        let (_, active) = self.select(&selection.names)?;
        let published = self.published_ports(selection);
        let services = active.into_iter().map(|name| &self.services[name]);
        let roles = services.filter(|service| service.role().is_some());
        Ok(roles.flat_map(|service| used_ports(service, &published)).collect())
    }

    /// Returns the ports that variables set. With `--host`, those of the hosts are left out,
    /// because they are not on loopback, and the other machines must know them.
    fn published_ports(&self, selection: &Selection) -> Ports {
        let is_collector_port = |number: u16| {
            ["", "TRACES_", "METRICS_", "LOGS_"].into_iter().any(|signal| {
                let url = self.caller.get(&format!("OTEL_EXPORTER_OTLP_{signal}ENDPOINT"));
                let address = url.unwrap_or_default().rsplit("://").next().unwrap_or_default();
                let address = address.split('/').next().unwrap_or_default();
                is_loopback(address) && address.ends_with(&format!(":{number}"))
            })
        };
        let mut ports = Ports::new();
        let is_machine =
            |service: &Service| selection.host.is_some() && service.addresses().next().is_some();
        for service in self.services.values().filter(|service| !is_machine(service)) {
            for PublishedPort { variable, number, is_udp } in service.published.clone() {
                let choice = if self.caller.get(&variable).is_some() {
                    PortChoice::Set
                } else if is_collector_port(number) {
                    // The user's own collector has this port, even if it does not run now.
                    PortChoice::Other
                } else {
                    PortChoice::Documented
                };
                // The console is in many profiles, and each of its ports moves alone.
                let group = if let [system] = &service.profiles[..] { system } else { &variable };
                let port = Port { number, is_udp, group: group.clone(), choice };
                ports.insert(variable, port);
            }
        }
        ports
    }

    /// Selects the services to run and prepares their settings.
    pub(crate) fn plan(&self, selection: &Selection) -> Result<Plan> {
        let (profiles, active) = self.select(&selection.names)?;
        let host = selection.host.map(|number| self.host(number)).transpose()?;
        let mut chosen = BTreeMap::new();
        let mut skipped = Vec::new();
        for (name, service) in &self.services {
            let on_host = host.as_deref().is_none_or(|host| self.runs_on(service, host, &profiles));
            match service.role() {
                _ if !active.contains(name.as_str()) || !on_host => (),
                Some(roles::HOST) => (),
                Some(role) => _ = chosen.insert(name.as_str(), (role, service)),
                None => skipped.push(name.clone()),
            }
        }
        if chosen.is_empty() {
            let file = &self.file;
            let profile = profiles.join(",");
            let available = Vec::from_iter(self.profiles()).join(", ");
            if let Some(service) = selection.names.iter().find(|name| skipped.contains(name))
                && profiles.is_empty()
            {
                bail!("{file}: only Docker can run {service}; use `docker compose up {service}`");
            }
            ensure!(
                skipped.is_empty(),
                "{file}: only Docker can run profile {profile}; use `docker compose --profile \
                 {profile} up`"
            );
            bail!("{file}: there is nothing to run; choose one of its profiles: {available}");
        }
        let order = self.order(&chosen, &active)?;
        let mut units = Vec::with_capacity(order.len());
        let published = self.published_ports(selection);
        for name in &order {
            let (role, service) = chosen[name];
            let unit = self.unit(name, role, selection, &order, used_ports(service, &published));
            if unit.is_err() {
                // The role would blame the setting that the port is inserted into.
                check_port_variables(service)?;
            }
            units.push(unit.with_context(|| format!("{}: service {name}", self.file))?);
        }
        let remote = host.map(|host| self.remote_services(&host, selection)).transpose()?;
        let remote = remote.unwrap_or_default();
        Ok(Plan { profiles, units, remote, skipped, scalings: self.scalings().clone() })
    }

    /// Returns the services of all hosts but this one.
    fn remote_services(&self, host: &str, selection: &Selection) -> Result<Vec<RemoteService>> {
        let mut remote = Vec::new();
        for (name, service) in &self.services {
            let is_remote = service.network_of().is_some_and(|other| other != host);
            let Some(role) = service.role().filter(|_| is_remote) else { continue };
            let unit = self.unit(name, role, selection, &[], Ports::new());
            let unit = unit.with_context(|| format!("{}: service {name}", self.file))?;
            let Node { id, service, .. } = unit.node();
            let role = role.to_owned();
            remote.push(RemoteService { service, role, id, address: unit.address });
        }
        Ok(remote)
    }

    /// Whether a service runs on this host. Services without a host belong to every host that runs
    /// one of their profiles.
    fn runs_on(&self, service: &Service, host: &str, profiles: &[String]) -> bool {
        let is_on_host = |service: &Service| service.network_of() == Some(host);
        let is_active_on_host = |other: &&Service| is_on_host(other) && is_active(other, profiles);
        let shares_profile = |other: &Service| {
            other.profiles.iter().any(|profile| service.profiles.contains(profile))
        };
        match service.network_of() {
            Some(_) => is_on_host(service),
            None => self.services.values().filter(is_active_on_host).any(shares_profile),
        }
    }

    /// Returns the profiles among these names, and the services that the names select. A named
    /// service brings its dependencies, whatever their profiles. A name of both means the profile.
    pub(crate) fn select(&self, names: &[String]) -> Result<(Vec<String>, BTreeSet<&str>)> {
        let known = self.profiles();
        let default_profiles = self.default_profiles();
        let names = if names.is_empty() { &default_profiles } else { names };
        let (profiles, mut pending): (Vec<_>, Vec<_>) =
            names.iter().cloned().partition(|name| name == "*" || known.contains(name.as_str()));
        let is_unknown =
            |name: &&String| self.services.get(*name).is_none_or(|service| service.is_removed);
        if let Some(name) = pending.iter().find(is_unknown) {
            roles::ensure_is_built(name)?;
            for (system, scaling) in self.scalings() {
                if let Some(number) = scaling.number_of(name) {
                    bail!(
                        "{name} does not exist yet; add it with `ensemble scale {system} {number}`"
                    );
                }
            }
            let all: Vec<_> = known.iter().copied().chain(self.role_services()).collect();
            let hint =
                suggestion(name, nearest(name, &all).map_or(known, |closest| [closest].into()));
            ensure!(self.file != EMBEDDED_NAME, "unknown service or system '{name}'{hint}");
            bail!("{} has no profile or service '{name}'{hint}", self.file);
        }
        let has_only_services = profiles.is_empty() && !pending.is_empty();
        let mut active = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if let Some((name, service)) = self.services.get_key_value(&name)
                && active.insert(name.as_str())
            {
                let required =
                    service.depends_on.iter().filter(|(_, dependency)| dependency.required);
                pending.extend(required.map(|(other, _)| other.clone()));
            }
        }
        if !has_only_services {
            let of_profiles =
                self.services.iter().filter(|(_, service)| is_active(service, &profiles));
            active.extend(of_profiles.map(|(name, _)| name.as_str()));
        }
        Ok((profiles, active))
    }

    /// Returns the profiles in `COMPOSE_PROFILES`, or else the built-in default. Those that the
    /// file lacks are left out, because the variable may be meant for another project.
    pub(crate) fn default_profiles(&self) -> Vec<String> {
        let is_known = |name: &String| name == "*" || self.profiles().contains(name.as_str());
        let known = |list: &str| names(list).into_iter().filter(is_known).collect::<Vec<_>>();
        let chosen = known(self.caller.get(PROFILES).unwrap_or_default());
        if chosen.is_empty() { known(embedded::DEFAULT_SYSTEM) } else { chosen }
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

    /// Returns the services in order of their dependencies.
    fn order<'a>(
        &self,
        chosen: &BTreeMap<&'a str, (&str, &'a Service)>,
        active: &BTreeSet<&str>,
    ) -> Result<Vec<&'a str>> {
        let mut order: Vec<&str> = Vec::with_capacity(chosen.len());
        let mut remaining: Vec<&str> = chosen.keys().copied().collect();
        for (name, (_, service)) in chosen {
            for (other, dependency) in &service.depends_on {
                if dependency.required && !active.contains(other.as_str()) {
                    let file = &self.file;
                    bail!("{file}: service {name} depends on {other}, which is not in its profile");
                }
            }
        }
        while !remaining.is_empty() {
            let waits = |name: &&str| {
                let mut others = chosen[name].1.depends_on.keys();
                others.any(|other| remaining.contains(&other.as_str()))
            };
            let (waiting, ready): (Vec<_>, Vec<_>) = remaining.iter().copied().partition(waits);
            if ready.is_empty() {
                let cycle = waiting.join(", ");
                bail!("{}: depends_on has a cycle: {cycle}", self.file);
            }
            order.extend(ready);
            remaining = waiting;
        }
        Ok(order)
    }

    fn unit(
        &self,
        name: &str,
        role: &str,
        selection: &Selection,
        order: &[&str],
        ports: Ports,
    ) -> Result<Unit> {
        let service = &self.services[name];
        let role = roles::find(role)?;
        let mounts = self.mounts(service);
        let mut environment = self.environment(name, service, &mounts, selection);
        crate::compose::security::remove_generated_tokens(&mut environment, &mounts);
        let variables = environment.clone().into_iter().collect();
        let address = role.check(&variables)?;
        let after = service.depends_on.iter().filter(|(other, _)| order.contains(&other.as_str()));
        let after = after.map(|(other, dependency)| (other.clone(), dependency.condition));
        let blank = service.environment.iter().filter(|(_, value)| value.is_empty());
        let mut joins = self.scalings().values().filter_map(|scaling| scaling.join.as_ref());
        Ok(Unit {
            service: name.to_owned(),
            role,
            has_joined: joins.any(|setting| environment.contains_key(setting)),
            environment,
            // If the current directory has been deleted, the supervisor chooses another.
            directory: absolute(&self.directory).unwrap_or_default(),
            copy_of: None,
            ports,
            notes: Vec::new(),
            address,
            other_addresses: (role.other_addresses)(&variables)?,
            after: after.collect(),
            restart: service.restart()?,
            stop_grace_period: service.stop_grace_period()?,
            health_service: service.health_service().to_owned(),
            health_interval: service.health_interval()?,
            health_retries: service.health_retries(),
            mounts: mounts.into_iter().map(|(_, path)| path).collect(),
            uses: service.uses.clone(),
            blank: blank.map(|(name, _)| name.clone()).collect(),
            user_settings: Vec::new(),
        })
    }

    /// Returns pairs of a path in the container and a path on this machine.
    fn mounts(&self, service: &Service) -> Vec<(String, MountedPath)> {
        let resolve = |source: &str| {
            let is_volume = !source.starts_with(['.', '/', '~']);
            let path = if is_volume {
                self.volumes.join(source)
            } else {
                self.directory.join(source.trim_start_matches("./"))
            };
            MountedPath { path: absolute(&path).unwrap_or(path), is_volume }
        };
        service.mounts().map(|(source, target)| (target.to_owned(), resolve(source))).collect()
    }

    /// Returns the complete environment of a child process.
    fn environment(
        &self,
        name: &str,
        service: &Service,
        mounts: &[(String, MountedPath)],
        selection: &Selection,
    ) -> BTreeMap<String, String> {
        let is_inherited = |variable: &&str| {
            let mut names = INHERITED_VARIABLES.iter().chain(shim::INHERITED);
            // Windows has `Path`.
            names.any(|name| name.eq_ignore_ascii_case(variable)) || variable.starts_with("OTEL_")
        };
        let mut environment: BTreeMap<String, String> = self
            .caller
            .iter()
            .filter(|(variable, value)| is_inherited(variable) && !value.is_empty())
            .map(|(variable, value)| (variable.to_owned(), value.to_owned()))
            .collect();
        let mounts = mounts.iter().map(|(target, mount)| (target.clone(), mount.path.clone()));
        let mounts: Vec<_> = mounts.collect();
        let hosts = self.hosts(selection);
        let services: BTreeSet<String> = self.services.keys().cloned().collect();
        for (variable, value) in service.environment.iter().filter(|(_, value)| !value.is_empty()) {
            let value = match selection.certs {
                Some(_) => &to_tls(value, &services),
                None => value,
            };
            let value = to_addresses(&to_source(value, &mounts), &hosts);
            environment.insert(variable.clone(), value);
        }
        if let Some(nodes) = environment.get_mut(CONSOLE_NODES) {
            // The supervisor tells the console where its services listen. Another user's cluster
            // may have the ports of the others.
            let is_service_on_loopback = |node: &String| {
                let (name, address) = node.split_once('=').unwrap_or_default();
                services.contains(name) && is_loopback(address)
            };
            let others = names(nodes).into_iter().filter(|node| !is_service_on_loopback(node));
            *nodes = others.collect::<Vec<_>>().join(",");
        }
        if selection.host.is_some() && service.network_of().is_some() {
            // Every machine's console shows this process, but only its own machine may break it.
            environment.insert("ENSEMBLE_SHARE_SPANS".to_owned(), "on".to_owned());
            environment.entry("ENSEMBLE_FAULTS".to_owned()).or_insert("local".to_owned());
        }
        // Unlike containers, child processes all have the same host name.
        environment.insert("ENSEMBLE_INSTANCE".to_owned(), name.to_owned());
        // Only a container has several networks.
        environment.remove("ENSEMBLE_ALL_INTERFACES");
        if let Some(certs) = &selection.certs {
            let directory = certs.join(name).display().to_string();
            environment.insert("ENSEMBLE_TLS_DIR".to_owned(), directory);
        }
        // The child stops when its standard input closes, so that it does not outlive its parent.
        environment.insert("ENSEMBLE_EXIT_WITH_PARENT".to_owned(), "on".to_owned());
        environment
    }

    /// Returns the address at which a child process reaches each service and each fixed address.
    fn hosts(&self, selection: &Selection) -> BTreeMap<String, String> {
        let mut hosts = BTreeMap::new();
        for (name, service) in &self.services {
            // With `--host`, the hosts are separate machines.
            let machine = service.addresses().next().filter(|_| selection.host.is_some());
            for host in service.addresses().chain([name]) {
                hosts.insert(host.clone(), machine.map_or(LOOPBACK, String::as_str).to_owned());
            }
        }
        hosts
    }
}

/// Returns the variable that holds a host's address.
pub(crate) fn host_variable(number: u32) -> String {
    format!("HOST_{number}")
}

/// Checks the variables such as `CONSOLE_PORT` that a service's settings refer to.
fn check_port_variables(service: &Service) -> Result<()> {
    for used in service.uses.iter().filter(|used| used.variable.ends_with("_PORT")) {
        ensure!(
            used.value.is_empty() || used.value.parse::<u16>().is_ok_and(|port| port > 0),
            "{} must be a port from 1 to 65535, but is '{}'",
            used.variable,
            used.value
        );
    }
    Ok(())
}

/// Returns those of the published ports that the settings of a service contain.
fn used_ports(service: &Service, published: &Ports) -> Ports {
    // The console names the ports of all systems, but gets them from its supervisor.
    let variables: Vec<_> = if service.environment.contains_key(CONSOLE_NODES) {
        service.published.iter().map(|port| &port.variable).collect()
    } else {
        service.uses.iter().map(|used| &used.variable).collect()
    };
    let port = |variable: &String| Some((variable.clone(), published.get(variable)?.clone()));
    variables.into_iter().filter_map(port).collect()
}

fn is_active(service: &Service, profiles: &[String]) -> bool {
    let is_selected = |profile: &String| profile == "*" || service.profiles.contains(profile);
    !service.is_removed && (service.profiles.is_empty() || profiles.iter().any(is_selected))
}

/// Splits a comma-separated list.
fn names(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests;
