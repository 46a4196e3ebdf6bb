//! Watches the cluster's processes. The console discovers them in three ways:
//!
//! - `CONSOLE_NODES` lists them. Host names are resolved repeatedly, so new pods are found.
//! - The `ensemble up` supervisor lists its services.
//! - A node reports a link to a peer that is in neither list, such as one started by hand.

mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chassis::Chassis;
use chassis::client::channel::Connector;
use chassis::telemetry::{Reachability, Span};
use tokio::sync::mpsc;
use tokio::sync::watch::Sender;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::debug;

pub(crate) use self::watch::Report;
use self::watch::Watcher;
use crate::state::{Target, Update};
use crate::supervisor::{Process, Service};

const RESOLVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait before retrying a name that can't be resolved.
const RESOLVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The retry interval after [`RESTART_WINDOW`]. Most such names belong to stopped systems.
const LONG_RESOLVE_RETRY_INTERVAL: Duration = Duration::from_secs(8);
/// How soon a lost process is expected to restart.
const RESTART_WINDOW: Duration = Duration::from_secs(30);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of addresses to watch for one name.
const ADDRESSES_LIMIT: usize = 256;
/// The capacity of the report channel: watchers wait when it is full.
const REPORTS_LIMIT: usize = 256;

/// The watchers of all processes.
pub(crate) struct Fleet {
    connector: Connector,
    reachability: Reachability,
    reports: mpsc::Sender<Report>,
    /// The addresses in `CONSOLE_NODES`.
    configured: BTreeSet<Arc<str>>,
    /// The watchers of the supervisor's services, by address.
    supervised: BTreeMap<Arc<str>, (JoinHandle<()>, Sender<Process>)>,
    /// The watchers of the peers that nodes have reported, by address.
    discovered: BTreeMap<Arc<str>, JoinHandle<()>>,
}

impl Fleet {
    /// Starts to watch the entries of `CONSOLE_NODES`. Returns the reports of all watchers.
    pub(crate) fn new(chassis: &Chassis, targets: &[Target]) -> (Self, mpsc::Receiver<Report>) {
        let (reports, receiver) = mpsc::channel(REPORTS_LIMIT);
        let connector = &chassis.connector;
        let reachability = chassis.telemetry.reachability();
        for target in targets {
            tokio::spawn(watch_target(
                connector.clone(),
                reachability.clone(),
                target.clone(),
                reports.clone(),
            ));
        }
        let fleet = Self {
            connector: connector.clone(),
            reachability,
            reports,
            configured: targets.iter().map(|target| target.address.clone()).collect(),
            supervised: BTreeMap::new(),
            discovered: BTreeMap::new(),
        };
        (fleet, receiver)
    }

    /// Watches exactly these supervised services. We stop watching a removed service's port,
    /// because another user's cluster may take it.
    pub(crate) fn follow(&mut self, services: &[Service]) {
        let address_of = |service: &Service| Arc::<str>::from(service.address.to_string());
        let addresses: BTreeSet<_> = services.iter().map(address_of).collect();
        let gone = self.supervised.extract_if(.., |address, _| !addresses.contains(address));
        for (address, (watcher, _)) in gone {
            watcher.abort();
            let reports = self.reports.clone();
            let report = Report { address, update: Update::Removed };
            tokio::spawn(async move { reports.send(report).await });
        }
        for service in services {
            let address = address_of(service);
            if let Some((_, process)) = self.supervised.get(&address) {
                process.send_replace(service.process);
                continue;
            }
            if self.configured.contains(&address) {
                continue;
            }
            self.discovered.remove(&address).inspect(JoinHandle::abort);
            let target = Target { service: service.name.as_str().into(), address };
            let process = Sender::new(service.process);
            let watcher = self.watcher(&target, services.len()).supervised(process.subscribe());
            let watcher = spawn(watcher.run(self.reachability.clone()));
            self.supervised.insert(target.address, (watcher, process));
        }
    }

