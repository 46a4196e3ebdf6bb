//! A sorted copy-on-write map, stored in pages.
//!
//! Each page is a sorted list of entries. Cloning the map only copies a pointer. The first write
//! after a clone copies the list of pages, and the first write to a page copies that page. The
//! store uses this map for all of its state.

use std::fmt::{self, Debug};
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

const PAGE_LIMIT: usize = 128;
/// A page with fewer entries is merged with a neighbor if the result has room for more.
const PAGE_MIN: usize = PAGE_LIMIT / 4;
/// The growth of a page's capacity. Doubling it would waste a quarter of the memory.
const PAGE_GROWTH: usize = 16;
/// The entries that a search skips at once.
const JUMP: usize = PAGE_LIMIT.isqrt();

#[derive(Clone)]
pub(crate) struct Pages<K, V> {
    pages: Arc<Vec<Page<K, V>>>,
    len: usize,
}

/// A sorted list of entries; never empty.
#[derive(Clone)]
struct Page<K, V> {
    /// The lower bound of this page: greater than all keys of earlier pages. Only the first page
    /// may have smaller keys.
    from: K,
    entries: Arc<Vec<(K, V)>>,
}

impl<K: Ord + Clone, V: Clone> Pages<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let (page, position) = self.find(key)?;
        Some(&self.pages[page].entries[position].1)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        // Searches first, so that a missing key causes no copy.
        let (page, position) = self.find(key)?;
        let page = &mut Arc::make_mut(&mut self.pages)[page];
        Some(&mut Arc::make_mut(&mut page.entries)[position].1)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let number = self.page_of(&key);
        let pages = Arc::make_mut(&mut self.pages);
        let Some(page) = pages.get_mut(number) else {
            pages.push(Page { from: key.clone(), entries: Arc::new(vec![(key, value)]) });
            self.len = 1;
            return None;
        };
        let entries = Arc::make_mut(&mut page.entries);
        let position = match position_of(entries, &key) {
            Ok(position) => return Some(mem::replace(&mut entries[position].1, value)),
            Err(position) => position,
        };
        self.len += 1;
        if entries.len() < PAGE_LIMIT {
            insert_at(entries, position, (key, value));
            return None;
        }
        // Keys inserted in order fill their pages, instead of leaving them half empty.
        let split_at = if position == PAGE_LIMIT { PAGE_LIMIT } else { PAGE_LIMIT / 2 };
        let mut upper = entries.split_off(split_at);
        entries.shrink_to_fit();
        if position < split_at {
            insert_at(entries, position, (key, value));
        } else {
            insert_at(&mut upper, position - split_at, (key, value));
        }
        let from = upper[0].0.clone();
        pages.insert(number + 1, Page { from, entries: Arc::new(upper) });
        None
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (number, position) = self.find(key)?;
        let pages = Arc::make_mut(&mut self.pages);
        let entries = Arc::make_mut(&mut pages[number].entries);
        let (_, value) = entries.remove(position);
        self.len -= 1;
        if entries.is_empty() {
            pages.remove(number);
        } else if entries.len() < PAGE_MIN {
            merge_with_next(pages, number);
            merge_with_next(pages, number.wrapping_sub(1));
        }
        Some(value)
    }

    pub(crate) fn first(&self) -> Option<(&K, &V)> {
        self.pages.first().and_then(|page| page.entries.first()).map(|(key, value)| (key, value))
    }

    pub(crate) fn last(&self) -> Option<(&K, &V)> {
        self.pages.last().and_then(|page| page.entries.last()).map(|(key, value)| (key, value))
    }

    pub(crate) fn range<'a>(
        &'a self,
        from: Bound<&K>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        let (number, position) = self.start(from);
        let mut pages = self.pages.get(number..).unwrap_or_default().iter();
        let first_page =
            pages.next().and_then(|page| page.entries.get(position..)).unwrap_or_default();
        let rest = pages.flat_map(|page| page.entries.iter());
        first_page.iter().chain(rest).map(|(key, value)| (key, value))
    }

    /// The number of entries between two bounds. It visits each page between them once.
    pub(crate) fn count(&self, from: Bound<&K>, to: Bound<&K>) -> usize {
        let (first, skipped) = self.start(from);
        let (last, included) = match to {
            Bound::Unbounded => (self.pages.len(), 0),
            Bound::Included(key) => self.start(Bound::Excluded(key)),
            Bound::Excluded(key) => self.start(Bound::Included(key)),
        };
        let Some(pages) = self.pages.get(first..last) else { return 0 };
        let before_last = pages.iter().map(|page| page.entries.len()).sum::<usize>();
        (before_last + included).saturating_sub(skipped)
    }

    /// Removes the entries before a key.
    pub(crate) fn remove_before(&mut self, key: &K) {
        let (number, position) = self.start(Bound::Included(key));
        self.len -= self.count(Bound::Unbounded, Bound::Excluded(key));
        let pages = Arc::make_mut(&mut self.pages);
        pages.drain(..number);
        match pages.first_mut() {
            Some(page) if position < page.entries.len() => {
                Arc::make_mut(&mut page.entries).drain(..position);
            }
            Some(_) => drop(pages.remove(0)),
            None => (),
        }
    }

    /// The page and the position of the first entry within a lower bound, or the end of a page.
    fn start(&self, from: Bound<&K>) -> (usize, usize) {
        match from {
            Bound::Unbounded => (0, 0),
            Bound::Included(key) => self.first_beyond(key, |candidate| key <= candidate),
            Bound::Excluded(key) => self.first_beyond(key, |candidate| key < candidate),
        }
    }

    fn find(&self, key: &K) -> Option<(usize, usize)> {
        let number = self.page_of(key);
        let position = position_of(&self.pages.get(number)?.entries, key).ok()?;
        Some((number, position))
    }

    /// The position of the first entry for which `is_beyond` is true, or the end of its page.
    fn first_beyond(&self, key: &K, is_beyond: impl Fn(&K) -> bool) -> (usize, usize) {
        let number = self.page_of(key);
        let entries = self.pages.get(number).map_or(&[][..], |page| &page.entries);
        (number, count_while(entries, |candidate| !is_beyond(candidate)))
    }

    fn page_of(&self, key: &K) -> usize {
        // The history grows only at its end.
        if self.pages.last().is_some_and(|page| page.from <= *key) {
            return self.pages.len() - 1;
        }
        self.pages.partition_point(|page| page.from <= *key).saturating_sub(1)
    }
}

