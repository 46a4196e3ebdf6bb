//! Without this addition, a single timeout marks a node as failed. One lost message or a short
//! pause is then enough to move the node's ids to its successor, which doesn't have the keys.
//!
//! With this addition, a node is suspected only after several consecutive timeouts, and is then
//! treated as dead. The suspicion can still be wrong, for example during a partition, so suspected
//! nodes are retried periodically. The `failure-detector` lesson shows both runs.
//!
//! Only a response from the suspected node clears the suspicion. A request is not enough, because
//! its sender might be able to send but not receive, and such a node is no more useful than a dead
//! one.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::Outbox;

use super::{Purpose, Ring, Upcall};
use crate::{Event, Id, Peer, PeerRequest};

/// The maximum number of suspected nodes; the oldest are forgotten first.
const SUSPECTED_LIMIT: usize = 64;

/// The consecutive timeouts of one node.
#[derive(Debug, Default)]
struct Timeouts {
    count: u32,
    /// When the last one was counted.
    last: Duration,
}

#[derive(Debug, Default)]
pub(super) struct FailureDetector {
    timeouts: BTreeMap<Id, Timeouts>,
    /// Suspected nodes, the oldest first.
    suspected: VecDeque<Peer>,
    /// Nodes that have left, each with the time at which to forget it.
    left: BTreeMap<Id, Duration>,
    /// How many times this node has suspected another.
    pub(super) suspicions: u64,
}

impl FailureDetector {
    pub(super) fn suspected(&self) -> impl Iterator<Item = &Peer> {
        self.suspected.iter()
    }

    /// Whether a node responded to its last request.
    pub(super) fn is_responsive(&self, id: Id) -> bool {
        !self.timeouts.contains_key(&id)
    }

    pub(super) fn is_gone(&self, id: Id) -> bool {
        self.left.contains_key(&id) || self.is_suspected(id)
    }

    pub(super) fn is_suspected(&self, id: Id) -> bool {
        self.suspected.iter().any(|peer| peer.id == id)
    }

    /// Stops suspecting a node, and returns whether it was suspected.
    pub(super) fn remove_suspected(&mut self, id: Id) -> bool {
        let before = self.suspected.len();
        self.suspected.retain(|peer| peer.id != id);
        self.suspected.len() < before
    }

    pub(super) fn remove_left(&mut self, id: Id) {
        self.left.remove(&id);
    }

    /// The suspected node that was least recently retried.
    fn next_suspected(&mut self) -> Option<Peer> {
        self.suspected.rotate_left(usize::from(!self.suspected.is_empty()));
        self.suspected.back().cloned()
    }

    fn add_suspected(&mut self, peer: Peer) {
        self.timeouts.remove(&peer.id);
        self.suspected.retain(|known| known.id != peer.id);
        if self.suspected.len() == SUSPECTED_LIMIT {
            self.suspected.pop_front();
        }
        self.suspected.push_back(peer);
    }

    pub(super) fn add_left(&mut self, id: Id, until: Duration) {
        self.timeouts.remove(&id);
        self.suspected.retain(|known| known.id != id);
        self.left.insert(id, until);
    }

    /// The time at which a node that has left will be forgotten.
    pub(super) fn left_until(&self, id: Id) -> Option<Duration> {
        self.left.get(&id).copied()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.left.retain(|_, until| now < *until);
    }
}

impl Ring {
    /// Clears the suspicion of a node that has responded.
    pub(super) fn mark_alive(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        self.detector.timeouts.remove(&from.id);
        if self.predecessor.as_ref() == Some(from) {
            self.zave.next_predecessor = None;
        }
        let was_suspected = self.detector.remove_suspected(from.id);
        if was_suspected {
            out.notify(Upcall::Event(Event::SuspicionCleared(from.clone())));
        }
    }

    /// The peer with this id if it is in one of the tables.
    pub(super) fn known_peer(&self, id: Id) -> Option<Peer> {
        let neighbors = self.successors.iter().chain(&self.predecessor);
        neighbors.chain(self.fingers.all()).find(|peer| peer.id == id).cloned()
    }

    /// Counts a request's timeout, and then either pings the node again or, after too many
    /// timeouts, suspects it. Requests sent before the previous timeout don't count, because one
    /// short pause makes all of them time out.
    pub(super) fn count_timeout(&mut self, peer: &Peer, sent_at: Duration, out: &mut Outbox<Self>) {
        let is_watched = !self.detector.is_gone(peer.id) && self.known_peer(peer.id).is_some();
        if !self.config.additions.failure_detector || !is_watched {
            return;
        }
        let timeouts = self.detector.timeouts.entry(peer.id).or_default();
        if sent_at < timeouts.last {
            return;
        }
        timeouts.count += 1;
        timeouts.last = self.now;
        if self.config.max_timeouts <= timeouts.count {
            self.suspect(peer, out);
        } else {
            self.call(peer, PeerRequest::GetInfo, Purpose::Ping, out);
        }
    }

    fn suspect(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        self.detector.suspicions += 1;
        out.notify(Upcall::Event(Event::Suspected(peer.clone())));
        self.detector.add_suspected(peer.clone());
        self.on_failure(peer, out);
    }

    /// Retries one suspected node.
    pub(super) fn probe_suspected(&mut self, out: &mut Outbox<Self>) {
        let Some(peer) = self.detector.next_suspected() else { return };
        if !self.calls.has_pending(peer.id) {
            self.call(&peer, PeerRequest::GetInfo, Purpose::Probe, out);
        }
    }
}
