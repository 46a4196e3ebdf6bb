//! The types of the protocol: peers, items, operations, messages, requests and notices.

use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::{NodeId, RequestId, Trace};
use serde::{Deserialize, Serialize};

use crate::{Id, Interval};

/// The id and address of a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// Its position on the circle.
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
    /// The ticket of that node.
    pub request_id: RequestId,
}

impl Debug for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}{:?}", self.origin, self.request_id)
    }
}

/// Orders the writes of one key: the greatest stamp wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    /// One more than the version that the writer knew.
    pub version: u64,
    /// Breaks ties between equal versions.
    pub write: WriteId,
}

impl Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{} of {:?}", self.version, self.write)
    }
}

/// A key with its last write.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key's position on the circle.
    pub id: Id,
    /// The key.
    pub key: Key,
    /// The last write.
    pub stamp: Stamp,
    /// The value, or that it was removed.
    pub content: Content,
}

/// The state of a key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// It has this value.
    Value(Value),
    /// It was removed this long ago. The entry remains for a while, so that a replica that missed
    /// the removal does not restore the key.
    Removed(Duration),
}

impl Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{} {:?}", Text(&self.key), self.id, self.stamp)?;
        match &self.content {
            Content::Value(value) => write!(f, " {}", Text(value)),
            Content::Removed(_) => write!(f, " removed"),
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
    /// The trace to which it belongs.
    pub trace: Trace,
}

impl Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, id) = (Text(&self.key), self.id);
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
    /// Lists keys from after the operation's key. The order is by position, then key, so an empty
    /// key is before all others at its position.
    List {
        /// Only keys that begin with this.
        prefix: Key,
        /// The most keys.
        limit: usize,
    },
}

/// A page of keys of one node, by position and key.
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
    /// The node is responsible.
    Located,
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
    /// Nothing was done, for this reason.
    Declined(Decline),
}

impl Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Located => write!(f, "located"),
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
            Self::Declined(reason) => write!(f, "declined: {reason:?}"),
        }
    }
}

/// Why a node rejected an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decline {
    /// It is not responsible; this peer may be.
    NotMine(Peer),
    /// It is joining or leaving, or has not yet compared its replicas.
    Unready,
    /// Too many operations wait.
    Busy,
    /// The node or one of its replicas has no room.
    Full,
}

/// How a lookup proceeds (section IV-D of the paper).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Each node forwards the lookup, and the last one answers the first. After a timeout the first
    /// node retries iteratively.
    Recursive,
    /// The first node asks each node on the path in turn.
    Iterative,
}

/// A node on the path of a lookup.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hop {
    /// The node.
    pub peer: Peer,
    /// Why the lookup went there.
    pub reason: Reason,
    /// Round-trip time; `None` if the node forwarded the lookup or did not answer.
    pub took: Option<Duration>,
    /// Whether it answered or forwarded the lookup.
    pub answered: bool,
}

/// The short form of scripts, such as `n2 Finger(3) 2ms`.
impl Debug for Hop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.peer, self.reason)?;
        match self.took {
            Some(took) => write!(f, " {took:?}"),
            None if self.answered => Ok(()),
            None => write!(f, " silent"),
        }
    }
}

/// Why a lookup went to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The caller asked it.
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

/// A question from one node to another.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Asks for the node's view of the ring. Also used as a ping.
    Describe,
    /// The sender may be the receiver's predecessor (Zave's *rectify*).
    Notify,
    /// The sender is leaving and has these successors. Asks whether the receiver can take its keys.
    TakeOver(Vec<Peer>),
    /// Asks for the next node towards an id.
    Step {
        /// The id.
        id: Id,
        /// Nodes that must not be named.
        avoid: Vec<Id>,
        /// The trace to which the lookup belongs.
        trace: Trace,
    },
    /// Carries out an operation if the receiver is responsible.
    Perform {
        /// Identifies the write, if it is one.
        write: WriteId,
        /// The operation.
        operation: Operation,
    },
    /// Stores these items.
    Keep(Vec<Item>),
    /// Asks whether the receiver has the same items.
    Compare {
        /// In this interval.
        interval: Interval,
        /// Of the sender's items.
        fingerprint: Fingerprint,
    },
    /// Lists the sender's items in this page, and asks for the differences.
    Reconcile(Page),
    /// The sender is leaving.
    Leave {
        /// The node before it.
        predecessor: Option<Peer>,
        /// The nodes after it.
        successors: Vec<Peer>,
    },
}

