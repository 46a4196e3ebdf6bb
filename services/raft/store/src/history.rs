//! The events since the last compaction, for watches and for reads of earlier revisions.

use std::iter;
use std::ops::Bound;
use std::sync::Arc;

use crate::pages::Pages;
use crate::{Event, Item, Key, KeyRange, Revision};

/// A fixed overhead per event, because all members must compact at the same revision.
const EVENT_BYTES: usize = 160;

/// The position of an event: its revision, and its number within that revision.
pub(crate) type EventKey = (Revision, u32);

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct History {
    pub(crate) events: Pages<EventKey, Arc<Event>>,
    /// The events that have overwritten or deleted an item, by key and revision. Each comes with
    /// the revision of that item, so that counting follows no pointers.
    replaced: Pages<(Key, Revision), (Revision, Arc<Event>)>,
    bytes: u64,
    /// The part of `bytes` that belongs to the oldest revision.
    oldest_bytes: u64,
}

/// The new value is not counted: it is in the store, or it is the previous value of a later event.
fn event_bytes(event: &Event) -> u64 {
    let previous = event.previous.as_ref().map_or(0, |item| item.value.len());
    (EVENT_BYTES + event.key.len() + previous) as u64
}

/// An item that was written and replaced within one revision can never be read.
fn replaced_revision(event: &Event) -> Option<Revision> {
    Some(event.previous.as_ref()?.mod_revision).filter(|since| *since < event.revision)
}

impl History {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size without the oldest revision. A compaction keeps the events of its own revision, so
    /// this is zero after a compaction at the latest one.
    pub(crate) fn bytes_after_oldest(&self) -> u64 {
        self.bytes - self.oldest_bytes
    }

    pub(crate) fn push(&mut self, event: Arc<Event>) {
        let number = match self.events.last() {
            Some(((revision, number), _)) if *revision == event.revision => number + 1,
            Some(_) | None => 0,
        };
        self.bytes += event_bytes(&event);
        if self.from(0).next().is_none_or(|oldest| oldest.revision == event.revision) {
            self.oldest_bytes = self.bytes;
        }
        if let Some(since) = replaced_revision(&event) {
            self.replaced.insert((event.key.clone(), event.revision), (since, event.clone()));
        }
        self.events.insert((event.revision, number), event);
    }

    /// The events of this revision and all later ones.
    pub(crate) fn from(&self, revision: Revision) -> impl Iterator<Item = &Arc<Event>> {
        self.events.range(Bound::Included(&(revision, 0))).map(|(_, event)| event)
    }

    pub(crate) fn count_after(&self, revision: Revision) -> usize {
        self.events.count(Bound::Excluded(&(revision, u32::MAX)), Bound::Unbounded)
    }

    /// The keys of a range that have been overwritten or deleted. Each comes with its item at this
    /// revision, if that is one of the replaced ones.
    pub(crate) fn replaced_since<'a>(
        &'a self,
        revision: Revision,
        keys: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a Key, Option<&'a Item>)> {
        let next = |key: &Key, revision| {
            self.replaced.range(Bound::Excluded(&(key.clone(), revision))).next()
        };
        iter::successors(next(&keys.start, 0), move |((key, _), _)| next(key, Revision::MAX))
            .take_while(|((key, _), _)| keys.contains(key))
            .map(move |((key, _), _)| {
                let found = next(key, revision)
                    .filter(|((found, _), (since, _))| found == key && *since <= revision);
                (key, found.and_then(|(_, (_, event))| event.previous.as_ref()))
            })
    }

    /// How many of a range's items at this revision have since been overwritten or deleted.
    pub(crate) fn count_replaced_since(&self, revision: Revision, keys: &KeyRange) -> usize {
        let all = self.replaced.range(Bound::Included(&(keys.start.clone(), 0)));
        let within = all.take(self.count_replaced(keys));
        within.filter(|((_, until), (since, _))| (*since..*until).contains(&revision)).count()
    }

    /// How often the keys of a range have been overwritten or deleted.
    pub(crate) fn count_replaced(&self, keys: &KeyRange) -> usize {
        let end = match keys.end_bound() {
            Bound::Included(key) => Bound::Included((key.clone(), Revision::MAX)),
            Bound::Excluded(key) => Bound::Excluded((key.clone(), 0)),
            Bound::Unbounded => Bound::Unbounded,
        };
        self.replaced.count(Bound::Included(&(keys.start.clone(), 0)), end.as_ref())
    }

    pub(crate) fn remove_before(&mut self, revision: Revision) {
        let events = self.events.range(Bound::Unbounded).map(|(_, event)| event);
        for event in events.take_while(|event| event.revision < revision) {
            self.bytes -= event_bytes(event);
            if replaced_revision(event).is_some() {
                self.replaced.remove(&(event.key.clone(), event.revision));
            }
        }
        self.events.remove_before(&(revision, 0));
        let oldest = self.from(0).next().map_or(0, |event| event.revision);
        let events = self.from(0).take_while(|event| event.revision == oldest);
        self.oldest_bytes = events.map(|event| event_bytes(event)).sum();
    }

    /// The earliest revision from which the events fit in `limit` bytes, or else the last revision.
    pub(crate) fn start_within(&self, limit: u64) -> Revision {
        let mut remaining = self.bytes;
        let mut revision = 0;
        for event in self.from(0) {
            if revision != event.revision && remaining <= limit {
                return event.revision;
            }
            remaining -= event_bytes(event);
            revision = event.revision;
        }
        revision
    }
}
