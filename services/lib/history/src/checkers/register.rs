//! Checks that registers (`read`, `write` and `cas`) and mutexes are linearizable.
//!
//! Linearizability is local (Herlihy and Wing, 1990), so each key is checked on its own. Two of
//! Maelstrom's `cas` errors reveal something about the key's value, so operations with those errors
//! are checked like reads. All other failed operations are ignored.

use std::collections::BTreeMap;

use serde_json::Value;

use super::operations::{KEY_DOES_NOT_EXIST, error, node, quote, seconds};
use super::search::{check_keys, responses, result, with_times};
use crate::check_result::CheckResult;
use crate::linearizability;
use crate::linearizability::register::{self, Input};
use crate::operations::{History, Operation};

const PRECONDITION_FAILED: &str = "error 22";

type Translated = linearizability::Operation<Input, Option<u64>>;

/// Checks registers that hold `initial` at first. Null stands for an absent key.
pub fn check(history: &History, id: &'static str, initial: &Value) -> CheckResult {
    let result = check_keys(history, id, |history| {
        let mut values = Values::default();
        values.state(initial);
        let operations = history.operations.iter().enumerate();
        let (indexes, operations): (Vec<_>, Vec<_>) =
            operations.filter_map(|(index, call)| Some((index, values.translate(call)?))).unzip();
        let outcome = register::check(&operations);
        let mut writes = Vec::new();
        let mut result =
            result(id, &indexes, responses(&operations), outcome, |operations, states| {
                let last = operations.last().map(|index| &history.operations[*index]);
                let seen = last.and_then(observed_value).map(|value| values.state(value));
                writes = values.last_writes(history, &states, operations);
                let rejected = values.last_writes(history, seen.as_slice(), operations);
                let rejected =
                    rejected.into_iter().find(|at| error(&history.operations[*at]).is_some());
                writes.extend(rejected);
                let state = format!("the value was {}", values.words(&states));
                explain(history, operations, &state) + &blame_rejection(history, rejected)
            });
        if let Some(violation) = &mut result.violation {
            violation.operations.extend(writes);
            violation.operations.sort_unstable();
            violation.operations.dedup();
        }
        result
    });
    // A store that forgets every write is linearizable until a client looks.
    if history.operations.iter().filter_map(observed_value).any(|value| value != initial) {
        return result;
    }
    result.inconclusive("no read or successful cas ever observed a written value")
}

/// Whether a store has executed the operation. A cas that finds another value, or no key, has
/// failed, but its error is as much an answer as the result of a read.
pub fn was_served(operation: &Operation) -> bool {
    let has_compared = matches!(error(operation), Some(KEY_DOES_NOT_EXIST | PRECONDITION_FAILED));
    operation.response().is_some() || (operation.name == "cas" && has_compared)
}

/// The value that a successful read or cas has found.
fn observed_value(operation: &Operation) -> Option<&Value> {
    let response = operation.response().filter(|_| operation.name != "write")?;
    Some(if operation.name == "read" { response } else { &operation.input["from"] })
}

/// Names the write of the observed value, if its node has claimed that it had no effect.
fn blame_rejection(history: &History, rejected: Option<usize>) -> String {
    let Some(write) = rejected.map(|index| &history.operations[index]) else {
        return String::new();
    };
    format!(
        "; the last {} of the observed value was rejected by {} at {}, with an error that \
         guarantees it had no effect",
        write.name,
        node(write),
        seconds(write.ended_us)
    )
}

/// Checks locks with `acquire` and `release`, which are free at first.
pub fn check_mutex(history: &History, id: &'static str) -> CheckResult {
    let result = check_keys(history, id, |history| {
        let translate = |(index, operation): (usize, &Operation)| {
            let new = u64::from(operation.name == "acquire");
            let input = Input::CompareAndSet { expected: 1 - new, new };
            Some((index, with_times(operation, input, |_| None)?))
        };
        let (indexes, operations): (Vec<_>, Vec<_>) =
            history.operations.iter().enumerate().filter_map(translate).unzip();
        let outcome = register::check(&operations);
        result(id, &indexes, responses(&operations), outcome, |operations, states| {
            let state = if states.contains(&1) { "the lock was held" } else { "the lock was free" };
            explain(history, operations, state)
        })
    });
    CheckResult { limit: "any process may release a lock, as in Knossos", ..result }
}

