//! Reads ranges of keys. The store keeps only the latest item for each key, so it reads an earlier
//! revision from the items that are old enough, and from those that the history says were replaced.

use std::ops::Bound;

use crate::{
    Bounds, Event, Field, Item, Key, KeyRange, Operation, Range, RangeOutput, Revision, Store,
    StoreError, Value,
};

impl Store {
    /// Checks that a revision can be read. 0 and less stand for the latest.
    pub(crate) fn check_revision(&self, revision: Revision) -> Result<(), StoreError> {
        if self.head.revision < revision {
            Err(StoreError::FutureRevision)
        } else if 0 < revision && revision < self.head.compacted {
            Err(StoreError::Compacted(self.head.compacted))
        } else {
            Ok(())
        }
    }

    /// The latest items of a range, in order.
    pub(crate) fn current<'a>(
        &'a self,
        keys: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a Key, &'a Item)> {
        self.items.range(Bound::Included(&keys.start)).take_while(|(key, _)| keys.contains(key))
    }

    pub(crate) fn count(&self, keys: &KeyRange) -> usize {
        self.items.count(Bound::Included(&keys.start), keys.end_bound())
    }

    /// How many keys and events a read visits at most.
    pub(crate) fn cost(&self, operation: &Operation) -> usize {
        match operation {
            Operation::Range(range) => {
                let count = if range.keys.end.is_empty() { 1 } else { self.count(&range.keys) };
                let past = match self.events_after(range.revision) {
                    0 => 0,
                    events => events.min(count) + self.history.count_replaced(&range.keys),
                };
                past + range.visited(count)
            }
            Operation::Put(_) | Operation::Delete(_) => 0,
            Operation::Transaction(transaction) => {
                let compared =
                    transaction.comparisons.iter().map(|comparison| self.count(&comparison.keys));
                compared.chain(transaction.branches().map(|op| self.cost(op))).sum()
            }
        }
    }

    fn events_after(&self, revision: Revision) -> usize {
        if 0 < revision { self.history.count_after(revision) } else { 0 }
    }

    /// The items of a range at a revision, in order.
    fn items_at<'a>(
        &'a self,
        revision: Revision,
        keys: &'a KeyRange,
    ) -> impl Iterator<Item = (&'a Key, &'a Item)> {
        let is_past = 0 < revision && revision < self.head.revision;
        let current = self.current(keys).map(move |(key, item)| {
            (key, Some(item).filter(|item| !is_past || item.mod_revision <= revision))
        });
        let replaced = is_past.then(|| self.history.replaced_since(revision, keys));
        merge(current, replaced.into_iter().flatten()).filter_map(|(key, item)| Some((key, item?)))
    }

    /// How many keys a range had at a revision. It goes through the later events or through the
    /// range's keys, whichever are fewer.
    fn count_at(&self, revision: Revision, keys: &KeyRange) -> usize {
        // Counting takes two searches, and a single key needs only one.
        let count = if keys.end.is_empty() {
            usize::from(self.get(&keys.start).is_some())
        } else {
            self.count(keys)
        };
        match self.events_after(revision) {
            0 => count,
            events if count < events => {
                let items = self.items.range(Bound::Included(&keys.start)).take(count);
                items.filter(|(_, item)| item.mod_revision <= revision).count()
                    + self.history.count_replaced_since(revision, keys)
            }
            _ => {
                let later = self.history.from(revision + 1).filter(|it| keys.contains(&it.key));
                let removed = |it: &Event| {
                    isize::from(it.previous.is_some()) - isize::from(it.item.is_some())
                };
                count.saturating_add_signed(later.map(|event| removed(event)).sum())
            }
        }
    }

    /// Reads at a revision that [`Self::check_revision`] accepts.
    pub(crate) fn range(&self, range: &Range) -> RangeOutput {
        let count = self.count_at(range.revision, &range.keys);
        let visited = self.items_at(range.revision, &range.keys).take(range.visited(count));
        let items = visited.filter(|(_, item)| {
            range.modified.contain(item.mod_revision) && range.created.contain(item.create_revision)
        });
        let mut items = items.collect::<Vec<_>>();
        range.sort(&mut items);
        let more = range.limit != 0 && range.limit < items.len();
        if more {
            items.truncate(range.limit);
        }
        let items = items.into_iter().map(|(key, item)| {
            let value = if range.keys_only { Value::default() } else { item.value.clone() };
            (key.clone(), Item { value, ..*item })
        });
        RangeOutput { items: items.collect(), more, count: count as u64 }
    }
}

impl Range {
    /// How many of the `count` keys in the range it must look at.
    fn visited(&self, count: usize) -> usize {
        let is_filtered = self.modified != Bounds::default() || self.created != Bounds::default();
        let is_sorted = match self.sort.is_descending {
            None => false,
            Some(is_descending) => is_descending || self.sort.field != Field::Key,
        };
        match self.limit {
            _ if self.count_only => 0,
            limit if limit == 0 || is_filtered || is_sorted => count,
            // One more shows whether there are more.
            limit => count.min(limit.saturating_add(1)),
        }
    }

    /// Sorts items that are in the order of their keys. Equal ones stay in that order.
    fn sort(&self, items: &mut [(&Key, &Item)]) {
        items.sort_by(|(key, item), (other_key, other)| {
            let order = match self.sort.field {
                Field::Key => key.cmp(other_key),
                Field::Version => item.version.cmp(&other.version),
                Field::CreateRevision => item.create_revision.cmp(&other.create_revision),
                Field::ModRevision => item.mod_revision.cmp(&other.mod_revision),
                Field::Value => item.value.cmp(&other.value),
            };
            if self.sort.is_descending == Some(true) { order.reverse() } else { order }
        });
    }
}

impl Bounds {
    fn contain(self, revision: Revision) -> bool {
        self.min <= revision && (self.max == 0 || revision <= self.max)
    }
}

/// Merges two sequences that are sorted by key.
fn merge<'a, T>(
    one: impl Iterator<Item = (&'a Key, T)>,
    other: impl Iterator<Item = (&'a Key, T)>,
) -> impl Iterator<Item = (&'a Key, T)> {
    let mut one = one.peekable();
    let mut other = other.peekable();
    std::iter::from_fn(move || {
        let next = other.peek().map(|(key, _)| *key);
        one.next_if(|(key, _)| next.is_none_or(|next| *key < next)).or_else(|| other.next())
    })
}
