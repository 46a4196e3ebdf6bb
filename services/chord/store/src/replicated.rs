//! The replicated store. Without it, a crash loses the node's keys, and during a partition each
//! side serves its own value for a key. The `replication` and `two-rings` lessons show both
//! failures.
//!
//! Each node's keys are stored on a group, which consists of the node and its successors (section
//! IV-E.3; Cates, "Robust and Efficient Data Management for a Distributed Hash Table", 2003). The
//! ring only suggests who is responsible. A node serves its interval only after the interval's
//! previous group has elected that node, and only while the current group keeps renewing the node's
//! lease.
//!
//! | file | what it contains |
//! |---|---|
//! | `replication` | operations at the responsible node: find, save, remove, replicate |
//! | `election` | how a node becomes responsible for its interval and keeps its lease |
//! | `promises` | the rules that decide when a candidate has enough votes |
//! | `voting` | the voter's side of an election |
//! | `journal` | what a node syncs to its disk before it votes or acknowledges |
//! | `anti_entropy` | finds and repairs differences between two nodes |
//! | `preloading` | copies many keys outside of elections, so that they stay available |
//! | `interim` | changes a group in steps if too many of its new nodes lack the keys |
//! | `range_map` | a map from every id to a value, stored as ranges |
//!
//! # Guarantees
//!
//! - Operations on a single key are linearizable, whichever nodes are partitioned, paused or
//!   restarted. A node that can't be sure of the answer responds with an error.
//! - An acknowledged save or remove is synced on r nodes. The only exceptions are a ring that has
//!   never had r ready nodes, and a ring that has shrunk because nodes left or the operator gave up
//!   on them.
//!
//! # Limits
//!
//! An interval is served only while r nodes in its group respond (or all nodes, in a smaller
//! group). Unless a majority of the group keeps its disks, the interval is unavailable until the
//! operator gives up on those nodes.
//!
//! An election must copy an interval's keys first unless its candidate and r − 1 other nodes have
//! all of them, as when several neighbors leave at once. Leases assume that clock rates differ by
//! less than 10%, and every node assumes that no disk returns to an earlier state. The store's size
//! limit blocks saves, but doesn't stop an election from copying keys. A message that is delayed
//! for longer than [`Config::tombstone_ttl`] can bring back a removed key. Listing keys is not
//! linearizable, because a listing also shows writes that are still in progress.

mod anti_entropy;
mod election;
mod interim;
mod journal;
mod preloading;
mod promises;
mod range_map;
mod replication;
mod voting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chord_protocol::{
    Assignment, Attempt, Caller, Config, Group, Id, IdSpace, Interval, Key, Operation, Peer,
    PeerRequest, PeerResponse, Proposal, RingHandle, Version, Voter,
};
use protocol::{Outbox, RequestId};

use self::anti_entropy::Repair;
pub use self::election::Stage;
use self::election::{ELECTIONS_LIMIT, PendingVote, Term};
use self::journal::{AfterSync, Journal};
use self::preloading::Preloading;
use self::replication::{RecentWrites, Write};
pub use self::voting::StoredVotes;
use self::voting::Votes;
use crate::storage::{Copies, Storage};
use crate::store::Store;
use crate::{Chord, StoredNode};

#[derive(Debug)]
pub(crate) struct ReplicatedStore {
    config: Config,
    id_space: IdSpace,
    voter: Voter,
    store: Store,
    journal: Journal,
    calls: BTreeMap<RequestId, Purpose>,

    /// Saves and removes that wait for their replicas.
    writes: BTreeMap<(Id, Key), Write>,
    recent_writes: RecentWrites,
    /// The number of saves and removes that this node has executed.
    counter: u64,
    repairs: BTreeMap<Id, Repair>,
    /// Successors that are full.
    full: BTreeSet<Id>,

    term: Option<Term>,
    /// How many more elections it may start in this round.
    elections_left: u32,
    /// Voters that the operator has given up on.
    forgotten: BTreeSet<Voter>,
    /// The intervals that it has taken over although acknowledged writes may have been lost.
    damaged: Vec<Interval>,
    preloading: Preloading,

    votes: Votes,
    /// Whether the node is leaving only because its process has to stop.
    is_stopping: bool,
    /// The intervals whose current owners the node is looking up, by lookup id.
    inquiries: BTreeMap<RequestId, Interval>,
}

