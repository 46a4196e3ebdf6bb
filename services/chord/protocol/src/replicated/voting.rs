//! The voter's side of an election, which corresponds to a Paxos acceptor. See `election` for the
//! steps.
//!
//! For every id, a node remembers the last proposal that it promised, the newest assignment that it
//! knows, and the expiry time of the last lease that it confirmed. The node accepts items only
//! under the promised proposal, so making a promise stops the previous owner's writes.

use std::time::Duration;

use rand::seq::IteratorRandom as _;

use super::ReplicatedStore;
use super::range_map::RangeMap;
use crate::ring::RingHandle;
use crate::{Assignment, Id, IdSpace, Interval, NodeInfo, Proposal, Step, Timestamp, Vote};

/// The maximum number of intervals whose owners a node looks up at the same time.
const INQUIRIES_LIMIT: usize = 4;
/// A placeholder candidate for a promise that no election can use. Earlier terms stay rejected.
const NO_CANDIDATE: u64 = 0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Promise {
    proposal: Proposal,
    /// A repeated [`Step::Discard`] must not delete the items that have arrived since the first.
    has_discarded: bool,
}

#[derive(Debug)]
pub(super) struct Votes {
    promises: RangeMap<Promise>,
    pub(super) assignments: RangeMap<Assignment>,
    lease_ends: RangeMap<Duration>,
    /// The highest term that this node has seen, for any id.
    pub(super) highest_term: u64,
}

impl Votes {
    pub(super) fn new(id_space: IdSpace) -> Self {
        Self {
            promises: RangeMap::new(id_space),
            assignments: RangeMap::new(id_space),
            lease_ends: RangeMap::new(id_space),
            highest_term: 0,
        }
    }

    pub(super) fn has_promised(&self, interval: Interval, proposal: Proposal) -> bool {
        self.promises.parts(interval).iter().all(|(_, promise)| promise.proposal == proposal)
    }

    pub(super) fn promised(&self, id: Id) -> Proposal {
        self.promises.get(id).proposal
    }

    /// Whether an election in which this node has voted may still be in progress.
    pub(super) fn has_open_promise(&self) -> bool {
        self.promises.all().into_iter().any(|(part, promise)| {
            self.assignments.parts(part).iter().any(|(_, old)| old.term < promise.proposal.term)
        })
    }

    /// The assignments of an interval, without the parts for which this node knows none.
    pub(super) fn known(&self, interval: Interval) -> Vec<(Interval, Assignment)> {
        let parts = self.assignments.parts(interval).into_iter();
        parts
            .filter(|(_, assignment)| assignment.term != 0)
            .map(|(part, assignment)| (part, assignment.clone()))
            .collect()
    }
}

impl ReplicatedStore {
    /// Executes one step of an election, unless this node has promised a higher proposal.
    pub(super) fn vote(
        &mut self,
        interval: Interval,
        proposal: Proposal,
        step: Step,
        ring: &RingHandle,
    ) -> Vote {
        let is_prepare = step == Step::Prepare;
        let is_commit = matches!(step, Step::Commit { .. });
        self.votes.highest_term = self.votes.highest_term.max(proposal.term);
        let may_promise = |(_, old): &(Interval, &Promise)| old.proposal.term < proposal.term;
        if is_prepare && self.votes.promises.parts(interval).iter().all(may_promise) {
            let promise = Promise { proposal, has_discarded: false };
            self.votes.promises.update(interval, |old| *old = promise);
        }
        let is_granted = self.votes.has_promised(interval, proposal);
        match step {
            Step::Discard(parts) if is_granted => self.discard(interval, &parts),
            Step::Accept(assignments) if is_granted => {
                for (part, assignment) in assignments {
                    self.votes.assignments.update(part, |known| known.merge(&assignment));
                }
            }
            Step::Commit { group, lease, replicated } => {
                let groups = vec![group];
                self.learn(
                    interval,
                    &Assignment { term: proposal.term, is_committed: true, groups },
                );
                if is_granted {
                    let end = ring.now().saturating_add(lease);
                    self.votes.lease_ends.update(interval, |old| *old = end.max(*old));
                    let before = Timestamp { term: proposal.term, counter: replicated };
                    self.store.expire(ring.now(), interval, before);
                }
            }
            Step::Prepare | Step::Discard(_) | Step::Accept(_) => (),
        }
        let lease_end = self.votes.lease_ends.parts(interval).into_iter().map(|(_, end)| *end);
        Vote {
            is_granted,
            incarnation: self.voter.incarnation,
            highest_term: self.votes.highest_term,
            assignments: if is_prepare { self.votes.known(interval) } else { Vec::new() },
            lease: lease_end.max().unwrap_or_default().saturating_sub(ring.now()),
            fingerprint: is_commit.then(|| self.store.fingerprint(interval)),
            suspects_any_node: ring.suspects_any_node(),
            info: NodeInfo {
                has_space: self.store.bytes() < self.config.bytes_limit,
                ..ring.node_info()
            },
        }
    }

    fn discard(&mut self, interval: Interval, parts: &[Interval]) {
        if !self.votes.promises.get(interval.to).has_discarded {
            self.votes.promises.update(interval, |promise| promise.has_discarded = true);
            parts.iter().for_each(|part| self.store.clear(*part));
        }
    }

    /// Records a committed assignment. A node that is not in its group deletes the items.
    pub(super) fn learn(&mut self, interval: Interval, assignment: &Assignment) {
        if !assignment.is_committed {
            return;
        }
        let term = assignment.term;
        self.votes.highest_term = self.votes.highest_term.max(term);
        self.votes.assignments.update(interval, |known| known.merge(assignment));
        self.votes.promises.update(interval, |promise| {
            if promise.proposal.term < term {
                promise.proposal = Proposal { term, candidate: NO_CANDIDATE };
            }
        });
        if assignment.includes(&self.voter) {
            return;
        }
        for (part, known) in self.votes.assignments.parts(interval) {
            if known.term == term && self.store.has_items(part) {
                self.store.clear(part);
                // A later election may have copied these items here, so it must begin again.
                self.votes
                    .promises
                    .update(part, |promise| promise.proposal.candidate = NO_CANDIDATE);
            }
        }
    }

    /// Asks for the current group of each interval whose lease this node is no longer confirming.
    /// The node may have missed the election that removed it from the group, in which case it can
    /// delete the items.
    pub(super) fn release_intervals(&mut self, ring: &mut RingHandle) {
        let Some(successor) = ring.successors().first().cloned() else { return };
        let mut doubtful = Vec::new();
        for (part, assignment) in self.votes.assignments.all() {
            for (part, end) in self.votes.lease_ends.parts(part) {
                let is_idle = ring.is_leaving() || *end + self.config.lease() < ring.now();
                if is_idle && (assignment.includes(&self.voter) || self.store.has_items(part)) {
                    doubtful.push(part);
                }
            }
        }
        let count = INQUIRIES_LIMIT.saturating_sub(self.inquiries.len());
        for part in doubtful.into_iter().choose_multiple(ring.random(), count) {
            self.inquiries.insert(ring.find_through(&successor, part.to), part);
        }
    }
}
