//! Checks the properties of a simulated ring: one that must always hold, and those of a stable
//! ring.

use std::collections::BTreeMap;

use chord_protocol::{Chord, Id, IdSpace, Interval, Invariants, Key, Member};

pub(crate) struct RingChecker<'a> {
    replicas: usize,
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
        let member = |chord: &&'a Chord| {
            let (node, predecessor) = (chord.me(), chord.predecessor());
            let own = Interval::new(predecessor.unwrap_or(node).id, node.id);
            let (successors, ready) = (chord.successors(), chord.ready() == Some(own));
            Member { node, predecessor, successors, replicas, ready }
        };
        let invariants = Invariants::new(id_space, members.values().map(member));
        Self { replicas, members, invariants }
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_one_ring(&self) -> Result<(), String> {
        to_result(&self.invariants.one_ring())
    }

    /// Every member knows its neighbours and serves its interval.
    pub(crate) fn is_linked(&self) -> Result<(), String> {
        to_result(&self.invariants.successors())?;
        to_result(&self.invariants.owners())
    }

    pub(crate) fn is_ideal(&self) -> Result<(), String> {
        self.is_linked()?;
        let finger = |id, index| self.members[&id].finger(index).map(|peer| peer.id);
        to_result(&self.invariants.fingers(finger))
    }

    /// Whether exactly the responsible node and its successors store the key, with the same value.
    /// A node without space may lack a replica.
    pub(crate) fn is_replicated(&self, id: Id, key: &Key) -> Result<(), String> {
        let clockwise = self.members.range(id..).chain(self.members.range(..id));
        let value = clockwise.clone().find_map(|(_, node)| node.value(id, key));
        let full = |at: usize, node: &Chord| {
            let view = protocol::Protocol::view(node);
            at > 0 && node.value(id, key).is_none() && 2 * view.bytes_limit <= view.bytes
        };
        let violation = clockwise.enumerate().find(|(at, (_, node))| {
            let expected = value.filter(|_| *at <= self.replicas);
            node.value(id, key) != expected && !full(*at, node)
        });
        let Some((at, (node, chord))) = violation else { return Ok(()) };
        let stores = if chord.value(id, key).is_some() { "stores" } else { "does not store" };
        Err(format!("n{node}, {at} after the id {id} of {}, {stores} it", key.escape_ascii()))
    }
}

fn to_result(violations: &[String]) -> Result<(), String> {
    if violations.is_empty() { Ok(()) } else { Err(violations.join("; ")) }
}
