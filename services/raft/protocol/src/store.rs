//! The replicated store: versioned keys and values, leases that expire keys, sessions that prevent
//! a retried command from running twice, and the event history for watches.
//!
//! The store is deterministic: the same log entries produce the same store on every member. Its
//! clock is the timestamp of the last entry, set by the leader, and never runs backwards. A lease
//! therefore lasts at least its time to live, and longer by any time without a leader.
//!
//! A clone shares its pages with the original until one of them changes, so snapshots are cheap.
//!
//! Sessions follow Ongaro's dissertation, section 6.3.
//!
//! Not included: access control, transactions over several keys, and old values outside the
//! history. Callers must validate commands with [`check`] before proposing them.

mod chunks;
mod history;
mod leases;
mod limits;
mod pages;
mod sessions;

use std::fmt::{self, Debug};
use std::mem;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use protocol::Trace;
use serde::Serialize;

pub use self::chunks::{StoreBuilder, StoreChunk, StoreChunks};
use self::history::History;
use self::leases::Leases;
pub(crate) use self::limits::take_within;
pub use self::limits::{check, check_query};
use self::pages::Pages;
pub use self::sessions::Session;
use self::sessions::Sessions;
use crate::{Index, Time};

/// A key of 1 to [`KEY_LIMIT`] bytes.
pub type Key = Arc<[u8]>;
/// A value of up to [`VALUE_LIMIT`] bytes.
pub type Value = Arc<[u8]>;

/// The maximum length of a key, in bytes.
pub const KEY_LIMIT: usize = 4 << 10;
/// The maximum length of a value, in bytes.
pub const VALUE_LIMIT: usize = 1 << 20;
/// The maximum number of open sessions; opening another closes the one idle for longest.
pub const SESSIONS_LIMIT: usize = 10_000;
/// The maximum number of responses kept for one session; the oldest are dropped first.
pub const RESPONSES_LIMIT: usize = 256;
/// The maximum size of one session's responses, in bytes. A single response may be larger.
pub const RESPONSE_BYTES_LIMIT: usize = 1 << 20;
/// The maximum size of all responses, in bytes. Beyond it, the sessions idle for longest are
/// closed.
pub const SESSIONS_BYTES_LIMIT: usize = 32 << 20;
/// The time after which an idle session expires.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(3600);
/// The maximum size of the history, in bytes, including a constant per event.
pub const HISTORY_BYTES_LIMIT: usize = 4 << 20;
/// The maximum size of keys and values in a [`StoreChunk`], in bytes. A single item may be larger.
pub const CHUNK_BYTES: usize = 128 << 10;
/// The maximum number of items in one response.
pub const RANGE_LIMIT: usize = 10_000;
/// The maximum size of keys and values in one response, in bytes. A single item may be larger.
pub const RANGE_BYTES_LIMIT: usize = 1 << 20;
/// The shortest and the longest time to live of a lease.
pub const TTL_LIMITS: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(86_400));

/// Identifies a lease: the index of the entry that granted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct LeaseId(pub u64);

/// Identifies a session: the index of the entry that opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct SessionId(pub u64);

/// A command that changes the store.
#[derive(Clone, PartialEq, Eq)]
pub struct Command {
    /// Identifies the command within a session. A retried command without it runs again.
    pub session_sequence: Option<SessionSequence>,
    /// The change to make.
    pub action: Action,
    /// The trace it belongs to.
    pub trace: Trace,
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        Self { session_sequence: None, action, trace: Trace::default() }
    }
}

/// Omits the trace, which is meaningless to a reader.
impl Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { session_sequence, action, trace: _ } = self;
        f.debug_struct("Command")
            .field("session_sequence", session_sequence)
            .field("action", action)
            .finish()
    }
}

/// The position of a command in its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionSequence {
    /// The session.
    pub session: SessionId,
    /// The sequence number of the command, starting at 1. A retry has the same number.
    pub sequence: u64,
    /// The client has the responses up to and including this number.
    pub acknowledged: u64,
}

