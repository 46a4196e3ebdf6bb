//! A node's items, ordered by id, and the fingerprints that summarize them.
//!
//! The identifier circle is divided into at most 1,024 equal buckets. Each bucket's fingerprint is
//! always up to date, so two nodes can find their differences without scanning their items (Meyer,
//! "Range-Based Set Reconciliation", 2022, with a single level of ranges).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use chord_protocol::{
    Content, Fingerprint, ITEMS_BYTES, Id, IdSpace, Interval, Item, Key, Listing, PAGE_KEYS, Page,
    Timestamp, Value, Version,
};

/// log₂ of the largest number of buckets.
const BUCKET_BITS: u32 = 10;
const ITEM_BYTES: u64 = 64;
/// The maximum number of bytes of keys in one page, unless one key alone is longer.
const PAGE_BYTES: usize = 256 << 10;
/// The maximum number of items that one page of a list scans, so that a rare prefix does not block
/// the node.
const SCAN_LIMIT: usize = 16_384;

#[derive(Debug)]
pub(crate) struct Store {
    id_space: IdSpace,
    items: BTreeMap<(Id, Key), StoredItem>,
    /// The summaries of all buckets that have items.
    buckets: BTreeMap<u32, Summary>,
    /// The tombstones, by the time at which they expire.
    tombstones: BTreeMap<(Duration, Id, Key), ()>,
    bytes: u64,
}

#[derive(Clone, Debug)]
struct StoredItem {
    version: Version,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    Value(Value),
    /// The key was removed. The tombstone expires at this time.
    Tombstone(Duration),
}

/// Summary of a set of items.
#[derive(Clone, Copy, Debug, Default)]
struct Summary {
    fingerprint: Fingerprint,
    /// The number of keys that have values.
    values: u64,
}

impl Summary {
    fn add(&mut self, other: Self) {
        self.fingerprint.count += other.fingerprint.count;
        self.fingerprint.hash ^= other.fingerprint.hash;
        self.values += other.values;
    }

    fn subtract(&mut self, other: Self) {
        self.fingerprint.count -= other.fingerprint.count;
        self.fingerprint.hash ^= other.fingerprint.hash;
        self.values -= other.values;
    }
}

impl StoredItem {
    fn sum(&self, id: Id, key: &[u8]) -> Summary {
        let fingerprint = Fingerprint { count: 1, hash: hash(id, key, self.version) };
        Summary { fingerprint, values: u64::from(matches!(self.state, State::Value(_))) }
    }

    fn bytes(&self, key: &[u8]) -> u64 {
        let value = match &self.state {
            State::Value(value) => value.len(),
            State::Tombstone(_) => 0,
        };
        (key.len() + value) as u64 + ITEM_BYTES
    }
}

