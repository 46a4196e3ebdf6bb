//! Operations at the responsible node: find, save, remove, and replicate to the successors before
//! the answer.
//!
//! Writes of one key are serialised, and reads wait for the write in progress, so that no caller
//! sees a value that may still be lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::{
    Action, Answer, Body, Chord, Content, Decline, Hop, Id, Item, Key, Listing, Operation, Outcome,
    PAGE_STAMPS, Peer, Purpose, Question, Stamp, WriteId,
};

const WAITING_LIMIT: usize = 256;
/// Replicas are accepted up to this multiple of the size limit, because the responsible node has
/// already applied its own limit.
const COPIES_FACTOR: u64 = 2;
/// The number of writes that a node remembers, to detect retries.
const RECENT_WRITES: usize = 4096;

/// Where to send the result of an operation.
#[derive(Debug)]
pub(crate) enum Caller {
    /// To this node's own lookup.
    Own(RequestId),
    /// To a node that asked directly.
    Peer(Peer, RequestId),
    /// To the node that began a recursive lookup, with the path.
    Route(Peer, RequestId, Vec<Hop>),
}

/// The last writes of this node. The retry of an earlier write must not undo a later one.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites {
    all: BTreeSet<WriteId>,
    oldest_first: VecDeque<WriteId>,
}

impl RecentWrites {
    fn add(&mut self, write: WriteId) {
        if self.oldest_first.len() == RECENT_WRITES
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.all.remove(&oldest);
        }
        if self.all.insert(write) {
            self.oldest_first.push_back(write);
        }
    }
}

#[derive(Debug)]
pub(crate) struct Write {
    stamp: Stamp,
    outcome: Outcome,
    caller: Caller,
    /// The successors that were asked to store it, and when.
    asked: BTreeMap<Id, Duration>,
    kept: BTreeSet<Id>,
    /// Operations on the same key, to be carried out afterwards.
    waiting: Vec<(Caller, WriteId, Operation)>,
}

impl Chord {
    /// Carries out an operation if this node is responsible and ready.
    pub(crate) fn serve(
        &mut self,
        caller: Caller,
        write: WriteId,
        operation: Operation,
        out: &mut Outbox<Self>,
    ) {
        let outcome = match self.decline_reason(&operation) {
            Some(reason) => Outcome::Declined(reason),
            None => {
                let place = (operation.id, operation.key.clone());
                if let Some(before) = self.writes.get_mut(&place)
                    && operation.action != Action::Locate
                {
                    if before.waiting.len() < WAITING_LIMIT {
                        return before.waiting.push((caller, write, operation));
                    }
                    Outcome::Declined(Decline::Busy)
                } else {
                    self.totals.served += 1;
                    match self.perform(write, operation) {
                        Execution::Done(outcome) => outcome,
                        Execution::Replicate(item, outcome) => {
                            return self.start_write(caller, item, outcome, out);
                        }
                    }
                }
            }
        };
        self.reply(caller, outcome, out);
    }

    /// Why the node must decline the operation, if it must.
    fn decline_reason(&self, operation: &Operation) -> Option<Decline> {
        if !self.is_member() || !self.circle.contains(operation.id) {
            return Some(Decline::Unready);
        }
        match (self.own_interval(), &self.predecessor) {
            (Some(own), _) if own.contains(operation.id, self.circle) => (),
            (_, Some(predecessor)) => return Some(Decline::NotMine(predecessor.clone())),
            (_, None) => return Some(Decline::Unready),
        }
        self.ready.is_none().then_some(Decline::Unready)
    }

    fn perform(&mut self, write: WriteId, operation: Operation) -> Execution {
        let Operation { id, key, action, trace: _ } = operation;
        let known = self.store.get(id, &key).map(|(stamp, value)| (stamp, value.cloned()));
        // A retry gets the same result again.
        let again = known.as_ref().is_some_and(|(stamp, _)| stamp.write == write)
            || self.recent_writes.all.contains(&write);
        let version = known.as_ref().map_or(0, |(stamp, _)| stamp.version).saturating_add(1);
        let value = known.and_then(|(_, value)| value);
        let stamp = Stamp { version, write };
        let item = |content| Item { id, key: key.clone(), stamp, content };
        match (action, value) {
            (Action::Locate, _) => Execution::Done(Outcome::Located),
            (Action::Find, Some(value)) => Execution::Done(Outcome::Found(value)),
            (Action::Find, None) => Execution::Done(Outcome::Missing),
            (Action::List { prefix, limit }, _) => {
                Execution::Done(Outcome::Listed(self.list((id, key), &prefix, limit)))
            }
            (Action::Save(_) | Action::Overwrite(_), _) if again => Execution::Done(Outcome::Saved),
            (Action::Remove, _) if again => Execution::Done(Outcome::Removed),
            (Action::Save(_), Some(_)) => Execution::Done(Outcome::Exists),
            (Action::Save(_) | Action::Overwrite(_), _) if self.is_full() => {
                Execution::Done(Outcome::Declined(Decline::Full))
            }
            (Action::Save(value) | Action::Overwrite(value), _) => {
                Execution::Replicate(item(Content::Value(value)), Outcome::Saved)
            }
            (Action::Remove, Some(_)) => {
                Execution::Replicate(item(Content::Removed(Duration::ZERO)), Outcome::Removed)
            }
            (Action::Remove, None) => Execution::Done(Outcome::Missing),
        }
    }

