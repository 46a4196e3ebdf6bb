//! Admits a ring's first nodes in a fixed order, no matter which process starts first. Ids depend
//! on the order of registration, so a fixed order gives each node the same id in every run.
//!
//! The first node creates the ring. If both it and the registry have lost their disks, that would
//! be a second, empty ring. So it waits until the others have had time to report their data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::health;
use chassis::telemetry::Span;
use proto::ensemble::chord::v1::node_service_server::SERVICE_NAME;
use tokio::time::{Instant, sleep, timeout};

use super::locked;
use crate::client::NodeClient;

/// Time after which the order no longer applies, so that a missing node does not block the others.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one request may wait. This must be shorter than the node's request timeout.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The error reason that tells a node to try registering again.
pub(super) const OUT_OF_TURN: &str = "OUT_OF_TURN";

pub(crate) struct JoinOrder {
    /// For each address that has not had its turn, the node before it.
    previous: Mutex<BTreeMap<Arc<str>, NodeClient>>,
    connector: Connector,
    listed: Vec<Arc<str>>,
    deadline: Instant,
    /// The listed nodes that have not called yet.
    unheard: Mutex<BTreeSet<Arc<str>>>,
    /// How long the first node waits for them, and when it began to.
    gathering_timeout: Duration,
    first_call: OnceLock<Instant>,
}

impl JoinOrder {
    pub(crate) fn new(
        addresses: &[Arc<str>],
        gathering_timeout: Duration,
        connector: &Connector,
    ) -> anyhow::Result<Self> {
        let mut previous = BTreeMap::new();
        for (first, second) in addresses.iter().zip(addresses.iter().skip(1)) {
            // With a short deadline, the node would count a call that we abandon as a timeout.
            let client = NodeClient::new(connector.clone(), first, ORDER_TIMEOUT)?;
            previous.insert(second.clone(), client);
        }
        Ok(Self {
            previous: Mutex::new(previous),
            connector: connector.clone(),
            listed: addresses.to_vec(),
            deadline: Instant::now() + ORDER_TIMEOUT,
            unheard: Mutex::new(addresses.iter().cloned().collect()),
            gathering_timeout,
            first_call: OnceLock::new(),
        })
    }

    /// Records that a node has told the registry whether it has data.
    pub(super) fn note_call(&self, address: &str) {
        locked(&self.unheard).remove(address);
    }

    /// Waits until the node before this one is ready, and returns false after [`WAIT_TIMEOUT`]. A
    /// node that restarts does not wait again, and one that is not listed comes last.
    pub(super) async fn wait_for_turn(&self, address: &str) -> bool {
        if !self.listed.iter().any(|listed| **listed == *address) {
            return locked(&self.previous).is_empty() || self.deadline <= Instant::now();
        }
        if *self.listed[0] == *address {
            return timeout(WAIT_TIMEOUT, self.until_others_have_called()).await.is_ok();
        }
        let Some(previous) = locked(&self.previous).get(address).cloned() else { return true };
        let ready = Span::unsampled().scope(async {
            while !self.is_ready(&previous).await {
                sleep(POLL_INTERVAL).await;
            }
        });
        if Instant::now() < self.deadline && timeout(WAIT_TIMEOUT, ready).await.is_err() {
            return false;
        }
        locked(&self.previous).remove(address);
        true
    }

    async fn is_ready(&self, node: &NodeClient) -> bool {
        // A node that is waiting for its own turn has no node service yet, and would count a call
        // to it as an error. A health check tells us whether the service exists.
        health::report_through(&self.connector, node.address(), SERVICE_NAME, ORDER_TIMEOUT)
            .await
            .is_ok()
            && node.state().await.is_ok_and(|state| state.ready)
    }

    async fn until_others_have_called(&self) {
        let since = *self.first_call.get_or_init(Instant::now);
        while !locked(&self.unheard).is_empty() && since.elapsed() < self.gathering_timeout {
            sleep(POLL_INTERVAL).await;
        }
    }
}
