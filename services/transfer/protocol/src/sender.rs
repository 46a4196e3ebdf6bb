//! The sending side. Every packet gets a new packet number, even a retransmission, so the
//! acknowledged numbers reveal which bytes were lost. Loss detection follows RFC 9002, section 6.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use crate::bbr::{Bbr, DeliveryState};
use crate::mtu::MtuDiscovery;
use crate::ranges::RangeSet;
use crate::receiver::MAX_RANGES_PER_ACK;
use crate::reordering::{LostPacket, Reordering};
use crate::{Chunk, Message, Output, Timer, View};

/// A packet is lost when a packet with a number this much higher is acknowledged (RFC 9002, 6.1.1).
const PACKET_THRESHOLD: u64 = 3;
/// The assumed granularity of timers (`kGranularity`).
const GRANULARITY: Duration = Duration::from_millis(1);
/// The maximum probe timeout (PTO).
const MAX_PTO: Duration = Duration::from_millis(500);
/// The interval between two `Progress` messages.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
const INITIAL_RTT: Duration = Duration::from_millis(100);

/// The estimate of the round-trip time (RFC 9002, 5.3).
#[derive(Clone, Copy, Debug)]
struct RttEstimate {
    smoothed_rtt: Duration,
    rttvar: Duration,
}

impl RttEstimate {
    fn new(sample: Duration) -> Self {
        Self { smoothed_rtt: sample, rttvar: sample / 2 }
    }
}

#[derive(Debug)]
struct SentPacket {
    chunk: Chunk,
    time_sent: Duration,
    delivery_state: DeliveryState,
    /// A probe is a copy of a packet in flight, so its bytes neither count again nor are resent.
    is_probe: bool,
}

#[derive(Debug)]
pub(crate) struct Sender {
    size: u64,
    mtu: MtuDiscovery,
    /// Bytes to send, lost ones included.
    pending: RangeSet,
    /// Bytes that the receiver has, from whichever packet.
    acked: RangeSet,
    /// Packets by number, from `least_unacked` on; `None` for acknowledged and lost ones.
    sent: VecDeque<Option<SentPacket>>,
    least_unacked: u64,
    /// Bytes in the packets of `sent`, without the probes.
    in_flight: u64,
    /// The largest acknowledged packet number.
    largest_acked: u64,
    /// When a packet was last sent or acknowledged.
    active_at: Duration,
    /// The number of probe timeouts since the last acknowledgment.
    pto_count: u32,
    /// `None` before the first RTT sample.
    rtt: Option<RttEstimate>,
    reordering: Reordering,
    bbr: Bbr,
    /// The earliest time at which the pacer allows the next packet.
    next_send_at: Duration,
    /// Bytes per second.
    rate_limit: f64,
    /// The end of the highest chunk that was sent.
    sent_end: u64,
    lost: u64,
    progress_sent_at: Duration,
    /// The hash of the whole file, once the driver has computed it.
    pub(crate) hash: Option<String>,
}

impl Sender {
    /// Creates a sender for the range `bytes`, which ends at the end of the file.
    pub(crate) fn new(
        now: Duration,
        bytes: Range<u64>,
        mtu: MtuDiscovery,
        rate_limit: Option<u64>,
    ) -> Self {
        Self {
            pending: RangeSet::of(bytes.start, bytes.end),
            acked: RangeSet::of(0, bytes.start),
            sent: VecDeque::new(),
            least_unacked: 0,
            in_flight: 0,
            largest_acked: 0,
            active_at: now,
            pto_count: 0,
            rtt: None,
            reordering: Reordering::default(),
            bbr: Bbr::new(),
            next_send_at: now,
            rate_limit: rate_limit.map_or(f64::INFINITY, |rate_limit| rate_limit.max(1) as f64),
            sent_end: bytes.start.min(bytes.end),
            lost: 0,
            progress_sent_at: now,
            hash: None,
            size: bytes.end,
            mtu,
        }
    }

    /// Sends what the congestion window and the pacer allow.
    pub(crate) fn transmit(&mut self, now: Duration, output: &mut Output<'_>) {
        let seconds = |bytes: f64| Duration::from_secs_f64(bytes / self.rate());
        let send_quantum = seconds(self.bbr.send_quantum());
        // A late timer may catch up with one more send quantum.
        self.next_send_at = self.next_send_at.max(now.saturating_sub(2 * send_quantum));
        let cwnd = self.bbr.cwnd();
        let has_room = |sender: &Self| (sender.in_flight as f64) < cwnd;
        while self.next_send_at <= now && has_room(self) && self.pending.count() > 0 {
            let length = self.mtu.next_length(now, self.next_packet_number(), &self.pending);
            let Some(chunk) = self.pending.take_first(length) else { break };
            self.send(now, chunk, false, output);
            self.in_flight += chunk.length;
        }
        if self.pending.count() > 0 && has_room(self) {
            output.out.arm(Timer::Pacing, (self.next_send_at + send_quantum).saturating_sub(now));
        }
        output.out.arm(Timer::Retransmit, self.loss_detection_deadline().saturating_sub(now));
    }

