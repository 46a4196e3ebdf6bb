//! Fault profiles: which faults happen, how often and for how long.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;

/// The behaviour of the network, the clocks, the disks and the nodes.
///
/// Start with a preset and change some fields:
/// `FaultProfile { loss: 0.3, ..FaultProfile::reliable() }`.
#[derive(Clone, Debug, PartialEq)]
pub struct FaultProfile {
    /// Latency of most messages. Different latencies reorder messages.
    pub latency: RangeInclusive<Duration>,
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
    /// Maximum drift of a node's clock, in parts per million. Each start of a node selects a random
    /// speed.
    pub drift_ppm: u32,
    /// Duration of most syncs. If it is zero, records are durable immediately.
    pub sync: RangeInclusive<Duration>,
    /// Probability, 0 to 1, of a disk stall.
    pub stall_probability: f64,
    /// The maximum duration of a sync. Stalls take between the end of `sync` and this.
    pub max_sync: Duration,
    /// Crashes of random nodes during a step. `duration` is the time until the restart.
    pub crashes: Option<FaultRate>,
    /// Partitions of a random link in one direction, or between a random group and the others.
    pub partitions: Option<FaultRate>,
    /// Pauses of random nodes.
    pub pauses: Option<FaultRate>,
}

/// The frequency of a random fault in the whole system, and its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultRate {
    /// Mean time between two faults. Times are uniformly distributed between zero and twice the
    /// mean.
    pub interval: Duration,
    /// Mean duration. Durations are uniformly distributed between zero and twice the mean.
    pub duration: Duration,
}

impl FaultProfile {
    /// No faults: messages take 1 ms, clocks do not drift and disks need no time.
    pub fn reliable() -> Self {
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(1),
            spike_probability: 0.0,
            max_latency: Duration::from_millis(1),
            loss: 0.0,
            duplication: 0.0,
            hint: 0.0,
            drift_ppm: 0,
            sync: Duration::ZERO..=Duration::ZERO,
            stall_probability: 0.0,
            max_sync: Duration::ZERO,
            crashes: None,
            partitions: None,
            pauses: None,
        }
    }

    /// Moderate conditions, with an occasional crash, partition or pause of about one second.
    pub fn mild() -> Self {
        let rate = |interval| FaultRate {
            interval: Duration::from_secs(interval),
            duration: Duration::from_secs(1),
        };
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(10),
            spike_probability: 0.01,
            max_latency: Duration::from_millis(200),
            loss: 0.01,
            duplication: 0.01,
            hint: 0.5,
            drift_ppm: 200,
            sync: Duration::from_millis(1)..=Duration::from_millis(5),
            stall_probability: 0.01,
            max_sync: Duration::from_millis(100),
            crashes: Some(rate(10)),
            partitions: Some(rate(10)),
            pauses: Some(rate(20)),
        }
    }

    /// Extreme conditions, with a crash, a partition or a pause about every 300 ms.
    pub fn harsh() -> Self {
        let rate = |interval, duration| FaultRate {
            interval: Duration::from_millis(interval),
            duration: Duration::from_millis(duration),
        };
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(50),
            spike_probability: 0.05,
            max_latency: Duration::from_secs(2),
            loss: 0.1,
            duplication: 0.1,
            hint: 0.5,
            drift_ppm: 10_000,
            sync: Duration::ZERO..=Duration::from_millis(20),
            stall_probability: 0.02,
            max_sync: Duration::from_millis(500),
            crashes: Some(rate(800, 400)),
            partitions: Some(rate(800, 600)),
            pauses: Some(rate(1_500, 500)),
        }
    }

    pub(super) fn healed(&self) -> Self {
        Self { loss: 0.0, crashes: None, partitions: None, pauses: None, ..self.clone() }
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

impl FaultRate {
    /// A rate with its mean interval and its mean duration in milliseconds.
    pub const fn ms(interval: u64, duration: u64) -> Self {
        Self {
            interval: Duration::from_millis(interval),
            duration: Duration::from_millis(duration),
        }
    }

    pub(super) fn draw_interval(&self, random: &mut StdRng) -> Duration {
        assert!(!self.interval.is_zero(), "the interval between faults must not be zero");
        uniform(self.interval, random)
    }

    pub(super) fn draw_duration(&self, random: &mut StdRng) -> Duration {
        uniform(self.duration, random)
    }
}

/// Uniform, because an exponential distribution needs a logarithm, whose result may differ between
/// platforms and would make seeds irreproducible.
fn uniform(mean: Duration, random: &mut StdRng) -> Duration {
    random.random_range(Duration::ZERO..=mean.saturating_mul(2))
}
