//! Clients that save, find and remove keys, and check the results.

use std::collections::BTreeMap;

use chord_protocol::{Action, Id, IdSpace, Key, Operation, OperationError, Outcome, Value};
use protocol::{NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

use crate::event_counts::EventCounts;
use crate::operation;
use crate::parameters::Guarantee;

#[derive(Debug, Default)]
struct History {
    attempted: Vec<Value>,
    /// The last acknowledged write: the value, or `None` for a removal.
    last: Option<Option<Value>>,
    /// Whether the outcome of some write is unknown.
    uncertain: bool,
    /// The numbers of pending writes and of all writes.
    pending_writes: u32,
    writes: u64,
    /// Whether a save was acknowledged, and whether a removal was attempted.
    saved: bool,
    removed: bool,
}

#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) key: Key,
    action: Action,
    /// The value that the key must have unless a write interferes.
    expected: Option<Option<Value>>,
    /// The number of writes when the operation began.
    writes: u64,
    pub(crate) node: NodeId,
}

#[derive(Debug)]
pub(crate) struct Clients {
    id_space: IdSpace,
    guarantee: Guarantee,
    padding: usize,
    keys: BTreeMap<Key, History>,
    pub(crate) pending: BTreeMap<RequestId, Pending>,
    next: u64,
}

