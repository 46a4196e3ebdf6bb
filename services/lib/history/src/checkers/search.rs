//! Adapts a [`History`] to the linearizability search, and translates the result back.

use serde_json::Value;

use super::operations::by_key;
use crate::check_result::{CheckResult, Violation};
use crate::linearizability;
use crate::operations::{History, Operation, Outcome};

/// Once the search has given up on this many keys, the remaining keys are skipped.
const INCONCLUSIVE_KEYS_LIMIT: usize = 3;
const TITLE: &str =
    "Every operation appears to take effect at one instant between its request and its response";
/// The reason why a check of linearizability is inconclusive when its search reaches a limit.
pub const GAVE_UP: &str = "the search for a valid order gave up; use fewer clients or more keys, \
    so that fewer operations on a key are concurrent or have an unknown outcome";

/// Translates an operation, unless it has failed.
pub(super) fn with_times<'a, I, O>(
    operation: &'a Operation,
    input: I,
    output: impl FnOnce(&'a Value) -> O,
) -> Option<linearizability::Operation<I, O>> {
    let response = match &operation.outcome {
        Outcome::Succeeded(response) => Some((operation.ended_us, output(response))),
        Outcome::Unknown(_) => None,
        Outcome::Failed(_) => return None,
    };
    Some(linearizability::Operation { input, invoked: operation.began_us, response })
}

/// Counts the operations with a response.
pub(super) fn responses<I, O>(operations: &[linearizability::Operation<I, O>]) -> usize {
    operations.iter().filter(|operation| operation.response.is_some()).count()
}

/// Translates the outcome of a search back. `indexes` has each operation's index in the history.
pub(super) fn result<Explanation>(
    id: &'static str,
    indexes: &[usize],
    checked: usize,
    outcome: linearizability::Outcome<Explanation>,
    explain: impl FnOnce(&[usize], Explanation) -> String,
) -> CheckResult {
    match outcome {
        linearizability::Outcome::Linearizable { .. } => CheckResult::new(id, TITLE, checked, None),
        linearizability::Outcome::Violated { operations, explanation } => {
            let operations: Vec<_> = operations.into_iter().map(|at| indexes[at]).collect();
            let reason = explain(&operations, explanation);
            CheckResult::new(id, TITLE, checked, Some(Violation { reason, operations }))
        }
        linearizability::Outcome::Inconclusive => {
            CheckResult::new(id, TITLE, 0, None).inconclusive(GAVE_UP)
        }
    }
}

/// Searches the history of each key on its own.
pub(super) fn check_keys(
    history: &History,
    id: &'static str,
    search: impl Fn(&History) -> CheckResult,
) -> CheckResult {
    let mut inconclusive = 0;
    let mut results = by_key(history, |history| {
        if inconclusive == INCONCLUSIVE_KEYS_LIMIT {
            return vec![CheckResult::new(id, TITLE, 0, None)];
        }
        let result = search(history);
        inconclusive += usize::from(result.inconclusive_reason.as_deref() == Some(GAVE_UP));
        vec![result]
    });
    results.remove(0)
}
