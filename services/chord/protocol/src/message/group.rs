//! Replica groups and their quorums.
//!
//! An interval's keys are stored on a group, which consists of the responsible node and its
//! successors: 2r − 1 nodes, if the ring has that many. A write or a lease needs a quorum: r nodes
//! of the group, or the whole group if it has fewer. An election needs a majority. Any two
//! majorities share a node, and so do a majority and a quorum.

use std::fmt::{self, Debug};

use serde::{Deserialize, Serialize};

use crate::Peer;

/// A node together with its disk. It stays the same voter after a restart, even at another address
/// or id. A node that has lost its disk is a new voter, and can't speak for the old one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voter {
    /// Where the node was when its group was elected.
    pub peer: Peer,
    /// A random number that the node stores along with its votes.
    pub identity: u64,
}

impl Debug for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.peer.fmt(f)
    }
}

/// The nodes that store the keys of an interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The responsible node, then its successors.
    pub voters: Vec<Voter>,
    /// The number of copies of an acknowledged write: r, or fewer while a small group grows.
    pub copies: usize,
}

impl Group {
    /// The number of voters that must store a write, or confirm a lease.
    pub fn quorum(&self) -> usize {
        self.copies.min(self.voters.len())
    }

    /// The number of voters that must agree to replace this group.
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

/// Identifies one attempt by a node to become responsible for an interval.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// A voter promises each term to one candidate only.
    pub term: u64,
    /// The identity of the candidate.
    pub candidate: u64,
}

impl Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.term)
    }
}

/// Records which groups hold an interval's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The term of the election; 0 if the node knows of none.
    pub term: u64,
    /// Whether the election is complete.
    pub is_committed: bool,
    /// A single group once the election is committed. Until then, the old groups followed by the
    /// new one.
    pub groups: Vec<Group>,
}

impl Assignment {
    /// Replaces this assignment if the other one is newer.
    pub fn merge(&mut self, other: &Self) {
        if (self.term, self.is_committed) < (other.term, other.is_committed) {
            self.clone_from(other);
        }
    }

    /// The voters of all its groups.
    pub fn voters(&self) -> impl Iterator<Item = &Voter> {
        self.groups.iter().flat_map(|group| &group.voters)
    }

    /// Whether one of its groups has a voter with this identity.
    pub fn includes(&self, voter: &Voter) -> bool {
        self.voters().any(|other| other.identity == voter.identity)
    }
}
