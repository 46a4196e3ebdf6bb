//! The voter's side of an election, which corresponds to a Paxos acceptor. See `election` for the
//! steps.
//!
//! | state for each id | on disk | why |
//! |---|---|---|
//! | the promised proposal | yes | it shuts out the previous owner, and other candidates |
//! | the newest assignment | yes | it leads the next candidate to the group that has the keys |
//! | the end of the last lease | its length | the next owner must wait for it |

use std::time::Duration;

use chord_protocol::{
    Assignment, Id, IdSpace, Interval, NodeInfo, Peer, Proposal, RingHandle, Step, Timestamp, Vote,
};
use rand::seq::IteratorRandom as _;
use serde::{Deserialize, Serialize};

use super::ReplicatedStore;
use super::range_map::RangeMap;

/// The maximum number of intervals whose owners a node looks up at the same time.
const INQUIRIES_LIMIT: usize = 4;
/// A placeholder candidate for a promise that no election can use. Earlier terms stay rejected.
const NO_CANDIDATE: u64 = 0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Promise {
    proposal: Proposal,
    /// A repeated [`Step::Discard`] must not delete the items that have arrived since the first.
    has_discarded: bool,
}

/// The votes that a node keeps on its disk.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StoredVotes {
    promises: Vec<(Id, Promise)>,
    assignments: Vec<(Id, Assignment)>,
    longest_lease: Duration,
}

impl StoredVotes {
    /// The latest assignment of an id that the node knows.
    pub fn assignment(&self, id: Id) -> Option<&Assignment> {
        let range = self.assignments.iter().rfind(|(first, _)| *first <= id);
        range.map(|(_, assignment)| assignment)
    }

    /// The term that the node has promised for an id, or 0.
    pub fn promised_term(&self, id: Id) -> u64 {
        let range = self.promises.iter().rfind(|(first, _)| *first <= id);
        range.map_or(0, |(_, promise)| promise.proposal.term)
    }

    /// The ids at which the promise or the assignment changes, in no particular order.
    pub fn boundaries(&self) -> impl Iterator<Item = Id> {
        let promises = self.promises.iter().map(|(first, _)| *first);
        promises.chain(self.assignments.iter().map(|(first, _)| *first))
    }

    /// The voters of the assignments that include the voter with this identity.
    pub(crate) fn fellow_voters(&self, identity: u64) -> Vec<Peer> {
        let assignments = self.assignments.iter().map(|(_, assignment)| assignment);
        let own = assignments
            .filter(|assignment| assignment.voters().any(|voter| voter.identity == identity));
        own.flat_map(Assignment::voters).map(|voter| voter.peer.clone()).collect()
    }
}

#[derive(Debug)]
pub(super) struct Votes {
    promises: RangeMap<Promise>,
    pub(super) assignments: RangeMap<Assignment>,
    lease_ends: RangeMap<Duration>,
    /// The ids whose owner has reported, since this node started, that its group has all items.
    pub(super) is_complete: RangeMap<bool>,
    longest_lease: Duration,
    /// The highest term that this node has seen, for any id.
    pub(super) highest_term: u64,
}

impl Votes {
    pub(super) fn new(id_space: IdSpace, stored: StoredVotes) -> Self {
        // A candidate promises its own term first, so it never uses a term twice.
        let promised = stored.promises.iter().map(|(_, promise)| promise.proposal.term);
        let assigned = stored.assignments.iter().map(|(_, assignment)| assignment.term);
        Self {
            highest_term: promised.chain(assigned).max().unwrap_or_default(),
            promises: RangeMap::from_starts(id_space, stored.promises),
            assignments: RangeMap::from_starts(id_space, stored.assignments),
            lease_ends: RangeMap::new(id_space),
            is_complete: RangeMap::new(id_space),
            longest_lease: stored.longest_lease,
        }
    }

    pub(super) fn stored(&self) -> StoredVotes {
        StoredVotes {
            promises: self.promises.to_starts(),
            assignments: self.assignments.to_starts(),
            longest_lease: self.longest_lease,
        }
    }

