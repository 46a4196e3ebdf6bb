//! Whether one guarantee holds.

use serde::Serialize;

/// The most calls that a violation names.
const CALLS_LIMIT: usize = 50;

/// A guarantee, and whether it holds.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CheckResult {
    /// Unique, such as `raft/linearizable`.
    pub id: &'static str,
    /// The guarantee as a sentence.
    pub title: String,
    /// How many calls or observations were judged. With 0 there is no verdict.
    pub checked: u64,
    /// What contradicts it.
    pub violation: Option<Violation>,
}

/// Why a guarantee does not hold.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Violation {
    /// The contradiction in plain words.
    pub reason: String,
    /// The fewest calls that show it, by their places in the history.
    pub calls: Vec<usize>,
}

impl CheckResult {
    /// The result of judging `checked` calls.
    pub fn new(
        id: &'static str,
        title: impl Into<String>,
        checked: usize,
        violation: Option<Violation>,
    ) -> Self {
        let violation = violation.map(|mut violation| {
            violation.calls.sort_unstable();
            violation.calls.dedup();
            violation.calls.truncate(CALLS_LIMIT);
            violation
        });
        Self { id, title: title.into(), checked: checked as u64, violation }
    }

    /// `None` if there was nothing to judge.
    pub fn holds(&self) -> Option<bool> {
        match (&self.violation, self.checked) {
            (Some(_), _) => Some(false),
            (None, 0) => None,
            (None, _) => Some(true),
        }
    }
}
