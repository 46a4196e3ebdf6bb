//! The replicated store, which follows the semantics of etcd's v3 API. It has keys with revisions,
//! transactions, a history for watches and for reads at past revisions, and leases that expire
//! keys. Sessions prevent a retried command from running twice (Ongaro's dissertation, 6.3).
//!
//! | file | what it contains |
//! |---|---|
//! | `command.rs`, `response.rs` | the requests and their results |
//! | `limits.rs` | how a request is validated before it is proposed |
//! | `transaction.rs` | comparisons, puts and deletions |
//! | `range.rs`, `history.rs` | reads, also of the past |
//! | `leases.rs`, `sessions.rs` | leases, sessions and their deadlines |
//! | `restore.rs` | how a backup is loaded |
//! | `import.rs` | commands that bring their own revisions |
//! | `work.rs` | how long an entry may take to apply |
//! | `chunks.rs` | snapshots |
//! | `pages.rs` | the copy-on-write map that makes a clone cheap |
//! | `replicated.rs` | Raft's types for this state machine |
//!
//! The store's clock is the timestamp that the leader put on the last entry, and it never runs
//! backward. A lease therefore lasts at least its time to live, plus any time without a leader.

mod bytes;
mod chunks;
mod command;
mod debug;
mod history;
mod import;
mod leases;
mod limits;
mod pages;
mod range;
pub mod replicated;
mod response;
mod restore;
mod sessions;
mod transaction;
mod work;

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use raft_protocol::{Applied, Index, StateMachine, Time};
use serde::{Deserialize, Serialize};

pub use self::bytes::Bytes;
pub use self::chunks::{Head, SavedEvent, SavedItem, StoreChunk};
pub use self::command::{
    Action, Bounds, Command, Comparison, Delete, Field, KeyRange, Operand, Operation, Put, Query,
    Range, Relation, RestoreStep, SessionSequence, Sort, Transaction,
};
use self::history::History;
use self::leases::Leases;
pub use self::limits::{Invalid, check};
use self::pages::Pages;
pub use self::response::{LeaseState, Output, RangeOutput, StoreError, StoreResponse};
pub use self::restore::PendingRestore;
use self::restore::Staged;
pub use self::sessions::Session;
use self::sessions::Sessions;

/// A key of at least one byte.
pub type Key = Bytes;
/// A value.
pub type Value = Bytes;
/// The number of a change of the store. An empty store is at revision 1.
pub type Revision = i64;

/// The maximum size of the keys and values in one request, in bytes.
pub const REQUEST_LIMIT: usize = 3 << 19;
/// The maximum number of comparisons, and of operations in a branch, of a transaction. Nested
/// transactions share it with those around them.
pub const OPERATIONS_LIMIT: usize = 128;
/// The maximum depth of nested transactions.
pub const DEPTH_LIMIT: usize = 16;
/// The maximum number of open sessions; opening another closes the one idle for longest.
pub const SESSIONS_LIMIT: usize = 10_000;
/// The maximum number of responses kept for one session; the oldest are dropped first.
pub const RESPONSES_LIMIT: usize = 256;
/// The maximum size of the keys and values in one session's responses, in bytes.
pub const RESPONSE_BYTES_LIMIT: usize = 1 << 20;
/// The maximum size of all responses, in bytes. Beyond it, the sessions idle for longest are
/// closed.
pub const SESSIONS_BYTES_LIMIT: usize = 32 << 20;
/// The time after which an idle session expires.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(3600);
/// The time without a further step after which an unfinished restore is discarded.
pub const RESTORE_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum size of keys and values in a [`StoreChunk`], in bytes. A single item may be larger.
pub const CHUNK_BYTES: usize = 128 << 10;
/// The history is compacted when it exceeds the quota divided by this.
pub const HISTORY_DIVISOR: u64 = 8;
/// While there are leases, the time is written to the log at this interval. A restart of all
/// servers extends a lease by at most this much more than the time without a leader.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// A query that visits more keys and events than this is answered with [`Output::Copy`].
pub const QUERY_COST_LIMIT: usize = 2_000;
/// How much an item's metadata counts toward the quota, in bytes.
const ITEM_OVERHEAD_BYTES: usize = 100;

/// Identifies a lease. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LeaseId(pub i64);

/// Identifies a session: the index of the entry that opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u64);