/// Numbers the JSON values of a register in the order in which they appear.
#[derive(Default)]
struct Values(BTreeMap<String, u64>);

impl Values {
    fn state(&mut self, value: &Value) -> u64 {
        let mut value = value.clone();
        value.sort_all_objects();
        let next = self.0.len() as u64;
        *self.0.entry(value.to_string()).or_insert(next)
    }

    fn translate(&mut self, operation: &Operation) -> Option<Translated> {
        let mut field = |name: &str| self.state(&operation.input[name]);
        let (input, output) = match (operation.name, error(operation)) {
            ("cas", Some(KEY_DOES_NOT_EXIST)) => (Input::Read, Some(self.state(&Value::Null))),
            // An absent key differs from `from` too, so it may get this error.
            ("cas", Some(PRECONDITION_FAILED)) => (Input::Mismatch(field("from")), None),
            ("read", _) => {
                return with_times(operation, Input::Read, |read| Some(self.state(read)));
            }
            ("write", _) => return with_times(operation, Input::Write(field("value")), |_| None),
            _ => {
                let input = Input::CompareAndSet { expected: field("from"), new: field("to") };
                return with_times(operation, input, |_| None);
            }
        };
        let response = Some((operation.ended_us, output));
        Some(Translated { input, invoked: operation.began_us, response })
    }

    /// For each state, the last write or cas of it that began before the end of these operations.
    fn last_writes(&mut self, history: &History, states: &[u64], before: &[usize]) -> Vec<usize> {
        let until_us = before.iter().map(|index| history.operations[*index].ended_us).max();
        let mut writes = BTreeMap::new();
        for (index, operation) in history.operations.iter().enumerate() {
            let field = if operation.name == "cas" { "to" } else { "value" };
            if operation.name != "read" && Some(operation.began_us) <= until_us {
                writes.insert(self.state(&operation.input[field]), index);
            }
        }
        states.iter().filter_map(|state| writes.get(state).copied()).collect()
    }

    fn words(&self, states: &[u64]) -> String {
        let word = |state: &u64| match self.0.iter().find(|(_, number)| *number == state) {
            Some((text, _)) if text == "null" => "absent",
            Some((text, _)) => text,
            None => "set by a write with an unknown outcome",
        };
        states.iter().map(word).collect::<Vec<_>>().join(" or ")
    }
}

/// Explains why the last of the operations is impossible in this state.
fn explain(history: &History, operations: &[usize], state: &str) -> String {
    let (last, others) = operations.split_last().expect("a violation has operations");
    let last = describe(&history.operations[*last]);
    let reason = format!("{last}, but in every order of the operations {state} at that point");
    let Some(other) = others.last() else { return reason };
    format!(
        "{reason}; this conflicts with another operation: {}",
        describe(&history.operations[*other])
    )
}

fn describe(operation: &Operation) -> String {
    let input = &operation.input;
    let from = quote(&input["from"]);
    let action = match (operation.name, operation.response()) {
        ("read", None | Some(Value::Null)) => "answered a read with no value".to_owned(),
        ("read", Some(value)) => format!("answered a read with {}", quote(value)),
        ("write", _) => format!("acknowledged a write of {}", quote(&input["value"])),
        ("cas", Some(_)) => format!("acknowledged a cas from {from} to {}", quote(&input["to"])),
        ("cas", None) if error(operation) == Some(KEY_DOES_NOT_EXIST) => {
            format!("rejected a cas with {KEY_DOES_NOT_EXIST} (the key does not exist)")
        }
        ("cas", None) => {
            format!("rejected a cas with {PRECONDITION_FAILED} (the value is not {from})")
        }
        ("acquire", _) => "granted the lock".to_owned(),
        _ => "released the lock".to_owned(),
    };
    format!("{} {action} at {}", node(operation), seconds(operation.ended_us))
}
