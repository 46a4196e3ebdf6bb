//! How a node creates, joins and leaves the ring (section IV-E of the paper).
//!
//! To join, a node looks up its successor through a contact (a node whose address it knows), copies
//! that node's successor list, and announces itself. Its predecessor finds it by stabilization, and
//! its first election brings it the keys.
//!
//! A node creates a ring only if it has no contacts, or if all of them report that they are joining
//! too. Silent contacts may be a ring behind a partition, whose keys a new ring would call missing.
//!
//! A leaving node accepts no new requests and finishes those of its own callers. It then notifies
//! its neighbours and its groups, and votes in their elections until no group includes it. If all
//! nodes that it knows are leaving, the whole ring is being stopped, and the keys are discarded.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::failure_detector::CONTACTS_LIMIT;
use crate::lookup::Goal;
use crate::voting::Votes;
use crate::{
    Assignment, Chord, Event, Group, Id, Interval, Neighbours, NodeInfo, Notification, Peer,
    PeerRequest, Phase, Purpose,
};

/// A joining node waits for a response at most eight times as long as a member.
const MAX_TIMEOUT_DOUBLINGS: u32 = 3;
const TIMED_OUT_LIMIT: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Joining {
    /// When it last heard from a member, or began to join.
    silent_since: Option<Duration>,
    /// The number of contacts that were tried, in turn.
    next: usize,
    in_progress: bool,
    /// When each contact last reported that it is joining too.
    joiners: BTreeMap<Id, Duration>,
    /// Until when it must not create a ring, because a node with a smaller id may do so.
    yields_until: Duration,
    /// The last requests that have timed out.
    timed_out: VecDeque<RequestId>,
    /// How often the timeout of its requests was doubled.
    timeout_doublings: u32,
}

impl Chord {
    pub(crate) fn join(&mut self, out: &mut Outbox<Self>) {
        let now = self.now;
        let me = self.config.me.id;
        let report_time = self.config.lease();
        let Phase::Joining(joining) = &mut self.phase else { return };
        let since = *joining.silent_since.get_or_insert(now);
        let Some(at) = joining.next.checked_rem(self.contacts.len()) else {
            return self.create(out);
        };
        // Of several joining nodes, the one with the smallest id starts the ring.
        let may_create = self.config.create_after.is_some_and(|wait| since + wait <= now)
            && self.contacts.iter().all(|peer| me < peer.id)
            && joining.yields_until <= now;
        let is_joining =
            |peer: &Peer| joining.joiners.get(&peer.id).is_some_and(|at| now < *at + report_time);
        if may_create && self.contacts.iter().all(is_joining) {
            return self.create(out);
        }
        if !std::mem::replace(&mut joining.in_progress, true) {
            joining.next += 1;
            let contact = self.contacts[at].clone();
            self.look_up_through(&contact, self.id_space.after(me, 1), Goal::Join, out);
        }
        for contact in if may_create { self.contacts.clone() } else { Vec::new() } {
            self.send_request(&contact, PeerRequest::GetInfo, Purpose::Contact, out);
        }
    }

    /// The timeout of a request to another node. It grows while this node joins a slow ring.
    pub(crate) fn rpc_timeout(&self) -> Duration {
        let doublings = match &self.phase {
            Phase::Joining(joining) => joining.timeout_doublings,
            Phase::Member | Phase::Leaving { .. } | Phase::Left => 0,
        };
        self.config.rpc_timeout * (1 << doublings)
    }

    pub(crate) fn on_join_timeout(&mut self, request_id: RequestId) {
        if let Phase::Joining(joining) = &mut self.phase {
            joining.timed_out.push_front(request_id);
            joining.timed_out.truncate(TIMED_OUT_LIMIT);
        }
    }

    /// If a response arrives after its timeout, the ring is slow. With the same timeout, a joining
    /// node could miss every response and never become a member. A duplicate shows no such thing.
    pub(crate) fn on_late_response(&mut self, request_id: RequestId) {
        if let Phase::Joining(joining) = &mut self.phase
            && joining.timed_out.contains(&request_id)
        {
            joining.timed_out.clear();
            joining.timeout_doublings = (joining.timeout_doublings + 1).min(MAX_TIMEOUT_DOUBLINGS);
        }
    }

    fn create(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Member;
        self.ring = Some(self.voter.incarnation);
        let me = self.config.me.clone();
        let groups = vec![Group { voters: vec![self.voter.clone()], copies: self.config.replicas }];
        let term = self.votes.highest_term.saturating_add(1);
        self.learn(Interval::new(me.id, me.id), &Assignment { term, is_committed: true, groups });
        Self::emit(Event::RingCreated, out);
        out.notify(Notification::Joined(Neighbours { predecessor: me.clone(), successor: me }));
    }

    /// A member has sent a message to this joining node, so there is a ring to join.
    pub(crate) fn on_ring_seen(&mut self, from: &Peer, ring: u64) {
        let Phase::Joining(joining) = &mut self.phase else { return };
        joining.silent_since = Some(self.now);
        // The terms and groups of one ring mean nothing in another. No group has this node yet, so
        // no election relies on its promises.
        if self.ring.replace(ring).is_some_and(|before| before != ring) {
            self.votes = Votes::new(self.id_space);
        }
        if !self.contacts.contains(from) && self.contacts.len() < CONTACTS_LIMIT {
            self.contacts.push(from.clone());
        }
    }