/// Why a request was sent, and thus how its response is handled.
#[derive(Debug)]
enum Purpose {
    /// Checks whether this candidate and a voter can reach each other.
    PreVote(PendingVote),
    /// Belongs to an election of this node.
    Vote(PendingVote),
    /// Requests the group of an interval.
    Inquire,
    /// Replicates this write.
    Replicate((Id, Key), Version),
    /// Compares and repairs keys.
    Repair(Proposal),
    /// Asks the successor for this node's future keys.
    Preload,
}

impl ReplicatedStore {
    pub(crate) fn new(ring: &RingHandle, stored: StoredNode) -> Self {
        let id_space = ring.config().id_space();
        let mut journal = Journal::default();
        journal.bytes = stored.bytes;
        let (votes, store) = match stored.state {
            Some((membership, votes, store)) => {
                journal.membership = Some(membership);
                (votes, store)
            }
            None => (StoredVotes::default(), Store::new(id_space)),
        };
        Self {
            config: ring.config().clone(),
            id_space,
            voter: Voter { peer: ring.me().clone(), identity: ring.identity() },
            store,
            journal,
            calls: BTreeMap::new(),
            writes: BTreeMap::new(),
            recent_writes: RecentWrites::default(),
            counter: 0,
            repairs: BTreeMap::new(),
            full: BTreeSet::new(),
            term: None,
            elections_left: ELECTIONS_LIMIT,
            forgotten: BTreeSet::new(),
            damaged: Vec::new(),
            preloading: Preloading::default(),
            votes: Votes::new(id_space, votes),
            is_stopping: false,
            inquiries: BTreeMap::new(),
        }
    }

    fn call(&mut self, peer: &Peer, request: PeerRequest, purpose: Purpose, ring: &mut RingHandle) {
        let accepts: fn(&PeerResponse) -> bool = match purpose {
            Purpose::PreVote(_) => |response| matches!(response, PeerResponse::Info(_)),
            Purpose::Vote(_) => |response| matches!(response, PeerResponse::Voted(_)),
            Purpose::Inquire => |response| matches!(response, PeerResponse::Assignments(_)),
            Purpose::Preload => |response| matches!(response, PeerResponse::Preloaded(_)),
            Purpose::Replicate(..) | Purpose::Repair(_) => |response| {
                matches!(
                    response,
                    PeerResponse::Compared(_)
                        | PeerResponse::Reconciled { .. }
                        | PeerResponse::Replicated
                        | PeerResponse::WrongProposal
                )
            },
        };
        self.calls.insert(ring.call(peer, request, accepts), purpose);
    }
}

impl Storage for ReplicatedStore {
    fn items(&self) -> &Store {
        &self.store
    }

    fn votes(&self) -> StoredVotes {
        self.votes.stored()
    }

    fn served_interval(&self, ring: &RingHandle) -> Option<Interval> {
        let interval = self.leased_term(ring).map(|term| term.interval);
        interval.filter(|leased| Some(*leased) == ring.own_interval())
    }

    /// A node is the first voter of its own group, the second of its predecessor's, and so on. It
    /// has all its keys when a committed group has it at each of these positions, and has
    /// finished copying. A group that it knows only from its disk doesn't count, because that group
    /// may have been replaced.
    fn has_all_keys(&self, ring: &RingHandle) -> bool {
        let Some(term) = self.leased_term(ring) else { return false };
        let assignments = self.votes.assignments.all().into_iter();
        let current = assignments.filter(|(part, _)| *self.votes.is_complete.get(part.to));
        let committed = current.filter(|(_, assignment)| assignment.is_committed);
        let groups = committed.flat_map(|(_, assignment)| &assignment.groups);
        let position = |group: &Group| group.voters.iter().position(|voter| *voter == self.voter);
        let positions: BTreeSet<_> = groups.filter_map(position).collect();
        (0..term.group.voters.len()).all(|position| positions.contains(&position))
    }

    fn copies(&self, ring: &RingHandle) -> Copies {
        let term = self.leased_term(ring);
        let awaited: BTreeSet<_> =
            self.awaited_voters().into_iter().map(|voter| voter.peer).collect();
        Copies {
            term: term.map_or(0, |term| term.proposal.term),
            group: term.map(|term| term.group.voters.clone()).unwrap_or_default(),
            awaited: awaited.into_iter().collect(),
            damaged: self.damaged.clone(),
            pending_writes: self.writes.len(),
        }
    }

