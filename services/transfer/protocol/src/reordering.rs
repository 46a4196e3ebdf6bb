//! Tolerance for reordering (RFC 9002, section 6.1).
//!
//! Loss detection takes a packet that others have overtaken for lost. On a path whose delay varies,
//! that is most packets, so the sender would repeat almost everything and find hardly any
//! bandwidth. It therefore remembers the packets that it has declared lost, and measures how late
//! the overtaken ones are. As in RACK (RFC 8985), only time then decides what is lost, until the
//! path has kept its order for a while.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::Chunk;

/// How long a lost packet is remembered, and so the most that a packet can be late.
const MEMORY: Duration = Duration::from_secs(1);
/// A measurement counts for at least this many round trips, and at most twice as many.
const PERIOD_ROUND_TRIPS: u32 = 8;

/// A packet that was declared lost.
#[derive(Debug)]
pub(crate) struct LostPacket {
    pub(crate) chunk: Chunk,
    pub(crate) time_sent: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Reordering {
    lost: BTreeMap<u64, LostPacket>,
    /// The round trip of the packet with the largest acknowledged number.
    leading_rtt: Duration,
    /// The largest lateness in the previous period and in this one.
    lateness: [Duration; 2],
    period_start: Duration,
}

impl Reordering {
    /// Returns how much longer than the others a packet may take. It is zero on an ordered path.
    pub(crate) fn window(&self) -> Duration {
        self.lateness[0].max(self.lateness[1])
    }

    pub(crate) fn on_loss(&mut self, packet_number: u64, packet: LostPacket) {
        self.lost.insert(packet_number, packet);
    }

    /// Removes and returns the packets with these numbers that were wrongly declared lost.
    pub(crate) fn take_found(&mut self, numbers: Range<u64>) -> Vec<LostPacket> {
        if numbers.is_empty() {
            return Vec::new();
        }
        self.lost.extract_if(numbers, |_, _| true).map(|(_, packet)| packet).collect()
    }

    /// Records the round trip of a packet that a later one has overtaken.
    pub(crate) fn on_overtaken(&mut self, rtt: Duration) {
        let lateness = rtt.saturating_sub(self.leading_rtt).min(MEMORY);
        self.lateness[1] = self.lateness[1].max(lateness);
    }

    /// Records the round trip of the packet with the largest number so far, and forgets what is
    /// old.
    pub(crate) fn on_largest_acked(&mut self, now: Duration, rtt: Duration) {
        self.leading_rtt = rtt;
        if self.period_start + PERIOD_ROUND_TRIPS * (rtt + self.window()) <= now {
            self.period_start = now;
            self.lateness = [self.lateness[1], Duration::ZERO];
        }
        while let Some(oldest) = self.lost.first_entry()
            && oldest.get().time_sent + rtt + MEMORY <= now
        {
            oldest.remove();
        }
    }
}
