//! The receiving end: writes every part where it belongs, and reports the numbers of the packets
//! that have arrived.

use std::time::Duration;

use crate::ranges::Ranges;
use crate::{Message, Part, Port, Record, Timer, View};

/// Ranges that are reported at once. Older ones were in earlier acknowledgements.
const REPORT_LIMIT: usize = 64;
/// Ranges in one message. It then fits the shortest datagram, whatever the way back carries.
pub(crate) const ACK_LIMIT: usize = 16;
/// Gaps that are kept track of. With more of them new parts are ignored, so that a hostile sender
/// cannot fill the memory.
const GAP_LIMIT: usize = 65_536;

#[derive(Debug)]
pub(crate) struct Receiver {
    size: u64,
    /// Bytes of the file.
    received: Ranges,
    /// Packets. A repeated one is ignored, as is one from before the sender's oldest.
    numbers: Ranges,
    least: u64,
    is_ack_due: bool,
    /// Bytes from the beginning that the driver remembers.
    progress: u64,
    /// The last view of the sender.
    pub(crate) sender: View,
    /// Where the transfer began or was resumed.
    pub(crate) from: u64,
    /// Of the bytes that are here, once the driver has computed it.
    pub(crate) hash: Option<String>,
    /// Of the sender's file, once it is known.
    pub(crate) expected: Option<String>,
}

impl Receiver {
    pub(crate) fn new(size: u64, from: u64) -> Self {
        let from = from.min(size);
        Self {
            size,
            received: Ranges::of(0, from),
            numbers: Ranges::default(),
            least: 0,
            is_ack_due: false,
            progress: from,
            sender: View::default(),
            from,
            hash: None,
            expected: None,
        }
    }

    pub(crate) fn receive(
        &mut self,
        (number, least): (u64, u64),
        to: u64,
        part: Part,
        port: &mut Port<'_>,
    ) {
        self.least = self.least.max(least);
        self.numbers.forget_before(self.least);
        let fits = to <= self.size && part.length <= self.size - to;
        let has_room = self.received.count().max(self.numbers.count()) < GAP_LIMIT;
        if !fits || !has_room || number < self.least {
            return;
        }
        if !self.numbers.insert(number, number.saturating_add(1)) {
            return;
        }
        // Parts overlap when their length has changed. Bytes that may be hashed are not replaced.
        let known = self.reached().saturating_sub(to);
        if self.received.insert(to, to + part.length) {
            let part = Part { at: part.at + known, length: part.length - known };
            port.out.persist(Record::Write { to: to + known, part });
        }
        // The driver fires timers after it has passed on everything that has arrived, so one
        // acknowledgement answers a whole batch.
        if !self.is_ack_due {
            self.is_ack_due = true;
            port.out.arm(Timer::Ack, Duration::ZERO);
        }
    }

    pub(crate) fn acknowledge(&mut self, port: &mut Port<'_>) {
        self.is_ack_due = false;
        // First, so that a restarted receiver asks for nothing that it has acknowledged in order.
        if self.progress < self.received.prefix() {
            self.progress = self.received.prefix();
            port.out.persist(Record::Progress(self.reached()));
        }
        let ranges = self.numbers.newest().take(REPORT_LIMIT).collect::<Vec<_>>();
        // The oldest first, or the sender would take them for lost.
        for ranges in ranges.chunks(ACK_LIMIT).rev() {
            port.send(Message::Ack { ranges: ranges.to_vec() });
        }
    }

    /// Whether the hashes are equal, once both are known.
    pub(crate) fn is_whole(&self) -> Option<bool> {
        Some(self.hash.as_ref()? == self.expected.as_ref()?)
    }

    /// The bytes up to here have arrived.
    pub(crate) fn reached(&self) -> u64 {
        self.received.prefix()
    }

    pub(crate) fn view(&self) -> View {
        View { size: self.size, done: self.reached(), ..self.sender.clone() }
    }
}