    /// Whether a promise or an assignment has changed since the last call.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.promises.has_changed)
            | std::mem::take(&mut self.assignments.has_changed)
    }

    /// Storing each renewal would cost a sync per round. Instead, a restarted node assumes that it
    /// confirmed a lease for every id just now. Otherwise it could help to elect a new owner while
    /// the old one still answers finds.
    pub(super) fn assume_leases(&mut self, now: Duration) {
        let end = now.saturating_add(self.longest_lease);
        self.lease_ends.update(Interval::new(Id(0), Id(0)), |old| *old = end);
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
        // Promise each term to one candidate only, and never go back to an earlier term. Any two
        // majorities share a voter, so no two candidates can win the same id in the same term.
        let may_promise = |(_, old): &(Interval, &Promise)| old.proposal.term < proposal.term;
        if is_prepare && self.votes.promises.parts(interval).iter().all(may_promise) {
            let promise = Promise { proposal, has_discarded: false };
            self.votes.promises.update(interval, |old| *old = promise);
        }
        // Every later step needs that promise, and so does every write. Once a majority has
        // promised, the previous owner finds no quorum, so the items that the candidate fetches
        // include every write that will ever be acknowledged in an earlier term.
        let is_granted = self.votes.has_promised(interval, proposal);
        match step {
            // A node outside the old group may have missed a removal whose tombstone has expired.
            // If it kept its copy, the key would come back.
            Step::Discard(parts) if is_granted => self.discard(interval, &parts),
            // The candidate may crash halfway through its commit. The next one then can't tell
            // which group has the latest writes, so it must learn about both, and ask both.
            Step::Accept(assignments) if is_granted => {
                for (part, assignment) in assignments {
                    self.votes.assignments.update(part, |known| known.merge(&assignment));
                }
            }
            // A commit is a fact, so record it even after promising a later term. But confirm no
            // lease then: the later candidate waits only for the lease that the promise reported.
            Step::Commit { group, lease, replicated } => {
                let groups = vec![group];
                self.learn(
                    interval,
                    &Assignment { term: proposal.term, is_committed: true, groups },
                );
                if is_granted {
                    self.confirm_lease(interval, lease, ring.now());
                    self.votes.is_complete.update(interval, |it| *it = replicated.is_some());
                }
                // A tombstone may go only when the whole group has it, or the replica that missed
                // it would bring the key back.
                if let Some(counter) = replicated.filter(|_| is_granted) {
                    let before = Timestamp { term: proposal.term, counter };
                    self.store.expire(ring.now(), interval, before);
                }
            }
            Step::Prepare | Step::Discard(_) | Step::Accept(_) => (),
        }
        let lease_end = self.votes.lease_ends.parts(interval).into_iter().map(|(_, end)| *end);
        Vote {
            is_granted,
            identity: self.voter.identity,
            highest_term: self.votes.highest_term,
            // The group that the candidate knows may have been replaced. A majority of that group
            // has accepted its successor, so at least one promise says so.
            assignments: if is_prepare { self.votes.known(interval) } else { Vec::new() },
            lease: lease_end.max().unwrap_or_default().saturating_sub(ring.now()),
            fingerprint: is_commit.then(|| self.store.fingerprint(interval)),
            is_stopping: self.is_stopping,
            info: NodeInfo {
                has_space: self.store.bytes() < self.config.bytes_limit,
                ..ring.node_info()
            },
        }
    }

    fn confirm_lease(&mut self, interval: Interval, lease: Duration, now: Duration) {
        let end = now.saturating_add(lease);
        self.votes.lease_ends.update(interval, |old| *old = end.max(*old));
        self.journal.is_state_due |= self.votes.longest_lease < lease;
        self.votes.longest_lease = self.votes.longest_lease.max(lease);
    }

    fn discard(&mut self, interval: Interval, parts: &[Interval]) {
        if !self.votes.promises.get(interval.to).has_discarded {
            self.votes.promises.update(interval, |promise| promise.has_discarded = true);
            parts.iter().for_each(|part| self.clear(*part));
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
        if assignment.includes(&self.voter) {
            return;
        }
        for (part, known) in self.votes.known(interval) {
            if known.term == term && self.store.has_items(part) {
                self.clear(part);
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
