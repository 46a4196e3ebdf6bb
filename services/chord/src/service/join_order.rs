//! Admits a ring's first nodes in a fixed order, no matter which process starts first. Ids depend
//! on the order of registration, so a fixed order gives each node the same id in every run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::telemetry::Span;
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
    listed: Vec<Arc<str>>,
    deadline: Instant,
}

impl JoinOrder {
    pub(crate) fn new(addresses: &[Arc<str>], connector: &Connector) -> anyhow::Result<Self> {
        let mut previous = BTreeMap::new();
        for (first, second) in addresses.iter().zip(addresses.iter().skip(1)) {
            let client = NodeClient::new(connector.clone(), first, WAIT_TIMEOUT)?;
            previous.insert(second.clone(), client);
        }
        Ok(Self {
            previous: Mutex::new(previous),
            listed: addresses.to_vec(),
            deadline: Instant::now() + ORDER_TIMEOUT,
        })
    }

    /// Waits until the node before this one is ready, and returns false after [`WAIT_TIMEOUT`]. A
    /// node that restarts does not wait again, and one that is not listed comes last.
    pub(super) async fn wait_for_turn(&self, address: &str) -> bool {
        if !self.listed.iter().any(|listed| **listed == *address) {
            return locked(&self.previous).is_empty() || self.deadline <= Instant::now();
        }
        let Some(previous) = locked(&self.previous).get(address).cloned() else { return true };
        let ready = Span::unsampled().scope(async {
            while !previous.state().await.is_ok_and(|state| state.ready) {
                sleep(POLL_INTERVAL).await;
            }
        });
        if Instant::now() < self.deadline && timeout(WAIT_TIMEOUT, ready).await.is_err() {
            return false;
        }
        locked(&self.previous).remove(address);
        true
    }
}
