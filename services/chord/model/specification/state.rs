//! The variables and the messages of the specification. `voting.rs` has its steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use chord_store::Stage;
use smallvec::{SmallVec, smallvec};

use crate::set::Set;

/// A voter's identity is its node's number, plus this for each disk that the node has lost. So a
/// node with a new disk is a new voter at the same address.
pub(crate) const NODES: usize = 8;

/// The checker copies each state many times, so short lists avoid the heap.
pub(crate) type List<T> = SmallVec<[T; 2]>;

/// A value or a tombstone. The greater item is the later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Item {
    pub(crate) term: u32,
    pub(crate) counter: u32,
    pub(crate) is_tombstone: bool,
}

/// The identities of the voters that store an id, and of the one among them that serves it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Group {
    pub(crate) owner: usize,
    pub(crate) voters: Set,
    pub(crate) copies: usize,
}

/// The groups of an id: one if the election is committed, and otherwise also the old ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Assignment {
    pub(crate) term: u32,
    pub(crate) is_committed: bool,
    pub(crate) groups: List<Group>,
}

impl Assignment {
    pub(crate) fn merge(&mut self, other: &Self) {
        if (self.term, self.is_committed) < (other.term, other.is_committed) {
            self.clone_from(other);
        }
    }

    pub(crate) fn voters(&self) -> Set {
        self.groups.iter().fold(Set::default(), |all, group| all | group.voters)
    }
}

/// A voter's bid to serve some ids, with these nodes as its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Election {
    pub(crate) term: u32,
    pub(crate) candidate: usize,
    pub(crate) ids: Set,
    pub(crate) group: Set,
    /// The copies of an acknowledged write: r, or fewer while a small group grows.
    pub(crate) copies: usize,
}

impl Election {
    pub(crate) fn node(self) -> usize {
        self.candidate % NODES
    }

    /// The number of nodes that must store a write, or confirm a lease.
    pub(crate) fn quorum(self) -> usize {
        self.copies.min(self.group.len())
    }

    pub(crate) fn is_quorum(self, nodes: Set) -> bool {
        self.quorum() <= (nodes & self.group).len()
    }
}

/// What a voter knows about one id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Slot {
    /// The highest term that it has promised, and the candidate that may use this promise.
    pub(crate) promise: (u32, Option<usize>),
    pub(crate) has_discarded: bool,
    pub(crate) assignment: Assignment,
    /// Whether it has confirmed a lease that may still be running.
    pub(crate) has_lease: bool,
    pub(crate) item: Option<Item>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Request {
    Prepare,
    /// For each id, the nodes that must delete their item.
    Discard(List<Set>),
    Fetch(usize),
    Store(usize, Item),
    Accept(List<Assignment>),
    Commit(Group),
    /// The commit for one id, as a former voter hears about it from another node.
    Release(usize, Group),
    ExpireTombstone(usize, Item),
}

/// A voter's response. One that rejects a request is the same as none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    Promise { identity: usize, assignments: List<Assignment>, has_lease: bool },
    Done { identity: usize, stage: Stage },
    Item(usize, Option<Item>),
}

/// The lists have an entry for each id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Candidate {
    pub(crate) election: Election,
    pub(crate) stage: Stage,
    /// The identities of the voters that have promised, and the newest assignments that they know.
    pub(crate) promised: Set,
    pub(crate) old: List<Assignment>,
    /// The nodes whose promises have mentioned a lease that has not expired yet.
    pub(crate) leases: Set,
    /// The nodes that have completed the stage. After the commit, they confirm the lease.
    pub(crate) done: Set,
    /// The nodes whose item the candidate has fetched, and those that have the candidate's item.
    pub(crate) fetched: List<Set>,
    pub(crate) stored: List<Set>,
    /// The ids whose last write has not been acknowledged.
    pub(crate) writing: Set,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) identity: usize,
    pub(crate) slots: List<Slot>,
    pub(crate) candidate: Option<Candidate>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) nodes: Vec<Node>,
    /// Every request that was ever sent. It may reach any node, any number of times, or none.
    pub(crate) network: Arc<BTreeSet<(Election, Request)>>,
    /// The voters whose disks are gone. The operator forgets no others.
    pub(crate) lost: Set,
    /// For each id, the latest item that a client has been told about.
    pub(crate) latest: List<Option<Item>>,
    /// The ids for which a node has reported that writes may have been lost.
    pub(crate) reported: Set,
}

impl State {
    /// The state in which a node has just created a ring, and is the group of all ids.
    pub(crate) fn new(nodes: usize, ids: usize, creator: usize, copies: usize) -> Self {
        let blank =
            |identity| Node { identity, slots: smallvec![Slot::default(); ids], candidate: None };
        let mut nodes: Vec<_> = (0..nodes).map(blank).collect();
        let groups = smallvec![Group { owner: creator, voters: Set::of([creator]), copies }];
        let assignment = Assignment { term: 1, is_committed: true, groups };
        nodes[creator].slots.fill(Slot { assignment, ..Slot::default() });
        Self { nodes, latest: smallvec![None; ids], ..Self::default() }
    }
}
