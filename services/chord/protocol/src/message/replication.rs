//! The contents of the replicated store's messages. The ring only passes them on.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Assignment, Group, Id, Interval, Key, NodeInfo, Version};

/// A step of an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Requests the promise to reject all lower proposals.
    Prepare,
    /// Deletes the items in these parts of the interval.
    Discard(Vec<Interval>),
    /// Records the old groups together with the new one.
    Accept(Vec<(Interval, Assignment)>),
    /// Records the new group, and grants a lease.
    Commit {
        /// The new group.
        group: Group,
        /// How long no other node may serve the interval.
        lease: Duration,
        /// The whole group has the writes below this counter, so their tombstones may expire.
        /// `None` while a node still lacks items from earlier terms.
        replicated: Option<u64>,
    },
}

/// The response to a step of an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// Whether the proposal is the one that the node has promised.
    pub is_granted: bool,
    /// The identity of the node.
    pub identity: u64,
    /// The highest term that it has seen.
    pub highest_term: u64,
    /// For [`Step::Prepare`]: the assignments that it knows.
    pub assignments: Vec<(Interval, Assignment)>,
    /// The remaining time of the last lease that it has granted in the interval.
    pub lease: Duration,
    /// For [`Step::Commit`]: the fingerprint of its items in the interval.
    pub fingerprint: Option<Fingerprint>,
    /// Whether it is leaving because of a `Request::Stop`.
    pub is_stopping: bool,
    /// Its state.
    pub info: NodeInfo,
}

/// Summarizes a set of items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The number of items.
    pub count: u64,
    /// The XOR of their hashes.
    pub hash: u64,
}

/// A node's keys and their versions within a range of ids, optionally bounded by two keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The first id.
    pub first: Id,
    /// The last id.
    pub last: Id,
    /// Only keys after this one, by id and key.
    pub after: Option<(Id, Key)>,
    /// Only keys up to this one.
    pub up_to: Option<(Id, Key)>,
    /// The versions of the keys.
    pub versions: Vec<(Id, Key, Version)>,
}