/// Omits traces, which are noise in a script.
impl Debug for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Describe => f.write_str("Describe"),
            Self::Notify => f.write_str("Notify"),
            Self::TakeOver(successors) => write!(f, "TakeOver({successors:?})"),
            Self::Step { id, avoid, trace: _ } => write!(f, "Step({id:?}, {avoid:?})"),
            Self::Perform { write, operation } => write!(f, "Perform({write:?}, {operation:?})"),
            Self::Keep(items) => write!(f, "Keep({items:?})"),
            Self::Compare { interval, fingerprint } => {
                write!(f, "Compare({interval:?}, {fingerprint:?})")
            }
            Self::Reconcile(page) => write!(f, "Reconcile({page:?})"),
            Self::Leave { predecessor, successors } => {
                write!(f, "Leave({predecessor:?}, {successors:?})")
            }
        }
    }
}

/// The answer to a question.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// To `Describe`, `Notify`, `TakeOver` and `Leave`. Describes the state after the question took
    /// effect.
    Described(Description),
    /// To `Step`; `None` when the node is not a member or knows no next node.
    Stepped(Option<(Peer, Reason)>),
    /// To `Perform`.
    Performed(Outcome),
    /// To `Keep`: whether there was room for all items.
    Kept(bool),
    /// To `Compare`: `None` if the items are the same, otherwise the fingerprint of every part of
    /// the interval that has items.
    Compared(Option<Vec<(u32, Fingerprint)>>),
    /// To `Reconcile`.
    Reconciled {
        /// The keys that the answering node lacks.
        wants: Vec<(Id, Key)>,
        /// The items that the asking node lacks.
        news: Vec<Item>,
        /// Whether it lacks more.
        more: bool,
    },
}

/// A node's view of the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Whether it is a member. False while it joins or leaves.
    pub member: bool,
    /// Whether it is leaving, so that it takes no keys.
    pub leaving: bool,
    /// The node before it.
    pub predecessor: Option<Peer>,
    /// The nodes after it, in order.
    pub successors: Vec<Peer>,
    /// Whether it has room for more items.
    pub room: bool,
}

/// Summarises a set of items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The number of items.
    pub count: u64,
    /// The exclusive or of their hashes.
    pub hash: u64,
}

/// All stamps of a node in a range of positions, from after one key up to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The first position.
    pub first: Id,
    /// The last position.
    pub last: Id,
    /// Only keys after this one, by position and key.
    pub after: Option<(Id, Key)>,
    /// Only keys up to this one.
    pub up_to: Option<(Id, Key)>,
    /// The stamps of the keys.
    pub stamps: Vec<(Id, Key, Stamp)>,
    /// Whether the sender only asks which of them the receiver lacks.
    pub offer: bool,
}

/// A message from one node to another.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender.
    pub from: Peer,
    /// The receiver.
    pub to: Peer,
    /// The content.
    pub body: Body,
}

impl Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.body)
    }
}

/// The content of a message.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// A question.
    Question {
        /// Identifies it.
        request_id: RequestId,
        /// What the sender wants.
        question: Question,
    },
    /// An answer.
    Answer {
        /// The ticket of the question.
        request_id: RequestId,
        /// What it says.
        answer: Answer,
    },
    /// A recursive lookup that is forwarded.
    Route(Route),
    /// The result of a recursive lookup, for the node that began it.
    Routed {
        /// The ticket of that node.
        request_id: RequestId,
        /// The result.
        outcome: Outcome,
        /// The nodes on the path.
        path: Vec<Hop>,
    },
    /// The member count on its way round the ring.
    Count(MemberCount),
}

