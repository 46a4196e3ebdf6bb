//! The ring from Stoica et al., "Chord: A Scalable Peer-to-Peer Lookup Protocol for Internet
//! Applications" (2003). This file contains Figures 5 and 6, using the paper's names.
//!
//! The ring has one job: to find an id's successor, which is the first node at or after that id.
//! Lookups are correct as long as each node knows its own successor, and [`Ring::stabilize`] keeps
//! that pointer up to date. Fingers only make lookups fast, at O(log N) hops. Any sequence of joins
//! ends in a single ordered ring, but a crash breaks the ring, because the crashed node's
//! predecessor has no other successor to fall back on.
//!
//! Each of the paper's remote calls is a request and a response here, so a procedure that waits for
//! a remote call is split into two functions, such as `stabilize` and `finish_stabilize`.
//! `ring/calls.rs` and `ring/lookup.rs` carry the messages.
//!
//! Textbook mode and the default mode both run this code. A statement that ends with a file name,
//! such as `// additions.rs`, is a hook for our additions. Skip these on a first reading.

mod additions;
mod announcement;
mod bootstrap;
mod calls;
mod detours;
mod failure_detector;
mod fast_fingers;
mod fast_start;
mod finger_table;
mod handle;
mod interface;
mod leave;
mod list_routing;
mod lookup;
mod member_count;
mod merging;
mod preloading;
mod restart;
mod retries;
mod stepping_aside;
mod successor_list;
mod zave;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use protocol::{Input, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

use self::bootstrap::{Bootstrap, Joining};
use self::calls::{Calls, Purpose};
use self::failure_detector::FailureDetector;
use self::finger_table::FingerTable;
pub use self::handle::RingHandle;
pub use self::interface::{Caller, FingerRun, Neighbors, RingRequest, RingTimer, RingView, Upcall};
use self::lookup::{Goal, Lookup};
pub use self::restart::Membership;
use crate::{Config, Event, Id, IdSpace, Interval, Message, NodeInfo, Peer, Reason};

/// A ring node. It routes lookups, but stores no keys.
#[derive(Debug)]
pub struct Ring {
    predecessor: Option<Peer>,
    /// The successor, or nothing if the node is its own successor. Only the `successor_list`
    /// addition stores more than one.
    successors: Vec<Peer>,
    /// Finger i is the successor of n + 2^(i−1). The code numbers fingers from 0.
    fingers: FingerTable,
    phase: Phase,
    /// The id of the most recent predecessor, even if that node has since failed.
    last_predecessor: Option<Id>,

    config: Config,
    id_space: IdSpace,
    now: Duration,
    random: StdRng,
    bootstrap: Bootstrap,
    calls: Calls,
    lookups: BTreeMap<RequestId, Lookup>,

    detector: FailureDetector,
    zave: zave::State,
    announcement: announcement::State,
    merging: merging::State,
    member_count: member_count::State,
    aside: stepping_aside::State,
    preloading: preloading::State,
    detours: detours::State,
}

#[derive(Debug)]
enum Phase {
    /// The node is looking for its successor.
    Joining(Joining),
    /// The node has a successor, although the other nodes may not know about it yet.
    Member,
    /// The node is handing over its keys.
    Leaving {
        since: Duration,
        /// Whether it has notified the other nodes in this round.
        has_announced: bool,
    },
    Left,
}

/// Figure 5: lookups (section IV-D).
impl Ring {
    /// Performs one step of a lookup. Returns the successor of `id` if this node knows it, and
    /// otherwise the node to ask next. Only the hooks use `excluded`.
    fn find_successor(&self, id: Id, excluded: &[Id]) -> Option<(Peer, Reason)> {
        let mut found = if self.is_responsible_for(id) {
            // The pseudocode omits this case, so it sends such a lookup all the way around.
            Some(self.me())
        } else if Interval::new(self.me().id, self.successor().id).contains(id, self.id_space) {
            Some(self.successor())
        } else {
            None
        };
        self.search_successor_list(id, excluded, &mut found); // list_routing.rs
        match found {
            Some(successor) => Some((successor.clone(), Reason::Responsible)),
            None => self.closest_preceding_node(id, excluded),
        }
    }

    /// Returns the highest finger between this node and `id`, which at least halves the distance
    /// to the id's predecessor. The lookup must not overshoot, because only that predecessor knows
    /// for sure which node comes next: a stale finger may skip a node that has just joined.
    fn closest_preceding_node(&self, id: Id, excluded: &[Id]) -> Option<(Peer, Reason)> {
        let mut candidates = self.fingers.candidates();
        self.rank_candidates(excluded, &mut candidates); // list_routing.rs
        for (peer, reason) in candidates.into_iter().rev() {
            if self.id_space.is_between(peer.id, self.me().id, id) {
                return Some((peer.clone(), reason));
            }
        }
        None
    }
}

/// Figure 6: joins and stabilization (section IV-E.1).
impl Ring {
    /// Starts a new ring, in which this node has no predecessor and is its own successor.
    fn create(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Member;
        self.report_creation(out);
    }

