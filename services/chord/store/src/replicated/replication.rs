//! Executes find, save and remove at the responsible node, and replicates writes to that node's
//! successors before responding.
//!
//! A write is acknowledged once a quorum of the group has it. A read involves no other node,
//! because nobody else can serve the key during the lease. Writes to the same key are serialized,
//! and reads wait for the write in progress, so that no caller sees a value that might still be
//! lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use chord_protocol::{
    Action, Attempt, Caller, Content, Id, Item, Key, Operation, Outcome, PeerRequest, PeerResponse,
    Proposal, Rejection, RingHandle, Timestamp, Version, WriteId,
};

use super::election::Stage;
use super::journal::AfterSync;
use super::{Purpose, ReplicatedStore};
use crate::storage::check_responsible;

const WAITING_LIMIT: usize = 256;
/// The number of writes that a node remembers, to detect retries.
const RECENT_WRITES: usize = 4096;

/// This node's most recent writes. Retrying an earlier write must not undo a later one.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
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
pub(super) struct Write {
    version: Version,
    outcome: Outcome,
    caller: Caller,
    /// The successors to which it is on its way.
    sent: BTreeSet<Id>,
    /// The nodes that have synced it, which may include this one.
    acknowledged: BTreeSet<Id>,
    /// Operations on the same key, to be executed afterwards.
    waiting: Vec<(Caller, Option<Attempt>, Operation)>,
}

