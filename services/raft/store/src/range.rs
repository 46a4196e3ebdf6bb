//! Reads ranges of keys. The store keeps only the latest item for each key, so it reads an earlier
//! revision by undoing the changes since then.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::{
    Bounds, Field, Item, Key, KeyRange, Operation, Range, RangeOutput, Revision, Store, StoreError,
    Value,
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
                let undone = match self.events_after(range.revision) {
                    events if events <= count => events,
                    _ => count + self.history.count_replaced(&range.keys),
                };
                undone + range.visited(count)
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

    /// The keys that have changed since the range's revision, as they were then. It goes through
    /// the later events or the range's `count` keys, whichever are fewer.
    fn undo<'a>(&'a self, range: &'a Range, count: usize) -> BTreeMap<&'a Key, Option<&'a Item>> {
        let Range { keys, revision, .. } = range;
        let mut undone = BTreeMap::new();
        match self.events_after(*revision) {
            0 => (),
            events if events <= count => {
                let later = self.history.from(revision + 1);
                for event in later.filter(|event| keys.contains(&event.key)) {
                    undone.entry(&event.key).or_insert(event.previous.as_ref());
                }
            }
            _ => {
                let newer = self.current(keys).filter(|(_, item)| *revision < item.mod_revision);
                undone.extend(newer.map(|(key, _)| (key, None)));
                let replaced = self.history.replaced_since(*revision, keys);
                undone.extend(replaced.map(|(key, item)| (key, Some(item))));
            }
        }
        undone
    }

    /// Reads at a revision that [`Self::check_revision`] accepts.
    pub(crate) fn range(&self, range: &Range) -> RangeOutput {
        // Counting takes two searches, and a single key needs only one.
        let mut count = if range.keys.end.is_empty() {
            usize::from(self.get(&range.keys.start).is_some())
        } else {
            self.count(&range.keys)
        };
        let undone = self.undo(range, count);
        count += undone.values().flatten().count();
        count -= undone.keys().filter(|key| self.get(key).is_some()).count();
        let unchanged = self.current(&range.keys).filter(|(key, _)| !undone.contains_key(key));
        let earlier = undone.iter().filter_map(|(key, item)| Some((*key, (*item)?)));
        let items = merge(unchanged, earlier).take(range.visited(count)).filter(|(_, item)| {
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
fn merge<'a>(
    one: impl Iterator<Item = (&'a Key, &'a Item)>,
    other: impl Iterator<Item = (&'a Key, &'a Item)>,
) -> impl Iterator<Item = (&'a Key, &'a Item)> {
    let mut one = one.peekable();
    let mut other = other.peekable();
    std::iter::from_fn(move || {
        let next = other.peek().map(|(key, _)| *key);
        one.next_if(|(key, _)| next.is_none_or(|next| *key < next)).or_else(|| other.next())
    })
}
