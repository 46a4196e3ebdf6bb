//! The order within a view: Lamport's total order, with acknowledgements.
//!
//! Each packet contains how far its sender has received every member. A batch is delivered when it
//! is the first one in the order of (clock, sender), when later packets of every member have
//! arrived, so that nothing can precede it, and when every member has it, so that no crash can
//! undo the delivery.

use std::time::Duration;

use protocol::{NodeId, Outbox};

use crate::vocabulary::{
    Batch, Clock, Heard, LastPost, Message, Notification, Packet, Post, Stamp, Timer,
};
use crate::{Multicast, POST_LIMIT};

/// The size of a batch, in bytes.
const BATCH_LIMIT: usize = POST_LIMIT;
/// Own batches that are sent and not delivered.
const WINDOW: usize = 8;
/// How many authors are remembered, to recognise repeated posts.
const AUTHOR_LIMIT: usize = 1_000;

impl Multicast {
    /// This node's Lamport clock.
    pub(crate) fn clock(&self) -> Clock {
        let own = self.heard.get(&self.config.me).and_then(|heard| heard.get(&self.config.me));
        own.copied().unwrap_or_default()
    }

    fn set_clock(&mut self, clock: Clock) {
        let me = self.config.me;
        self.heard.entry(me).or_default().insert(me, clock);
    }

    /// Multicasts the queued posts as one batch, or only an acknowledgement.
    pub(crate) fn flush(&mut self, out: &mut Outbox<Self>) {
        if !self.is_active() {
            return;
        }
        let batch = self.next_batch();
        if batch.is_none() && !self.must_acknowledge {
            return;
        }
        let after = self.sent;
        if let Some(batch) = &batch {
            self.set_clock(batch.stamp.clock);
            self.sent = batch.stamp.clock;
            self.pending.insert(batch.stamp, batch.clone());
            self.note_receipt(batch.stamp);
        }
        self.must_acknowledge = false;
        for member in self.view.members.iter().filter(|member| **member != self.config.me) {
            let packet = self.packet(after, batch.iter().cloned().collect());
            out.send(*member, Message::Packet(packet));
        }
        if batch.is_some() && !self.queue.is_empty() {
            out.arm(Timer::Flush, Duration::ZERO);
        }
        self.deliver_stable(out);
    }

    fn next_batch(&mut self) -> Option<Batch> {
        let own = self.pending.keys().filter(|stamp| stamp.sender == self.config.me);
        if own.count() >= WINDOW {
            return None;
        }
        let (mut posts, mut size) = (Vec::new(), 0);
        while let Some(post) = self.queue.pop_front_if(|post| {
            size += post.size();
            posts.is_empty() || size <= BATCH_LIMIT
        }) {
            posts.push(post);
        }
        let stamp = Stamp { clock: Clock(self.clock().0 + 1), sender: self.config.me };
        let batch = Batch { stamp, posts: posts.into(), members: [].into() };
        (!batch.posts.is_empty()).then_some(batch)
    }

    fn packet(&self, after: Clock, batches: Vec<Batch>) -> Packet {
        let heard = self.heard[&self.config.me].clone();
        Packet { view: self.view.id, after, heard, batches }
    }

    /// The packet in a heartbeat. It repeats what the member has not acknowledged since the last
    /// heartbeat.
    pub(crate) fn repeat_for(&self, member: NodeId) -> Option<Packet> {
        if !self.is_active() || !self.view.members.contains(&member) {
            return None;
        }
        let acknowledged = self.heard.get(&member).and_then(|heard| heard.get(&self.config.me));
        let acknowledged = acknowledged.copied().unwrap_or(self.view.clock);
        if acknowledged >= self.sent_before {
            return Some(self.packet(self.sent, Vec::new()));
        }
        let own = self.pending.values().filter(|batch| batch.stamp.sender == self.config.me);
        let missing = own.filter(|batch| batch.stamp.clock > acknowledged);
        Some(self.packet(acknowledged, missing.cloned().collect()))
    }

