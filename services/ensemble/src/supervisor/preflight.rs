//! Checks addresses, files and certificates before a topology starts, so that errors can suggest a
//! fix.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs as _, UdpSocket};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use chassis::platform::{PortOwner, RESERVED_PORTS, add_address_command, has_listener};
use tokio::time::{Instant, sleep};

use crate::compose::plan::{MountedPath, Plan, Unit};
use crate::compose::sizes::Scaling;
use crate::compose::topology::Topology;
use crate::supervisor::directory::{StateDirectory, has_files};
use crate::supervisor::state::ServiceState;
use crate::terminal::notify;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Longer because each poll reads large tables in `/proc`.
const CONNECTION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a closed connection may occupy a port: Linux assigns our ports to outgoing connections
/// too, and reserves them for a minute after they close (`TIME_WAIT`, RFC 9293 3.6.1).
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(65);
/// How long the services of a killed supervisor may take to stop.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(12);

/// Waits for the services of a supervisor that was killed. While they stop, they still have their
/// ports and their data.
pub(crate) async fn wait_for_orphans(directory: &StateDirectory) {
    // A leftover state means that the last supervisor was killed.
    let Ok(Some(last)) = directory.read() else { return };
    let started = Instant::now();
    // After a restart of the machine, another cluster may have claimed the port.
    let is_orphaned = |service: &ServiceState| {
        service.pid.is_some()
            && UdpSocket::bind(service.address).is_ok()
            && TcpListener::bind(service.address)
                .is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    while last.services.iter().any(is_orphaned) && started.elapsed() < ORPHAN_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails if the `starting` services would form a second, empty cluster beside a system's data.
///
/// Nodes without data learn that the system is not new only from a running node that has data.
pub(crate) fn check_members(
    scalings: &BTreeMap<String, Scaling>,
    directory: &StateDirectory,
    present: &[ServiceState],
    starting: &[String],
) -> Result<()> {
    let will_run = |name: &String| {
        let runs = |service: &ServiceState| service.service == *name && service.state.runs();
        starting.contains(name) || present.iter().any(runs)
    };
    for (system, scaling) in scalings {
        if !scaling.stores_members() || scaling.count(starting) == 0 {
            continue;
        }
        // A system that has never started has no data either.
        let Some(size) = directory.size(system)? else { continue };
        let is_among =
            |count, name: &String| scaling.number_of(name).is_some_and(|number| number <= count);
        let mut with_data = directory.volumes_of(scaling);
        with_data.retain(|(name, path)| is_among(size.nodes, name) && has_files(path));
        // With a join setting, only the initial members form a cluster, and they ask each other.
        let is_initial = |name: &String| is_among(size.initial, name);
        let initial_members_start_empty =
            starting.iter().any(is_initial) && !with_data.iter().any(|(name, _)| is_initial(name));
        if scaling.join.is_some() && !initial_members_start_empty {
            continue;
        }
        if !with_data.iter().any(|(name, _)| will_run(name))
            && let Some((name, _)) = with_data.iter().min()
        {
            bail!(
                "the starting nodes of {system} have no data, and could form a second, empty \
                 cluster without {name}; start all nodes with `ensemble up {system}`, or \
                 delete the remaining data with `ensemble down {system} --volumes`"
            );
        }
    }
    Ok(())
}

/// Checks all requirements of the plan. Waits a minute for the ports of closed connections.
pub(crate) async fn check(plan: &Plan, certs: Option<&Path>) -> Result<()> {
    let mut owners: BTreeMap<SocketAddr, &str> = BTreeMap::new();
    for unit in &plan.units {
        let service = &unit.service;
        for address in unit.addresses() {
            if let Some(other) = owners.insert(address, service) {
                let remedy = remedy(unit, address);
                bail!("services {other} and {service} have the same address {address}{remedy}");
            }
        }
        for path in &unit.mounts {
            prepare_mount(path).with_context(|| format!("service {service}"))?;
        }
        if let Some(certs) = certs {
            chassis::Tls::read(&certs.join(service))
                .with_context(|| format!("service {service}"))?;
        }
    }
    let started = Instant::now();
    for unit in &plan.units {
        for address in unit.tcp_addresses() {
            wait_until_free(unit, address, started)
                .await
                .with_context(|| format!("service {}", unit.service))?;
        }
    }
    Ok(())
}

async fn wait_until_free(unit: &Unit, address: SocketAddr, started: Instant) -> Result<()> {
    let port = address.port();
    let mut reported = false;
    loop {
        let bound = TcpListener::bind(address).map(drop);
        let owner = match bound {
            Ok(()) if has_listener(address) => PortOwner::Listener(None),
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::AddrInUse => PortOwner::of(port),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                bail!("cannot listen on {address}: {RESERVED_PORTS}{}", remedy(unit, address));
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot listen on {address}"));
            }
        };
        if owner != PortOwner::Connection || started.elapsed() >= CONNECTION_TIMEOUT {
            bail!("port {port} is in use{owner}{}", remedy(unit, address));
        }
        if !reported {
            let longest = CONNECTION_TIMEOUT.as_secs();
            notify!("waiting up to {longest} s for port {port}: it is in use{owner}");
            reported = true;
        }
        sleep(CONNECTION_POLL_INTERVAL).await;
    }
}

/// Creates the directory of a volume, or checks that a mounted file exists.
fn prepare_mount(MountedPath { path, is_volume }: &MountedPath) -> Result<()> {
    let shown = path.display();
    if *is_volume {
        return chassis::trust::create_directory(path, 0o700)
            .with_context(|| format!("cannot create the volume {shown}"));
    }
    ensure!(path.exists(), "its volume {shown} does not exist");
    Ok(())
}

/// Returns a hint with the variable that changes this port.
fn remedy(unit: &Unit, address: SocketAddr) -> String {
    let port = address.port().to_string();
    let variable = unit.uses.iter().find(|used| used.value == port);
    variable.map_or_else(String::new, |used| format!("; set {} to another port", used.variable))
}

/// Checks that the hosts can reach each other, and that host `own` is this machine.
pub(crate) fn hosts(own: u32, topology: &Topology) -> Result<()> {
    let mut hosts = Vec::new();
    for number in topology.host_numbers().into_iter().filter_map(|number| number.parse().ok()) {
        let address = topology.host_address(number)?;
        hosts.push((number, address, resolve_host(number, address)?));
    }
    let has_network = hosts.iter().any(|(.., ip)| !ip.is_loopback());
    for (number, address, ip) in hosts {
        ensure!(
            !(has_network && ip.is_loopback()),
            "host {number}: {address} means the loopback address {ip} here, which other machines \
             cannot reach; pass the hosts' IP addresses with --addresses on every machine, or \
             correct the name in /etc/hosts"
        );
    }
    host(own, topology.host_address(own)?)
}

/// Returns the IP address of a host, which is given as a name or as an address.
pub(crate) fn resolve_host(number: u32, address: &str) -> Result<IpAddr> {
    let found = format!("{address}:0").to_socket_addrs().ok().and_then(|mut found| found.next());
    let found = found.with_context(|| {
        format!("host {number}: cannot resolve `{address}`; pass IP addresses with --addresses")
    })?;
    ensure!(
        !found.ip().is_unspecified(),
        "other machines cannot connect to {address}; pass host {number}'s own address"
    );
    Ok(found.ip())
}

/// Checks that the address of a host belongs to this machine.
fn host(number: u32, address: &str) -> Result<()> {
    let ip = resolve_host(number, address)?;
    match UdpSocket::bind((ip, 0)) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => bail!(
            "host {number} has the address {address}, which does not belong to this machine; \
             check --host, and pass the addresses of all hosts with --addresses, in the same order \
             on every machine. If no other machine has this address, add it with `{}`",
            add_address_command(&ip.to_string())
        ),
        Err(error) => Err(error).with_context(|| format!("host {number}: address {address}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_host_address_is_rejected_with_the_option() {
        host(1, "127.0.0.1").expect("loopback is here");
        let error = host(2, "192.0.2.1").expect_err("an address of another machine").to_string();
        assert!(error.contains("the addresses of all hosts with --addresses"), "{error}");
        let error = host(2, "no name").expect_err("no address");
        assert!(error.to_string().contains("cannot resolve `no name`"), "{error}");
    }
}
