//! Checks the properties of a simulated ring: one that must always hold, and those of a stable
//! ring.

use std::collections::BTreeMap;

use chord_protocol::{Chord, Id, IdSpace, Interval, Invariants, Key, Member, Voter};
use protocol::Protocol as _;

pub(crate) struct RingChecker<'a> {
    group_size: usize,
    members: BTreeMap<Id, &'a Chord>,
    invariants: Invariants<'a>,
}

impl<'a> RingChecker<'a> {
    pub(crate) fn new(
        id_space: IdSpace,
        replicas: usize,
        nodes: impl Iterator<Item = &'a Chord>,
    ) -> Self {
        let members = nodes.filter(|node| node.is_member()).map(|node| (node.me().id, node));
        let members: BTreeMap<Id, &Chord> = members.collect();
        let group_size = 2 * replicas - 1;
        let replicas = 2 * replicas - 2;
        let member = |chord: &&'a Chord| {
            let node = chord.me();
            let predecessor = chord.predecessor();
            let own = Interval::new(predecessor.unwrap_or(node).id, node.id);
            let successors = chord.successors();
            let ready = chord.ready() == Some(own);
            Member { node, predecessor, successors, replicas, ready }
        };
        let invariants = Invariants::new(id_space, members.values().map(member));
        Self { group_size, members, invariants }
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_one_ring(&self) -> Result<(), String> {
        to_result(&self.invariants.one_ring())
    }

    pub(crate) fn has_successors(&self) -> Result<(), String> {
        to_result(&self.invariants.successors())
    }

    /// Every member knows its neighbours, and serves its interval with a full group of members.
    pub(crate) fn is_linked(&self) -> Result<(), String> {
        self.has_successors()?;
        to_result(&self.invariants.owners())?;
        let views: BTreeMap<_, _> = self.members.iter().map(|(id, it)| (*id, it.view())).collect();
        let runs = |voter: &&Voter| {
            views.get(&voter.peer.id).is_some_and(|view| view.incarnation == voter.incarnation)
        };
        let size = self.group_size.min(self.len());
        match views.values().find(|view| view.group.iter().filter(runs).count() != size) {
            Some(view) => Err(format!("{:?} has the group {:?}", view.node, view.group)),
            None => Ok(()),
        }
    }

    pub(crate) fn is_ideal(&self) -> Result<(), String> {
        self.is_linked()?;
        let finger = |id, index| self.members[&id].finger(index).map(|peer| peer.id);
        to_result(&self.invariants.fingers(finger))
    }

    /// Whether exactly the responsible node and its successors store the key, with the same value.
    pub(crate) fn is_replicated(&self, id: Id, key: &Key) -> Result<(), String> {
        let clockwise = self.members.range(id..).chain(self.members.range(..id));
        let value = clockwise.clone().find_map(|(_, node)| node.value(id, key));
        let violation = clockwise.enumerate().find(|(at, (_, node))| {
            let expected = value.filter(|_| *at < self.group_size);
            node.value(id, key) != expected
        });
        let Some((at, (node, chord))) = violation else { return Ok(()) };
        let stores = if chord.value(id, key).is_some() { "stores" } else { "does not store" };
        Err(format!("n{node}, {at} after the id {id} of {}, {stores} it", key.escape_ascii()))
    }
}

fn to_result(violations: &[String]) -> Result<(), String> {
    if violations.is_empty() { Ok(()) } else { Err(violations.join("; ")) }
}
