//! The first step of an election: the promises that a candidate has collected, and the rules that
//! decide when it has enough.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::range_map::RangeMap;
use crate::{Assignment, Group, IdSpace, Interval, NodeInfo, Peer, Vote, Voter};

/// The maximum number of promises that a candidate collects in its search for the old group.
const SEARCH_LIMIT: usize = 64;
/// How many rounds in a row must show no sign of a partition before a candidate concludes that
/// there is no later group. After a partition heals, the two rings need a few rounds to merge.
const QUIET_ROUNDS: u32 = 5;

#[derive(Debug)]
pub(super) struct Promises {
    interval: Interval,
    candidate: Voter,
    /// The incarnation and the state of each node that has promised.
    promised: BTreeMap<Peer, (u64, NodeInfo)>,
    /// The newest assignments that they know.
    assignments: RangeMap<Assignment>,
    /// The voters of these assignments.
    old_voters: BTreeSet<Voter>,
    /// Voters that are certainly dead, because another process has responded at their address.
    dead: BTreeSet<Voter>,
    /// The expiry time of the latest lease that any of them has confirmed.
    lease_end: Duration,
    /// The requests of this maintenance round.
    requested: BTreeSet<(Peer, Vec<Voter>)>,
    /// Whether the operator accepts that the keys are lost if no node knows their group.
    pub(super) accepts_loss: bool,
    /// For each node that has promised, whether it suspects any node, which may mean a partition.
    suspects_any_node: BTreeMap<Peer, bool>,
    /// The number of maintenance rounds since the election began.
    rounds: u32,
    /// The number of consecutive rounds in which the search has reached all nodes.
    quiet_rounds: u32,
}

impl Promises {
    pub(super) fn new(id_space: IdSpace, interval: Interval, candidate: Voter) -> Self {
        Self {
            interval,
            candidate,
            promised: BTreeMap::new(),
            assignments: RangeMap::new(id_space),
            old_voters: BTreeSet::new(),
            dead: BTreeSet::new(),
            lease_end: Duration::ZERO,
            requested: BTreeSet::new(),
            accepts_loss: false,
            suspects_any_node: BTreeMap::new(),
            rounds: 0,
            quiet_rounds: 0,
        }
    }

    /// Adds a promise. The `earlier` voters ran at the same address before it was requested.
    pub(super) fn add(&mut self, from: &Peer, vote: Vote, earlier: &[Voter], now: Duration) {
        let voter = Voter { peer: from.clone(), incarnation: vote.incarnation };
        self.dead.extend(earlier.iter().filter(|other| **other != voter).cloned());
        for (part, assignment) in &vote.assignments {
            self.assignments.update(*part, |known| known.merge(assignment));
        }
        self.old_voters = self.old_groups().flat_map(|group| &group.voters).cloned().collect();
        self.lease_end = self.lease_end.max(now.saturating_add(vote.lease));
        self.suspects_any_node.insert(from.clone(), vote.suspects_any_node);
        if self.promised.insert(from.clone(), (vote.incarnation, vote.info)).is_none() {
            // The node may lead to others that the search has not seen.
            self.quiet_rounds = 0;
        }
    }

    fn old_groups(&self) -> impl Iterator<Item = &Group> {
        self.assignments
            .parts(self.interval)
            .into_iter()
            .flat_map(|(_, assignment)| &assignment.groups)
    }

    pub(super) fn incarnation(&self, peer: &Peer) -> Option<u64> {
        self.promised.get(peer).map(|(incarnation, _)| *incarnation)
    }

    fn has_promised(&self, voter: &Voter) -> bool {
        self.incarnation(&voter.peer) == Some(voter.incarnation)
    }

    fn is_dead(&self, voter: &Voter) -> bool {
        let is_replaced = voter.peer.address == self.candidate.peer.address;
        self.dead.contains(voter) || (is_replaced && *voter != self.candidate)
    }

    /// Whether no node has reported a group for some id.
    fn has_gap(&self) -> bool {
        self.assignments
            .parts(self.interval)
            .iter()
            .any(|(_, assignment)| assignment.groups.is_empty())
    }

    /// Whether the election has waited for a whole maintenance round.
    fn is_slow(&self) -> bool {
        1 < self.rounds
    }

    /// Whether the search for a later group has gone around the ring (or reached its limit), and
    /// nothing suggests that there are more nodes behind a partition.
    ///
    /// A candidate that has just started has never heard of those nodes, so the suspicions of the
    /// old group's survivors count as well as its own.
    fn has_reached_all(&self) -> bool {
        let me = &self.candidate.peer;
        let successor = |peer: &&Peer| self.promised.get(*peer)?.1.successors.first();
        let mut path = std::iter::successors(successor(&me), successor).take(SEARCH_LIMIT);
        let is_complete = SEARCH_LIMIT <= self.promised.len() || path.any(|peer| peer == me);
        let suspects_any_node = |peer: &Peer| self.suspects_any_node.get(peer) == Some(&true);
        is_complete && !self.sources().iter().chain([me]).any(suspects_any_node)
    }

