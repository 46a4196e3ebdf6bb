//! Failure detection: a node counts as dead after several successive timeouts. That may be wrong,
//! so it is remembered and retried now and then, because it may belong to a part of the ring that
//! was cut off.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::{Chord, Event, Id, Peer, Purpose, Question};

/// The most suspected nodes; the oldest are forgotten first.
const LOST_LIMIT: usize = 64;
const CONTACTS_LIMIT: usize = 256;
/// Maintenance rounds during which a node that left is remembered, because others may still name
/// it.
const LEFT_TICKS: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Suspicion {
    /// The successive timeouts of each node, and when the last one was counted.
    strikes: BTreeMap<Id, (u32, Duration)>,
    /// Suspected nodes, the oldest first.
    lost: VecDeque<Peer>,
    /// Nodes that have left, and until when to remember them.
    left: BTreeMap<Id, Duration>,
}

impl Suspicion {
    pub(crate) fn lost(&self) -> impl Iterator<Item = &Peer> {
        self.lost.iter()
    }

    /// Whether a node answered its last question.
    pub(crate) fn is_responsive(&self, id: Id) -> bool {
        !self.strikes.contains_key(&id)
    }

    pub(crate) fn is_gone(&self, id: Id) -> bool {
        self.left.contains_key(&id) || self.lost.iter().any(|peer| peer.id == id)
    }

    /// Removes a node from the suspected ones. Returns whether it was one.
    pub(crate) fn remove_lost(&mut self, id: Id) -> bool {
        let before = self.lost.len();
        self.lost.retain(|peer| peer.id != id);
        self.lost.len() < before
    }

    pub(crate) fn remove_left(&mut self, id: Id) {
        self.left.remove(&id);
    }

    /// The suspected node whose last retry is the longest ago.
    fn next_lost(&mut self) -> Option<Peer> {
        self.lost.rotate_left(usize::from(!self.lost.is_empty()));
        self.lost.back().cloned()
    }

    fn add_lost(&mut self, peer: Peer) {
        self.strikes.remove(&peer.id);
        self.lost.retain(|known| known.id != peer.id);
        if self.lost.len() == LOST_LIMIT {
            self.lost.pop_front();
        }
        self.lost.push_back(peer);
    }

    fn add_left(&mut self, id: Id, until: Duration) {
        self.strikes.remove(&id);
        self.lost.retain(|known| known.id != id);
        self.left.insert(id, until);
    }

    pub(crate) fn has_recent_leavers(&self) -> bool {
        !self.left.is_empty()
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.left.retain(|_, until| now < *until);
    }
}

impl Chord {
    /// Clears the suspicion of a node that has sent a message.
    pub(crate) fn mark_alive(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        self.suspicion.strikes.remove(&from.id);
        if self.leaves_without_successor() {
            // The node may take over the keys. It remains suspected until it has said so.
            if !self.has_pending(from.id) {
                self.ask(from, Question::Describe, Purpose::Probe, out);
            }
            return;
        }
        if self.suspicion.remove_lost(from.id) {
            Self::emit(Event::Returned(from.clone()), out);
        }
        // The node may be the new successor if it is a member.
        if self.is_member() && self.is_before_successor(from.id) && !self.has_pending(from.id) {
            self.ask(from, Question::Describe, Purpose::Candidate, out);
        }
    }

    pub(crate) fn has_pending(&self, id: Id) -> bool {
        self.pending.values().any(|asked| asked.peer.id == id)
    }

    /// Detects that this process was suspended. Another node may have answered for its interval
    /// meanwhile, so the successor must accept it again and the replicas must be compared before it
    /// continues.
    pub(crate) fn detect_suspension(&mut self) {
        let longest = self.config.stabilise + self.config.patience;
        if self.now <= self.last_tick + longest || self.successors.is_empty() {
            return;
        }
        self.last_tick = self.now;
        self.ready = None;
        self.accepted_by = None;
        self.synced.clear();
    }