/// The position of a key on a page, or where to insert it.
fn position_of<K: Ord, V>(entries: &[(K, V)], key: &K) -> Result<usize, usize> {
    let position = count_while(entries, |candidate| candidate < key);
    let is_found = entries.get(position).is_some_and(|(found, _)| found == key);
    if is_found { Ok(position) } else { Err(position) }
}

/// Like `partition_point`, but as a jump search. A page is seldom in the processor's cache, and a
/// binary search would wait for one cache miss after another.
fn count_while<K, V>(entries: &[(K, V)], is_before: impl Fn(&K) -> bool) -> usize {
    let (blocks, _) = entries.as_chunks::<JUMP>();
    let start = JUMP * blocks.iter().take_while(|[.., (last, _)]| is_before(last)).count();
    start + entries[start..].iter().take_while(|(key, _)| is_before(key)).count()
}

fn insert_at<T>(entries: &mut Vec<T>, position: usize, entry: T) {
    if entries.len() == entries.capacity() {
        entries.reserve_exact(PAGE_GROWTH);
    }
    entries.insert(position, entry);
}

/// Merges a page with the next one if one of them is small and the result has room for more.
fn merge_with_next<K: Clone, V: Clone>(pages: &mut Vec<Page<K, V>>, number: usize) {
    let after = number.wrapping_add(1);
    let (Some(page), Some(next)) = (pages.get(number), pages.get(after)) else { return };
    let smallest = page.entries.len().min(next.entries.len());
    if PAGE_MIN <= smallest || PAGE_LIMIT * 3 / 4 < page.entries.len() + next.entries.len() {
        return;
    }
    let next = pages.remove(after);
    let entries = Arc::make_mut(&mut pages[number].entries);
    entries.reserve_exact(next.entries.len());
    entries.extend(next.entries.iter().cloned());
}

// A derived implementation would require `Default` of `K` and `V`.
impl<K, V> Default for Pages<K, V> {
    fn default() -> Self {
        Self { pages: Arc::default(), len: 0 }
    }
}