    /// A page of the keys of this node. The page after the last key begins at the next node.
    fn list(&self, after: (Id, Key), prefix: &[u8], limit: usize) -> Listing {
        let (me, end) = (self.config.me.id, self.circle.last());
        // The interval of a node that crosses 0 is listed in two pieces.
        let last = if after.0 <= me { me } else { end };
        let mut listing = self.store.list(after, last, prefix, limit.clamp(1, PAGE_STAMPS));
        if listing.next.is_none() && last < end {
            listing.next = Some((self.circle.after(last, 1), Key::default()));
        }
        listing
    }

    fn is_full(&self) -> bool {
        self.config.bytes_limit <= self.store.bytes() || !self.full.is_empty()
    }

    fn start_write(
        &mut self,
        caller: Caller,
        item: Item,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        let place = (item.id, item.key.clone());
        let stamp = item.stamp;
        self.recent_writes.add(stamp.write);
        self.store.merge(item, self.now, self.config.remembers);
        let write = Write {
            stamp,
            outcome,
            caller,
            asked: BTreeMap::new(),
            kept: BTreeSet::new(),
            waiting: Vec::new(),
        };
        self.writes.insert(place.clone(), write);
        self.replicate(&place, out);
        self.try_complete(&place, out);
    }

    /// Sends a write to all successors that have not stored it, unless a question is still pending.
    fn replicate(&mut self, place: &(Id, Key), out: &mut Outbox<Self>) {
        let Some(item) = self.store.item(place, self.now, self.config.remembers) else { return };
        for peer in self.successors.clone() {
            let Some(write) = self.writes.get_mut(place) else { return };
            let asked = write.asked.get(&peer.id);
            let waits = asked.is_some_and(|at| self.now < *at + self.config.patience);
            if !waits && !write.kept.contains(&peer.id) {
                write.asked.insert(peer.id, self.now);
                let purpose = Purpose::Copy(place.clone(), write.stamp);
                self.ask(&peer, Question::Keep(vec![item.clone()]), purpose, out);
            }
        }
    }

    pub(crate) fn on_copied(
        &mut self,
        from: &Peer,
        place: (Id, Key),
        stamp: Stamp,
        kept: bool,
        out: &mut Outbox<Self>,
    ) {
        if let Some(write) = self.writes.get_mut(&place)
            && write.stamp == stamp
            && kept
        {
            write.kept.insert(from.id);
            self.try_complete(&place, out);
        }
    }

    /// Finishes a write that has enough replicas, and carries out the operations that waited for
    /// it.
    fn try_complete(&mut self, place: &(Id, Key), out: &mut Outbox<Self>) {
        let needed = self.successors.len().min(self.config.replicas - 1);
        let enough = |write: &Write| needed <= write.kept.len();
        if !self.writes.get(place).is_some_and(enough) {
            return;
        }
        let Some(write) = self.writes.remove(place) else { return };
        self.reply(write.caller, write.outcome, out);
        for (caller, id, operation) in write.waiting {
            self.serve(caller, id, operation, out);
        }
        self.hand_over(out);
    }

    /// Resends pending writes, because the successors may have changed or a message may be lost.
    pub(crate) fn resend_writes(&mut self, out: &mut Outbox<Self>) {
        for place in self.writes.keys().cloned().collect::<Vec<_>>() {
            self.replicate(&place, out);
            self.try_complete(&place, out);
        }
    }

    pub(crate) fn on_keep(&mut self, items: Vec<Item>) -> bool {
        let limit = self.config.bytes_limit.saturating_mul(COPIES_FACTOR);
        for item in items {
            // Removals are always accepted, because they free space.
            let needs_room = matches!(item.content, Content::Value(_));
            if (needs_room && limit <= self.store.bytes()) || !self.circle.contains(item.id) {
                return false;
            }
            self.store.merge(item, self.now, self.config.remembers);
        }
        true
    }

    fn reply(&mut self, caller: Caller, outcome: Outcome, out: &mut Outbox<Self>) {
        match caller {
            Caller::Own(request_id) => self.on_outcome(request_id, outcome, out),
            Caller::Peer(peer, request_id) => {
                self.answer(&peer, request_id, Answer::Performed(outcome), out);
            }
            Caller::Route(origin, request_id, path) if origin == self.config.me => {
                self.on_routed(request_id, outcome, path, out);
            }
            Caller::Route(origin, request_id, path) => {
                self.send(&origin, Body::Routed { request_id, outcome, path }, out);
            }
        }
    }

    /// Whether a write of this lookup waits for replicas at this node.
    pub(crate) fn has_pending_write(&self, request_id: RequestId) -> bool {
        let own = |caller: &Caller| matches!(caller, Caller::Own(of) if *of == request_id);
        self.writes.values().any(|write| own(&write.caller))
    }
}

enum Execution {
    Done(Outcome),
    Replicate(Item, Outcome),
}
