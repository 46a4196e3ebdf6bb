//! Operations at the responsible node: find, save, remove, and replicate to the successors before
//! the response.
//!
//! Writes of one key are serialised, and reads wait for the write in progress, so that no caller
//! sees a value that may still be lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::{
    Action, Body, Chord, Content, Hop, Id, Item, Key, Listing, Operation, Outcome, PAGE_KEYS, Peer,
    PeerRequest, PeerResponse, Purpose, Rejection, Version, WriteId,
};

const WAITING_LIMIT: usize = 256;
/// Replicas are accepted up to this multiple of the size limit, because the responsible node has
/// already applied its own limit.
const REPLICA_LIMIT_FACTOR: u64 = 2;
/// The number of writes that a node remembers, to detect retries.
const RECENT_WRITES: usize = 4096;

/// Where to send the result of an operation.
#[derive(Debug)]
pub(crate) enum Caller {
    /// To this node's own lookup.
    Own(RequestId),
    /// To a node that sent the request directly.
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
    version: Version,
    outcome: Outcome,
    caller: Caller,
    /// The successors to which it was sent, and when.
    sent: BTreeMap<Id, Duration>,
    acknowledged: BTreeSet<Id>,
    /// Operations on the same key, to be executed afterwards.
    waiting: Vec<(Caller, WriteId, Operation)>,
}