    /// Asks `contact`, which can be any node in the ring, to find this node's successor.
    fn join(&mut self, contact: &Peer, out: &mut Outbox<Self>) {
        self.look_up(self.me().id, Goal::Join, Some(contact), out);
    }

    /// Completes the join, even though no other node knows about this one yet. Stabilization does
    /// the rest, which is why many nodes can join at the same time without a lock.
    fn finish_join(&mut self, successor: &Peer, out: &mut Outbox<Self>) {
        self.phase = Phase::Member;
        self.set_successor(successor, out);
    }

    /// Asks the successor for its predecessor. This is how a node learns that another node has
    /// joined right after it.
    fn stabilize(&mut self, out: &mut Outbox<Self>) {
        match self.successors.first().cloned() {
            Some(successor) => self.ask_for_predecessor(&successor, out),
            // The node is its own successor, so it already has the answer.
            None => self.finish_stabilize(self.predecessor.clone(), out),
        }
    }

    /// Adopts `x`, the successor's predecessor, if it is closer than the current successor. Then
    /// notifies the successor, which would otherwise never learn about this node.
    fn finish_stabilize(&mut self, x: Option<Peer>, out: &mut Outbox<Self>) {
        let mut closer = x.filter(|x| self.is_before_successor(x.id));
        self.before_adopting(&mut closer, out); // additions.rs
        if let Some(x) = closer {
            self.set_successor(&x, out);
        }
        self.notify_successor(out);
    }

    /// Handles `from`'s claim that it might be this node's predecessor. It must be closer than the
    /// current one, or a node that hasn't heard about a newcomer yet would displace the newcomer.
    fn notify(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        let is_closer = |known: &Peer| self.id_space.is_between(from.id, known.id, self.me().id);
        if self.predecessor.as_ref().is_none_or(is_closer) {
            self.set_predecessor(Some(from.clone()), out);
        }
        self.rectify(from, out); // zave.rs
    }

    /// Refreshes one finger per round. Without this, lookups would still be correct, but they would
    /// crawl from successor to successor through all the nodes that joined later.
    fn fix_fingers(&mut self, out: &mut Outbox<Self>) {
        let mut is_due = self.is_member() && !self.fingers.is_fixing;
        self.before_fix_fingers(&mut is_due, out); // additions.rs
        if is_due {
            let next = self.fingers.next;
            let start = self.id_space.finger_start(self.me().id, next);
            self.fingers.is_fixing = true;
            self.look_up(start, Goal::Finger(next), None, out);
        }
    }

    /// Stores the result of a finger's lookup. If the lookup failed, the finger keeps its value
    /// until the next pass over the table.
    fn finish_fix_fingers(&mut self, index: u32, found: Option<&Peer>) {
        self.fingers.is_fixing = false;
        self.fingers.next = (index + 1) % self.id_space.bits();
        if let Some(peer) = found {
            self.fingers.set(index, peer);
            self.skip_later_fingers(index, peer); // fast_fingers.rs
        }
    }

    /// Pings the predecessor. If it doesn't respond, [`Self::on_failure`] is called.
    fn check_predecessor(&mut self, out: &mut Outbox<Self>) {
        if let Some(predecessor) = self.predecessor.clone() {
            self.ping(&predecessor, out);
        }
    }

    /// Forgets a failed predecessor. Otherwise `notify` would keep rejecting the live node before
    /// it, because the failed one is closer.
    fn on_failure(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        self.before_failure(peer, out); // additions.rs
        if self.predecessor.as_ref() == Some(peer) {
            self.set_predecessor(None, out);
        }
        self.after_failure(peer, out); // additions.rs
    }

    /// Runs the procedures that the paper calls periodically.
    fn run_round(&mut self, out: &mut Outbox<Self>) {
        self.before_round(out); // additions.rs
        match self.phase {
            Phase::Left => return,
            Phase::Joining(_) => self.create_or_join(out),
            Phase::Member | Phase::Leaving { .. } => {
                self.stabilize(out);
                self.check_predecessor(out);
                self.fix_fingers(out);
                self.count_members(out); // member_count.rs
                out.notify(Upcall::Round);
            }
        }
        // The jitter keeps the nodes from running their rounds in lockstep.
        let period = self.round_interval().mul_f64(self.random.random_range(0.9..1.1));
        out.arm(RingTimer::Stabilize, period);
    }
}

impl Protocol for Ring {
    type Message = Message;
    type Timer = RingTimer;
    type Request = RingRequest;
    type Notification = Upcall;
    type Record = Infallible;
    type View = RingView;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        match input {
            Input::Start | Input::Timeout(RingTimer::Stabilize) => self.run_round(out),
            Input::Message(_, message) => self.on_message(message, out),
            Input::Timeout(RingTimer::Rpc(request_id)) => self.on_timeout(request_id, out),
            Input::Unreachable(node) => self.on_unreachable(node.into(), out),
            Input::Synced(_) => (),
            Input::Transferring(node) => self.on_transferring(node.into(), out),
            Input::Request(RingRequest::FindSuccessor(caller, id)) => {
                self.look_up(id, Goal::Find(caller), None, out);
            }
            Input::Request(RingRequest::SetContacts(peers)) => self.set_contacts(peers),
            Input::Request(RingRequest::WrongPeer(peer)) => self.on_wrong_peer(&peer, out),
        }
    }

