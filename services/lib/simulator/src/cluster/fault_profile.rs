//! Configures how unreliable the network, the clocks and the disks are.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;

/// The behavior of the network, the clocks and the disks. A test changes some fields:
/// `FaultProfile { loss: 0.3, ..FaultProfile::reliable() }`.
#[derive(Clone, Debug, PartialEq)]
pub struct FaultProfile {
    /// Latency of most messages. Different latencies reorder messages.
    pub latency: RangeInclusive<Duration>,
    /// Whether each link keeps its messages in order. A fast message then waits for slower ones.
    pub is_fifo: bool,
    /// Probability, 0 to 1, of a latency spike.
    pub spike_probability: f64,
    /// The maximum latency. Spikes are between the end of `latency` and this.
    pub max_latency: Duration,
    /// Probability, 0 to 1, that a message is lost.
    pub loss: f64,
    /// Probability, 0 to 1, that a message is duplicated. Both copies have their own latency.
    pub duplication: f64,
    /// Probability, 0 to 1, that a node is notified about an unreachable peer: when the peer
    /// crashes, when the link is partitioned, and when a message is dropped for one of these
    /// reasons. The hint arrives after the usual latency.
    pub hint: f64,
    /// Probability, 0 to 1, that a node gets a wrong hint each time it measures its links, and that
    /// it isn't told of a pause.
    pub false_hint: f64,
    /// The bits per second that each direction of a link carries, or 0 for no limit.
    pub bandwidth: u64,
    /// Maximum drift of a node's clock, in parts per million. Each start of a node selects a random
    /// speed.
    pub drift_ppm: u32,
    /// Duration of most syncs. If it is zero, records are durable immediately.
    pub sync: RangeInclusive<Duration>,
    /// Probability, 0 to 1, of a disk stall.
    pub stall_probability: f64,
    /// The maximum duration of a sync. Stalls take between the end of `sync` and this.
    pub max_sync: Duration,
}

impl FaultProfile {
    /// No faults: messages take 1 ms, clocks do not drift and disks need no time.
    pub fn reliable() -> Self {
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(1),
            is_fifo: false,
            spike_probability: 0.0,
            max_latency: Duration::from_millis(1),
            loss: 0.0,
            duplication: 0.0,
            hint: 0.0,
            false_hint: 0.0,
            bandwidth: 0,
            drift_ppm: 0,
            sync: Duration::ZERO..=Duration::ZERO,
            stall_probability: 0.0,
            max_sync: Duration::ZERO,
        }
    }

    pub(super) fn draw_latency(&self, random: &mut StdRng) -> Duration {
        draw(&self.latency, self.spike_probability, self.max_latency, random)
    }

    pub(super) fn draw_sync(&self, random: &mut StdRng) -> Duration {
        draw(&self.sync, self.stall_probability, self.max_sync, random)
    }

    pub(super) fn has_slow_disks(&self) -> bool {
        !self.sync.end().is_zero() || 0.0 < self.stall_probability
    }
}

/// Returns a duration within a range or, with some probability, a longer one.
fn draw(
    usual: &RangeInclusive<Duration>,
    probability: f64,
    max: Duration,
    random: &mut StdRng,
) -> Duration {
    let fastest = *usual.start();
    let slowest = *usual.end();
    if probability > 0.0 && random.random_bool(probability) {
        random.random_range(slowest..=max)
    } else if fastest == slowest {
        fastest
    } else {
        random.random_range(fastest..=slowest)
    }
}