/// The value and metadata of a key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Its value.
    pub value: Value,
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The revision of the last write.
    pub mod_revision: Revision,
    /// The number of writes since the key was created.
    pub version: i64,
    /// The lease with which the key expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
}

/// One change of one key.
#[derive(Clone, PartialEq, Eq)]
pub struct Event {
    /// The revision of the change.
    pub revision: Revision,
    /// The key.
    pub key: Key,
    /// The new item; none if the key was deleted.
    pub item: Option<Item>,
    /// The previous item; none if the key was created.
    pub previous: Option<Item>,
}

/// What one entry has changed, for watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The events in order. Each lease that has expired has a revision of its own.
    pub events: Vec<Arc<Event>>,
    /// The revision after the entry.
    pub revision: Revision,
    /// The earliest revision that can be read and watched after the entry.
    pub compacted: Revision,
}

/// The number and size of the contents of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The number of keys.
    pub keys: u64,
    /// The size of the keys, the values and the history, in bytes, with a constant for each.
    pub bytes: u64,
    /// The number of active leases.
    pub leases: u64,
    /// The number of open sessions.
    pub sessions: u64,
    /// The revision of the last change.
    pub revision: Revision,
    /// The earliest revision that can be read and watched; 0 before the first compaction.
    pub compacted: Revision,
    /// Whether the alarm NOSPACE is active.
    pub is_full: bool,
}

/// The replicated store. Clones are cheap because they share pages.
#[derive(Clone, Default, PartialEq)]
pub struct Store {
    head: Head,
    items: Pages<Key, Item>,
    /// The sum of [`item_bytes`] over all items.
    item_bytes: u64,
    leases: Leases,
    sessions: Sessions,
    history: History,
    staged: Option<Box<Staged>>,
}

/// The size of an item for the quota: the memory of its key, its value and its metadata.
fn item_bytes(key: &Key, item: &Item) -> u64 {
    (key.len() + item.value.len() + ITEM_OVERHEAD_BYTES) as u64
}

impl Store {
    /// The store's clock: the time of the last entry.
    pub fn time(&self) -> Time {
        self.head.time
    }

    /// The revision of the last change.
    pub fn revision(&self) -> Revision {
        self.head.revision
    }

    /// The current item of a key.
    pub fn get(&self, key: &Key) -> Option<&Item> {
        self.items.get(key)
    }

    /// The whole history, as if one entry had made it.
    pub fn changes(&self) -> Changes {
        let Head { revision, compacted, .. } = self.head;
        Changes { events: self.history.from(0).cloned().collect(), revision, compacted }
    }

    /// Executes an operation that changes nothing, however long it takes.
    ///
    /// # Panics
    ///
    /// The operation is not [read-only](Operation::is_read_only).
    pub fn read(&self, operation: &Operation) -> StoreResponse {
        assert!(operation.is_read_only(), "{operation:?} is not read-only");
        self.respond(match operation {
            Operation::Range(range) => {
                self.check_revision(range.revision).map(|()| Output::Range(self.range(range)))
            }
            // The clone shares everything, because nothing is written.
            Operation::Put(_) | Operation::Delete(_) | Operation::Transaction(_) => {
                self.clone().execute(operation, 0, &mut Batch::default())
            }
        })
    }

    fn respond(&self, outcome: Result<Output, StoreError>) -> StoreResponse {
        StoreResponse { revision: self.head.revision, outcome }
    }

    /// Runs a command unless its session shows that it already ran or must not run.
    fn apply_once(&mut self, command: &Command, batch: &mut Batch) -> StoreResponse {
        let Some(session_sequence) = command.session_sequence else {
            let outcome = self.apply_action(command, batch);
            return self.respond(outcome);
        };
        match self.sessions.earlier_response(session_sequence, self.head.time) {
            Ok(Some(response)) => response,
            Err(error) => self.respond(Err(error)),
            Ok(None) => {
                let outcome = self.apply_action(command, batch);
                let response = self.respond(outcome);
                self.sessions.record_response(session_sequence, &response);
                response
            }
        }
    }