    fn view(&self) -> RingView {
        RingView {
            node: self.me().clone(),
            phase: match self.phase {
                Phase::Joining(_) => "joining",
                Phase::Member if self.is_preloading() => "joining",
                Phase::Member if self.is_aside() => "aside",
                Phase::Member => "member",
                Phase::Leaving { .. } => "leaving",
                Phase::Left => "left",
            },
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            fingers: self.fingers.runs(),
            suspected: self.detector.suspected().cloned().collect(),
            member_count: self.member_count.total,
            on_ring: self.member_count.on_ring,
            suspicions: self.detector.suspicions,
            ignored: self.calls.ignored,
        }
    }
}

/// A node's state.
impl Ring {
    /// Creates a node that joins through one of `contacts`, or starts a new ring if there are none.
    ///
    /// # Panics
    ///
    /// Panics if the node's id is outside the id space.
    pub fn new(config: Config, contacts: Vec<Peer>, mut random: StdRng) -> Self {
        let id_space = IdSpace::new(config.bits);
        assert!(id_space.contains(config.me.id), "node {} is outside the id space", config.me.id);
        Self {
            predecessor: None,
            successors: Vec::new(),
            fingers: FingerTable::new(id_space, config.me.clone()),
            phase: Phase::Joining(Joining::default()),
            last_predecessor: None,
            calls: Calls::new(random.random()),
            bootstrap: Bootstrap::new(config.me.id, contacts, random.random()),
            config,
            id_space,
            now: Duration::ZERO,
            random,
            lookups: BTreeMap::new(),
            detector: FailureDetector::default(),
            zave: zave::State::default(),
            announcement: announcement::State::default(),
            merging: merging::State::default(),
            member_count: member_count::State::default(),
            aside: stepping_aside::State::default(),
            preloading: preloading::State::default(),
            detours: detours::State::default(),
        }
    }

    /// The node's own id and address.
    pub fn me(&self) -> &Peer {
        &self.config.me
    }

    /// The node's configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Whether the node has joined, and has neither started to leave nor stepped aside.
    pub fn is_member(&self) -> bool {
        matches!(self.phase, Phase::Member) && !self.is_aside()
    }

    /// The node before this one, if known.
    pub fn predecessor(&self) -> Option<&Peer> {
        self.predecessor.as_ref()
    }

    /// The node after this one, or this node itself if it is alone.
    pub fn successor(&self) -> &Peer {
        self.successors.first().unwrap_or(self.me())
    }

    /// The known nodes after this one, in order. The list is empty if the node is alone.
    pub fn successors(&self) -> &[Peer] {
        &self.successors
    }

    /// Finger `index`, if known: the first node at or after `id + 2^index`.
    pub fn finger(&self, index: u32) -> Option<&Peer> {
        self.fingers.get(index)
    }

    /// The ids that this node is responsible for. After losing its predecessor, the node keeps its
    /// last interval, because a predecessor that only this node can't reach is never replaced.
    pub fn own_interval(&self) -> Option<Interval> {
        let after = match &self.predecessor {
            Some(predecessor) => predecessor.id,
            None if self.successors.is_empty() => self.me().id,
            None => self.last_predecessor?,
        };
        Some(Interval::new(after, self.me().id))
    }

    fn is_responsible_for(&self, id: Id) -> bool {
        self.own_interval().is_some_and(|own| own.contains(id, self.id_space))
    }

    fn is_before_successor(&self, id: Id) -> bool {
        self.id_space.is_between(id, self.me().id, self.successor().id)
    }

    /// Switches to a different successor, which is also the first finger.
    fn set_successor(&mut self, successor: &Peer, out: &mut Outbox<Self>) {
        let former = std::mem::take(&mut self.successors);
        if successor != self.me() {
            self.successors.push(successor.clone());
        }
        self.fingers.set(0, successor);
        out.notify(Upcall::Event(Event::Successor(successor.clone())));
        self.after_new_successor(successor, &former); // additions.rs
    }

    fn set_predecessor(&mut self, predecessor: Option<Peer>, out: &mut Outbox<Self>) {
        if self.predecessor == predecessor {
            return;
        }
        if let Some(peer) = &predecessor {
            self.last_predecessor = Some(peer.id);
        }
        self.predecessor.clone_from(&predecessor);
        out.notify(Upcall::Event(Event::Predecessor(predecessor)));
        self.after_new_predecessor(out); // additions.rs
    }

    /// The response to another node that asks about this node's neighbors.
    pub fn node_info(&self) -> NodeInfo {
        NodeInfo {
            member: self.is_member(),
            leaving: self.is_leaving(),
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            has_space: self.calls.has_space,
            is_aside: self.is_aside(),
            has_many_keys: self.preloading.has_many_keys,
            is_preloading: self.is_preloading(),
            has_slow_disk: self.has_slow_disk(),
        }
    }
}
