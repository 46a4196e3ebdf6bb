//! Counts events, so that a simulation without the intended faults fails.

use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct EventCounts(BTreeMap<&'static str, u64>);

impl EventCounts {
    pub(crate) fn count(&mut self, name: &'static str) {
        self.count_many(name, 1);
    }

    pub(crate) fn count_many(&mut self, name: &'static str, times: u64) {
        *self.0.entry(name).or_default() += times;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (name, times) in &other.0 {
            self.count_many(name, *times);
        }
    }

    /// Asserts that all of these events occurred more than ten times.
    pub(crate) fn assert_frequent(&self, names: &[&str]) {
        for name in names {
            assert!(10 < self.0.get(name).copied().unwrap_or_default(), "{name}: {self:?}");
        }
    }
}
