//! A complete node: the ring, a store on top of it, and the operations of local callers.
//!
//! This file only wires them together. The ring sees every message first, and passes anything that
//! it doesn't handle itself to the layer above as an [`Upcall`].

use std::fmt::{self, Debug};
use std::time::Duration;

use chord_protocol::{
    Additions, Config, Hop, Id, Interval, Item, Key, Message, Peer, Proposal, REPLICAS_LIMIT, Ring,
    RingHandle, RingRequest, RingTimer, Totals, Upcall, Value,
};
use protocol::{Effect, Input, LinkReport, Outbox, Protocol};
use rand::rngs::StdRng;

use crate::operations::Operations;
use crate::replicated::ReplicatedStore;
use crate::single_copy::SingleCopyStore;
use crate::storage::Storage;
use crate::{
    LookupView, Notification, Record, Request, Stage, StoredNode, StoredVotes, Timer, View,
};

/// A node in the distributed hash table.
pub struct Chord {
    ring: RingHandle,
    storage: Box<dyn Storage>,
    operations: Operations,
    /// Whether it has sent [`Notification::Ready`], and has not stepped aside since.
    was_ready: bool,
    /// The ring's effects that are currently being handled. It is empty between steps.
    batch: Outbox<Ring>,
}

impl Debug for Chord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (&self.ring, &self.storage, &self.operations).fmt(f)
    }
}

impl Chord {
    /// Creates a node that joins through one of `contacts`, or starts a new ring if there are none.
    ///
    /// # Panics
    ///
    /// Panics if the id is outside the id space, if the number of replicas is out of range, or if
    /// replication is on without the additions that it needs.
    pub fn new(config: Config, contacts: Vec<Peer>, random: StdRng) -> Self {
        Self::restore(config, contacts, StoredNode::default(), random)
    }

    /// Like [`Self::new`], for a node that may have records from before a restart.
    ///
    /// # Panics
    ///
    /// Also panics if the records are from a ring with a different number of bits.
    pub fn restore(
        config: Config,
        contacts: Vec<Peer>,
        stored: StoredNode,
        random: StdRng,
    ) -> Self {
        assert!(
            (2..=REPLICAS_LIMIT).contains(&config.replicas),
            "the number of replicas must be between 2 and {REPLICAS_LIMIT}"
        );
        assert!(config.additions.are_consistent(), "replication needs an addition that is off");
        let mut ring = Ring::new(config, contacts, random);
        if let Some((membership, votes, _)) = &stored.state {
            ring.restore(membership.clone(), votes.fellow_voters(membership.identity));
        }
        let ring = RingHandle::new(ring);
        let storage: Box<dyn Storage> = if ring.config().additions.replication {
            Box::new(ReplicatedStore::new(&ring, stored))
        } else {
            Box::new(SingleCopyStore::new(&ring))
        };
        let operations = Operations::default();
        Self { ring, storage, operations, was_ready: false, batch: Outbox::default() }
    }

    /// The node's ring layer.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The interval that the node serves, if it is ready.
    pub fn ready(&self) -> Option<Interval> {
        self.storage.served_interval(&self.ring)
    }

    /// The node's current election: its proposal and interval, the successors in its new group,
    /// that group's number of copies, and the step that it has reached.
    pub fn election(&self) -> Option<(Proposal, Interval, &[Peer], usize, Stage)> {
        self.storage.election()
    }

    /// The value of a key in this node's store, as an owner or as a replica.
    pub fn value(&self, id: Id, key: &Key) -> Option<&Value> {
        self.storage.items().value(id, key)
    }

    /// The first page of this node's items, in ring order.
    pub fn first_items(&self) -> Vec<Item> {
        self.storage.items().items_after(None)
    }

    /// What this node has promised and learned as a voter.
    pub fn votes(&self) -> StoredVotes {
        self.storage.votes()
    }

    /// The id and the known path of the newest unfinished lookup for a local caller.
    pub fn newest_lookup(&self) -> Option<(Id, &[Hop])> {
        self.operations.newest().map(|(id, lookup)| (id, self.ring.path(lookup)))
    }

    fn on_request(&mut self, request: Request, out: &mut Outbox<Self>) {
        let ring = &mut self.ring;
        match request {
            Request::Execute(caller, operation, mode, timeout) => {
                self.operations.begin(caller, operation, mode, timeout, ring, out);
            }
            Request::Cancel(caller) => self.operations.cancel(caller, ring, out),
            Request::SetContacts(all) => ring.step(Input::Request(RingRequest::SetContacts(all))),
            Request::WrongPeer(peer) => ring.step(Input::Request(RingRequest::WrongPeer(peer))),
            Request::Leave => self.storage.leave(ring),
            Request::Stop => self.storage.stop(ring),
            Request::Forget(ids) => self.storage.forget(&ids, ring),
        }
    }

    /// Forwards the ring's effects and handles its upcalls, until there are none left.
    fn flush(&mut self, out: &mut Outbox<Self>) {
        let mut batch = std::mem::take(&mut self.batch);
        self.storage.write(&mut self.ring, out);
        while !self.ring.effects.effects().is_empty() {
            std::mem::swap(&mut batch, &mut self.ring.effects);
            for effect in batch.drain() {
                match effect {
                    Effect::Arm(timer, after) => out.arm(timer.into(), after),
                    Effect::Disarm(timer) => out.disarm(timer.into()),
                    Effect::Send(to, message) => out.send(to, message),
                    Effect::Notify(upcall) => self.on_upcall(upcall, out),
                }
            }
            self.storage.write(&mut self.ring, out);
        }
        self.batch = batch;
    }

