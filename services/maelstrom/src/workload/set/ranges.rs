//! A set of numbers as ranges, which keeps the many long reads of a history small.

use std::fmt;

/// The first and last number of each range. The ranges ascend and do not touch.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Ranges(pub(super) Vec<(u64, u64)>);

impl Ranges {
    pub(super) fn new(mut values: Vec<u64>) -> Self {
        values.sort_unstable();
        let runs = values.chunk_by(|before, after| after - before <= 1);
        Self(runs.map(|run| (run[0], run[run.len() - 1])).collect())
    }

    /// Reads what [`fmt::Display`] has written.
    pub(super) fn parse(text: &str) -> Self {
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some((first.parse().ok()?, last.parse().ok()?))
        };
        Self(text.split(',').filter_map(range).collect())
    }

    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// The numbers that are not in this set.
    pub(super) fn complement(&self) -> Self {
        let mut gaps = Vec::new();
        let mut next = Some(0);
        for &(first, last) in &self.0 {
            gaps.extend(next.filter(|next| *next < first).map(|next| (next, first - 1)));
            next = last.checked_add(1);
        }
        gaps.extend(next.map(|next| (next, u64::MAX)));
        Self(gaps)
    }

    pub(super) fn contains(&self, value: u64) -> bool {
        self.end_of_range(value).is_some()
    }

    /// The smallest number of this set that `other` lacks.
    pub(super) fn first_outside(&self, other: &Self) -> Option<u64> {
        self.0.iter().find_map(|&(first, last)| match other.end_of_range(first) {
            Some(end) => (end < last).then(|| end + 1),
            None => Some(first),
        })
    }

    fn end_of_range(&self, value: u64) -> Option<u64> {
        let &(first, last) = self.0.get(self.0.partition_point(|(_, last)| *last < value))?;
        (first <= value).then_some(last)
    }
}

/// Such as `0-16,18,20-40`.
impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (first, last)) in self.0.iter().enumerate() {
            write!(f, "{}{first}", if index == 0 { "" } else { "," })?;
            if first < last {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}
