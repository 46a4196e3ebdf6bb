//! Posts from clients. A client that gets no response retries through another node, so its post may
//! be multicast twice. Every node therefore remembers each author's last post, and drops
//! duplicates. All nodes deliver in the same order, so they all drop the same duplicates.

use protocol::Outbox;

use crate::lamport::Timestamp;
use crate::messages::{Batch, LastPost, Notification, Post, PostId};
use crate::{MAX_POST_BYTES, Multicast};

/// The maximum number of authors that are tracked to detect duplicate posts.
const MAX_AUTHORS: usize = 1_000;

impl Multicast {
    /// Accepts a post from a local client. Returns whether it must be multicast.
    pub(crate) fn accept(&mut self, post: &Post, has_room: bool, out: &mut Outbox<Self>) -> bool {
        let id = post.id();
        if self.was_delivered(id) {
            out.notify(Notification::Confirmed(id));
            false
        } else if post.size() > MAX_POST_BYTES {
            out.notify(Notification::Rejected(id));
            false
        } else if !has_room {
            out.notify(Notification::Busy(id));
            false
        } else {
            self.unconfirmed.insert(id)
        }
    }

    /// Delivers a batch, without the posts that were delivered before.
    pub(crate) fn deliver(&mut self, mut batch: Batch, out: &mut Outbox<Self>) {
        let timestamp = batch.timestamp;
        let posts = batch.posts.clone();
        let is_new = posts.iter().map(|post| self.record_post(post, timestamp)).collect::<Vec<_>>();
        if is_new.contains(&false) {
            let new = posts.iter().zip(is_new).filter(|(_, is_new)| *is_new);
            batch.posts = new.map(|(post, _)| post.clone()).collect();
        }
        // Only channels that reorder lead to an earlier timestamp, which the invariants report.
        if self.history.last() < timestamp {
            self.history.push(batch.clone());
        }
        out.notify(Notification::Delivered(batch));
        if timestamp.sender == self.config.me {
            for post in posts.iter() {
                self.confirm(post.id(), out);
            }
        }
    }

    /// Records a post as the last one of its author. Returns false if it is a duplicate.
    fn record_post(&mut self, post: &Post, timestamp: Timestamp) -> bool {
        if self.was_delivered(post.id()) {
            return false;
        }
        self.authors.insert(post.author, LastPost { sequence: post.sequence, timestamp });
        if self.authors.len() > MAX_AUTHORS {
            let oldest = self.authors.iter().min_by_key(|(_, last)| last.timestamp);
            let (&oldest, _) = oldest.expect("the map is not empty");
            self.authors.remove(&oldest);
        }
        true
    }

    /// Whether this post of an author was delivered before.
    pub(crate) fn was_delivered(&self, PostId { author, sequence }: PostId) -> bool {
        self.authors.get(&author).is_some_and(|last| sequence <= last.sequence)
    }

    /// Confirms a delivered local post, unless it is already confirmed or rejected.
    pub(crate) fn confirm(&mut self, post: PostId, out: &mut Outbox<Self>) {
        if self.unconfirmed.remove(&post) {
            out.notify(Notification::Confirmed(post));
        }
    }

    /// Rejects all unconfirmed local posts, because they may never be delivered.
    pub(crate) fn reject_unconfirmed(&mut self, out: &mut Outbox<Self>) {
        self.unsent.clear();
        self.unsent_bytes = 0;
        while let Some(post) = self.unconfirmed.pop_first() {
            out.notify(Notification::Rejected(post));
        }
    }
}
