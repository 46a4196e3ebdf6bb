//! The part of a node's state that shows replication: the values that it holds, and its votes.

use std::collections::{BTreeMap, BTreeSet};

use chord_protocol::{Content, Group, Id, Item};
use chord_store::Chord;
use serde::Serialize;

use crate::labels::{describe_key, text};

/// What a voter knows about the ids from `first` until the next vote begins.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Vote {
    first: Id,
    promised: u64,
    /// The term of the groups.
    term: u64,
    /// A single group, or during an election the old groups followed by the new one.
    groups: Vec<Vec<Id>>,
}

pub(crate) fn votes(chord: &Chord) -> Vec<Vote> {
    let stored = chord.votes();
    let ids = |group: &Group| group.voters.iter().map(|voter| voter.peer.id).collect();
    let vote = |first| {
        let assignment = stored.assignment(first)?;
        let groups = assignment.groups.iter().map(ids).collect();
        Some(Vote { first, promised: stored.promised_term(first), term: assignment.term, groups })
    };
    stored.boundaries().collect::<BTreeSet<_>>().into_iter().filter_map(vote).collect()
}

/// The keys are written as in a request.
pub(crate) fn values(chord: &Chord) -> BTreeMap<String, String> {
    let entry = |Item { id, key, content, .. }| match content {
        Content::Value(value) => Some((describe_key(id, &key), text(&value).into_owned())),
        Content::Tombstone(_) => None,
    };
    chord.first_items().into_iter().filter_map(entry).collect()
}