    fn election(&self) -> Option<(Proposal, Interval, &[Peer], usize, Stage)> {
        let Term { proposal, interval, replicas, group, stage, .. } = self.term.as_ref()?;
        Some((*proposal, *interval, replicas, group.copies, *stage))
    }

    fn serve(
        &mut self,
        caller: Caller,
        attempt: Option<Attempt>,
        operation: Operation,
        ring: &mut RingHandle,
    ) {
        self.serve_with_lease(caller, attempt, operation, ring);
    }

    fn respond(
        &mut self,
        from: &Peer,
        request: PeerRequest,
        ring: &mut RingHandle,
    ) -> Option<PeerResponse> {
        Some(match request {
            PeerRequest::Vote { interval, proposal, step } => {
                let vote = self.vote(interval, proposal, step, ring);
                self.end_superseded_term(ring);
                PeerResponse::Voted(vote)
            }
            PeerRequest::GetAssignments(interval) => {
                // During an election, the old assignment would make a new replica delete its items.
                let known = self.leased_term(ring).map(|_| self.votes.known(interval));
                PeerResponse::Assignments(known.unwrap_or_default())
            }
            PeerRequest::Replicate(proposal, items) => self.on_replicate(proposal, items, ring),
            PeerRequest::Compare { proposal, interval, fingerprint } => {
                self.on_compare(proposal, interval, fingerprint)
            }
            PeerRequest::Reconcile(proposal, page) => self.on_reconcile(proposal, &page, ring),
            PeerRequest::Preload => PeerResponse::Preloaded(self.on_preload(from, ring)),
            PeerRequest::GetInfo
            | PeerRequest::Notify
            | PeerRequest::NextHop { .. }
            | PeerRequest::Execute { .. }
            | PeerRequest::Leave { .. }
            | PeerRequest::PullKeys { .. }
            | PeerRequest::HandOver(_) => return None,
        })
    }

    fn on_response(
        &mut self,
        from: &Peer,
        request_id: RequestId,
        sent_at: Duration,
        response: PeerResponse,
        ring: &mut RingHandle,
    ) {
        let Some(purpose) = self.calls.remove(&request_id) else { return };
        match (purpose, response) {
            (Purpose::PreVote(pending), PeerResponse::Info(info)) => {
                self.request_promise(from, &info, &pending, ring);
            }
            (Purpose::Vote(pending), PeerResponse::Voted(vote)) => {
                self.on_vote(from, &pending, sent_at, vote, ring);
            }
            (Purpose::Replicate(item_key, version), PeerResponse::Replicated) => {
                self.on_replicated(from.id, item_key, version, ring);
            }
            // The next renewal of the lease ends the term, if the replica has promised a later one.
            (Purpose::Replicate(item_key, version), _) => {
                self.on_not_replicated(from.id, &item_key, version);
            }
            (Purpose::Inquire, PeerResponse::Assignments(assignments)) => {
                assignments.iter().for_each(|(part, assignment)| self.learn(*part, assignment));
                self.end_superseded_term(ring);
            }
            (Purpose::Repair(proposal), response) => self.on_repair(from, proposal, response, ring),
            (Purpose::Preload, PeerResponse::Preloaded(is_done)) => {
                self.on_preloaded(is_done, ring)
            }
            (_, _) => ring.totals.ignored += 1,
        }
    }

    fn on_no_response(&mut self, peer: &Peer, request_id: RequestId, ring: &mut RingHandle) {
        match self.calls.remove(&request_id) {
            Some(Purpose::Repair(proposal)) => self.abandon_comparison(peer, proposal, ring),
            Some(Purpose::Vote(pending)) => self.on_voter_timeout(peer, pending.proposal, ring),
            Some(Purpose::Replicate(item_key, version)) => {
                self.on_not_replicated(peer.id, &item_key, version);
            }
            Some(Purpose::PreVote(_) | Purpose::Inquire | Purpose::Preload) | None => (),
        }
    }

    /// The first node is the group of all ids.
    fn on_created(&mut self, ring: &RingHandle) {
        let me = ring.me().id;
        let groups = vec![Group { voters: vec![self.voter.clone()], copies: self.config.replicas }];
        let term = self.votes.highest_term.saturating_add(1);
        self.learn(Interval::new(me, me), &Assignment { term, is_committed: true, groups });
    }