    fn apply_action(&mut self, command: &Command, batch: &mut Batch) -> Result<Output, StoreError> {
        match &command.action {
            Action::OpenSession => {
                let id = SessionId(batch.index.0);
                self.sessions.open(id, self.head.time);
                Ok(Output::Opened(id))
            }
            Action::CloseSession(id) => {
                self.sessions.close(*id).then_some(Output::Done).ok_or(StoreError::NoSession(*id))
            }
            Action::Restore(id, step) => {
                self.restore(*id, step, command.quota_bytes).map(|()| Output::Done)
            }
            Action::Operation(operation) => self.execute(operation, command.quota_bytes, batch),
            Action::Compact(revision) => self.compact(*revision).map(|()| Output::Done),
            Action::Grant(id, ttl) => {
                self.reserve(0, command.quota_bytes, batch)?;
                let is_new = self.leases.insert(*id, *ttl, self.head.time.after(*ttl));
                is_new.then_some(Output::Granted(*id, *ttl)).ok_or(StoreError::LeaseExists(*id))
            }
            Action::KeepAlive(id) => {
                let ttl = self.leases.renew(*id, self.head.time);
                ttl.map(|ttl| Output::Granted(*id, ttl)).ok_or(StoreError::NoLease(*id))
            }
            Action::Revoke(id) => self.remove_lease(*id, batch).map(|()| Output::Done),
            Action::SetAlarm(is_full) => Ok(self.set_alarm(*is_full, command.alarm_member)),
        }
    }

    /// The alarm lasts until it is cleared for each member for which it was raised, or for all.
    fn set_alarm(&mut self, is_raised: bool, member: u64) -> Output {
        let was_full = self.head.is_full;
        let members = &mut self.head.alarm_members;
        if !is_raised {
            members.retain(|other| member != 0 && member != *other);
        } else if members.len() <= raft_protocol::MEMBERS_LIMIT {
            members.insert(member);
        }
        self.head.is_full = !members.is_empty();
        Output::Alarm(was_full)
    }

    /// Raises the alarm if this many more bytes would exceed the quota. A quota of 0 is none.
    fn reserve(&mut self, bytes: u64, quota: u64, batch: &Batch) -> Result<(), StoreError> {
        // A client must be able to make room by deleting keys and compacting, so the revision that
        // this leaves in the history is free. The next write compacts a history beyond its share.
        let history = if batch.has_strict_quota {
            self.history.bytes()
        } else {
            self.history.bytes_after_oldest()
        };
        let used = self.item_bytes + history.min(quota / HISTORY_DIVISOR);
        self.head.is_full |= quota != 0 && quota < used + bytes;
        if self.head.is_full { Err(StoreError::Full) } else { Ok(()) }
    }

    fn compact(&mut self, revision: Revision) -> Result<(), StoreError> {
        if revision <= self.head.compacted {
            return Err(StoreError::Compacted(self.head.compacted));
        }
        self.check_revision(revision)?;
        self.head.compacted = revision;
        self.history.remove_before(revision);
        Ok(())
    }

    /// Compacts a history that exceeds its share of the quota. It removes a little extra, so that
    /// the next few writes don't have to compact again.
    fn limit_history(&mut self, quota: u64) {
        let limit = quota / HISTORY_DIVISOR;
        if quota != 0 && limit < self.history.bytes() {
            let revision = self.history.start_within(limit - limit / 64);
            // An error means that only the latest revision is left already.
            let _ = self.compact(revision);
        }
    }

    /// Ends a lease, and deletes its keys in one revision.
    fn remove_lease(&mut self, id: LeaseId, batch: &mut Batch) -> Result<(), StoreError> {
        let keys = self.leases.keys(id).cloned().collect::<Vec<_>>();
        self.leases.remove(id).then_some(()).ok_or(StoreError::NoLease(id))?;
        let revision = self.next_revision();
        for key in &keys {
            self.delete_key(key, revision, batch);
        }
        Ok(())
    }

    /// The revision of the next change.
    fn next_revision(&self) -> Revision {
        self.head.revision + 1
    }

    fn lease_state(&self, id: LeaseId, with_keys: bool, time: Time) -> Result<Output, StoreError> {
        let lease = self.leases.by_id.get(&id).ok_or(StoreError::NoLease(id))?;
        let keys = self.leases.keys(id).take_while(|_| with_keys).cloned().collect();
        Ok(Output::Lease(LeaseState { ttl: lease.ttl, left: lease.deadline.since(time), keys }))
    }
}

