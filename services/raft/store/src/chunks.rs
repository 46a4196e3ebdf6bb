//! Splits a store into chunks for files and messages, and assembles a store from them.
//!
//! The store and its history share their values, so a snapshot also contains each value only once.

use std::collections::BTreeSet;
use std::iter;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use raft_protocol::Time;
use serde::{Deserialize, Serialize};

use crate::history::EventKey;
use crate::restore::{PendingRestore, Staged};
use crate::sessions::value_bytes;
use crate::{CHUNK_BYTES, Event, Item, Key, LeaseId, Revision, Session, SessionId, Store};

/// The overhead of an item, lease, session, response or event in a chunk, in bytes.
const OVERHEAD_BYTES: usize = 64;
/// Far above the revisions and versions that a restore accepts, and far below an overflow.
const REVISION_LIMIT: Revision = 3 << 61;

/// A chunk of a copy of the store. The variants follow each other in this order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum StoreChunk {
    /// The first chunk.
    Head(Head),
    /// Leases in order: id, time to live, deadline.
    Leases(Vec<(LeaseId, Duration, Time)>),
    /// Keys in order.
    Items(Vec<(Key, Item)>),
    /// Sessions in order.
    Sessions(Vec<Session>),
    /// Events in order.
    History(Vec<SavedEvent>),
    /// An unfinished restore. The chunks after this one belong to its backup.
    Restore(PendingRestore),
}

/// The state of a store besides its collections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The store's clock.
    pub time: Time,
    /// The revision of the last change.
    pub revision: Revision,
    /// The earliest revision that can be read and watched; 0 before the first compaction.
    pub compacted: Revision,
    /// Whether the alarm NOSPACE is active.
    pub is_full: bool,
    /// The members for which clients have raised it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub alarm_members: BTreeSet<u64>,
}

impl Default for Head {
    fn default() -> Self {
        let time = Time(0);
        let alarm_members = BTreeSet::new();
        Self { time, revision: 1, compacted: 0, is_full: false, alarm_members }
    }
}

/// An event in a snapshot: its revision, its key, its new item and the item before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedEvent(Revision, Key, SavedItem, SavedItem);

/// An item in a [`SavedEvent`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SavedItem {
    /// The key did not exist.
    Absent,
    /// The item that the key has in the store.
    Current,
    /// The new item of the key's event at this revision.
    Earlier(Revision),
    /// An item that is nowhere else in the snapshot.
    Own(Item),
}

/// Splits a store into chunks. Each chunk is made only when it is needed.
pub(crate) fn split(store: &Store) -> impl Iterator<Item = StoreChunk> + use<> {
    iter::once(StoreChunk::Head(store.head.clone()))
        .chain(split_collection(store.clone(), leases_chunk))
        .chain(split_collection(store.clone(), items_chunk))
        .chain(split_collection(store.clone(), sessions_chunk))
        .chain(split_collection(store.clone(), history_chunk))
}

/// Returns the next chunk of one collection and the last key in that chunk, unless none is left.
type NextChunk<K> = fn(&Store, Bound<&K>) -> Option<(StoreChunk, K)>;

fn split_collection<K>(store: Store, next_chunk: NextChunk<K>) -> impl Iterator<Item = StoreChunk> {
    let mut after: Bound<K> = Bound::Unbounded;
    iter::from_fn(move || {
        let (chunk, last) = next_chunk(&store, after.as_ref())?;
        after = Bound::Excluded(last);
        Some(chunk)
    })
}

fn leases_chunk(store: &Store, after: Bound<&LeaseId>) -> Option<(StoreChunk, LeaseId)> {
    let leases = take_chunk(store.leases.by_id.range(after), |_| 0);
    let last = *leases.last()?.0;
    let leases = leases.into_iter().map(|(id, lease)| (*id, lease.ttl, lease.deadline));
    Some((StoreChunk::Leases(leases.collect()), last))
}

fn items_chunk(store: &Store, after: Bound<&Key>) -> Option<(StoreChunk, Key)> {
    let size = |(key, item): &(&Key, &Item)| key.len() + item.value.len();
    let items = take_chunk(store.items.range(after), size);
    let last = items.last()?.0.clone();
    let items = items.into_iter().map(|(key, item)| (key.clone(), item.clone()));
    Some((StoreChunk::Items(items.collect()), last))
}

