//! The properties of a ring: one that must always hold, and those of a stable ring.

use std::collections::BTreeMap;

use chord_protocol::{Audit, Chord, Circle, Id, Interval, Key, Member};

pub(crate) struct Ring<'a> {
    replicas: usize,
    members: BTreeMap<Id, &'a Chord>,
    audit: Audit<'a>,
}

impl<'a> Ring<'a> {
    pub(crate) fn of(
        circle: Circle,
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
        let audit = Audit::new(circle, members.values().map(member));
        Self { replicas, members, audit }
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_one(&self) -> Result<(), String> {
        holds(&self.audit.one_ring())
    }

    /// Every member knows its neighbours and answers for its interval.
    pub(crate) fn is_linked(&self) -> Result<(), String> {
        holds(&self.audit.successors())?;
        holds(&self.audit.owners())
    }

    pub(crate) fn is_ideal(&self) -> Result<(), String> {
        self.is_linked()?;
        let finger = |id, index| self.members[&id].finger(index).map(|peer| peer.id);
        holds(&self.audit.fingers(finger))
    }

    /// Whether exactly the responsible node and its successors store the key, with the same value.
    /// A node without room may lack a replica.
    pub(crate) fn is_replicated(&self, id: Id, key: &Key) -> Result<(), String> {
        let from = self.members.range(id..).chain(self.members.range(..id));
        let value = from.clone().find_map(|(_, node)| node.value(id, key));
        let full = |at: usize, node: &Chord| {
            let view = protocol::Protocol::view(node);
            at > 0 && node.value(id, key).is_none() && 2 * view.bytes_limit <= view.bytes
        };
        let wrong = from.enumerate().find(|(at, (_, node))| {
            let expected = value.filter(|_| *at <= self.replicas);
            node.value(id, key) != expected && !full(*at, node)
        });
        let Some((at, (node, chord))) = wrong else { return Ok(()) };
        let keeps = if chord.value(id, key).is_some() { "keeps" } else { "does not keep" };
        Err(format!("n{node}, {at} after the place {id} of {}, {keeps} it", key.escape_ascii()))
    }
}

fn holds(wrong: &[String]) -> Result<(), String> {
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("; ")) }
}
