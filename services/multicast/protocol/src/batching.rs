//! Batching. In `lamport.rs`, one multicast among n members costs n(n - 1) network messages, most
//! of which are ACKs (see the lesson `batching`). This layer keeps the clock, the queue and the
//! delivery condition of `lamport.rs`, but replaces the two message types with packets:
//!
//! - Posts that wait together form one batch with one timestamp.
//! - One packet acknowledges everything that has arrived, even if the packet also carries a batch.
//! - Heartbeats repeat acknowledgements, so an acknowledgement doesn't advance any clock, although
//!   it carries a clock value. This is safe because the order needs the Clock Condition to hold
//!   only for sending and receiving batches.

use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::lamport::{Clock, Timestamp};
use crate::messages::{AckVector, Batch, Content, Message, Packet, Post, Timer};
use crate::{MAX_POST_BYTES, Multicast};

/// The maximum size of a batch, in bytes.
const MAX_BATCH_BYTES: usize = MAX_POST_BYTES;
/// The maximum number of posts that wait for the next batch.
const MAX_UNSENT_POSTS: usize = 1024;
/// The maximum size of those posts, in bytes. Every later post has to wait for them.
const MAX_UNSENT_BYTES: usize = 1 << 20;
/// The maximum number of this node's batches that are sent and not yet delivered.
const WINDOW: usize = 8;

impl Multicast {
    /// Keeps a post for the next batch, which is sent once the driver has no more input.
    pub(crate) fn add_to_batch(&mut self, post: Post, out: &mut Outbox<Self>) {
        let has_room = self.unsent.len() < MAX_UNSENT_POSTS && self.unsent_bytes < MAX_UNSENT_BYTES;
        if self.accept(&post, has_room, out) {
            self.unsent_bytes += post.size();
            self.unsent.push_back(post);
            out.arm(Timer::Flush, Duration::ZERO);
        }
    }

    /// Multicasts the waiting posts as one batch, or only an acknowledgement.
    pub(crate) fn flush(&mut self, out: &mut Outbox<Self>) {
        if !self.is_active() {
            return;
        }
        let after = self.sent;
        let batch = self.next_batch();
        if batch.is_none() && !self.must_acknowledge {
            return;
        }
        self.must_acknowledge = false;
        for member in self.view.members.iter().filter(|member| **member != self.config.me) {
            let packet = self.packet(after, batch.iter().cloned().collect());
            out.send(*member, Message::Packet(packet));
        }
        if batch.is_some() && !self.unsent.is_empty() {
            out.arm(Timer::Flush, Duration::ZERO);
        }
        self.deliver_stable(out);
    }

    /// Stamps and queues the next batch, if there are posts and the window has room.
    fn next_batch(&mut self) -> Option<Batch> {
        let in_flight = self.lamport.queue.keys().filter(|stamp| stamp.sender == self.config.me);
        if self.unsent.is_empty() || in_flight.count() >= WINDOW {
            return None;
        }
        let mut posts = Vec::new();
        let mut size = 0;
        while let Some(post) = self.unsent.pop_front_if(|post| {
            size += post.size();
            posts.is_empty() || size <= MAX_BATCH_BYTES
        }) {
            self.unsent_bytes -= post.size();
            posts.push(post);
        }
        let content = Content::of_posts(posts);
        let timestamp = self.lamport.queue_own(content.clone());
        self.sent = timestamp.clock;
        self.record_receipt(timestamp, timestamp.clock);
        Some(Batch::new(timestamp, content))
    }

    pub(crate) fn packet(&self, after: Clock, batches: Vec<Batch>) -> Packet {
        Packet { view: self.view.id, after, acks: self.ack_vector(), batches }
    }

    pub(crate) fn ack_vector(&self) -> AckVector {
        let mut acks = self.lamport.latest.clone();
        acks.insert(self.config.me, self.lamport.clock);
        acks
    }

    /// Records the acknowledgements in a packet of this node's view, and queues its new batches.
    pub(crate) fn on_packet(&mut self, from: NodeId, packet: Packet, out: &mut Outbox<Self>) {
        if packet.view != self.view.id || !self.is_active() {
            return;
        }
        let is_first = !self.lamport.acknowledged.contains_key(&from);
        if is_first {
            self.on_member_started(from);
        }
        for (&sender, &clock) in &packet.acks {
            self.lamport.record_ack(from, Timestamp { clock, sender });
        }
        if is_first || !packet.batches.is_empty() {
            self.must_acknowledge = true;
            out.arm(Timer::Flush, Duration::ZERO);
        }
        if self.is_in_order(from, &packet) {
            let received = self.received(from);
            for batch in packet.batches {
                let (timestamp, content) = batch.into_parts();
                if timestamp.sender == from && timestamp.clock > received {
                    self.lamport.queue_received(timestamp, content);
                    self.record_receipt(timestamp, self.lamport.clock);
                }
            }
            self.lamport.record_clock(from, packet.acks.get(&from).copied().unwrap_or_default());
        }
        self.deliver_stable(out);
    }

    /// Returns the clock up to which all batches of `member` have arrived.
    pub(crate) fn received(&self, member: NodeId) -> Clock {
        self.lamport.latest.get(&member).copied().unwrap_or_default()
    }

    fn deliver_stable(&mut self, out: &mut Outbox<Self>) {
        if self.lamport.acknowledged.len() + 1 == self.view.members.len() {
            // All members have started the view, so every majority of the old nodes knows of it.
            self.configuration.old = None;
        }
        while let Some((timestamp, content)) = self.lamport.next_delivery() {
            self.deliver(Batch::new(timestamp, content), out);
            if timestamp.sender == self.config.me && !self.unsent.is_empty() {
                // The window has room again.
                out.arm(Timer::Flush, Duration::ZERO);
            }
        }
    }
}
