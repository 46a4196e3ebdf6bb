//! BBR congestion control (draft-cardwell-iccrg-bbr-congestion-control-00). It estimates the path's
//! bottleneck bandwidth (`BtlBw`) and round-trip propagation time (`RTprop`), and keeps roughly
//! their product, the bandwidth-delay product (BDP), in flight.
//!
//! This is BBR version 1. Version 2 slows down when a round trip loses 2% of its packets, and the
//! links that this protocol targets always lose more. We differ from the draft in three ways.
//! First, segmentation offload sends a whole batch of packets (a send quantum) in one burst, so the
//! congestion window has room for a few such batches. Second, `ProbeRTT` uses half the BDP instead
//! of four packets (as in draft-ietf-ccwg-bbr). Third, a round trip includes the time that
//! reordered packets are late, because `RTprop` alone would measure only the luckiest packet.

use std::collections::VecDeque;
use std::time::Duration;

/// 2/ln 2: the smallest gain that doubles the rate with every round trip.
const HIGH_GAIN: f64 = 2.885;
/// The pacing gains of `ProbeBW`, for one round trip each: probe for more bandwidth, drain the
/// resulting queue, and cruise.
const PACING_GAIN_CYCLE: [f64; 8] = [1.25, 0.75, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0];
/// The length of the max filters, in round trips (`BtlBwFilterLen`).
const FILTER_ROUNDS: u64 = 10;
/// The maximum growth of the congestion window for ACK aggregation, in bytes. More would overflow
/// the socket buffer of the receiver.
const MAX_EXTRA_ACKED: f64 = 1_000_000.0;
/// How long an estimate of `RTprop` stays valid (`RTpropFilterLen`).
const RT_PROP_FILTER_LENGTH: Duration = Duration::from_secs(10);
const PROBE_RTT_DURATION: Duration = Duration::from_millis(200);
/// The assumed RTT before the first sample.
const INITIAL_RTT: Duration = Duration::from_millis(1);
/// Ten packets. With more, one transfer fills the bottleneck queue before another has begun.
const INITIAL_CWND: f64 = 15_000.0;
/// The maximum number of bytes that are sent at once.
const MAX_SEND_QUANTUM: f64 = 65_000.0;
/// A send quantum is the data of this many seconds at the pacing rate.
const SEND_QUANTUM_SECONDS: f64 = 0.001;

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Startup,
    Drain,
    /// The index in the gain cycle, and when this phase began.
    ProbeBw(usize, Duration),
    /// When the state ends.
    ProbeRtt(Duration),
}

/// The state of delivery when a packet was sent, for the delivery rate sample of its
/// acknowledgment (draft-cheng-iccrg-delivery-rate-estimation).
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeliveryState {
    sent_at: Duration,
    delivered: u64,
    delivered_at: Duration,
    first_sent_at: Duration,
}

/// The maximum of the samples of the last round trips. The stored samples decrease.
#[derive(Debug, Default)]
struct MaxFilter(VecDeque<Sample>);

#[derive(Debug)]
struct Sample {
    round: u64,
    value: f64,
}

impl MaxFilter {
    fn update(&mut self, round: u64, value: f64) {
        self.0.retain(|other| value < other.value);
        self.0.push_back(Sample { round, value });
    }

    fn expire(&mut self, round: u64) {
        while self.0.len() > 1 && self.0[0].round + FILTER_ROUNDS < round {
            self.0.pop_front();
        }
    }

    fn value(&self) -> f64 {
        self.0.front().map_or(0.0, |sample| sample.value)
    }
}

