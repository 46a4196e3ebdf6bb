//! A model of a versioned key-value store like etcd, with get, conditional put and conditional
//! delete. All keys start out absent. Versions are what etcd calls revisions: each change has a
//! higher version than every earlier change to any key.
//!
//! Linearizability is local (Herlihy and Wing, 1990), so each key is checked on its own. If a
//! change got no response, its version stays unknown until a later response reports it. The model
//! does not check that enough unused versions remain for such changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::{Model, Operation, Outcome};

/// A key or a value.
pub type Bytes = Arc<[u8]>;

/// An operation on one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    /// Returns the item.
    Get,
    /// Sets the value if the condition holds.
    Put(Bytes, Condition),
    /// Deletes the key if the condition holds.
    Delete(Condition),
}

/// A condition on the item of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// No condition.
    Always,
    /// The key does not exist.
    Absent,
    /// The key has this version.
    Version(u64),
    /// The key has this value.
    Value(Bytes),
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// The result of a get, or of a delete that has found nothing to delete.
    Found(Option<Item>),
    /// The result of a put or a delete that took effect.
    Changed {
        /// The version of the change.
        version: u64,
        /// The version of the key before it, unless the key was absent.
        previous: Option<u64>,
    },
    /// The condition does not hold for this item.
    ConditionFailed(Option<Item>),
}

impl Output {
    /// The version of a change.
    fn version(&self) -> Option<u64> {
        match self {
            Self::Changed { version, .. } => Some(*version),
            Self::Found(_) | Self::ConditionFailed(_) => None,
        }
    }
}

/// The value of a key, and its versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The value.
    pub value: Bytes,
    /// The version of the last put.
    pub version: u64,
    /// The version of the put that created the key.
    pub created: u64,
}

/// The model of one key.
struct Key;

/// An input and, for a put without a response, the version with which a read has seen its value.
type VersionedInput = (Input, Option<u64>);

/// The state of one key, as far as responses have reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// The latest reported version.
    latest: u64,
    entry: Option<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    value: Bytes,
    version: Version,
    /// The lowest and the highest possible version of the put that created the key.
    created: (u64, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    /// It is [`State::latest`].
    Reported,
    /// It is higher, and the put created the key.
    UnreportedCreation,
    /// It is higher, and the key existed before.
    UnreportedUpdate,
}

impl Model for Key {
    type State = State;
    type Input = VersionedInput;
    type Output = Output;

    fn step(
        state: &State,
        (input, seen_version): &VersionedInput,
        output: Option<&Output>,
    ) -> Option<State> {
        let (value, condition) = match (input, output) {
            (Input::Get, Some(Output::Found(item))) => return state.with_item(item.as_ref()),
            (Input::Get, _) => return None,
            (Input::Delete(condition), Some(Output::Found(None))) => {
                return state.with_item(None)?.satisfying(condition);
            }
            (Input::Put(value, condition), _) => (Some(value), condition),
            (Input::Delete(condition), _) => (None, condition),
        };
        match output {
            None => {
                let state = state.satisfying(condition)?.change(value, None);
                seen_version.map_or(Some(state.clone()), |version| state.with_version(version))
            }
            Some(Output::Changed { version, previous }) => {
                let previous = previous.map_or(Condition::Absent, Condition::Version);
                let state = state.satisfying(&previous)?.satisfying(condition)?;
                (state.latest < *version).then(|| state.change(value, Some(*version)))
            }
            Some(Output::ConditionFailed(item)) => {
                state.with_item(item.as_ref()).filter(|state| state.satisfying(condition).is_none())
            }
            Some(Output::Found(_)) => None,
        }
    }

    fn is_read(_: &VersionedInput, output: &Output) -> bool {
        !matches!(output, Output::Changed { .. })
    }

    fn is_too_late(state: &State, output: &Output) -> bool {
        let needed = match output {
            Output::Changed { version, previous: None } => return *version <= state.latest,
            Output::Changed { previous: Some(version), .. }
            | Output::Found(Some(Item { version, .. }))
            | Output::ConditionFailed(Some(Item { version, .. })) => *version,
            Output::Found(None) | Output::ConditionFailed(None) => return false,
        };
        let is_current =
            state.entry.as_ref().is_some_and(|entry| entry.version == Version::Reported);
        needed < state.latest || (needed == state.latest && !is_current)
    }
}

impl State {
    /// Returns the state in which the condition holds, if it can.
    fn satisfying(&self, condition: &Condition) -> Option<Self> {
        let holds = match (condition, &self.entry) {
            (Condition::Always, _) => true,
            (Condition::Absent, entry) => entry.is_none(),
            (Condition::Value(value), entry) => entry.as_ref()?.value == *value,
            (Condition::Version(version), _) => return self.with_version(*version),
        };
        holds.then(|| self.clone())
    }

    /// Returns the state in which the key has this version, if it can.
    fn with_version(&self, latest: u64) -> Option<Self> {
        let Entry { value, version, created: (min, max) } = self.entry.as_ref()?;
        let created = match version {
            Version::Reported => return (self.latest == latest).then(|| self.clone()),
            _ if latest <= self.latest => return None,
            Version::UnreportedCreation => (latest, latest),
            Version::UnreportedUpdate => (*min, (latest - 1).min(*max)),
        };
        let entry = Entry { value: value.clone(), version: Version::Reported, created };
        (created.0 <= created.1).then_some(Self { latest, entry: Some(entry) })
    }

    /// Returns the state in which the key has this item, if it can.
    fn with_item(&self, item: Option<&Item>) -> Option<Self> {
        let Some(item) = item else { return self.satisfying(&Condition::Absent) };
        let mut state = self.with_version(item.version)?;
        let entry = state.entry.as_mut().filter(|entry| entry.value == item.value)?;
        let (min, max) = std::mem::replace(&mut entry.created, (item.created, item.created));
        (min..=max).contains(&item.created).then_some(state)
    }

