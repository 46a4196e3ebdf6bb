//! The sending end: every packet has a number of its own, and the numbers that the receiver reports
//! show which bytes are lost. Loss detection is that of QUIC (RFC 9002, section 6).

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use crate::bbr::{Bbr, Snapshot};
use crate::path::Path;
use crate::ranges::Ranges;
use crate::receiver::ACK_LIMIT;
use crate::{Message, Part, Port, Timer, View};

/// A packet is lost when one that was sent so many later has arrived (RFC 9002, 6.1.1).
const PACKET_THRESHOLD: u64 = 3;
/// Timers of an operating system are no finer.
const GRANULARITY: Duration = Duration::from_millis(1);
/// The longest pause between two probes of a silent receiver.
const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// How often the observers of the receiver see what the sender sees.
const VIEW_INTERVAL: Duration = Duration::from_millis(50);
const FIRST_ROUND_TRIP: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Sent {
    part: Part,
    at: Duration,
    snapshot: Snapshot,
}

#[derive(Debug)]
pub(crate) struct Sender {
    size: u64,
    path: Path,
    /// Bytes to send, lost ones included.
    pending: Ranges,
    /// Packets by their number, from `least` on; `None` for those that arrived or are lost.
    sent: VecDeque<Option<Sent>>,
    least: u64,
    /// Bytes in the packets of `sent`.
    in_flight: u64,
    /// The highest number that has arrived.
    largest: u64,
    /// When a packet was last sent or acknowledged.
    active_at: Duration,
    /// Probes since the receiver last answered.
    probes: u32,
    /// Smoothed, and its mean deviation (RFC 9002, 5.3).
    round_trip: Option<(Duration, Duration)>,
    bbr: Bbr,
    /// The next packet may leave then.
    departure: Duration,
    /// Bytes per second.
    limit: f64,
    /// The end of the last part of the file that was sent.
    reached: u64,
    lost: u64,
    shown_at: Duration,
    /// Of the whole file, once the driver has computed it.
    pub(crate) hash: Option<String>,
}

impl Sender {
    /// A sender of the last bytes of a file.
    pub(crate) fn new(now: Duration, bytes: Range<u64>, path: Path, limit: Option<u64>) -> Self {
        Self {
            pending: Ranges::of(bytes.start, bytes.end),
            sent: VecDeque::new(),
            least: 0,
            in_flight: 0,
            largest: 0,
            active_at: now,
            probes: 0,
            round_trip: None,
            bbr: Bbr::new(),
            departure: now,
            limit: limit.map_or(f64::INFINITY, |limit| limit.max(1) as f64),
            reached: bytes.start.min(bytes.end),
            lost: 0,
            shown_at: now,
            hash: None,
            size: bytes.end,
            path,
        }
    }

    /// Sends what the window and the rate allow, or the hash once every byte has arrived.
    pub(crate) fn transmit(&mut self, now: Duration, port: &mut Port<'_>) {
        let seconds = |bytes: f64| Duration::from_secs_f64(bytes / self.rate());
        let burst = seconds(self.bbr.burst());
        // A late timer may catch up with one more burst.
        self.departure = self.departure.max(now.saturating_sub(2 * burst));
        let window = self.bbr.window();
        let has_room = |sender: &Self| (sender.in_flight as f64) < window;
        while self.departure <= now && has_room(self) && self.pending.count() > 0 {
            let length = self.path.next_length(now, self.next_number(), &self.pending);
            self.send(now, length, port);
        }
        if self.pending.count() > 0 && has_room(self) {
            port.out.arm(Timer::Send, (self.departure + burst).saturating_sub(now));
        }
        port.out.arm(Timer::Retry, self.retry_at().saturating_sub(now));
    }

    /// Sends the hash once every byte has arrived.
    pub(crate) fn finish(&self, port: &mut Port<'_>) {
        if self.has_arrived() {
            port.send(Message::Whole { hash: self.hash.clone() });
        }
    }

    fn next_number(&self) -> u64 {
        self.least + self.sent.len() as u64
    }

    /// Sends the first pending bytes, at most `length` of them.
    fn send(&mut self, now: Duration, length: u64, port: &mut Port<'_>) {
        let Some(part) = self.pending.take_first(length) else { return };
        let number = self.next_number();
        let snapshot = self.bbr.send(now, self.in_flight);
        self.active_at = now;
        self.sent.push_back(Some(Sent { part, at: now, snapshot }));
        self.in_flight += part.length;
        self.reached = self.reached.max(part.at + part.length);
        self.departure += Duration::from_secs_f64(part.length as f64 / self.rate());
        port.send(Message::Data { number, least: self.least, to: part.at, part });
    }

