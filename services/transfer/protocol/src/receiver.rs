//! The receiving side. It writes every chunk at its offset, and acknowledges ranges of packet
//! numbers like QUIC's ACK frames do (RFC 9000, section 19.3).

use std::time::Duration;

use crate::ranges::RangeSet;
use crate::{Chunk, Message, Output, Record, Timer, View};

/// The number of the newest ranges that every acknowledgment repeats.
const MAX_ACKED_RANGES: usize = 64;
/// The maximum number of ranges in one message, so that it fits the smallest datagram.
pub(crate) const MAX_RANGES_PER_ACK: usize = 16;
/// The maximum number of gaps. Beyond it new chunks are ignored, so that a hostile sender cannot
/// exhaust the memory.
const MAX_GAPS: usize = 65_536;

#[derive(Debug)]
pub(crate) struct Receiver {
    size: u64,
    /// The received bytes of the file.
    received: RangeSet,
    /// The received packet numbers that the sender still waits for.
    packet_numbers: RangeSet,
    /// The numbers that have arrived out of order since the last acknowledgment.
    overtaken: RangeSet,
    least_unacked: u64,
    is_ack_due: bool,
    /// The length of the prefix that the driver has recorded for resumption.
    progress: u64,
    /// The last statistics of the sender.
    pub(crate) sender: View,
    /// The offset at which the transfer began or was resumed.
    pub(crate) from: u64,
    /// The hash of the received bytes, once the driver has computed it.
    pub(crate) hash: Option<String>,
    /// The hash of the sender's file, once it is known.
    pub(crate) expected: Option<String>,
}

impl Receiver {
    pub(crate) fn new(size: u64, from: u64) -> Self {
        let from = from.min(size);
        Self {
            size,
            received: RangeSet::of(0, from),
            packet_numbers: RangeSet::default(),
            overtaken: RangeSet::default(),
            least_unacked: 0,
            is_ack_due: false,
            progress: from,
            sender: View::default(),
            from,
            hash: None,
            expected: None,
        }
    }

    /// Writes a new chunk at its offset, and schedules an acknowledgment.
    pub(crate) fn receive(
        &mut self,
        packet_number: u64,
        least_unacked: u64,
        offset: u64,
        chunk: Chunk,
        output: &mut Output<'_>,
    ) {
        self.least_unacked = self.least_unacked.max(least_unacked);
        self.packet_numbers.remove_before(self.least_unacked);
        let fits = offset <= self.size && chunk.length <= self.size - offset;
        let gaps = self.received.count().max(self.packet_numbers.count() + self.overtaken.count());
        if !fits || MAX_GAPS <= gaps {
            return;
        }
        let next = packet_number.saturating_add(1);
        // A packet that the sender has given up is acknowledged too, so that it learns its mistake.
        if self.least_unacked <= packet_number && !self.packet_numbers.insert(packet_number, next) {
            return;
        }
        if self.packet_numbers.descending().next().is_none_or(|(_, end)| next < end) {
            self.overtaken.insert(packet_number, next);
        }
        // Chunks overlap after the MTU has changed. Bytes that may already be hashed are not
        // rewritten.
        let known = self.contiguous_length().saturating_sub(offset);
        if self.received.insert(offset, offset + chunk.length) {
            let chunk = Chunk { start: chunk.start + known, length: chunk.length - known };
            output.out.persist(Record::Write { offset: offset + known, chunk });
        }
        // The driver fires timers after it has passed on all received datagrams, so one
        // acknowledgment covers a whole batch.
        if !self.is_ack_due {
            self.is_ack_due = true;
            output.out.arm(Timer::Ack, Duration::ZERO);
        }
    }

    /// Records the progress, and acknowledges the ranges of packet numbers that have arrived.
    pub(crate) fn acknowledge(&mut self, output: &mut Output<'_>) {
        self.is_ack_due = false;
        // Progress is recorded first, so that a restarted receiver does not request bytes that it
        // has acknowledged in order.
        if self.progress < self.received.prefix() {
            self.progress = self.received.prefix();
            output.out.persist(Record::Progress(self.contiguous_length()));
        }
        let mut ranges: Vec<_> = self.packet_numbers.descending().take(MAX_ACKED_RANGES).collect();
        let lowest = ranges.last().map_or(u64::MAX, |(start, _)| *start);
        let overtaken = std::mem::take(&mut self.overtaken);
        ranges.extend(overtaken.descending().filter(|(start, _)| *start < lowest));
        // The oldest ranges go first, or the sender would declare them lost.
        for ranges in ranges.chunks(MAX_RANGES_PER_ACK).rev() {
            output.send(Message::Ack { ranges: ranges.to_vec() });
        }
    }

    /// Whether the hashes are equal, once both are known.
    pub(crate) fn hashes_match(&self) -> Option<bool> {
        Some(self.hash.as_ref()? == self.expected.as_ref()?)
    }

    /// Returns the length of the contiguous prefix that has arrived.
    pub(crate) fn contiguous_length(&self) -> u64 {
        self.received.prefix()
    }

    pub(crate) fn view(&self) -> View {
        View { size: self.size, done: self.contiguous_length(), ..self.sender.clone() }
    }
}
