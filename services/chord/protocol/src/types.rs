//! The basic types: peers, items, versions, operations and their outcomes, and lookup paths.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::{NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::Id;

/// The id and address of a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// Its position on the identifier circle.
    pub id: Id,
    /// `host:port`.
    pub address: Arc<str>,
}

impl Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.id)
    }
}

impl Peer {
    /// Its id for the driver.
    pub fn node(&self) -> NodeId {
        self.id.into()
    }
}

/// A key.
pub type Key = Bytes;
/// A value.
pub type Value = Bytes;

/// Identifies a save or remove across retries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WriteId {
    /// The node that received the request from the caller.
    pub origin: Id,
    /// The request id that the origin chose.
    pub request_id: RequestId,
}

impl Debug for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}{:?}", self.origin, self.request_id)
    }
}

/// A point in an interval's logical time. Timestamps are ordered consistently with real time,
/// because terms never overlap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Timestamp {
    /// The term of the responsible node.
    pub term: u64,
    /// The number of saves and removes that this node had executed.
    pub counter: u64,
}

impl Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}.{}", self.term, self.counter)
    }
}

/// Orders the writes of one key: the greatest version wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    /// When the write was executed.
    pub time: Timestamp,
    /// The write.
    pub write: WriteId,
}

impl Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {:?}", self.time, self.write)
    }
}

/// One attempt at a save or remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The write's id, which is the same in every attempt.
    pub write: WriteId,
    /// A time before the first attempt. If the key has not changed since, no attempt had an effect.
    pub since: Timestamp,
}

/// A key with its last write.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key's position on the circle.
    pub id: Id,
    /// The key.
    pub key: Key,
    /// The last write.
    pub version: Version,
    /// The value, or a tombstone.
    pub content: Content,
}

/// The state of a key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// It has this value.
    Value(Value),
    /// It was removed this long ago. The tombstone is kept at least until the whole group has it,
    /// so that a replica that missed the removal doesn't bring the key back.
    Tombstone(Duration),
}

impl Item {
    /// The size of its key and its value.
    pub fn bytes(&self) -> usize {
        match &self.content {
            Content::Value(value) => self.key.len() + value.len(),
            Content::Tombstone(_) => self.key.len(),
        }
    }
}

impl Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{} {:?}", Text(&self.key), self.id, self.version)?;
        match &self.content {
            Content::Value(value) => write!(f, " {}", Text(value)),
            Content::Tombstone(_) => write!(f, " removed"),
        }
    }
}

/// Formats bytes for traces.
pub(crate) struct Text<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0..=32 => write!(f, "{}", self.0.escape_ascii()),
            long => write!(f, "{}… ({long} bytes)", self.0[..16].escape_ascii()),
        }
    }
}

/// A request to the node that is responsible for a key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The key's position on the circle.
    pub id: Id,
    /// The key.
    pub key: Key,
    /// What to do.
    pub action: Action,
}

impl Operation {
    /// The size of its key and its value.
    pub fn bytes(&self) -> usize {
        let (Action::Save(value) | Action::Overwrite(value)) = &self.action else {
            return self.key.len();
        };
        self.key.len() + value.len()
    }
}

impl Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = Text(&self.key);
        let id = self.id;
        match &self.action {
            Action::Locate => write!(f, "locate {id}"),
            Action::Find => write!(f, "find {key}@{id}"),
            Action::Save(value) => write!(f, "save {key}@{id} {}", Text(value)),
            Action::Overwrite(value) => write!(f, "overwrite {key}@{id} {}", Text(value)),
            Action::Remove => write!(f, "remove {key}@{id}"),
            Action::List { prefix, limit } => {
                write!(f, "list {limit} of {}* after {key}@{id}", Text(prefix))
            }
        }
    }
}