/// The entry that is being applied, and its events so far.
#[derive(Default)]
struct Batch {
    index: Index,
    has_strict_quota: bool,
    events: Vec<Arc<Event>>,
}

impl StateMachine for Store {
    type Command = Command;
    type Query = Query;
    type Response = StoreResponse;
    type Change = Changes;
    type Chunk = StoreChunk;
    type Summary = Counts;

    /// Advances the clock, expires leases and sessions, and then runs the command.
    fn apply(&mut self, index: Index, time: Time, command: Option<&Command>) -> Applied<Self> {
        let before = (self.head.revision, self.head.compacted);
        let has_strict_quota = command.is_some_and(|command| command.has_strict_quota);
        let mut batch = Batch { index, has_strict_quota, events: Vec::new() };
        self.head.time = self.head.time.max(time);
        while let Some(lease) = self.leases.expired(self.head.time) {
            self.remove_lease(lease, &mut batch).expect("a lease with a deadline exists");
        }
        self.sessions.expire(self.head.time);
        self.staged.take_if(|staged| staged.restore.deadline <= self.head.time);
        let response = command.map(|command| self.apply_once(command, &mut batch));
        if let Some(revision) = command.and_then(|command| command.imported_revision) {
            self.renumber(revision, &mut batch);
        }
        self.limit_history(command.map_or(0, |command| command.quota_bytes));
        let Head { revision, compacted, .. } = self.head;
        let changes = Changes { events: batch.events, revision, compacted };
        Applied { response, change: (before != (revision, compacted)).then_some(changes) }
    }

    fn work(&self, time: Time, command: Option<&Command>) -> usize {
        self.estimate_work(time, command)
    }

    fn query(&self, query: &Query, time: Time) -> StoreResponse {
        self.respond(match query {
            Query::Revision => Ok(Output::Done),
            Query::Alarm => {
                let members = self.head.alarm_members.iter().copied().collect();
                Ok(Output::Alarms(self.head.is_full.then_some(members)))
            }
            Query::Operation(operation) if self.cost(operation) <= QUERY_COST_LIMIT => {
                return self.read(operation);
            }
            Query::Operation(_) | Query::Copy => Ok(Output::Copy(Box::new(self.clone()))),
            Query::Lease { id, with_keys } => {
                self.lease_state(*id, *with_keys, time.max(self.head.time))
            }
            Query::Leases => {
                let leases = self.leases.by_id.range(Bound::Unbounded);
                Ok(Output::Leases(leases.map(|(id, _)| *id).collect()))
            }
        })
    }

    fn chunks(&self) -> Box<dyn Iterator<Item = StoreChunk> + Send> {
        let staged = self.staged.clone().into_iter().flat_map(|staged| staged.into_chunks());
        Box::new(chunks::split(self).chain(staged))
    }

    fn add_chunk(&mut self, chunk: StoreChunk) -> Result<(), &'static str> {
        match (chunk, &mut self.staged) {
            (
                chunk @ (StoreChunk::Head(_) | StoreChunk::Leases(_) | StoreChunk::Items(_)),
                Some(staged),
            ) => staged.store.load(chunk),
            (_, Some(_)) => Err("a pending restore contains something other than keys and leases"),
            (chunk, None) => self.load(chunk),
        }
    }

    fn summary(&self) -> Counts {
        Counts {
            keys: self.items.len() as u64,
            bytes: self.item_bytes + self.history.bytes(),
            leases: self.leases.by_id.len() as u64,
            sessions: self.sessions.by_id.len() as u64,
            revision: self.head.revision,
            compacted: self.head.compacted,
            is_full: self.head.is_full,
        }
    }

    fn bytes(&self) -> u64 {
        let staged = self.staged.as_ref().map_or(0, |staged| staged.store.item_bytes);
        self.item_bytes + self.history.bytes() + staged
    }

    fn next_deadline(&self) -> Option<Time> {
        let checkpoint = self.head.time.after(CHECKPOINT_INTERVAL);
        let lease = self.leases.next_deadline().map(|deadline| deadline.min(checkpoint));
        let restore = self.staged.as_ref().map(|staged| staged.restore.deadline);
        lease.into_iter().chain(self.sessions.next_deadline()).chain(restore).min()
    }

    fn command_bytes(command: &Command) -> usize {
        command.action.bytes()
    }

    fn describe(command: &Command) -> String {
        debug::summary(&command.action)
    }
}
