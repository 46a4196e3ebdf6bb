//! Records the operations of clients on single keys, for the linearizability checker.

use std::time::Duration;

use linearizability::store::{self, Input, KeyedOperation, Output};
use linearizability::{Operation, Outcome};
use raft_protocol::store::{Action, Condition, Item, Key, StoreResponse};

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
    /// Records the invocation of a deletion, or of a put without a lease.
    pub(crate) fn write(&mut self, client: u64, at: Duration, action: Action) -> OperationId {
        if let Action::Delete { key, condition } = action {
            return self.invoke(client, at, key, Input::Delete(model_condition(condition)));
        }
        let Action::Put { key, value, lease: None, condition } = action else {
            panic!("{action:?} is not about one key alone");
        };
        self.invoke(client, at, key, Input::Put(value, model_condition(condition)))
    }

    pub(crate) fn get(&mut self, client: u64, at: Duration, key: Key) -> OperationId {
        self.invoke(client, at, key, Input::Get)
    }

    fn invoke(&mut self, client: u64, at: Duration, key: Key, input: Input) -> OperationId {
        self.clock += 1;
        let operation = Operation { input, invoked: self.clock, response: None };
        self.operations.push(Some((client, at, (key, operation))));
        OperationId(self.operations.len() - 1)
    }

    pub(crate) fn complete(&mut self, id: OperationId, response: StoreResponse) {
        self.clock += 1;
        let (.., (_, operation)) = self.operations[id.0].as_mut().expect("it was not rejected");
        operation.response = Some((self.clock, model_output(response)));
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

fn model_condition(condition: Condition) -> store::Condition {
    match condition {
        Condition::Always => store::Condition::Always,
        Condition::Absent => store::Condition::Absent,
        Condition::Version(version) => store::Condition::Version(version.0),
        Condition::Value(value) => store::Condition::Value(value),
    }
}

fn model_output(response: StoreResponse) -> Output {
    let item = |Item { value, version, created, .. }| store::Item {
        value,
        version: version.0,
        created: created.0,
    };
    if let StoreResponse::Put { version, previous } | StoreResponse::Deleted { version, previous } =
        response
    {
        return Output::Changed { version: version.0, previous: previous.map(|it| it.0) };
    }
    if let StoreResponse::ConditionFailed(current) = response {
        return Output::ConditionFailed(current.map(item));
    }
    let StoreResponse::Item(found) = response else { panic!("{response:?} is not about one key") };
    Output::Found(found.map(item))
}
