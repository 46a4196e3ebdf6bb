//! Client requests and their history. Each key's history must be linearizable.
//!
//! | request | what it does |
//! |---|---|
//! | `locate 54` | finds the node that is responsible for an id |
//! | `find KEY`, `remove KEY` | returns or removes the value |
//! | `save KEY VALUE` | saves the value, and replaces an existing one |
//! | `insert KEY VALUE` | saves the value if the key has none |
//! | `list 2 after KEY`, `list 2 M after KEY` | lists 2 keys, or 2 that begin with M |
//!
//! The key `24` is its own id, so that a learner can predict which node stores it. The key
//! `Minsk@3` has the id 3.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use chord_protocol::{Action, Id, IdSpace, Key, Operation, Outcome, Value};
use chord_store::{Notification, OperationError};
use history::linearizability;
use protocol::{NodeId, RequestId};
use simulator::{Call, Run, Stop, Violation, list};

use crate::invariants::{LINEARIZABILITY, NO_LOST_KEYS, NO_STALE_READS};
use crate::labels::{describe_key, describe_outcome, text};
use crate::{ChordModel, key_id};

/// A key's history is checked after each of its operations, so it has to stay short.
const OPERATIONS_LIMIT: usize = 1_000;
/// The limit on the total padding of all values.
const PADDING_BYTES_LIMIT: usize = 256 << 20;

pub(crate) struct Clients {
    id_space: IdSpace,
    padding: usize,
    padding_bytes: usize,
    /// Counts the beginnings and ends of operations.
    time: u64,
    /// The number of saves that have succeeded during the command `progress`.
    served: u64,
    /// The key of each operation, except `locate` and `list`.
    keys: BTreeMap<RequestId, (Id, Key)>,
    /// The operations on each key, without those that certainly had no effect.
    pub(crate) histories: BTreeMap<(Id, Key), BTreeMap<RequestId, Entry>>,
    /// The node of each request that waits for its response.
    pub(crate) pending: BTreeMap<RequestId, NodeId>,
}

/// The output is the outcome, and the event of the response.
type Entry = linearizability::Operation<Input, (Outcome, usize)>;

/// An operation on one key. The values have no padding.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Input {
    Find,
    Save(Value),
    Insert(Value),
    Remove,
}

impl Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Find => write!(f, "find"),
            Self::Save(value) => write!(f, "save {}", text(value)),
            Self::Insert(value) => write!(f, "insert {}", text(value)),
            Self::Remove => write!(f, "remove"),
        }
    }
}

/// The sequential specification of one key.
struct OneKey;

impl linearizability::Model for OneKey {
    type State = Option<Value>;
    type Input = Input;
    type Output = (Outcome, usize);

    fn step(
        value: &Self::State,
        input: &Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State> {
        let (expected, after) = match (input, value) {
            (Input::Find | Input::Remove, None) => (Outcome::Missing, None),
            (Input::Find, Some(old)) => (Outcome::Found(old.clone()), Some(old)),
            (Input::Insert(_), Some(old)) => (Outcome::Exists, Some(old)),
            (Input::Insert(new) | Input::Save(new), _) => (Outcome::Saved, Some(new)),
            (Input::Remove, Some(_)) => (Outcome::Removed, None),
        };
        output.is_none_or(|(outcome, _)| *outcome == expected).then(|| after.cloned())
    }

    fn is_read(_: &Input, (outcome, _): &Self::Output) -> bool {
        !matches!(outcome, Outcome::Saved | Outcome::Removed)
    }
}

impl Clients {
    pub(crate) fn new(id_space: IdSpace, padding: usize) -> Self {
        Self {
            id_space,
            padding,
            padding_bytes: 0,
            time: 0,
            served: 0,
            keys: BTreeMap::new(),
            histories: BTreeMap::new(),
            pending: BTreeMap::new(),
        }
    }

    pub(crate) fn read_key(&self, word: &str) -> Result<(Id, Key)> {
        let (name, id) = word.split_once('@').unzip();
        let last = self.id_space.last();
        let id = id.unwrap_or(word).parse().ok().map(Id).filter(|id| *id <= last);
        let id = id.with_context(|| format!("a key must be a number from 0 to {last}"))?;
        Ok((id, name.map_or_else(|| id.to_string(), str::to_owned).into()))
    }

    /// Reads a request, and adds it to the history of its key.
    pub(crate) fn begin(&mut self, call: Call, words: &[&str]) -> Result<Operation> {
        let bytes = |word: &str| Value::from(word.to_owned());
        let padded = |word: &str| Value::from([word.as_bytes(), &vec![0; self.padding]].concat());
        let (key, action, input) = match *words {
            ["locate", key] => (key, Action::Locate, None),
            ["find", key] => (key, Action::Find, Some(Input::Find)),
            ["remove", key] => (key, Action::Remove, Some(Input::Remove)),
            ["save", key, value] => {
                (key, Action::Overwrite(padded(value)), Some(Input::Save(bytes(value))))
            }
            ["insert", key, value] => {
                (key, Action::Save(padded(value)), Some(Input::Insert(bytes(value))))
            }
            ["list", limit, ref prefix @ .., "after", key] => {
                let limit = limit.parse::<u16>().context("expected `list COUNT after KEY`")?.into();
                (key, Action::List { prefix: prefix.concat().into(), limit }, None)
            }
            _ => bail!("expected `locate KEY`, `find KEY`, `save KEY VALUE` or `remove KEY`"),
        };
        ensure!(words.iter().all(|word| !word.contains('\0')), "a request must not contain NUL");
        let (id, key) = self.read_key(key)?;
        if let Some(input) = input {
            self.add(call.id, (id, key.clone()), input)?;
        }
        self.pending.insert(call.id, call.node);
        Ok(Operation { id, key, action })
    }

