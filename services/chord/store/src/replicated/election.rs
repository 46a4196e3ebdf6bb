//! How a node becomes responsible for its interval.
//!
//! Stabilization only suggests who is responsible: during a partition, both sides have a node for
//! every id. Whenever a node's interval or successors change, the node must therefore win an
//! election among the nodes that currently hold the keys. It then serves the interval for one term.
//!
//! 1. **Prepare.** A majority of the old group promises to reject earlier terms, and the candidate
//!    waits for the previous owner's lease to expire. The candidate asks for a promise only after
//!    the voter has responded to a pre-vote. This keeps a node that can't receive messages from
//!    ending anyone's term.
//! 2. **Discard.** Nodes outside the old group delete their items, which may be out of date.
//! 3. **Fetch.** The candidate fetches these voters' items, which include every acknowledged write.
//! 4. **Copy.** The candidate copies these items to the new group, or to a quorum of it if they are
//!    many (`preloading.rs`).
//! 5. **Accept.** The voters record both groups. Until step 6, any other candidate needs a
//!    majority of each group.
//! 6. **Commit.** The voters record only the new group. The elected node repeats this step in every
//!    round to renew its lease.
//!
//! This is dynamic voting (Jajodia and Mutchler, "Dynamic Voting Algorithms for Maintaining the
//! Consistency of a Replicated Database", 1990), in which a quorum of the last group chooses the
//! next group. Steps 1 and 5 come from Paxos, and the use of two groups resembles Raft's joint
//! consensus. Leases are from Gray and Cheriton (1989). Scatter (Glendenning et al., 2011) builds a
//! ring from such groups. No paper proves this combination, so `model/specification` checks it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_protocol::{
    Event, Group, Id, Interval, NodeInfo, Peer, PeerRequest, Proposal, RingHandle, Step, Vote,
    Voter,
};

use super::interim::next_group;
use super::promises::Promises;
use super::{Purpose, ReplicatedStore};
use crate::storage::Storage as _;

/// The maximum number of elections that a node starts in one round.
pub(super) const ELECTIONS_LIMIT: u32 = 6;
/// A node uses only this fraction of its lease, because the voters' clocks may run faster.
const LEASE_SHARE: f64 = 0.9;
/// The maximum number of damaged intervals that a node remembers for its view.
const DAMAGED_LIMIT: usize = 16;

/// A candidate's current step. Fetch and copy use anti-entropy, and the others send a [`Step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the module's documentation describes each step")]
pub enum Stage {
    Prepare,
    Discard,
    Fetch,
    Copy,
    Accept,
    Commit,
}

/// One of this node's elections, and the period in which it serves afterward.
#[derive(Debug)]
pub(super) struct Term {
    pub(super) proposal: Proposal,
    pub(super) interval: Interval,
    pub(super) stage: Stage,
    /// The replicas that the ring has suggested.
    suggested: Vec<Peer>,
    /// The other nodes in the new group: the suggested ones, unless it is an interim group.
    pub(super) replicas: Vec<Peer>,
    /// The new group; without voters during the first stage.
    pub(super) group: Group,
    pub(super) promises: Promises,
    /// The nodes that have not completed the stage.
    waiting: BTreeSet<Peer>,
    /// For each replica, when the last commit that it has confirmed was sent.
    confirmed: BTreeMap<Id, Duration>,
    /// Zero until a quorum has confirmed the first commit.
    lease_end: Duration,
    /// For each replica, the counter below which it has all writes of the term.
    pub(super) replicated: BTreeMap<Id, u64>,
}

/// An election request that is waiting for its vote.
#[derive(Clone, Debug)]
pub(super) struct PendingVote {
    pub(super) proposal: Proposal,
    stage: Stage,
}

impl ReplicatedStore {
    /// The term, while this node may serve its interval.
    pub(super) fn leased_term(&self, ring: &RingHandle) -> Option<&Term> {
        self.term.as_ref().filter(|term| ring.now() < term.lease_end && ring.is_member())
    }

