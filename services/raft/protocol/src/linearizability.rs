//! Checks whether a history is linearizable: whether each operation can have taken effect at one
//! moment between its call and its answer.
//!
//! Record calls and answers in a [`History`] in the order in which they happen, then call
//! [`check`](History::check). An operation without an answer may have taken effect once, at any
//! time after its call, or never. A rejected operation had no effect.
//!
//! Supports put, delete and get of one key, with all conditions. All keys must be absent at first;
//! leases, ranges and sessions are not supported. Each key is checked separately, which is
//! sufficient (Herlihy and Wing 1990, locality). In addition, versions must be indexes of one log:
//! an operation that starts after an answer has a higher version, for any keys. The search takes
//! about linear time for a linearizable history. It may give up on a history with hundreds of
//! unknown operations on one key, and then reports an error.

mod search;
mod show;

use std::collections::BTreeMap;
use std::time::Duration;

use self::search::Stuck;
use crate::store::{Action, Answer, Condition, Key, Value};

/// The most operations of a contradiction.
const AROUND_LIMIT: usize = 16;

/// The calls of all clients, and their answers.
#[derive(Clone, Debug, Default)]
pub struct History {
    operations: Vec<Operation>,
    /// The number of calls and answers so far, which orders them.
    moments: u64,
}

#[derive(Clone, Debug)]
struct Operation {
    client: u64,
    key: Key,
    kind: OperationKind,
    called: Moment,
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
    Nothing,
    Answered(Moment, Answer),
}

/// The time of a call or answer. Only `place` matters; `at` is for error messages.
#[derive(Clone, Copy, Debug)]
struct Moment {
    place: u64,
    at: Duration,
}

/// Identifies an operation: its place in the order of the calls, starting at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationId(pub usize);

/// The number of operations in a linearizable history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// Operations with an answer.
    pub answered: usize,
    /// Operations that may have taken effect.
    pub unknown: usize,
    /// Unknown operations that must have taken effect.
    pub surfaced: usize,
}

/// Why a history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// Explains the contradiction, and lists the operations around it.
    pub explanation: String,
    /// Whether it is certain. Otherwise the search gave up.
    pub is_proven: bool,
    /// The operations that contradict each other, and some around them.
    pub operations: Vec<OperationId>,
}

impl History {
    /// Records the call of a put or a deletion.
    ///
    /// # Panics
    ///
    /// The action is not about one key alone.
    pub fn act(&mut self, client: u64, at: Duration, action: Action) -> OperationId {
        if let Action::Delete { key, condition } = action {
            return self.call(client, at, key, OperationKind::Delete(condition));
        }
        let Action::Put { key, value, lease: None, condition } = action else {
            panic!("{action:?} is not about one key alone");
        };
        self.call(client, at, key, OperationKind::Put(value, condition))
    }

    /// Records the call of a read.
    pub fn get(&mut self, client: u64, at: Duration, key: Key) -> OperationId {
        self.call(client, at, key, OperationKind::Get)
    }

    /// Records the answer to an operation.
    pub fn answer(&mut self, id: OperationId, at: Duration, answer: Answer) {
        let moment = self.moment(at);
        self.operations[id.0].outcome = Outcome::Answered(moment, answer);
    }

    /// Records that an operation had no effect and never will.
    pub fn refuse(&mut self, id: OperationId) {
        self.operations[id.0].outcome = Outcome::Nothing;
    }

    /// Checks whether the history is linearizable.
    ///
    /// # Errors
    ///
    /// It is not, or the search for an order took too long.
    pub fn check(&self) -> Result<Checked, Contradiction> {
        self.check_versions()?;
        let mut keys: BTreeMap<&Key, Vec<usize>> = BTreeMap::new();
        for (number, operation) in self.operations.iter().enumerate() {
            keys.entry(&operation.key).or_default().push(number);
        }
        let mut checked = Checked::default();
        for (key, numbers) in keys {
            let surfaced = search::explain(&self.operations, &numbers);
            checked.surfaced += surfaced.map_err(|stuck| Contradiction {
                explanation: show::explanation(&self.operations, key, &stuck),
                is_proven: !stuck.gave_up,
                operations: self.around(&stuck),
            })?;
        }
        for operation in &self.operations {
            match operation.outcome {
                Outcome::Answered(..) => checked.answered += 1,
                Outcome::Unknown => checked.unknown += 1,
                Outcome::Nothing => (),
            }
        }
        Ok(checked)
    }