    fn add(&mut self, id: RequestId, key: (Id, Key), input: Input) -> Result<()> {
        let length = self.histories.get(&key).map_or(0, BTreeMap::len);
        ensure!(
            length < OPERATIONS_LIMIT,
            "a run is limited to {OPERATIONS_LIMIT} operations per key"
        );
        if matches!(input, Input::Save(_) | Input::Insert(_)) {
            ensure!(
                self.padding_bytes < PADDING_BYTES_LIMIT,
                "the values are too large; reduce padding"
            );
            self.padding_bytes += self.padding;
        }
        self.time += 1;
        self.keys.insert(id, key.clone());
        let entry = Entry { input, invoked: self.time, response: None };
        self.histories.entry(key).or_default().insert(id, entry);
        Ok(())
    }

    /// When a node stops, the outcomes of its requests remain unknown.
    pub(crate) fn abandon(&mut self, node: NodeId) {
        self.pending.retain(|_, entry_node| *entry_node != node);
    }

    pub(crate) fn end(
        &mut self,
        id: RequestId,
        result: Result<&Outcome, OperationError>,
        event: usize,
    ) {
        self.pending.remove(&id);
        let Some(history) = self.keys.get(&id).and_then(|key| self.histories.get_mut(key)) else {
            return;
        };
        let outcome = match result {
            Ok(Outcome::Found(value)) => Outcome::Found(text(value).into_owned().into()),
            Ok(outcome) => outcome.clone(),
            Err(OperationError::Unknown) => return,
            Err(_) => return drop(history.remove(&id)),
        };
        self.time += 1;
        history.entry(id).and_modify(|entry| entry.response = Some((self.time, (outcome, event))));
    }

    /// Whether an operation on a key has ended without an error.
    pub(crate) fn has_succeeded(&self, id: RequestId) -> bool {
        let entry = self.keys.get(&id).and_then(|key| self.histories[key].get(&id));
        entry.is_some_and(|entry| entry.response.is_some())
    }

    /// After an operation ends, checks the history of its key.
    pub(crate) fn check(&self, id: RequestId) -> Result<(), Violation> {
        let Some(key) = self.keys.get(&id) else { return Ok(()) };
        let may_matter = |entry: &&Entry| entry.response.is_some() || entry.input != Input::Find;
        let history: Vec<_> = self.histories[key].values().filter(may_matter).cloned().collect();
        let linearizability::Outcome::Violated { operations, .. } =
            linearizability::check::<OneKey>(&history)
        else {
            return Ok(());
        };
        let name = describe_key(key.0, &key.1);
        let last = self.histories[key].get(&id);
        if let Some(violation) = last.and_then(|last| explain_find(&name, last, &history)) {
            return Err(violation);
        }
        let responses = operations.iter().filter_map(|at| {
            let (_, (outcome, event)) = history[*at].response.as_ref()?;
            Some((format!("{} ({})", history[*at].input, describe_outcome(outcome)), *event))
        });
        let (responses, related): (Vec<_>, _) = responses.unzip();
        let reason =
            format!("No order of the operations on key {name} explains {}", list(responses));
        Err(Violation { related, ..LINEARIZABILITY.violated(reason) })
    }
}

/// Saves a key at the id of a random node, which may be a faulty one. The key stays the same until
/// its save succeeds, so that a retry can't avoid an unavailable owner.
pub(crate) fn serve(
    run: &mut Run<ChordModel>,
    node: NodeId,
    deadline: Duration,
) -> Result<bool, Stop> {
    run.model_mut().checker.healthy.insert(node);
    let name = format!("p{}", run.model().clients.served);
    let owners = run.cluster().members();
    let Id(hash) = key_id(name.as_bytes(), IdSpace::new(32));
    let owner = owners[hash as usize % owners.len()];
    let request = run.request(node, &format!("save {name}@{} x", owner.0))?;
    let result = run.wait_for(deadline, |_, notification| {
        let Notification::Completed(id, result) = notification else { return None };
        (*id == request).then_some(result.is_ok())
    })?;
    let is_served = result == Some(true);
    run.model_mut().clients.served += u64::from(is_served);
    Ok(is_served)
}

/// Explains the most common violation: a find that contradicts the last acknowledged write.
fn explain_find(key: &str, find: &Entry, history: &[Entry]) -> Option<Violation> {
    let (_, (outcome, _)) = find.response.as_ref().filter(|_| find.input == Input::Find)?;
    let (write, event) = history.iter().rev().find_map(|write| match write.response {
        Some((at, (Outcome::Saved | Outcome::Removed, event))) if at < find.invoked => {
            Some((&write.input, event))
        }
        _ => None,
    })?;
    let (expected, write) = match write {
        Input::Save(value) | Input::Insert(value) => {
            (Outcome::Found(value.clone()), format!("{} was saved", text(value)))
        }
        Input::Remove | Input::Find => (Outcome::Missing, "the key was removed".to_owned()),
    };
    let (invariant, result) = if let Outcome::Found(value) = outcome {
        (NO_STALE_READS, format!("returns {}", text(value)))
    } else {
        (NO_LOST_KEYS, "returns nothing".to_owned())
    };
    let reason = format!("A find for key {key} {result}, although {write} earlier");
    (*outcome != expected).then(|| invariant.violated(reason).contradicts(event))
}