    /// Starts an election if the neighbors have changed, or the last term has ended.
    pub(super) fn maintain_term(&mut self, ring: &mut RingHandle) {
        // Until its successor accepts this node, both would compete for the interval.
        let may_start = ring.is_member() && ring.is_accepted() && 0 < self.elections_left;
        let Some(interval) = ring.own_interval().filter(|_| may_start) else { return };
        let is_current = |term: &Term| {
            let is_suggested = term.suggested.iter().eq(self.wanted_replicas(ring));
            let is_interim =
                term.replicas != term.suggested || term.group.copies < self.config.replicas;
            let has_done_its_job = is_interim && self.leased_term(ring).is_some();
            term.interval == interval
                && (is_suggested && !has_done_its_job || self.is_catching_up(ring))
        };
        if self.term.as_ref().is_some_and(is_current) {
            return;
        }
        let replicas: Vec<_> = self.wanted_replicas(ring).cloned().collect();
        self.end_term(ring);
        self.elections_left -= 1;
        let term = self.votes.highest_term.saturating_add(1);
        let proposal = Proposal { term, candidate: self.voter.identity };
        let mut promises = Promises::new(self.id_space, interval, self.voter.clone());
        let vote = self.vote(interval, proposal, Step::Prepare, ring);
        promises.add(&self.config.me, vote, ring.now());
        self.term = Some(Term {
            proposal,
            interval,
            stage: Stage::Prepare,
            suggested: replicas.clone(),
            replicas,
            group: Group { voters: Vec::new(), copies: self.config.replicas },
            promises,
            waiting: BTreeSet::new(),
            confirmed: BTreeMap::new(),
            lease_end: Duration::ZERO,
            replicated: BTreeMap::new(),
        });
        self.prepare(ring);
    }

    /// Ends the term if this node has voted for a later one. It then gives the other candidate
    /// until the next round to finish.
    pub(super) fn end_superseded_term(&mut self, ring: &mut RingHandle) {
        let is_superseded = |term: &Term| !self.votes.has_promised(term.interval, term.proposal);
        if self.term.as_ref().is_some_and(is_superseded) {
            self.elections_left = 0;
            self.end_term(ring);
        }
    }

    pub(super) fn end_term(&mut self, ring: &mut RingHandle) {
        self.term = None;
        self.repairs.clear();
        self.abort_writes(ring);
    }

    /// Repeats the requests of the current stage, in every round.
    pub(super) fn repeat_stage(&mut self, ring: &mut RingHandle) {
        self.elections_left = ELECTIONS_LIMIT;
        let Some(term) = &mut self.term else { return };
        match term.stage {
            Stage::Prepare => {
                term.promises.start_round();
                self.prepare(ring);
            }
            Stage::Commit => {
                for peer in term.replicas.clone() {
                    self.send_stage(&peer, ring);
                }
                self.send_stage(&self.config.me.clone(), ring);
            }
            Stage::Discard | Stage::Fetch | Stage::Copy | Stage::Accept => {
                for peer in term.waiting.clone() {
                    self.send_stage(&peer, ring);
                }
            }
        }
    }

    /// Requests the promises that are missing, or continues if there are enough.
    fn prepare(&mut self, ring: &mut RingHandle) {
        let Some(term) = &mut self.term else { return };
        let proposal = term.proposal;
        let copies = self.config.replicas;
        let elected = term.promises.elect(&term.replicas, copies, &self.forgotten, ring.now());
        if let Some(group) = elected.and_then(|group| next_group(group, &term.promises, ring)) {
            term.replicas = group.voters[1..].iter().map(|voter| voter.peer.clone()).collect();
            term.group = group;
            for part in term.promises.damaged_parts() {
                self.damaged.retain(|earlier| !part.covers(*earlier, self.id_space));
                self.damaged.insert(0, part);
                self.damaged.truncate(DAMAGED_LIMIT);
                ring.emit(Event::KeysMayBeLost(part));
            }
            return self.enter_stage(Stage::Discard, ring);
        }
        for peer in term.promises.next_requests(&term.replicas) {
            let pending = PendingVote { proposal, stage: Stage::Prepare };
            self.call(&peer, PeerRequest::GetInfo, Purpose::PreVote(pending), ring);
        }
    }

    /// A voter has responded to the pre-vote.
    pub(super) fn request_promise(
        &mut self,
        voter: &Peer,
        info: &NodeInfo,
        pending: &PendingVote,
        ring: &mut RingHandle,
    ) {
        let Some(term) = self.term.as_ref().filter(|term| pending.is_for(term)) else { return };
        // Every later step would wait for the disk of a voter that has promised.
        let is_slow = info.has_slow_disk && !info.accepts_keys() && !info.leaving;
        if is_slow && !term.promises.is_stuck(&self.forgotten) {
            return;
        }
        let interval = term.interval;
        let proposal = term.proposal;
        let request = PeerRequest::Vote { interval, proposal, step: Step::Prepare };
        self.call(voter, request, Purpose::Vote(pending.clone()), ring);
    }

