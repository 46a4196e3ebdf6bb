//! Operations at the responsible node: find, save, remove, and replicate to the successors before
//! the response.
//!
//! A write is acknowledged when a quorum of the group has it. A read needs no other node, because
//! no other node serves the key during the lease. Writes of one key are serialised, and reads wait
//! for the write in progress, so that no caller sees a value that may still be lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use protocol::{Outbox, RequestId};

use crate::election::Stage;
use crate::{
    Action, Attempt, Body, Chord, Content, Hop, Id, Item, Key, Listing, Operation, Outcome,
    PAGE_KEYS, Peer, PeerRequest, PeerResponse, Proposal, Purpose, Rejection, Timestamp, Version,
    WriteId,
};

const WAITING_LIMIT: usize = 256;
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
    /// The results; `None` until a quorum has the write.
    results: BTreeMap<WriteId, Option<Outcome>>,
    oldest_first: VecDeque<Version>,
    /// All writes from this counter on are remembered.
    complete_since: u64,
}

impl RecentWrites {
    fn add(&mut self, version: Version, result: Option<Outcome>) {
        if self.oldest_first.len() == RECENT_WRITES
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.results.remove(&oldest.write);
            self.complete_since = oldest.time.counter + 1;
        }
        if self.results.insert(version.write, result).is_none() {
            self.oldest_first.push_back(version);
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
    waiting: Vec<(Caller, Option<Attempt>, Operation)>,
}

impl Chord {
    /// Executes an operation if this node is responsible and has a lease.
    pub(crate) fn serve(
        &mut self,
        caller: Caller,
        attempt: Option<Attempt>,
        operation: Operation,
        out: &mut Outbox<Self>,
    ) {
        if let Some(Some(result)) = attempt.and_then(|it| self.recent_writes.results.get(&it.write))
        {
            return self.reply(caller, result.clone(), out);
        }
        let time = match self.time_at(operation.id) {
            Ok(time) => time,
            Err(reason) => return self.reply(caller, Outcome::Rejected(reason), out),
        };
        if let Some(in_progress) = self.writes.get_mut(&(operation.id, operation.key.clone()))
            && operation.action != Action::Locate
        {
            if in_progress.waiting.len() < WAITING_LIMIT {
                return in_progress.waiting.push((caller, attempt, operation));
            }
            return self.reply(caller, Outcome::Rejected(Rejection::Busy), out);
        }
        let Operation { id, key, action, trace: _ } = operation;
        self.totals.served += u64::from(action != Action::Locate);
        let outcome = match (action, attempt) {
            (Action::Locate, _) => Outcome::Located(time),
            (Action::Find, _) => {
                self.value(id, &key).cloned().map_or(Outcome::Missing, Outcome::Found)
            }
            (Action::List { prefix, limit }, _) => {
                Outcome::Listed(self.list((id, key), &prefix, limit))
            }
            (_, None) => Outcome::Rejected(Rejection::Outdated),
            (action, Some(attempt)) => {
                let version = Version { time, write: attempt.write };
                match self.execute(attempt, time, (id, &key), action) {
                    (Some(content), outcome) => {
                        let item = Item { id, key, version, content };
                        return self.start_write(caller, item, outcome, out);
                    }
                    (None, outcome @ Outcome::Rejected(_)) => outcome,
                    (None, outcome) => {
                        self.counter += 1;
                        self.recent_writes.add(version, Some(outcome.clone()));
                        outcome
                    }
                }
            }
        };
        self.reply(caller, outcome, out);
    }

    /// The time of the next write if this node serves an id, or else why it does not.
    fn time_at(&self, id: Id) -> Result<Timestamp, Rejection> {
        if !self.is_member() || !self.id_space.contains(id) {
            return Err(Rejection::NotReady);
        }
        match (self.own_interval(), &self.predecessor) {
            (Some(own), _) if own.contains(id, self.id_space) => (),
            (_, Some(predecessor)) => return Err(Rejection::NotResponsible(predecessor.clone())),
            (_, None) => return Err(Rejection::NotReady),
        }
        match (self.leased_term(), self.term.as_ref().map(|term| term.stage)) {
            (Some(term), _) if term.interval.contains(id, self.id_space) => {
                Ok(Timestamp { term: term.proposal.term, counter: self.counter })
            }
            (None, Some(Stage::Prepare | Stage::Commit)) => Err(Rejection::NoQuorum),
            (_, _) => Err(Rejection::NotReady),
        }
    }

