//! Reports which peers this process can reach, and how quickly.
//!
//! A process that is dead or cut off can't report its own fault, and the requests that avoid it may
//! all succeed. Only its peers can name it. `docker/alerts.yaml` weighs what they say.

use std::collections::{BTreeMap, VecDeque};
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
/// A ping is late if it takes this much longer than the fastest of the recent ones. TCP hides a
/// lost packet, but usually waits 200 ms before it sends it again (Linux's minimum timeout).
const LATE_MARGIN: Duration = Duration::from_millis(150);
const RECENT_PINGS: usize = 8;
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
    /// The latest ones since the peer was last unreachable.
    round_trips: VecDeque<Duration>,
    pings: u64,
    late_pings: u64,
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

    /// `instance` is this process's name.
    pub(super) fn export(&self, meter: &Meter, instance: &str) {
        let export = |name, description, value: fn(&State) -> Option<f64>| {
            let peers = self.clone();
            let me = instance.to_owned();
            observe(meter, name, description, move |instrument| {
                for (peer, status) in &*peers.current() {
                    let Some(value) = value(&status.state()) else { continue };
                    // Both ends give their link the same name, so that it raises only one alert.
                    let link = format!("{} and {}", peer.min(&me), peer.max(&me));
                    let labels = [KeyValue::new("peer", peer.clone()), KeyValue::new("link", link)];
                    instrument.observe(value, &labels);
                }
            });
        };
        export(names::PEER_REACHABLE, "1 if this process can reach the peer, else 0.", |state| {
            state.is_reachable.map(f64::from)
        });
        export(names::PEER_ROUND_TRIP, "The latest round trip to a reachable peer.", |state| {
            state.round_trips.back().map(Duration::as_secs_f64)
        });
        export(names::PEER_PINGS, "Round trips that were measured.", |state| {
            (0 < state.pings).then_some(state.pings as f64)
        });
        export(names::PEER_LATE_PINGS, "Round trips that were 150 ms late.", |state| {
            (0 < state.pings).then_some(state.late_pings as f64)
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
            state.round_trips.clear();
        }
    }

    /// Records that the peer has responded after this time.
    pub fn record_round_trip(&self, round_trip: Duration) {
        self.set_reachable(true);
        let mut state = self.state();
        let is_late = state.round_trips.iter().any(|earlier| *earlier + LATE_MARGIN < round_trip);
        state.pings += 1;
        state.late_pings += u64::from(is_late);
        if state.round_trips.len() == RECENT_PINGS {
            state.round_trips.pop_front();
        }
        state.round_trips.push_back(round_trip);
    }

    /// Gives up on a peer that has vanished without leaving. It is reported as unreachable for five
    /// more minutes, unless it returns.
    pub fn lose(self) {
        self.set_reachable(false);
        self.state().lost_at = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the late pings among round trips in milliseconds. Zero stands for an outage.
    fn late_pings(round_trips: &[u64]) -> u64 {
        let status = PeerStatus::default();
        for round_trip in round_trips {
            match round_trip {
                0 => status.set_reachable(false),
                _ => status.record_round_trip(Duration::from_millis(*round_trip)),
            }
        }
        status.state().late_pings
    }

    #[test]
    fn retransmitted_pings_are_late_but_a_long_link_or_a_recovery_is_not() {
        assert_eq!(late_pings(&[1, 205, 1, 620, 205, 1]), 3);
        assert_eq!(late_pings(&[200, 240, 190, 210]), 0);
        assert_eq!(late_pings(&[1, 0, 4_000, 3_500, 3_000, 1]), 0);
        assert_eq!(late_pings(&[&[1][..], &[200; 100]].concat()), RECENT_PINGS as u64);
    }
}
