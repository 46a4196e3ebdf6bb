//! A set of numbers, kept as ranges: bytes of a file, or numbers of packets.

use std::collections::BTreeMap;

use crate::Chunk;

/// Disjoint ranges by their start, with their end (exclusive).
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeSet(BTreeMap<u64, u64>);

impl RangeSet {
    pub(crate) fn of(start: u64, end: u64) -> Self {
        Self((start < end).then_some((start, end)).into_iter().collect())
    }

    /// Adds the numbers from `start` to `end` (exclusive). Returns false if none of them is new.
    pub(crate) fn insert(&mut self, mut start: u64, mut end: u64) -> bool {
        let before =
            self.0.range(..=start).next_back().filter(|(_, range_end)| start <= **range_end);
        if end <= before.map_or(start, |(_, range_end)| *range_end) {
            return false;
        }
        start = before.map_or(start, |(before, _)| *before);
        while let Some((&next, &range_end)) = self.0.range(start + 1..=end).next() {
            self.0.remove(&next);
            end = end.max(range_end);
        }
        self.0.insert(start, end);
        true
    }

    /// Removes and returns the first contiguous numbers, at most `length` of them.
    pub(crate) fn take_first(&mut self, length: u64) -> Option<Chunk> {
        let (start, end) = self.0.pop_first()?;
        let length = length.min(end - start);
        if start + length < end {
            self.0.insert(start + length, end);
        }
        Some(Chunk { start, length })
    }

    /// The length of the first range.
    pub(crate) fn first_length(&self) -> u64 {
        self.0.first_key_value().map_or(0, |(start, end)| end - start)
    }

    /// Removes all ranges that end at or before `bound`.
    pub(crate) fn remove_before(&mut self, bound: u64) {
        while self.0.first_key_value().is_some_and(|(_, end)| *end <= bound) {
            self.0.pop_first();
        }
    }

    /// Returns the length of the range that starts at zero.
    pub(crate) fn prefix(&self) -> u64 {
        self.0.get(&0).copied().unwrap_or_default()
    }

    /// The number of ranges.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The ranges, the highest first.
    pub(crate) fn descending(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().rev().map(|(start, end)| (*start, *end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_ranges_merge() {
        let mut ranges = RangeSet::of(5, 7);
        assert!([8, 0, 7, 1].into_iter().all(|number| ranges.insert(number, number + 1)));
        assert!([0, 5, 8].into_iter().all(|number| !ranges.insert(number, number + 1)));
        assert_eq!(ranges.descending().collect::<Vec<_>>(), [(5, 9), (0, 2)]);
        let first = Some(Chunk { start: 0, length: 1 });
        assert_eq!((ranges.prefix(), ranges.take_first(1), ranges.prefix()), (2, first, 0));
        ranges.remove_before(8);
        assert_eq!(ranges.descending().collect::<Vec<_>>(), [(5, 9)]);
    }

    #[test]
    fn overlapping_ranges_merge() {
        let mut ranges = RangeSet::of(10, 20);
        assert!(ranges.insert(30, 40) && ranges.insert(50, 60) && ranges.insert(15, 55));
        assert!(!ranges.insert(12, 60) && !ranges.insert(3, 3));
        assert_eq!(ranges.take_first(100), Some(Chunk { start: 10, length: 50 }));
    }
}