    /// The receiver has the packets with these numbers.
    pub(crate) fn acknowledge(
        &mut self,
        now: Duration,
        ranges: &[(u64, u64)],
        port: &mut Port<'_>,
    ) {
        let (mut bytes, mut newest) = (0, None);
        for (start, end) in ranges.iter().take(ACK_LIMIT) {
            let end = (*end).min(self.next_number());
            for number in (*start).max(self.least)..end {
                let slot = &mut self.sent[(number - self.least) as usize];
                let Some(sent) = slot.take() else { continue };
                bytes += sent.part.length;
                self.path.on_ack(now, number);
                if newest.as_ref().is_none_or(|(other, _)| *other < number) {
                    newest = Some((number, sent));
                }
            }
        }
        (self.active_at, self.probes) = (now, 0);
        if let Some((number, newest)) = newest {
            self.largest = self.largest.max(number);
            self.in_flight -= bytes;
            self.measure_round_trip(now - newest.at);
            self.find_losses(now);
            let is_idle = self.pending.count() == 0;
            self.bbr.acknowledge(now, bytes, &newest.snapshot, self.in_flight, is_idle);
            self.finish(port);
        }
        if self.shown_at + VIEW_INTERVAL <= now {
            self.shown_at = now;
            port.send(Message::Progress(self.view()));
        }
        self.transmit(now, port);
    }

    fn measure_round_trip(&mut self, sample: Duration) {
        self.round_trip = Some(match self.round_trip {
            None => (sample, sample / 2),
            Some((smoothed, deviation)) => {
                ((7 * smoothed + sample) / 8, (3 * deviation + smoothed.abs_diff(sample)) / 4)
            }
        });
    }

    /// Puts the bytes of lost packets back.
    fn find_losses(&mut self, now: Duration) {
        let patience = self.patience();
        for (number, slot) in (self.least..self.largest).zip(&mut self.sent) {
            let is_lost = |sent: &mut Sent| {
                number + PACKET_THRESHOLD <= self.largest || sent.at + patience <= now
            };
            if let Some(sent) = slot.take_if(is_lost) {
                self.pending.insert(sent.part.at, sent.part.at + sent.part.length);
                self.in_flight -= sent.part.length;
                self.path.on_loss(now, number);
                self.lost += 1;
            }
        }
        self.forget();
    }

    fn forget(&mut self) {
        while let Some(None) = self.sent.front() {
            self.sent.pop_front();
            self.least += 1;
        }
    }

    /// A packet is lost when a later one arrived so long after it was sent (RFC 9002, 6.1.2).
    fn patience(&self) -> Duration {
        let (smoothed, _) = self.round_trip.unwrap_or((FIRST_ROUND_TRIP, Duration::ZERO));
        (smoothed * 9 / 8).max(GRANULARITY)
    }

    /// When a packet is lost, or when to probe a silent receiver (RFC 9002, 6.2).
    fn retry_at(&self) -> Duration {
        match self.sent.front() {
            Some(Some(oldest)) if self.least < self.largest => oldest.at + self.patience(),
            Some(_) | None => {
                let (smoothed, deviation) =
                    self.round_trip.unwrap_or((FIRST_ROUND_TRIP, FIRST_ROUND_TRIP / 2));
                let pause = smoothed + (4 * deviation).max(GRANULARITY) + GRANULARITY;
                self.active_at + (pause * (1 << self.probes.min(16))).min(PROBE_LIMIT)
            }
        }
    }

    pub(crate) fn retry(&mut self, now: Duration, port: &mut Port<'_>) {
        let lost = self.lost;
        self.find_losses(now);
        if lost == self.lost {
            self.probes += 1;
            self.active_at = now;
            // Beyond the window: its acknowledgement shows which others are lost.
            if let Some(Sent { part, .. }) = self.sent.front_mut().and_then(Option::take) {
                self.pending.insert(part.at, part.at + part.length);
                self.in_flight -= part.length;
                self.path.on_loss(now, self.least);
                self.path.on_timeout(now);
                self.lost += 1;
                self.forget();
                self.send(now, self.path.length(), port);
            }
            self.finish(port);
        }
        self.transmit(now, port);
    }

    /// Bytes per second.
    fn rate(&self) -> f64 {
        self.bbr.pacing_rate().min(self.limit)
    }

    /// Whether the receiver has every byte.
    pub(crate) fn has_arrived(&self) -> bool {
        self.pending.count() == 0 && self.in_flight == 0
    }

    /// The driver may read the file up to here.
    pub(crate) fn reached(&self) -> u64 {
        self.reached
    }

    pub(crate) fn view(&self) -> View {
        View {
            size: self.size,
            done: self.reached.saturating_sub(self.in_flight),
            rate: self.bbr.bandwidth().min(self.limit) as u64,
            window: self.bbr.window() as u64,
            in_flight: self.in_flight,
            round_trip_us: self.round_trip.map_or(0, |(smoothed, _)| smoothed.as_micros() as u64),
            sent: self.next_number(),
            lost: self.lost,
            datagram: self.path.size(),
        }
    }
}