/// What to do with a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Returns the responsible node. The key is ignored.
    Locate,
    /// Returns the value.
    Find,
    /// Saves this value if the key has none.
    Save(Value),
    /// Saves this value, and replaces an existing one.
    Overwrite(Value),
    /// Removes the value.
    Remove,
    /// Lists the keys that come after the operation's key. Keys are ordered by id and then by key,
    /// so an empty key comes before all others with the same id.
    List {
        /// Only keys with this prefix.
        prefix: Key,
        /// The maximum number of keys.
        limit: usize,
    },
}

/// A page of one node's keys, ordered by id and then by key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The keys.
    pub keys: Vec<(Id, Key)>,
    /// The next page begins after this key; `None` at the end of the circle.
    pub next: Option<(Id, Key)>,
}

/// The result of an operation at the node that was thought responsible.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The node is responsible, and this is its logical time.
    Located(Timestamp),
    /// The key has this value.
    Found(Value),
    /// The key has no value.
    Missing,
    /// Saved, and replicated.
    Saved,
    /// Not saved, because the key has a value.
    Exists,
    /// Removed, and replicated.
    Removed,
    /// These are the keys.
    Listed(Listing),
    /// There is no result, for this reason.
    Rejected(Rejection),
}

impl Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Located(time) => write!(f, "located at {time:?}"),
            Self::Found(value) => write!(f, "found {}", Text(value)),
            Self::Missing => write!(f, "missing"),
            Self::Saved => write!(f, "saved"),
            Self::Exists => write!(f, "exists"),
            Self::Removed => write!(f, "removed"),
            Self::Listed(Listing { keys, next }) => {
                write!(f, "listed")?;
                keys.iter().try_for_each(|(id, key)| write!(f, " {}@{id}", Text(key)))?;
                match next {
                    Some((id, key)) => write!(f, ", next after {}@{id}", Text(key)),
                    None => write!(f, ", no more"),
                }
            }
            Self::Rejected(reason) => write!(f, "rejected: {reason:?}"),
        }
    }
}

/// Why a node rejected an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// It is not responsible; this peer may be.
    NotResponsible(Peer),
    /// It is joining, leaving or copying keys, or its term has ended during the write.
    NotReady,
    /// Too few nodes in the group are responding.
    NoQuorum,
    /// The key has changed since [`Attempt::since`], and the node cannot tell whether an earlier
    /// attempt had an effect.
    Outdated,
    /// Too many operations are waiting.
    Busy,
    /// The node or one of its replicas has no space.
    Full,
}

/// How a lookup proceeds (section V-A of the paper).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Each node forwards the lookup, and the last one responds to the first. After a timeout the
    /// first node retries iteratively.
    Recursive,
    /// The first node queries each node on the path in turn.
    Iterative,
}

/// A node on the path of a lookup.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hop {
    /// The node.
    pub peer: Peer,
    /// Why the lookup went there.
    pub reason: Reason,
    /// Round-trip time; `None` if the node forwarded the lookup or did not respond.
    pub latency: Option<Duration>,
    /// Whether it responded or forwarded the lookup.
    pub responded: bool,
}

/// The short form for golden scripts, such as `n2 Finger(3) 2ms`.
impl Debug for Hop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.peer, self.reason)?;
        match self.latency {
            Some(latency) => write!(f, " {latency:?}"),
            None if self.responded => Ok(()),
            None => write!(f, " no response"),
        }
    }
}

/// Why a lookup went to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The entry node: it received the request of the caller.
    Entry,
    /// The closest preceding node, from the finger with this index, from 0.
    Finger(u32),
    /// The closest preceding node, from the successor list at this index, from 0.
    Successor(u32),
    /// The previous node considers it responsible.
    Responsible,
    /// The node that was considered responsible named this predecessor instead.
    Redirected,
}

/// Fingers and successors count from 1 here, as in the paper.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |index: &u32| u64::from(*index) + 1;
        match self {
            Self::Entry => write!(f, "entry node"),
            Self::Finger(index) => write!(f, "finger {} of the previous node", number(index)),
            Self::Successor(index) => write!(f, "successor {} of the previous node", number(index)),
            Self::Responsible => write!(f, "responsible"),
            Self::Redirected => write!(f, "redirected by the previous node"),
        }
    }
}
