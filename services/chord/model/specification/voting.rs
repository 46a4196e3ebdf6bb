//! The specification of Chord's voting: who may serve an id, and where its item is. The variables
//! are in `state.rs`.
//!
//! Each id has one key. Each node has a *voter*, whose state is on its disk, and may have a
//! *candidate*, whose state is in its memory. A candidate sends [`Request`]s, voters respond, and
//! the candidate goes through the six [`Stage`]s of `store/src/replicated/election.rs`.
//!
//! The ring is left out: it may suggest any [`Election`] at any time. So are clocks: a lease lasts
//! until someone waits for it. `checks.rs` explores all orders of the steps in this file, and
//! `traces.rs` checks that the real nodes take no other steps. `self.has(rule)` is always true,
//! except when a check switches that rule off.

use std::sync::Arc;

use chord_store::Stage;
use smallvec::smallvec;

use crate::rules::Rule;
use crate::set::Set;
use crate::state::{
    Assignment, Candidate, Election, Group, Item, List, NODES, Node, Request, Response, Slot, State,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Voting {
    /// r: the number of copies of an acknowledged write.
    pub(crate) copies: usize,
    pub(crate) without: Option<Rule>,
}

impl Voting {
    fn has(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

// The voter.
impl Voting {
    /// Delivers a request to a node.
    pub(crate) fn vote(
        self,
        node: &mut Node,
        from: Election,
        request: &Request,
    ) -> Option<Response> {
        let response = self.respond(node, from, request);
        // A later candidate doesn't wait for the lease of an owner that has promised.
        if self.has(Rule::OwnPromiseEndsTerm) {
            node.candidate.take_if(|own| !has_promised(&node.slots, own.election));
        }
        response
    }

    fn respond(self, node: &mut Node, from: Election, request: &Request) -> Option<Response> {
        let Node { identity, ref mut slots, .. } = *node;
        let promise = (from.term, Some(from.candidate));
        let is_later = |id: usize| {
            let (term, _) = slots[id].promise;
            term < from.term || term == from.term && !self.has(Rule::OnePromisePerTerm)
        };
        if *request == Request::Prepare && from.ids.iter().all(is_later) {
            for id in from.ids.iter() {
                slots[id].promise = promise;
                slots[id].has_discarded = false;
            }
        }
        let is_granted = has_promised(slots, from);
        let done = |stage| Some(Response::Done { identity, stage });
        match *request {
            Request::Prepare if is_granted => Some(Response::Promise {
                identity,
                assignments: slots.iter().map(|slot| slot.assignment.clone()).collect(),
                has_lease: from.ids.iter().any(|id| slots[id].has_lease),
            }),
            Request::Discard(ref outdated) if is_granted => {
                for id in from.ids.iter().filter(|id| outdated[*id].contains(identity % NODES)) {
                    let slot = &mut slots[id];
                    slot.item.take_if(|_| !slot.has_discarded);
                    slot.has_discarded = self.has(Rule::DiscardOnlyOnce);
                }
                done(Stage::Discard)
            }
            Request::Fetch(id) if slots[id].promise == promise => {
                Some(Response::Item(id, slots[id].item))
            }
            Request::Store(id, item)
                if slots[id].promise == promise || !self.has(Rule::WriteNeedsPromise) =>
            {
                slots[id].item = slots[id].item.max(Some(item));
                Some(Response::Item(id, slots[id].item))
            }
            Request::Accept(ref joint) if is_granted || !self.has(Rule::AcceptNeedsPromise) => {
                from.ids.iter().for_each(|id| slots[id].assignment.merge(&joint[id]));
                done(Stage::Accept)
            }
            // A commit is a fact, so even a voter that has promised a later term records it.
            Request::Commit(group) => {
                let confirms = is_granted || !self.has(Rule::LeaseNeedsPromise);
                for id in from.ids.iter() {
                    self.learn(&mut slots[id], identity, from.term, group);
                    slots[id].has_lease |= confirms;
                }
                done(Stage::Commit).filter(|_| confirms)
            }
            Request::Release(id, group) => {
                self.learn(&mut slots[id], identity, from.term, group);
                None
            }
            Request::ExpireTombstone(id, tombstone) if is_granted => {
                slots[id].item.take_if(|item| *item == tombstone);
                None
            }
            Request::Prepare
            | Request::Discard(_)
            | Request::Fetch(_)
            | Request::Store(..)
            | Request::Accept(_)
            | Request::ExpireTombstone(..) => None,
        }
    }

    /// Records a committed group. A voter outside the latest group deletes its item.
    fn learn(self, slot: &mut Slot, identity: usize, term: u32, group: Group) {
        slot.assignment.merge(&Assignment { term, is_committed: true, groups: smallvec![group] });
        let is_released = slot.assignment.term == term && !group.voters.contains(identity);
        // A later election may have copied the item here, and must not count on it anymore.
        if is_released && slot.item.take().is_some() && self.has(Rule::DeletionVoidsPromise) {
            slot.promise.1 = None;
        }
    }

    /// A crash ends the node's candidacy. A node that loses its disk loses its votes and items too.
    pub(crate) fn crash(self, state: &mut State, node: usize, loses_disk: bool) {
        let Node { identity, slots, candidate } = &mut state.nodes[node];
        *candidate = None;
        for slot in slots.iter_mut() {
            slot.has_lease &= self.has(Rule::RestartAssumesLease);
        }
        if loses_disk {
            state.lost.insert(*identity);
            slots.fill(Slot::default());
            *identity += if self.has(Rule::NewDiskIsNewVoter) { NODES } else { 0 };
        }
    }
}

// The candidate.
impl Voting {
    /// Starts an election, if its term is higher than any that the node knows.
    pub(crate) fn campaign(self, state: &mut State, election: Election) -> Option<()> {
        let node = &mut state.nodes[election.node()];
        let is_later =
            node.slots.iter().all(|slot| slot.promise.0.max(slot.assignment.term) < election.term);
        (is_later && node.identity == election.candidate).then_some(())?;
        let ids = node.slots.len();
        node.candidate = Some(Candidate {
            election,
            stage: Stage::Prepare,
            promised: Set::default(),
            old: smallvec![Assignment::default(); ids],
            leases: Set::default(),
            done: Set::default(),
            fetched: smallvec![Set::default(); ids],
            stored: smallvec![Set::default(); ids],
            writing: Set::default(),
        });
        self.send(state, election, Request::Prepare);
        Some(())
    }

    /// The candidate's own voter gets each request at once.
    fn send(self, state: &mut State, election: Election, request: Request) {
        if let Some(response) = self.vote(&mut state.nodes[election.node()], election, &request) {
            self.receive(state, election, election.node(), response);
        }
        Arc::make_mut(&mut state.network).insert((election, request));
    }

    /// Delivers a node's response to the candidate of an election, unless that has ended.
    pub(crate) fn receive(self, state: &mut State, to: Election, from: usize, response: Response) {
        let Node { slots, candidate, .. } = &mut state.nodes[to.node()];
        let Some(candidate) = candidate.as_mut().filter(|own| own.election == to) else { return };
        match response {
            Response::Promise { identity, assignments, has_lease } => {
                if candidate.stage == Stage::Prepare {
                    let others = candidate.promised.iter().filter(|voter| voter % NODES != from);
                    candidate.promised = Set::of(others.chain([identity]));
                    to.ids.iter().for_each(|id| candidate.old[id].merge(&assignments[id]));
                    candidate.leases = candidate.leases | Set::of(has_lease.then_some(from));
                }
            }
            Response::Done { identity, stage } => {
                let is_known =
                    candidate.promised.contains(identity) || !self.has(Rule::ResponseFromSameVoter);
                if is_known && stage == candidate.stage && candidate.needed().contains(from) {
                    candidate.done.insert(from);
                }
            }
            // Any other node may have an outdated item.
            Response::Item(..) if !to.group.contains(from) && !candidate.fetches_from(from) => (),
            Response::Item(id, item) => {
                if candidate.stage == Stage::Fetch {
                    candidate.fetched[id].insert(from);
                }
                if slots[id].item < item {
                    slots[id].item = item;
                    candidate.stored[id] = Set::default();
                    self.send_item(state, to, id);
                }
                self.count_copy(state, to, from, id, item);
            }
        }
    }

    /// Sends the candidate's item, which also tells it that it has a copy itself.
    fn send_item(self, state: &mut State, election: Election, id: usize) {
        let item = state.nodes[election.node()].slots[id].item;
        self.send(state, election, item.map_or(Request::Fetch(id), |it| Request::Store(id, it)));
    }

    /// Notes that a node has the candidate's item. A quorum of copies completes a write.
    fn count_copy(
        self,
        state: &mut State,
        to: Election,
        from: usize,
        id: usize,
        item: Option<Item>,
    ) {
        let Node { slots, candidate, .. } = &mut state.nodes[to.node()];
        let Some(candidate) = candidate.as_mut().filter(|_| slots[id].item == item) else { return };
        candidate.stored[id] = (candidate.stored[id] | Set::of([from])) & to.group;
        let is_stored = to.is_quorum(candidate.stored[id]) || !self.has(Rule::WriteNeedsQuorum);
        if is_stored && candidate.writing.contains(id) {
            candidate.writing.remove(id);
            state.latest[id] = state.latest[id].max(item);
        }
    }

    /// Lets the leases that were reported to a candidate expire. An owner counts its lease from
    /// before the voter confirmed it, so the owner has stopped relying on that voter by then.
    pub(crate) fn wait_for_leases(self, state: &mut State, node: usize) -> Option<()> {
        let candidate = state.nodes[node].candidate.as_mut()?;
        let Election { term, ids, .. } = candidate.election;
        let expired = std::mem::take(&mut candidate.leases);
        for owner in state.nodes.iter_mut().filter_map(|node| node.candidate.as_mut()) {
            let is_earlier = owner.election.term < term && !(owner.election.ids & ids).is_empty();
            if is_earlier && owner.stage == Stage::Commit {
                owner.done = owner.done - expired;
            }
        }
        Some(())
    }

    /// Moves a candidate to its next stage, if it has completed the current one. With `forgets`,
    /// the operator has given up on the voters that are lost, and on groups that nobody knows.
    pub(crate) fn advance(self, state: &mut State, node: usize, forgets: bool) -> Option<()> {
        let candidate = state.nodes[node].candidate.as_mut()?;
        let election = candidate.election;
        let ids = election.ids.iter();
        let needed = candidate.needed();
        let is_fetched = ids.clone().all(|id| needed.is_subset(candidate.fetched[id]));
        let is_copied = ids.clone().all(|id| election.is_quorum(candidate.stored[id]));
        let has_all_votes = needed.is_subset(candidate.done);
        candidate.stage = match candidate.stage {
            Stage::Prepare => {
                let damaged = self.elect(candidate, forgets.then_some(state.lost))?;
                state.reported = state.reported | damaged;
                candidate.leases = Set::default();
                Stage::Discard
            }
            Stage::Discard if has_all_votes || !self.has(Rule::Discard) => Stage::Fetch,
            Stage::Fetch if is_fetched || !self.has(Rule::Fetch) => Stage::Copy,
            Stage::Copy if is_copied || !self.has(Rule::Copy) => Stage::Accept,
            Stage::Accept if has_all_votes || !self.has(Rule::Accept) => Stage::Commit,
            Stage::Discard | Stage::Fetch | Stage::Copy | Stage::Accept | Stage::Commit => {
                return None;
            }
        };
        candidate.done = Set::default();
        candidate.fetched.fill(Set::default());
        let stage = candidate.stage;
        for request in self.requests(candidate) {
            self.send(state, election, request);
        }
        if stage == Stage::Fetch {
            ids.for_each(|id| self.send_item(state, election, id));
        }
        Some(())
    }

    /// Decides whether a candidate has enough promises, and returns the ids that may lose writes.
    fn elect(self, candidate: &Candidate, forgotten: Option<Set>) -> Option<Set> {
        let Candidate { election, promised, .. } = *candidate;
        election.group.is_subset(nodes_of(promised)).then_some(())?;
        // Otherwise a quorum and a majority might not share a node.
        (election.group.len() <= 2 * election.copies).then_some(())?;
        let mut damaged = Set::default();
        for id in election.ids.iter() {
            let groups = &candidate.old[id].groups;
            if groups.is_empty() && self.has(Rule::KnownOldGroup) {
                damaged.insert(forgotten.and(Some(id))?);
            }
            for Group { owner, voters, copies } in groups.iter().copied() {
                let forgotten = forgotten.unwrap_or_default();
                let majority = voters.len() / 2 + 1;
                let missing = voters - promised;
                let has_votes = majority <= (voters & promised).len()
                    || missing.is_subset(forgotten)
                    || !self.has(Rule::MajorityOfOldGroup) && missing != voters;
                let is_large_enough = copies.min((voters - forgotten).len()) <= election.quorum()
                    || !self.has(Rule::MinimumGroupSize);
                let has_lease_ended = candidate.leases.is_empty()
                    || promised.contains(owner)
                    || !self.has(Rule::WaitForLease);
                (has_votes && is_large_enough && has_lease_ended).then_some(())?;
                // A majority can have elected another group, and a quorum can have stored a write.
                let is_damaged = majority <= missing.len()
                    && self.has(Rule::MissingMajorityIsReported)
                    || copies.min(voters.len()) <= missing.len()
                        && self.has(Rule::MissingQuorumIsReported);
                if missing.is_subset(forgotten) && is_damaged {
                    damaged.insert(id);
                }
            }
        }
        Some(damaged)
    }

    /// The requests with which a candidate's current stage begins.
    fn requests(self, candidate: &Candidate) -> Vec<Request> {
        let Election { term, ids, .. } = candidate.election;
        let group = candidate.new_group();
        let joint = |old: &Assignment| {
            let keeps = |old: &&Group| **old != group && self.has(Rule::AcceptKeepsOldGroups);
            let groups = old.groups.iter().filter(keeps).copied().chain([group]).collect();
            Assignment { term, is_committed: false, groups }
        };
        match candidate.stage {
            Stage::Discard if self.has(Rule::Discard) => {
                vec![Request::Discard(candidate.outdated())]
            }
            Stage::Fetch => ids.iter().map(Request::Fetch).collect(),
            Stage::Accept => vec![Request::Accept(candidate.old.iter().map(joint).collect())],
            Stage::Commit => {
                let releases = ids.iter().map(|id| Request::Release(id, group));
                [Request::Commit(group)].into_iter().chain(releases).collect()
            }
            Stage::Prepare | Stage::Discard | Stage::Copy => Vec::new(),
        }
    }
}

impl Candidate {
    fn new_group(&self) -> Group {
        let Election { candidate, group, copies, .. } = self.election;
        let voters = Set::of(self.promised.iter().filter(|voter| group.contains(voter % NODES)));
        Group { owner: candidate, voters, copies }
    }

    /// The nodes of the old groups that have promised. They have every acknowledged write.
    fn sources(&self) -> Set {
        nodes_of(
            self.old.iter().fold(Set::default(), |all, old| all | old.voters()) & self.promised,
        )
    }

    fn fetches_from(&self, node: usize) -> bool {
        self.stage == Stage::Fetch && self.sources().contains(node)
    }

    /// For each id, the nodes that take part in the election but are not in the id's old groups.
    fn outdated(&self) -> List<Set> {
        let nodes = self.sources() | self.election.group;
        let outdated = |(id, old): (usize, &Assignment)| {
            let outdated = nodes - nodes_of(old.voters() & self.promised);
            if self.election.ids.contains(id) { outdated } else { Set::default() }
        };
        self.old.iter().enumerate().map(outdated).collect()
    }

    /// The nodes that take part in the current stage.
    fn needed(&self) -> Set {
        match self.stage {
            Stage::Discard => self.outdated().into_iter().fold(Set::default(), |all, it| all | it),
            Stage::Fetch => self.sources(),
            Stage::Accept => self.sources() | self.election.group,
            Stage::Prepare | Stage::Copy | Stage::Commit => self.election.group,
        }
    }
}

// The owner, which is a candidate with a lease.
impl Voting {
    /// The ids that a node serves.
    pub(crate) fn served(self, node: &Node) -> Set {
        let has_lease = |owner: &&Candidate| {
            let is_confirmed = owner.election.is_quorum(owner.done);
            owner.stage == Stage::Commit && (is_confirmed || !self.has(Rule::LeaseNeedsQuorum))
        };
        node.candidate
            .as_ref()
            .filter(has_lease)
            .map(|owner| owner.election.ids)
            .unwrap_or_default()
    }

    /// The item that a node would return for an id, or `None` if it would not answer now.
    pub(crate) fn read(self, node: &Node, id: usize) -> Option<Option<Item>> {
        let waits =
            node.candidate.as_ref()?.writing.contains(id) && self.has(Rule::ReadWaitsForWrite);
        (self.served(node).contains(id) && !waits).then_some(node.slots[id].item)
    }

    pub(crate) fn write(self, state: &mut State, node: usize, id: usize, item: Item) -> Option<()> {
        self.served(&state.nodes[node]).contains(id).then_some(())?;
        let owner = state.nodes[node].candidate.as_mut()?;
        let election = owner.election;
        (item.term == election.term && !owner.writing.contains(id)).then_some(())?;
        owner.writing.insert(id);
        owner.stored[id] = Set::default();
        self.send(state, election, Request::Store(id, item));
        Some(())
    }

    /// Lets the group drop a tombstone. We assume that it has outlived all earlier messages.
    pub(crate) fn expire_tombstone(self, state: &mut State, node: usize, id: usize) -> Option<()> {
        let tombstone = self.read(&state.nodes[node], id)?.filter(|item| item.is_tombstone)?;
        let Candidate { election, ref stored, .. } = *state.nodes[node].candidate.as_ref()?;
        let is_everywhere = election.group.is_subset(stored[id]);
        (is_everywhere || !self.has(Rule::TombstoneWaitsForGroup)).then_some(())?;
        state.latest[id] = state.latest[id].max(Some(tombstone));
        Arc::make_mut(&mut state.network).retain(|(_, request)| {
            !matches!(*request, Request::Store(other, item) if other == id && item < tombstone)
        });
        self.send(state, election, Request::ExpireTombstone(id, tombstone));
        Some(())
    }
}

// The guarantees. They hold for each id unless a node has reported that it may have lost writes.
impl Voting {
    pub(crate) fn has_one_owner(self, state: &State, id: usize) -> bool {
        state.nodes.iter().filter(|node| self.served(node).contains(id)).count() <= 1
    }

    /// A read returns nothing older than what a client has written or read before.
    pub(crate) fn has_fresh_reads(self, state: &State, id: usize) -> bool {
        let mut reads = state.nodes.iter().filter_map(|node| self.read(node, id));
        reads.all(|item| includes(item, state.latest[id]))
    }

    /// An acknowledged write is on some disk, unless as many are lost as its group makes copies.
    pub(crate) fn is_durable(self, state: &State, id: usize) -> bool {
        let latest = state.latest[id];
        let may_be_lost = |(from, request): &(Election, Request)| {
            matches!(request, Request::Commit(_))
                && from.ids.contains(id)
                && latest.is_some_and(|latest| latest.term == from.term)
                && from.copies <= state.lost.len()
        };
        state.nodes.iter().any(|node| includes(node.slots[id].item, latest))
            || self.copies <= state.lost.len()
            || state.network.iter().any(may_be_lost)
    }
}

/// Whether an item is at least as new as another. A missing item stands for an expired tombstone.
fn includes(item: Option<Item>, latest: Option<Item>) -> bool {
    latest <= item || item.is_none() && latest.is_some_and(|latest| latest.is_tombstone)
}

fn has_promised(slots: &[Slot], election: Election) -> bool {
    election.ids.iter().all(|id| slots[id].promise == (election.term, Some(election.candidate)))
}

fn nodes_of(voters: Set) -> Set {
    Set::of(voters.iter().map(|voter| voter % NODES))
}
