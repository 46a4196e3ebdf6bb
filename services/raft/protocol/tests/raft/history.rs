//! Records the operations of clients on single keys, for the linearizability checker, and
//! translates between its model and the store.

use std::time::Duration;

use linearizability::store::{self, Condition, Input, KeyedOperation, Output};
use linearizability::{Operation, Outcome};
use raft_protocol::store::{self as real, Item, Key, KeyRange, Operand, StoreResponse};

/// Invocations and responses, in the order in which they happen.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Each operation with its client and the time of its invocation; `None` if it was rejected.
    operations: Vec<Option<(u64, Duration, KeyedOperation)>>,
    /// The number of invocations and responses so far, which orders them.
    clock: u64,
}

/// The position of an operation in the order of the invocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OperationId(pub(crate) usize);

impl History {
    pub(crate) fn invoke(
        &mut self,
        client: u64,
        at: Duration,
        key: Key,
        input: Input,
    ) -> OperationId {
        self.clock += 1;
        let operation = Operation { input, invoked: self.clock, response: None };
        self.operations.push(Some((client, at, (key.into(), operation))));
        OperationId(self.operations.len() - 1)
    }

    pub(crate) fn complete(&mut self, id: OperationId, output: Output) {
        self.clock += 1;
        let (.., (_, operation)) = self.operations[id.0].as_mut().expect("it was not rejected");
        operation.response = Some((self.clock, output));
    }

    /// Records that an operation had no effect and never will.
    pub(crate) fn reject(&mut self, id: OperationId) {
        self.operations[id.0] = None;
    }

    /// Returns how many unknown operations took effect, or why the history is not linearizable.
    pub(crate) fn check(&self) -> Result<usize, String> {
        let recorded: Vec<_> = self.operations.iter().flatten().collect();
        let history: Vec<_> = recorded.iter().map(|(.., operation)| operation.clone()).collect();
        match store::check(&history) {
            Outcome::Linearizable { unknown_taken } => Ok(unknown_taken),
            Outcome::Violated { operations, explanation } => {
                let lines = operations.into_iter().map(|index| {
                    let (client, at, (_, operation)) = recorded[index];
                    format!("\n{at:?} client {client}: {operation:?}")
                });
                Err(explanation + &lines.collect::<String>())
            }
            Outcome::Inconclusive => panic!("the search for an order gave up"),
        }
    }
}

/// The request for an operation of the model. One with a condition is a transaction.
pub(crate) fn operation(key: &Key, input: &Input) -> real::Operation {
    let keys = KeyRange::single(key.clone());
    let with_previous = true;
    let (write, condition) = match input {
        Input::Get => return real::Operation::get(key.clone()),
        Input::Put(value, condition) => {
            let key = key.clone();
            let value = value[..].into();
            (
                real::Operation::Put(real::Put { key, value, with_previous, ..<_>::default() }),
                condition,
            )
        }
        Input::Delete(condition) => {
            (real::Operation::Delete(real::Delete { keys: keys.clone(), with_previous }), condition)
        }
    };
    let operand = match condition {
        Condition::Always => return write,
        Condition::Absent => Operand::CreateRevision(0),
        Condition::Version(version) => Operand::ModRevision(version.cast_signed()),
        Condition::Value(value) => Operand::Value(value[..].into()),
    };
    real::Operation::Transaction(real::Transaction {
        comparisons: vec![real::Comparison { keys, relation: real::Relation::Equal, operand }],
        success: vec![write],
        failure: vec![real::Operation::get(key.clone())],
    })
}

/// The response to an [`operation`], for the model.
pub(crate) fn output(response: &StoreResponse) -> Output {
    let (holds, result) = match &response.outcome {
        Ok(real::Output::Transaction(holds, results)) => (*holds, &results[0]),
        Ok(result) => (true, result),
        Err(error) => panic!("{error:?} is no response to an operation on one key"),
    };
    let changed = |previous: Option<&(Key, Item)>| Output::Changed {
        version: response.revision.cast_unsigned(),
        previous: previous.map(|(_, item)| item.mod_revision.cast_unsigned()),
    };
    if let real::Output::Put(previous) = result {
        return changed(previous.as_ref());
    }
    if let real::Output::Deleted(_, previous) = result {
        return if previous.is_empty() { Output::Found(None) } else { changed(previous.first()) };
    }
    let real::Output::Range(range) = result else { panic!("{result:?} is not about one key") };
    let found = range.items.first().map(|(_, item)| model_item(item));
    if holds { Output::Found(found) } else { Output::ConditionFailed(found) }
}

pub(crate) fn model_item(item: &Item) -> store::Item {
    let version = item.mod_revision.cast_unsigned();
    let created = item.create_revision.cast_unsigned();
    store::Item { value: item.value.clone().into(), version, created }
}
