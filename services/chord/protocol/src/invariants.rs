//! Checks whether a ring's members agree with each other.
//!
//! The simulator, `ensemble chord check` and the console all use these functions, each of which
//! returns one sentence per violation. [`Invariants::one_ring`] must hold at all times, and the
//! other invariants must hold once the ring is stable.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use crate::{Id, IdSpace, Peer};

const IDS_LIMIT: usize = 16;

/// A member and its neighbors.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    /// The member.
    pub node: &'a Peer,
    /// The node before it.
    pub predecessor: Option<&'a Peer>,
    /// The nodes after it, in order.
    pub successors: &'a [Peer],
    /// The length of a full successor list.
    pub replicas: usize,
    /// Whether it serves its interval.
    pub ready: bool,
}

/// All members of a ring, by id.
#[derive(Debug)]
pub struct Invariants<'a> {
    id_space: IdSpace,
    members: BTreeMap<Id, Member<'a>>,
    duplicates: Vec<Id>,
}

impl<'a> Invariants<'a> {
    /// Collects the members.
    pub fn new(id_space: IdSpace, all: impl IntoIterator<Item = Member<'a>>) -> Self {
        let mut members = BTreeMap::new();
        let mut duplicates = Vec::new();
        for member in all {
            if members.insert(member.node.id, member).is_some() {
                duplicates.push(member.node.id);
            }
        }
        Self { id_space, members, duplicates }
    }

    /// Zave's invariant: there is exactly one ring (AtLeastOneRing, AtMostOneRing), it is in order
    /// (OrderedRing), and every member that is not on it leads to it (ConnectedAppendages).
    pub fn one_ring(&self) -> Vec<String> {
        let duplicates = self.duplicates.iter().map(|id| format!("two nodes have the id {id}"));
        let mut violations: Vec<String> = duplicates.collect();
        let mut next = BTreeMap::new();
        for (id, member) in &self.members {
            match self.best_successor(member) {
                Some(best) => drop(next.insert(*id, best)),
                None => violations.push(format!("{id} has no live successor")),
            }
        }
        let rings = rings(&next);
        if rings.len() > 1 {
            violations.push(format!("there are {} rings", rings.len()));
            violations
                .extend(rings.iter().map(|ring| format!("one ring is {}", joined(ring, " → "))));
        }
        for ring in rings {
            let wraps = self.wraps(&ring);
            if wraps != 1 {
                violations.push(format!("{} wraps around {wraps} times", joined(&ring, " → ")));
            }
        }
        violations
    }

    /// The first successor that is a member. A node whose list isn't full knows all the other
    /// nodes, so if they are all dead, it is its own successor.
    fn best_successor(&self, member: &Member) -> Option<Id> {
        let is_alive =
            |peer: &&Peer| self.members.get(&peer.id).is_some_and(|member| member.node == *peer);
        let best = member.successors.iter().find(is_alive).map(|peer| peer.id);
        best.or((member.successors.len() < member.replicas).then_some(member.node.id))
    }

    /// How many times a ring wraps around the circle.
    fn wraps(&self, ring: &[Id]) -> u128 {
        let steps = |(from, to)| match self.id_space.distance(from, to) {
            0 => 1 << self.id_space.bits(),
            steps => u128::from(steps),
        };
        let next = ring.iter().copied().cycle().skip(1);
        ring.iter().copied().zip(next).map(steps).sum::<u128>() >> self.id_space.bits()
    }

    /// Every member has the right successor list.
    pub fn successors(&self) -> Vec<String> {
        let check = |(id, member): (&Id, &Member)| {
            let expected: Vec<Id> = self.after(*id).take(member.replicas).collect();
            let known: Vec<Id> = member.successors.iter().map(|peer| peer.id).collect();
            let known_ids = joined(&known, ", ");
            let expected_ids = joined(&expected, ", ");
            (known != expected)
                .then(|| format!("{id} has the successors [{known_ids}], not [{expected_ids}]"))
        };
        self.members.iter().filter_map(check).collect()
    }

    /// Exactly one member serves each id.
    pub fn owners(&self) -> Vec<String> {
        let check = |(id, member): (&Id, &Member)| {
            let expected = self.before(*id);
            let known = member.predecessor.map_or(*id, |peer| peer.id);
            if known != expected {
                return Some(format!("{id} has the predecessor {known}, not {expected}"));
            }
            (!member.ready).then(|| format!("{id} does not serve its keys"))
        };
        self.members.iter().filter_map(check).collect()
    }

