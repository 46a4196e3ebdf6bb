//! The first step of an election: the promises that a candidate has collected, and the rules that
//! decide when it has enough.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_protocol::{Assignment, Group, IdSpace, Interval, NodeInfo, Peer, Vote, Voter};

use super::range_map::RangeMap;

/// The maximum number of promises that a candidate collects in its search for the old group.
const SEARCH_LIMIT: usize = 64;

#[derive(Debug)]
pub(super) struct Promises {
    interval: Interval,
    candidate: Voter,
    /// The identity and the state of each node that has promised.
    promised: BTreeMap<Peer, (u64, NodeInfo)>,
    /// The newest assignments that they know.
    assignments: RangeMap<Assignment>,
    /// The voters of these assignments.
    old_voters: BTreeSet<Voter>,
    /// The expiry time of the latest lease that any of them has confirmed.
    lease_end: Duration,
    /// The requests of this maintenance round.
    requested: BTreeSet<Peer>,
    /// Whether the operator accepts that the keys are lost if no node knows their group.
    pub(super) accepts_loss: bool,
    /// The number of maintenance rounds since the election began.
    rounds: u32,
}

impl Promises {
    pub(super) fn new(id_space: IdSpace, interval: Interval, candidate: Voter) -> Self {
        Self {
            interval,
            candidate,
            promised: BTreeMap::new(),
            assignments: RangeMap::new(id_space),
            old_voters: BTreeSet::new(),
            lease_end: Duration::ZERO,
            requested: BTreeSet::new(),
            accepts_loss: false,
            rounds: 0,
        }
    }

    pub(super) fn add(&mut self, from: &Peer, vote: Vote, now: Duration) {
        for (part, assignment) in &vote.assignments {
            self.assignments.update(*part, |known| known.merge(assignment));
        }
        self.old_voters = self.old_groups().flat_map(|group| &group.voters).cloned().collect();
        // A voter confirms no earlier lease after its promise, so only its first report counts.
        // It assumes a new lease at each restart, so a crash loop could stall the election.
        if self.identity(from) != Some(vote.identity) {
            self.lease_end = self.lease_end.max(now.saturating_add(vote.lease));
        }
        self.promised.insert(from.clone(), (vote.identity, vote.info));
    }

    pub(super) fn remove(&mut self, from: &Peer) {
        self.promised.remove(from);
    }

    pub(super) fn old_groups(&self) -> impl Iterator<Item = &Group> {
        self.assignments
            .parts(self.interval)
            .into_iter()
            .flat_map(|(_, assignment)| &assignment.groups)
    }

    pub(super) fn identity(&self, peer: &Peer) -> Option<u64> {
        self.promised.get(peer).map(|(identity, _)| *identity)
    }

    /// Where a voter is now, and its state, if it has promised.
    fn promise_of(&self, voter: &Voter) -> Option<(&Peer, &NodeInfo)> {
        let found = self.promised.iter().find(|(_, (identity, _))| *identity == voter.identity);
        found.map(|(peer, (_, info))| (peer, info))
    }

    fn has_promised(&self, voter: &Voter) -> bool {
        self.promise_of(voter).is_some()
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

    /// Whether the nodes that respond quickly have turned out to be too few.
    pub(super) fn is_stuck(&self, forgotten: &BTreeSet<Voter>) -> bool {
        let lacks_votes = self.old_groups().any(|old| !self.has_majority(old, forgotten));
        self.is_slow() && (self.has_gap() || lacks_votes)
    }

    /// Whether an old voter that is alive may not have promised yet.
    pub(super) fn expects_more(&self) -> bool {
        !self.is_slow() && self.missing().next().is_some()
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
            let (identity, _) = self.promised.get(peer).filter(|(_, info)| info.accepts_keys())?;
            Some(Voter { peer: peer.clone(), identity: *identity })
        };
        let peers = std::iter::once(&self.candidate.peer).chain(replicas);
        let group = Group { voters: peers.map(voter).collect::<Option<_>>()?, copies };
        let agrees = |old: &Group| {
            self.has_majority(old, forgotten)
                && self.may_shrink(old, &group, forgotten)
                && self.has_lease_ended(old, now)
        };
        // An election that has just begun may still find the group.
        let may_skip_gap = self.accepts_loss && self.is_slow();
        ((may_skip_gap || !self.has_gap()) && self.old_groups().all(agrees)).then_some(group)
    }