/// A change of the store.
#[derive(Clone, PartialEq, Eq)]
pub enum Action {
    /// Sets a key and its lease if the condition holds.
    Put {
        /// The key.
        key: Key,
        /// Its new value.
        value: Value,
        /// The lease with which the key expires.
        lease: Option<LeaseId>,
        /// The required state of the key.
        condition: Condition,
    },
    /// Deletes a key if the condition holds.
    Delete {
        /// The key.
        key: Key,
        /// The required state of the key.
        condition: Condition,
    },
    /// Grants a lease with this time to live.
    Grant(Duration),
    /// Renews a lease for its full time to live.
    KeepAlive(LeaseId),
    /// Revokes a lease and deletes its keys.
    Revoke(LeaseId),
    /// Opens a session.
    OpenSession,
    /// Closes a session.
    CloseSession(SessionId),
}

/// A condition on the current state of a key.
#[derive(Clone, PartialEq, Eq)]
pub enum Condition {
    /// No condition.
    Always,
    /// The key does not exist.
    Absent,
    /// The key has this version.
    Version(Index),
    /// The key has this value.
    Value(Value),
}

impl Condition {
    /// Whether the condition holds for the current item of a key.
    pub(crate) fn holds(&self, item: Option<&Item>) -> bool {
        match self {
            Self::Always => true,
            Self::Absent => item.is_none(),
            Self::Version(version) => item.is_some_and(|item| item.version == *version),
            Self::Value(value) => item.is_some_and(|item| item.value == *value),
        }
    }
}

/// The value and metadata of a key.
#[derive(Clone, PartialEq, Eq)]
pub struct Item {
    /// Its value.
    pub value: Value,
    /// The index of the entry that set it last.
    pub version: Index,
    /// The index of the entry that created the key.
    pub created: Index,
    /// The lease with which the key expires.
    pub lease: Option<LeaseId>,
}

/// A read of the store.
#[derive(Clone, PartialEq, Eq)]
pub enum Query {
    /// One key.
    Get(Key),
    /// The keys with a prefix, in order.
    Range {
        /// The prefix; empty for all keys.
        prefix: Key,
        /// Returns only keys after this one.
        after: Option<Key>,
        /// The maximum number of items. The response is also limited to [`RANGE_BYTES_LIMIT`].
        limit: usize,
    },
    /// One lease.
    Lease(LeaseId),
}

/// The result of a command or a query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreResponse {
    /// The key was set.
    Put {
        /// The new version.
        version: Index,
        /// The previous version, if the key existed.
        previous: Option<Index>,
    },
    /// The key was deleted, or did not exist.
    Deleted {
        /// The index of the entry, even if the key did not exist.
        version: Index,
        /// The previous version, if the key existed.
        previous: Option<Index>,
    },
    /// The condition did not hold. Contains the current item.
    ConditionFailed(Option<Item>),
    /// The lease was granted.
    Granted(LeaseId, Duration),
    /// The lease was renewed for its full time to live.
    KeptAlive(LeaseId, Duration),
    /// The lease was revoked, and this many keys were deleted.
    Revoked(u64),
    /// The session is open.
    Opened(SessionId),
    /// The session is closed.
    Closed,
    /// The lease does not exist or has expired; the command had no effect.
    NoLease(LeaseId),
    /// The session has expired: this command had no effect, and the outcome of earlier ones is
    /// unknown.
    NoSession(SessionId),
    /// The command is a retry and was not run again, but its original response was discarded.
    ResponseDiscarded,
    /// The state of the key.
    Item(Option<Item>),
    /// Keys in order, and whether more follow.
    Items(Vec<(Key, Item)>, bool),
    /// The state of a lease.
    Lease {
        /// The full time to live.
        ttl: Duration,
        /// The remaining time, by the store's clock.
        left: Duration,
        /// The number of keys that expire with it.
        keys: u64,
    },
}

/// One change of one key.
#[derive(Clone, PartialEq, Eq)]
pub struct Event {
    /// The index of the entry that made the change.
    pub version: Index,
    /// The key.
    pub key: Key,
    /// The new item; none if the key was deleted.
    pub item: Option<Item>,
    /// Whether the key was deleted because its lease expired or was revoked.
    pub expired: bool,
}

/// The requested version is older than the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// The earliest version from which a watch can start.
    pub earliest: Index,
}

/// The number and size of the contents of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// The number of keys.
    pub keys: u64,
    /// The size of keys and values, in bytes.
    pub bytes: u64,
    /// The number of active leases.
    pub leases: u64,
    /// The number of open sessions.
    pub sessions: u64,
}

