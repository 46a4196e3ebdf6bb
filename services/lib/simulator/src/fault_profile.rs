//! Fault profiles: which faults happen, how often and for how long.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;

/// The behaviour of the network, the clocks, the disks and the nodes.
///
/// Start with a preset and change some fields:
/// `FaultProfile { loss: 0.3, ..FaultProfile::calm() }`.
#[derive(Clone, Debug, PartialEq)]
pub struct FaultProfile {
    /// Latency of most messages. Different latencies reorder messages.
    pub latency: RangeInclusive<Duration>,
    /// Probability, 0 to 1, of a longer latency.
    pub straggling: f64,
    /// The longest latency. The longer latencies are between the end of `latency` and this.
    pub straggler: Duration,
    /// Probability, 0 to 1, that a message is lost.
    pub loss: f64,
    /// Probability, 0 to 1, that a message is duplicated. Both copies have their own latency.
    pub repetition: f64,
    /// Probability, 0 to 1, that a node is notified about an unreachable peer: when the peer
    /// crashes, when the link is cut, and when a message is dropped for one of these reasons. The
    /// hint arrives after the usual latency.
    pub hint: f64,
    /// Maximum drift of a node's clock, in parts per million. Each start of a node selects a random
    /// speed.
    pub drift_ppm: u32,
    /// Duration of most syncs. If it is zero, records are durable immediately.
    pub sync: RangeInclusive<Duration>,
    /// Probability, 0 to 1, of a longer sync.
    pub stalling: f64,
    /// The longest sync. The longer syncs take between the end of `sync` and this.
    pub stall: Duration,
    /// Crashes of random nodes during a step. `lasting` is the time until the restart.
    pub crashes: Option<FaultRate>,
    /// Cuts of a random link in one direction, or of all links between a random group and the
    /// others.
    pub cuts: Option<FaultRate>,
    /// Pauses of random nodes.
    pub pauses: Option<FaultRate>,
}

/// The frequency of a random fault in the whole system, and its duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultRate {
    /// Mean time between two faults. Times are uniformly distributed between zero and twice the
    /// mean.
    pub between: Duration,
    /// Mean duration. Durations are uniformly distributed between zero and twice the mean.
    pub lasting: Duration,
}

impl FaultProfile {
    /// No faults: messages take 1 ms, clocks do not drift and disks need no time.
    pub fn calm() -> Self {
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(1),
            straggling: 0.0,
            straggler: Duration::from_millis(1),
            loss: 0.0,
            repetition: 0.0,
            hint: 0.0,
            drift_ppm: 0,
            sync: Duration::ZERO..=Duration::ZERO,
            stalling: 0.0,
            stall: Duration::ZERO,
            crashes: None,
            cuts: None,
            pauses: None,
        }
    }

    /// A typical bad day, with a crash, a cut or a pause of a second from time to time.
    pub fn mild() -> Self {
        let spell = |between| FaultRate {
            between: Duration::from_secs(between),
            lasting: Duration::from_secs(1),
        };
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(10),
            straggling: 0.01,
            straggler: Duration::from_millis(200),
            loss: 0.01,
            repetition: 0.01,
            hint: 0.5,
            drift_ppm: 200,
            sync: Duration::from_millis(1)..=Duration::from_millis(5),
            stalling: 0.01,
            stall: Duration::from_millis(100),
            crashes: Some(spell(10)),
            cuts: Some(spell(10)),
            pauses: Some(spell(20)),
        }
    }

    /// Extreme conditions, with a crash, a cut or a pause about every 300 ms.
    pub fn harsh() -> Self {
        let spell = |between, lasting| FaultRate {
            between: Duration::from_millis(between),
            lasting: Duration::from_millis(lasting),
        };
        Self {
            latency: Duration::from_millis(1)..=Duration::from_millis(50),
            straggling: 0.05,
            straggler: Duration::from_secs(2),
            loss: 0.1,
            repetition: 0.1,
            hint: 0.5,
            drift_ppm: 10_000,
            sync: Duration::ZERO..=Duration::from_millis(20),
            stalling: 0.02,
            stall: Duration::from_millis(500),
            crashes: Some(spell(800, 400)),
            cuts: Some(spell(800, 600)),
            pauses: Some(spell(1_500, 500)),
        }
    }

    pub(super) fn healed(&self) -> Self {
        Self { loss: 0.0, crashes: None, cuts: None, pauses: None, ..self.clone() }
    }

    pub(super) fn draw_latency(&self, random: &mut StdRng) -> Duration {
        draw(&self.latency, self.straggling, self.straggler, random)
    }

    pub(super) fn draw_sync(&self, random: &mut StdRng) -> Duration {
        draw(&self.sync, self.stalling, self.stall, random)
    }

    pub(super) fn has_slow_disks(&self) -> bool {
        !self.sync.end().is_zero() || 0.0 < self.stalling
    }
}

/// Returns a duration within a range or, with some probability, a longer one.
fn draw(
    ordinary: &RangeInclusive<Duration>,
    probability: f64,
    longest: Duration,
    random: &mut StdRng,
) -> Duration {
    let (fastest, slowest) = (*ordinary.start(), *ordinary.end());
    if probability > 0.0 && random.random_bool(probability) {
        random.random_range(slowest..=longest)
    } else if fastest == slowest {
        fastest
    } else {
        random.random_range(fastest..=slowest)
    }
}

impl FaultRate {
    pub(super) fn draw_between(&self, random: &mut StdRng) -> Duration {
        assert!(!self.between.is_zero(), "faults would leave no time between them");
        uniform(self.between, random)
    }

    pub(super) fn draw_lasting(&self, random: &mut StdRng) -> Duration {
        uniform(self.lasting, random)
    }
}

/// Uniform because the logarithm of an exponential distribution may differ between platforms, which
/// would make seeds irreproducible.
fn uniform(mean: Duration, random: &mut StdRng) -> Duration {
    random.random_range(Duration::ZERO..=mean.saturating_mul(2))
}
