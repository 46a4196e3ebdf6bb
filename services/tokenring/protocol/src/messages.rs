//! What nodes and callers say to each other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::Number;

/// A node of the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name, such as `l1`.
    pub name: String,
    /// `host:port`.
    pub address: String,
}

/// The nodes of the ring in the order in which the token visits them.
pub type Ring = BTreeMap<NodeId, Member>;

/// A message between two nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Hands the token over.
    Token(Token),
    /// Says where the token is. The node that has it tells all others about once per `beat`.
    Here(Here),
    /// Asks for the token.
    Want(Want),
    /// A node has started, or is not in the ring, or is wrongly taken for silent.
    Join(Join),
    /// The sender is stopping.
    Leave,
}

/// The token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Token {
    /// Greater than all numbers of this token before.
    pub number: Number,
    /// The nodes whose callers wait for the lock.
    #[serde(default)]
    pub wanting: BTreeSet<NodeId>,
    /// Time since all nodes were told where the token is, in milliseconds.
    #[serde(default)]
    pub quiet_ms: u64,
}

/// Where the token is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Here {
    /// Its number.
    pub number: Number,
    /// The node that has it.
    pub holder: NodeId,
    /// Whether a caller has the lock.
    #[serde(default)]
    pub is_locked: bool,
    /// The ring as the sender knows it.
    pub ring: Ring,
    /// The nodes that the token skips, because the sender cannot reach them.
    #[serde(default)]
    pub silent: BTreeSet<NodeId>,
}

/// A request for the token.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Want {
    /// The node whose callers wait.
    pub node: NodeId,
    /// How often the request may be forwarded to the node that has the token meanwhile.
    #[serde(default)]
    pub hops: u8,
    /// Whether a caller wants to know at once if the lock is taken.
    #[serde(default)]
    pub is_try: bool,
}

/// A node introduces itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Join {
    /// Its id.
    pub node: NodeId,
    /// Its name and address.
    pub member: Member,
    /// It took part in rounds up to this one before it was restarted, and may have forgotten what
    /// happened, so it needs a later round.
    pub forgotten: u64,
}

/// A request of a local caller.
#[derive(Clone, Debug)]
pub enum Request {
    /// Wants the lock. The outcome is its number.
    Lock(RequestId, Lock),
    /// The caller no longer waits.
    Cancel(RequestId),
    /// Keeps the lock with this number for another lease.
    Renew(RequestId, Number),
    /// The caller with this lock seems to be gone. It lasts for another second, in case the caller
    /// renews it.
    Abandon(Number),
    /// Releases the lock with this number.
    Unlock(RequestId, Number),
    /// Creates the token if there is none. The outcome is its number.
    Start(RequestId),
    /// Hands the token over, because this node is stopping. The outcome says that it has.
    Leave(RequestId),
}

/// The terms on which a caller wants the lock.
#[derive(Clone, Debug)]
pub struct Lock {
    /// What the lock is for, which others see.
    pub label: String,
    /// The lock is revoked when it was not renewed for this long.
    pub lease: Duration,
    /// Whether to refuse at once if somebody else has the lock.
    pub is_try: bool,
}

/// A notification for local callers.
#[derive(Clone, Debug)]
pub enum Notification {
    /// The outcome of a request.
    Settled(RequestId, Result<Number, Refusal>),
    /// The caller with this lock has lost it.
    Revoked(Number, Reason),
    /// The ring has changed.
    Ring(Ring),
    /// Something notable has happened.
    Event(Event),
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Somebody else has the lock.
    Taken,
    /// No lock with this number is held here: it was released or revoked.
    NotHeld,
    /// Too many callers wait here.
    Full,
    /// This node is stopping.
    Stopping,
}

/// Why a lock was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// It was not renewed in time.
    Expired,
    /// The other nodes have taken the token for lost and created a new one.
    Superseded,
    /// The node is stopping.
    Stopping,
}

/// Something notable, for observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The token has arrived. Reported at most once per `beat`.
    Received(Number),
    /// The token was lost, and this node has created a new one.
    Created(Number),
    /// This node cannot reach another one, so the token skips it.
    Silent(NodeId),
    /// That node is there again.
    Returned(NodeId),
}