    fn on_upcall(&mut self, upcall: Upcall, out: &mut Outbox<Self>) {
        let ring = &mut self.ring;
        match upcall {
            Upcall::Joined(neighbors) => {
                self.storage.on_joined(ring);
                out.notify(Notification::Joined(neighbors));
            }
            Upcall::Left => {
                // Local callers may still be waiting for the node to join.
                self.operations.fail_all(ring, out);
                out.notify(Notification::Left);
            }
            Upcall::Event(event) => out.notify(Notification::Event(event)),
            Upcall::Delivered(lookup, outcome) => {
                self.operations.on_outcome(lookup, outcome, ring, out);
            }
            Upcall::Undelivered(lookup) => self.operations.on_undelivered(lookup, ring, out),
            Upcall::Deliver(caller, attempt, operation) => {
                self.storage.serve(caller, attempt, operation, ring);
            }
            Upcall::Created => self.storage.on_created(ring),
            Upcall::MembershipChanged => self.storage.on_membership_changed(ring),
            Upcall::OtherRing => self.storage.on_other_ring(),
            Upcall::Round => self.storage.on_round(ring),
            Upcall::Found(lookup, found) => self.storage.on_found(lookup, found, ring),
            Upcall::Request(from, id, request) => {
                match self.storage.respond(&from, request, ring) {
                    Some(response) => self.storage.send_response(from, id, response, ring),
                    None => ring.totals.ignored += 1,
                }
            }
            Upcall::Response(from, id, sent_at, response) => {
                self.storage.on_response(&from, id, sent_at, response, ring);
            }
            Upcall::NoResponse(peer, id) => self.storage.on_no_response(&peer, id, ring),
            Upcall::HasSpace(id, has_space) => self.storage.note_space(id, has_space, ring),
        }
    }
}

impl Protocol for Chord {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Record;
    type View = View;

    const USES_HINTS: bool = true;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        let ring = &mut self.ring;
        ring.set_time(now);
        ring.set_bytes(self.storage.items().bytes());
        match input {
            Input::Start => {
                self.storage.on_start(ring);
                ring.step(Input::Start);
            }
            Input::Message(from, message) => ring.step(Input::Message(from, message)),
            Input::Unreachable(node) => ring.step(Input::Unreachable(node)),
            Input::Synced(records) => self.storage.on_synced(records, ring),
            Input::Transferring(node) => ring.step(Input::Transferring(node)),
            Input::Timeout(Timer::Stabilize) => ring.step(Input::Timeout(RingTimer::Stabilize)),
            Input::Timeout(Timer::Rpc(id)) => ring.step(Input::Timeout(RingTimer::Rpc(id))),
            Input::Timeout(Timer::Deadline(id)) => self.operations.on_deadline(id, ring, out),
            Input::Timeout(Timer::Retry(lookup)) => ring.route_again(lookup),
            Input::Request(request) => self.on_request(request, out),
        }
        self.flush(out);
        self.storage.follow_neighbors(&mut self.ring);
        self.flush(out);
        self.was_ready &= !self.ring.is_aside();
        if !self.was_ready && self.storage.has_all_keys(&self.ring) {
            self.was_ready = true;
            out.notify(Notification::Ready);
        }
        // A leaving node first finishes the operations of its own callers.
        if self.operations.is_empty() {
            self.storage.continue_leaving(&mut self.ring);
            self.flush(out);
        }
    }

    fn set_links(&mut self, report: &LinkReport) {
        self.ring.set_links(report);
    }

    /// A write finds its owner, reads the owner's time, is sent there, and is replicated.
    fn round_trips_per_request(&self) -> u32 {
        4
    }

    /// An election needs every replica's disk, and may first wait for a sync that is running there.
    fn syncs_per_request(&self) -> u32 {
        2
    }

    fn view(&self) -> View {
        let ring = self.ring.view();
        let config = self.ring.config();
        let items = self.storage.items();
        let keys = self.ring.own_interval().map_or(0, |own| items.values(own));
        let copies = self.storage.copies(&self.ring);
        let ignored = self.ring.totals.ignored + ring.ignored;
        let last_lookup = self.ring.last_lookup.as_ref();
        View {
            node: ring.node,
            identity: self.ring.identity(),
            stabilize_ms: config.stabilize_interval.as_millis() as u64,
            bits: config.bits,
            textbook: config.additions == Additions::NONE,
            phase: ring.phase.into(),
            predecessor: ring.predecessor,
            successors: ring.successors,
            fingers: ring.fingers,
            ready: self.ready(),
            term: copies.term,
            group: copies.group,
            group_size: config.group_size(),
            awaited: copies.awaited,
            damaged: copies.damaged,
            keys,
            replica_keys: items.all_values() - keys,
            bytes: items.bytes(),
            bytes_limit: config.bytes_limit,
            pending_writes: copies.pending_writes,
            lookups: self.ring.lookups(),
            member_count: ring.member_count,
            on_ring: ring.on_ring,
            suspected: ring.suspected,
            totals: Totals { suspicions: ring.suspicions, ignored, ..self.ring.totals },
            last_lookup: last_lookup.map(|(id, key, path)| LookupView::new(*id, key, path)),
        }
    }
}

impl From<RingTimer> for Timer {
    fn from(timer: RingTimer) -> Self {
        match timer {
            RingTimer::Stabilize => Self::Stabilize,
            RingTimer::Rpc(request_id) => Self::Rpc(request_id),
        }
    }
}
