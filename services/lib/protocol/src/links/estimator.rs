//! Estimates three things about one link: how long it is, how steady it is, and whether messages
//! are queued on it.
//!
//! The round trip comes from pings, which bypass the queue. Their pongs should arrive as regularly
//! as the pings were sent, and a gap between two pongs is a *lapse*. A lost ping causes one, and so
//! does a pause of either node.
//!
//! The queue shows in the timestamps of messages: a message that took longer than a ping has waited
//! for the difference. Both delays include the same unknown offset between the two clocks, so the
//! clocks don't need to agree (as in LEDBAT: RFC 6817, section 2.4).

use std::collections::VecDeque;
use std::time::Duration;

use super::{HINT_INTERVAL, MARGIN_LIMIT, PING_INTERVAL};

/// The round trip is the median of this many samples, so that one late pong doesn't change it.
const SAMPLES: usize = 3;
/// A peer is silent after this many pings without a pong. Counting pings rather than time keeps a
/// node that was paused from blaming its peers.
const MISSED_LIMIT: u32 = 4;
/// A silent peer's round trip is out of date after this long.
const STALE_AFTER: Duration = Duration::from_secs(10);
/// More lapses make no difference, so that no node stands out when all links are bad.
const LAPSES_LIMIT: u32 = 4;
/// The default timeouts already allow for a shorter wait in a queue.
const NOTABLE_WAIT: Duration = Duration::from_millis(50);
/// A full link drops packets, and TCP delivers nothing until it has sent them again. So a transfer
/// still counts as running for this many times the last piece's wait, up to `STALL_LIMIT`.
const WAITS_PER_STALL: u32 = 4;
const STALL_LIMIT: Duration = Duration::from_secs(1);

/// The gaps in a series of events that should come once per ping interval.
#[derive(Debug, Default)]
pub(super) struct Lapses {
    /// One bit for each of the last 16 events, which is set if that event ended a gap.
    recent: u16,
    last_event: Option<Duration>,
}

impl Lapses {
    pub(super) fn on_event(&mut self, now: Duration, interval: Duration) {
        let is_lapse = self.last_event.is_some_and(|last| last + interval * 7 / 4 < now);
        self.recent = self.recent << 1 | u16::from(is_lapse);
        self.last_event = Some(now);
    }

    /// The number of recent lapses after the first. One pause or partition, however long, doesn't
    /// mean that there will be another.
    pub(super) fn repeated(&self) -> u32 {
        self.recent.count_ones().saturating_sub(1).min(LAPSES_LIMIT)
    }
}

#[derive(Debug, Default)]
pub(super) struct Estimator {
    /// The latest round trips, each with the time at which it was measured.
    samples: VecDeque<(Duration, Duration)>,
    /// Their median. It is stored because every report reads it many times for each link.
    round_trip: Option<Duration>,
    /// The gaps between those samples.
    pub(super) lapses: Lapses,
    missed_pings: u32,
    /// The figure in the peer's last ping.
    majority_round_trip: Option<Duration>,
    /// How many pings were sent since that one arrived.
    pings_since_figure: u32,
    /// The [`transit`] of the last ping.
    ping_transit: Option<i128>,
    /// The [`transit`] of a message that doesn't wait in a queue.
    base_transit: Option<i128>,
    /// Until when the peer's messages count as queued.
    receiving_until: Duration,
    /// Until when this node's messages count as queued.
    sending_until: Duration,
    /// When the peer may next be told that its messages are queued.
    next_progress: Duration,
}

impl Estimator {
    /// Returns `None` until the first pong.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Returns `None` if the peer has no majority, or its pings have stopped.
    pub(super) fn majority_round_trip(&self) -> Option<Duration> {
        self.majority_round_trip.filter(|_| self.pings_since_figure < self.missed_limit())
    }

    pub(super) fn missed_pings(&self) -> u32 {
        self.missed_pings
    }

