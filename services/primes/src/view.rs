//! The state that the server reports to the console, the metrics and the checks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The maximum number of connections that a view lists. It counts all of them.
const CLIENTS_LIMIT: usize = 12;

/// Identifies a connection. Ids ascend from 1.
pub(crate) type ConnectionId = u64;

/// The state of a server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct View {
    /// The TCP port.
    port: u16,
    /// Threads that test large numbers.
    pub workers: usize,
    /// Connections since the start.
    accepted: u64,
    /// Open connections.
    connections: u64,
    /// Requests since the start that got a result.
    pub(crate) succeeded: u64,
    /// Lines since the start that were malformed, or that got no worker in time.
    pub(crate) rejected: u64,
    /// Large numbers that wait for a worker.
    waiting: u64,
    /// Large numbers that are being tested.
    pub testing: u64,
    /// Large numbers that were tested since the start.
    tested: u64,
    /// Some of the open connections, and how many responses each has received.
    clients: BTreeMap<ConnectionId, usize>,
    /// Those of `clients` that wait for a worker, in order.
    queue: Vec<ConnectionId>,
    /// The connection that each busy worker serves.
    pool: BTreeMap<usize, ConnectionId>,
}

impl View {
    pub(crate) fn new(port: u16, workers: usize) -> Self {
        Self { port, workers, ..Self::default() }
    }

    pub(crate) fn connect(&mut self) -> ConnectionId {
        self.accepted += 1;
        self.connections += 1;
        if self.clients.len() < CLIENTS_LIMIT {
            self.clients.insert(self.accepted, 0);
        }
        self.accepted
    }

    pub(crate) fn disconnect(&mut self, id: ConnectionId) {
        self.connections -= 1;
        self.clients.remove(&id);
    }

    pub(crate) fn count_responses(&mut self, id: ConnectionId, count: usize) {
        self.clients.entry(id).and_modify(|responses| *responses += count);
    }

    pub(crate) fn enqueue(&mut self, id: ConnectionId) {
        self.waiting += 1;
        if self.clients.contains_key(&id) {
            self.queue.push(id);
        }
    }

    pub(crate) fn dequeue(&mut self, id: ConnectionId) {
        self.waiting -= 1;
        self.queue.retain(|&waiting| waiting != id);
    }

    pub(crate) fn start_test(&mut self, id: ConnectionId) {
        self.testing += 1;
        let free = (0..self.workers).find(|worker| !self.pool.contains_key(worker));
        self.pool.extend(free.map(|worker| (worker, id)));
    }

    pub(crate) fn finish_test(&mut self, id: ConnectionId) {
        self.testing -= 1;
        self.tested += 1;
        self.succeeded += 1;
        self.pool.retain(|_, served| *served != id);
    }
}
