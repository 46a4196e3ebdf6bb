//! Links with limited bandwidth. A message occupies its link for a time that depends on its size,
//! and later messages wait behind it. The queue has no limit, so the delay keeps growing if a
//! protocol sends more than the link can carry.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::links::PIECE_BYTES;
use protocol::{NodeId, Protocol};

use super::Simulator;

/// The size of a message, in bytes, unless the protocol's test or model knows better.
pub(crate) const USUAL_SIZE: usize = 100;

pub(super) struct Bandwidth<P: Protocol> {
    size: fn(&P::Message) -> usize,
    /// When each link `(from, to)` has sent all its messages.
    free_at: BTreeMap<(NodeId, NodeId), Duration>,
}

impl<P: Protocol> Default for Bandwidth<P> {
    fn default() -> Self {
        Self { size: |_| USUAL_SIZE, free_at: BTreeMap::new() }
    }
}

impl<P: Protocol> Simulator<P> {
    /// Limits each direction of each link to this bandwidth, until the fault profile is replaced.
    /// `size` returns the bytes of a message.
    pub fn set_bandwidth(&mut self, bits_per_second: u64, size: fn(&P::Message) -> usize) {
        self.profile.bandwidth = bits_per_second;
        self.bandwidth.size = size;
    }

    /// Queues a message on its link, and returns when its last byte is sent.
    pub(super) fn occupy_link(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &P::Message,
        latency: Duration,
    ) -> Duration {
        let bits_per_second = self.profile.bandwidth;
        if bits_per_second == 0 {
            return self.now;
        }
        let bytes = (self.bandwidth.size)(message);
        self.counts.bytes += bytes as u64;
        let start =
            self.bandwidth.free_at.get(&(from, to)).map_or(self.now, |at| self.now.max(*at));
        let mut end = start;
        for piece in 1..=bytes.div_ceil(PIECE_BYTES) {
            let sent = bytes.min(piece * PIECE_BYTES) as u64;
            end = start + Duration::from_nanos(8_000_000_000 * sent / bits_per_second);
            self.schedule_piece(end + latency, from, to);
        }
        self.bandwidth.free_at.insert((from, to), end);
        end
    }
}