    /// This goes by the clock, because a node that is stopped most of the time sends few pings.
    pub(super) fn is_stale(&self, now: Duration) -> bool {
        let is_old = |(at, _): &(Duration, Duration)| *at + STALE_AFTER < now;
        MISSED_LIMIT <= self.missed_pings && self.samples.back().is_some_and(is_old)
    }

    pub(super) fn responds(&self) -> bool {
        !self.samples.is_empty() && self.missed_pings < self.missed_limit()
    }

    /// A peer that often misses pings must miss more of them to count as silent. So must a distant
    /// one: TCP sends a window of pings and then waits a round trip for their acknowledgment, or
    /// two if one is lost. A slow node would otherwise take its job back in each of these gaps.
    fn missed_limit(&self) -> u32 {
        let gap = self.round_trip().unwrap_or_default().saturating_mul(2).min(MARGIN_LIMIT);
        MISSED_LIMIT * (1 + self.lapses.repeated()) + gap.div_duration_f64(PING_INTERVAL) as u32
    }

    /// Whether messages are queued in either direction, and still making progress.
    pub(super) fn is_transferring(&self, now: Duration) -> bool {
        now < self.receiving_until.max(self.sending_until)
    }

    pub(super) fn on_ping_sent(&mut self) {
        self.missed_pings = self.missed_pings.saturating_add(1);
        self.pings_since_figure = self.pings_since_figure.saturating_add(1);
    }

    pub(super) fn on_ping(&mut self, now: Duration, sent_at: Duration, majority: Option<Duration>) {
        self.majority_round_trip = majority;
        self.pings_since_figure = 0;
        // One late ping must not hide a queue, so the faster of the last two counts.
        let transit = transit(now, sent_at);
        self.base_transit = Some(self.ping_transit.map_or(transit, |last| last.min(transit)));
        self.ping_transit = Some(transit);
    }

    /// `interval` is the time between two pings.
    pub(super) fn on_pong(&mut self, now: Duration, sent_at: Duration, interval: Duration) {
        self.missed_pings = 0;
        let round_trip = now.saturating_sub(sent_at);
        // After a pause or a partition, many late pongs arrive at once. They say nothing about the
        // length of the link, so they make one sample.
        if let Some((_, last)) = self.samples.back_mut().filter(|(at, _)| now < *at + interval / 2)
        {
            *last = round_trip.min(*last);
        } else {
            self.lapses.on_event(now, interval);
            if self.samples.len() == SAMPLES {
                self.samples.pop_front();
            }
            self.samples.push_back((now, round_trip));
        }
        let mut sorted: Vec<_> = self.samples.iter().map(|(_, round_trip)| *round_trip).collect();
        sorted.sort_unstable();
        self.round_trip = Some(sorted[(sorted.len() - 1) / 2]);
    }

    /// Returns how long the piece has waited in a queue, if the peer should be told.
    pub(super) fn on_piece(&mut self, now: Duration, sent_at: Duration) -> Option<Duration> {
        let transit = transit(now, sent_at);
        let base = self.base_transit.map_or(transit, |base| base.min(transit));
        self.base_transit = Some(base);
        let waited = Duration::from_micros(u64::try_from(transit - base).unwrap_or(u64::MAX));
        let was_queued = now < self.receiving_until;
        self.receiving_until = now + allowed_stall(waited);
        let is_queued = now < self.receiving_until;
        if was_queued == is_queued && (!is_queued || now < self.next_progress) {
            return None;
        }
        self.next_progress = now + HINT_INTERVAL;
        Some(waited)
    }

    pub(super) fn on_progress(&mut self, now: Duration, waited: Duration) {
        self.sending_until = now + allowed_stall(waited);
    }
}

/// The one-way delay plus the offset between the two clocks, in microseconds.
fn transit(now: Duration, sent_at: Duration) -> i128 {
    now.as_micros() as i128 - sent_at.as_micros() as i128
}

fn allowed_stall(waited: Duration) -> Duration {
    if waited < NOTABLE_WAIT {
        return Duration::ZERO;
    }
    waited.saturating_mul(WAITS_PER_STALL).min(STALL_LIMIT)
}