    pub(crate) fn on_timeout(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let Some(asked) = self.pending.get(&request_id) else { return };
        let (peer, asked_at) = (asked.peer.clone(), asked.since);
        self.on_no_answer(request_id, out);
        self.count_timeout(&peer, asked_at, out);
    }

    /// The link to a node broke, so all pending questions to it have failed.
    pub(crate) fn on_unreachable(&mut self, id: Id, out: &mut Outbox<Self>) {
        let lost = |asked: &crate::PendingQuestion| asked.peer.id == id;
        let request_ids = self.pending.iter().filter(|(_, asked)| lost(asked));
        let request_ids = request_ids.map(|(request_id, _)| *request_id).collect::<Vec<_>>();
        let known = self.known_peer(id).or_else(|| {
            let asked = self.pending.get(request_ids.first()?)?;
            Some(asked.peer.clone())
        });
        for request_id in request_ids {
            self.on_no_answer(request_id, out);
        }
        if let Some(peer) = known {
            self.count_timeout(&peer, self.now, out);
        }
    }

    /// The peer with this id if it is in one of the tables.
    fn known_peer(&self, id: Id) -> Option<Peer> {
        let ours = self.successors.iter().chain(&self.predecessor);
        ours.chain(self.fingers.all()).find(|peer| peer.id == id).cloned()
    }

    /// Counts the timeout of a question. The node is pinged again at once, or suspected after too
    /// many. Questions that were sent before the last timeout do not count, because one short pause
    /// makes all of them time out. So others suspect a suspended node only after a time that it
    /// notices itself.
    fn count_timeout(&mut self, peer: &Peer, asked_at: Duration, out: &mut Outbox<Self>) {
        if self.suspicion.is_gone(peer.id) || self.known_peer(peer.id).is_none() {
            return;
        }
        let (strikes, last) = self.suspicion.strikes.entry(peer.id).or_default();
        if asked_at < *last {
            return;
        }
        *strikes += 1;
        *last = self.now;
        if self.config.strikes <= *strikes {
            self.suspect(peer, out);
        } else {
            self.ask(peer, Question::Describe, Purpose::Ping, out);
        }
    }

    fn suspect(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        self.totals.suspected += 1;
        Self::emit(Event::Suspected(peer.clone()), out);
        self.suspicion.add_lost(peer.clone());
        self.primaries.remove(&peer.id);
        self.remove_peer(peer, &[], out);
    }

    /// Removes a node that has left, or whose address belongs to another node.
    pub(crate) fn mark_as_left(&mut self, peer: &Peer, instead: &[Peer], out: &mut Outbox<Self>) {
        self.suspicion.add_left(peer.id, self.now + self.config.stabilise * LEFT_TICKS);
        self.primaries.remove(&peer.id);
        self.remove_peer(peer, instead, out);
    }

    /// The address of this peer belongs to another node. The peer stays a contact, because an
    /// outdated DNS entry may be the reason.
    pub(crate) fn on_mistaken(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        let known = self.known_peer(peer.id);
        if known.is_some_and(|known| known == *peer) || self.suspicion.is_gone(peer.id) {
            self.mark_as_left(peer, &[], out);
        }
        let asked = self.pending.iter().filter(|(_, asked)| asked.peer == *peer);
        for request_id in asked.map(|(request_id, _)| *request_id).collect::<Vec<_>>() {
            self.on_no_answer(request_id, out);
        }
    }

    pub(crate) fn set_contacts(&mut self, peers: Vec<Peer>) {
        let strangers = peers
            .into_iter()
            .filter(|peer| peer.id != self.config.me.id && self.circle.contains(peer.id));
        let peers = strangers.take(CONTACTS_LIMIT).collect::<Vec<_>>();
        if !peers.is_empty() {
            self.contacts = peers;
        }
    }

    pub(crate) fn probe(&mut self, out: &mut Outbox<Self>) {
        if let Some(peer) = self.suspicion.next_lost()
            && !self.has_pending(peer.id)
        {
            self.ask(&peer, Question::Describe, Purpose::Probe, out);
        }
    }
}