#[derive(Debug)]
pub(crate) struct Bbr {
    state: State,
    /// The delivery rate samples, in bytes per second.
    btl_bw_filter: MaxFilter,
    /// ACK aggregation: bytes that were acknowledged earlier than the bandwidth allows, because a
    /// busy receiver acknowledges many at once (`extra_acked` in draft-ietf-ccwg-bbr).
    extra_acked_filter: MaxFilter,
    /// The last time at which the ACK rate did not exceed the bandwidth.
    aggregation_start: Duration,
    /// The bytes that were acknowledged since then.
    aggregation_bytes: f64,
    rt_prop: Duration,
    rt_prop_stamp: Duration,
    /// How much longer than the fastest packet others take, although they wait in no queue.
    pub(crate) reordering_window: Duration,
    /// The total of acknowledged bytes.
    delivered: u64,
    delivered_at: Duration,
    /// The send time of the most recently acknowledged packet.
    first_sent_at: Duration,
    round: u64,
    round_start: Duration,
    /// The round ends with the ACK of a packet sent after `delivered` reached this value.
    next_round_delivered: u64,
    /// The bandwidth that `Startup` must still exceed by 25 %, or else the pipe is full.
    full_bw: f64,
    /// The number of consecutive rounds without that growth.
    full_bw_count: u32,
}

impl Bbr {
    pub(crate) fn new() -> Self {
        Self {
            state: State::Startup,
            btl_bw_filter: MaxFilter::default(),
            extra_acked_filter: MaxFilter::default(),
            aggregation_start: Duration::ZERO,
            aggregation_bytes: 0.0,
            rt_prop: Duration::MAX,
            rt_prop_stamp: Duration::ZERO,
            reordering_window: Duration::ZERO,
            delivered: 0,
            delivered_at: Duration::ZERO,
            first_sent_at: Duration::ZERO,
            round: 0,
            round_start: Duration::ZERO,
            next_round_delivered: 0,
            full_bw: 0.0,
            full_bw_count: 0,
        }
    }

    /// Returns the delivery state of a packet that is sent now, with `in_flight` bytes in flight.
    pub(crate) fn on_packet_sent(&mut self, now: Duration, in_flight: u64) -> DeliveryState {
        if in_flight == 0 {
            self.first_sent_at = now;
            self.delivered_at = now;
        }
        let Self { delivered, delivered_at, first_sent_at, .. } = *self;
        DeliveryState { sent_at: now, delivered, delivered_at, first_sent_at }
    }

    /// Updates the model after an acknowledgment of `bytes`. `newest` is the latest of its
    /// packets, and `in_flight` bytes remain. `is_app_limited` means that there was nothing more to
    /// send.
    pub(crate) fn on_ack(
        &mut self,
        now: Duration,
        bytes: u64,
        newest: &DeliveryState,
        in_flight: u64,
        is_app_limited: bool,
    ) {
        self.delivered += bytes;
        self.delivered_at = now;
        self.first_sent_at = newest.sent_at;
        let is_round_start = newest.delivered >= self.next_round_delivered
            && self.round_start + self.reordering_window <= now;
        if is_round_start {
            self.round += 1;
            self.round_start = now;
            self.next_round_delivered = self.delivered;
        }
        // The slower of the send rate and the ACK rate, because of ACK compression.
        let send_elapsed = newest.sent_at - newest.first_sent_at;
        let interval = send_elapsed.max(now - newest.delivered_at).max(Duration::from_nanos(1));
        let delivery_rate = (self.delivered - newest.delivered) as f64 / interval.as_secs_f64();
        if !is_app_limited || delivery_rate > self.bandwidth() {
            self.btl_bw_filter.update(self.round, delivery_rate);
        }
        self.btl_bw_filter.expire(self.round);
        self.update_ack_aggregation(now, bytes as f64);
        self.update_state(now, is_round_start && !is_app_limited, in_flight as f64);
        let rtt = now - newest.sent_at;
        let is_rt_prop_expired = self.rt_prop_stamp + RT_PROP_FILTER_LENGTH < now;
        if rtt <= self.rt_prop || is_rt_prop_expired {
            self.rt_prop = rtt;
            self.rt_prop_stamp = now;
        }
        if is_rt_prop_expired && matches!(self.state, State::ProbeBw(..)) {
            self.state = State::ProbeRtt(now + PROBE_RTT_DURATION.max(rtt));
        }
    }