    /// Returns the new group if the candidate may take over the interval.
    pub(super) fn elect(
        &self,
        replicas: &[Peer],
        copies: usize,
        forgotten: &BTreeSet<Voter>,
        now: Duration,
    ) -> Option<Group> {
        let voter = |peer: &Peer| {
            let (incarnation, _) = self.promised.get(peer).filter(|(_, info)| info.member)?;
            Some(Voter { peer: peer.clone(), incarnation: *incarnation })
        };
        let peers = std::iter::once(&self.candidate.peer).chain(replicas);
        let group = Group { voters: peers.map(voter).collect::<Option<_>>()?, copies };
        let agrees = |old: &Group| {
            self.has_quorum(old, forgotten)
                && self.may_shrink(old, &group, forgotten)
                && self.has_lease_ended(old, now)
        };
        // An election that has just begun may still find the group.
        let may_skip_gap = self.accepts_loss && self.is_slow();
        ((may_skip_gap || !self.has_gap()) && self.old_groups().all(agrees)).then_some(group)
    }

    /// Whether the voters that have promised have every acknowledged write of a group.
    ///
    /// A quorum has them, because it overlaps the quorum of each write. Fewer voters are enough if
    /// all others are known to be dead, and are fewer than r: one copy of each write has survived.
    /// Without this rule, a ring of three nodes would never recover from a crash.
    fn has_quorum(&self, old: &Group, forgotten: &BTreeSet<Voter>) -> bool {
        let (promised, others): (Vec<_>, Vec<_>) =
            old.voters.iter().partition(|voter| self.has_promised(voter));
        if old.quorum() <= promised.len() {
            return true;
        }
        // After r crashes, waiting won't bring the lost copies back. But the dead voters may have
        // elected a later group, and two groups must never serve the same interval. The candidate
        // therefore continues on its own only after it has asked all nodes about that group.
        let is_latest = others.len() < old.copies || QUIET_ROUNDS <= self.quiet_rounds;
        let has_survivor = !promised.is_empty() && is_latest;
        (has_survivor || others.iter().any(|voter| forgotten.contains(*voter)))
            && others.iter().all(|voter| self.is_dead(voter) || forgotten.contains(*voter))
    }

    /// The parts of the interval in which an acknowledged write may have been only on voters that
    /// have not promised.
    pub(super) fn damaged_parts(&self) -> Vec<Interval> {
        let missing =
            |old: &Group| old.voters.iter().filter(|voter| !self.has_promised(voter)).count();
        let is_damaged = |Assignment { groups, .. }: &Assignment| {
            groups.is_empty() || groups.iter().any(|old| old.quorum() <= missing(old))
        };
        let parts = self.assignments.parts(self.interval).into_iter();
        parts.filter(|(_, assignment)| is_damaged(assignment)).map(|(part, _)| part).collect()
    }

    /// A group gets fewer than r voters only because voters leave. Otherwise a node that has lost
    /// its neighbors would acknowledge writes with too few copies.
    fn may_shrink(&self, old: &Group, new: &Group, forgotten: &BTreeSet<Voter>) -> bool {
        let stays = |voter: &&Voter| {
            let is_leaving = self.promised.get(&voter.peer).is_some_and(|(_, info)| info.leaving);
            !is_leaving && !forgotten.contains(*voter)
        };
        old.voters.iter().filter(stays).count().min(new.copies) <= new.voters.len()
    }

    /// A lease also ends early if its holder, the first voter of the group, promises or is dead.
    fn has_lease_ended(&self, old: &Group, now: Duration) -> bool {
        self.lease_end <= now
            || old
                .voters
                .first()
                .is_some_and(|voter| self.has_promised(voter) || self.is_dead(voter))
    }

    /// Starts a maintenance round, given whether the candidate now suspects any node.
    pub(super) fn start_round(&mut self, suspects_any_node: bool) {
        self.suspects_any_node.insert(self.candidate.peer.clone(), suspects_any_node);
        self.requested.clear();
        self.rounds = self.rounds.saturating_add(1);
        self.quiet_rounds =
            if self.has_reached_all() { self.quiet_rounds.saturating_add(1) } else { 0 };
    }

