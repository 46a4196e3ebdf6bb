//! Clients in a closed loop: each sends its next request as soon as it has the last response.

use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use testing::bench::load::Tally;
use tokio::task::JoinSet;

use super::connection::{Connection, Operation};

/// The number of keys, so large that two clients seldom use the same one.
pub(super) const KEYS: u64 = 10_000;
/// The number of clients that write the keys before anything is measured.
const FILL_CLIENTS: usize = 64;
const FILL_DEADLINE: Duration = Duration::from_secs(300);

/// The connections that all clients of a cluster share.
#[derive(Debug)]
pub(super) struct Clients(pub(super) Vec<Connection>);

impl Clients {
    /// Sends requests for random keys for this long. Later responses do not count.
    pub(super) async fn run(
        &self,
        operation: Operation,
        clients: usize,
        duration: Duration,
    ) -> anyhow::Result<Tally> {
        let end = Instant::now() + duration;
        let mut running = JoinSet::new();
        for client in 0..clients {
            // The same keys in every run.
            let mut random = StdRng::seed_from_u64(client as u64);
            let keys = std::iter::repeat_with(move || random.random_range(0..KEYS));
            running.spawn(send(self.0.clone(), client, operation, keys, Some(end)));
        }
        Tally::collect(running, duration).await
    }

    /// Puts this many keys, each once.
    pub(super) async fn fill(&self, keys: u64) -> anyhow::Result<()> {
        let mut running = JoinSet::new();
        for client in 0..FILL_CLIENTS {
            let keys = (client as u64..keys).step_by(FILL_CLIENTS);
            running.spawn(send(self.0.clone(), client, Operation::Put, keys, None));
        }
        let tally = Tally::collect(running, FILL_DEADLINE).await?;
        let reason = tally.failure.unwrap_or_default();
        ensure!(tally.failed == 0, "{} of {keys} puts failed: {reason}", tally.failed);
        Ok(())
    }
}

/// The key of a number: 16 bytes.
pub(super) fn key(number: u64) -> Bytes {
    format!("key-{number:012}").into()
}

/// Runs one client, which uses its connections in turn.
async fn send(
    mut connections: Vec<Connection>,
    client: usize,
    operation: Operation,
    keys: impl Iterator<Item = u64>,
    end: Option<Instant>,
) -> Tally {
    let mut tally = Tally::default();
    let count = connections.len();
    for (turn, number) in keys.enumerate() {
        let sent = Instant::now();
        let outcome = connections[(client + turn) % count].request(operation, key(number)).await;
        let received = Instant::now();
        if end.is_some_and(|end| received >= end) {
            break;
        }
        match outcome {
            Ok(()) => tally.record(received - sent),
            Err(status) => tally.fail(status).await,
        }
    }
    tally
}