    /// Reporting to a node with a smaller id that this one is joining allows it to create the ring.
    /// It need not be a contact, so this node yields for as long as that report counts.
    pub(crate) fn on_info_request(&mut self, from: &Peer) {
        if let Phase::Joining(joining) = &mut self.phase
            && from.id < self.config.me.id
        {
            let max_delay = self.config.rpc_timeout * (1 << MAX_TIMEOUT_DOUBLINGS);
            joining.yields_until = self.now + max_delay + 2 * self.config.lease();
        }
    }

    pub(crate) fn on_contact_info(&mut self, from: &Peer, info: &NodeInfo) {
        if let Phase::Joining(joining) = &mut self.phase
            && !info.member
            && !info.leaving
        {
            joining.joiners.insert(from.id, self.now);
        }
    }

    pub(crate) fn on_successor_found(&mut self, found: Option<&Peer>, out: &mut Outbox<Self>) {
        match found {
            Some(peer) => self.send_request(peer, PeerRequest::GetInfo, Purpose::Join, out),
            None => self.try_next_contact(),
        }
    }

    /// The contact did not help. The next maintenance round tries another one.
    pub(crate) fn try_next_contact(&mut self) {
        if let Phase::Joining(joining) = &mut self.phase {
            joining.in_progress = false;
        }
    }

    pub(crate) fn on_successor_info(
        &mut self,
        from: &Peer,
        info: NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        let me = self.config.me.id;
        let Phase::Joining(joining) = &mut self.phase else { return };
        if !info.member {
            return joining.in_progress = false;
        }
        let before = info.predecessor.filter(|peer| peer.id != me);
        if let Some(nearer) = &before
            && self.id_space.is_between(nearer.id, me, from.id)
        {
            return self.send_request(nearer, PeerRequest::GetInfo, Purpose::Join, out);
        }
        self.phase = Phase::Member;
        self.adopt_successor(from, &info.successors, out);
        let predecessor = before.clone().unwrap_or_else(|| from.clone());
        out.notify(Notification::Joined(Neighbours { predecessor, successor: from.clone() }));
        self.notify_successor(out);
        // The ping announces this node to its predecessor.
        if let Some(before) = before {
            self.ping(&before, out);
        }
    }

    /// A node is the first voter of its own group, the second of its predecessor's, and so on. It
    /// has all its keys when a committed group has it at each of these positions.
    pub(crate) fn notify_if_ready(&mut self, out: &mut Outbox<Self>) {
        let Some(term) = self.leased_term().filter(|_| !self.was_ready) else { return };
        let committed = self.votes.assignments.all().into_iter().filter(|(_, it)| it.is_committed);
        let groups = committed.flat_map(|(_, assignment)| &assignment.groups);
        let position = |group: &Group| group.voters.iter().position(|it| *it == self.voter);
        let positions: BTreeSet<_> = groups.filter_map(position).collect();
        if (0..term.group.voters.len()).all(|position| positions.contains(&position)) {
            self.was_ready = true;
            out.notify(Notification::Ready);
        }
    }

    pub(crate) fn leave(&mut self, out: &mut Outbox<Self>) {
        match self.phase {
            Phase::Joining(_) => self.finish_leaving(out),
            Phase::Member => self.phase = Phase::Leaving { since: self.now, has_announced: false },
            Phase::Leaving { .. } | Phase::Left => (),
        }
    }

    /// Continues to leave, once the writes of this node are complete and its own callers have their
    /// results.
    pub(crate) fn hand_over(&mut self, out: &mut Outbox<Self>) {
        let Phase::Leaving { since, has_announced } = self.phase else { return };
        if !self.writes.is_empty() || !self.callers.is_empty() {
            return;
        }
        self.end_term(out);
        let assignments = self.votes.assignments.all().into_iter().map(|(_, it)| it);
        let own: Vec<_> = assignments.filter(|it| it.includes(&self.voter)).collect();
        let others = own.iter().flat_map(|it| it.voters()).map(|voter| voter.peer.clone());
        let others: BTreeSet<_> = others.filter(|peer| peer.id != self.config.me.id).collect();
        // An election in which it has voted as a member may still add it to a group.
        let may_be_added = self.votes.has_open_promise() && self.now < since + self.config.lease();
        let is_released = own.is_empty() && !may_be_added;
        let is_last =
            self.successors.is_empty() && others.iter().all(|peer| self.detector.has_left(peer.id));
        if !has_announced {
            self.phase = Phase::Leaving { since, has_announced: true };
            self.announce_leave(others, out);
        }
        if is_released || is_last {
            self.finish_leaving(out);
        }
    }

    fn announce_leave(&mut self, mut peers: BTreeSet<Peer>, out: &mut Outbox<Self>) {
        let predecessor = self.predecessor.clone();
        let successors = self.successors.clone();
        peers.extend(predecessor.iter().chain(successors.first()).cloned());
        let request = PeerRequest::Leave { predecessor, successors };
        for peer in peers {
            self.send_request(&peer, request.clone(), Purpose::NewSuccessor, out);
        }
    }

    fn finish_leaving(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Left;
        // Local callers may still wait for the node to join.
        for lookup in self.callers.values().copied().collect::<Vec<_>>() {
            self.retry_later(lookup, out);
        }
        out.notify(Notification::Left);
    }
}
