//! How a node joins and leaves the ring.
//!
//! To join, a node asks a contact for its successor, copies that node's successor list, and fetches
//! the keys for which it will be responsible. Only then does it announce itself. Its predecessor
//! finds it by stabilisation.
//!
//! A leaving node accepts no new requests and finishes those of its own callers. It hands all keys
//! to the first successor that is not leaving too, and then tells both neighbours, so that they
//! need not detect a failure. If all nodes that it knows are leaving, the whole ring is being
//! stopped, and the keys are discarded.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::Outbox;

use crate::lookup::Goal;
use crate::{Answer, Chord, Description, Event, Id, Interval, Joined, Notification, Peer, Phase};
use crate::{Purpose, Question};

/// A joining node waits for an answer at most eight times as long as a member.
const PATIENCE_DOUBLINGS_LIMIT: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Joining {
    /// When it last heard from a member, or began to join.
    silent_since: Option<Duration>,
    /// The number of contacts that were asked, in turn.
    next: usize,
    asking: bool,
    /// When a contact with a smaller id last said that it is joining too.
    rival: Option<Duration>,
    /// How often the timeout of its questions was doubled.
    patience_doublings: u32,
    /// The successor, and its predecessor.
    place: Option<(Peer, Option<Peer>)>,
}

impl Chord {
    pub(crate) fn join(&mut self, out: &mut Outbox<Self>) {
        let (now, contacts) = (self.now, self.contacts.len());
        let Phase::Joining(joining) = &mut self.phase else { return };
        let since = *joining.silent_since.get_or_insert(now);
        if joining.place.is_some() || joining.asking {
            return;
        }
        let Some(at) = joining.next.checked_rem(contacts) else { return self.start_ring(out) };
        if let Some(patience) = self.config.founds_after
            && contacts <= joining.next
            // A joining contact with a smaller id starts the ring first. The wait is limited,
            // because that contact may be configured never to start one.
            && since + patience <= now
            && (joining.rival.is_none_or(|at| at + patience <= now) || since + 3 * patience <= now)
        {
            return self.start_ring(out);
        }
        joining.next += 1;
        joining.asking = true;
        let contact = self.contacts[at].clone();
        let next = self.circle.after(self.config.me.id, 1);
        self.look_up_through(&contact, next, Goal::Join, out);
    }

    /// The timeout of a question.
    pub(crate) fn patience(&self) -> Duration {
        let doublings = match &self.phase {
            Phase::Joining(joining) => joining.patience_doublings,
            Phase::Member | Phase::Leaving(_) | Phase::Left => 0,
        };
        self.config.patience * (1 << doublings)
    }

    /// An answer arrived after its timeout, so the ring is slow. With the same timeout, a joining
    /// node could miss every answer and never become a member.
    pub(crate) fn on_late_answer(&mut self, answer: &Answer) {
        if let Phase::Joining(joining) = &mut self.phase {
            let doublings = joining.patience_doublings + 1;
            joining.patience_doublings = doublings.min(PATIENCE_DOUBLINGS_LIMIT);
            // Only members know the next node, so there is a ring to join.
            if let Answer::Stepped(Some(_)) = answer {
                joining.silent_since = Some(self.now);
            }
        }
    }

    fn start_ring(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Member;
        Self::emit(Event::Founded, out);
        let me = self.config.me.clone();
        out.notify(Notification::Joined(Joined { predecessor: me.clone(), successor: me }));
        self.try_become_ready(out);
    }

    /// A contact is not a member either. If its id is smaller, it may start a ring first.
    pub(crate) fn on_rival(&mut self, id: Id) {
        let (now, me) = (self.now, self.config.me.id);
        if let Phase::Joining(joining) = &mut self.phase
            && id < me
        {
            joining.rival = Some(now);
        }
    }

    pub(crate) fn on_located(&mut self, found: Option<&Peer>, out: &mut Outbox<Self>) {
        let Some(peer) = found else { return self.try_next_contact() };
        if let Phase::Joining(joining) = &mut self.phase {
            // Only members answer lookups. If this attempt fails, ask the same contact again.
            joining.silent_since = Some(self.now);
            joining.next -= 1;
        }
        self.ask(peer, Question::Describe, Purpose::Join, out);
    }

    /// The contact did not help. The next maintenance round asks another one.
    pub(crate) fn try_next_contact(&mut self) {
        if let Phase::Joining(joining) = &mut self.phase {
            joining.asking = false;
        }
    }

    pub(crate) fn on_successor_described(
        &mut self,
        from: &Peer,
        description: Description,
        out: &mut Outbox<Self>,
    ) {
        let me = self.config.me.id;
        let Phase::Joining(joining) = &mut self.phase else { return };
        if !description.member {
            return joining.asking = false;
        }
        let before = description.predecessor.filter(|peer| peer.id != me);
        if let Some(nearer) = &before
            && self.circle.is_between(nearer.id, me, from.id)
        {
            return self.ask(nearer, Question::Describe, Purpose::Join, out);
        }
        joining.place = Some((from.clone(), before.clone()));
        self.adopt_successor(from, &description.successors, out);
        // If the predecessor is unknown, fetch the whole circle up to this node.
        let after = before.map_or(from.id, |peer| peer.id);
        self.compare(from, Interval::new(after, me), out);
    }

