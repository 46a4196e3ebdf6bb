//! Maintains predecessor and successors while nodes join, leave and fail.
//!
//! `stabilize`, `notify` and `check_predecessor` are in section IV-E of the paper. Zave corrects
//! them, and calls the handler of `notify` `rectify`. A member requests the predecessor of its
//! first successor, and adopts it as successor if it lies between the two and is a live member. It
//! copies the successor's list. It also offers itself as the successor's predecessor: `notify` and
//! the request for the predecessor are one message here.
//!
//! When all successors are dead, the node continues with the nearest other node that it knows, or
//! alone.
//!
//! The parts of a partitioned ring merge by strong stabilization: periodically a node looks up the
//! successor of its own id through a node that it knows from elsewhere: a finger, a contact, or a
//! suspected node (Liben-Nowell, Balakrishnan, Karger, "Analysis of the Evolution of Peer-to-Peer
//! Systems", 2002; after a partition: Shafaat, Ghodsi, Haridi, "Handling Network Partitions and
//! Mergers in Structured Overlay Networks", 2007).

use protocol::Outbox;
use rand::seq::IndexedRandom as _;

use crate::lookup::Goal;
use crate::{Chord, Event, Id, NodeInfo, Peer, PeerRequest, Phase, Purpose};

/// Maintenance rounds between two checks for a separate ring.
const STRONG_STABILIZE_TICKS: u64 = 4;

impl Chord {
    /// The paper's `stabilize` and `check_predecessor`, followed by the search for separate rings.
    pub(crate) fn stabilize(&mut self, out: &mut Outbox<Self>) {
        self.notify_successor(out);
        self.check_predecessor(out);
        self.probe(out);
        if self.ticks.is_multiple_of(STRONG_STABILIZE_TICKS) && self.is_member() {
            let others = self.fingers.all().chain(&self.successors).chain(&self.contacts);
            let others = others.filter(|peer| self.detector.is_responsive(peer.id));
            let others = others.cloned().collect::<Vec<_>>();
            if let Some(other) = others.choose(&mut self.random) {
                self.strong_stabilize(&other.clone(), out);
            }
        }
    }

    /// Pings the predecessor, so that the failure detector removes it if it is dead.
    fn check_predecessor(&mut self, out: &mut Outbox<Self>) {
        if let Some(predecessor) = self.predecessor.clone() {
            self.ping(&predecessor, out);
        }
    }

    /// The paper's `notify`: offers this node to its first successor as predecessor. The response
    /// names the current one.
    pub(crate) fn notify_successor(&mut self, out: &mut Outbox<Self>) {
        let Some(successor) = self.successors.first().cloned() else {
            // Alone, unless a predecessor has appeared.
            if let Some(peer) = self.predecessor.clone() {
                self.send_request(&peer, PeerRequest::GetInfo, Purpose::NewSuccessor, out);
            }
            return;
        };
        let request = if self.is_member() { PeerRequest::Notify } else { PeerRequest::GetInfo };
        self.send_request(&successor, request, Purpose::Notify, out);
    }

    pub(crate) fn ping(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        if !self.has_pending(peer.id) {
            self.send_request(peer, PeerRequest::GetInfo, Purpose::Ping, out);
        }
    }

    /// Looks up the successor of this node through another node, to find a separate ring.
    fn strong_stabilize(&mut self, other: &Peer, out: &mut Outbox<Self>) {
        let next = self.id_space.after(self.config.me.id, 1);
        self.look_up_through(other, next, Goal::StrongStabilize, out);
    }

    pub(crate) fn is_before_successor(&self, id: Id) -> bool {
        self.id_space.is_between(id, self.config.me.id, self.successor().id)
    }

    /// Zave's `rectify`, the handler of `notify`: the sender may be the predecessor.
    pub(crate) fn rectify(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        if !self.is_member() || self.detector.is_suspected(from.id) {
            return;
        }
        match self.predecessor.clone() {
            None => self.set_predecessor(Some(from.clone()), out),
            Some(known) if known == *from => (),
            Some(known) if self.id_space.is_between(from.id, known.id, self.config.me.id) => {
                self.set_predecessor(Some(from.clone()), out);
            }
            // The sender replaces the current predecessor only if that one is dead.
            Some(known) => {
                self.next_predecessor = Some(from.clone());
                self.ping(&known, out);
            }
        }
    }

    pub(crate) fn on_notify_response(
        &mut self,
        from: &Peer,
        info: NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        if self.successors.first() != Some(from) {
            return;
        }
        if !info.member {
            // The successor has restarted, and can join only through a node that routes around it.
            return self.remove_peer(from, &info.successors, out);
        }
        let me = self.config.me.id;
        let before = info.predecessor;
        self.adopt_successor(from, &info.successors, out);
        let accepted = before
            .as_ref()
            .is_some_and(|peer| peer.id == me || self.id_space.is_between(peer.id, me, from.id));
        self.accepted_by = accepted.then_some(from.id);
        if let Some(peer) = before
            && self.id_space.is_between(peer.id, me, from.id)
        {
            self.send_request(&peer, PeerRequest::GetInfo, Purpose::NewSuccessor, out);
        }
    }

