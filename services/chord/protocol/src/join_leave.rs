//! How a node creates, joins and leaves the ring (section IV-E of the paper).
//!
//! To join, a node looks up its successor through a contact (a node whose address it knows), copies
//! that node's successor list, and fetches the keys for which it will be responsible. Only then
//! does it announce itself. Its predecessor finds it by stabilization.
//!
//! A leaving node accepts no new requests and finishes those of its own callers. It hands all keys
//! to the first successor that is not leaving too, and then notifies both neighbours, so that they
//! need not detect a failure. If all nodes that it knows are leaving, the whole ring is being
//! stopped, and the keys are discarded.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::Outbox;

use crate::lookup::Goal;
use crate::{
    Chord, Event, Id, Interval, Neighbours, NodeInfo, Notification, Peer, PeerResponse, Phase,
};
use crate::{PeerRequest, Purpose};

/// A joining node waits for a response at most eight times as long as a member.
const MAX_TIMEOUT_DOUBLINGS: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Joining {
    /// When it last heard from a member, or began to join.
    silent_since: Option<Duration>,
    /// The number of contacts that were tried, in turn.
    next: usize,
    in_progress: bool,
    /// When a contact with a smaller id last reported that it is joining too.
    smaller_joiner_at: Option<Duration>,
    /// How often the timeout of its requests was doubled.
    timeout_doublings: u32,
    /// The successor, and its predecessor.
    neighbours: Option<(Peer, Option<Peer>)>,
}

impl Chord {
    pub(crate) fn join(&mut self, out: &mut Outbox<Self>) {
        let (now, contacts) = (self.now, self.contacts.len());
        let Phase::Joining(joining) = &mut self.phase else { return };
        let since = *joining.silent_since.get_or_insert(now);
        if joining.neighbours.is_some() || joining.in_progress {
            return;
        }
        let Some(at) = joining.next.checked_rem(contacts) else { return self.create(out) };
        if let Some(wait) = self.config.create_after
            && contacts <= joining.next
            // A joining contact with a smaller id starts the ring first. The wait is limited,
            // because that contact may be configured never to start one.
            && since + wait <= now
            && (joining.smaller_joiner_at.is_none_or(|at| at + wait <= now)
                || since + 3 * wait <= now)
        {
            return self.create(out);
        }
        joining.next += 1;
        joining.in_progress = true;
        let contact = self.contacts[at].clone();
        let next = self.id_space.after(self.config.me.id, 1);
        self.look_up_through(&contact, next, Goal::Join, out);
    }

    /// The timeout of a request to another node. It grows while this node joins a slow ring.
    pub(crate) fn rpc_timeout(&self) -> Duration {
        let doublings = match &self.phase {
            Phase::Joining(joining) => joining.timeout_doublings,
            Phase::Member | Phase::Leaving(_) | Phase::Left => 0,
        };
        self.config.rpc_timeout * (1 << doublings)
    }

    /// A response arrived after its timeout, so the ring is slow. With the same timeout, a joining
    /// node could miss every response and never become a member.
    pub(crate) fn on_late_response(&mut self, response: &PeerResponse) {
        if let Phase::Joining(joining) = &mut self.phase {
            let doublings = joining.timeout_doublings + 1;
            joining.timeout_doublings = doublings.min(MAX_TIMEOUT_DOUBLINGS);
            // Only members know the next node, so there is a ring to join.
            if let PeerResponse::NextHop(Some(_)) = response {
                joining.silent_since = Some(self.now);
            }
        }
    }

    fn create(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Member;
        Self::emit(Event::RingCreated, out);
        let me = self.config.me.clone();
        out.notify(Notification::Joined(Neighbours { predecessor: me.clone(), successor: me }));
        self.try_become_ready(out);
    }

    /// A contact is not a member either. If its id is smaller, it may start a ring first.
    pub(crate) fn on_joining_contact(&mut self, id: Id) {
        let (now, me) = (self.now, self.config.me.id);
        if let Phase::Joining(joining) = &mut self.phase
            && id < me
        {
            joining.smaller_joiner_at = Some(now);
        }
    }

    pub(crate) fn on_successor_found(&mut self, found: Option<&Peer>, out: &mut Outbox<Self>) {
        let Some(peer) = found else { return self.try_next_contact() };
        if let Phase::Joining(joining) = &mut self.phase {
            // Only members serve lookups. If this attempt fails, try the same contact again.
            joining.silent_since = Some(self.now);
            joining.next -= 1;
        }
        self.send_request(peer, PeerRequest::GetInfo, Purpose::Join, out);
    }

    /// The contact did not help. The next maintenance round tries another one.
    pub(crate) fn try_next_contact(&mut self) {
        if let Phase::Joining(joining) = &mut self.phase {
            joining.in_progress = false;
        }
    }

    pub(crate) fn on_successor_info(
        &mut self,
        from: &Peer,
        info: NodeInfo,
        out: &mut Outbox<Self>,
    ) {
        let me = self.config.me.id;
        let Phase::Joining(joining) = &mut self.phase else { return };
        if !info.member {
            return joining.in_progress = false;
        }
        let before = info.predecessor.filter(|peer| peer.id != me);
        if let Some(nearer) = &before
            && self.id_space.is_between(nearer.id, me, from.id)
        {
            return self.send_request(nearer, PeerRequest::GetInfo, Purpose::Join, out);
        }
        joining.neighbours = Some((from.clone(), before.clone()));
        self.adopt_successor(from, &info.successors, out);
        // If the predecessor is unknown, fetch the whole circle up to this node.
        let after = before.map_or(from.id, |peer| peer.id);
        self.compare(from, Interval::new(after, me), out);
    }

