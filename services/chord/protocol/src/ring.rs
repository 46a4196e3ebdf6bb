//! The ring of Stoica et al., "Chord: A Scalable Peer-to-Peer Lookup Protocol for Internet
//! Applications" (2003), sections IV-D and IV-E.1, under the names of the paper.
//!
//! The ring does one thing: it finds the successor of an id, the first node at or after it. Lookups
//! are right if each node knows its own successor, which [`Ring::stabilize`] maintains. Fingers
//! only make them fast: O(log N) hops. Any sequence of joins ends in one ordered ring. A crash does
//! not, because the predecessor of the crashed node knows no other successor.
//!
//! The paper's remote calls are a request and a response here, so a procedure that waits has two
//! halves. `calls` and `lookup` carry the messages. A line with `additions` leads to a file that
//! the paper's pseudocode does not have; skip it on a first reading.

mod announcement;
mod bootstrap;
mod calls;
mod failure_detector;
mod fast_fingers;
mod finger_table;
mod handle;
mod interface;
mod leave;
mod list_routing;
mod lookup;
mod member_count;
mod merging;
mod retries;
mod successor_list;
mod zave;

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{Input, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

use self::bootstrap::{Bootstrap, Joining};
use self::calls::{Calls, Purpose};
use self::failure_detector::FailureDetector;
use self::finger_table::FingerTable;
pub(crate) use self::handle::RingHandle;
pub use self::interface::{Caller, RingRequest, RingTimer, RingView, Upcall};
use self::lookup::{Goal, Lookup};
use crate::{
    Config, Event, Id, IdSpace, Interval, Message, NodeInfo, Peer, PeerRequest, Reason, Record,
};

/// A node of the ring, without keys.
#[derive(Debug)]
pub struct Ring {
    predecessor: Option<Peer>,
    /// The successor; empty while that is the node itself. Only `successor_list` adds more.
    successors: Vec<Peer>,
    /// Finger i is the successor of n + 2^(i−1). The code counts them from 0.
    fingers: FingerTable,
    phase: Phase,

    config: Config,
    id_space: IdSpace,
    now: Duration,
    random: StdRng,
    bootstrap: Bootstrap,
    calls: Calls,
    lookups: BTreeMap<RequestId, Lookup>,

    detector: FailureDetector,
    zave: zave::State,
    merging: merging::State,
    member_count: member_count::State,
}

#[derive(Debug)]
enum Phase {
    /// It looks for its successor.
    Joining(Joining),
    /// It has a successor. The other nodes may not know it yet.
    Member,
    /// It hands over its keys.
    Leaving {
        since: Duration,
        /// Whether it has notified the other nodes in this round.
        has_announced: bool,
    },
    Left,
}

/// Lookups (section IV-D).
impl Ring {
    /// One step of a lookup: the successor of `id` if this node knows it, and otherwise the node
    /// to ask next.
    fn find_successor(&self, id: Id) -> Option<(Peer, Reason)> {
        // The pseudocode lacks this case, and sends such a lookup once round the ring.
        if self.own_interval().is_some_and(|own| own.contains(id, self.id_space)) {
            return Some((self.me().clone(), Reason::Responsible));
        }
        let successor = self.successor();
        if Interval::new(self.me().id, successor.id).contains(id, self.id_space) {
            return Some((successor.clone(), Reason::Responsible));
        }
        self.closest_preceding_node(id)
    }

    /// The highest finger between this node and `id`. It at least halves the distance to the node
    /// before `id`. A finger must not pass the id, because only that node knows for sure which
    /// node follows it: an old finger may skip a new node.
    fn closest_preceding_node(&self, id: Id) -> Option<(Peer, Reason)> {
        (0..self.id_space.bits()).rev().find_map(|index| {
            let finger = self.fingers.get(index)?;
            let precedes = self.id_space.is_between(finger.id, self.me().id, id);
            precedes.then(|| (finger.clone(), Reason::Finger(index)))
        })
    }
}

/// Joins and stabilization (section IV-E.1).
impl Ring {
    /// Starts a new ring, in which this node has no predecessor and is its own successor.
    fn create(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Member;
        self.report_creation(out);
    }

    /// Asks any node of the ring for the successor of this one.
    fn join(&mut self, contact: &Peer, out: &mut Outbox<Self>) {
        self.look_up(self.id_to_join(), Goal::Join, Some(contact), out);
    }

    /// The join is complete although no other node knows of it. Stabilization does the rest, so
    /// that nodes can join at the same time without any lock.
    fn finish_join(&mut self, successor: &Peer, out: &mut Outbox<Self>) {
        if self.config.additions.zave || self.config.additions.announcement {
            return self.ask_before_joining(successor, out);
        }
        self.phase = Phase::Member;
        self.set_successors(vec![successor.clone()], out);
        self.report_join(None, out);
    }

    /// Asks the successor for its predecessor. This is how a node learns that another one has
    /// joined just after it.
    fn stabilize(&mut self, out: &mut Outbox<Self>) {
        if let Some(successor) = self.successors.first().cloned() {
            self.call(&successor, self.stabilize_request(), Purpose::Stabilize, out);
        } else {
            // The node is its own successor, so it needs no message.
            self.finish_stabilize(self.predecessor.clone(), out);
        }
    }

    /// Takes `x`, the predecessor of the successor, as successor if it is nearer. Then notifies the
    /// successor, which would otherwise never learn of this node.
    fn finish_stabilize(&mut self, x: Option<Peer>, out: &mut Outbox<Self>) {
        let x = x.filter(|x| self.is_before_successor(x.id));
        if self.config.additions.zave {
            return self.ask_before_adopting(x.as_ref(), out);
        }
        // The successor may not have heard yet that `x` has left.
        if let Some(x) = x.filter(|x| !self.has_left(x.id)) {
            self.adopt_successor(&x, &self.successors.clone(), out);
        }
        // A leaving node must not become a predecessor again.
        if let Some(successor) = self.successors.first().filter(|_| self.is_member()).cloned() {
            self.call(&successor, PeerRequest::Notify, Purpose::Ping, out);
        }
    }

    /// `from` thinks that it might be the predecessor. It is only if it is nearer than the present
    /// one. Otherwise a node that has not yet learned of a newcomer would displace it again.
    fn notify(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        let is_nearer = |known: &Peer| self.id_space.is_between(from.id, known.id, self.me().id);
        if self.predecessor.as_ref().is_none_or(is_nearer) {
            self.set_predecessor(Some(from.clone()), out);
        } else if self.config.additions.zave {
            self.rectify(from, out);
        }
    }

    /// Looks up the next finger, one in each round. Without it, lookups stay right, but crawl from
    /// successor to successor through the nodes that have joined since.
    fn fix_fingers(&mut self, out: &mut Outbox<Self>) {
        if !self.is_member() || self.fingers.is_fixing {
            return;
        }
        if self.config.additions.fast_fingers {
            return self.fix_several_fingers(out);
        }
        let next = self.fingers.next;
        self.fingers.is_fixing = true;
        self.look_up(self.id_space.finger_start(self.me().id, next), Goal::Finger(next), None, out);
    }

    /// If the lookup has failed, the finger stays as it is until the next pass over the table.
    fn finish_fix_fingers(&mut self, index: u32, found: Option<&Peer>) {
        self.fingers.is_fixing = false;
        self.fingers.next = (index + 1) % self.id_space.bits();
        if let Some(peer) = found.filter(|peer| !self.detector.is_gone(peer.id)) {
            self.set_finger(index, peer);
        }
    }

    /// Pings the predecessor. If it does not respond, [`Self::on_failure`] follows.
    fn check_predecessor(&mut self, out: &mut Outbox<Self>) {
        if let Some(predecessor) = self.predecessor.clone() {
            self.ping(&predecessor, out);
        }
    }

    /// A failed predecessor is forgotten. Otherwise `notify` would reject the live node before it
    /// forever, because the failed one is nearer.
    fn on_failure(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        if self.config.additions.successor_list {
            self.remove_peer(peer, &[], out);
        } else if self.predecessor.as_ref() == Some(peer) {
            self.set_predecessor(None, out);
        }
    }

    /// The procedures that the paper calls periodically.
    fn run_round(&mut self, out: &mut Outbox<Self>) {
        self.detector.expire(self.now);
        self.merging.rounds += 1;
        match self.phase {
            Phase::Left => return,
            Phase::Joining(_) => self.create_or_join(out),
            Phase::Member | Phase::Leaving { .. } => {
                self.stabilize(out);
                self.check_predecessor(out);
                self.look_for_other_rings(out);
                self.fix_fingers(out);
                self.count_members(out);
                self.repeat_leave();
                out.notify(Upcall::Round);
            }
        }
        // Jitter, so that nodes do not synchronise.
        let period = self.config.stabilize_interval.mul_f64(self.random.random_range(0.9..1.1));
        out.arm(RingTimer::Stabilize, period);
    }
}

impl Protocol for Ring {
    type Message = Message;
    type Timer = RingTimer;
    type Request = RingRequest;
    type Notification = Upcall;
    type Record = Record;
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

/// The state of a node.
impl Ring {
    /// A node that joins through one of these contacts, or creates a ring if there are none.
    ///
    /// # Panics
    ///
    /// If the id is outside the circle.
    pub fn new(config: Config, contacts: Vec<Peer>, mut random: StdRng) -> Self {
        let id_space = IdSpace::new(config.bits);
        assert!(id_space.contains(config.me.id), "node {} is outside the id space", config.me.id);
        Self {
            predecessor: None,
            successors: Vec::new(),
            fingers: FingerTable::new(id_space, config.me.clone()),
            phase: Phase::Joining(Joining::default()),
            calls: Calls::new(random.random()),
            bootstrap: Bootstrap::new(config.me.id, contacts, random.random()),
            config,
            id_space,
            now: Duration::ZERO,
            random,
            lookups: BTreeMap::new(),
            detector: FailureDetector::default(),
            zave: zave::State::default(),
            merging: merging::State::default(),
            member_count: member_count::State::default(),
        }
    }

    /// The node's own id and address.
    pub fn me(&self) -> &Peer {
        &self.config.me
    }

    /// Its configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Whether the node has joined, and has not begun to leave.
    pub fn is_member(&self) -> bool {
        matches!(self.phase, Phase::Member)
    }

    /// The node before this one, if known.
    pub fn predecessor(&self) -> Option<&Peer> {
        self.predecessor.as_ref()
    }

    /// The node after this one; the node itself when it is alone.
    pub fn successor(&self) -> &Peer {
        self.successors.first().unwrap_or(self.me())
    }

    /// The known nodes after this one, in order; empty when it is alone.
    pub fn successors(&self) -> &[Peer] {
        &self.successors
    }

    /// Finger `index`, if known: the first node at or after `id + 2^index`.
    pub fn finger(&self, index: u32) -> Option<&Peer> {
        self.fingers.get(index)
    }

    /// The ids whose successor this node is. Without a predecessor it keeps the last interval,
    /// because a predecessor that only this node cannot reach is never replaced.
    pub fn own_interval(&self) -> Option<Interval> {
        let after = match &self.predecessor {
            Some(predecessor) => predecessor.id,
            None if self.successors.is_empty() => self.me().id,
            None => self.detector.last_predecessor?,
        };
        Some(Interval::new(after, self.me().id))
    }

    fn is_before_successor(&self, id: Id) -> bool {
        self.id_space.is_between(id, self.me().id, self.successor().id)
    }

    fn set_successors(&mut self, successors: Vec<Peer>, out: &mut Outbox<Self>) {
        let before = self.successor().clone();
        self.successors = successors;
        if *self.successor() != before {
            let successor = self.successor().clone();
            self.set_first_finger(&successor);
            out.notify(Upcall::Event(Event::Successor(successor)));
        }
    }

    fn set_predecessor(&mut self, predecessor: Option<Peer>, out: &mut Outbox<Self>) {
        if self.predecessor == predecessor {
            return;
        }
        self.zave.next_predecessor = None;
        if let Some(peer) = &predecessor {
            self.detector.last_predecessor = Some(peer.id);
        }
        self.predecessor.clone_from(&predecessor);
        out.notify(Upcall::Event(Event::Predecessor(predecessor)));
        if self.config.additions.announcement && self.successors.is_empty() {
            self.stabilize(out);
        }
    }

    /// What this node tells another one that asks for its neighbours.
    pub(crate) fn node_info(&self) -> NodeInfo {
        NodeInfo {
            member: self.is_member(),
            leaving: self.is_leaving(),
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
            has_space: self.calls.has_space,
        }
    }
}
