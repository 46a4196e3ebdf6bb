//! Checks whether a history is linearizable: whether each operation can have taken effect at one
//! instant between its invocation and its response.
//!
//! Record invocations and responses in a [`History`] in the order in which they happen, then call
//! [`check`](History::check). An operation without a response may have taken effect once, at any
//! time after its invocation, or never. A rejected operation had no effect.
//!
//! Supports put, delete and get of one key, with all conditions. All keys must be absent at first;
//! leases, ranges and sessions are not supported. Each key is checked separately, which is
//! sufficient (Herlihy and Wing 1990, locality). In addition, versions must be indexes of one log:
//! an operation that starts after a response has a higher version, for any keys. The search takes
//! about linear time for a linearizable history. It may give up on a history with hundreds of
//! unknown operations on one key, and then reports an error.

mod explain;
mod search;

use std::collections::BTreeMap;
use std::time::Duration;

use self::search::DeadEnd;
use crate::store::{Action, Condition, Key, StoreResponse, Value};

/// The maximum number of operations in a violation.
const VIOLATION_SIZE_LIMIT: usize = 16;

/// The invocations of all clients, and their responses.
#[derive(Clone, Debug, Default)]
pub struct History {
    operations: Vec<Operation>,
    /// The number of invocations and responses so far, which orders them.
    clock: u64,
}

#[derive(Clone, Debug)]
struct Operation {
    client: u64,
    key: Key,
    kind: OperationKind,
    invoked: Timestamp,
    outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum OperationKind {
    Put(Value, Condition),
    Delete(Condition),
    Get,
}

impl OperationKind {
    fn condition(&self) -> Option<&Condition> {
        match self {
            Self::Put(_, condition) | Self::Delete(condition) => Some(condition),
            Self::Get => None,
        }
    }
}

#[derive(Clone, Debug)]
enum Outcome {
    Unknown,
    /// The operation was rejected and had no effect.
    Rejected,
    Completed(Timestamp, StoreResponse),
}

/// The time of an invocation or a response. Only `order` matters; `at` is for error messages.
#[derive(Clone, Copy, Debug)]
struct Timestamp {
    order: u64,
    at: Duration,
}

/// Identifies an operation: its position in the order of the invocations, starting at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationId(pub usize);

/// The number of operations in a linearizable history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// Operations with a response.
    pub completed: usize,
    /// Operations that may have taken effect.
    pub unknown: usize,
    /// Unknown operations that must have taken effect.
    pub took_effect: usize,
}

/// Why a history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Explains the violation, and lists the operations around it.
    pub explanation: String,
    /// Whether the search was complete. Otherwise it gave up, and the result is inconclusive.
    pub is_conclusive: bool,
    /// The operations that contradict each other, and some around them.
    pub operations: Vec<OperationId>,
}

impl History {
    /// Records the invocation of a put or a deletion.
    ///
    /// # Panics
    ///
    /// Panics unless the action is a deletion, or a put without a lease.
    pub fn write(&mut self, client: u64, at: Duration, action: Action) -> OperationId {
        if let Action::Delete { key, condition } = action {
            return self.invoke(client, at, key, OperationKind::Delete(condition));
        }
        let Action::Put { key, value, lease: None, condition } = action else {
            panic!("{action:?} is not about one key alone");
        };
        self.invoke(client, at, key, OperationKind::Put(value, condition))
    }

    /// Records the invocation of a read.
    pub fn get(&mut self, client: u64, at: Duration, key: Key) -> OperationId {
        self.invoke(client, at, key, OperationKind::Get)
    }

    /// Records the response to an operation.
    pub fn complete(&mut self, id: OperationId, at: Duration, response: StoreResponse) {
        let timestamp = self.timestamp(at);
        self.operations[id.0].outcome = Outcome::Completed(timestamp, response);
    }

    /// Records that an operation had no effect and never will.
    pub fn reject(&mut self, id: OperationId) {
        self.operations[id.0].outcome = Outcome::Rejected;
    }

    /// Checks whether the history is linearizable.
    ///
    /// # Errors
    ///
    /// The history is not linearizable, or the search for an order took too long.
    pub fn check(&self) -> Result<Checked, Violation> {
        self.check_versions()?;
        let mut keys: BTreeMap<&Key, Vec<usize>> = BTreeMap::new();
        for (index, operation) in self.operations.iter().enumerate() {
            keys.entry(&operation.key).or_default().push(index);
        }
        let mut checked = Checked::default();
        for (key, indexes) in keys {
            let took_effect = search::explain(&self.operations, &indexes);
            checked.took_effect += took_effect.map_err(|dead_end| Violation {
                explanation: explain::explanation(&self.operations, key, &dead_end),
                is_conclusive: !dead_end.gave_up,
                operations: self.nearby_operations(&dead_end),
            })?;
        }
        for operation in &self.operations {
            match operation.outcome {
                Outcome::Completed(..) => checked.completed += 1,
                Outcome::Unknown => checked.unknown += 1,
                Outcome::Rejected => (),
            }
        }
        Ok(checked)
    }

