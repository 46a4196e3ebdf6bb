//! Voluntary departures (section IV-E.4).
//!
//! A leaving node introduces its predecessor and its successor to each other, so the ring closes
//! without waiting for a timeout. The layer above decides when the node leaves, because that layer
//! has to move the keys too.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::Outbox;

use super::{Phase, Purpose, Ring, Upcall};
use crate::{Id, NodeInfo, Peer, PeerRequest};

/// How many rounds to remember a node that has left, since other nodes may still refer to it.
const LEFT_ROUNDS: u32 = 10;

impl Ring {
    /// Whether the node has begun to leave.
    pub fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving { .. } | Phase::Left)
    }

    /// Whether another node has recently announced that it is leaving.
    pub fn has_left(&self, id: Id) -> bool {
        self.detector.left_until(id).is_some()
    }

    /// Whether a node's `Notify` counts. The announcement of its departure may have overtaken that
    /// message, and without a failure detector, it would then stay the predecessor forever.
    pub fn may_become_predecessor(&self, id: Id) -> bool {
        if self.config.additions.failure_detector {
            !self.detector.is_suspected(id)
        } else {
            !self.has_left(id)
        }
    }

    pub(super) fn begin_leaving(&mut self, out: &mut Outbox<Self>) {
        match self.phase {
            Phase::Joining(_) => self.finish_leaving(out),
            Phase::Member => self.phase = Phase::Leaving { since: self.now, has_announced: false },
            Phase::Leaving { .. } | Phase::Left => (),
        }
    }

    /// Tells the neighbors and `peers` that this node is leaving, at most once per round.
    pub(super) fn announce_leave(&mut self, peers: BTreeSet<Peer>, out: &mut Outbox<Self>) {
        let Phase::Leaving { since, has_announced: false } = self.phase else { return };
        self.phase = Phase::Leaving { since, has_announced: true };
        self.send_leave(peers, Purpose::Leave, out);
    }

    /// Introduces the neighbors to each other, and tells `peers` too.
    pub(super) fn send_leave(
        &mut self,
        mut peers: BTreeSet<Peer>,
        purpose: Purpose,
        out: &mut Outbox<Self>,
    ) {
        let predecessor = self.predecessor.clone();
        let successors = self.successors.clone();
        peers.extend(predecessor.iter().chain(successors.first()).cloned());
        let request = PeerRequest::Leave { predecessor, successors };
        for peer in peers {
            self.call(&peer, request.clone(), purpose, out);
        }
    }

    /// Allows another announcement, in case the last one was lost.
    pub(super) fn repeat_leave(&mut self) {
        if let Phase::Leaving { has_announced, .. } = &mut self.phase {
            *has_announced = false;
        }
    }

    pub(super) fn finish_leaving(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Left;
        out.notify(Upcall::Left);
    }

    /// Handles another node's announcement that it is leaving, which names its neighbors.
    pub(super) fn on_leave(
        &mut self,
        from: &Peer,
        predecessor: Option<Peer>,
        successors: &[Peer],
        out: &mut Outbox<Self>,
    ) {
        let was_predecessor = self.predecessor.as_ref() == Some(from);
        self.mark_as_left(from, successors, out);
        let me = self.me().id;
        if was_predecessor && self.predecessor.is_none() {
            let next = predecessor.filter(|peer| {
                peer.id != me && peer.id != from.id && !self.detector.is_gone(peer.id)
            });
            self.set_predecessor(next, out);
        }
    }

    /// Every [`NodeInfo`] response also reveals whether its sender is leaving or has come back.
    pub(super) fn note_departure(
        &mut self,
        from: &Peer,
        info: &mut NodeInfo,
        sent_at: Duration,
        out: &mut Outbox<Self>,
    ) {
        let memory = self.config.stabilize_interval * LEFT_ROUNDS;
        // The response may be older than the announcement.
        info.member &=
            self.detector.left_until(from.id).is_none_or(|until| until < sent_at + memory);
        if info.member {
            self.detector.remove_left(from.id);
        }
        if info.leaving {
            self.on_leave(from, info.predecessor.clone(), &info.successors, out);
        }
    }

    /// Handles the discovery that `peer`'s address belongs to a different node. The peer remains a
    /// contact, because a stale DNS entry may be to blame.
    pub(super) fn on_wrong_peer(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        let known = self.known_peer(peer.id);
        if known.is_some_and(|known| known == *peer) || self.detector.is_gone(peer.id) {
            self.mark_as_left(peer, &[], out);
        }
        for request_id in self.calls.pending_where(|call| call.peer == *peer) {
            self.on_no_response(request_id, out);
        }
    }

    fn mark_as_left(&mut self, peer: &Peer, replacements: &[Peer], out: &mut Outbox<Self>) {
        self.detector.add_left(peer.id, self.now + self.config.stabilize_interval * LEFT_ROUNDS);
        self.remove_peer(peer, replacements, out);
    }
}