impl Chord {
    /// Executes an operation if this node is responsible and ready.
    pub(crate) fn serve(
        &mut self,
        caller: Caller,
        write: WriteId,
        operation: Operation,
        out: &mut Outbox<Self>,
    ) {
        let outcome = match self.rejection(&operation) {
            Some(reason) => Outcome::Rejected(reason),
            None => {
                let item_key = (operation.id, operation.key.clone());
                if let Some(in_progress) = self.writes.get_mut(&item_key)
                    && operation.action != Action::Locate
                {
                    if in_progress.waiting.len() < WAITING_LIMIT {
                        return in_progress.waiting.push((caller, write, operation));
                    }
                    Outcome::Rejected(Rejection::Busy)
                } else {
                    self.totals.served += 1;
                    match self.execute(write, operation) {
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

    /// Why the node must reject the operation, if it must.
    fn rejection(&self, operation: &Operation) -> Option<Rejection> {
        if !self.is_member() || !self.id_space.contains(operation.id) {
            return Some(Rejection::NotReady);
        }
        match (self.own_interval(), &self.predecessor) {
            (Some(own), _) if own.contains(operation.id, self.id_space) => (),
            (_, Some(predecessor)) => return Some(Rejection::NotResponsible(predecessor.clone())),
            (_, None) => return Some(Rejection::NotReady),
        }
        self.ready.is_none().then_some(Rejection::NotReady)
    }

    fn execute(&mut self, write: WriteId, operation: Operation) -> Execution {
        let Operation { id, key, action, trace: _ } = operation;
        let known = self.store.get(id, &key).map(|(version, value)| (version, value.cloned()));
        // A retry gets the same result again.
        let is_retry = known.as_ref().is_some_and(|(version, _)| version.write == write)
            || self.recent_writes.all.contains(&write);
        let counter = known.as_ref().map_or(0, |(version, _)| version.counter).saturating_add(1);
        let value = known.and_then(|(_, value)| value);
        let version = Version { counter, write };
        let item = |content| Item { id, key: key.clone(), version, content };
        match (action, value) {
            (Action::Locate, _) => Execution::Done(Outcome::Located),
            (Action::Find, Some(value)) => Execution::Done(Outcome::Found(value)),
            (Action::Find, None) => Execution::Done(Outcome::Missing),
            (Action::List { prefix, limit }, _) => {
                Execution::Done(Outcome::Listed(self.list((id, key), &prefix, limit)))
            }
            (Action::Save(_) | Action::Overwrite(_), _) if is_retry => {
                Execution::Done(Outcome::Saved)
            }
            (Action::Remove, _) if is_retry => Execution::Done(Outcome::Removed),
            (Action::Save(_), Some(_)) => Execution::Done(Outcome::Exists),
            (Action::Save(_) | Action::Overwrite(_), _) if self.is_full() => {
                Execution::Done(Outcome::Rejected(Rejection::Full))
            }
            (Action::Save(value) | Action::Overwrite(value), _) => {
                Execution::Replicate(item(Content::Value(value)), Outcome::Saved)
            }
            (Action::Remove, Some(_)) => {
                Execution::Replicate(item(Content::Tombstone(Duration::ZERO)), Outcome::Removed)
            }
            (Action::Remove, None) => Execution::Done(Outcome::Missing),
        }
    }

    /// A page of the keys of this node. The page after the last key begins at the next node.
    fn list(&self, after: (Id, Key), prefix: &[u8], limit: usize) -> Listing {
        let (me, end) = (self.config.me.id, self.id_space.last());
        // The interval of a node that crosses 0 is listed in two ranges.
        let last = if after.0 <= me { me } else { end };
        let mut listing = self.store.list(after, last, prefix, limit.clamp(1, PAGE_KEYS));
        if listing.next.is_none() && last < end {
            listing.next = Some((self.id_space.after(last, 1), Key::default()));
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
        let item_key = (item.id, item.key.clone());
        let version = item.version;
        self.recent_writes.add(version.write);
        self.store.merge(item, self.now, self.config.tombstone_ttl);
        let write = Write {
            version,
            outcome,
            caller,
            sent: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            waiting: Vec::new(),
        };
        self.writes.insert(item_key.clone(), write);
        self.replicate(&item_key, out);
        self.try_complete(&item_key, out);
    }

    /// Sends a write to all successors that have not stored it, unless a request is still pending.
    fn replicate(&mut self, item_key: &(Id, Key), out: &mut Outbox<Self>) {
        let Some(item) = self.store.item(item_key, self.now, self.config.tombstone_ttl) else {
            return;
        };
        for peer in self.successors.clone() {
            let Some(write) = self.writes.get_mut(item_key) else { return };
            let sent = write.sent.get(&peer.id);
            let is_pending = sent.is_some_and(|at| self.now < *at + self.config.rpc_timeout);
            if !is_pending && !write.acknowledged.contains(&peer.id) {
                write.sent.insert(peer.id, self.now);
                let purpose = Purpose::Replicate(item_key.clone(), write.version);
                self.send_request(&peer, PeerRequest::Replicate(vec![item.clone()]), purpose, out);
            }
        }
    }

    pub(crate) fn on_replicated(
        &mut self,
        from: &Peer,
        item_key: (Id, Key),
        version: Version,
        acknowledged: bool,
        out: &mut Outbox<Self>,
    ) {
        if let Some(write) = self.writes.get_mut(&item_key)
            && write.version == version
            && acknowledged
        {
            write.acknowledged.insert(from.id);
            self.try_complete(&item_key, out);
        }
    }

    /// Finishes a write that has enough replicas, and executes the operations that waited for it.
    fn try_complete(&mut self, item_key: &(Id, Key), out: &mut Outbox<Self>) {
        let needed = self.successors.len().min(self.config.replicas - 1);
        let enough = |write: &Write| needed <= write.acknowledged.len();
        if !self.writes.get(item_key).is_some_and(enough) {
            return;
        }
        let Some(write) = self.writes.remove(item_key) else { return };
        self.reply(write.caller, write.outcome, out);
        for (caller, id, operation) in write.waiting {
            self.serve(caller, id, operation, out);
        }
        self.hand_over(out);
    }

    /// Resends pending writes, because the successors may have changed or a message may be lost.
    pub(crate) fn resend_writes(&mut self, out: &mut Outbox<Self>) {
        for item_key in self.writes.keys().cloned().collect::<Vec<_>>() {
            self.replicate(&item_key, out);
            self.try_complete(&item_key, out);
        }
    }

    pub(crate) fn on_replicate(&mut self, items: Vec<Item>) -> bool {
        let limit = self.config.bytes_limit.saturating_mul(REPLICA_LIMIT_FACTOR);
        for item in items {
            // Removals are always accepted, because they free space.
            let needs_space = matches!(item.content, Content::Value(_));
            if (needs_space && limit <= self.store.bytes()) || !self.id_space.contains(item.id) {
                return false;
            }
            self.store.merge(item, self.now, self.config.tombstone_ttl);
        }
        true
    }

    fn reply(&mut self, caller: Caller, outcome: Outcome, out: &mut Outbox<Self>) {
        match caller {
            Caller::Own(request_id) => self.on_outcome(request_id, outcome, out),
            Caller::Peer(peer, request_id) => {
                self.respond(&peer, request_id, PeerResponse::Executed(outcome), out);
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
        let is_own = |caller: &Caller| matches!(caller, Caller::Own(id) if *id == request_id);
        self.writes.values().any(|write| is_own(&write.caller))
    }
}

enum Execution {
    Done(Outcome),
    Replicate(Item, Outcome),
}
