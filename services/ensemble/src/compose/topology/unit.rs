//! Turns a service into a child process, with its environment and its directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::absolute;

use anyhow::Result;
use chassis::client::channel::is_loopback;

use super::{CONSOLE_NODES, Selection, Topology, names};
use crate::compose::file::Service;
use crate::compose::plan::{MountedPath, Ports, Unit};
use crate::compose::roles;
use crate::compose::substitute::{LOOPBACK, to_addresses, to_source, to_tls};

/// What child processes inherit besides [`shim::INHERITED`], which a worker passes on to its tasks.
/// Telemetry on Windows takes `host.name` from `COMPUTERNAME`.
const INHERITED_VARIABLES: [&str; 4] = ["COMPUTERNAME", "HOME", "RUST_BACKTRACE", "TZ"];

impl Topology {
    pub(super) fn unit(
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
    pub(super) fn mounts(&self, service: &Service) -> Vec<(String, MountedPath)> {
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