    fn update_ack_aggregation(&mut self, now: Duration, bytes: f64) {
        let expected = self.bandwidth() * (now - self.aggregation_start).as_secs_f64();
        let extra_acked = if self.aggregation_bytes <= expected {
            self.aggregation_start = now;
            self.aggregation_bytes = bytes;
            bytes
        } else {
            self.aggregation_bytes += bytes;
            self.aggregation_bytes - expected
        };
        self.extra_acked_filter.update(self.round, extra_acked.min(MAX_EXTRA_ACKED));
        self.extra_acked_filter.expire(self.round);
    }

    fn update_state(&mut self, now: Duration, is_round_start: bool, in_flight: f64) {
        let bdp = self.bdp();
        match self.state {
            State::Startup if is_round_start => {
                if self.bandwidth() >= 1.25 * self.full_bw {
                    self.full_bw = self.bandwidth();
                    self.full_bw_count = 0;
                } else {
                    self.full_bw_count += 1;
                }
                if self.full_bw_count == 3 {
                    self.state = State::Drain;
                }
            }
            // Flows that start together probe at different times.
            State::Drain if in_flight <= bdp => {
                let cycle_index = 2 + (self.delivered % 6) as usize;
                self.state = State::ProbeBw(cycle_index, now);
            }
            State::ProbeBw(cycle_index, since) => {
                let is_full_length = since + self.path_delay() < now;
                let is_done = match cycle_index {
                    0 => is_full_length && in_flight >= bdp,
                    1 => is_full_length || in_flight <= bdp,
                    _ => is_full_length,
                };
                if is_done {
                    let mut next = (cycle_index + 1) % PACING_GAIN_CYCLE.len();
                    // The result of a probe arrives during the next phase. If the bandwidth has
                    // grown, the sender probes again.
                    if cycle_index == 1 {
                        let has_grown = self.bandwidth() > 1.1 * self.full_bw;
                        next = if has_grown { 0 } else { next };
                        self.full_bw = self.bandwidth();
                    }
                    self.state = State::ProbeBw(next, now);
                }
            }
            State::ProbeRtt(end) if end <= now => {
                self.state = State::ProbeBw(2, now);
            }
            State::Startup | State::Drain | State::ProbeRtt(_) => (),
        }
    }

    /// Returns the pacing rate, in bytes per second.
    pub(crate) fn pacing_rate(&self) -> f64 {
        let gain = match self.state {
            State::Startup => HIGH_GAIN,
            State::Drain => 1.0 / HIGH_GAIN,
            State::ProbeBw(cycle_index, _) => PACING_GAIN_CYCLE[cycle_index],
            State::ProbeRtt(_) => 1.0,
        };
        match self.bandwidth() {
            0.0 => gain * INITIAL_CWND / INITIAL_RTT.as_secs_f64(),
            bandwidth => gain * bandwidth,
        }
    }

    /// Returns the congestion window: the maximum number of bytes in flight.
    pub(crate) fn cwnd(&self) -> f64 {
        let headroom = 3.0 * self.send_quantum() + self.extra_acked_filter.value();
        match self.state {
            State::Startup | State::Drain => HIGH_GAIN * self.bdp() + headroom,
            State::ProbeBw(..) => 2.0 * self.bdp() + headroom,
            State::ProbeRtt(_) => 0.5 * self.bdp(),
        }
        .max(6_000.0)
    }

    /// Returns the number of bytes to send at once.
    pub(crate) fn send_quantum(&self) -> f64 {
        (self.pacing_rate() * SEND_QUANTUM_SECONDS).clamp(3_000.0, MAX_SEND_QUANTUM)
    }

    pub(crate) fn bandwidth(&self) -> f64 {
        self.btl_bw_filter.value()
    }

    /// Returns the longest round trip without a queue.
    fn path_delay(&self) -> Duration {
        self.rt_prop.saturating_add(self.reordering_window)
    }

    /// Returns the bandwidth-delay product: the bytes that fill the path without a queue.
    fn bdp(&self) -> f64 {
        match self.bandwidth() {
            0.0 => INITIAL_CWND,
            bandwidth => bandwidth * self.path_delay().as_secs_f64(),
        }
    }
}
