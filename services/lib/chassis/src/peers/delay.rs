//! Keeps a long or congested link from looking like a failure.
//!
//! A full link drops packets, and TCP delivers nothing until it has sent them again. That takes
//! several round trips, during which a healthy peer is silent. Timeouts that always allowed for it
//! would slow down every failover on a local network, so each link estimates its delay instead:
//!
//! - Each message has a timestamp, and echoes the last one received, which gives the round trip
//!   (as in RTCP: RFC 3550, 6.4.1).
//! - A measurement comes too late for the burst of data that first fills the link. So a link counts
//!   as slow until it has carried a burst of that size quickly.
//! - Nodes tell each other their longest delay, because their links may share the bottleneck.
//!
//! All times are durations since the links were created.

use std::time::Duration;

use proto::ensemble::peers::v1::Timing;

use crate::client::channel::TIME_PER_BYTE;

/// The default timeouts already allow for a shorter round trip than this.
const MIN_DELAY: Duration = Duration::from_millis(20);
/// A longer delay counts as this one, so that a silent peer is still suspected within seconds.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// How long a measurement is valid.
const LIFETIME: Duration = Duration::from_secs(10);
/// Only the shortest round trip in each such period counts. The others may show that a process
/// was paused or busy, which says nothing about the link.
const SAMPLE_PERIOD: Duration = Duration::from_millis(250);
/// A burst is at least this many bytes within `BURST_PERIOD`.
const BURST_BYTES: u32 = 16 << 10;
const BURST_PERIOD: Duration = Duration::from_millis(100);
/// A link of 100 Mbit/s or more is fast.
const FAST_TIME_PER_BYTE: Duration = Duration::from_nanos(80);

/// A value, and the time at which it was recorded.
#[derive(Clone, Copy, Debug, Default)]
struct Dated<T> {
    at: Duration,
    value: T,
}

/// Estimates the delay of one link.
#[derive(Debug, Default)]
pub(super) struct LinkDelay {
    /// The last timing from the peer.
    received: Option<Dated<Timing>>,
    /// When the last part of any message arrived.
    pub(super) heard_at: Duration,
    /// The shortest round trip of the current period.
    shortest: Option<Dated<Duration>>,
    /// The shortest round trip of the last period.
    round_trip: Duration,
    /// The longest recent delay. Congestion comes in waves, so one quiet period doesn't end it.
    peak: Dated<Duration>,
    /// The bytes sent in the current period.
    sent_bytes: Dated<u32>,
    /// The size of the largest burst since the link was last slow.
    tried_bytes: u32,
    /// The size of a burst that the peer has not echoed yet.
    burst: Option<Dated<u32>>,
}

impl LinkDelay {
    /// Counts a message that is about to be sent.
    pub(super) fn on_send(&mut self, now: Duration, bytes: u32) {
        if self.sent_bytes.at + BURST_PERIOD < now {
            self.sent_bytes = Dated { at: now, value: 0 };
        }
        let bytes = self.sent_bytes.value.saturating_add(bytes);
        self.sent_bytes.value = bytes;
        if BURST_BYTES <= bytes && self.tried_bytes < bytes / 2 {
            self.tried_bytes = bytes;
            self.burst = Some(Dated { at: now, value: bytes });
        }
    }

    /// Returns the timing for a message. `longest` is the delay of this node's slowest link.
    pub(super) fn timing(&self, now: Duration, longest: Duration) -> Timing {
        let held = self.received.map(|received| now.saturating_sub(received.at));
        Timing {
            sent_at_us: now.as_micros() as u64,
            echo_us: self.received.map(|received| received.value.sent_at_us),
            held_us: held.unwrap_or_default().as_micros() as u64,
            delay_us: longest.as_micros() as u64,
        }
    }

    pub(super) fn on_receive(&mut self, now: Duration, timing: Timing) {
        self.heard_at = now;
        self.received = Some(Dated { at: now, value: timing });
        let Some(echo) = timing.echo_us.map(Duration::from_micros) else { return };
        let round_trip = now.saturating_sub(echo + Duration::from_micros(timing.held_us));
        if let Some(burst) = self.burst.take_if(|burst| burst.at.as_micros() <= echo.as_micros())
            && MIN_DELAY + FAST_TIME_PER_BYTE * burst.value < round_trip
        {
            // A longer time than a slow link needs may only mean that the peer was paused.
            self.on_slow(now, round_trip.min(TIME_PER_BYTE * burst.value));
        }
        let shortest = self.shortest.get_or_insert(Dated { at: now, value: round_trip });
        shortest.value = shortest.value.min(round_trip);
        if let Some(shortest) = self.shortest.take_if(|period| period.at + SAMPLE_PERIOD <= now) {
            self.round_trip = shortest.value;
            if MIN_DELAY <= shortest.value {
                self.on_slow(now, shortest.value);
            }
        }
    }