    fn enter_stage(&mut self, stage: Stage, ring: &mut RingHandle) {
        let Some(term) = &mut self.term else { return };
        let promises = &term.promises;
        let replicas = term.replicas.iter().cloned();
        let mut peers: BTreeSet<Peer> = match stage {
            Stage::Discard => {
                let all = promises.sources().into_iter().chain(replicas);
                all.filter(|peer| !promises.outdated_parts(peer).is_empty()).collect()
            }
            Stage::Fetch => promises.sources(),
            Stage::Prepare | Stage::Copy | Stage::Commit => replicas.collect(),
            Stage::Accept => promises.sources().into_iter().chain(replicas).collect(),
        };
        peers.remove(&self.config.me);
        term.stage = stage;
        term.waiting.clone_from(&peers);
        if stage == Stage::Copy {
            // A source may lack what the candidate has fetched from a later one.
            term.replicated.clear();
        } else if stage == Stage::Commit {
            self.remember_neighbors(ring);
        }
        self.send_stage(&self.config.me.clone(), ring);
        for peer in &peers {
            self.send_stage(peer, ring);
        }
        self.leave_stage_if_done(ring);
    }

    fn leave_stage_if_done(&mut self, ring: &mut RingHandle) {
        let is_done = |term: &&Term| term.waiting.is_empty() || self.has_copied_enough(ring);
        let Some(term) = self.term.as_ref().filter(is_done) else { return };
        match term.stage {
            Stage::Discard => self.enter_stage(Stage::Fetch, ring),
            Stage::Fetch => self.enter_stage(Stage::Copy, ring),
            Stage::Copy => self.enter_stage(Stage::Accept, ring),
            Stage::Accept => self.enter_stage(Stage::Commit, ring),
            Stage::Prepare | Stage::Commit => (),
        }
    }

    /// Sends the request of the current stage to one node.
    fn send_stage(&mut self, peer: &Peer, ring: &mut RingHandle) {
        let Some(term) = &self.term else { return };
        let interval = term.interval;
        let proposal = term.proposal;
        let stage = term.stage;
        let step = match stage {
            Stage::Prepare => Step::Prepare,
            Stage::Discard => Step::Discard(term.promises.outdated_parts(peer)),
            Stage::Fetch | Stage::Copy if *peer == self.config.me => return,
            // The sources have nearly the same items, and would all send them at once.
            Stage::Fetch if term.waiting.first() != Some(peer) => return,
            Stage::Fetch | Stage::Copy => return self.compare(peer, ring),
            Stage::Accept => {
                Step::Accept(term.promises.joint_assignments(proposal.term, &term.group))
            }
            Stage::Commit => {
                let counter = |peer: &Peer| term.replicated.get(&peer.id).copied();
                let replicated = term.replicas.iter().map(counter).min();
                let replicated = replicated.unwrap_or(Some(self.counter));
                Step::Commit { group: term.group.clone(), lease: self.config.lease(), replicated }
            }
        };
        if *peer != self.config.me {
            let purpose = Purpose::Vote(PendingVote { proposal, stage });
            return self.call(peer, PeerRequest::Vote { interval, proposal, step }, purpose, ring);
        }
        self.vote(interval, proposal, step, ring);
        if stage == Stage::Commit {
            self.extend_lease(ring);
        }
    }

    pub(super) fn on_vote(
        &mut self,
        from: &Peer,
        pending: &PendingVote,
        sent_at: Duration,
        vote: Vote,
        ring: &mut RingHandle,
    ) {
        self.votes.highest_term = self.votes.highest_term.max(vote.highest_term);
        self.note_space(from.id, vote.info.has_space, ring);
        let Some(term) = self.term.as_mut().filter(|term| pending.is_for(term)) else { return };
        let is_same_voter = term.promises.identity(from) == Some(vote.identity);
        match term.stage {
            // Former voters get the commit only so that they delete their items.
            Stage::Commit if !term.replicas.contains(from) => (),
            // If nodes that are stopped one by one handed their keys to the last, that node's disk
            // would hold the only copy of everything. So this candidate treats the voter as down.
            Stage::Prepare if vote.is_stopping && term.replicas.is_empty() => {
                term.promises.remove(from);
            }
            Stage::Prepare if vote.is_granted => {
                term.promises.add(from, vote, ring.now());
                self.prepare(ring);
            }
            // The voter has promised a later term, or has lost its disk.
            _ if !vote.is_granted || !is_same_voter => self.end_term(ring),
            Stage::Commit => {
                let confirmed = term.confirmed.entry(from.id).or_default();
                *confirmed = sent_at.max(*confirmed);
                if vote.fingerprint == Some(self.store.fingerprint(term.interval)) {
                    term.replicated.insert(from.id, self.counter);
                } else {
                    self.compare(from, ring);
                }
                self.extend_lease(ring);
            }
            Stage::Prepare | Stage::Discard | Stage::Fetch | Stage::Copy | Stage::Accept => {
                self.on_step_done(from, ring);
            }
        }
    }

