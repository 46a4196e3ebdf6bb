//! Checks a [`History`] for linearizability: translates its JSON for the models in
//! [`linearizability`], and their outcomes back.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use serde_json::Value;

use crate::check_result::{CheckResult, Violation};
use crate::linearizability::{self, register, store};
use crate::operations::{History, Operation, Outcome};

/// A sequential model, and the operations that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
pub enum SequentialModel {
    /// One register that is null at first: read, write VALUE, and cas [EXPECTED, NEW]
    Register,
    /// Keys with versions: get, put and delete as `ensemble test raft` records them
    Store,
}

/// The operations that may have had an effect: their indexes in the history, and their
/// translations.
type Translated<T> = (Vec<usize>, Vec<T>);

impl SequentialModel {
    /// The names of its operations.
    pub fn operations(self) -> &'static [&'static str] {
        match self {
            Self::Register => &["read", "write", "cas"],
            Self::Store => &["get", "put", "delete"],
        }
    }

    /// Checks that the operations of this model are linearizable, and ignores all others.
    ///
    /// # Errors
    ///
    /// The operation with this index has an input or a response of the wrong shape.
    pub fn check(
        self,
        history: &History,
        id: &'static str,
        title: &str,
    ) -> Result<CheckResult, (usize, anyhow::Error)> {
        let (indexes, outcome) = match self {
            Self::Register => {
                let mut values = RegisterValues::default();
                values.number(&Value::Null);
                let (indexes, operations) = self.translate(history, |it| values.operation(it))?;
                (indexes, register::check(&operations).map(|states| values.explain(&states)))
            }
            Self::Store => {
                let (indexes, operations) = self.translate(history, store_operation)?;
                (indexes, store::check(&operations))
            }
        };
        let has_response = |index: &&usize| history.operations[**index].response().is_some();
        let checked = indexes.iter().filter(has_response).count();
        Ok(match outcome {
            linearizability::Outcome::Linearizable { .. } => {
                CheckResult::new(id, title, checked, None)
            }
            linearizability::Outcome::Violated { operations, explanation } => {
                let operations: Vec<_> = operations.into_iter().map(|at| indexes[at]).collect();
                let last =
                    &history.operations[*operations.last().expect("a violation has operations")];
                let reason = format!("{last}\ncannot be placed in any order: {explanation}");
                CheckResult::new(id, title, checked, Some(Violation { reason, operations }))
            }
            linearizability::Outcome::Inconclusive => CheckResult::new(id, title, 0, None)
                .inconclusive(
                    "the search for an order gave up; record a history with fewer concurrent \
                 operations, or fewer with an unknown outcome",
                ),
        })
    }

    fn translate<T>(
        self,
        history: &History,
        mut translate: impl FnMut(&Operation) -> anyhow::Result<T>,
    ) -> Result<Translated<T>, (usize, anyhow::Error)> {
        let relevant = history.operations.iter().enumerate().filter(|(_, operation)| {
            self.operations().contains(&operation.name)
                && !matches!(operation.outcome, Outcome::Failed(_))
        });
        let translated = relevant.map(|(index, operation)| match translate(operation) {
            Ok(operation) => Ok((index, operation)),
            Err(reason) => Err((index, reason)),
        });
        translated.collect()
    }
}

fn with_times<I, O>(
    operation: &Operation,
    input: I,
    output: Option<O>,
) -> linearizability::Operation<I, O> {
    let response = output.map(|output| (operation.ended_us, output));
    linearizability::Operation { input, invoked: operation.began_us, response }
}

/// Numbers the JSON values of a register in the order in which they appear.
#[derive(Default)]
struct RegisterValues(BTreeMap<String, u64>);

impl RegisterValues {
    fn number(&mut self, value: &Value) -> u64 {
        let mut value = value.clone();
        value.sort_all_objects();
        let next = self.0.len() as u64;
        *self.0.entry(value.to_string()).or_insert(next)
    }

    fn operation(
        &mut self,
        operation: &Operation,
    ) -> anyhow::Result<linearizability::Operation<register::Input, Option<u64>>> {
        let input = match (operation.name, operation.input.as_array().map(Vec::as_slice)) {
            ("read", _) => register::Input::Read,
            ("write", _) => register::Input::Write(self.number(&operation.input)),
            (_, Some([expected, new])) => register::Input::CompareAndSet {
                expected: self.number(expected),
                new: self.number(new),
            },
            _ => bail!("the value of a cas must be [EXPECTED, NEW]"),
        };
        let is_read = input == register::Input::Read;
        let output = operation.response().map(|value| is_read.then(|| self.number(value)));
        Ok(with_times(operation, input, output))
    }

    fn explain(&self, states: &[u64]) -> String {
        let values = self.0.iter().filter(|(_, number)| states.contains(number));
        let values: Vec<_> = values.map(|(value, _)| value.as_str()).collect();
        format!("the other operations leave the register at {}", values.join(" or "))
    }
}

fn store_operation(operation: &Operation) -> anyhow::Result<store::KeyedOperation> {
    let input = &operation.input;
    let version = (!input["if_version"].is_null()).then(|| number(input, "if_version"));
    let condition = match version.transpose()? {
        None => store::Condition::Always,
        Some(0) => store::Condition::Absent,
        Some(version) => store::Condition::Version(version),
    };
    let request = match operation.name {
        "get" => store::Input::Get,
        "delete" => store::Input::Delete(condition),
        _ => store::Input::Put(text(input, "value")?, condition),
    };
    let output = operation.response().map(store_output).transpose()?;
    Ok((text(input, "key")?, with_times(operation, request, output)))
}

fn store_output(response: &Value) -> anyhow::Result<store::Output> {
    let item = |item: &Value| {
        if item.is_null() {
            return anyhow::Ok(None);
        }
        let version = number(item, "version")?;
        let created = number(item, "created")?;
        Ok(Some(store::Item { value: text(item, "value")?, version, created }))
    };
    if let Some(found) = response.get("found") {
        return item(found).map(store::Output::Found);
    }
    if let Some(current) = response.get("condition_failed") {
        return item(current).map(store::Output::ConditionFailed);
    }
    let previous = (!response["previous"].is_null()).then(|| number(response, "previous"));
    Ok(store::Output::Changed {
        version: number(response, "version")?,
        previous: previous.transpose()?,
    })
}

fn text(object: &Value, field: &str) -> anyhow::Result<store::Bytes> {
    let text = object[field].as_str().with_context(|| format!("\"{field}\" must be a string"))?;
    Ok(text.as_bytes().into())
}

fn number(object: &Value, field: &str) -> anyhow::Result<u64> {
    object[field].as_u64().with_context(|| format!("\"{field}\" must be a whole number"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn read_of_a_store_must_see_the_write_before_it() {
        let operation = |name, input, at, response| {
            let outcome = Outcome::Succeeded(response);
            Operation { client: 0, name, input, began_us: at, ended_us: at + 1, outcome }
        };
        let item = json!({ "value": "red", "version": 2, "created": 2 });
        for (found, is_violated) in [(item, false), (Value::Null, true)] {
            let operations = vec![
                operation("put", json!({ "key": "x", "value": "red" }), 0, json!({ "version": 2 })),
                operation("get", json!({ "key": "x" }), 5, json!({ "found": found })),
            ];
            let history = History { operations, faults: Vec::new() };
            let result = SequentialModel::Store.check(&history, "id", "title").unwrap();
            assert_eq!(result.violation.is_some(), is_violated, "{result:?}");
        }
    }
}