/// Omits the names of fields, to keep scripts short.
impl Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Question { request_id, question } => {
                write!(f, "Question({request_id:?}, {question:?})")
            }
            Self::Answer { request_id, answer } => write!(f, "Answer({request_id:?}, {answer:?})"),
            Self::Route(route) => write!(f, "Route({route:?})"),
            Self::Routed { request_id, outcome, path } => {
                write!(f, "Routed({request_id:?}, {outcome:?}, {path:?})")
            }
            Self::Count(count) => write!(f, "Count({count:?})"),
        }
    }
}

/// A forwarded recursive lookup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The node that began it, and waits for [`Body::Routed`].
    pub origin: Peer,
    /// The ticket of that node.
    pub request_id: RequestId,
    /// The operation for the responsible node.
    pub operation: Operation,
    /// Whether the previous node considers the receiver responsible.
    pub last: bool,
    /// The nodes on the path so far, the receiver last.
    pub path: Vec<Hop>,
}

/// Counts the members: each node forwards it to its first successor, once round the ring. It also
/// shows that the ring is one and in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCount {
    /// The node that began it.
    pub origin: Peer,
    /// The ticket of that node.
    pub request_id: RequestId,
    /// Nodes counted so far.
    pub nodes: u64,
    /// Distance covered so far; the whole circle is 2^m.
    pub walked: u128,
    /// The result, during a second round that announces it.
    pub total: Option<u64>,
}

/// A request from a local caller. PendingRequests choose the tickets.
#[derive(Clone, Debug)]
pub enum Request {
    /// Carries out an operation on the ring within this time.
    Perform(RequestId, Operation, Mode, Duration),
    /// Cancels the request with this ticket.
    Forget(RequestId),
    /// Adds contacts: nodes that may belong to this ring or to a part that was cut off.
    Meet(Vec<Peer>),
    /// The address of this peer belongs to another node.
    Mistaken(Peer),
    /// Hands the keys over to the successor, then leaves the ring.
    Leave,
}

/// A notice to local callers.
#[derive(Clone, Debug)]
pub enum Notification {
    /// The result of [`Request::Perform`].
    Performed(RequestId, Result<Performed, Refusal>),
    /// The node has become a member.
    Joined(Joined),
    /// The node has left and handed over its keys. Follows [`Request::Leave`] once.
    Left,
    /// An event for logs and the console.
    Event(Event),
}

/// The neighbours of a node that has just joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The node itself if it is alone.
    pub predecessor: Peer,
    /// The node itself if it is alone.
    pub successor: Peer,
}

/// The result of an operation, and its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Performed {
    /// Never [`Outcome::Declined`].
    pub outcome: Outcome,
    /// The node that carried it out.
    pub by: Peer,
    /// The path of the lookup, from the node that the caller asked.
    pub path: Vec<Hop>,
}

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Not carried out: this node or the responsible one is overloaded.
    Busy,
    /// Not carried out: the responsible nodes have no room.
    Full,
    /// Not carried out: this node is joining or leaving.
    Unready,
    /// Not carried out: no responsible node was found in time.
    Lost,
    /// Timed out: the write may have been carried out, or may still be.
    Unknown,
}

/// An event for logs and the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The node started a new ring.
    Founded,
    /// The predecessor changed.
    Predecessor(Option<Peer>),
    /// The first successor changed.
    Successor(Peer),
    /// A node counts as dead.
    Suspected(Peer),
    /// A suspected node answered again.
    Returned(Peer),
    /// The node answers requests for this interval.
    Ready(Interval),
    /// The member count returned: there is one ordered ring with so many nodes.
    Counted(u64),
    /// The member count passed this node by, so it is not on the ring.
    Astray,
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Starts a round of maintenance.
    Stabilise,
    /// The question with this ticket timed out.
    Patience(RequestId),
    /// The request with this ticket timed out.
    Budget(RequestId),
    /// Retries this lookup.
    Again(RequestId),
}

/// Nothing is persisted: replicas make keys durable.
pub type Record = Infallible;
