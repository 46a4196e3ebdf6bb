//! Maintains predecessor and successors while nodes join, leave and fail.
//!
//! Stabilise and rectify are Zave's. A member asks its first successor for that node's predecessor,
//! and adopts it if it lies between the two and is a live member. It copies the successor's list.
//! It also offers itself as the successor's predecessor: the paper's *notify* and the request for
//! the predecessor are one question here.
//!
//! When all successors are dead, the node continues with the nearest other node that it knows, or
//! alone.
//!
//! Two separate rings merge by strong stabilisation: now and then a node asks another one that it
//! knows from elsewhere (a finger, a contact, a lost node) for the successor of its own id
//! (Liben-Nowell, Balakrishnan, Karger, "Analysis of the Evolution of Peer-to-Peer Systems", 2002;
//! after a partition: Shafaat, Ghodsi, Haridi, "Handling Network Partitions and Mergers in
//! Structured Overlay Networks", 2007).

use protocol::Outbox;
use rand::seq::IndexedRandom as _;

use crate::lookup::Goal;
use crate::{Chord, Description, Event, Id, Interval, Peer, Phase, Purpose, Question};

/// Maintenance rounds between two checks for a separate ring.
const STRONG_STABILISE_TICKS: u64 = 4;

impl Chord {
    pub(crate) fn stabilise(&mut self, out: &mut Outbox<Self>) {
        self.notify_successor(out);
        if let Some(predecessor) = self.predecessor.clone() {
            self.ping(&predecessor, out);
        }
        self.probe(out);
        if self.ticks.is_multiple_of(STRONG_STABILISE_TICKS) && self.is_member() {
            let others = self.fingers.all().chain(&self.successors).chain(&self.contacts);
            let others = others.filter(|peer| self.suspicion.is_responsive(peer.id));
            let others = others.cloned().collect::<Vec<_>>();
            if let Some(other) = others.choose(&mut self.random) {
                self.strong_stabilise(&other.clone(), out);
            }
        }
    }

    /// Offers this node to its first successor as predecessor, and asks for the current one.
    pub(crate) fn notify_successor(&mut self, out: &mut Outbox<Self>) {
        let Some(successor) = self.successors.first().cloned() else {
            // Alone, unless a predecessor has appeared.
            return match self.predecessor.clone() {
                Some(peer) => self.ask(&peer, Question::Describe, Purpose::Candidate, out),
                None => self.hand_over(out),
            };
        };
        let question = match self.phase {
            Phase::Member => Question::Notify,
            Phase::Leaving(_) if self.is_announcing_leave() => return,
            Phase::Leaving(_) => Question::TakeOver(self.successors.clone()),
            Phase::Joining(_) | Phase::Left => Question::Describe,
        };
        self.ask(&successor, question, Purpose::Notify, out);
    }

    pub(crate) fn ping(&mut self, peer: &Peer, out: &mut Outbox<Self>) {
        if !self.has_pending(peer.id) {
            self.ask(peer, Question::Describe, Purpose::Ping, out);
        }
    }

    /// Asks another node for the successor of this one, to find a separate ring.
    fn strong_stabilise(&mut self, other: &Peer, out: &mut Outbox<Self>) {
        let next = self.circle.after(self.config.me.id, 1);
        self.look_up_through(other, next, Goal::StrongStabilise, out);
    }

    pub(crate) fn is_before_successor(&self, id: Id) -> bool {
        self.circle.is_between(id, self.config.me.id, self.successor().id)
    }

    /// Zave's rectify: the sender may be the predecessor.
    pub(crate) fn on_notify(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        if !self.is_member() {
            return;
        }
        match self.predecessor.clone() {
            None => self.set_predecessor(Some(from.clone()), out),
            Some(known) if known == *from => (),
            Some(known) if self.circle.is_between(from.id, known.id, self.config.me.id) => {
                self.set_predecessor(Some(from.clone()), out);
            }
            // Only if the current predecessor is dead.
            Some(known) => {
                self.next_predecessor = Some(from.clone());
                self.ping(&known, out);
            }
        }
    }

