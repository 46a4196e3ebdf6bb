//! The interface between the protocol and its driver: local requests, notifications and timers.

use std::time::Duration;

use chord_protocol::{Event, Hop, Id, Mode, Neighbors, Operation, Outcome, Peer};
use protocol::RequestId;

/// A request from a local caller, which chooses the request id.
#[derive(Clone, Debug)]
pub enum Request {
    /// Executes an operation on the ring, with a timeout.
    Execute(RequestId, Operation, Mode, Duration),
    /// Cancels the request with this id.
    Cancel(RequestId),
    /// Sets the contacts: nodes that may be in this ring, or in another part of a partitioned ring.
    SetContacts(Vec<Peer>),
    /// The address of this peer belongs to another node.
    WrongPeer(Peer),
    /// Waits until other nodes have the keys, then leaves the ring.
    Leave,
    /// Like [`Self::Leave`], for a node that may be back with its disk. It keeps its keys if they
    /// would otherwise have only one copy.
    Stop,
    /// Declares that these nodes have stopped permanently, so that this node's election can
    /// continue without them. If they are in fact still running, acknowledged writes can be lost.
    Forget(Vec<Id>),
}

/// A notification to local callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// The result of [`Request::Execute`].
    Completed(RequestId, Result<OperationResult, OperationError>),
    /// The node has become a member.
    Joined(Neighbors),
    /// The node has received the keys of all its groups, after it has joined or returned.
    Ready,
    /// The node may exit now. Follows [`Request::Leave`] or [`Request::Stop`] once.
    Left,
    /// An event for logs and the console.
    Event(Event),
}

/// The result of an operation, and its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationResult {
    /// The outcome, which is never [`Outcome::Rejected`].
    pub outcome: Outcome,
    /// The node that executed it.
    pub owner: Peer,
    /// The path of the lookup, from the entry node.
    pub path: Vec<Hop>,
}

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationError {
    /// Not executed: this node or the responsible one is overloaded.
    Busy,
    /// Not executed: the responsible nodes have no space.
    Full,
    /// Not executed: this node is joining or leaving, or has stepped aside.
    NotReady,
    /// Not executed: too few of the nodes that have the key respond.
    NoQuorum,
    /// Not executed: no responsible node was found in time.
    LookupFailed,
    /// Timed out: the write may have been executed, or may still be.
    Unknown,
}

/// A node's timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Starts a round of maintenance.
    Stabilize,
    /// The request to another node with this id timed out.
    Rpc(RequestId),
    /// The deadline of the local request with this id has passed.
    Deadline(RequestId),
    /// Retries this lookup.
    Retry(RequestId),
}
