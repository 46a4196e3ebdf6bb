//! The failure detector: a node is suspected after several consecutive timeouts, and then treated
//! as dead. A suspicion may be wrong, for example during a partition, so suspected nodes are
//! retried periodically.
//!
//! Only a response ends a suspicion. A request may come from a node that can send but not receive,
//! which is of no more use than a dead one.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::{Chord, Event, Id, Peer, PeerRequest, Purpose, Timer};

/// The maximum number of suspected nodes; the oldest are forgotten first.
const SUSPECTED_LIMIT: usize = 64;
pub(crate) const CONTACTS_LIMIT: usize = 256;
/// Maintenance rounds during which a node that left is remembered, because others may still name
/// it.
const LEFT_TICKS: u32 = 10;

/// The consecutive timeouts of one node.
#[derive(Debug, Default)]
struct Timeouts {
    count: u32,
    /// When the last one was counted.
    last: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    timeouts: BTreeMap<Id, Timeouts>,
    /// Suspected nodes, the oldest first.
    suspected: VecDeque<Peer>,
    /// Nodes that have left, and until when to remember them.
    left: BTreeMap<Id, Duration>,
}

impl FailureDetector {
    pub(crate) fn suspected(&self) -> impl Iterator<Item = &Peer> {
        self.suspected.iter()
    }

    /// Whether a node responded to its last request.
    pub(crate) fn is_responsive(&self, id: Id) -> bool {
        !self.timeouts.contains_key(&id)
    }

    pub(crate) fn is_gone(&self, id: Id) -> bool {
        self.has_left(id) || self.is_suspected(id)
    }

    pub(crate) fn is_suspected(&self, id: Id) -> bool {
        self.suspected.iter().any(|peer| peer.id == id)
    }

    /// Removes a node from the suspected ones. Returns whether it was one.
    pub(crate) fn remove_suspected(&mut self, id: Id) -> bool {
        let before = self.suspected.len();
        self.suspected.retain(|peer| peer.id != id);
        self.suspected.len() < before
    }

    pub(crate) fn remove_left(&mut self, id: Id) {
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

    fn add_left(&mut self, id: Id, until: Duration) {
        self.timeouts.remove(&id);
        self.suspected.retain(|known| known.id != id);
        self.left.insert(id, until);
    }

    pub(crate) fn has_left(&self, id: Id) -> bool {
        self.left.contains_key(&id)
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.left.retain(|_, until| now < *until);
    }
}

impl Chord {
    /// Clears the suspicion of a node that has responded.
    pub(crate) fn mark_alive(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        self.detector.timeouts.remove(&from.id);
        if self.predecessor.as_ref() == Some(from) {
            self.next_predecessor = None;
        }
        if self.detector.remove_suspected(from.id) {
            Self::emit(Event::SuspicionCleared(from.clone()), out);
        }
    }

    /// Asks the sender of a message for its state, if it is suspected or may be the new successor.
    pub(crate) fn check_sender(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        if self.is_member() && self.is_before_successor(from.id) && !self.has_pending(from.id) {
            self.send_request(from, PeerRequest::GetInfo, Purpose::NewSuccessor, out);
        } else if self.detector.is_suspected(from.id) {
            self.ping(from, out);
        }
    }

    /// Whether a node has announced after this time that it leaves.
    pub(crate) fn has_left_since(&self, id: Id, time: Duration) -> bool {
        let memory = self.config.stabilize_interval * LEFT_TICKS;
        self.detector.left.get(&id).is_some_and(|until| time + memory <= *until)
    }

    pub(crate) fn has_pending(&self, id: Id) -> bool {
        self.pending.values().any(|sent| sent.peer.id == id)
    }

    pub(crate) fn on_timeout(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let Some(sent) = self.pending.get(&request_id) else { return };
        let peer = sent.peer.clone();
        let sent_at = sent.since;
        self.on_no_response(request_id, out);
        self.count_timeout(&peer, sent_at, out);
    }

