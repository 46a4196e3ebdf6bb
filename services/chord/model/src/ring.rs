//! Properties of the ring as a whole: Zave's invariant, and what must be true once the ring is
//! stable. The pointer rules live in the protocol crate, because `ensemble chord check` uses them
//! too.

use std::collections::BTreeMap;

use chord_protocol::{Id, IdSpace, Interval, Invariants, Key, Member, Voter};
use chord_store::Chord;
use protocol::Protocol as _;
use simulator::{Invariant, Violation, require};

use crate::labels::describe_key;

pub(crate) const ONE_RING: Invariant = Invariant::new(
    "One Ring",
    "There is one ordered ring, and every member is on it or leads to it (Zave). A partition \
     splits the ring, so this is checked at every step only with check_ring=1.",
);
pub(crate) const RECOVERY: Invariant = Invariant::new(
    "Recovery",
    "Once the faults stop, all neighbors and fingers become correct, and each key is stored on \
     exactly its group and can be found. A majority of each group must keep its disks.",
);

/// The members of a ring at one instant. Each check's error describes what is wrong.
#[derive(Debug)]
pub struct Members<'a> {
    members: BTreeMap<Id, &'a Chord>,
    invariants: Invariants<'a>,
}

impl<'a> Members<'a> {
    /// Collects the nodes that are members of the ring.
    pub fn new(id_space: IdSpace, nodes: impl Iterator<Item = &'a Chord>) -> Self {
        let members =
            nodes.filter(|node| node.ring().is_member()).map(|node| (node.ring().me().id, node));
        let members: BTreeMap<Id, &Chord> = members.collect();
        let member = |chord: &&'a Chord| {
            let node = chord.ring().me();
            let predecessor = chord.ring().predecessor();
            let own = Interval::new(predecessor.unwrap_or(node).id, node.id);
            let successors = chord.ring().successors();
            let ready = chord.ready() == Some(own);
            Member {
                node,
                predecessor,
                successors,
                replicas: chord.ring().config().successors(),
                ready,
            }
        };
        let invariants = Invariants::new(id_space, members.values().map(member));
        Self { members, invariants }
    }

    /// The number of members.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Checks Zave's invariant.
    pub fn check_one_ring(&self) -> Result<(), Violation> {
        require_none(ONE_RING, &self.invariants.one_ring())
    }

    /// Checks that every member has the right successors.
    pub fn check_successors(&self) -> Result<(), Violation> {
        require_none(RECOVERY, &self.invariants.successors())
    }

    /// Checks that every member knows its neighbors, and serves its interval with a full group.
    pub fn check_links(&self) -> Result<(), Violation> {
        self.check_successors()?;
        require_none(RECOVERY, &self.invariants.owners())?;
        let views: BTreeMap<_, _> =
            self.members.iter().map(|(id, chord)| (*id, chord.view())).collect();
        let runs = |voter: &&Voter| {
            views.get(&voter.peer.id).is_some_and(|view| view.identity == voter.identity)
        };
        for view in views.values() {
            let is_full =
                view.group.iter().filter(runs).count() == view.group_size.min(self.size());
            require!(is_full, RECOVERY, "{:?} has the group {:?}", view.node, view.group);
        }
        Ok(())
    }

    /// Checks that every finger is right.
    pub fn check_fingers(&self) -> Result<(), Violation> {
        let finger = |id, index| self.members[&id].ring().finger(index).map(|peer| peer.id);
        require_none(RECOVERY, &self.invariants.fingers(finger))
    }

    /// Checks that exactly the responsible node and its successors store a key, with one value.
    pub fn check_copies(&self, id: Id, key: &Key) -> Result<(), Violation> {
        let clockwise = self.members.range(id..).chain(self.members.range(..id));
        let value = clockwise.clone().find_map(|(_, node)| node.value(id, key));
        for (at, (node, chord)) in clockwise.enumerate() {
            let stored = chord.value(id, key);
            require!(
                stored == value.filter(|_| at < chord.ring().config().group_size()),
                RECOVERY,
                "n{node} has {} copy of key {}",
                if stored.is_some() { "a wrong" } else { "no" },
                describe_key(id, key)
            );
        }
        Ok(())
    }
}

fn require_none(invariant: Invariant, problems: &[String]) -> Result<(), Violation> {
    require!(problems.is_empty(), invariant, "{}", problems.join("; "));
    Ok(())
}
