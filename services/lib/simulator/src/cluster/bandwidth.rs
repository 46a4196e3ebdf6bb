//! Links with limited bandwidth. A message occupies its link for a time that depends on its size,
//! and later messages wait behind it. The queue has no limit, so the delay keeps growing if a
//! protocol sends more than the link can carry.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{NodeId, Protocol, TRANSFER_HINT_INTERVAL};

use super::member::Arrival;
use super::{Event, Simulator};

pub(super) struct Bandwidth<P: Protocol> {
    bits_per_second: u64,
    size: fn(&P::Message) -> usize,
    /// When each link `(from, to)` has sent all its messages.
    free_at: BTreeMap<(NodeId, NodeId), Duration>,
}

impl<P: Protocol> Simulator<P> {
    /// Limits each direction of each link to this bandwidth. `size` returns the bytes of a message.
    /// Both ends of a long message receive [`protocol::Input::Transferring`] until it has arrived.
    ///
    /// # Panics
    ///
    /// The bandwidth is zero.
    pub fn set_bandwidth(&mut self, bits_per_second: u64, size: fn(&P::Message) -> usize) {
        assert!(0 < bits_per_second, "the bandwidth must be positive; use a partition instead");
        let free_at = self.bandwidth.take().map(|before| before.free_at).unwrap_or_default();
        self.bandwidth = Some(Bandwidth { bits_per_second, size, free_at });
    }

    /// Calls [`Protocol::set_link_margin`] on all running nodes. Unlike a real host, the simulator
    /// doesn't measure its links.
    pub fn set_link_margin(&mut self, margin: Duration) {
        for (_, member) in &mut self.members {
            if let Some(incarnation) = &mut member.incarnation {
                incarnation.protocol.set_link_margin(margin);
            }
        }
    }

    /// Queues a message on its link, and returns when its last byte is sent.
    pub(super) fn occupy_link(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &P::Message,
        latency: Duration,
    ) -> Duration {
        let Some(bandwidth) = &mut self.bandwidth else { return self.now };
        let bytes = (bandwidth.size)(message) as u64;
        let duration = Duration::from_nanos(8_000_000_000 * bytes / bandwidth.bits_per_second);
        let free_at = bandwidth.free_at.entry((from, to)).or_default();
        let start = self.now.max(*free_at);
        let end = start + duration;
        *free_at = end;
        self.counts.bytes += bytes;
        let mut at = start;
        while TRANSFER_HINT_INTERVAL < duration && at < end {
            self.schedule(at + latency, Event::Arrive(to, Arrival::Transferring(from)));
            // The sender learns of the progress from the receiver.
            self.schedule(at + 2 * latency, Event::Arrive(from, Arrival::Transferring(to)));
            at += TRANSFER_HINT_INTERVAL;
        }
        end
    }

    /// Whether a hint about `peer` can reach `node`.
    pub(super) fn is_connected(&self, peer: NodeId, node: NodeId) -> bool {
        let is_cut = self.is_partitioned(peer, node) || self.is_partitioned(node, peer);
        self.is_up(peer) && !self.is_paused(peer) && !is_cut
    }
}