    fn on_slow(&mut self, now: Duration, delay: Duration) {
        self.tried_bytes = self.burst.map_or(0, |burst| burst.value);
        if self.peak.value <= delay || self.peak.at + LIFETIME <= now {
            self.peak = Dated { at: now, value: delay };
        }
    }

    /// Returns the link's delay, or zero if it is too short to matter.
    pub(super) fn estimate(&self, now: Duration) -> Duration {
        let recent = |at, delay| if now < at + LIFETIME { delay } else { Duration::ZERO };
        let burst = self.burst.unwrap_or_default();
        let delay = recent(self.heard_at, self.round_trip)
            .max(recent(self.peak.at, self.peak.value))
            .max(recent(burst.at.max(self.heard_at), TIME_PER_BYTE * burst.value));
        if delay < MIN_DELAY { Duration::ZERO } else { delay.min(MAX_DELAY) }
    }

    /// Returns the delay of the peer's slowest link.
    pub(super) fn reported(&self, now: Duration) -> Duration {
        let received = self.received.filter(|_| now < self.heard_at + LIFETIME);
        Duration::from_micros(received.map_or(0, |received| received.value.delay_us)).min(MAX_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    /// Both ends of a link. The far end's clock is an hour ahead.
    #[derive(Default)]
    struct Link {
        near: LinkDelay,
        far: LinkDelay,
        now: Duration,
    }

    impl Link {
        /// Sends a message, to which the peer responds after 150 ms. Returns the estimates while
        /// the message is under way and afterward, in milliseconds.
        fn exchange(&mut self, bytes: u32, round_trip_ms: u64) -> [u128; 2] {
            self.near.on_send(self.now, bytes);
            let before = self.near.estimate(self.now);
            let arrival = self.now + ms(3_600_000 + round_trip_ms / 2);
            self.far.on_receive(arrival, self.near.timing(self.now, before));
            assert_eq!(self.far.reported(arrival), before);
            self.now += ms(round_trip_ms + 150);
            self.near.on_receive(self.now, self.far.timing(arrival + ms(150), Duration::ZERO));
            [before, self.near.estimate(self.now)].map(|delay| delay.as_millis())
        }
    }

    #[test]
    fn long_round_trip_counts_until_the_peer_falls_silent() {
        let mut link = Link::default();
        link.exchange(100, 200);
        for _ in 0..100 {
            assert_eq!(link.exchange(100, 200)[1], 200);
        }
        assert_eq!(link.near.estimate(link.now + LIFETIME), Duration::ZERO);
    }

    #[test]
    fn paused_peer_does_not_make_a_link_slow() {
        let mut link = Link::default();
        for round_trip_ms in [2, 5_000, 2, 2, 2, 5_000, 2, 2] {
            assert_eq!(link.exchange(100, round_trip_ms), [0, 0]);
        }
        assert_eq!(link.exchange(20_000, 5_000), [160, 160]);
    }

    #[test]
    fn burst_counts_as_slow_until_one_of_its_size_was_fast() {
        let mut link = Link::default();
        assert_eq!(link.exchange(50_000, 2), [400, 0]);
        assert_eq!(link.exchange(60_000, 2), [0, 0]);
        assert_eq!(link.exchange(1_000_000, 4_000), [2_000, 2_000]);
        link.now += LIFETIME;
        assert_eq!(link.exchange(100, 2), [0, 0]);
        assert_eq!(link.exchange(50_000, 200), [400, 200]);
    }

    #[test]
    fn forged_timing_causes_a_limited_delay() {
        let mut link = LinkDelay::default();
        let huge = u64::MAX;
        let timing =
            Timing { sent_at_us: huge, echo_us: Some(huge), held_us: huge, delay_us: huge };
        link.on_receive(ms(1), timing);
        assert_eq!([link.estimate(ms(1)), link.reported(ms(1))], [Duration::ZERO, MAX_DELAY]);
    }
}