/// The replicated store. Clones are cheap because they share pages.
#[derive(Clone, Default, PartialEq)]
pub struct Store {
    time: Time,
    items: Pages<Key, Item>,
    /// The size of keys and values, in bytes.
    bytes: u64,
    leases: Leases,
    sessions: Sessions,
    history: History,
}

impl Store {
    /// Applies one entry: advances the clock to `time`, expires leases and sessions, then runs the
    /// command if there is one. Returns the response to the command and all changes in order.
    ///
    /// If both the condition and the lease of a put are wrong, the response is
    /// [`StoreResponse::ConditionFailed`].
    ///
    /// # Panics
    ///
    /// Panics if `index` is not greater than that of the last change.
    pub fn apply(
        &mut self,
        index: Index,
        time: Time,
        command: Option<&Command>,
    ) -> (Option<StoreResponse>, Vec<Arc<Event>>) {
        assert!(self.history.last() < index, "{index:?} is applied out of order");
        let mut events = Vec::new();
        self.time = self.time.max(time);
        while let Some(lease) = self.leases.expired(self.time) {
            self.remove_lease(index, lease, &mut events);
        }
        self.sessions.expire(self.time);
        let response = command.map(|command| self.apply_once(index, command, &mut events));
        events.iter().for_each(|event| self.history.push(event.clone()));
        self.history.trim();
        (response, events)
    }

    /// Executes a query.
    pub fn query(&self, query: &Query) -> StoreResponse {
        match query {
            Query::Get(key) => StoreResponse::Item(self.items.get(key).cloned()),
            Query::Range { prefix, after, limit } => {
                self.query_range(prefix, after.as_ref(), *limit)
            }
            Query::Lease(id) => {
                self.leases.by_id.get(id).map_or(StoreResponse::NoLease(*id), |lease| {
                    let left = lease.deadline.since(self.time);
                    StoreResponse::Lease { ttl: lease.ttl, left, keys: lease.keys }
                })
            }
        }
    }

    /// Returns the events after `version`, in order.
    ///
    /// # Errors
    ///
    /// Fails if events after `version` may have been dropped.
    pub fn history(&self, version: Index) -> Result<Vec<Arc<Event>>, Compacted> {
        self.history.after(version)
    }

    /// The store's clock: the time of the last entry.
    pub fn time(&self) -> Time {
        self.time
    }

