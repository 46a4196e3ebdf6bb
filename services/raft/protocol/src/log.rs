//! The in-memory part of the log, starting after the last compacted entry.

use std::collections::VecDeque;
use std::mem::size_of;
use std::sync::Arc;

use crate::store::{Action, Command, Condition, take_within};
use crate::{Entry, EntryId, Index, Payload, Term, Time};

/// The memory overhead of an entry besides its key and value, in bytes.
const ENTRY_BYTES: usize = size_of::<Entry>() + 2 * size_of::<usize>();

#[derive(Default)]
pub(crate) struct Log {
    /// The last compacted entry.
    base: EntryId,
    base_time: Time,
    entries: VecDeque<Arc<Entry>>,
    bytes: usize,
}

impl Log {
    pub(crate) fn after(base: EntryId, base_time: Time) -> Self {
        Self { base, base_time, entries: VecDeque::new(), bytes: 0 }
    }

    /// The index of the first entry in memory, or of the next one if there is none.
    pub(crate) fn first(&self) -> Index {
        self.base.index.next()
    }

    /// The last entry; the last compacted one if the log is empty.
    pub(crate) fn last(&self) -> EntryId {
        self.entries.back().map_or(self.base, |entry| entry.id())
    }

    pub(crate) fn last_time(&self) -> Time {
        self.entries.back().map_or(self.base_time, |entry| entry.time)
    }

    /// The term of an entry; none if it was compacted or does not exist.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.get(index).map(|entry| entry.term)
    }

    pub(crate) fn get(&self, index: Index) -> Option<&Arc<Entry>> {
        let offset = index.0.checked_sub(self.first().0)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// Returns at least one entry, even if it exceeds `bytes`.
    pub(crate) fn slice(&self, from: Index, count: usize, bytes: usize) -> Vec<Arc<Entry>> {
        let Some(offset) = from.0.checked_sub(self.first().0) else { return Vec::new() };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX).min(self.entries.len());
        let entries = self.entries.range(offset..).cloned();
        take_within(entries, count, bytes, |entry| size(entry)).0
    }

    pub(crate) fn push(&mut self, entry: Arc<Entry>) {
        assert_eq!(entry.index, self.last().index.next(), "the log has no gaps");
        assert!(self.last().term <= entry.term, "terms never decrease along the log");
        self.bytes += size(&entry);
        self.entries.push_back(entry);
    }

    pub(crate) fn truncate(&mut self, from: Index) {
        assert!(self.first() <= from, "only applied entries are compacted");
        while from <= self.last().index {
            let entry = self.entries.pop_back().expect("the last entry is beyond the base");
            self.bytes -= size(&entry);
        }
    }

    /// Removes entries up to and including `through`, but keeps the last `retained_bytes` bytes of
    /// the log.
    pub(crate) fn compact(&mut self, retained_bytes: usize, through: Index) {
        while self.base.index < through && retained_bytes < self.bytes {
            let entry = self.entries.pop_front().expect("only existing entries are dropped");
            self.bytes -= size(&entry);
            self.base = entry.id();
            self.base_time = entry.time;
        }
        if self.entries.capacity() > 4 * self.entries.len().max(64) {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The first entry in memory with the same term as the entry at `index`.
    pub(crate) fn first_of_term_at(&self, index: Index) -> Index {
        let Some(term) = self.term(index) else { return index };
        let offset = self.entries.partition_point(|entry| entry.term < term);
        Index(self.first().0 + offset as u64).min(index)
    }

    /// The last entry whose term is at most `term`.
    pub(crate) fn last_up_to_term(&self, term: Term) -> Index {
        let offset = self.entries.partition_point(|entry| entry.term <= term);
        Index(self.base.index.0 + offset as u64)
    }
}

pub(crate) fn size(entry: &Entry) -> usize {
    ENTRY_BYTES
        + match &entry.payload {
            Payload::Noop => 0,
            Payload::Command(command) => command_size(command),
            Payload::Configuration(configuration) => 64 * configuration.members.len(),
        }
}

pub(crate) fn command_size(command: &Command) -> usize {
    let condition_size = |condition: &Condition| match condition {
        Condition::Value(value) => value.len(),
        Condition::Always | Condition::Absent | Condition::Version(_) => 0,
    };
    match &command.action {
        Action::Put { key, value, condition, .. } => {
            key.len() + value.len() + condition_size(condition)
        }
        Action::Delete { key, condition } => key.len() + condition_size(condition),
        Action::Grant(_)
        | Action::KeepAlive(_)
        | Action::Revoke(_)
        | Action::OpenSession
        | Action::CloseSession(_) => 0,
    }
}
