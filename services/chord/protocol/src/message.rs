//! The messages between nodes: requests with their responses, recursive lookups, and the member
//! count.

mod group;
mod replication;

use std::fmt::{self, Debug};

use protocol::RequestId;
use serde::{Deserialize, Serialize};

pub use self::group::{Assignment, Group, Proposal, Voter};
pub use self::replication::{Fingerprint, Page, Step, Vote};
use crate::{Attempt, Hop, Id, Interval, Item, Key, Operation, Outcome, Peer, Reason};

/// A request from one node to another.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Requests the node's view of the ring. Also used as a ping.
    GetInfo,
    /// The sender may be the receiver's predecessor (the paper's `notify`, Zave's `rectify`).
    Notify,
    /// Requests the next node towards an id: one step of an iterative `find_successor`.
    NextHop {
        /// The id.
        id: Id,
        /// Nodes that the response must not name.
        excluded: Vec<Id>,
    },
    /// Executes an operation if the receiver is responsible.
    Execute {
        /// Required for a save or remove.
        attempt: Option<Attempt>,
        /// The operation.
        operation: Operation,
    },
    /// One step of an election.
    Vote {
        /// The interval of the candidate.
        interval: Interval,
        /// The election.
        proposal: Proposal,
        /// The step.
        step: Step,
    },
    /// Requests the assignments that the receiver knows for an interval.
    GetAssignments(Interval),
    /// Stores these items, under the proposal of the sender.
    Replicate(Proposal, Vec<Item>),
    /// Compares the items of sender and receiver.
    Compare {
        /// The proposal of the sender.
        proposal: Proposal,
        /// The interval to compare.
        interval: Interval,
        /// The fingerprint of the sender's items.
        fingerprint: Fingerprint,
    },
    /// Lists the sender's items in this page, and requests the differences.
    Reconcile(Proposal, Page),
    /// The sender wants the items of its ids before it becomes the receiver's predecessor.
    Preload,
    /// The sender is leaving.
    Leave {
        /// The node before it.
        predecessor: Option<Peer>,
        /// The nodes after it.
        successors: Vec<Peer>,
    },
    /// Without replication: requests the keys that belong to the sender, the predecessor.
    PullKeys {
        /// The keys of the last response, which the receiver may now delete.
        received: Vec<(Id, Key)>,
    },
    /// Without replication: the sender is about to leave, and these are some of its keys.
    HandOver(Vec<Item>),
}

/// Omits the names of fields, to keep scripts short.
impl Debug for PeerRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::GetInfo => f.write_str("GetInfo"),
            Self::Notify => f.write_str("Notify"),
            Self::Preload => f.write_str("Preload"),
            Self::NextHop { id, excluded } => write!(f, "NextHop({id:?}, {excluded:?})"),
            Self::Execute { attempt: None, operation } => write!(f, "Execute({operation:?})"),
            Self::Execute { attempt: Some(Attempt { write, since }), operation } => {
                write!(f, "Execute({operation:?}, {write:?} since {since:?})")
            }
            Self::Vote { interval, proposal, step } => {
                write!(f, "Vote({interval:?}, {proposal:?}, {step:?})")
            }
            Self::GetAssignments(interval) => write!(f, "GetAssignments({interval:?})"),
            Self::Replicate(proposal, items) => write!(f, "Replicate({proposal:?}, {items:?})"),
            Self::Compare { proposal, interval, fingerprint } => {
                write!(f, "Compare({proposal:?}, {interval:?}, {fingerprint:?})")
            }
            Self::Reconcile(proposal, page) => write!(f, "Reconcile({proposal:?}, {page:?})"),
            Self::Leave { predecessor, successors } => {
                write!(f, "Leave({predecessor:?}, {successors:?})")
            }
            Self::PullKeys { received } => write!(f, "PullKeys({received:?})"),
            Self::HandOver(items) => write!(f, "HandOver({items:?})"),
        }
    }
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerResponse {
    /// To `GetInfo`, `Notify` and `Leave`. Describes the state after the request took effect.
    Info(NodeInfo),
    /// To `NextHop`; `None` when the node is not a member or knows no next node.
    NextHop(Option<(Peer, Reason)>),
    /// To `Execute`.
    Executed(Outcome),
    /// To `Vote`.
    Voted(Vote),
    /// To `GetAssignments`.
    Assignments(Vec<(Interval, Assignment)>),
    /// To `Replicate`, `Compare` and `Reconcile`: the node has not promised this proposal.
    WrongProposal,
    /// To `Replicate`: the items are stored.
    Replicated,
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
    /// To `Preload`: whether the requester has no reason to wait any longer.
    Preloaded(bool),
    /// To `PullKeys`: the next keys; `None` if the requester must ask again later.
    Keys(Option<Vec<Item>>),
    /// To `HandOver`: whether the node has taken the keys.
    HandedOver(bool),
}

/// A node's view of the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Whether it is a member. False while it joins, leaves or has stepped aside.
    pub member: bool,
    /// Whether it is leaving, in which case it accepts no keys.
    pub leaving: bool,
    /// The node before it.
    pub predecessor: Option<Peer>,
    /// The nodes after it, in order.
    pub successors: Vec<Peer>,
    /// Whether it has space for more items.
    pub has_space: bool,
    /// Whether it has given up its ids for now.
    pub is_aside: bool,
    /// Whether it has more than [`Config::preload_bytes`](crate::Config::preload_bytes).
    pub has_many_keys: bool,
    /// Whether it is waiting for its keys, and will be a member afterward.
    pub is_preloading: bool,
    /// Whether its votes would be late.
    pub has_slow_disk: bool,
}

impl NodeInfo {
    /// Whether a new group may include it.
    pub fn accepts_keys(&self) -> bool {
        self.member || self.is_preloading
    }
}

/// A message from one node to another.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender.
    pub from: Peer,
    /// The receiver.
    pub to: Peer,
    /// The nodes that pass the message on, in order. It is empty if the message goes directly.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub relays: Vec<Peer>,
    /// Identifies the sender's ring, or is `None` if it has never joined one. Rings that were
    /// created separately ignore each other, because their terms are not comparable.
    pub ring: Option<u64>,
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
    /// A recursive lookup on its way to the responsible node.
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
    /// The member count on its way around the ring.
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
    /// The operation for the responsible node; never a save or remove.
    pub operation: Operation,
    /// Whether the previous node considers the receiver responsible.
    pub last: bool,
    /// The nodes on the path so far, the receiver last.
    pub path: Vec<Hop>,
}

/// A message that counts the members. Each node forwards it to its successor until it has gone once
/// around the ring, which also proves that there is one ordered ring.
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
    /// The result, during the second lap that announces it.
    pub total: Option<u64>,
}
