//! Without a disk, a restarted voter has forgotten its promises and its keys. Two quorums still
//! overlap in that voter, but it no longer tells the second about the first, so an overwritten
//! value comes back. The `forgotten-vote` lesson shows this run.
//!
//! A node therefore records every change, and reveals nothing that a crash could take back:
//!
//! - **Votes** change only in elections. They are synced before the node sends anything else.
//! - **Items** are synced in the background, so that many writes share one sync and lookups don't
//!   wait for the disk. Only the responses that vouch for the items are held back.
//!
//! Once the records are twice as large as the items, the node writes a checkpoint: it repeats its
//! state one page at a time, while it keeps serving. Earlier records can then be deleted.

use std::collections::VecDeque;

use chord_protocol::{
    Id, Interval, Item, Key, Membership, Peer, PeerResponse, RingHandle, Version,
};
use protocol::{Outbox, RequestId};

use super::ReplicatedStore;
use crate::{Change, Chord, Record};

/// The changes that are on their way to the disk. Records are numbered from 1.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// `None` until the node has joined. No group includes it before that, so no election relies on
    /// its votes.
    pub(super) membership: Option<Membership>,
    /// Whether the membership and the votes must be synced before the node sends anything else.
    pub(super) is_state_due: bool,
    next: Record,
    written: u64,
    /// The last record that is durable by the time another node hears from this one.
    synced: u64,
    /// The records that are being synced in the background.
    in_background: VecDeque<u64>,
    /// What happens once each of these records is synced.
    waiting: VecDeque<(u64, AfterSync)>,
    /// The size of the records since the last checkpoint began.
    pub(super) bytes: u64,
    /// The size of the items that have changed since a checkpoint last began or wrote a page.
    changed_bytes: u64,
    is_checkpointing: bool,
}

#[derive(Debug)]
pub(super) enum AfterSync {
    Respond(Peer, RequestId, PeerResponse),
    /// Counts this node's own copy of a write.
    Acknowledge((Id, Key), Version),
    /// Continues the checkpoint after this key.
    Checkpoint(Option<(Id, Key)>),
}

impl ReplicatedStore {
    /// Stores an item if it is newer than the known one.
    pub(super) fn put(&mut self, item: Item, ring: &RingHandle) {
        if self.store.merge(item.clone(), ring.now(), self.config.tombstone_ttl) {
            let change = Change::Item(item);
            self.journal.changed_bytes += change.bytes();
            self.journal.next.push(change);
        }
    }

    /// Deletes the items of an interval.
    pub(super) fn clear(&mut self, interval: Interval) {
        self.store.clear(interval);
        self.journal.next.push(Change::Clear(interval));
    }

    /// Records the current neighbors, through which the node will find its ring after a restart.
    pub(super) fn remember_neighbors(&mut self, ring: &RingHandle) {
        self.journal.membership = ring.membership();
        self.journal.is_state_due = true;
    }

    /// Records a change of the membership that no other node relies on.
    pub(super) fn update_membership(&mut self, ring: &RingHandle) {
        self.journal.membership = ring.membership();
        self.repeat_state();
    }

    /// Writes the membership and the votes in the background. If a node with a slow disk fell
    /// silent for this, its groups would drop it and add it again, and then wait for its votes.
    fn repeat_state(&mut self) {
        if let Some(membership) = self.journal.membership.clone() {
            self.journal.next.push(Change::State(Box::new(membership), self.votes.stored()));
        }
    }

    /// Does something once all changes so far are durable.
    pub(super) fn after_sync(&mut self, action: AfterSync, ring: &mut RingHandle) {
        let record = self.journal.written + u64::from(!self.journal.next.is_empty());
        self.journal.waiting.push_back((record, action));
        self.release(ring);
    }

    /// Writes the changes since the last call.
    pub(super) fn write_changes(&mut self, ring: &mut RingHandle, out: &mut Outbox<Chord>) {
        // Clients can write many times the quota within one round.
        if 0 < self.journal.changed_bytes {
            self.checkpoint_when_due(ring);
        }
        loop {
            let journal = &mut self.journal;
            let is_due = std::mem::take(&mut journal.is_state_due) | self.votes.take_changed();
            let membership = journal.membership.as_ref().filter(|_| is_due);
            if let Some(membership) = membership {
                journal.next.push(Change::State(Box::new(membership.clone()), self.votes.stored()));
            }
            if journal.next.is_empty() {
                return;
            }
            let record = std::mem::take(&mut journal.next);
            journal.written += 1;
            journal.bytes += record.iter().map(Change::bytes).sum::<u64>();
            if membership.is_none() {
                journal.in_background.push_back(journal.written);
                return out.write(record);
            }
            // The driver holds back all later effects until this record and those before it are
            // durable.
            out.persist(record);
            journal.synced = journal.written;
            self.release(ring);
        }
    }

    pub(super) fn count_synced(&mut self, records: usize, ring: &mut RingHandle) {
        let last = self.journal.in_background.drain(..records).next_back();
        self.journal.synced = self.journal.synced.max(last.unwrap_or_default());
        self.release(ring);
    }

    fn release(&mut self, ring: &mut RingHandle) {
        let synced = self.journal.synced;
        while let Some((_, action)) = self.journal.waiting.pop_front_if(|(at, _)| *at <= synced) {
            match action {
                AfterSync::Respond(to, request_id, response) => {
                    ring.respond(&to, request_id, response)
                }
                AfterSync::Acknowledge(item_key, version) => {
                    self.on_replicated(self.config.me.id, item_key, version, ring);
                }
                AfterSync::Checkpoint(after) => self.continue_checkpoint(after, ring),
            }
        }
    }

    /// Called in every round. Only another sync can show that a slow disk is fast again.
    pub(super) fn maintain_journal(&mut self, ring: &mut RingHandle) {
        if ring.has_slow_disk() && self.journal.in_background.is_empty() {
            self.repeat_state();
        }
        self.checkpoint_when_due(ring);
    }

    fn checkpoint_when_due(&mut self, ring: &mut RingHandle) {
        let journal = &mut self.journal;
        let limit = 2 * self.store.bytes() + self.config.checkpoint_bytes;
        if limit < journal.bytes && !journal.is_checkpointing {
            journal.is_checkpointing = true;
            journal.bytes = 0;
            journal.changed_bytes = 0;
            journal.next.push(Change::BeginCheckpoint);
            self.repeat_state();
            self.after_sync(AfterSync::Checkpoint(None), ring);
        }
    }

    /// Writes at least as much as the clients have since the last call. Otherwise large writes
    /// could fill the disk while the checkpoint works through many small keys.
    fn continue_checkpoint(&mut self, mut after: Option<(Id, Key)>, ring: &mut RingHandle) {
        let changed_bytes = std::mem::take(&mut self.journal.changed_bytes);
        let mut bytes = 0;
        while bytes <= changed_bytes {
            let items = self.store.items_after(after);
            let Some(last) = items.last() else {
                self.journal.is_checkpointing = false;
                return self.journal.next.push(Change::EndCheckpoint);
            };
            after = Some((last.id, last.key.clone()));
            for change in items.into_iter().map(Change::Item) {
                bytes += change.bytes();
                self.journal.next.push(change);
            }
        }
        self.after_sync(AfterSync::Checkpoint(after), ring);
    }
}
