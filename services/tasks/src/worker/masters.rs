//! Takes turns among a worker's masters, and reports which of them it can reach.

use std::collections::BTreeMap;

use chassis::telemetry::{PeerStatus, Reachability};

/// The masters, one of which the worker is using or trying.
pub(super) struct Masters {
    addresses: Vec<String>,
    /// Each master's instance id, or its address until it has sent one.
    names: Vec<String>,
    current: usize,
    reachability: Reachability,
    reported: BTreeMap<usize, PeerStatus>,
}

impl Masters {
    pub(super) fn new(addresses: Vec<String>, reachability: Reachability) -> Self {
        let names = addresses.clone();
        Self { addresses, names, current: 0, reachability, reported: BTreeMap::new() }
    }

    /// The current master's `host:port`.
    pub(super) fn address(&self) -> &str {
        &self.addresses[self.current]
    }

    /// The current master's status.
    pub(super) fn status(&mut self) -> &PeerStatus {
        let name = &self.names[self.current];
        self.reported.entry(self.current).or_insert_with(|| self.reachability.peer(name))
    }

    /// Reports only the current master, because the worker won't notice when the others recover.
    pub(super) fn on_connected(&mut self, instance: Option<String>) {
        self.names[self.current] = instance.unwrap_or_else(|| self.address().to_owned());
        self.reported.clear();
        self.status().set_reachable(true);
    }

    /// Reports the current master as unreachable, and moves on to the next one.
    pub(super) fn fail_over(&mut self) {
        self.status().set_reachable(false);
        self.current = (self.current + 1) % self.addresses.len();
    }
}
