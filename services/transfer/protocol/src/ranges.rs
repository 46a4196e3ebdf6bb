//! A set of numbers stored as ranges, used for both file offsets and packet numbers.

use crate::Chunk;

/// A set of numbers, with the operations that a sender and a receiver need.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeSet(rangemap::RangeSet<u64>);

impl RangeSet {
    pub(crate) fn of(start: u64, end: u64) -> Self {
        let mut set = Self::default();
        set.insert(start, end);
        set
    }

    /// Adds the numbers from `start` to `end` (exclusive). Returns false if none of them is new.
    pub(crate) fn insert(&mut self, start: u64, end: u64) -> bool {
        let is_new = !self.contains(start, end);
        if is_new {
            self.0.insert(start..end);
        }
        is_new
    }

    /// Returns whether the set has all numbers from `start` to `end` (exclusive).
    pub(crate) fn contains(&self, start: u64, end: u64) -> bool {
        end <= self.0.get(&start).map_or(start, |known| known.end)
    }

    /// Removes and returns the first contiguous numbers, at most `length` of them.
    pub(crate) fn take_first(&mut self, length: u64) -> Option<Chunk> {
        let start = self.0.first()?.start;
        let length = length.min(self.first_length());
        self.0.remove(start..start + length);
        Some(Chunk { start, length })
    }

    pub(crate) fn remove(&mut self, chunk: Chunk) {
        self.0.remove(chunk.start..chunk.start + chunk.length);
    }

    /// The length of the first range.
    pub(crate) fn first_length(&self) -> u64 {
        self.0.first().map_or(0, |first| first.end - first.start)
    }

    /// Removes all ranges that end at or before `bound`.
    pub(crate) fn remove_before(&mut self, bound: u64) {
        while let Some(first) = self.0.first().filter(|first| first.end <= bound) {
            self.0.remove(first.clone());
        }
    }

    /// Returns the length of the range that starts at zero.
    pub(crate) fn prefix(&self) -> u64 {
        self.0.get(&0).map_or(0, |first| first.end)
    }

    /// The number of ranges.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// The ranges, the highest first.
    pub(crate) fn descending(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().rev().map(|range| (range.start, range.end))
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