    /// When the next lease or session expires unless it is renewed.
    pub fn next_deadline(&self) -> Option<Time> {
        let deadlines = [self.leases.next_deadline(), self.sessions.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// The number and size of its contents. Takes constant time.
    pub fn counts(&self) -> Counts {
        Counts {
            keys: self.items.len() as u64,
            bytes: self.bytes,
            leases: self.leases.by_id.len() as u64,
            sessions: self.sessions.by_id.len() as u64,
        }
    }

    /// Splits the current state into chunks for a [`StoreBuilder`]. The chunks are created on
    /// demand.
    pub fn chunks(&self) -> StoreChunks {
        StoreChunks::new(self.clone())
    }

    /// Runs a command unless its session shows that it already ran or must not run.
    fn apply_once(
        &mut self,
        index: Index,
        command: &Command,
        events: &mut Vec<Arc<Event>>,
    ) -> StoreResponse {
        let Some(session_sequence) = command.session_sequence else {
            return self.apply_action(index, &command.action, events);
        };
        self.sessions.check_duplicate(session_sequence, self.time).unwrap_or_else(|| {
            let response = self.apply_action(index, &command.action, events);
            self.sessions.record_response(session_sequence, &response);
            response
        })
    }

    fn apply_action(
        &mut self,
        index: Index,
        action: &Action,
        events: &mut Vec<Arc<Event>>,
    ) -> StoreResponse {
        match action {
            Action::Put { key, value, lease, condition } => {
                self.check_condition(key, condition).unwrap_or_else(|| {
                    let value = value.clone();
                    let item = Item { value, version: index, created: index, lease: *lease };
                    self.put(key, item, events)
                })
            }
            Action::Delete { key, condition } => {
                self.check_condition(key, condition).unwrap_or_else(|| {
                    let previous = self.delete(index, key, false, events);
                    StoreResponse::Deleted { version: index, previous }
                })
            }
            Action::Grant(ttl) => {
                let id = LeaseId(index.0);
                self.leases.insert(id, *ttl, self.time.after(*ttl));
                StoreResponse::Granted(id, *ttl)
            }
            Action::KeepAlive(id) => {
                let ttl = self.leases.renew(*id, self.time);
                ttl.map_or(StoreResponse::NoLease(*id), |ttl| StoreResponse::KeptAlive(*id, ttl))
            }
            Action::Revoke(id) => self
                .remove_lease(index, *id, events)
                .map_or(StoreResponse::NoLease(*id), StoreResponse::Revoked),
            Action::OpenSession => {
                let id = SessionId(index.0);
                self.sessions.open(id, self.time);
                StoreResponse::Opened(id)
            }
            Action::CloseSession(id) if self.sessions.close(*id) => StoreResponse::Closed,
            Action::CloseSession(id) => StoreResponse::NoSession(*id),
        }
    }

    /// Returns the response if the condition does not hold.
    fn check_condition(&self, key: &Key, condition: &Condition) -> Option<StoreResponse> {
        // Most commands have no condition, and then the key is not looked up.
        if *condition == Condition::Always {
            return None;
        }
        let item = self.items.get(key);
        (!condition.holds(item)).then(|| StoreResponse::ConditionFailed(item.cloned()))
    }

    fn put(&mut self, key: &Key, item: Item, events: &mut Vec<Arc<Event>>) -> StoreResponse {
        if let Some(lease) = item.lease
            && !self.leases.attach(lease, key)
        {
            return StoreResponse::NoLease(lease);
        }
        let version = item.version;
        self.bytes += item.value.len() as u64;
        let (item, before) = match self.items.get_mut(key) {
            Some(present) => {
                let item = Item { created: present.created, ..item };
                let before = mem::replace(present, item.clone());
                self.bytes -= before.value.len() as u64;
                (item, Some(before))
            }
            None => {
                self.bytes += key.len() as u64;
                self.items.insert(key.clone(), item.clone());
                (item, None)
            }
        };
        if let Some(Item { lease: Some(lease), .. }) = before
            && item.lease != Some(lease)
        {
            self.leases.detach(lease, key);
        }
        let key = key.clone();
        events.push(Arc::new(Event { version, key, item: Some(item), expired: false }));
        StoreResponse::Put { version, previous: before.map(|item| item.version) }
    }

    fn delete(
        &mut self,
        version: Index,
        key: &Key,
        expired: bool,
        events: &mut Vec<Arc<Event>>,
    ) -> Option<Index> {
        let before = self.items.remove(key)?;
        self.bytes -= (key.len() + before.value.len()) as u64;
        // An expired or revoked lease has already released its keys.
        if let Some(lease) = before.lease.filter(|_| !expired) {
            self.leases.detach(lease, key);
        }
        events.push(Arc::new(Event { version, key: key.clone(), item: None, expired }));
        Some(before.version)
    }

    fn remove_lease(
        &mut self,
        version: Index,
        id: LeaseId,
        events: &mut Vec<Arc<Event>>,
    ) -> Option<u64> {
        let keys = self.leases.remove(id)?;
        for key in &keys {
            self.delete(version, key, true, events);
        }
        Some(keys.len() as u64)
    }

    fn query_range(&self, prefix: &Key, after: Option<&Key>, limit: usize) -> StoreResponse {
        let from = match after {
            Some(after) if prefix <= after => Bound::Excluded(after),
            Some(_) | None => Bound::Included(prefix),
        };
        let items = self.items.range(from).take_while(|(key, _)| key.starts_with(prefix));
        let size = |(key, item): &(&Key, &Item)| key.len() + item.value.len();
        let (items, more) = take_within(items, limit, RANGE_BYTES_LIMIT, size);
        let items = items.into_iter().map(|(key, item)| (key.clone(), item.clone())).collect();
        StoreResponse::Items(items, more)
    }
}

/// One line, because traces print stores.
impl Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { keys, leases, sessions, .. } = self.counts();
        write!(f, "{keys} keys, {leases} leases and {sessions} sessions at {:?}", self.time)
    }
}