    pub(crate) fn on_notified(
        &mut self,
        from: &Peer,
        description: Description,
        out: &mut Outbox<Self>,
    ) {
        if self.successors.first() != Some(from) {
            return;
        }
        if description.leaving && self.is_leaving() {
            return self.skip_leaving(from, &description.successors, out);
        }
        if !description.member {
            // The successor restarted and joins again, or is about to leave. A node that knows no
            // other waits for it.
            let others = self.successors.iter().chain(self.fingers.all()).chain(&self.predecessor);
            return match others.filter(|peer| *peer != from).count() {
                0 => self.ping(from, out),
                _ => self.remove_peer(from, &description.successors, out),
            };
        }
        let me = self.config.me.id;
        let before = description.predecessor;
        self.adopt_successor(from, &description.successors, out);
        let accepted = before
            .as_ref()
            .is_some_and(|peer| peer.id == me || self.circle.is_between(peer.id, me, from.id));
        self.set_accepted(accepted.then_some(from.id), out);
        if let Some(peer) = before
            && self.circle.is_between(peer.id, me, from.id)
        {
            self.ask(&peer, Question::Describe, Purpose::Candidate, out);
        }
        self.hand_over(out);
    }

    /// A node that may belong between this one and its successor has answered.
    pub(crate) fn on_candidate(
        &mut self,
        from: &Peer,
        description: Description,
        out: &mut Outbox<Self>,
    ) {
        // A leaving node needs the right successor too, to hand over its keys.
        let on_ring = matches!(self.phase, Phase::Member | Phase::Leaving(_));
        if description.member && on_ring && self.is_before_successor(from.id) {
            self.adopt_successor(from, &description.successors, out);
            self.notify_successor(out);
        }
    }

    pub(crate) fn on_separate_ring(&mut self, found: &Peer, out: &mut Outbox<Self>) {
        if self.is_before_successor(found.id) {
            self.ask(found, Question::Describe, Purpose::Candidate, out);
        }
    }

    pub(crate) fn on_probed(
        &mut self,
        from: &Peer,
        description: &Description,
        out: &mut Outbox<Self>,
    ) {
        match self.phase {
            _ if !description.member => (),
            Phase::Member => self.strong_stabilise(from, out),
            // A successor for the keys was found after all.
            Phase::Leaving(_) if self.leaves_without_successor() => {
                self.suspicion.remove_lost(from.id);
                self.adopt_successor(from, &description.successors, out);
                self.hand_over(out);
            }
            Phase::Joining(_) | Phase::Leaving(_) | Phase::Left => (),
        }
    }

    /// Makes `first` the first successor, and appends its successors.
    pub(crate) fn adopt_successor(&mut self, first: &Peer, after: &[Peer], out: &mut Outbox<Self>) {
        let mut successors = vec![first.clone()];
        for peer in after {
            let last = successors.last().map_or(first.id, |peer| peer.id);
            // The list has gone all the way round.
            if successors.len() == self.config.replicas
                || !self.circle.is_between(peer.id, last, self.config.me.id)
            {
                break;
            }
            if !self.suspicion.is_gone(peer.id) {
                successors.push(peer.clone());
            }
        }
        self.set_successors(successors, out);
    }

    fn set_successors(&mut self, successors: Vec<Peer>, out: &mut Outbox<Self>) {
        let first = self.successor().clone();
        self.full.retain(|id| successors.iter().any(|peer| peer.id == *id));
        let changed = self.successors != successors;
        self.successors = successors;
        if *self.successor() != first {
            let successor = self.successor().clone();
            self.fingers.set_first(&successor);
            Self::emit(Event::Successor(successor), out);
        }
        if changed {
            self.resend_writes(out);
            self.try_become_ready(out);
        }
    }

