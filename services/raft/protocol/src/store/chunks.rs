//! Splits a store into chunks for files and messages, and assembles a store from them.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use super::history::{self, event_bytes};
use super::sessions::value_bytes;
use super::{CHUNK_BYTES, Event, Item, Key, LeaseId, Session, SessionId, Store, take_within};
use crate::{Index, Time};

/// The overhead of an item, lease, session or response in a chunk, in bytes.
const OVERHEAD_BYTES: usize = 64;

/// A chunk of a copy of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreChunk {
    /// The first chunk: the store's clock, and where its history starts.
    Head {
        /// The store's time.
        time: Time,
        /// The earliest version from which a watch can start.
        earliest: Index,
    },
    /// Keys in order, continuing the previous chunk.
    Items(Vec<(Key, Item)>),
    /// Leases in order: id, time to live, deadline.
    Leases(Vec<(LeaseId, Duration, Time)>),
    /// Sessions in order.
    Sessions(Vec<Session>),
    /// Events in order.
    History(Vec<Arc<Event>>),
}

/// An iterator over the chunks of a store.
#[derive(Clone, Debug)]
pub struct StoreChunks {
    store: Store,
    next: Cursor,
}

#[derive(Clone, Debug)]
enum Cursor {
    Head,
    Items(Bound<Key>),
    Leases(Bound<LeaseId>),
    Sessions(Bound<SessionId>),
    History(Bound<history::EventKey>),
    End,
}

impl StoreChunks {
    pub(super) fn new(store: Store) -> Self {
        Self { store, next: Cursor::Head }
    }

    fn items(&mut self, after: Bound<&Key>) -> Option<StoreChunk> {
        let size = |(key, item): &(&Key, &Item)| OVERHEAD_BYTES + key.len() + item.value.len();
        let items = take_chunk(self.store.items.range(after), size);
        self.next = Cursor::Items(Bound::Excluded(items.last()?.0.clone()));
        let items = items.into_iter().map(|(key, item)| (key.clone(), item.clone()));
        Some(StoreChunk::Items(items.collect()))
    }

    fn leases(&mut self, after: Bound<&LeaseId>) -> Option<StoreChunk> {
        let leases = take_chunk(self.store.leases.by_id.range(after), |_| OVERHEAD_BYTES);
        self.next = Cursor::Leases(Bound::Excluded(*leases.last()?.0));
        let leases = leases.into_iter().map(|(id, lease)| (*id, lease.ttl, lease.deadline));
        Some(StoreChunk::Leases(leases.collect()))
    }

    fn sessions(&mut self, after: Bound<&SessionId>) -> Option<StoreChunk> {
        let sessions = take_chunk(self.store.sessions.by_id.range(after), |(_, session)| {
            let responses = session.responses.values();
            OVERHEAD_BYTES
                + responses.map(|response| OVERHEAD_BYTES + value_bytes(response)).sum::<usize>()
        });
        self.next = Cursor::Sessions(Bound::Excluded(*sessions.last()?.0));
        let sessions = sessions.into_iter().map(|(_, session)| Session::clone(session));
        Some(StoreChunk::Sessions(sessions.collect()))
    }

    fn history(&mut self, after: Bound<&history::EventKey>) -> Option<StoreChunk> {
        let events = self.store.history.events.range(after);
        let events = take_chunk(events, |(_, event)| event_bytes(event));
        self.next = Cursor::History(Bound::Excluded(*events.last()?.0));
        Some(StoreChunk::History(events.into_iter().map(|(_, event)| event.clone()).collect()))
    }
}

