//! The store's requests. Commands are stored in the log with their field and variant names, so a
//! name must never change, and a new field needs a default.

use std::ops::Bound;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Item, Key, LeaseId, Revision, SessionId, Value};

/// The memory of an operation or a comparison besides its keys and values, in bytes.
pub(crate) const OPERATION_BYTES: usize = 192;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A command that changes the store.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The change to make.
    pub action: Action,
    /// Identifies the command within a session. A retried command without it runs again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub session_sequence: Option<SessionSequence>,
    /// The quota of the store, in bytes; 0 for none. It is part of the command, so that members
    /// with different settings still agree on the result.
    #[serde(default, skip_serializing_if = "is_default")]
    pub quota_bytes: u64,
    /// Whether the history's oldest revision counts toward the quota too. A replayed command needs
    /// the rule under which it first ran, or a write that was rejected could succeed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_strict_quota: bool,
    /// The member that [`Action::SetAlarm`] names, as in etcd's API; 0 for all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alarm_member: u64,
    /// The revision that the entry's changes got in the store where it first ran: see `import.rs`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub imported_revision: Option<Revision>,
}

impl<A: Into<Action>> From<A> for Command {
    fn from(action: A) -> Self {
        Self {
            action: action.into(),
            session_sequence: None,
            quota_bytes: 0,
            has_strict_quota: false,
            alarm_member: 0,
            imported_revision: None,
        }
    }
}

/// The position of a command in its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionSequence {
    /// The session.
    pub session: SessionId,
    /// The sequence number of the command, starting at 1. A retry has the same number.
    pub sequence: u64,
    /// The client has the responses up to and including this number.
    pub acknowledged: u64,
}

/// A change of the store.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Reads and writes keys, in at most one revision.
    Operation(Operation),
    /// Discards the history before this revision.
    Compact(Revision),
    /// Grants a lease with this time to live.
    Grant(LeaseId, Duration),
    /// Renews a lease for its full time to live.
    KeepAlive(LeaseId),
    /// Revokes a lease and deletes its keys.
    Revoke(LeaseId),
    /// Raises or clears the alarm NOSPACE.
    SetAlarm(bool),
    /// Opens a session.
    OpenSession,
    /// Closes a session.
    CloseSession(SessionId),
    /// A step of the restore with this id.
    Restore(u64, RestoreStep),
}

impl From<Operation> for Action {
    fn from(operation: Operation) -> Self {
        Self::Operation(operation)
    }
}

impl Action {
    /// The memory that it refers to, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        if let Self::Restore(_, RestoreStep::Load { leases, items }) = self {
            let items = items.iter().map(|(key, item)| super::item_bytes(key, item) as usize);
            return 32 * leases.len() + items.sum::<usize>();
        }
        let Self::Operation(operation) = self else { return 0 };
        // The entry itself has room for one operation.
        operation.bytes(OPERATION_BYTES) - OPERATION_BYTES
    }
}

/// A step of loading a backup.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Starts to collect a backup beside the data. The store must be empty unless `replace` is set.
    Stage {
        /// Whether the last step may discard existing keys.
        replace: bool,
    },
    /// Adds a part of the backup.
    Load {
        /// Leases with their time to live.
        leases: Vec<(LeaseId, Duration)>,
        /// Keys with their original revisions.
        items: Vec<(Key, Item)>,
    },
    /// Replaces the data with the backup, and continues at this revision or a later one.
    Finish(Revision),
}

/// A read of the store.
#[derive(Clone, PartialEq, Eq)]
pub enum Query {
    /// An operation that is [read-only](Operation::is_read_only).
    Operation(Operation),
    /// One lease.
    Lease {
        /// The lease.
        id: LeaseId,
        /// Whether to list its keys.
        with_keys: bool,
    },
    /// The ids of all leases.
    Leases,
    /// Whether the alarm NOSPACE is active.
    Alarm,
    /// Only the revision.
    Revision,
    /// A copy of the whole store.
    Copy,
}

impl Query {
    /// Reads one key.
    pub fn get(key: impl Into<Key>) -> Self {
        Self::Operation(Operation::get(key))
    }
}

/// A request about keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads keys.
    Range(Box<Range>),
    /// Sets a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// Executes one of two lists of operations.
    Transaction(Transaction),
}

impl Operation {
    /// Reads one key.
    pub fn get(key: impl Into<Key>) -> Self {
        Self::Range(Box::new(Range { keys: KeyRange::single(key), ..Range::default() }))
    }

    /// Sets a key, without a lease.
    pub fn put(key: impl Into<Key>, value: impl Into<Value>) -> Self {
        Self::Put(Put { key: key.into(), value: value.into(), ..Put::default() })
    }

    /// Deletes one key.
    pub fn delete(key: impl Into<Key>) -> Self {
        Self::Delete(Delete { keys: KeyRange::single(key), with_previous: false })
    }

