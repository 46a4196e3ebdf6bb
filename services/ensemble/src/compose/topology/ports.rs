//! Finds the ports that services publish and use.

use anyhow::{Result, ensure};
use chassis::client::channel::is_loopback;

use super::{CONSOLE_NODES, Selection, Topology};
use crate::compose::file::{PublishedPort, Service};
use crate::compose::plan::{Port, PortChoice, Ports};

impl Topology {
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
    pub(super) fn published_ports(&self, selection: &Selection) -> Ports {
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
}

/// Checks the variables such as `CONSOLE_PORT` that a service's settings refer to.
pub(super) fn check_port_variables(service: &Service) -> Result<()> {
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
pub(super) fn used_ports(service: &Service, published: &Ports) -> Ports {
    // The console names the ports of all systems, but gets them from its supervisor.
    let variables: Vec<_> = if service.environment.contains_key(CONSOLE_NODES) {
        service.published.iter().map(|port| &port.variable).collect()
    } else {
        service.uses.iter().map(|used| &used.variable).collect()
    };
    let port = |variable: &String| Some((variable.clone(), published.get(variable)?.clone()));
    variables.into_iter().filter_map(port).collect()
}