/// Compares the entries, not how they are divided into pages.
impl<K: PartialEq, V: PartialEq> PartialEq for Pages<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let ours = self.pages.iter().flat_map(|page| page.entries.iter());
        let theirs = other.pages.iter().flat_map(|page| page.entries.iter());
        self.len == other.len && ours.eq(theirs)
    }
}

impl<K, V> Debug for Pages<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} entries", self.len)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::RangeBounds as _;

    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    type Map = Pages<u32, u64>;

    fn check(map: &Map) {
        let pages: Vec<_> = map.pages.iter().map(|page| (page.from, &page.entries)).collect();
        assert_eq!(map.len, pages.iter().map(|(_, entries)| entries.len()).sum::<usize>());
        for (number, (from, entries)) in pages.iter().enumerate() {
            assert!((1..=PAGE_LIMIT).contains(&entries.len()), "{} entries", entries.len());
            assert!(entries.is_sorted_by(|a, b| a.0 < b.0));
            assert!(number == 0 || *from <= entries[0].0);
            let next = pages.get(number + 1);
            assert!(next.is_none_or(|next| entries[entries.len() - 1].0 < next.0));
        }
    }

    #[test]
    fn map_matches_a_btree_map_and_clones_never_change() {
        for seed in 0..8 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut map = Map::default();
            let mut model = BTreeMap::new();
            let mut copies = Vec::new();
            for step in 0..20_000 {
                let grows = step % 10_000 < 5_000;
                let key = random.random_range(0..3_000);
                if random.random_bool(if grows { 0.9 } else { 0.1 }) {
                    assert_eq!(map.insert(key, step), model.insert(key, step));
                } else {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                assert_eq!(map.get_mut(&key), model.get_mut(&key));
                let other = random.random_range(0..3_000);
                assert_eq!(map.get(&other), model.get(&other));
                if step % 500 == 0 {
                    check(&map);
                    for bound in [Bound::Included(&other), Bound::Excluded(&other)] {
                        assert!(map.range(bound).eq(model.range((bound, Bound::Unbounded))));
                        for to in [Bound::Included(&key), Bound::Excluded(&key), Bound::Unbounded] {
                            let within = model.keys().filter(|key| (bound, to).contains(*key));
                            assert_eq!(map.count(bound, to), within.count());
                        }
                    }
                    let mut rest = map.clone();
                    rest.remove_before(&other);
                    check(&rest);
                    assert!(rest.range(Bound::Unbounded).eq(model.range(other..)));
                    assert_eq!(map.first(), model.first_key_value());
                    assert_eq!(map.last(), model.last_key_value());
                    copies.push((map.clone(), model.clone()));
                }
            }
            for (copy, model) in &copies {
                assert!(copy.range(Bound::Unbounded).eq(model.iter()));
            }
        }
    }

    fn filled() -> Map {
        let mut map = Map::default();
        for key in 0..12_800 {
            map.insert(key, 0);
        }
        map
    }

    #[test]
    fn ordered_inserts_fill_the_pages_and_small_pages_are_merged() {
        let mut map = filled();
        assert_eq!(map.pages.len(), 100);
        for key in (0..12_800).filter(|key| key % 100 != 0) {
            map.remove(&key);
        }
        check(&map);
        assert_eq!(map.len(), 128);
        assert!(map.pages.len() <= 6, "{} pages", map.pages.len());
        for key in 0..12_800 {
            map.remove(&key);
        }
        assert_eq!((map.len(), map.pages.len(), map.first()), (0, 0, None));
    }

    #[test]
    fn write_after_a_clone_copies_one_page() {
        let mut map = filled();
        let copy = map.clone();
        *map.get_mut(&5_000).unwrap() = 1;
        let pages = map.pages.iter().zip(copy.pages.iter());
        let differ = pages.filter(|(ours, theirs)| !Arc::ptr_eq(&ours.entries, &theirs.entries));
        assert_eq!(differ.count(), 1);
        assert_eq!((map.get(&5_000), copy.get(&5_000)), (Some(&1), Some(&0)));
        let untouched = map.clone();
        assert_eq!(map.get_mut(&99_999), None);
        assert_eq!(map.remove(&99_999), None);
        assert!(Arc::ptr_eq(&map.pages, &untouched.pages), "copied for nothing");
    }
}