    /// The keys have been fetched, so the node becomes a member.
    pub(crate) fn on_keys_fetched(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        let Phase::Joining(joining) = &mut self.phase else { return };
        let Some((successor, before)) = joining.place.take_if(|(peer, _)| peer == from) else {
            return;
        };
        self.phase = Phase::Member;
        let predecessor = before.clone().unwrap_or_else(|| successor.clone());
        out.notify(Notification::Joined(Joined { predecessor, successor: successor.clone() }));
        self.ask(&successor, Question::Notify, Purpose::Notify, out);
        // The ping announces this node to its predecessor.
        if let Some(before) = before {
            self.ping(&before, out);
        }
    }

    pub(crate) fn on_fetch_failed(&mut self, from: &Peer) {
        if let Phase::Joining(joining) = &mut self.phase
            && joining.place.take_if(|(peer, _)| peer == from).is_some()
        {
            joining.asking = false;
            self.successors.clear();
        }
    }

    pub(crate) fn leave(&mut self, out: &mut Outbox<Self>) {
        self.wants_to_leave = true;
        match self.phase {
            Phase::Joining(_) => self.finish_leaving(out),
            Phase::Member if self.is_being_joined() => (),
            Phase::Member => {
                self.phase = Phase::Leaving(BTreeSet::new());
                self.ready = None;
                self.notify_successor(out);
            }
            Phase::Leaving(_) | Phase::Left => (),
        }
    }

    /// Whether a node is joining through this one. In a small ring, every node that replicates here
    /// is a successor, except one that is joining.
    fn is_being_joined(&self) -> bool {
        let known = |id: &Id| self.successors.iter().any(|peer| peer.id == *id);
        self.successors.len() < self.config.replicas && !self.primaries.keys().all(known)
    }

    /// Hands all keys to the successor if this node is leaving, its writes are complete and its own
    /// callers have been answered.
    pub(crate) fn hand_over(&mut self, out: &mut Outbox<Self>) {
        let busy = !self.writes.is_empty() || !self.callers.is_empty();
        if !matches!(self.phase, Phase::Leaving(_)) || busy {
            return;
        }
        let Some(successor) = self.successors.first().cloned() else {
            // There is no successor for the keys. A suspected node may only be cut off, so wait for
            // it, unless others are leaving: then it has probably left too.
            if self.store.is_empty()
                || self.suspicion.lost().next().is_none()
                || self.suspicion.has_recent_leavers()
            {
                self.finish_leaving(out);
            }
            return;
        };
        if self.is_announcing_leave() {
            return;
        }
        match self.store.first_outside(&[self.stored_interval()]) {
            // The key arrived while the successor was unknown or another one.
            Some((place, _)) if !self.is_offering() => {
                self.look_up_through(&successor, place, Goal::Misplaced, out);
            }
            Some(_) => (),
            None => self.compare(&successor, self.stored_interval(), out),
        }
    }

    /// Another node is leaving at the same time as this one, so it cannot take this node's keys.
    pub(crate) fn skip_leaving(&mut self, peer: &Peer, instead: &[Peer], out: &mut Outbox<Self>) {
        if self.successors.first() == Some(peer)
            && let Phase::Leaving(waits) = &mut self.phase
        {
            waits.clear();
        }
        self.mark_as_left(peer, instead, out);
    }

    /// Whether the node is leaving and knows no successor for its keys.
    pub(crate) fn leaves_without_successor(&self) -> bool {
        matches!(self.phase, Phase::Leaving(_)) && self.successors.is_empty()
    }

    /// The intervals that this node stores, its own and the replicated ones.
    pub(crate) fn stored_interval(&self) -> Interval {
        Interval::new(self.successor().id, self.config.me.id)
    }

    /// The successor has all keys, so tell the neighbours that this node leaves.
    pub(crate) fn announce_leave(&mut self, to: &Peer, out: &mut Outbox<Self>) {
        let Phase::Leaving(waits) = &mut self.phase else { return };
        if self.successors.first() != Some(to) {
            return;
        }
        let neighbours = [Some(to.clone()), self.predecessor.clone()];
        let neighbours = neighbours.into_iter().flatten().collect::<BTreeSet<_>>();
        waits.clone_from(&neighbours);
        let question = Question::Leave {
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
        };
        for neighbour in neighbours {
            self.ask(&neighbour, question.clone(), Purpose::Leave, out);
        }
    }

    /// Whether the node waits for answers to its announcement. It must not hand over again
    /// meanwhile, because the successor would take it back as predecessor, and later suspect it.
    pub(crate) fn is_announcing_leave(&self) -> bool {
        matches!(&self.phase, Phase::Leaving(waits) if !waits.is_empty())
            && self.pending.values().any(|asked| matches!(asked.purpose, Purpose::Leave))
    }

    /// A neighbour has acknowledged the departure, or timed out. Only the successor must
    /// acknowledge it.
    pub(crate) fn on_leave_answer(&mut self, from: &Peer, heard: bool, out: &mut Outbox<Self>) {
        let Phase::Leaving(waits) = &mut self.phase else { return };
        let told = heard || self.successors.first() != Some(from);
        if told && waits.remove(from) && waits.is_empty() {
            self.finish_leaving(out);
        }
    }

    fn finish_leaving(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Left;
        // PendingRequests may still wait for the node to join.
        for lookup in self.callers.values().copied().collect::<Vec<_>>() {
            self.retry_later(lookup, out);
        }
        out.notify(Notification::Left);
    }
}