    /// A node that may belong between this one and its successor has responded.
    pub(crate) fn on_new_successor(&mut self, from: &Peer, info: NodeInfo, out: &mut Outbox<Self>) {
        // A leaving node needs a successor too, for its lookups.
        let on_ring = matches!(self.phase, Phase::Member | Phase::Leaving { .. });
        if info.member && on_ring && self.is_before_successor(from.id) {
            self.adopt_successor(from, &info.successors, out);
            self.notify_successor(out);
        }
    }

    pub(crate) fn on_separate_ring(&mut self, found: &Peer, out: &mut Outbox<Self>) {
        if self.is_before_successor(found.id) {
            self.send_request(found, PeerRequest::GetInfo, Purpose::NewSuccessor, out);
        }
    }

    pub(crate) fn on_probe_response(
        &mut self,
        from: &Peer,
        info: &NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        if info.member && self.is_member() {
            self.strong_stabilize(from, out);
        }
    }

    /// Makes `first` the first successor, and appends its successors.
    pub(crate) fn adopt_successor(&mut self, first: &Peer, after: &[Peer], out: &mut Outbox<Self>) {
        let mut successors = vec![first.clone()];
        for peer in after {
            let last = successors.last().map_or(first.id, |peer| peer.id);
            // The list has gone all the way round.
            if successors.len() == self.config.successors()
                || !self.id_space.is_between(peer.id, last, self.config.me.id)
            {
                break;
            }
            if !self.detector.is_gone(peer.id) {
                successors.push(peer.clone());
            }
        }
        self.set_successors(successors, out);
    }

    fn set_successors(&mut self, successors: Vec<Peer>, out: &mut Outbox<Self>) {
        let first = self.successor().clone();
        self.full.retain(|id| successors.iter().any(|peer| peer.id == *id));
        self.successors = successors;
        if *self.successor() != first {
            let successor = self.successor().clone();
            self.fingers.set_first(&successor);
            Self::emit(Event::Successor(successor), out);
        }
    }

    /// Removes a peer from all tables. `replacements` are its successors.
    pub(crate) fn remove_peer(
        &mut self,
        peer: &Peer,
        replacements: &[Peer],
        out: &mut Outbox<Self>,
    ) {
        self.fingers.remove(peer.id);
        self.next_predecessor.take_if(|next| next == peer);
        if self.predecessor.as_ref() == Some(peer) {
            let next = self.next_predecessor.take().filter(|next| !self.detector.is_gone(next.id));
            self.set_predecessor(next, out);
        }
        let Some(at) = self.successors.iter().position(|known| known == peer) else { return };
        let mut rest = self.successors.clone();
        rest.truncate(at);
        let after =
            self.successors[at + 1..].iter().chain(replacements).cloned().collect::<Vec<_>>();
        for next in after {
            let last = rest.last().map_or(self.config.me.id, |peer| peer.id);
            if rest.len() < self.config.successors()
                && self.id_space.is_between(next.id, last, self.config.me.id)
                && !self.detector.is_gone(next.id)
            {
                rest.push(next);
            }
        }
        if rest.is_empty() {
            rest.extend(self.nearest());
        }
        self.set_successors(rest, out);
        if at == 0 && !matches!(self.phase, Phase::Joining(_)) {
            self.notify_successor(out);
        }
    }

    /// The nearest following node among the fingers and the predecessor.
    fn nearest(&self) -> Option<Peer> {
        let known = self.fingers.all().chain(&self.predecessor);
        let known = known.filter(|peer| !self.detector.is_gone(peer.id));
        known.min_by_key(|peer| self.id_space.distance(self.config.me.id, peer.id)).cloned()
    }

    pub(crate) fn set_predecessor(&mut self, predecessor: Option<Peer>, out: &mut Outbox<Self>) {
        if self.predecessor == predecessor {
            return;
        }
        self.next_predecessor = None;
        self.last_predecessor = predecessor.as_ref().map(|peer| peer.id).or(self.last_predecessor);
        self.predecessor.clone_from(&predecessor);
        Self::emit(Event::Predecessor(predecessor), out);
        if self.successors.is_empty() {
            self.notify_successor(out);
        }
    }

    pub(crate) fn on_leave(
        &mut self,
        from: &Peer,
        predecessor: Option<Peer>,
        successors: &[Peer],
        out: &mut Outbox<Self>,
    ) {
        let was_predecessor = self.predecessor.as_ref() == Some(from);
        self.mark_as_left(from, successors, out);
        let me = self.config.me.id;
        if was_predecessor && self.predecessor.is_none() {
            let next = predecessor.filter(|peer| {
                peer.id != me && peer.id != from.id && !self.detector.is_gone(peer.id)
            });
            self.set_predecessor(next, out);
        }
    }
}
