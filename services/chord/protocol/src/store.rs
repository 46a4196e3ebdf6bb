//! The items of a node, ordered by position, and their fingerprints.
//!
//! The circle is divided into at most 1,024 equal parts. The fingerprint of each part is always up
//! to date, so that two nodes find their differences without a scan (Meyer, "Range-Based Set
//! Reconciliation", 2022, with one level of ranges).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use crate::{Circle, Content, Fingerprint, Id, Interval, Item, Key, Listing, Page, Stamp, Value};
use crate::{ITEMS_BYTES, PAGE_STAMPS};

/// log₂ of the largest number of parts.
const PARTS_BITS: u32 = 10;
const ITEM_BYTES: u64 = 64;
/// The most bytes of keys in one page, unless one key alone is longer.
const PAGE_BYTES: usize = 256 << 10;
/// The most items that one page of a list scans, so that a rare prefix does not block the node.
const SCAN_LIMIT: usize = 16_384;

#[derive(Debug)]
pub(crate) struct Store {
    circle: Circle,
    items: BTreeMap<(Id, Key), StoredItem>,
    /// The sums of all parts that have items.
    parts: BTreeMap<u32, Sum>,
    /// Removed keys by the time at which they are forgotten.
    removals: BTreeMap<(Duration, Id, Key), ()>,
    bytes: u64,
}

#[derive(Clone, Debug)]
struct StoredItem {
    stamp: Stamp,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    Value(Value),
    /// Removed; forgotten at this time.
    Removed(Duration),
}

/// Summary of a set of items.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    fingerprint: Fingerprint,
    /// The number of keys that have values.
    values: u64,
}

impl Sum {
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
    fn sum(&self, id: Id, key: &[u8]) -> Sum {
        let fingerprint = Fingerprint { count: 1, hash: hash(id, key, self.stamp) };
        Sum { fingerprint, values: u64::from(matches!(self.state, State::Value(_))) }
    }

    fn bytes(&self, key: &[u8]) -> u64 {
        let value = match &self.state {
            State::Value(value) => value.len(),
            State::Removed(_) => 0,
        };
        (key.len() + value) as u64 + ITEM_BYTES
    }
}

