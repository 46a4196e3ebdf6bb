//! Watches the processes of the cluster. Host names are resolved repeatedly, so that the console
//! finds new processes without configuration.

mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::telemetry::Span;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::debug;

pub(crate) use self::watch::Report;
use crate::state::Update;

const RESOLVE_INTERVAL: Duration = Duration::from_secs(2);
/// Time until a name that cannot be resolved is tried again.
const RESOLVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The same after [`RESTART_WINDOW`]. Most such names belong to systems that do not run.
const LONG_RESOLVE_RETRY_INTERVAL: Duration = Duration::from_secs(8);
/// How soon a lost process is expected to restart.
const RESTART_WINDOW: Duration = Duration::from_secs(30);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most addresses of one name that are watched.
const ADDRESSES_LIMIT: usize = 256;
/// The capacity of the report channel: watchers wait when it is full.
const REPORTS_LIMIT: usize = 256;

/// One entry of `CONSOLE_NODES`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The service name. It identifies processes that cannot be observed.
    pub(crate) service: Arc<str>,
    /// `host:port`.
    pub(crate) address: Arc<str>,
}

pub(crate) fn watch(connector: &Connector, targets: &[Target]) -> mpsc::Receiver<Report> {
    let (reports, receiver) = mpsc::channel(REPORTS_LIMIT);
    for target in targets {
        tokio::spawn(watch_target(connector.clone(), target.clone(), reports.clone()));
    }
    receiver
}

/// Runs one watcher for each address of a target.
async fn watch_target(connector: Connector, target: Target, reports: mpsc::Sender<Report>) {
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
                let watcher = watch::Watcher::new(&connector, &target.service, address, &reports);
                // Connection attempts repeat forever and would fill the traces.
                tokio::spawn(Span::unsampled().scope(watcher.run()))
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
            debug!(name, %error, "cannot be resolved");
            return None;
        }
        Err(_) => return None,
    };
    // Prefers IPv4, because the IPv6 addresses often belong to the same processes.
    let of_family = |is_ipv4: bool| addresses.iter().filter(move |it| it.is_ipv4() == is_ipv4);
    let addresses =
        if of_family(true).next().is_some() { of_family(true) } else { of_family(false) };
    let addresses = addresses.take(ADDRESSES_LIMIT).map(|address| address.to_string().into());
    Some(addresses.collect())
}