fn take_chunk<T>(entries: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<T> {
    take_within(entries, usize::MAX, CHUNK_BYTES, size).0
}

impl Iterator for StoreChunks {
    type Item = StoreChunk;

    fn next(&mut self) -> Option<StoreChunk> {
        loop {
            let (chunk, next_kind) = match self.next.clone() {
                Cursor::Head => {
                    self.next = Cursor::Items(Bound::Unbounded);
                    let earliest = self.store.history.earliest;
                    return Some(StoreChunk::Head { time: self.store.time, earliest });
                }
                Cursor::Items(after) => {
                    (self.items(after.as_ref()), Cursor::Leases(Bound::Unbounded))
                }
                Cursor::Leases(after) => {
                    (self.leases(after.as_ref()), Cursor::Sessions(Bound::Unbounded))
                }
                Cursor::Sessions(after) => {
                    (self.sessions(after.as_ref()), Cursor::History(Bound::Unbounded))
                }
                Cursor::History(after) => (self.history(after.as_ref()), Cursor::End),
                Cursor::End => return None,
            };
            if chunk.is_some() {
                return chunk;
            }
            self.next = next_kind;
        }
    }
}

/// Assembles a store from its chunks.
///
/// It only rejects what would damage the store later. It cannot detect missing chunks, so the
/// caller must know which chunk is the last. The caller also checks each key, value and response
/// when it decodes them.
#[derive(Debug, Default)]
pub struct StoreBuilder {
    store: Store,
    has_head: bool,
    /// The leases of the keys, attached at the end because the leases arrive after the keys.
    attached: Vec<(LeaseId, Key)>,
}

impl StoreBuilder {
    /// Adds the next chunk. The builder is unusable after an error.
    ///
    /// # Errors
    ///
    /// Describes why the chunk is invalid or out of order.
    pub fn add(&mut self, chunk: StoreChunk) -> Result<(), &'static str> {
        if self.has_head == matches!(chunk, StoreChunk::Head { .. }) {
            return Err("the first chunk must be the only head");
        }
        match chunk {
            StoreChunk::Head { time, earliest } => {
                self.has_head = true;
                self.store.time = time;
                self.store.history.earliest = earliest;
                Ok(())
            }
            StoreChunk::Items(items) => items.into_iter().try_for_each(|item| self.add_item(item)),
            StoreChunk::Leases(leases) => {
                leases.into_iter().try_for_each(|lease| self.add_lease(lease))
            }
            StoreChunk::Sessions(all) => all.into_iter().try_for_each(|it| self.add_session(it)),
            StoreChunk::History(events) => events.into_iter().try_for_each(|it| self.add_event(it)),
        }
    }

    /// Returns the assembled store.
    ///
    /// # Errors
    ///
    /// Describes what is missing.
    pub fn finish(mut self) -> Result<Store, &'static str> {
        if !self.has_head {
            return Err("the head is missing");
        }
        for (lease, key) in &self.attached {
            if !self.store.leases.attach(*lease, key) {
                return Err("the lease of a key is missing");
            }
        }
        Ok(self.store)
    }

    fn add_item(&mut self, (key, item): (Key, Item)) -> Result<(), &'static str> {
        if self.store.items.last().is_some_and(|(last, _)| key <= *last) {
            return Err("the keys are out of order");
        }
        if let Some(lease) = item.lease {
            self.attached.push((lease, key.clone()));
        }
        self.store.bytes += (key.len() + item.value.len()) as u64;
        self.store.items.insert(key, item);
        Ok(())
    }

    fn add_lease(&mut self, lease: (LeaseId, Duration, Time)) -> Result<(), &'static str> {
        let (id, ttl, deadline) = lease;
        if self.store.leases.by_id.last().is_some_and(|(last, _)| id <= *last) {
            return Err("the leases are out of order");
        }
        self.store.leases.insert(id, ttl, deadline);
        Ok(())
    }

    fn add_session(&mut self, session: Session) -> Result<(), &'static str> {
        if self.store.sessions.by_id.last().is_some_and(|(last, _)| session.id <= *last) {
            return Err("the sessions are out of order");
        }
        self.store.sessions.insert(session);
        Ok(())
    }

    fn add_event(&mut self, event: Arc<Event>) -> Result<(), &'static str> {
        let history = &self.store.history;
        if event.version < history.last() || event.version <= history.earliest {
            return Err("the events are out of order");
        }
        self.store.history.push(event);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