    /// Every finger is the first member at or after its start. `finger` returns the finger of a
    /// member by its id and the index from 0.
    pub fn fingers(&self, finger: impl Fn(Id, u32) -> Option<Id>) -> Vec<String> {
        let check = |id: &Id| {
            (0..self.id_space.bits()).find_map(|index| {
                let start = self.id_space.finger_start(*id, index);
                let (expected, _) = self.members.range(start..).chain(&self.members).next()?;
                // A finger that points to the member itself may be missing.
                let known = finger(*id, index).unwrap_or(*id);
                let number = index + 1;
                (known != *expected)
                    .then(|| format!("finger {number} of {id} is {known}, not {expected}"))
            })
        };
        self.members.keys().filter_map(check).collect()
    }

    /// Every member that has seen a count knows the number of members.
    pub fn member_counts(&self, member_count: impl IntoIterator<Item = (Id, u64)>) -> Vec<String> {
        let expected = self.members.len() as u64;
        let violations =
            member_count.into_iter().filter(|(_, count)| *count != 0 && *count != expected);
        violations
            .map(|(id, count)| format!("{id} counted {count} members of {expected}"))
            .collect()
    }

    fn after(&self, id: Id) -> impl Iterator<Item = Id> {
        let after = self.members.range((Bound::Excluded(id), Bound::Unbounded));
        after.chain(self.members.range(..id)).map(|(id, _)| *id)
    }

    /// The member before `id`, or `id` itself if it is the only member.
    fn before(&self, id: Id) -> Id {
        let before = self.members.range(..id).next_back();
        before.or_else(|| self.members.last_key_value()).map_or(id, |(id, _)| *id)
    }
}

/// The rings that the successors form, the longest first.
fn rings(next: &BTreeMap<Id, Id>) -> Vec<Vec<Id>> {
    let mut rings = Vec::new();
    // The first walk that reached each member.
    let mut walks = BTreeMap::new();
    for start in next.keys() {
        let mut path = Vec::new();
        let mut at = *start;
        while let Some(after) = next.get(&at) {
            if let Some(walk) = walks.insert(at, start) {
                if walk == start {
                    let cycle_start = path.iter().position(|id| *id == at).unwrap_or_default();
                    rings.push(path.split_off(cycle_start));
                }
                break;
            }
            path.push(at);
            at = *after;
        }
    }
    rings.sort_by_key(|ring| Reverse(ring.len()));
    rings
}

fn joined(ids: &[Id], separator: &str) -> String {
    let mut words: Vec<String> = ids.iter().take(IDS_LIMIT).map(Id::to_string).collect();
    if ids.len() > IDS_LIMIT {
        words.push(format!("… ({} more)", ids.len() - IDS_LIMIT));
    }
    words.join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The violations in a ring with these members and successors.
    fn one_ring(links: &[(u64, &[u64])]) -> Vec<String> {
        let peer = |id: u64| Peer { id: Id(id), address: "".into() };
        let nodes: Vec<(Peer, Vec<Peer>)> = links
            .iter()
            .map(|(id, next)| (peer(*id), next.iter().copied().map(peer).collect()))
            .collect();
        let members = nodes.iter().map(|(node, successors)| {
            let predecessor = None;
            let replicas = 2;
            let ready = true;
            Member { node, predecessor, successors, replicas, ready }
        });
        Invariants::new(IdSpace::new(5), members).one_ring()
    }

    #[test]
    fn appendages_are_allowed() {
        assert_eq!(one_ring(&[(7, &[])]), [""; 0]);
        assert_eq!(one_ring(&[(7, &[24])]), [""; 0], "the only other one is dead");
        // 16 has just joined, and 2 does not know it yet.
        assert_eq!(one_ring(&[(2, &[24]), (16, &[24]), (24, &[2])]), [""; 0]);
    }

    #[test]
    fn separate_and_disordered_rings_are_violations() {
        let violations = one_ring(&[(2, &[24]), (16, &[25]), (24, &[2]), (25, &[16])]);
        assert_eq!(violations, ["there are 2 rings", "one ring is 2 → 24", "one ring is 16 → 25"]);
        let violations = one_ring(&[(2, &[24]), (24, &[16]), (16, &[25]), (25, &[2])]);
        assert_eq!(violations, ["2 → 24 → 16 → 25 wraps around 2 times"]);
        let violations = one_ring(&[(2, &[25, 26]), (16, &[24]), (24, &[16])]);
        assert_eq!(violations, ["2 has no live successor"]);
        assert_eq!(one_ring(&[(2, &[]), (2, &[])]), ["two nodes have the id 2"]);
    }
}