    /// Removes a peer from all tables. `instead` are its successors, which replace it in the list.
    pub(crate) fn remove_peer(&mut self, peer: &Peer, instead: &[Peer], out: &mut Outbox<Self>) {
        self.fingers.remove(peer.id);
        self.next_predecessor.take_if(|next| next == peer);
        if self.predecessor.as_ref() == Some(peer) {
            let next_predecessor = self.next_predecessor.take();
            let next_predecessor = next_predecessor
                .filter(|next_predecessor| !self.suspicion.is_gone(next_predecessor.id));
            self.set_predecessor(next_predecessor, out);
        }
        let Some(at) = self.successors.iter().position(|known| known == peer) else { return };
        let mut rest = self.successors.clone();
        rest.truncate(at);
        let after = self.successors[at + 1..].iter().chain(instead).cloned().collect::<Vec<_>>();
        for next in after {
            let last = rest.last().map_or(self.config.me.id, |peer| peer.id);
            if rest.len() < self.config.replicas
                && self.circle.is_between(next.id, last, self.config.me.id)
                && !self.suspicion.is_gone(next.id)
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
        let known = known.filter(|peer| !self.suspicion.is_gone(peer.id));
        known.min_by_key(|peer| self.circle.distance(self.config.me.id, peer.id)).cloned()
    }

    pub(crate) fn set_predecessor(&mut self, predecessor: Option<Peer>, out: &mut Outbox<Self>) {
        if self.predecessor == predecessor {
            return;
        }
        self.next_predecessor = None;
        self.predecessor = predecessor.clone();
        Self::emit(Event::Predecessor(predecessor.clone()), out);
        let Some(predecessor) = predecessor else {
            // Not ready until the predecessor is known, unless the node is alone.
            self.ready = None;
            return self.try_become_ready(out);
        };
        let own = Interval::new(predecessor.id, self.config.me.id);
        match self.ready {
            Some(ready) if ready.covers(own, self.circle) => self.ready = Some(own),
            Some(_) | None => {
                self.ready = None;
                self.synced.clear();
                self.compare_replicas(out);
                self.try_become_ready(out);
            }
        }
        if self.successors.is_empty() {
            self.notify_successor(out);
        }
    }

    /// Records whether the first successor accepts this node as predecessor. Before it does, it may
    /// have answered for this node's interval, so the keys must be compared again afterwards.
    fn set_accepted(&mut self, by: Option<Id>, out: &mut Outbox<Self>) {
        let agrees_now = by.is_some() && self.accepted_by != by;
        self.accepted_by = by;
        if by.is_none() {
            self.ready = None;
        } else if agrees_now && self.ready.is_none() {
            self.synced.clear();
            self.compare_replicas(out);
        }
    }

    /// Starts to answer requests if the successor has accepted this node and all replicas have been
    /// compared.
    pub(crate) fn try_become_ready(&mut self, out: &mut Outbox<Self>) {
        let confirmed = |peer: &Peer| self.synced.contains(&peer.id);
        let Some(own) = self.own_interval() else { return };
        let whole = self.successors.is_empty() && self.predecessor.is_none();
        let accepted = self.accepted_by.is_some_and(|by| by == self.successor().id);
        let all = whole || (accepted && self.successors.iter().all(confirmed));
        if self.ready.is_none() && self.is_member() && all {
            self.ready = Some(own);
            Self::emit(Event::Ready(own), out);
        }
    }

    pub(crate) fn on_leave(
        &mut self,
        from: &Peer,
        predecessor: Option<Peer>,
        successors: Vec<Peer>,
        out: &mut Outbox<Self>,
    ) {
        let was_before = self.predecessor.as_ref() == Some(from);
        self.mark_as_left(from, &successors, out);
        let me = self.config.me.id;
        if was_before && self.predecessor.is_none() {
            let next = predecessor.filter(|peer| {
                peer.id != me && peer.id != from.id && !self.suspicion.is_gone(peer.id)
            });
            self.set_predecessor(next, out);
        }
    }
}
