//! Checks that registers are linearizable.

use std::collections::BTreeMap;

use serde_json::Value;

use super::operations::{node, quote, seconds};
use crate::check_result::{CheckResult, Violation};
use crate::linearizability;
use crate::linearizability::register::{self, Input};
use crate::operations::{History, Operation, Outcome};

/// The check ends when the search has given up on this many keys.
const INCONCLUSIVE_KEYS_LIMIT: usize = 3;

/// Checks each key on its own.
pub fn check(history: &History) -> CheckResult {
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    for (index, operation) in history.operations.iter().enumerate() {
        if !matches!(operation.outcome, Outcome::Failed(_)) {
            by_key.entry(operation.input["key"].as_u64()).or_default().push(index);
        }
    }
    let mut checked = 0;
    let mut violation = None;
    let mut inconclusive = 0;
    for indexes in by_key.values() {
        let operations = indexes.iter().map(|index| translate(&history.operations[*index]));
        let operations: Vec<_> = operations.collect();
        checked += operations.iter().filter(|operation| operation.response.is_some()).count();
        match register::check(&operations) {
            linearizability::Outcome::Linearizable { .. } => (),
            linearizability::Outcome::Inconclusive => inconclusive += 1,
            linearizability::Outcome::Violated { operations, explanation } => {
                let operations = operations.into_iter().map(|at| indexes[at]).collect();
                violation = Some(explain(history, operations, &explanation));
            }
        }
        if violation.is_some() || inconclusive == INCONCLUSIVE_KEYS_LIMIT {
            break;
        }
    }
    let title = "Every operation appears to take effect at one instant between its request \
                     and its response";
    let mut result = CheckResult::new("lin-kv/linearizable", title, checked, violation);
    if inconclusive > 0 {
        result = result.inconclusive(
            "the search for an order of the operations gave up; lower --concurrency or raise \
                 --key-count",
        );
    }
    result
}

/// The state of the register for a value: 0 if the key does not exist, and otherwise one more.
fn state(value: &Value) -> u64 {
    if value.is_null() { 0 } else { value.as_u64().unwrap_or(u64::MAX).saturating_add(1) }
}

fn translate(operation: &Operation) -> linearizability::Operation<Input, Option<u64>> {
    let field = |name: &str| state(&operation.input[name]);
    let input = match operation.name {
        "read" => Input::Read,
        "write" => Input::Write(field("value")),
        _ => Input::CompareAndSet { expected: field("from"), new: field("to") },
    };
    let output = |value| (operation.ended_us, (input == Input::Read).then(|| state(value)));
    let response = operation.response().map(output);
    linearizability::Operation { input, invoked: operation.began_us, response }
}

/// Explains why the last of the operations is impossible in these states of the register.
fn explain(history: &History, operations: Vec<usize>, states: &[u64]) -> Violation {
    let (last, others) = operations.split_last().expect("a violation has operations");
    let last = &history.operations[*last];
    let words = |state: &u64| state.checked_sub(1).map_or("absent".to_owned(), |it| it.to_string());
    let mut reason = format!(
        "on key {}, {}, but in every order of the operations the key was {} at that point",
        last.input["key"],
        describe(last),
        states.iter().map(words).collect::<Vec<_>>().join(" or ")
    );
    if let Some(other) = others.last() {
        reason =
            format!("{reason}; it conflicts with this: {}", describe(&history.operations[*other]));
    }
    Violation { reason, operations }
}

fn describe(operation: &Operation) -> String {
    let input = &operation.input;
    let action = match (operation.name, operation.response()) {
        ("read", None | Some(Value::Null)) => "answered a read with no value".to_owned(),
        ("read", Some(value)) => format!("answered a read with {}", quote(value)),
        ("write", _) => format!("acknowledged a write of {}", input["value"]),
        _ => format!("acknowledged a cas from {} to {}", input["from"], input["to"]),
    };
    format!("{} {action} at {}", node(operation), seconds(operation.ended_us))
}
