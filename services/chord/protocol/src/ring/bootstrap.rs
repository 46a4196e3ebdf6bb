//! Chooses between `create` and `join`. The paper assumes that a new node is told which one to
//! call, and which node to join through. Our nodes instead try each of their contacts (the nodes
//! whose addresses they know) in turn.
//!
//! A node creates a ring only if it has no contacts, or if all its contacts report that they are
//! joining too. Silence is not enough: silent contacts might belong to an existing ring behind a
//! partition, and a new ring would report the existing ring's keys as missing. A node that has
//! ever been a member creates no ring at all: see `restart.rs`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::{Outbox, RequestId};

use super::restart::Restart;
use super::{Phase, Purpose, Ring, Upcall};
use crate::{Event, Id, Neighbors, NodeInfo, Peer, PeerRequest};

const CONTACTS_LIMIT: usize = 256;
/// A joining node waits for a response at most eight times as long as a member.
const MAX_TIMEOUT_DOUBLINGS: u32 = 3;
const TIMED_OUT_LIMIT: usize = 64;

#[derive(Debug)]
pub(super) struct Bootstrap {
    pub(super) contacts: Vec<Peer>,
    /// A random number that changes only when the node starts without stored data.
    pub(super) identity: u64,
    /// Identifies the ring by the identity of the node that created it.
    pub(super) ring: Option<u64>,
    pub(super) restart: Option<Restart>,
    /// When the node ran its first round.
    pub(super) first_round: Option<Duration>,
}

impl Bootstrap {
    pub(super) fn new(me: Id, mut contacts: Vec<Peer>, identity: u64) -> Self {
        contacts.retain(|peer| peer.id != me);
        Self { contacts, identity, ring: None, restart: None, first_round: None }
    }
}

#[derive(Debug, Default)]
pub(super) struct Joining {
    /// When the node last heard from a member, or else when it started to join.
    silent_since: Option<Duration>,
    /// The number of join attempts so far, which selects the next contact.
    next: usize,
    in_progress: bool,
    /// When each contact last reported that it is joining too.
    joiners: BTreeMap<Id, Duration>,
    /// The node must not create a ring before this time, because a node with a smaller id might.
    yields_until: Duration,
    /// The most recent requests that timed out.
    timed_out: VecDeque<RequestId>,
    /// How many times the request timeout has been doubled.
    timeout_doublings: u32,
}

impl Ring {
    pub(super) fn create_or_join(&mut self, out: &mut Outbox<Self>) {
        if self.resume(out) {
            return; // restart.rs
        }
        let create_after = self.config.create_after.filter(|_| self.bootstrap.restart.is_none());
        let now = self.now;
        let me = self.config.me.id;
        let report_time = self.config.lease();
        let Phase::Joining(joining) = &mut self.phase else { return };
        let since = *joining.silent_since.get_or_insert(now);
        let Some(at) = joining.next.checked_rem(self.bootstrap.contacts.len()) else {
            if create_after.is_some() && since + self.config.create_alone_after <= now {
                self.create(out);
            }
            return;
        };
        // If several nodes are joining, the one with the smallest id starts the ring.
        let may_create = create_after.is_some_and(|wait| since + wait <= now)
            && self.bootstrap.contacts.iter().all(|peer| me < peer.id)
            && joining.yields_until <= now;
        let is_joining =
            |peer: &Peer| joining.joiners.get(&peer.id).is_some_and(|at| now < *at + report_time);
        if may_create && self.bootstrap.contacts.iter().all(is_joining) {
            return self.create(out);
        }
        if !joining.in_progress {
            joining.in_progress = true;
            joining.next += 1;
            let contact = self.bootstrap.contacts[at].clone();
            self.join(&contact, out);
        }
        for contact in if may_create { self.bootstrap.contacts.clone() } else { Vec::new() } {
            self.call(&contact, PeerRequest::GetInfo, Purpose::Contact, out);
        }
    }

    /// The timeout for requests to other nodes. It grows while this node is joining a slow ring.
    pub(super) fn rpc_timeout(&self) -> Duration {
        let doublings = match &self.phase {
            Phase::Joining(joining) => joining.timeout_doublings,
            Phase::Member | Phase::Leaving { .. } | Phase::Left => 0,
        };
        self.config.rpc_timeout * (1 << doublings)
    }

    pub(super) fn on_join_timeout(&mut self, request_id: RequestId) {
        if let Phase::Joining(joining) = &mut self.phase {
            joining.timed_out.push_front(request_id);
            joining.timed_out.truncate(TIMED_OUT_LIMIT);
        }
    }