    /// Sends `Fin` with the hash if every byte is acknowledged.
    pub(crate) fn send_fin(&self, output: &mut Output<'_>) {
        if self.is_fully_acked() {
            output.send(Message::Fin { hash: self.hash.clone() });
        }
    }

    fn next_packet_number(&self) -> u64 {
        self.least_unacked + self.sent.len() as u64
    }

    fn send(&mut self, now: Duration, chunk: Chunk, is_probe: bool, output: &mut Output<'_>) {
        let packet_number = self.next_packet_number();
        let delivery_state = self.bbr.on_packet_sent(now, self.in_flight);
        self.active_at = now;
        self.sent.push_back(Some(SentPacket { chunk, time_sent: now, delivery_state, is_probe }));
        self.sent_end = self.sent_end.max(chunk.start + chunk.length);
        self.next_send_at += Duration::from_secs_f64(chunk.length as f64 / self.rate());
        output.send(Message::Data {
            packet_number,
            least_unacked: self.least_unacked,
            offset: chunk.start,
            chunk,
        });
    }

    /// Handles an acknowledgment of these ranges of packet numbers (RFC 9002, A.7).
    pub(crate) fn on_ack_received(
        &mut self,
        now: Duration,
        ranges: &[(u64, u64)],
        output: &mut Output<'_>,
    ) {
        let mut bytes = 0;
        let mut newest = None;
        for (start, end) in ranges.iter().take(MAX_RANGES_PER_ACK) {
            let end = (*end).min(self.next_packet_number());
            bytes += self.undo_losses(now, *start..end.min(self.least_unacked));
            for packet_number in (*start).max(self.least_unacked)..end {
                let slot = &mut self.sent[(packet_number - self.least_unacked) as usize];
                let Some(sent) = slot.take() else { continue };
                let Chunk { start, length } = sent.chunk;
                bytes += length;
                self.acked.insert(start, start + length);
                if !sent.is_probe {
                    self.in_flight -= length;
                }
                self.mtu.on_ack(now, packet_number);
                if packet_number < self.largest_acked {
                    self.reordering.on_overtaken(now - sent.time_sent);
                }
                if newest.as_ref().is_none_or(|(other, _)| *other < packet_number) {
                    newest = Some((packet_number, sent));
                }
            }
        }
        self.active_at = now;
        self.pto_count = 0;
        if let Some((packet_number, newest)) = newest {
            if self.largest_acked <= packet_number {
                self.largest_acked = packet_number;
                self.reordering.on_largest_acked(now, now - newest.time_sent);
            }
            self.update_rtt(now - newest.time_sent);
            self.detect_lost_packets(now);
            let is_app_limited = self.pending.count() == 0;
            self.bbr.reordering_window = self.reordering.window();
            self.bbr.on_ack(now, bytes, &newest.delivery_state, self.in_flight, is_app_limited);
        }
        if bytes > 0 {
            self.send_fin(output);
        }
        if self.progress_sent_at + PROGRESS_INTERVAL <= now {
            self.progress_sent_at = now;
            output.send(Message::Progress(self.view()));
        }
        self.transmit(now, output);
    }

    /// Takes back the loss of any packet with one of these numbers, and returns their bytes.
    fn undo_losses(&mut self, now: Duration, numbers: Range<u64>) -> u64 {
        let mut bytes = 0;
        for LostPacket { chunk, time_sent } in self.reordering.take_found(numbers) {
            self.reordering.on_overtaken(now - time_sent);
            self.acked.insert(chunk.start, chunk.start + chunk.length);
            self.pending.remove(chunk);
            self.lost -= 1;
            bytes += chunk.length;
        }
        bytes
    }

    fn update_rtt(&mut self, sample: Duration) {
        self.rtt = Some(match self.rtt {
            None => RttEstimate::new(sample),
            Some(RttEstimate { smoothed_rtt, rttvar }) => RttEstimate {
                smoothed_rtt: (7 * smoothed_rtt + sample) / 8,
                rttvar: (3 * rttvar + smoothed_rtt.abs_diff(sample)) / 4,
            },
        });
    }