/// FNV-1a with the SplitMix64 finalizer, which gives the same result on every node and in every
/// release. Versions are unique, so there is no need to hash the value.
fn hash(id: Id, key: &[u8], version: Version) -> u64 {
    let Version { time, write } = version;
    let numbers = [id.0, time.term, time.counter, write.origin.0, write.request_id.0];
    let bytes = numbers.iter().flat_map(|number| number.to_le_bytes()).chain(key.iter().copied());
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in bytes {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

impl Store {
    pub(crate) fn new(id_space: IdSpace) -> Self {
        Self {
            id_space,
            items: BTreeMap::new(),
            buckets: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            bytes: 0,
        }
    }

    pub(crate) fn has_items(&self, interval: Interval) -> bool {
        interval
            .ranges(self.id_space)
            .any(|(first, last)| self.between(first, last).next().is_some())
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The last version of a key, and its value unless it was removed.
    pub(crate) fn get(&self, id: Id, key: &Key) -> Option<(Version, Option<&Value>)> {
        let stored = self.items.get(&(id, key.clone()))?;
        Some(match &stored.state {
            State::Value(value) => (stored.version, Some(value)),
            State::Tombstone(_) => (stored.version, None),
        })
    }

    pub(crate) fn value(&self, id: Id, key: &Key) -> Option<&Value> {
        self.get(id, key)?.1
    }

    /// Stores an item if it is newer than the known one.
    pub(crate) fn merge(&mut self, item: Item, now: Duration, tombstone_ttl: Duration) -> bool {
        let Item { id, key, version, content } = item;
        let item_key = (id, key.clone());
        if self.items.get(&item_key).is_some_and(|stored| version <= stored.version) {
            return false;
        }
        let state = match content {
            Content::Value(value) => State::Value(value),
            Content::Tombstone(age) => State::Tombstone(now + tombstone_ttl.saturating_sub(age)),
        };
        self.delete(&item_key);
        let stored = StoredItem { version, state };
        self.bytes += stored.bytes(&key);
        self.buckets.entry(self.bucket(id)).or_default().add(stored.sum(id, &key));
        if let State::Tombstone(until) = stored.state {
            self.tombstones.insert((until, id, key), ());
        }
        self.items.insert(item_key, stored);
        true
    }

    /// Stores an item even if the existing one is newer.
    pub(crate) fn replace(&mut self, item: Item) {
        self.delete(&(item.id, item.key.clone()));
        self.merge(item, Duration::ZERO, Duration::ZERO);
    }

    pub(crate) fn delete(&mut self, item_key: &(Id, Key)) {
        let Some(((id, key), stored)) = self.items.remove_entry(item_key) else { return };
        self.bytes -= stored.bytes(&key);
        if let State::Tombstone(until) = stored.state {
            self.tombstones.remove(&(until, id, key.clone()));
        }
        let bucket = self.bucket(id);
        if let Some(sum) = self.buckets.get_mut(&bucket) {
            sum.subtract(stored.sum(id, &key));
            if sum.fingerprint.count == 0 {
                self.buckets.remove(&bucket);
            }
        }
    }

    /// Deletes the items of an interval.
    pub(crate) fn clear(&mut self, interval: Interval) {
        let ranges = interval.ranges(self.id_space);
        let items = ranges.flat_map(|(first, last)| self.between(first, last));
        for item_key in items.map(|(item_key, _)| item_key.clone()).collect::<Vec<_>>() {
            self.delete(&item_key);
        }
    }

    /// Deletes the expired tombstones of an interval that were written before a time.
    pub(crate) fn expire(&mut self, now: Duration, interval: Interval, before: Timestamp) {
        let expired = self.tombstones.keys().take_while(|(until, ..)| *until <= now);
        let expired = expired.map(|(_, id, key)| (*id, key.clone())).filter(|item_key| {
            interval.contains(item_key.0, self.id_space)
                && self.items[item_key].version.time < before
        });
        for item_key in expired.collect::<Vec<_>>() {
            self.delete(&item_key);
        }
    }

    /// The item of a key, in the form that is sent to other nodes.
    pub(crate) fn item(
        &self,
        item_key: &(Id, Key),
        now: Duration,
        tombstone_ttl: Duration,
    ) -> Option<Item> {
        let ((id, key), stored) = self.items.get_key_value(item_key)?;
        let content = match &stored.state {
            State::Value(value) => Content::Value(value.clone()),
            State::Tombstone(until) => {
                Content::Tombstone(tombstone_ttl.saturating_sub(until.saturating_sub(now)))
            }
        };
        Some(Item { id: *id, key: key.clone(), version: stored.version, content })
    }

    /// A page of the keys on node `me`. After its last key, the listing continues at the next node.
    pub(crate) fn list_of_node(
        &self,
        me: Id,
        after: (Id, Key),
        prefix: &[u8],
        limit: usize,
    ) -> Listing {
        let end = self.id_space.last();
        // If the node's interval wraps around 0, it is listed as two ranges.
        let last = if after.0 <= me { me } else { end };
        let mut listing = self.list(after, last, prefix, limit.clamp(1, PAGE_KEYS));
        if listing.next.is_none() && last < end {
            listing.next = Some((self.id_space.after(last, 1), Key::default()));
        }
        listing
    }

    /// The first items of an interval, as many as fit into one message.
    pub(crate) fn first_items(&self, interval: Interval) -> Vec<Item> {
        let ranges = interval.ranges(self.id_space);
        let items = ranges.flat_map(|(first, last)| self.between(first, last)).take(PAGE_KEYS);
        let item_keys: Vec<_> = items.map(|(item_key, _)| item_key.clone()).collect();
        self.items(&item_keys, Duration::ZERO, Duration::ZERO).0
    }

    /// The items after a key, as many as fit into one message.
    pub(crate) fn items_after(&self, after: Option<(Id, Key)>) -> Vec<Item> {
        let rest =
            self.items.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let item_keys: Vec<_> =
            rest.take(PAGE_KEYS).map(|(item_key, _)| item_key.clone()).collect();
        self.items(&item_keys, Duration::ZERO, Duration::ZERO).0
    }

    /// Makes all tombstones expire at this time.
    pub(crate) fn keep_tombstones(&mut self, until: Duration) {
        for (_, id, key) in std::mem::take(&mut self.tombstones).into_keys() {
            self.items
                .entry((id, key.clone()))
                .and_modify(|stored| stored.state = State::Tombstone(until));
            self.tombstones.insert((until, id, key), ());
        }
    }

    /// A page of the keys with values after `after`, up to the id `last`, that begin with `prefix`.
    /// `next` is `None` on the last page.
    pub(crate) fn list(&self, after: (Id, Key), last: Id, prefix: &[u8], limit: usize) -> Listing {
        let mut listing = Listing::default();
        let mut bytes = 0;
        let mut scanned = 0;
        let rest = self.items.range((Bound::Excluded(after), Bound::Unbounded));
        for (item_key @ (_, key), stored) in rest.take_while(|((id, _), _)| *id <= last) {
            if matches!(stored.state, State::Value(_)) && key.starts_with(prefix) {
                bytes += key.len();
                listing.keys.push(item_key.clone());
            }
            scanned += 1;
            if limit <= listing.keys.len() || PAGE_BYTES <= bytes || scanned == SCAN_LIMIT {
                listing.next = Some(item_key.clone());
                break;
            }
        }
        listing
    }

    pub(crate) fn fingerprint(&self, interval: Interval) -> Fingerprint {
        self.sum(interval).fingerprint
    }

    pub(crate) fn values(&self, interval: Interval) -> u64 {
        self.sum(interval).values
    }

    pub(crate) fn all_values(&self) -> u64 {
        self.buckets.values().map(|sum| sum.values).sum()
    }

    fn sum(&self, interval: Interval) -> Summary {
        let mut all = Summary::default();
        for (_, sum) in self.sums(interval) {
            all.add(sum);
        }
        all
    }

    /// The fingerprint of each bucket in an interval, without empty buckets.
    pub(crate) fn fingerprints(&self, interval: Interval) -> Vec<(u32, Fingerprint)> {
        let mut all = BTreeMap::<u32, Summary>::new();
        for (bucket, sum) in self.sums(interval) {
            all.entry(bucket).or_default().add(sum);
        }
        all.into_iter().map(|(bucket, sum)| (bucket, sum.fingerprint)).collect()
    }

    /// Summaries of an interval by bucket, without empty buckets. A bucket occurs twice if the
    /// interval ends where it begins.
    fn sums(&self, interval: Interval) -> Vec<(u32, Summary)> {
        let mut sums = Vec::new();
        for (first, last) in interval.ranges(self.id_space) {
            let lowest = self.bucket(first);
            let highest = self.bucket(last);
            for (bucket, sum) in self.buckets.range(lowest..=highest) {
                let (begin, end) = self.bucket_range(*bucket);
                if first <= begin && end <= last {
                    sums.push((*bucket, *sum));
                } else {
                    let mut partial = Summary::default();
                    for ((id, key), stored) in self.between(begin.max(first), end.min(last)) {
                        partial.add(stored.sum(*id, key));
                    }
                    if partial.fingerprint.count > 0 {
                        sums.push((*bucket, partial));
                    }
                }
            }
        }
        sums
    }

    /// The fewest ranges of an interval that cover these buckets and fit into one page each.
    pub(crate) fn cover(&self, interval: Interval, buckets: &BTreeSet<u32>) -> Vec<(Id, Id)> {
        let mut ranges = Vec::<(Id, Id)>::new();
        for (first, last) in interval.ranges(self.id_space) {
            let mut is_first_bucket = true;
            for bucket in buckets.range(self.bucket(first)..=self.bucket(last)) {
                let (begin, end) = self.bucket_range(*bucket);
                let begin = begin.max(first);
                let end = end.min(last);
                match ranges.last_mut().filter(|_| !is_first_bucket) {
                    Some(range)
                        if self.between(range.0, end).take(PAGE_KEYS + 1).count() <= PAGE_KEYS =>
                    {
                        range.1 = end;
                    }
                    Some(_) | None => ranges.push((begin, end)),
                }
                is_first_bucket = false;
            }
        }
        ranges
    }

    pub(crate) fn has_bucket(&self, bucket: u32) -> bool {
        bucket <= self.bucket(self.id_space.last())
    }

    fn bucket(&self, id: Id) -> u32 {
        let bucket = self.id_space.after(id, 0).0 >> (self.id_space.bits() - self.bucket_bits());
        u32::try_from(bucket).expect("there are at most 1,024 buckets")
    }

    fn bucket_bits(&self) -> u32 {
        self.id_space.bits().min(BUCKET_BITS)
    }

    fn bucket_range(&self, bucket: u32) -> (Id, Id) {
        let width = self.id_space.bits() - self.bucket_bits();
        let begin = u64::from(bucket) << width;
        (Id(begin), Id(begin | ((1 << width) - 1)))
    }

    fn between(&self, first: Id, last: Id) -> impl Iterator<Item = (&(Id, Key), &StoredItem)> {
        let begin = (first, Key::default());
        self.items.range(begin..).take_while(move |((id, _), _)| *id <= last)
    }

    /// The versions of a range after `after`, as many as fit into one page.
    pub(crate) fn page(&self, first: Id, last: Id, after: Option<(Id, Key)>) -> Page {
        let mut versions = Vec::new();
        let mut bytes = 0;
        let mut up_to = None;
        let begin = after.clone().unwrap_or((first, Key::default()));
        let rest = self.between(begin.0, last).filter(|(item_key, _)| match &after {
            Some(after) => after < *item_key,
            None => true,
        });
        for ((id, key), stored) in rest {
            if versions.len() == PAGE_KEYS || (PAGE_BYTES < bytes + key.len() && bytes > 0) {
                up_to = versions.last().map(|(id, key, _): &(Id, Key, Version)| (*id, key.clone()));
                break;
            }
            bytes += key.len();
            versions.push((*id, key.clone(), stored.version));
        }
        Page { first, last, after, up_to, versions }
    }

    /// Compares a peer's page with this store. Returns the keys that are missing or older in this
    /// store, the items that are missing or older at the peer, and whether there are more of those.
    pub(crate) fn reconcile(
        &self,
        page: &Page,
        now: Duration,
        tombstone_ttl: Duration,
    ) -> (Vec<(Id, Key)>, Vec<Item>, bool) {
        let theirs: BTreeMap<_, _> =
            page.versions.iter().map(|(id, key, version)| ((*id, key.clone()), *version)).collect();
        let lacks = |item_key: &(Id, Key), version: Version| {
            self.items.get(item_key).is_none_or(|stored| stored.version < version)
        };
        let missing_keys = theirs.iter().filter(|(item_key, version)| lacks(item_key, **version));
        let missing_keys = missing_keys.map(|(item_key, _)| item_key.clone()).collect();
        let mut newer_items = Items::default();
        let begin = page.after.as_ref().map_or(page.first, |(id, _)| *id);
        for (item_key, stored) in self.between(begin, page.last) {
            if page.after.as_ref().is_some_and(|after| item_key <= after) {
                continue;
            }
            if page.up_to.as_ref().is_some_and(|up_to| up_to < item_key) {
                break;
            }
            if theirs.get(item_key).is_some_and(|version| stored.version <= *version) {
                continue;
            }
            if !newer_items.try_push(self.item(item_key, now, tombstone_ttl)) {
                return (missing_keys, newer_items.items, true);
            }
        }
        (missing_keys, newer_items.items, false)
    }

    /// The items of these keys that fit into one message, and whether all of them did.
    pub(crate) fn items(
        &self,
        item_keys: &[(Id, Key)],
        now: Duration,
        tombstone_ttl: Duration,
    ) -> (Vec<Item>, bool) {
        let mut batch = Items::default();
        for item_key in item_keys {
            if !batch.try_push(self.item(item_key, now, tombstone_ttl)) {
                return (batch.items, false);
            }
        }
        (batch.items, true)
    }
}

#[derive(Default)]
struct Items {
    items: Vec<Item>,
    bytes: usize,
}

impl Items {
    fn try_push(&mut self, item: Option<Item>) -> bool {
        let Some(item) = item else { return true };
        let bytes = item.bytes();
        if !self.items.is_empty()
            && (ITEMS_BYTES < self.bytes + bytes || self.items.len() == PAGE_KEYS)
        {
            return false;
        }
        self.bytes += bytes;
        self.items.push(item);
        true
    }
}

#[cfg(test)]
mod tests;
