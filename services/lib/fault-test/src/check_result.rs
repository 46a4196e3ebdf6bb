//! The result of one checker: passed, failed or inconclusive.

use serde::Serialize;

/// The maximum number of operations that a violation names.
const OPERATIONS_LIMIT: usize = 50;

/// The result of checking one guarantee.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CheckResult {
    /// Unique, such as `raft/linearizable`.
    pub id: &'static str,
    /// The guarantee as a sentence.
    pub title: String,
    /// How many operations or observations were checked. With 0 the result is inconclusive.
    pub checked: u64,
    /// The violation, if the check failed.
    pub violation: Option<Violation>,
}

/// The evidence that a guarantee was violated.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Violation {
    /// The violation in plain words.
    pub reason: String,
    /// A minimal set of operations that shows the violation, as indexes into the history.
    pub operations: Vec<usize>,
}

impl CheckResult {
    /// Returns the result of a check of `checked` operations.
    pub fn new(
        id: &'static str,
        title: impl Into<String>,
        checked: usize,
        violation: Option<Violation>,
    ) -> Self {
        let violation = violation.map(|mut violation| {
            violation.operations.sort_unstable();
            violation.operations.dedup();
            violation.operations.truncate(OPERATIONS_LIMIT);
            violation
        });
        Self { id, title: title.into(), checked: checked as u64, violation }
    }

    /// Returns whether the check passed, or `None` if it is inconclusive because nothing was
    /// checked.
    pub fn passed(&self) -> Option<bool> {
        match (&self.violation, self.checked) {
            (Some(_), _) => Some(false),
            (None, 0) => None,
            (None, _) => Some(true),
        }
    }
}