    pub(crate) fn on_packet(&mut self, from: NodeId, packet: Packet, out: &mut Outbox<Self>) {
        if packet.view != self.view.id || !self.is_active() {
            return;
        }
        let is_first = !self.heard.contains_key(&from);
        let theirs = self.heard.entry(from).or_default();
        for (member, clock) in &packet.heard {
            let known = theirs.entry(*member).or_default();
            *known = (*known).max(*clock);
        }
        if is_first || !packet.batches.is_empty() {
            self.must_acknowledge = true;
            out.arm(Timer::Flush, Duration::ZERO);
        }
        let received = self.received(from);
        // Otherwise an earlier packet is missing. The sender will repeat it.
        if packet.after <= received {
            for batch in packet.batches {
                if batch.stamp.sender == from && batch.stamp.clock > received {
                    self.set_clock(Clock(self.clock().max(batch.stamp.clock).0 + 1));
                    self.note_receipt(batch.stamp);
                    self.pending.insert(batch.stamp, batch);
                }
            }
            let heard: &mut Heard = self.heard.entry(self.config.me).or_default();
            let sent = packet.heard.get(&from).copied().unwrap_or_default();
            heard.insert(from, received.max(sent));
        }
        self.deliver_stable(out);
    }

    /// All batches of `member` up to this clock have arrived.
    fn received(&self, member: NodeId) -> Clock {
        self.heard[&self.config.me].get(&member).copied().unwrap_or_default()
    }

    /// Whether every member has this batch, and nothing can precede it any more.
    fn is_stable(&self, stamp: Stamp) -> bool {
        self.view.members.iter().filter(|member| **member != self.config.me).all(|member| {
            // A member that has sent something in this view has all batches from before it.
            let has_it = self.heard.get(member).is_some_and(|heard| {
                stamp.clock <= self.view.clock || heard.get(&stamp.sender) >= Some(&stamp.clock)
            });
            has_it && self.received(*member) >= stamp.clock
        })
    }

    fn deliver_stable(&mut self, out: &mut Outbox<Self>) {
        while let Some((stamp, _)) = self.pending.first_key_value()
            && self.is_stable(*stamp)
        {
            self.deliver_first(out);
        }
    }

    /// Delivers the first pending batch, without the posts that were delivered before.
    pub(crate) fn deliver_first(&mut self, out: &mut Outbox<Self>) {
        let Some((stamp, mut batch)) = self.pending.pop_first() else { return };
        let posts = batch.posts.clone();
        let is_new = posts.iter().map(|post| self.remember(post, stamp)).collect::<Vec<_>>();
        if is_new.contains(&false) {
            let new = posts.iter().zip(is_new).filter(|(_, is_new)| *is_new);
            batch.posts = new.map(|(post, _)| post.clone()).collect();
        }
        self.history.push(batch.clone());
        out.notify(Notification::Delivered(batch));
        if stamp.sender == self.config.me {
            for post in posts.iter() {
                self.confirm((post.author, post.number), out);
            }
            if !self.queue.is_empty() {
                out.arm(Timer::Flush, Duration::ZERO);
            }
        }
    }

    /// Remembers a post as the last one of its author. Returns false if it is a repetition.
    fn remember(&mut self, post: &Post, stamp: Stamp) -> bool {
        if self.was_delivered((post.author, post.number)) {
            return false;
        }
        self.authors.insert(post.author, LastPost { number: post.number, stamp });
        if self.authors.len() > AUTHOR_LIMIT {
            let oldest = self.authors.iter().min_by_key(|(_, last)| last.stamp);
            let oldest = *oldest.expect("there are many").0;
            self.authors.remove(&oldest);
        }
        true
    }

    /// Whether this post of an author was delivered before.
    pub(crate) fn was_delivered(&self, (author, number): (u64, u64)) -> bool {
        self.authors.get(&author).is_some_and(|last| number <= last.number)
    }

    /// Answers a local post that was delivered, unless it has its answer.
    pub(crate) fn confirm(&mut self, post: (u64, u64), out: &mut Outbox<Self>) {
        if self.unanswered.remove(&post) {
            out.notify(Notification::Confirmed(post.0, post.1));
        }
    }

    /// Answers all local posts that may never be delivered.
    pub(crate) fn reject_unanswered(&mut self, out: &mut Outbox<Self>) {
        self.queue.clear();
        while let Some((author, number)) = self.unanswered.pop_first() {
            out.notify(Notification::Rejected(author, number));
        }
    }
}
