//! Clients that save, find and remove keys. The operations on each key must be linearizable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_protocol::{Action, Id, IdSpace, Key, Operation, OperationError, Outcome, Value};
use protocol::{NodeId, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

use crate::event_counts::EventCounts;
use crate::operation;

/// The clients move on to other keys after this many operations, so that histories are short.
const GENERATION: usize = 40;

#[derive(Debug)]
struct Call {
    key: Key,
    action: Action,
    began: Duration,
    /// The end and the result; `None` if the outcome is unknown.
    end: Option<(Duration, Result<Outcome, OperationError>)>,
}

#[derive(Debug)]
pub(crate) struct Clients {
    id_space: IdSpace,
    padding: usize,
    /// The index is the request id.
    calls: Vec<Call>,
    pub(crate) pending: BTreeMap<RequestId, NodeId>,
}

/// A deterministic hash of the key on this circle.
pub(crate) fn key_id(key: &[u8], id_space: IdSpace) -> Id {
    let mixed = key.iter().fold(1_u64, |hash, byte| {
        (hash.wrapping_mul(31) + u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    });
    id_space.after(Id(0), mixed ^ (mixed >> 29))
}

impl Clients {
    pub(crate) fn new(id_space: IdSpace, padding: usize) -> Self {
        Self { id_space, padding, calls: Vec::new(), pending: BTreeMap::new() }
    }

    pub(crate) fn keys(&self) -> BTreeSet<Key> {
        self.calls.iter().map(|call| call.key.clone()).collect()
    }

    pub(crate) fn random_operation(&self, random: &mut StdRng) -> (Key, Action) {
        let newest = 4 + 2 * (self.calls.len() / GENERATION);
        let oldest = if random.random_bool(0.8) { newest - 4 } else { 0 };
        let name = format!("key-{}", random.random_range(oldest..=newest));
        let mut value = self.calls.len().to_string().into_bytes();
        value.resize(value.len() + self.padding, b'.');
        let action = match random.random_range(0..10) {
            0..2 => Action::Overwrite(value.into()),
            2..4 => Action::Save(value.into()),
            4..5 => Action::Remove,
            _ => Action::Find,
        };
        (name.into_bytes().into(), action)
    }

    pub(crate) fn begin(
        &mut self,
        began: Duration,
        node: NodeId,
        key: Key,
        action: Action,
    ) -> (RequestId, Operation) {
        let request_id = RequestId(self.calls.len() as u64);
        self.calls.push(Call { key: key.clone(), action: action.clone(), began, end: None });
        self.pending.insert(request_id, node);
        (request_id, operation(key_id(&key, self.id_space), key, action))
    }

    /// Gives up the operations of a node that has stopped. Returns their number.
    pub(crate) fn abandon(&mut self, node: NodeId) -> usize {
        self.pending.extract_if(.., |_, at| *at == node).count()
    }

    pub(crate) fn end(
        &mut self,
        now: Duration,
        request_id: RequestId,
        outcome: Result<Outcome, OperationError>,
        counts: &mut EventCounts,
    ) {
        self.pending.remove(&request_id);
        counts.count(match &outcome {
            Err(OperationError::Unknown) => return counts.count("unknown"),
            Err(OperationError::Busy) => "busy",
            Err(OperationError::Full) => "full",
            Err(OperationError::NotReady) => "not ready",
            Err(OperationError::NoQuorum) => "no quorum",
            Err(OperationError::LookupFailed) => "lookup failed",
            Ok(Outcome::Saved) => "saved",
            Ok(Outcome::Removed) => "removed",
            Ok(Outcome::Exists) => "exists",
            Ok(Outcome::Found(_)) => "found",
            Ok(Outcome::Missing) => "missing",
            Ok(Outcome::Located(_) | Outcome::Listed(_) | Outcome::Rejected(_)) => {
                panic!("unexpected outcome")
            }
        });
        self.calls[usize::try_from(request_id.0).expect("it is an index")].end =
            Some((now, outcome));
    }

    pub(crate) fn check_last_succeeded(&self) -> Result<(), String> {
        match self.calls.last() {
            Some(Call { end: Some((_, Ok(_))), .. }) => Ok(()),
            last => Err(format!("{last:?}")),
        }
    }

    pub(crate) fn assert_linearizable(&self) {
        for key in self.keys() {
            let may_matter = |call: &&Call| match &call.end {
                Some((_, result)) => result.is_ok(),
                None => call.action != Action::Find,
            };
            let calls = self.calls.iter().filter(|call| call.key == key).filter(may_matter);
            let calls: Vec<_> = calls.collect();
            let mut placed = vec![false; calls.len()];
            assert!(has_order(&calls, &mut placed, None, &mut BTreeSet::new()), "{calls:#?}");
        }
    }
}

/// Searches an order of the calls that are not yet placed (Wing and Gong, 1993), given the index of
/// the call that has written the present value. A call with an unknown outcome may be left out.
fn has_order(
    calls: &[&Call],
    placed: &mut [bool],
    writer: Option<usize>,
    seen: &mut BTreeSet<(Vec<bool>, Option<usize>)>,
) -> bool {
    let open: Vec<_> = (0..calls.len()).filter(|at| !placed[*at]).collect();
    let first_end = open.iter().filter_map(|at| Some(calls[*at].end.as_ref()?.0)).min();
    let Some(first_end) = first_end else { return true };
    if !seen.insert((placed.to_vec(), writer)) {
        return false;
    }
    let value = writer.and_then(|at| written(&calls[at].action));
    let mut next: Vec<_> = open.into_iter().filter(|at| calls[*at].began <= first_end).collect();
    next.sort_by_key(|at| calls[*at].end.is_none());
    next.into_iter().any(|at| {
        let (outcome, after) = match (&calls[at].action, value) {
            (Action::Find, Some(value)) => (Outcome::Found(value.clone()), writer),
            (Action::Save(_), Some(_)) => (Outcome::Exists, writer),
            (Action::Save(_) | Action::Overwrite(_), _) => (Outcome::Saved, Some(at)),
            (Action::Remove, Some(_)) => (Outcome::Removed, None),
            (_, _) => (Outcome::Missing, None),
        };
        let fits = calls[at].end.as_ref().map_or(after != writer, |(_, it)| *it == Ok(outcome));
        placed[at] = true;
        let is_found = fits && has_order(calls, placed, after, seen);
        placed[at] = false;
        is_found
    })
}

fn written(action: &Action) -> Option<&Value> {
    match action {
        Action::Save(value) | Action::Overwrite(value) => Some(value),
        Action::Locate | Action::Find | Action::Remove | Action::List { .. } => None,
    }
}
