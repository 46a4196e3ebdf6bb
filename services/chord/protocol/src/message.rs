//! The messages between nodes: requests with their responses, recursive lookups, and the member
//! count.

use std::fmt::{self, Debug};

use protocol::{RequestId, Trace};
use serde::{Deserialize, Serialize};

use crate::{Hop, Id, Interval, Item, Key, Operation, Outcome, Peer, Reason, Version, WriteId};

/// A request from one node to another.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Requests the node's view of the ring. Also used as a ping.
    GetInfo,
    /// The sender may be the receiver's predecessor (the paper's `notify`, Zave's `rectify`).
    Notify,
    /// The sender is leaving and has these successors. The response shows whether the receiver can
    /// take its keys.
    PrepareLeave(Vec<Peer>),
    /// Requests the next node towards an id: one step of an iterative `find_successor`.
    NextHop {
        /// The id.
        id: Id,
        /// Nodes that must not be named.
        excluded: Vec<Id>,
        /// The trace to which the lookup belongs.
        trace: Trace,
    },
    /// Executes an operation if the receiver is responsible.
    Execute {
        /// Identifies the write, if it is one.
        write: WriteId,
        /// The operation.
        operation: Operation,
    },
    /// Stores these items.
    Replicate(Vec<Item>),
    /// Compares the items of sender and receiver.
    Compare {
        /// The interval to compare.
        interval: Interval,
        /// The fingerprint of the sender's items.
        fingerprint: Fingerprint,
    },
    /// Lists the sender's items in this page, and requests the differences.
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
impl Debug for PeerRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::GetInfo => f.write_str("GetInfo"),
            Self::Notify => f.write_str("Notify"),
            Self::PrepareLeave(successors) => write!(f, "PrepareLeave({successors:?})"),
            Self::NextHop { id, excluded, trace: _ } => write!(f, "NextHop({id:?}, {excluded:?})"),
            Self::Execute { write, operation } => write!(f, "Execute({write:?}, {operation:?})"),
            Self::Replicate(items) => write!(f, "Replicate({items:?})"),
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

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerResponse {
    /// To `GetInfo`, `Notify`, `PrepareLeave` and `Leave`. Describes the state after the request
    /// took effect.
    Info(NodeInfo),
    /// To `NextHop`; `None` when the node is not a member or knows no next node.
    NextHop(Option<(Peer, Reason)>),
    /// To `Execute`.
    Executed(Outcome),
    /// To `Replicate`: whether there was space for all items.
    Replicated(bool),
    /// To `Compare`: `None` if the items are the same, otherwise the fingerprint of every bucket of
    /// the interval that has items.
    Compared(Option<Vec<(u32, Fingerprint)>>),
    /// To `Reconcile`.
    Reconciled {
        /// The keys that the responder lacks.
        missing_keys: Vec<(Id, Key)>,
        /// The items that the requester lacks.
        newer_items: Vec<Item>,
        /// Whether the requester lacks more items than these.
        more: bool,
    },
}

/// A node's view of the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Whether it is a member. False while it joins or leaves.
    pub member: bool,
    /// Whether it is leaving, so that it takes no keys.
    pub leaving: bool,
    /// The node before it.
    pub predecessor: Option<Peer>,
    /// The nodes after it, in order.
    pub successors: Vec<Peer>,
    /// Whether it has space for more items.
    pub has_space: bool,
}

/// Summarises a set of items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The number of items.
    pub count: u64,
    /// The exclusive or of their hashes.
    pub hash: u64,
}

/// The keys and versions of a node in a range of ids, from after one key up to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The first id.
    pub first: Id,
    /// The last id.
    pub last: Id,
    /// Only keys after this one, by id and key.
    pub after: Option<(Id, Key)>,
    /// Only keys up to this one.
    pub up_to: Option<(Id, Key)>,
    /// The versions of the keys.
    pub versions: Vec<(Id, Key, Version)>,
    /// Whether the sender only offers its items, and wants none back.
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
    /// A request to the receiver.
    Request {
        /// Identifies it.
        request_id: RequestId,
        /// The request.
        request: PeerRequest,
    },
    /// The response to an earlier request.
    Response {
        /// The id of the request.
        request_id: RequestId,
        /// The response.
        response: PeerResponse,
    },
    /// A recursive lookup that is forwarded.
    Route(Route),
    /// The result of a recursive lookup, for the node that began it.
    Routed {
        /// The request id that the origin chose.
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
            Self::Request { request_id, request } => {
                write!(f, "Request({request_id:?}, {request:?})")
            }
            Self::Response { request_id, response } => {
                write!(f, "Response({request_id:?}, {response:?})")
            }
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
    /// The request id that the origin chose.
    pub request_id: RequestId,
    /// The operation for the responsible node.
    pub operation: Operation,
    /// Whether the previous node considers the receiver responsible.
    pub last: bool,
    /// The nodes on the path so far, the receiver last.
    pub path: Vec<Hop>,
}

/// Counts the members: each node forwards it to its first successor, once round the ring. It also
/// shows that there is one ordered ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCount {
    /// The node that began it.
    pub origin: Peer,
    /// The request id that the origin chose.
    pub request_id: RequestId,
    /// Nodes counted so far.
    pub nodes: u64,
    /// Distance covered so far; the whole circle is 2^m.
    pub distance: u128,
    /// The result, during a second round that announces it.
    pub total: Option<u64>,
}