    /// The nodes to ask now, each with the voters that ran at its address and have not promised.
    pub(super) fn next_requests(&mut self, replicas: &[Peer]) -> Vec<(Peer, Vec<Voter>)> {
        let unknown = self.missing().filter(|voter| !self.is_dead(voter));
        let unknown: Vec<_> = unknown.cloned().collect();
        let mut peers: BTreeSet<_> =
            unknown.iter().map(|voter| &voter.peer).chain(replicas).collect();
        // The state of a voter is requested again, because it may begin to leave.
        if self.is_slow() {
            peers.extend(self.promised.keys());
        }
        // After many joins, the nodes that know the group are further along the ring.
        if (self.has_gap() || self.is_slow()) && self.promised.len() < SEARCH_LIMIT {
            peers.extend(self.promised.values().filter_map(|(_, info)| info.successors.first()));
        }
        let mut requests = Vec::new();
        for peer in peers.into_iter().filter(|peer| peer.id != self.candidate.peer.id) {
            let earlier = unknown.iter().filter(|voter| voter.peer.address == peer.address);
            let request = (peer.clone(), earlier.cloned().collect::<Vec<_>>());
            let is_done = self.promised.get(peer).is_some_and(|(_, info)| info.member);
            let is_due = !is_done || !request.1.is_empty() || self.is_slow();
            let is_repeated =
                request.1.is_empty() && self.requested.iter().any(|(to, _)| to == peer);
            if is_due && !is_repeated && self.requested.insert(request.clone()) {
                requests.push(request);
            }
        }
        requests
    }

    /// The voters of the old groups that have not promised.
    pub(super) fn missing(&self) -> impl Iterator<Item = &Voter> {
        self.old_voters.iter().filter(|voter| !self.has_promised(voter))
    }

    /// The voters of the old groups that have promised. They have every acknowledged write.
    pub(super) fn sources(&self) -> BTreeSet<Peer> {
        let promised = self.old_voters.iter().filter(|voter| self.has_promised(voter));
        promised.map(|voter| voter.peer.clone()).collect()
    }

    /// The voters of the old groups, and all other nodes that have promised.
    pub(super) fn all_nodes(&self) -> BTreeSet<Peer> {
        self.old_voters
            .iter()
            .map(|voter| &voter.peer)
            .chain(self.promised.keys())
            .cloned()
            .collect()
    }

    /// The parts of the interval whose groups don't include this peer. It may have missed removals
    /// there whose tombstones have since expired.
    pub(super) fn outdated_parts(&self, peer: &Peer) -> Vec<Interval> {
        let is_peer = |voter: &Voter| voter.peer == *peer && self.has_promised(voter);
        let parts = self.assignments.parts(self.interval).into_iter();
        parts
            .filter(|(_, assignment)| !assignment.voters().any(is_peer))
            .map(|(part, _)| part)
            .collect()
    }

    /// The old groups of each part of the interval, followed by the new one.
    pub(super) fn joint_assignments(&self, term: u64, new: &Group) -> Vec<(Interval, Assignment)> {
        let joint = |(part, old): (Interval, &Assignment)| {
            let old = old.groups.iter().filter(|group| *group != new);
            let groups = old.chain([new]).cloned().collect();
            (part, Assignment { term, is_committed: false, groups })
        };
        self.assignments.parts(self.interval).into_iter().map(joint).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Id;

    const ALL_IDS: Interval = Interval { after: Id(1), to: Id(1) };

    fn peer(id: u64) -> Peer {
        Peer { id: Id(id), address: format!("node-{id}:7000").into() }
    }

    /// Adds a promise that reports the group n1, n2 and n3, of which only n3 has not restarted.
    fn promise(promises: &mut Promises, from: u64, successor: u64) {
        let voters = [1, 2, 3].map(|id| Voter { peer: peer(id), incarnation: 0 });
        let groups = vec![Group { voters: voters.to_vec(), copies: 2 }];
        let vote = Vote {
            is_granted: true,
            incarnation: u64::from(from != 3),
            highest_term: 1,
            assignments: vec![(ALL_IDS, Assignment { term: 1, is_committed: true, groups })],
            lease: Duration::ZERO,
            fingerprint: None,
            suspects_any_node: false,
            info: NodeInfo {
                member: true,
                leaving: false,
                predecessor: None,
                successors: vec![peer(successor)],
                has_space: true,
            },
        };
        let earlier = Voter { peer: peer(from), incarnation: 0 };
        promises.add(&peer(from), vote, &[earlier], Duration::ZERO);
    }

    fn is_elected_after(promises: &mut Promises, rounds: u32) -> bool {
        (0..rounds).for_each(|_| promises.start_round(false));
        promises.elect(&[peer(2), peer(3)], 2, &BTreeSet::new(), Duration::ZERO).is_some()
    }

    #[test]
    fn lone_survivor_is_enough_only_after_a_search_of_the_whole_ring() {
        let candidate = Voter { peer: peer(1), incarnation: 1 };
        let promises = &mut Promises::new(IdSpace::new(3), ALL_IDS, candidate);
        (1..=3).for_each(|id| promise(promises, id, id + 1));
        assert!(!is_elected_after(promises, 100), "n4 may know a later group");
        promise(promises, 4, 1);
        assert!(!is_elected_after(promises, 2), "two rings may still be merging");
        assert!(is_elected_after(promises, QUIET_ROUNDS));
        promises.start_round(true);
        assert!(!is_elected_after(promises, 0), "the candidate suspects a node");
        assert!(is_elected_after(promises, QUIET_ROUNDS));
        promise(promises, 5, 6);
        assert!(!is_elected_after(promises, 0), "n5 has appeared, and leads to n6");
    }
}