    /// Whether it changes nothing, whichever branches it takes.
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Range(_) => true,
            Self::Put(_) | Self::Delete(_) => false,
            Self::Transaction(transaction) => transaction.branches().all(Self::is_read_only),
        }
    }

    /// The size of its keys and values, plus `overhead` for each operation and comparison.
    pub(crate) fn bytes(&self, overhead: usize) -> usize {
        overhead
            + match self {
                Self::Range(range) => range.keys.bytes(),
                Self::Put(put) => put.key.len() + put.value.len(),
                Self::Delete(delete) => delete.keys.bytes(),
                Self::Transaction(transaction) => {
                    let comparisons = transaction.comparisons.iter().map(|check| {
                        let value =
                            if let Operand::Value(v) = &check.operand { v.len() } else { 0 };
                        overhead + check.keys.bytes() + value
                    });
                    comparisons.chain(transaction.branches().map(|op| op.bytes(overhead))).sum()
                }
            }
    }
}

/// One key, or consecutive keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The first key.
    pub start: Key,
    /// The key after the last one. Empty for `start` alone, and one zero byte for no end.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end: Key,
}

impl KeyRange {
    /// This key alone.
    pub fn single(key: impl Into<Key>) -> Self {
        Self { start: key.into(), end: Key::default() }
    }

    /// Whether the key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &*self.end {
            [] => *self.start == *key,
            [0] => *self.start <= *key,
            end => *self.start <= *key && key < end,
        }
    }

    pub(crate) fn end_bound(&self) -> Bound<&Key> {
        match &*self.end {
            [] => Bound::Included(&self.start),
            [0] => Bound::Unbounded,
            _ => Bound::Excluded(&self.end),
        }
    }

    fn bytes(&self) -> usize {
        self.start.len() + self.end.len()
    }
}

/// A read of keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Range {
    /// The keys.
    pub keys: KeyRange,
    /// The revision to read; 0 for the latest.
    #[serde(skip_serializing_if = "is_default")]
    pub revision: Revision,
    /// The maximum number of keys to return; 0 for all.
    #[serde(skip_serializing_if = "is_default")]
    pub limit: usize,
    /// The order of the result.
    #[serde(skip_serializing_if = "is_default")]
    pub sort: Sort,
    /// Returns only keys whose last write is within these revisions.
    #[serde(skip_serializing_if = "is_default")]
    pub modified: Bounds,
    /// Returns only keys that were created within these revisions.
    #[serde(skip_serializing_if = "is_default")]
    pub created: Bounds,
    /// Whether to leave out the values.
    #[serde(skip_serializing_if = "is_default")]
    pub keys_only: bool,
    /// Whether to return only the number of keys.
    #[serde(skip_serializing_if = "is_default")]
    pub count_only: bool,
}

/// Inclusive bounds of a revision; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    /// The lowest revision.
    pub min: Revision,
    /// The highest revision.
    pub max: Revision,
}

/// The order of the keys in a result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sort {
    /// The field to sort by.
    pub field: Field,
    /// Whether the order is descending. With no direction, the order is ascending and, as in etcd,
    /// only the range's first `limit + 1` keys are sorted.
    pub is_descending: Option<bool>,
}

/// A field to sort by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    /// The key.
    #[default]
    Key,
    /// The number of writes.
    Version,
    /// The revision of the creation.
    CreateRevision,
    /// The revision of the last write.
    ModRevision,
    /// The value.
    Value,
}

/// A write of one key.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Put {
    /// The key.
    pub key: Key,
    /// Its new value.
    pub value: Value,
    /// The lease with which the key expires.
    #[serde(skip_serializing_if = "is_default")]
    pub lease: Option<LeaseId>,
    /// Whether the key keeps its value. It must then exist.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_value: bool,
    /// Whether the key keeps its lease. It must then exist.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_lease: bool,
    /// Whether to return the previous item.
    #[serde(skip_serializing_if = "is_default")]
    pub with_previous: bool,
}

/// A deletion of keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The keys.
    pub keys: KeyRange,
    /// Whether to return the deleted items.
    #[serde(default, skip_serializing_if = "is_default")]
    pub with_previous: bool,
}

/// Operations that take effect at one instant. All comparisons, including nested ones, see the
/// state before the transaction. An operation sees the effects of those before it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions.
    pub comparisons: Vec<Comparison>,
    /// The operations if all conditions hold.
    pub success: Vec<Operation>,
    /// The operations otherwise.
    pub failure: Vec<Operation>,
}

impl Transaction {
    /// The operations of both branches.
    pub(crate) fn branches(&self) -> impl Iterator<Item = &Operation> {
        self.success.iter().chain(&self.failure)
    }
}

/// A condition on each key of a range. A range without keys has 0 for each number, and fails every
/// comparison of values.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// The keys.
    pub keys: KeyRange,
    /// How the field of a key must relate to the operand.
    pub relation: Relation,
    /// The field, and what it is compared with.
    pub operand: Operand,
}

/// The required result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// `=`
    Equal,
    /// `>`
    Greater,
    /// `<`
    Less,
    /// `≠`
    NotEqual,
}

/// A field of an [`Item`], and a value for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    /// [`Item::version`].
    Version(i64),
    /// [`Item::create_revision`].
    CreateRevision(Revision),
    /// [`Item::mod_revision`].
    ModRevision(Revision),
    /// [`Item::value`].
    Value(Value),
    /// The id of [`Item::lease`]; 0 for none.
    Lease(i64),
}
