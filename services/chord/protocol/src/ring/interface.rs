//! The ring's requests, timers, notifications and view.

use std::time::Duration;

use protocol::RequestId;
use serde::{Deserialize, Serialize};

use crate::{Attempt, Event, Hop, Id, Operation, Outcome, Peer, PeerRequest, PeerResponse};

/// A request to the ring.
#[derive(Clone, Debug)]
pub enum RingRequest {
    /// Looks up the successor of an id. [`Upcall::Found`] follows with this request id.
    FindSuccessor(RequestId, Id),
    /// Sets the contacts: nodes that may be in this ring, or in another part of a partitioned ring.
    SetContacts(Vec<Peer>),
    /// The address of this peer belongs to another node.
    WrongPeer(Peer),
}

/// The timers of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RingTimer {
    /// Starts a round.
    Stabilize,
    /// The call with this id has timed out.
    Rpc(RequestId),
}

/// What the ring tells the layer above it.
#[derive(Clone, Debug)]
pub enum Upcall {
    /// The result of a lookup, or `None` if it failed.
    Found(RequestId, Option<Peer>),
    /// The node has created a ring.
    Created,
    /// The node has become a member.
    Joined(Neighbors),
    /// The node must store its membership again.
    MembershipChanged,
    /// The node has left.
    Left,
    /// An event for logs and the console.
    Event(Event),
    /// A round of stabilization has begun.
    Round,
    /// The joining node has encountered a different ring from the one it knew.
    OtherRing,
    /// An operation has arrived from a node that believes this one is responsible for its id.
    Deliver(Caller, Option<Attempt>, Operation),
    /// The response to the operation that this lookup carried.
    Delivered(RequestId, Outcome),
    /// This lookup found no node to deliver its operation to.
    Undelivered(RequestId),
    /// A request from another node's upper layer.
    Request(Peer, RequestId, PeerRequest),
    /// The response to one of the upper layer's calls, with the time at which the call was sent.
    Response(Peer, RequestId, Duration, PeerResponse),
    /// One of the upper layer's calls has failed.
    NoResponse(Peer, RequestId),
    /// A node has reported whether it has space for more keys.
    HasSpace(Id, bool),
}

/// The neighbors of a node that has just joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbors {
    /// The predecessor, or the node itself if it doesn't know one.
    pub predecessor: Peer,
    /// The successor, or the node itself if it is alone.
    pub successor: Peer,
}

/// Where to send the result of an operation.
#[derive(Clone, Debug)]
pub enum Caller {
    /// To this node's own lookup.
    Own(RequestId),
    /// To a node that sent the request directly.
    Peer(Peer, RequestId),
    /// To the node that began a recursive lookup, with the path.
    Route(Peer, RequestId, Vec<Hop>),
}

/// A run of fingers that point to the same node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FingerRun {
    /// The index of the first, from 0.
    pub index: u32,
    /// The length of the run.
    pub count: u32,
    /// The node.
    pub peer: Peer,
}

/// A snapshot of a ring node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RingView {
    /// The node.
    pub node: Peer,
    /// `joining`, `member`, `aside`, `leaving` or `left`.
    pub phase: &'static str,
    /// The node before it, if known.
    pub predecessor: Option<Peer>,
    /// The nodes after it, in order; empty when it is alone.
    pub successors: Vec<Peer>,
    /// The finger table, with adjacent equal fingers combined.
    pub fingers: Vec<FingerRun>,
    /// Suspected nodes, which it retries periodically.
    pub suspected: Vec<Peer>,
    /// The number of members according to the last count.
    pub member_count: u64,
    /// Whether the last count that this node started came back to it; `None` before the first one.
    pub on_ring: Option<bool>,
    /// How many times it has suspected another node.
    pub suspicions: u64,
    /// The number of invalid or unexpected messages.
    pub ignored: u64,
}