    /// Whether enough of a group's voters have promised. A majority has every acknowledged write,
    /// and knows of any later group. Fewer voters may lack both, and no amount of waiting can show
    /// that they don't, so only an operator can accept that risk.
    fn has_majority(&self, old: &Group, forgotten: &BTreeSet<Voter>) -> bool {
        let (promised, others): (Vec<_>, Vec<_>) =
            old.voters.iter().partition(|voter| self.has_promised(voter));
        old.majority() <= promised.len() || others.iter().all(|voter| forgotten.contains(*voter))
    }

    /// The parts of the interval that may lose acknowledged writes, because a quorum or a majority
    /// of a group has not promised. A majority may have elected another group that stored a write.
    pub(super) fn damaged_parts(&self) -> Vec<Interval> {
        let missing =
            |old: &Group| old.voters.iter().filter(|voter| !self.has_promised(voter)).count();
        let is_damaged = |Assignment { groups, .. }: &Assignment| {
            groups.is_empty()
                || groups.iter().any(|old| old.majority().min(old.quorum()) <= missing(old))
        };
        let parts = self.assignments.parts(self.interval).into_iter();
        parts.filter(|(_, assignment)| is_damaged(assignment)).map(|(part, _)| part).collect()
    }

    /// A group gets fewer than r voters only because voters leave. Otherwise a node that has lost
    /// its neighbors would acknowledge writes with too few copies.
    fn may_shrink(&self, old: &Group, new: &Group, forgotten: &BTreeSet<Voter>) -> bool {
        let stays = |voter: &&Voter| {
            let is_leaving = self.promise_of(voter).is_some_and(|(_, info)| info.leaving);
            !is_leaving && !forgotten.contains(*voter)
        };
        old.voters.iter().filter(stays).count().min(old.copies).min(new.copies) <= new.voters.len()
    }

    /// A lease also ends early if its holder, the first voter of the group, has promised.
    fn has_lease_ended(&self, old: &Group, now: Duration) -> bool {
        self.lease_end <= now || old.voters.first().is_some_and(|voter| self.has_promised(voter))
    }

    pub(super) fn start_round(&mut self) {
        self.requested.clear();
        self.rounds = self.rounds.saturating_add(1);
    }

    /// The nodes to ask now.
    pub(super) fn next_requests(&mut self, replicas: &[Peer]) -> Vec<Peer> {
        let missing = self.missing().map(|voter| &voter.peer);
        let mut peers: Vec<_> = missing.chain(replicas).collect();
        // The state of a voter is requested again, because it may begin to leave.
        if self.is_slow() {
            peers.extend(self.promised.keys());
        }
        // After many joins, the nodes that know the group are further along the ring. So are voters
        // that have restarted with other ids.
        if (self.has_gap() || self.is_slow()) && self.promised.len() < SEARCH_LIMIT {
            peers.extend(self.promised.values().filter_map(|(_, info)| info.successors.first()));
        }
        // If an id has two addresses, the one from the old group is out of date.
        let peers: BTreeMap<_, _> = peers.into_iter().map(|peer| (peer.id, peer)).collect();
        let is_due = |peer: &&Peer| {
            let is_done = self.promised.get(peer).is_some_and(|(_, info)| info.accepts_keys());
            peer.id != self.candidate.peer.id && (!is_done || self.is_slow())
        };
        let mut requests: Vec<_> = peers.into_values().filter(is_due).cloned().collect();
        requests.retain(|peer| self.requested.insert(peer.clone()));
        requests
    }

    /// The voters of the old groups that have not promised.
    pub(super) fn missing(&self) -> impl Iterator<Item = &Voter> {
        self.old_voters.iter().filter(|voter| !self.has_promised(voter))
    }

    /// The voters of the old groups that have promised. They have every acknowledged write.
    pub(super) fn sources(&self) -> BTreeSet<Peer> {
        let promised = self.old_voters.iter().filter_map(|voter| self.promise_of(voter));
        promised.map(|(peer, _)| peer.clone()).collect()
    }

    /// The nodes that have promised, and are old voters in every part of the interval.
    pub(super) fn holders(&self) -> impl Iterator<Item = Voter> {
        let holders = self.promised.iter().filter(|(peer, _)| self.outdated_parts(peer).is_empty());
        holders.map(|(peer, (identity, _))| Voter { peer: peer.clone(), identity: *identity })
    }

    /// The voters of the old groups, and all other nodes that have promised.
    pub(super) fn all_nodes(&self) -> BTreeSet<Peer> {
        self.missing().map(|voter| &voter.peer).chain(self.promised.keys()).cloned().collect()
    }

    /// The parts of the interval whose groups don't include this peer. It may have missed removals
    /// there whose tombstones have since expired.
    pub(super) fn outdated_parts(&self, peer: &Peer) -> Vec<Interval> {
        let is_peer = |voter: &Voter| self.identity(peer) == Some(voter.identity);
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