    /// The link to a node broke, so all pending requests to it have failed.
    pub(crate) fn on_unreachable(&mut self, id: Id, out: &mut Outbox<Self>) {
        let is_affected = |sent: &crate::PendingRpc| sent.peer.id == id;
        let request_ids = self.pending.iter().filter(|(_, sent)| is_affected(sent));
        let request_ids = request_ids.map(|(request_id, _)| *request_id).collect::<Vec<_>>();
        let known = self.known_peer(id).or_else(|| {
            let sent = self.pending.get(request_ids.first()?)?;
            Some(sent.peer.clone())
        });
        for request_id in request_ids {
            self.on_no_response(request_id, out);
        }
        if let Some(peer) = known {
            self.count_timeout(&peer, self.now, out);
        }
    }

    /// The requests to a node and its responses wait behind a long message. If they timed out, a
    /// slow link would make the node a suspect, and no large item would ever arrive in time.
    pub(crate) fn on_transferring(&mut self, id: Id, out: &mut Outbox<Self>) {
        for (request_id, _) in self.pending.iter().filter(|(_, sent)| sent.peer.id == id) {
            out.arm(Timer::Rpc(*request_id), self.timeout_for(id));
        }
        self.postpone_resending(id);
    }

    /// The peer with this id if it is in one of the tables.
    fn known_peer(&self, id: Id) -> Option<Peer> {
        let neighbours = self.successors.iter().chain(&self.predecessor);
        neighbours.chain(self.fingers.all()).find(|peer| peer.id == id).cloned()
    }

    /// Counts the timeout of a request. The node is pinged again at once, or suspected after too
    /// many. Requests that were sent before the last timeout do not count, because one short pause
    /// makes all of them time out.
    fn count_timeout(&mut self, peer: &Peer, sent_at: Duration, out: &mut Outbox<Self>) {
        if self.detector.is_gone(peer.id) || self.known_peer(peer.id).is_none() {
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
            self.send_request(peer, PeerRequest::GetInfo, Purpose::Ping, out);
        }
    }

    fn suspect(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        self.totals.suspicions += 1;
        Self::emit(Event::Suspected(peer.clone()), out);
        self.detector.add_suspected(peer.clone());
        self.remove_peer(peer, &[], out);
    }

    /// Removes a node that has left, or whose address belongs to another node.
    pub(crate) fn mark_as_left(
        &mut self,
        peer: &Peer,
        replacements: &[Peer],
        out: &mut Outbox<Self>,
    ) {
        self.detector.add_left(peer.id, self.now + self.config.stabilize_interval * LEFT_TICKS);
        self.remove_peer(peer, replacements, out);
    }

    /// The address of this peer belongs to another node. The peer stays a contact, because an
    /// outdated DNS entry may be the reason.
    pub(crate) fn on_wrong_peer(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        let known = self.known_peer(peer.id);
        if known.is_some_and(|known| known == *peer) || self.detector.is_gone(peer.id) {
            self.mark_as_left(peer, &[], out);
        }
        let sent = self.pending.iter().filter(|(_, sent)| sent.peer == *peer);
        for request_id in sent.map(|(request_id, _)| *request_id).collect::<Vec<_>>() {
            self.on_no_response(request_id, out);
        }
    }

    pub(crate) fn set_contacts(&mut self, peers: Vec<Peer>) {
        let valid = peers
            .into_iter()
            .filter(|peer| peer.id != self.config.me.id && self.id_space.contains(peer.id));
        let peers = valid.take(CONTACTS_LIMIT).collect::<Vec<_>>();
        // A joining node without contacts starts a ring.
        if !peers.is_empty() || !self.is_member() {
            self.contacts = peers;
        }
    }

    pub(crate) fn probe(&mut self, out: &mut Outbox<Self>) {
        if let Some(peer) = self.detector.next_suspected()
            && !self.has_pending(peer.id)
        {
            self.send_request(&peer, PeerRequest::GetInfo, Purpose::Probe, out);
        }
    }
}