    /// Sets or deletes the key. The `version` is missing if the change had no response.
    fn change(self, value: Option<&Bytes>, version: Option<u64>) -> Self {
        let entry = value.map(|value| {
            let (version, created) = match (version, self.entry) {
                (Some(_), Some(before)) => (Version::Reported, before.created),
                (Some(version), None) => (Version::Reported, (version, version)),
                (None, Some(before)) => (Version::UnreportedUpdate, before.created),
                (None, None) => {
                    (Version::UnreportedCreation, (self.latest.saturating_add(1), u64::MAX))
                }
            };
            Entry { value: value.clone(), version, created }
        });
        Self { latest: version.unwrap_or(self.latest), entry }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let latest = self.latest;
        match &self.entry {
            None if latest == 0 => write!(f, "absent"),
            None => write!(f, "absent after version {latest}"),
            Some(Entry { value, version: Version::Reported, .. }) => {
                write!(f, "set to {} at version {latest}", value.escape_ascii())
            }
            Some(_) => write!(f, "set after version {latest} by a put without a response"),
        }
    }
}

/// An operation, and the key that it is about.
pub type KeyedOperation = (Bytes, Operation<Input, Output>);

/// Checks the history of a store. A violation is explained by a sentence.
pub fn check(history: &[KeyedOperation]) -> Outcome<String> {
    if let Some((problem, operations)) = contradicting_versions(history) {
        return Outcome::Violated { operations, explanation: format!("two changes {problem}") };
    }
    let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (index, (key, _)) in history.iter().enumerate() {
        keys.entry(key).or_default().push(index);
    }
    let mut total = Some(0);
    for (key, indexes) in keys {
        let operations: Vec<_> = indexes.iter().map(|at| &history[*at].1).collect();
        let operations = narrow_unknown_puts(&operations);
        match super::check::<Key>(&operations) {
            Outcome::Linearizable { unknown_taken } => total = total.map(|sum| sum + unknown_taken),
            // Another key may still have a violation.
            Outcome::Inconclusive => total = None,
            Outcome::Violated { operations, explanation: states } => {
                let states: BTreeSet<_> = states.iter().map(State::to_string).collect();
                let explanation = format!(
                    "the other operations leave the key {} {}",
                    key.escape_ascii(),
                    Vec::from_iter(states).join(", or ")
                );
                let operations = operations.into_iter().map(|at| indexes[at]).collect();
                return Outcome::Violated { operations, explanation };
            }
        }
    }
    total.map_or(Outcome::Inconclusive, |unknown_taken| Outcome::Linearizable { unknown_taken })
}

/// Leaves the search fewer choices among the puts without a response. If only one of them can have
/// written a version that a read has seen, it gets that version. Those whose values nothing can
/// have observed all get the same value, which makes them interchangeable.
fn narrow_unknown_puts(
    history: &[&Operation<Input, Output>],
) -> Vec<Operation<VersionedInput, Output>> {
    let outputs = history.iter().filter_map(|operation| Some(&operation.response.as_ref()?.1));
    let acknowledged: BTreeSet<_> = outputs.filter_map(Output::version).collect();
    // The values that an unknown put may have to explain, with their versions where they are known.
    let mut observed = BTreeMap::new();
    let mut writers = BTreeMap::<_, usize>::new();
    for Operation { input, response, .. } in history {
        if let Input::Put(_, Condition::Value(value)) | Input::Delete(Condition::Value(value)) =
            input
            && !matches!(response, Some((_, Output::ConditionFailed(_))))
        {
            observed.entry(value).or_insert(None);
        }
        if let Some((_, Output::Found(Some(item)) | Output::ConditionFailed(Some(item)))) = response
            && !acknowledged.contains(&item.version)
        {
            observed.insert(&item.value, Some(item.version));
        }
        if let (Input::Put(value, _), None) = (input, response) {
            *writers.entry(value).or_default() += 1;
        }
    }
    let mut representative = None;
    let mut narrow = |input: &Input| {
        let Input::Put(value, condition) = input else { return (input.clone(), None) };
        match observed.get(value) {
            Some(version) => (input.clone(), version.filter(|_| writers[value] == 1)),
            None => {
                let value = representative.get_or_insert_with(|| value.clone());
                (Input::Put(value.clone(), condition.clone()), None)
            }
        }
    };
    let narrowed = history.iter().map(|Operation { input, invoked, response }| {
        let input = if response.is_none() { narrow(input) } else { (input.clone(), None) };
        Operation { input, invoked: *invoked, response: response.clone() }
    });
    narrowed.collect()
}

/// Finds two changes, of any keys, whose versions are equal or contradict their real-time order.
fn contradicting_versions(history: &[KeyedOperation]) -> Option<(&'static str, Vec<usize>)> {
    let changes = history.iter().enumerate().filter_map(|(index, (_, operation))| {
        let (responded, output) = operation.response.as_ref()?;
        Some((output.version()?, index, *responded))
    });
    let mut changes: Vec<_> = changes.collect();
    changes.sort_unstable();
    if let Some(pair) = changes.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        return Some(("have the same version", vec![pair[0].1, pair[1].1]));
    }
    // The latest invocation among the changes with lower versions, and its operation.
    let mut latest = (0, 0);
    for (_, index, responded) in changes {
        if responded < latest.0 {
            let problem = "have versions that contradict their real-time order";
            return Some((problem, vec![index, latest.1]));
        }
        latest = latest.max((history[index].1.invoked, index));
    }
    None
}