    /// Decides a save or remove. Returns the new content of the key if it changes, and the result.
    fn execute(
        &self,
        Attempt { write, since }: Attempt,
        now: Timestamp,
        (id, key): (Id, &Key),
        action: Action,
    ) -> (Option<Content>, Outcome) {
        let known = self.store.get(id, key);
        if let Some((version, value)) = known {
            if version.write == write {
                return (None, if value.is_some() { Outcome::Saved } else { Outcome::Removed });
            }
            // An earlier attempt may have taken effect before the last write. Only the node of that
            // term knows.
            let would_know =
                since.term == now.term && self.recent_writes.complete_since <= since.counter;
            if since <= version.time && !would_know {
                let has_begun = self.recent_writes.results.contains_key(&write);
                let reason = if has_begun { Rejection::NotReady } else { Rejection::Outdated };
                return (None, Outcome::Rejected(reason));
            }
        }
        match (action, known.is_some_and(|(_, value)| value.is_some())) {
            (Action::Save(_), true) => (None, Outcome::Exists),
            (Action::Save(_) | Action::Overwrite(_), _) if self.is_full() => {
                (None, Outcome::Rejected(Rejection::Full))
            }
            (Action::Save(value) | Action::Overwrite(value), _) => {
                (Some(Content::Value(value)), Outcome::Saved)
            }
            (Action::Remove, true) => (Some(Content::Tombstone(Duration::ZERO)), Outcome::Removed),
            (Action::Remove | Action::Locate | Action::Find | Action::List { .. }, _) => {
                (None, Outcome::Missing)
            }
        }
    }

    /// A page of the keys of this node. The page after the last key begins at the next node.
    fn list(&self, after: (Id, Key), prefix: &[u8], limit: usize) -> Listing {
        let me = self.config.me.id;
        let end = self.id_space.last();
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
        self.counter += 1;
        self.recent_writes.add(version, None);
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

    /// Sends a write to all replicas that have not stored it, unless a request is still pending.
    fn replicate(&mut self, item_key: &(Id, Key), out: &mut Outbox<Self>) {
        let Some(item) = self.store.item(item_key, self.now, self.config.tombstone_ttl) else {
            return;
        };
        let Some(term) = &self.term else { return };
        let proposal = term.proposal;
        for peer in term.replicas.clone() {
            let Some(write) = self.writes.get_mut(item_key) else { return };
            let sent = write.sent.get(&peer.id);
            let is_pending = sent.is_some_and(|at| self.now < *at + self.config.rpc_timeout);
            if !is_pending && !write.acknowledged.contains(&peer.id) {
                write.sent.insert(peer.id, self.now);
                let purpose = Purpose::Replicate(item_key.clone(), write.version);
                let request = PeerRequest::Replicate(proposal, vec![item.clone()]);
                self.send_request(&peer, request, purpose, out);
            }
        }
    }

    pub(crate) fn on_replicated(
        &mut self,
        from: &Peer,
        item_key: (Id, Key),
        version: Version,
        out: &mut Outbox<Self>,
    ) {
        if let Some(write) = self.writes.get_mut(&item_key)
            && write.version == version
        {
            write.acknowledged.insert(from.id);
            self.try_complete(&item_key, out);
        }
    }

    /// Finishes a write that has enough replicas, and executes the operations that waited for it.
    fn try_complete(&mut self, item_key: &(Id, Key), out: &mut Outbox<Self>) {
        let Some(quorum) = self.term.as_ref().map(|term| term.group.quorum()) else { return };
        // This node has one copy.
        let enough = |write: &Write| quorum <= write.acknowledged.len() + 1;
        if !self.writes.get(item_key).is_some_and(enough) {
            return;
        }
        let Some(write) = self.writes.remove(item_key) else { return };
        self.recent_writes.results.entry(write.version.write).and_modify(|result| {
            *result = Some(write.outcome.clone());
        });
        self.reply(write.caller, write.outcome, out);
        for (caller, attempt, operation) in write.waiting {
            self.serve(caller, attempt, operation, out);
        }
    }

    /// Resends pending writes, because a message may be lost.
    pub(crate) fn resend_writes(&mut self, out: &mut Outbox<Self>) {
        for item_key in self.writes.keys().cloned().collect::<Vec<_>>() {
            self.replicate(&item_key, out);
        }
    }

    /// The writes for this replica are not lost, but wait for a slow link.
    pub(crate) fn postpone_resending(&mut self, replica: Id) {
        for sent_at in self.writes.values_mut().filter_map(|write| write.sent.get_mut(&replica)) {
            *sent_at = self.now;
        }
    }

    /// The term has ended. The next election decides whether the pending writes take effect.
    pub(crate) fn abort_writes(&mut self, out: &mut Outbox<Self>) {
        for write in std::mem::take(&mut self.writes).into_values() {
            let waiting = write.waiting.into_iter().map(|(caller, ..)| caller);
            for caller in std::iter::once(write.caller).chain(waiting) {
                self.reply(caller, Outcome::Rejected(Rejection::NotReady), out);
            }
        }
    }

    pub(crate) fn on_replicate(&mut self, proposal: Proposal, items: Vec<Item>) -> PeerResponse {
        let is_promised = |id| self.id_space.contains(id) && self.votes.promised(id) == proposal;
        if !items.iter().all(|item| is_promised(item.id)) {
            return PeerResponse::WrongProposal;
        }
        for item in items {
            self.store.merge(item, self.now, self.config.tombstone_ttl);
        }
        PeerResponse::Replicated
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
}
