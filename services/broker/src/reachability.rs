//! Reports which workers the broker can reach. This never affects where a request goes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use chassis::telemetry::{PeerStatus, Reachability};

use crate::queue::PeerId;

/// How long a worker that has vanished is reported as unreachable.
const FORGET_AFTER: Duration = Duration::from_secs(300);
/// The maximum number of workers that are reported.
const WORKERS_LIMIT: usize = 1024;

/// The workers by name. A worker's new connection replaces its old one, which may still look open.
#[derive(Debug)]
pub(crate) struct KnownWorkers {
    reachability: Reachability,
    workers: BTreeMap<String, KnownWorker>,
}

#[derive(Debug)]
struct KnownWorker {
    peer: PeerId,
    service: Bytes,
    status: PeerStatus,
    last_connected: Duration,
}

impl KnownWorkers {
    pub(crate) fn new(reachability: Reachability) -> Self {
        Self { reachability, workers: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, now: Duration, name: &str, peer: PeerId, service: &[u8]) {
        if self.workers.len() < WORKERS_LIMIT || self.workers.contains_key(name) {
            let service = Bytes::copy_from_slice(service);
            let status = self.reachability.peer(name);
            let worker = KnownWorker { peer, service, status, last_connected: now };
            self.workers.insert(name.to_owned(), worker);
        }
    }

    /// Stops reporting a worker that is not expected back.
    pub(crate) fn forget(&mut self, peer: PeerId) {
        self.workers.retain(|_, worker| worker.peer != peer);
    }

    /// Updates the metric. `responds` returns `None` for a connection that is closed.
    pub(crate) fn update(&mut self, now: Duration, responds: impl Fn(PeerId) -> Option<bool>) {
        self.workers.retain(|_, worker| {
            let responds = responds(worker.peer);
            worker.status.set_reachable(responds == Some(true));
            if responds.is_some() {
                worker.last_connected = now;
            }
            now < worker.last_connected + FORGET_AFTER
        });
    }

    /// Returns the names of a service's workers, including the unreachable ones.
    pub(crate) fn names(&self, service: &[u8]) -> impl Iterator<Item = &str> {
        let workers = self.workers.iter().filter(move |(_, worker)| worker.service == service);
        workers.map(|(name, _)| name.as_str())
    }
}