    /// Renews the lease, and resends any requests that may have been lost.
    fn on_round(&mut self, ring: &mut RingHandle) {
        self.preloading.asked = None;
        self.resend_writes(ring);
        self.repeat_stage(ring);
        self.release_intervals(ring);
        self.maintain_journal(ring);
    }

    fn follow_neighbors(&mut self, ring: &mut RingHandle) {
        self.full.retain(|id| ring.successors().iter().any(|peer| peer.id == *id));
        self.ask_for_keys(ring);
        self.maintain_term(ring);
    }

    fn leave(&mut self, ring: &mut RingHandle) {
        ring.begin_leaving();
    }

    fn stop(&mut self, ring: &mut RingHandle) {
        self.is_stopping |= !ring.is_leaving();
        ring.begin_leaving();
    }

    /// A leaving node first completes its writes. It then notifies its neighbors and its groups,
    /// and keeps voting in their elections until no group includes it. If too few nodes remain to
    /// take its keys, the whole ring is shutting down, and the keys stay on this node's disk.
    fn continue_leaving(&mut self, ring: &mut RingHandle) {
        let Some(since) = ring.leaving_since().filter(|_| self.writes.is_empty()) else { return };
        self.end_term(ring);
        let assignments =
            self.votes.assignments.all().into_iter().map(|(_, assignment)| assignment);
        let own: Vec<_> =
            assignments.filter(|assignment| assignment.includes(&self.voter)).collect();
        let others =
            own.iter().flat_map(|assignment| assignment.voters()).map(|voter| voter.peer.clone());
        let others: BTreeSet<_> = others.filter(|peer| peer.id != self.config.me.id).collect();
        // An election in which it has voted as a member may still add it to a group.
        let may_be_added =
            self.votes.has_open_promise() && ring.now() < since + self.config.lease();
        let is_released = own.is_empty() && !may_be_added;
        let staying = others.iter().filter(|peer| !ring.has_left(peer.id));
        let heirs: BTreeSet<_> = staying.chain(ring.successors()).map(|peer| peer.id).collect();
        let is_last = heirs.len() < if self.is_stopping { 2 } else { 1 };
        ring.announce_leave(others);
        if is_released || is_last {
            ring.finish_leaving();
        }
    }

    fn send_response(
        &mut self,
        to: Peer,
        request_id: RequestId,
        response: PeerResponse,
        ring: &mut RingHandle,
    ) {
        self.after_sync(AfterSync::Respond(to, request_id, response), ring);
    }

    fn write(&mut self, ring: &mut RingHandle, out: &mut Outbox<Chord>) {
        self.write_changes(ring, out);
    }

    fn on_synced(&mut self, records: usize, ring: &mut RingHandle) {
        self.count_synced(records, ring);
    }

    /// A node can't tell how long it was down, so its leases and tombstones start over.
    fn on_start(&mut self, ring: &RingHandle) {
        self.votes.assume_leases(ring.now());
        self.store.keep_tombstones(ring.now() + self.config.tombstone_ttl);
    }

    fn on_joined(&mut self, ring: &RingHandle) {
        self.remember_neighbors(ring);
    }

    fn on_membership_changed(&mut self, ring: &RingHandle) {
        self.update_membership(ring);
    }

    /// The terms and groups of one ring mean nothing in another. No group has this node yet, so no
    /// election relies on its promises.
    fn on_other_ring(&mut self) {
        self.votes = Votes::new(self.id_space, StoredVotes::default());
    }

    fn on_found(&mut self, lookup: RequestId, found: Option<Peer>, ring: &mut RingHandle) {
        let Some(interval) = self.inquiries.remove(&lookup) else { return };
        if let Some(owner) = found.filter(|peer| peer != ring.me()) {
            self.call(&owner, PeerRequest::GetAssignments(interval), Purpose::Inquire, ring);
        }
    }

    fn note_space(&mut self, peer: Id, has_space: bool, ring: &RingHandle) {
        if !has_space && ring.successors().iter().any(|successor| successor.id == peer) {
            self.full.insert(peer);
        } else {
            self.full.remove(&peer);
        }
    }

    fn forget(&mut self, ids: &[Id], ring: &mut RingHandle) {
        self.give_up_voters(ids, ring);
    }
}