    /// Whether [`Self::discover`] would watch a peer at this address.
    pub(crate) fn lacks(&self, address: &str) -> bool {
        let is_watched = self.supervised.contains_key(address)
            || self.configured.contains(address)
            || self.discovered.get(address).is_some_and(|watcher| !watcher.is_finished());
        // A process in a container has a host name, and is watched at one of its IP addresses.
        !is_watched && (address.parse::<SocketAddr>().is_ok() || address.starts_with("localhost:"))
    }

    /// Watches a peer of a node for one connection. After that, only a new report proves that the
    /// process at its address still belongs to this cluster.
    pub(crate) fn discover(&mut self, target: Target) {
        self.discovered.retain(|_, watcher| !watcher.is_finished());
        if self.lacks(&target.address) && self.discovered.len() < ADDRESSES_LIMIT {
            let watcher = self.watcher(&target, self.supervised.len() + self.discovered.len());
            self.discovered.insert(target.address, spawn(watcher.run_once()));
        }
    }

    fn watcher(&self, Target { service, address }: &Target, processes: usize) -> Watcher {
        Watcher::new(&self.connector, service, address.clone(), &self.reports).among(processes)
    }
}

/// Runs a watcher untraced, because its endless connection attempts would flood the traces.
fn spawn(watcher: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(Span::unsampled().scope(watcher))
}

/// Runs one watcher for each address of a target.
async fn watch_target(
    connector: Connector,
    reachability: Reachability,
    target: Target,
    reports: mpsc::Sender<Report>,
) {
    let mut watchers = BTreeMap::<Arc<str>, JoinHandle<()>>::new();
    let host = target.address.rsplit_once(':').map_or("", |(host, _)| host);
    let is_name = target.address.parse::<SocketAddr>().is_err();
    let mut expected_until = Instant::now() + RESTART_WINDOW;
    loop {
        // If the name cannot be resolved, the current watchers continue.
        let Some(addresses) = resolve(&target.address).await else {
            let is_expected = Instant::now() < expected_until;
            let interval =
                if is_expected { RESOLVE_RETRY_INTERVAL } else { LONG_RESOLVE_RETRY_INTERVAL };
            tokio::time::sleep(interval).await;
            continue;
        };
        expected_until = Instant::now() + RESTART_WINDOW;
        let gone = watchers.extract_if(.., |address, _| !addresses.contains(address));
        for (address, watcher) in gone.collect::<Vec<_>>() {
            watcher.abort();
            connector.forget(&address);
            // An error means that the console is shutting down.
            let _ = reports.send(Report { address, update: Update::Removed }).await;
        }
        for address in addresses {
            watchers.entry(address.clone()).or_insert_with(|| {
                if is_name {
                    connector.expect_host_name(&address, host);
                }
                let watcher = Watcher::new(&connector, &target.service, address, &reports);
                spawn(watcher.run(reachability.clone()))
            });
        }
        if !is_name {
            return;
        }
        tokio::time::sleep(RESOLVE_INTERVAL).await;
    }
}

async fn resolve(name: &str) -> Option<BTreeSet<Arc<str>>> {
    let lookup = tokio::net::lookup_host(name);
    let addresses = match tokio::time::timeout(RESOLVE_TIMEOUT, lookup).await {
        Ok(Ok(addresses)) => addresses.collect::<BTreeSet<_>>(),
        Ok(Err(error)) => {
            debug!(name, %error, "cannot resolve a host name");
            return None;
        }
        Err(_) => return None,
    };
    // Prefers IPv4, because the IPv6 addresses often belong to the same processes.
    let of_family = |is_ipv4: bool| addresses.iter().filter(move |ip| ip.is_ipv4() == is_ipv4);
    let addresses =
        if of_family(true).next().is_some() { of_family(true) } else { of_family(false) };
    let addresses = addresses.take(ADDRESSES_LIMIT).map(|address| address.to_string().into());
    Some(addresses.collect())
}