    /// Declares packets lost, and queues their bytes for retransmission (RFC 9002, A.10).
    fn detect_lost_packets(&mut self, now: Duration) {
        let loss_delay = self.loss_delay();
        let is_ordered = self.reordering.window().is_zero();
        for (packet_number, slot) in (self.least_unacked..self.largest_acked).zip(&mut self.sent) {
            let is_lost = |sent: &mut SentPacket| {
                (is_ordered && packet_number + PACKET_THRESHOLD <= self.largest_acked)
                    || sent.time_sent + loss_delay <= now
            };
            if let Some(sent) = slot.take_if(is_lost) {
                let Chunk { start, length } = sent.chunk;
                if !sent.is_probe {
                    self.in_flight -= length;
                    if !self.acked.contains(start, start + length) {
                        self.pending.insert(start, start + length);
                    }
                }
                self.mtu.on_loss(now, packet_number);
                let SentPacket { chunk, time_sent, .. } = sent;
                self.reordering.on_loss(packet_number, LostPacket { chunk, time_sent });
                self.lost += 1;
            }
        }
        self.advance_least_unacked();
    }

    fn advance_least_unacked(&mut self) {
        while let Some(None) = self.sent.front() {
            self.sent.pop_front();
            self.least_unacked += 1;
        }
    }

    /// Returns the time threshold: a packet is lost if it is this old and a later one is
    /// acknowledged (RFC 9002, 6.1.2).
    fn loss_delay(&self) -> Duration {
        let smoothed_rtt = self.rtt.map_or(INITIAL_RTT, |rtt| rtt.smoothed_rtt);
        ((smoothed_rtt + self.reordering.window()) * 9 / 8).max(GRANULARITY)
    }

    /// Returns when the loss detection timer expires: at the time threshold of the oldest packet,
    /// or at the probe timeout (RFC 9002, 6.2).
    fn loss_detection_deadline(&self) -> Duration {
        match self.sent.front() {
            Some(Some(oldest)) if self.least_unacked < self.largest_acked => {
                oldest.time_sent + self.loss_delay()
            }
            Some(_) | None => {
                let RttEstimate { smoothed_rtt, rttvar } =
                    self.rtt.unwrap_or(RttEstimate::new(INITIAL_RTT));
                let pto = smoothed_rtt + (4 * rttvar).max(GRANULARITY) + GRANULARITY;
                self.active_at + (pto * (1 << self.pto_count.min(16))).min(MAX_PTO)
            }
        }
    }

    /// Declares overdue packets lost. If there are none, retransmits the oldest bytes as a probe
    /// (RFC 9002, A.9).
    pub(crate) fn on_loss_detection_timeout(&mut self, now: Duration, output: &mut Output<'_>) {
        let lost = self.lost;
        self.detect_lost_packets(now);
        if lost == self.lost {
            self.pto_count += 1;
            self.active_at = now;
            // The probe may exceed the window. Its acknowledgment shows which packets are lost.
            // The original stays in flight (RFC 9002, 6.2), because it may only be late. Otherwise,
            // no acknowledgment would count once the round trip has outgrown the timeout.
            if let Some(oldest) = self.sent.iter().flatten().find(|sent| !sent.is_probe) {
                self.mtu.on_timeout(now);
                let length = oldest.chunk.length.min(self.mtu.length());
                self.send(now, Chunk { length, ..oldest.chunk }, true, output);
            }
            self.send_fin(output);
        }
        self.transmit(now, output);
    }

    /// Bytes per second.
    fn rate(&self) -> f64 {
        self.bbr.pacing_rate().min(self.rate_limit)
    }

    /// Whether every byte is acknowledged.
    pub(crate) fn is_fully_acked(&self) -> bool {
        self.acked.contains(0, self.size)
    }

    /// Returns the offset up to which the driver may hash the file.
    pub(crate) fn hashable_length(&self) -> u64 {
        self.sent_end
    }

    pub(crate) fn view(&self) -> View {
        View {
            size: self.size,
            done: self.sent_end.saturating_sub(self.in_flight),
            resumed_from: 0,
            rate: self.bbr.bandwidth().min(self.rate_limit) as u64,
            cwnd: self.bbr.cwnd() as u64,
            in_flight: self.in_flight,
            smoothed_rtt_us: self.rtt.map_or(0, |rtt| rtt.smoothed_rtt.as_micros() as u64),
            sent: self.next_packet_number(),
            lost: self.lost,
            max_datagram_size: self.mtu.size(),
        }
    }
}