    /// The keys have been fetched, so the node becomes a member.
    pub(crate) fn on_keys_fetched(&mut self, from: &Peer, out: &mut Outbox<Self>) {
        let Phase::Joining(joining) = &mut self.phase else { return };
        let Some((successor, before)) = joining.neighbours.take_if(|(peer, _)| peer == from) else {
            return;
        };
        self.phase = Phase::Member;
        let predecessor = before.clone().unwrap_or_else(|| successor.clone());
        out.notify(Notification::Joined(Neighbours { predecessor, successor: successor.clone() }));
        self.send_request(&successor, PeerRequest::Notify, Purpose::Notify, out);
        // The ping announces this node to its predecessor.
        if let Some(before) = before {
            self.ping(&before, out);
        }
    }

    pub(crate) fn on_fetch_failed(&mut self, from: &Peer) {
        if let Phase::Joining(joining) = &mut self.phase
            && joining.neighbours.take_if(|(peer, _)| peer == from).is_some()
        {
            joining.in_progress = false;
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

    /// Whether a node is joining through this one. In a small ring, every node that replicates to
    /// this one is a successor, except one that is joining.
    fn is_being_joined(&self) -> bool {
        let known = |id: &Id| self.successors.iter().any(|peer| peer.id == *id);
        self.successors.len() < self.config.replicas && !self.primaries.keys().all(known)
    }

    /// Hands all keys to the successor if this node is leaving, its writes are complete and its own
    /// callers have their results.
    pub(crate) fn hand_over(&mut self, out: &mut Outbox<Self>) {
        let busy = !self.writes.is_empty() || !self.callers.is_empty();
        if !matches!(self.phase, Phase::Leaving(_)) || busy {
            return;
        }
        let Some(successor) = self.successors.first().cloned() else {
            // There is no successor for the keys. A suspected node may only be partitioned away, so
            // wait for it, unless others are leaving: then it has probably left too.
            if self.store.is_empty()
                || self.detector.suspected().next().is_none()
                || self.detector.has_recent_leavers()
            {
                self.finish_leaving(out);
            }
            return;
        };
        if self.is_announcing_leave() {
            return;
        }
        match self.store.first_outside(&[self.stored_interval()]) {
            // The key arrived while the successor was unknown, or was a different node.
            Some((id, _)) if !self.is_offering() => {
                self.look_up_through(&successor, id, Goal::Misplaced, out);
            }
            Some(_) => (),
            None => self.compare(&successor, self.stored_interval(), out),
        }
    }

    /// Another node is leaving at the same time as this one, so it cannot take this node's keys.
    pub(crate) fn skip_leaving(
        &mut self,
        peer: &Peer,
        replacements: &[Peer],
        out: &mut Outbox<Self>,
    ) {
        if self.successors.first() == Some(peer)
            && let Phase::Leaving(unacknowledged) = &mut self.phase
        {
            unacknowledged.clear();
        }
        self.mark_as_left(peer, replacements, out);
    }

    /// Whether the node is leaving and knows no successor for its keys.
    pub(crate) fn leaves_without_successor(&self) -> bool {
        matches!(self.phase, Phase::Leaving(_)) && self.successors.is_empty()
    }

    /// The interval that covers this node's own keys and its replicas.
    pub(crate) fn stored_interval(&self) -> Interval {
        Interval::new(self.successor().id, self.config.me.id)
    }

    /// The successor has all keys, so notify the neighbours that this node leaves.
    pub(crate) fn announce_leave(&mut self, to: &Peer, out: &mut Outbox<Self>) {
        let Phase::Leaving(unacknowledged) = &mut self.phase else { return };
        if self.successors.first() != Some(to) {
            return;
        }
        let neighbours = [Some(to.clone()), self.predecessor.clone()];
        let neighbours = neighbours.into_iter().flatten().collect::<BTreeSet<_>>();
        unacknowledged.clone_from(&neighbours);
        let request = PeerRequest::Leave {
            predecessor: self.predecessor.clone(),
            successors: self.successors.clone(),
        };
        for neighbour in neighbours {
            self.send_request(&neighbour, request.clone(), Purpose::Leave, out);
        }
    }

    /// Whether the node waits for responses to its announcement. It must not hand over again
    /// meanwhile, because the successor would take it back as predecessor, and later suspect it.
    pub(crate) fn is_announcing_leave(&self) -> bool {
        matches!(&self.phase, Phase::Leaving(unacknowledged) if !unacknowledged.is_empty())
            && self.pending.values().any(|sent| matches!(sent.purpose, Purpose::Leave))
    }

    /// A neighbour has acknowledged the departure, or timed out. Only the successor must
    /// acknowledge it.
    pub(crate) fn on_leave_response(
        &mut self,
        from: &Peer,
        acknowledged: bool,
        out: &mut Outbox<Self>,
    ) {
        let Phase::Leaving(unacknowledged) = &mut self.phase else { return };
        let is_done = acknowledged || self.successors.first() != Some(from);
        if is_done && unacknowledged.remove(from) && unacknowledged.is_empty() {
            self.finish_leaving(out);
        }
    }

    fn finish_leaving(&mut self, out: &mut Outbox<Self>) {
        self.phase = Phase::Left;
        // Local callers may still wait for the node to join.
        for lookup in self.callers.values().copied().collect::<Vec<_>>() {
            self.retry_later(lookup, out);
        }
        out.notify(Notification::Left);
    }
}