/// A deterministic hash of the key on this circle.
pub(crate) fn key_id(key: &[u8], id_space: IdSpace) -> Id {
    let mixed = key.iter().fold(1_u64, |hash, byte| {
        (hash.wrapping_mul(31) + u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    });
    id_space.after(Id(0), mixed ^ (mixed >> 29))
}

impl Clients {
    pub(crate) fn new(id_space: IdSpace, guarantee: Guarantee, padding: usize) -> Self {
        let (keys, pending) = (BTreeMap::new(), BTreeMap::new());
        Self { id_space, guarantee, padding, keys, pending, next: 1 }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.keys()
    }

    pub(crate) fn random_operation(&self, random: &mut StdRng) -> (Key, Action) {
        let name = match random.random_range(0..10) {
            0..3 => format!("shared-{}", random.random_range(0..4)),
            3..6 => format!("own-{}", self.next),
            _ => format!("own-{}", random.random_range(0..=self.next)),
        };
        let action = match random.random_range(0..10) {
            0..4 => {
                let mut value = format!("{name} {}", self.next).into_bytes();
                value.resize(value.len() + self.padding, b'.');
                match random.random_bool(0.4) {
                    true => Action::Overwrite(value.into()),
                    false => Action::Save(value.into()),
                }
            }
            4..5 => Action::Remove,
            _ => Action::Find,
        };
        (name.into_bytes().into(), action)
    }

    pub(crate) fn begin(
        &mut self,
        node: NodeId,
        key: Key,
        action: Action,
    ) -> (RequestId, Operation) {
        let request_id = RequestId(self.next);
        self.next += 1;
        let history = self.keys.entry(key.clone()).or_default();
        let settled = !history.uncertain && history.pending_writes == 0;
        let expected = history.last.clone().or(Some(None)).filter(|_| settled);
        if let Action::Save(value) | Action::Overwrite(value) = &action {
            history.attempted.push(value.clone());
        }
        if is_write(&action) {
            history.pending_writes += 1;
            history.writes += 1;
            history.removed |= action == Action::Remove;
        }
        let (key_, action_, writes) = (key.clone(), action.clone(), history.writes);
        let pending = Pending { key: key_, action: action_, expected, writes, node };
        self.pending.insert(request_id, pending);
        (request_id, operation(key_id(&key, self.id_space), key, action))
    }

    pub(crate) fn expected_value(&self, key: &Key) -> Option<Option<Value>> {
        let history = &self.keys[key];
        history.last.clone().filter(|_| !history.uncertain && history.pending_writes == 0)
    }

    pub(crate) fn check_result(
        &self,
        pending: &Pending,
        outcome: &Result<Outcome, OperationError>,
    ) {
        let Pending { key, action, expected, writes, .. } = pending;
        let (name, history) = (key.escape_ascii(), &self.keys[key]);
        if let Ok(Outcome::Found(value)) = outcome {
            assert!(history.attempted.contains(value), "{name}: the found value was never saved");
        }
        let Some(expected) = expected.as_ref().filter(|_| history.writes == *writes) else {
            return;
        };
        if self.guarantee < Guarantee::Always {
            return;
        }
        match (action, outcome, expected) {
            (Action::Overwrite(_), Ok(Outcome::Exists), _) => panic!("{name} is not overwritten"),
            (Action::Find, Ok(Outcome::Found(value)), Some(expected)) => {
                assert!(value == expected, "{name} holds another value");
            }
            (Action::Find | Action::Remove, Ok(Outcome::Missing), Some(_)) => {
                panic!("{name} is missing")
            }
            (Action::Find, Ok(Outcome::Found(_)), None) => panic!("{name} has reappeared"),
            (Action::Remove, Ok(Outcome::Removed), None) => panic!("{name} had no value to remove"),
            (Action::Save(_), Ok(Outcome::Saved), Some(_)) => panic!("{name} was saved again"),
            (Action::Save(_), Ok(Outcome::Exists), None) => panic!("{name} exists already"),
            _ => (),
        }
    }

    /// Records the result of an operation; `None` if its node crashed.
    pub(crate) fn end(
        &mut self,
        pending: &Pending,
        outcome: Option<&Result<Outcome, OperationError>>,
        counts: &mut EventCounts,
    ) {
        let history = self.keys.get_mut(&pending.key).expect("the operation has begun");
        let is_only_write = history.pending_writes == 1;
        let change = match &pending.action {
            Action::Save(value) | Action::Overwrite(value) => Some(Some(value.clone())),
            Action::Remove => Some(None),
            Action::Find | Action::Locate | Action::List { .. } => None,
        };
        let may_change = change.is_some();
        history.pending_writes -= u32::from(may_change);
        // The order of concurrent writes is unknown.
        history.uncertain |= may_change && !is_only_write;
        counts.count(match outcome {
            None => "abandoned",
            Some(Err(OperationError::Unknown)) => "unknown",
            Some(Err(OperationError::Busy)) => "busy",
            Some(Err(OperationError::Full)) => "full",
            Some(Err(OperationError::NotReady)) => "not ready",
            Some(Err(OperationError::LookupFailed)) => "lookup failed",
            Some(Ok(Outcome::Saved)) => "saved",
            Some(Ok(Outcome::Removed)) => "removed",
            Some(Ok(Outcome::Exists)) => "exists",
            Some(Ok(Outcome::Found(_))) => "found",
            Some(Ok(Outcome::Missing)) => "missing",
            Some(Ok(Outcome::Located | Outcome::Listed(_) | Outcome::Rejected(_))) => {
                panic!("unexpected outcome")
            }
        });
        match outcome {
            None | Some(Err(OperationError::Unknown)) => history.uncertain |= may_change,
            Some(Ok(Outcome::Saved | Outcome::Removed)) => {
                history.saved |= matches!(change, Some(Some(_)));
                history.last = change;
            }
            Some(_) => (),
        }
    }

    pub(crate) fn check_final_value(&self, key: &Key, value: Option<&Value>) {
        let (name, history) = (key.escape_ascii(), &self.keys[key]);
        // The parts of a partitioned ring may both accept a write.
        let uncertain = history.uncertain || self.guarantee < Guarantee::Always;
        let lost = value.is_none() && Guarantee::Durability <= self.guarantee;
        assert!(!(lost && history.saved && !history.removed), "{name} is lost");
        match (value, &history.last, uncertain) {
            (Some(value), Some(Some(last)), false) => assert!(value == last, "{name}"),
            (Some(_), Some(None) | None, false) => panic!("{name} should hold nothing"),
            (Some(value), _, true) => {
                assert!(history.attempted.contains(value), "{name}: its value was never saved");
            }
            (None, Some(Some(_)), false) => panic!("{name} is lost"),
            (None, _, _) => (),
        }
    }
}

fn is_write(action: &Action) -> bool {
    matches!(action, Action::Save(_) | Action::Overwrite(_) | Action::Remove)
}