/// FNV-1a with the finaliser of SplitMix64: the same on all nodes and in all versions. The stamp is
/// unique, so the value need not be hashed.
fn hash(id: Id, key: &[u8], stamp: Stamp) -> u64 {
    let numbers = [id.0, stamp.version, stamp.write.origin.0, stamp.write.request_id.0];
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
    pub(crate) fn new(circle: Circle) -> Self {
        Self {
            circle,
            items: BTreeMap::new(),
            parts: BTreeMap::new(),
            removals: BTreeMap::new(),
            bytes: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The last stamp of a key, and its value unless it was removed.
    pub(crate) fn get(&self, id: Id, key: &Key) -> Option<(Stamp, Option<&Value>)> {
        let held = self.items.get(&(id, key.clone()))?;
        Some(match &held.state {
            State::Value(value) => (held.stamp, Some(value)),
            State::Removed(_) => (held.stamp, None),
        })
    }

    /// Stores an item if it is newer than the known one. Ignores removals that are older than
    /// `remembers`.
    pub(crate) fn merge(&mut self, item: Item, now: Duration, remembers: Duration) -> bool {
        let Item { id, key, stamp, content } = item;
        let place = (id, key);
        if self.items.get(&place).is_some_and(|held| stamp <= held.stamp) {
            return false;
        }
        let state = match content {
            Content::Value(value) => State::Value(value),
            Content::Removed(age) => match remembers.checked_sub(age) {
                Some(left) if !left.is_zero() => State::Removed(now + left),
                Some(_) | None => return false,
            },
        };
        self.forget(&place);
        let held = StoredItem { stamp, state };
        self.bytes += held.bytes(&place.1);
        self.parts.entry(self.part(place.0)).or_default().add(held.sum(place.0, &place.1));
        if let State::Removed(until) = held.state {
            self.removals.insert((until, place.0, place.1.clone()), ());
        }
        self.items.insert(place, held);
        true
    }

    pub(crate) fn forget(&mut self, place: &(Id, Key)) {
        let Some(held) = self.items.remove(place) else { return };
        self.bytes -= held.bytes(&place.1);
        if let State::Removed(until) = held.state {
            self.removals.remove(&(until, place.0, place.1.clone()));
        }
        let part = self.part(place.0);
        if let Some(sum) = self.parts.get_mut(&part) {
            sum.subtract(held.sum(place.0, &place.1));
            if sum.fingerprint.count == 0 {
                self.parts.remove(&part);
            }
        }
    }

    /// Forgets removed keys whose time is over.
    pub(crate) fn expire(&mut self, now: Duration) {
        while let Some(entry) = self.removals.first_entry().filter(|entry| entry.key().0 <= now) {
            let ((_, id, key), ()) = entry.remove_entry();
            self.forget(&(id, key));
        }
    }

    /// The item of a key for another node.
    pub(crate) fn item(
        &self,
        place: &(Id, Key),
        now: Duration,
        remembers: Duration,
    ) -> Option<Item> {
        let held = self.items.get(place)?;
        let content = match &held.state {
            State::Value(value) => Content::Value(value.clone()),
            State::Removed(until) => {
                Content::Removed(remembers.saturating_sub(until.saturating_sub(now)))
            }
        };
        Some(Item { id: place.0, key: place.1.clone(), stamp: held.stamp, content })
    }

    /// A page of the keys with values after `after`, up to the position `last`, that begin with
    /// `prefix`. `next` is `None` on the last page.
    pub(crate) fn list(&self, after: (Id, Key), last: Id, prefix: &[u8], limit: usize) -> Listing {
        let mut listing = Listing::default();
        let (mut bytes, mut seen) = (0, 0);
        let rest = self.items.range((Bound::Excluded(after), Bound::Unbounded));
        for (place, held) in rest.take_while(|((id, _), _)| *id <= last) {
            if matches!(held.state, State::Value(_)) && place.1.starts_with(prefix) {
                bytes += place.1.len();
                listing.keys.push(place.clone());
            }
            seen += 1;
            if limit <= listing.keys.len() || PAGE_BYTES <= bytes || seen == SCAN_LIMIT {
                listing.next = Some(place.clone());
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
        self.parts.values().map(|sum| sum.values).sum()
    }

    fn sum(&self, interval: Interval) -> Sum {
        let mut all = Sum::default();
        for (_, sum) in self.sums(interval) {
            all.add(sum);
        }
        all
    }

    /// The fingerprint of each part in an interval, without empty parts.
    pub(crate) fn fingerprints(&self, interval: Interval) -> Vec<(u32, Fingerprint)> {
        let mut all = BTreeMap::<u32, Sum>::new();
        for (part, sum) in self.sums(interval) {
            all.entry(part).or_default().add(sum);
        }
        all.into_iter().map(|(part, sum)| (part, sum.fingerprint)).collect()
    }

    /// Sums of an interval by part, without empty parts. A part occurs twice if the interval ends
    /// where it begins.
    fn sums(&self, interval: Interval) -> Vec<(u32, Sum)> {
        let mut sums = Vec::new();
        for (first, last) in interval.ranges(self.circle) {
            let (lowest, highest) = (self.part(first), self.part(last));
            for (part, sum) in self.parts.range(lowest..=highest) {
                let (begin, end) = self.part_range(*part);
                if first <= begin && end <= last {
                    sums.push((*part, *sum));
                } else {
                    let mut some = Sum::default();
                    for ((id, key), held) in self.between(begin.max(first), end.min(last)) {
                        some.add(held.sum(*id, key));
                    }
                    if some.fingerprint.count > 0 {
                        sums.push((*part, some));
                    }
                }
            }
        }
        sums
    }

    /// The fewest ranges of an interval that cover these parts and fit into one page each.
    pub(crate) fn cover(&self, interval: Interval, parts: &BTreeSet<u32>) -> Vec<(Id, Id)> {
        let mut ranges = Vec::<(Id, Id)>::new();
        for (first, last) in interval.ranges(self.circle) {
            let mut fresh = true;
            for part in parts.range(self.part(first)..=self.part(last)) {
                let (begin, end) = self.part_range(*part);
                let (begin, end) = (begin.max(first), end.min(last));
                match ranges.last_mut().filter(|_| !fresh) {
                    Some(range)
                        if self.between(range.0, end).take(PAGE_STAMPS + 1).count()
                            <= PAGE_STAMPS =>
                    {
                        range.1 = end;
                    }
                    Some(_) | None => ranges.push((begin, end)),
                }
                fresh = false;
            }
        }
        ranges
    }

    pub(crate) fn has_part(&self, part: u32) -> bool {
        part <= self.part(self.circle.last())
    }

    fn part(&self, id: Id) -> u32 {
        let part = self.circle.after(id, 0).0 >> (self.circle.bits() - self.part_bits());
        u32::try_from(part).expect("there are at most 1,024 parts")
    }

    fn part_bits(&self) -> u32 {
        self.circle.bits().min(PARTS_BITS)
    }

    fn part_range(&self, part: u32) -> (Id, Id) {
        let width = self.circle.bits() - self.part_bits();
        let begin = u64::from(part) << width;
        (Id(begin), Id(begin | ((1 << width) - 1)))
    }

    fn between(&self, first: Id, last: Id) -> impl Iterator<Item = (&(Id, Key), &StoredItem)> {
        let begin = (first, Key::default());
        self.items.range(begin..).take_while(move |((id, _), _)| *id <= last)
    }

    /// The stamps of a range after `after`, as many as fit into one page.
    pub(crate) fn page(&self, first: Id, last: Id, after: Option<(Id, Key)>, offer: bool) -> Page {
        let mut stamps = Vec::new();
        let mut bytes = 0;
        let mut up_to = None;
        let begin = after.clone().unwrap_or((first, Key::default()));
        let rest = self.between(begin.0, last).filter(|(place, _)| match &after {
            Some(after) => after < *place,
            None => true,
        });
        for ((id, key), held) in rest {
            if stamps.len() == PAGE_STAMPS || (PAGE_BYTES < bytes + key.len() && bytes > 0) {
                up_to = stamps.last().map(|(id, key, _): &(Id, Key, Stamp)| (*id, key.clone()));
                break;
            }
            bytes += key.len();
            stamps.push((*id, key.clone(), held.stamp));
        }
        Page { first, last, after, up_to, stamps, offer }
    }

    /// Compares a peer's page with this store. Returns the keys that are missing or older here, the
    /// items that are missing or older there (none if the page is an offer), and whether there are
    /// more of those.
    pub(crate) fn reconcile(
        &self,
        page: &Page,
        now: Duration,
        remembers: Duration,
    ) -> (Vec<(Id, Key)>, Vec<Item>, bool) {
        let theirs: BTreeMap<_, _> =
            page.stamps.iter().map(|(id, key, stamp)| ((*id, key.clone()), *stamp)).collect();
        let lacks = |place: &(Id, Key), stamp: Stamp| {
            self.items.get(place).is_none_or(|held| held.stamp < stamp)
        };
        let wants = theirs.iter().filter(|(place, stamp)| lacks(place, **stamp));
        let wants = wants.map(|(place, _)| place.clone()).collect();
        let mut news = Items::default();
        if page.offer {
            return (wants, news.items, false);
        }
        let begin = page.after.as_ref().map_or(page.first, |(id, _)| *id);
        for (place, held) in self.between(begin, page.last) {
            if page.after.as_ref().is_some_and(|after| place <= after) {
                continue;
            }
            if page.up_to.as_ref().is_some_and(|up_to| up_to < place) {
                break;
            }
            if theirs.get(place).is_some_and(|stamp| held.stamp <= *stamp) {
                continue;
            }
            if !news.take(self.item(place, now, remembers)) {
                return (wants, news.items, true);
            }
        }
        (wants, news.items, false)
    }

    /// The items of these keys that fit into one message, and whether those are all.
    pub(crate) fn items(
        &self,
        places: &[(Id, Key)],
        now: Duration,
        remembers: Duration,
    ) -> (Vec<Item>, bool) {
        let mut some = Items::default();
        for place in places {
            if !some.take(self.item(place, now, remembers)) {
                return (some.items, false);
            }
        }
        (some.items, true)
    }

    /// The first item outside all of these intervals.
    pub(crate) fn first_outside(&self, intervals: &[Interval]) -> Option<(Id, Key)> {
        let mut next = Some(Id(0));
        while let Some(begin) = next {
            let (place, _) = self.items.range((begin, Key::default())..).next()?;
            let Some(inside) = intervals.iter().find(|one| one.contains(place.0, self.circle))
            else {
                return Some(place.clone());
            };
            // Continue after that interval, unless it reaches the end of the circle.
            let end = self.circle.after(inside.to, 1);
            next = (place.0 < end && inside.after != inside.to).then_some(end);
        }
        None
    }
}

#[derive(Default)]
struct Items {
    items: Vec<Item>,
    bytes: usize,
}

impl Items {
    fn take(&mut self, item: Option<Item>) -> bool {
        let Some(item) = item else { return true };
        let value = match &item.content {
            Content::Value(value) => value.len(),
            Content::Removed(_) => 0,
        };
        let bytes = item.key.len() + value;
        if !self.items.is_empty()
            && (ITEMS_BYTES < self.bytes + bytes || self.items.len() == PAGE_STAMPS)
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
