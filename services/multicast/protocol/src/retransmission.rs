//! Retransmission. Without it, one lost message stops the group forever (see the lesson `packets`).
//!
//! Each heartbeat repeats the sender's acknowledgements, and after a loss also the batches
//! that the receiver has not acknowledged. A packet states the clock after which its batches begin,
//! so the receiver can detect a gap and wait for the retransmission. Together, these rules provide
//! the reliable FIFO channels that `lamport.rs` assumes.
//!
//! A late acknowledgement doesn't prove a loss. On a slow link the batches may still be in flight,
//! and a copy in every heartbeat would congest the link until the members suspect each other. So
//! heartbeats echo the sequence number of the last one received. A batch counts as lost only when a
//! heartbeat that was sent after it has arrived.

use protocol::NodeId;

use crate::Multicast;
use crate::lamport::Clock;
use crate::messages::{Batch, Packet};

/// A heartbeat that follows some batches to a member, and whose echo shows whether they are lost.
#[derive(Debug, Default)]
pub(crate) struct LossProbe {
    /// The heartbeat's sequence number.
    sequence: u64,
    /// The clock of the last batch before it.
    sent: Clock,
    /// Whether the member has received this heartbeat or a later one.
    has_arrived: bool,
}

impl Multicast {
    /// Returns the packet for a heartbeat. If a batch was lost, it retransmits all that the member
    /// has not acknowledged.
    pub(crate) fn retransmission_for(&mut self, member: NodeId) -> Option<Packet> {
        if !self.is_active() || !self.view.members.contains(&member) {
            return None;
        }
        let me = self.config.me;
        let acknowledged = self.lamport.acknowledged.get(&member).and_then(|acks| acks.get(&me));
        let acknowledged = acknowledged.copied().unwrap_or(self.view.clock);
        let peer = self.peers.get_mut(&member)?;
        let is_missing = acknowledged < peer.probe.sent;
        // A member that still waits for the history would drop the batches.
        let is_due = is_missing && peer.probe.has_arrived && peer.view == self.view.id;
        if is_due || !is_missing {
            peer.probe =
                LossProbe { sequence: self.heartbeats, sent: self.sent, has_arrived: false };
        }
        if !is_due {
            return Some(self.packet(self.sent, Vec::new()));
        }
        let queue = self.lamport.queue.iter();
        let missing = queue.filter(|(stamp, _)| stamp.sender == me && stamp.clock > acknowledged);
        let batches = missing.map(|(timestamp, content)| Batch::new(*timestamp, content.clone()));
        Some(self.packet(acknowledged, batches.collect()))
    }

    /// Records which of this node's heartbeats a member had received when it sent its latest
    /// acknowledgements.
    pub(crate) fn on_echo(&mut self, member: NodeId, echo: u64) {
        if let Some(peer) = self.peers.get_mut(&member) {
            peer.probe.has_arrived = peer.probe.sequence <= echo;
        }
    }

    /// Whether no earlier batch of the sender is missing. After a gap, the packet's clock must not
    /// count, because this node would deliver past the missing batch.
    pub(crate) fn is_in_order(&self, from: NodeId, packet: &Packet) -> bool {
        packet.after <= self.received(from)
    }
}
