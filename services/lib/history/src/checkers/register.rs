//! Checks that registers with `read`, `write` and `cas` are linearizable, and likewise a mutex.
//!
//! Linearizability is local (Herlihy and Wing, 1990), so each key is checked on its own. Two of
//! Maelstrom's errors for a `cas` say what the key held, so they are checked like reads. Any other
//! failure is left out.

use std::collections::BTreeMap;

use serde_json::Value;

use super::operations::{error, node, quote, seconds};
use super::search::{check_keys, responses, result, with_times};
use crate::check_result::CheckResult;
use crate::linearizability;
use crate::linearizability::register::{self, Input};
use crate::operations::{History, Operation};

const KEY_DOES_NOT_EXIST: &str = "error 20";
const PRECONDITION_FAILED: &str = "error 22";

type Translated = linearizability::Operation<Input, Option<u64>>;

/// Checks registers that hold `initial` at first. Null stands for an absent key.
pub fn check(history: &History, id: &'static str, initial: &Value) -> CheckResult {
    let result = check_keys(history, id, |history| {
        let mut values = Values::default();
        values.state(initial);
        let operations = history.operations.iter().enumerate();
        let (indexes, operations): (Vec<_>, Vec<_>) =
            operations.filter_map(|(index, it)| Some((index, values.translate(it)?))).unzip();
        let outcome = register::check(&operations);
        result(id, &indexes, responses(&operations), outcome, |operations, states| {
            explain(history, operations, &format!("the value was {}", values.words(&states)))
        })
    });
    // A store that forgets every write is linearizable until a client looks.
    let reads = history.succeeded("read").map(|(.., value)| value);
    let mut observed = reads.chain(history.succeeded("cas").map(|(_, cas, _)| &cas.input["from"]));
    if observed.any(|value| value != initial) {
        return result;
    }
    result.inconclusive("no read and no successful cas has observed a written value")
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
            ("read", _) => return with_times(operation, Input::Read, |it| Some(self.state(it))),
            ("write", _) => return with_times(operation, Input::Write(field("value")), |_| None),
            _ => {
                let input = Input::CompareAndSet { expected: field("from"), new: field("to") };
                return with_times(operation, input, |_| None);
            }
        };
        let response = Some((operation.ended_us, output));
        Some(Translated { input, invoked: operation.began_us, response })
    }

    fn words(&self, states: &[u64]) -> String {
        let word = |state: &u64| match self.0.iter().find(|(_, number)| *number == state) {
            Some((text, _)) if text == "null" => "absent",
            Some((text, _)) => text,
            None => "that of a write with an unknown outcome",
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
    format!("{reason}; it conflicts with this: {}", describe(&history.operations[*other]))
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