    /// Returns those operations of a contradiction whose answers are needed to show it.
    pub fn smallest_part(&self, contradiction: &Contradiction) -> Vec<OperationId> {
        let mut needed = contradiction.operations.clone();
        let first = needed.first().filter(|_| self.check_versions().is_ok());
        // Versions that contradict each other need both operations.
        let Some(OperationId(first)) = first else { return needed };
        let key = &self.operations[*first].key;
        let is_of_key = |number: &usize| self.operations[*number].key == *key;
        let numbers = (0..self.operations.len()).filter(is_of_key).collect::<Vec<_>>();
        let is_contradictory = |operations: &[Operation]| {
            search::explain(operations, &numbers).is_err_and(|stuck| !stuck.gave_up)
        };
        let mut answers: Vec<_> = numbers
            .iter()
            .filter_map(|number| match &self.operations[*number].outcome {
                Outcome::Answered(moment, _) => Some((moment.place, OperationId(*number))),
                Outcome::Unknown | Outcome::Nothing => None,
            })
            .collect();
        answers.sort_unstable();
        // With a later contradiction in the history, no operation of this one would be necessary.
        let last = answers.partition_point(|(end, _)| !is_contradictory(&self.until(*end)));
        let Some((end, _)) = answers.get(last) else { return needed };
        let mut operations = self.until(*end);
        let candidates = answers[last.saturating_sub(AROUND_LIMIT)..=last].iter();
        needed = candidates.map(|(_, operation)| *operation).collect();
        needed.retain(|OperationId(number)| {
            // A history stays linearizable if an answer is forgotten.
            let before = std::mem::replace(&mut operations[*number].outcome, Outcome::Unknown);
            let is_needed = !is_contradictory(&operations);
            if is_needed {
                operations[*number].outcome = before;
            }
            is_needed
        });
        needed
    }

    /// The operations as they were known at a moment.
    fn until(&self, end: u64) -> Vec<Operation> {
        let mut operations = self.operations.clone();
        for operation in &mut operations {
            if end < operation.called.place {
                operation.outcome = Outcome::Nothing;
            } else if let Outcome::Answered(moment, _) = &operation.outcome
                && end < moment.place
            {
                operation.outcome = Outcome::Unknown;
            }
        }
        operations
    }

    /// The operations around the point where the search got stuck: the last change before it, and
    /// what cannot follow.
    fn around(&self, stuck: &Stuck) -> Vec<OperationId> {
        let is_change = |number: &&usize| self.operations[**number].kind != OperationKind::Get;
        let last_change = stuck.taken.iter().rev().find(is_change);
        let around = last_change.into_iter().chain(&stuck.awaited).chain(&stuck.waiting);
        around.take(AROUND_LIMIT).copied().map(OperationId).collect()
    }

    fn call(&mut self, client: u64, at: Duration, key: Key, kind: OperationKind) -> OperationId {
        let called = self.moment(at);
        self.operations.push(Operation { client, key, kind, called, outcome: Outcome::Unknown });
        OperationId(self.operations.len() - 1)
    }

    fn moment(&mut self, at: Duration) -> Moment {
        self.moments += 1;
        Moment { place: self.moments, at }
    }

    /// Checks that versions are unique and follow the order of time.
    fn check_versions(&self) -> Result<(), Contradiction> {
        let mut owners = BTreeMap::new();
        let mut answered = BTreeMap::new();
        for (number, operation) in self.operations.iter().enumerate() {
            if let Outcome::Answered(moment, answer) = &operation.outcome
                && let Some(version) = version_of(answer)
            {
                if let Some(other) = owners.insert(version, number) {
                    let pair = [other, number];
                    return Err(show::pair(&self.operations, "have the same version", pair));
                }
                answered.insert(moment.place, (version, number));
            }
        }
        let mut answered = answered.into_iter().peekable();
        let mut highest: Option<(u64, usize)> = None;
        for (number, operation) in self.operations.iter().enumerate() {
            while let Some((_, next)) =
                answered.next_if(|(place, _)| *place < operation.called.place)
            {
                highest = highest.max(Some(next));
            }
            if let (Some((floor, other)), Outcome::Answered(_, answer)) =
                (highest, &operation.outcome)
                && version_of(answer).is_some_and(|version| version < floor)
            {
                let what = "have versions against the order in which they happened";
                return Err(show::pair(&self.operations, what, [other, number]));
            }
        }
        Ok(())
    }
}

/// The version of an operation according to its answer, if it changed anything.
fn version_of(answer: &Answer) -> Option<u64> {
    if let Answer::Put { version, .. } | Answer::Deleted { version, .. } = answer {
        return Some(version.0);
    }
    None
}
