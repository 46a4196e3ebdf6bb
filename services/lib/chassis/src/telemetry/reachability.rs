//! Reports which peers this process can reach, and how quickly.
//!
//! A process that is dead or cut off can't report its own fault, and the requests that avoid it may
//! all succeed. Only its peers can name it. `docker/alerts.yaml` weighs what they say.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use super::{names, observe};

const PEERS_LIMIT: usize = 1024;
/// The longest name, in bytes. Peers choose their own.
pub(crate) const NAME_LIMIT: usize = 128;
/// How long a peer that has vanished is still reported.
pub(crate) const LOST_PERIOD: Duration = Duration::from_secs(300);
const INSTANCE_KEY: &str = "ensemble-instance";

/// Tells the other side of a call this process's `service.instance.id`, if a header can hold it.
pub fn write_instance(metadata: &mut MetadataMap, instance: &str) {
    if let Ok(value) = instance.parse() {
        metadata.insert(INSTANCE_KEY, value);
    }
}

/// Returns what the other side has passed to [`write_instance`], unless it is too long.
pub fn read_instance(metadata: &MetadataMap) -> Option<String> {
    let instance = metadata.get(INSTANCE_KEY)?.to_str().ok()?;
    (1..=NAME_LIMIT).contains(&instance.len()).then(|| instance.to_owned())
}

/// The status of all peers, by name. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Reachability(Arc<Mutex<BTreeMap<String, PeerStatus>>>);

/// The status of one peer. It is reported from its first update until its last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct PeerStatus(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_reachable: Option<bool>,
    round_trip: Option<Duration>,
    lost_at: Option<Instant>,
}

impl Reachability {
    /// Returns the status of a peer. `name` should be its `service.instance.id`, so that all
    /// processes agree on it, and otherwise its address.
    pub fn peer(&self, name: &str) -> PeerStatus {
        let name = &name[..name.floor_char_boundary(NAME_LIMIT)];
        let mut peers = self.current();
        if PEERS_LIMIT <= peers.len() && !peers.contains_key(name) {
            return PeerStatus::default();
        }
        let status = peers.entry(name.to_owned()).or_default().clone();
        status.state().lost_at = None;
        status
    }

    /// Returns the peers that are in use or were recently lost.
    fn current(&self) -> MutexGuard<'_, BTreeMap<String, PeerStatus>> {
        let mut peers = self.0.lock().expect("not poisoned");
        peers.retain(|_, status| {
            let is_recent = |at: Instant| at.elapsed() < LOST_PERIOD;
            1 < Arc::strong_count(&status.0) || status.state().lost_at.is_some_and(is_recent)
        });
        peers
    }

    pub(super) fn export(&self, meter: &Meter) {
        let gauge = |name, description, value: fn(&State) -> Option<f64>| {
            let peers = self.clone();
            observe(meter, name, description, move |gauge| {
                for (peer, status) in &*peers.current() {
                    if let Some(value) = value(&status.state()) {
                        gauge.observe(value, &[KeyValue::new("peer", peer.clone())]);
                    }
                }
            });
        };
        gauge(names::PEER_REACHABLE, "1 if this process can reach the peer, else 0.", |state| {
            state.is_reachable.map(f64::from)
        });
        gauge(names::PEER_ROUND_TRIP, "The latest round trip to a reachable peer.", |state| {
            state.round_trip.map(|time| time.as_secs_f64())
        });
    }
}

impl PeerStatus {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    /// Records whether the peer responds.
    pub fn set_reachable(&self, is_reachable: bool) {
        let mut state = self.state();
        state.is_reachable = Some(is_reachable);
        if is_reachable {
            state.lost_at = None;
        } else {
            state.round_trip = None;
        }
    }

    /// Records that the peer has responded after this time.
    pub fn record_round_trip(&self, round_trip: Duration) {
        self.set_reachable(true);
        self.state().round_trip = Some(round_trip);
    }

    /// Gives up on a peer that has vanished without leaving. It is reported as unreachable for five
    /// more minutes, unless it returns.
    pub fn lose(self) {
        self.set_reachable(false);
        self.state().lost_at = Some(Instant::now());
    }
}