fn sessions_chunk(store: &Store, after: Bound<&SessionId>) -> Option<(StoreChunk, SessionId)> {
    let sessions = take_chunk(store.sessions.by_id.range(after), |(_, session)| {
        session.responses.values().map(|reply| OVERHEAD_BYTES + value_bytes(reply)).sum()
    });
    let last = *sessions.last()?.0;
    let sessions = sessions.into_iter().map(|(_, session)| Session::clone(session));
    Some((StoreChunk::Sessions(sessions.collect()), last))
}

fn history_chunk(store: &Store, after: Bound<&EventKey>) -> Option<(StoreChunk, EventKey)> {
    let events = store.history.events.range(after).map(|(at, event)| (*at, store.save(event)));
    let own =
        |saved: &SavedItem| if let SavedItem::Own(item) = saved { item.value.len() } else { 0 };
    let events = take_chunk(events, |(_, SavedEvent(_, key, item, previous))| {
        key.len() + own(item) + own(previous)
    });
    let last = events.last()?.0;
    Some((StoreChunk::History(events.into_iter().map(|(_, event)| event).collect()), last))
}

/// Takes entries up to the size of a chunk. The first may exceed it.
fn take_chunk<T>(entries: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    for entry in entries {
        bytes += OVERHEAD_BYTES + size(&entry);
        if CHUNK_BYTES < bytes && !taken.is_empty() {
            break;
        }
        taken.push(entry);
    }
    taken
}

impl Staged {
    pub(crate) fn into_chunks(self) -> impl Iterator<Item = StoreChunk> {
        iter::once(StoreChunk::Restore(self.restore)).chain(split(&self.store))
    }
}

impl Store {
    fn save(&self, Event { revision, key, item, previous }: &Event) -> SavedEvent {
        let item = match item {
            None => SavedItem::Absent,
            Some(_) if self.get(key).is_some_and(|item| item.mod_revision == *revision) => {
                SavedItem::Current
            }
            Some(item) => SavedItem::Own(item.clone()),
        };
        let previous = match previous {
            None => SavedItem::Absent,
            Some(item) if self.written_at(key, item.mod_revision).is_some() => {
                SavedItem::Earlier(item.mod_revision)
            }
            Some(item) => SavedItem::Own(item.clone()),
        };
        SavedEvent(*revision, key.clone(), item, previous)
    }

    /// The item that a key got at this revision, if the history has it.
    fn written_at(&self, key: &Key, revision: Revision) -> Option<&Item> {
        let mut events = self.history.from(revision).take_while(|event| event.revision == revision);
        events.find(|event| event.key == *key)?.item.as_ref()
    }

    /// Adds a chunk. It only rejects what would damage the store later, and cannot detect that a
    /// chunk is missing.
    pub(crate) fn load(&mut self, chunk: StoreChunk) -> Result<(), &'static str> {
        match chunk {
            StoreChunk::Head(head) if !(0..REVISION_LIMIT).contains(&head.revision) => {
                return Err("the revision is out of range");
            }
            StoreChunk::Head(head) => self.head = head,
            StoreChunk::Leases(leases) => {
                if !leases.into_iter().all(|(id, ttl, end)| self.leases.insert(id, ttl, end)) {
                    return Err("a lease appears twice");
                }
            }
            StoreChunk::Items(items) => {
                if items.iter().any(|(_, item)| REVISION_LIMIT <= item.version) {
                    return Err("a key's version is out of range");
                }
                items.into_iter().for_each(|(key, item)| self.insert_item(key, item));
            }
            StoreChunk::Sessions(sessions) => {
                for session in sessions {
                    if self.sessions.by_id.last().is_some_and(|(last, _)| session.id <= *last) {
                        return Err("the sessions are out of order");
                    }
                    self.sessions.insert(session);
                }
            }
            StoreChunk::History(events) => {
                events.into_iter().try_for_each(|event| self.load_event(event))?
            }
            StoreChunk::Restore(restore) => self.staged = Some(Staged::new(restore)),
        }
        Ok(())
    }

    fn load_event(&mut self, event: SavedEvent) -> Result<(), &'static str> {
        let SavedEvent(revision, key, item, previous) = event;
        if self.history.events.last().is_some_and(|((last, _), _)| revision < *last) {
            return Err("the events are out of order");
        }
        let find = |saved| {
            let found = match saved {
                SavedItem::Absent => return Ok(None),
                SavedItem::Own(item) => Some(item),
                SavedItem::Current => self.get(&key).cloned(),
                SavedItem::Earlier(revision) => self.written_at(&key, revision).cloned(),
            };
            found.map(Some).ok_or("an event refers to a missing item")
        };
        let item = find(item)?;
        let previous = find(previous)?;
        self.history.push(Arc::new(Event { revision, key, item, previous }));
        Ok(())
    }
}