    pub(super) fn on_step_done(&mut self, peer: &Peer, ring: &mut RingHandle) {
        let Some(term) = &mut self.term else { return };
        if !term.waiting.remove(peer) {
            return;
        }
        match term.waiting.first().cloned() {
            Some(next) if term.stage == Stage::Fetch => self.send_stage(&next, ring),
            Some(_) | None => self.leave_stage_if_done(ring),
        }
    }

    /// Handles an election request that timed out. Stabilization replaces a dead successor, but it
    /// takes a new election to drop any other voter.
    pub(super) fn on_voter_timeout(
        &mut self,
        peer: &Peer,
        proposal: Proposal,
        ring: &mut RingHandle,
    ) {
        let is_needed = |term: &Term| {
            term.proposal == proposal && term.stage != Stage::Commit && term.waiting.contains(peer)
        };
        if self.term.as_ref().is_some_and(|term| is_needed(term) && !term.suggested.contains(peer))
        {
            self.end_term(ring);
        }
    }

    /// Measures the lease from when the last commit confirmed by a quorum was sent. Every later
    /// quorum includes one of these voters, so the next candidate will wait for the lease to
    /// expire.
    fn extend_lease(&mut self, ring: &mut RingHandle) {
        let Some(term) = &mut self.term else { return };
        let mut times: Vec<_> = term.confirmed.values().copied().chain([ring.now()]).collect();
        times.sort_unstable();
        let Some(since) = times.iter().nth_back(term.group.quorum() - 1) else { return };
        let end = *since + self.config.lease().mul_f64(LEASE_SHARE);
        if end <= ring.now() {
            return;
        }
        let is_first_lease = term.lease_end.is_zero();
        term.lease_end = end;
        self.preloading.lease_end = end;
        if is_first_lease {
            self.forgotten.clear();
            let group = term.group.voters.iter().map(|voter| voter.peer.clone()).collect();
            let interval = term.interval;
            let term = term.proposal.term;
            ring.emit(Event::Elected { interval, term, group });
            self.release_former_voters(ring);
        }
    }

    /// Sends the commit to the voters outside the new group, which may then delete their items and
    /// leave. Until a quorum of the new group has the commit, another election may still need them.
    fn release_former_voters(&mut self, ring: &mut RingHandle) {
        let Some(term) = &self.term else { return };
        let mut peers = term.promises.all_nodes();
        peers.retain(|peer| *peer != self.config.me && !term.replicas.contains(peer));
        for peer in &peers {
            self.send_stage(peer, ring);
        }
    }

    /// The voters without which the election cannot continue.
    pub(super) fn awaited_voters(&self) -> Vec<Voter> {
        let term = self.term.as_ref().filter(|term| term.stage == Stage::Prepare);
        let missing = term.into_iter().flat_map(|term| term.promises.missing());
        missing.filter(|voter| !self.forgotten.contains(*voter)).cloned().collect()
    }

    /// The operator declares that these nodes have stopped for good. This node's own id stands for
    /// a group that no reachable node knows, because nobody can name that group's voters.
    pub(super) fn give_up_voters(&mut self, ids: &[Id], ring: &mut RingHandle) {
        let Some(term) = self.term.as_mut().filter(|term| term.stage == Stage::Prepare) else {
            return;
        };
        let voters = term.promises.missing().filter(|voter| ids.contains(&voter.peer.id));
        self.forgotten.extend(voters.cloned());
        // Forgetting another node says nothing about an unknown group, which may only be stopped.
        term.promises.accepts_loss |= ids.contains(&self.config.me.id);
        self.prepare(ring);
    }
}

impl PendingVote {
    /// Whether the election is still at the stage of this request.
    fn is_for(&self, term: &Term) -> bool {
        term.proposal == self.proposal && term.stage == self.stage
    }
}