impl ReplicatedStore {
    /// Executes an operation if this node is responsible and has a lease.
    pub(super) fn serve_with_lease(
        &mut self,
        caller: Caller,
        attempt: Option<Attempt>,
        operation: Operation,
        ring: &mut RingHandle,
    ) {
        let earlier = attempt.and_then(|attempt| self.recent_writes.results.get(&attempt.write));
        if let Some(Some(result)) = earlier {
            return ring.reply(caller, result.clone());
        }
        let time = match self.time_at(operation.id, ring) {
            Ok(time) => time,
            Err(reason) => return ring.reply(caller, Outcome::Rejected(reason)),
        };
        if let Some(in_progress) = self.writes.get_mut(&(operation.id, operation.key.clone()))
            && operation.action != Action::Locate
        {
            if in_progress.waiting.len() < WAITING_LIMIT {
                return in_progress.waiting.push((caller, attempt, operation));
            }
            return ring.reply(caller, Outcome::Rejected(Rejection::Busy));
        }
        let Operation { id, key, action } = operation;
        ring.totals.served += u64::from(action != Action::Locate);
        let outcome = match (action, attempt) {
            (Action::Locate, _) => Outcome::Located(time),
            (Action::Find, _) => {
                self.store.value(id, &key).cloned().map_or(Outcome::Missing, Outcome::Found)
            }
            (Action::List { prefix, limit }, _) => {
                Outcome::Listed(self.store.list_of_node(ring.me().id, (id, key), &prefix, limit))
            }
            (_, None) => Outcome::Rejected(Rejection::Outdated),
            (action, Some(attempt)) => {
                let version = Version { time, write: attempt.write };
                match self.execute(attempt, time, (id, &key), action) {
                    (Some(content), outcome) => {
                        let item = Item { id, key, version, content };
                        return self.start_write(caller, item, outcome, ring);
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
        ring.reply(caller, outcome);
    }

    /// Returns the timestamp for the next write if this node serves the id, or the reason it
    /// doesn't.
    fn time_at(&self, id: Id, ring: &RingHandle) -> Result<Timestamp, Rejection> {
        check_responsible(id, ring)?;
        match (self.leased_term(ring), self.term.as_ref().map(|term| term.stage)) {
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

    fn is_full(&self) -> bool {
        self.config.bytes_limit <= self.store.bytes() || !self.full.is_empty()
    }

    fn start_write(&mut self, caller: Caller, item: Item, outcome: Outcome, ring: &mut RingHandle) {
        let item_key = (item.id, item.key.clone());
        let version = item.version;
        self.counter += 1;
        self.recent_writes.add(version, None);
        self.put(item, ring);
        let write = Write {
            version,
            outcome,
            caller,
            sent: BTreeSet::new(),
            acknowledged: BTreeSet::new(),
            waiting: Vec::new(),
        };
        self.writes.insert(item_key.clone(), write);
        self.replicate(&item_key, ring);
        self.after_sync(AfterSync::Acknowledge(item_key, version), ring);
    }

    /// Sends a write to all replicas that have not stored it, unless a request is still pending.
    fn replicate(&mut self, item_key: &(Id, Key), ring: &mut RingHandle) {
        let Some(item) = self.store.item(item_key, ring.now(), self.config.tombstone_ttl) else {
            return;
        };
        let Some(term) = &self.term else { return };
        let proposal = term.proposal;
        for peer in term.replicas.clone() {
            let Some(write) = self.writes.get_mut(item_key) else { return };
            if !write.acknowledged.contains(&peer.id) && write.sent.insert(peer.id) {
                let purpose = Purpose::Replicate(item_key.clone(), write.version);
                let request = PeerRequest::Replicate(proposal, vec![item.clone()]);
                self.call(&peer, request, purpose, ring);
            }
        }
    }

    pub(super) fn on_replicated(
        &mut self,
        from: Id,
        item_key: (Id, Key),
        version: Version,
        ring: &mut RingHandle,
    ) {
        if let Some(write) = self.writes.get_mut(&item_key)
            && write.version == version
        {
            write.acknowledged.insert(from);
            self.try_complete(&item_key, ring);
        }
    }

    /// Finishes a write that has enough replicas, and executes the operations that waited for it.
    fn try_complete(&mut self, item_key: &(Id, Key), ring: &mut RingHandle) {
        let Some(quorum) = self.term.as_ref().map(|term| term.group.quorum()) else { return };
        let enough = |write: &Write| quorum <= write.acknowledged.len();
        if !self.writes.get(item_key).is_some_and(enough) {
            return;
        }
        let Some(write) = self.writes.remove(item_key) else { return };
        self.recent_writes.results.entry(write.version.write).and_modify(|result| {
            *result = Some(write.outcome.clone());
        });
        ring.reply(write.caller, write.outcome);
        for (caller, attempt, operation) in write.waiting {
            self.serve_with_lease(caller, attempt, operation, ring);
        }
    }

    /// Resends the writes whose requests have failed.
    pub(super) fn resend_writes(&mut self, ring: &mut RingHandle) {
        for item_key in self.writes.keys().cloned().collect::<Vec<_>>() {
            self.replicate(&item_key, ring);
        }
    }

    /// A replica has not stored a write, so the next round sends it again.
    pub(super) fn on_not_replicated(&mut self, from: Id, item_key: &(Id, Key), version: Version) {
        if let Some(write) = self.writes.get_mut(item_key).filter(|write| write.version == version)
        {
            write.sent.remove(&from);
        }
    }

    /// The term has ended. The next election decides whether the pending writes take effect.
    pub(super) fn abort_writes(&mut self, ring: &mut RingHandle) {
        for write in std::mem::take(&mut self.writes).into_values() {
            let waiting = write.waiting.into_iter().map(|(caller, ..)| caller);
            for caller in std::iter::once(write.caller).chain(waiting) {
                ring.reply(caller, Outcome::Rejected(Rejection::NotReady));
            }
        }
    }

    pub(super) fn on_replicate(
        &mut self,
        proposal: Proposal,
        items: Vec<Item>,
        ring: &RingHandle,
    ) -> PeerResponse {
        let is_promised = |id| self.id_space.contains(id) && self.votes.promised(id) == proposal;
        if !items.iter().all(|item| is_promised(item.id)) {
            return PeerResponse::WrongProposal;
        }
        for item in items {
            self.put(item, ring);
        }
        PeerResponse::Replicated
    }
}