    /// Returns a minimal counterexample: the operations whose responses are needed to show the
    /// violation.
    pub fn minimal_counterexample(&self, violation: &Violation) -> Vec<OperationId> {
        let mut needed = violation.operations.clone();
        let first = needed.first().filter(|_| self.check_versions().is_ok());
        // Versions that contradict each other need both operations.
        let Some(OperationId(first)) = first else { return needed };
        let key = &self.operations[*first].key;
        let has_key = |index: &usize| self.operations[*index].key == *key;
        let indexes = (0..self.operations.len()).filter(has_key).collect::<Vec<_>>();
        let is_contradictory = |operations: &[Operation]| {
            search::explain(operations, &indexes).is_err_and(|dead_end| !dead_end.gave_up)
        };
        let mut responses: Vec<_> = indexes
            .iter()
            .filter_map(|index| match &self.operations[*index].outcome {
                Outcome::Completed(timestamp, _) => Some((timestamp.order, OperationId(*index))),
                Outcome::Unknown | Outcome::Rejected => None,
            })
            .collect();
        responses.sort_unstable();
        // Drops everything after the first violation, because a later violation would make all of
        // its operations seem unnecessary.
        let last = responses.partition_point(|(end, _)| !is_contradictory(&self.until(*end)));
        let Some((end, _)) = responses.get(last) else { return needed };
        let mut operations = self.until(*end);
        let candidates = responses[last.saturating_sub(VIOLATION_SIZE_LIMIT)..=last].iter();
        needed = candidates.map(|(_, operation)| *operation).collect();
        needed.retain(|OperationId(index)| {
            // A history stays linearizable if a response is removed.
            let before = std::mem::replace(&mut operations[*index].outcome, Outcome::Unknown);
            let is_needed = !is_contradictory(&operations);
            if is_needed {
                operations[*index].outcome = before;
            }
            is_needed
        });
        needed
    }

    /// The operations as they were known at the instant `end`.
    fn until(&self, end: u64) -> Vec<Operation> {
        let mut operations = self.operations.clone();
        for operation in &mut operations {
            if end < operation.invoked.order {
                operation.outcome = Outcome::Rejected;
            } else if let Outcome::Completed(timestamp, _) = &operation.outcome
                && end < timestamp.order
            {
                operation.outcome = Outcome::Unknown;
            }
        }
        operations
    }

    /// The operations around the point where the search got stuck: the last change before it, and
    /// the operations that cannot be next.
    fn nearby_operations(&self, dead_end: &DeadEnd) -> Vec<OperationId> {
        let is_change = |index: &&usize| self.operations[**index].kind != OperationKind::Get;
        let last_change = dead_end.taken.iter().rev().find(is_change);
        let nearby_operations =
            last_change.into_iter().chain(&dead_end.awaited).chain(&dead_end.waiting);
        nearby_operations.take(VIOLATION_SIZE_LIMIT).copied().map(OperationId).collect()
    }

    fn invoke(&mut self, client: u64, at: Duration, key: Key, kind: OperationKind) -> OperationId {
        let invoked = self.timestamp(at);
        self.operations.push(Operation { client, key, kind, invoked, outcome: Outcome::Unknown });
        OperationId(self.operations.len() - 1)
    }

    fn timestamp(&mut self, at: Duration) -> Timestamp {
        self.clock += 1;
        Timestamp { order: self.clock, at }
    }

    /// Checks that versions are unique and follow the order of time.
    fn check_versions(&self) -> Result<(), Violation> {
        let mut writers = BTreeMap::new();
        let mut completed = BTreeMap::new();
        for (index, operation) in self.operations.iter().enumerate() {
            if let Outcome::Completed(timestamp, response) = &operation.outcome
                && let Some(version) = version_of(response)
            {
                if let Some(other) = writers.insert(version, index) {
                    let pair = [other, index];
                    return Err(explain::pair(&self.operations, "have the same version", pair));
                }
                completed.insert(timestamp.order, (version, index));
            }
        }
        let mut completed = completed.into_iter().peekable();
        let mut highest: Option<(u64, usize)> = None;
        for (index, operation) in self.operations.iter().enumerate() {
            while let Some((_, next)) =
                completed.next_if(|(order, _)| *order < operation.invoked.order)
            {
                highest = highest.max(Some(next));
            }
            if let (Some((floor, other)), Outcome::Completed(_, response)) =
                (highest, &operation.outcome)
                && version_of(response).is_some_and(|version| version < floor)
            {
                let problem = "have versions that contradict their real-time order";
                return Err(explain::pair(&self.operations, problem, [other, index]));
            }
        }
        Ok(())
    }
}

/// The version of an operation according to its response, if it changed anything.
fn version_of(response: &StoreResponse) -> Option<u64> {
    if let StoreResponse::Put { version, .. } | StoreResponse::Deleted { version, .. } = response {
        return Some(version.0);
    }
    None
}
