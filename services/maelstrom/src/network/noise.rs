//! The network's noise: a few messages on every link are late, repeated or lost.
//!
//! Many bugs need a stale message and another fault at the same time. For example, a Raft follower
//! that truncates its log on a late `AppendEntries` loses data only if its leader fails just then.
//! The nemesis injects one network fault at a time, so the noise lasts for the whole run, beneath
//! those faults. A node's timeouts are unknown, so each seed has its own kind of noise.

use std::fmt;

use rand::Rng as _;
use rand::rngs::StdRng;

use crate::nemesis::pick;
use crate::options::NemesisName;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Noise {
    /// The longest delay of an ordinary message.
    jitter_ms: u64,
    /// The longest delay of a late message, and of a duplicate.
    late_ms: u64,
    late_percent: u32,
    duplicated_percent: u32,
    lost_percent: u32,
}

impl Noise {
    /// Returns `None` unless one of the faults delays, duplicates or drops single messages.
    pub(crate) fn draw(faults: &[NemesisName], random: &mut StdRng) -> Option<Self> {
        // Some bugs need many stale messages, and others need a precise order that noise spoils.
        let levels: &[u32] = if random.random() { &[1] } else { &[1, 5, 20] };
        let late_ms = pick(&[100, 300, 1_000, 3_000], random);
        let mut level = |fault| {
            let is_chosen = faults.contains(&fault) || faults.contains(&NemesisName::Network);
            if is_chosen { pick(levels, random) } else { 0 }
        };
        let noise = Self {
            jitter_ms: level(NemesisName::Delay).into(),
            late_ms,
            late_percent: level(NemesisName::Delay),
            duplicated_percent: level(NemesisName::Duplication),
            lost_percent: level(NemesisName::Loss).div_ceil(2),
        };
        (0 < noise.late_percent + noise.duplicated_percent + noise.lost_percent).then_some(noise)
    }

    /// Returns a message's delay and the further delay of its duplicate, in microseconds, or `None`
    /// if the message is lost.
    pub(super) fn apply(&self, random: &mut StdRng) -> Option<(u64, Option<u64>)> {
        if random.random_ratio(self.lost_percent, 100) {
            return None;
        }
        let is_late = random.random_ratio(self.late_percent, 100);
        let is_duplicated = random.random_ratio(self.duplicated_percent, 100);
        let mut delay_us = |max_ms| random.random_range(0..=max_ms * 1_000);
        let first_us = delay_us(if is_late { self.late_ms } else { self.jitter_ms });
        Some((first_us, is_duplicated.then(|| delay_us(self.late_ms))))
    }
}

impl fmt::Display for Noise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { jitter_ms, late_ms, late_percent, duplicated_percent, lost_percent } = self;
        write!(
            f,
            "all links: up to {jitter_ms} ms, {late_percent}% late and {duplicated_percent}% \
             duplicated by up to {late_ms} ms, {lost_percent}% lost"
        )
    }
}