    /// A response that arrives after its timeout means that the ring is slow. If the timeout stayed
    /// the same, a joining node could miss every response and never become a member. A duplicate
    /// response doesn't count, because it says nothing about speed.
    pub(super) fn on_late_response(&mut self, request_id: RequestId) {
        if let Phase::Joining(joining) = &mut self.phase
            && joining.timed_out.contains(&request_id)
        {
            joining.timed_out.clear();
            joining.timeout_doublings = (joining.timeout_doublings + 1).min(MAX_TIMEOUT_DOUBLINGS);
        }
    }

    pub(super) fn report_creation(&mut self, out: &mut Outbox<Self>) {
        self.bootstrap.ring = Some(self.bootstrap.identity);
        out.notify(Upcall::Created);
        out.notify(Upcall::Event(Event::RingCreated));
        self.report_join(None, out);
    }

    pub(super) fn report_join(&self, predecessor: Option<&Peer>, out: &mut Outbox<Self>) {
        let predecessor = predecessor.unwrap_or(self.me()).clone();
        out.notify(Upcall::Joined(Neighbors { predecessor, successor: self.successor().clone() }));
    }

    pub(super) fn set_contacts(&mut self, peers: Vec<Peer>) {
        let valid = peers
            .into_iter()
            .filter(|peer| peer.id != self.config.me.id && self.id_space.contains(peer.id));
        let peers = valid.take(CONTACTS_LIMIT).collect::<Vec<_>>();
        // A joining node without contacts starts a ring.
        if !peers.is_empty() || !self.is_member() {
            self.bootstrap.contacts = peers;
        }
        if !self.is_member() {
            self.add_remembered_contacts(); // restart.rs
        }
    }

    /// Whether this node has never been a member, and so may still join any ring.
    pub(super) fn is_newcomer(&self) -> bool {
        matches!(self.phase, Phase::Joining(_)) && self.bootstrap.restart.is_none()
    }

    /// A node that belongs to a ring has sent a message. If this node is joining, it joins there.
    pub(super) fn on_ring_seen(&mut self, from: &Peer, ring: u64, out: &mut Outbox<Self>) {
        let Phase::Joining(joining) = &mut self.phase else { return };
        joining.silent_since = Some(self.now);
        let previous = self.bootstrap.ring.replace(ring);
        if previous.is_some_and(|previous| previous != ring) {
            out.notify(Upcall::OtherRing);
        }
        if !self.bootstrap.contacts.contains(from) && self.bootstrap.contacts.len() < CONTACTS_LIMIT
        {
            self.bootstrap.contacts.push(from.clone());
        }
    }

    /// Telling a node with a smaller id that this one is joining allows that node to create the
    /// ring. It may not be one of our contacts, so this node defers to it for as long as the report
    /// is valid.
    pub(super) fn on_info_request(&mut self, from: &Peer) {
        if let Phase::Joining(joining) = &mut self.phase
            && from.id < self.config.me.id
        {
            let max_delay = self.config.rpc_timeout * (1 << MAX_TIMEOUT_DOUBLINGS);
            joining.yields_until = self.now + max_delay + 2 * self.config.lease();
        }
    }

    pub(super) fn on_contact_info(&mut self, from: &Peer, info: &NodeInfo) {
        if let Phase::Joining(joining) = &mut self.phase
            && !info.member
            && !info.leaving
        {
            joining.joiners.insert(from.id, self.now);
        }
    }

    /// Handles the result of the lookup that `join` started.
    pub(super) fn on_successor_found(
        &mut self,
        found: Option<Peer>,
        contact: Option<Peer>,
        out: &mut Outbox<Self>,
    ) {
        // The ring may still point to this node from before a restart. In that case any member will
        // do as the first successor, because `stabilize` walks back from it to the right one.
        let successor = if found.as_ref() == Some(self.me()) { contact } else { found };
        let Some(successor) = successor.filter(|_| matches!(self.phase, Phase::Joining(_))) else {
            return self.try_next_contact();
        };
        if self.config.additions.zave || self.config.additions.announcement {
            return self.ask_before_joining(&successor, out); // zave.rs
        }
        self.finish_join(&successor, out);
        self.report_join(None, out);
    }

    /// Gives up on the current contact, so that the next round tries another one.
    pub(super) fn try_next_contact(&mut self) {
        if let Phase::Joining(joining) = &mut self.phase {
            joining.in_progress = false;
        }
    }
}
