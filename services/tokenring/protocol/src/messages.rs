//! The messages between nodes, and the requests and notifications of local clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::{NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::FencingToken;

/// A node of the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of the node, such as `l1`.
    pub name: String,
    /// `host:port`.
    pub address: String,
}

/// The nodes of the ring in the order in which the token visits them.
pub type Ring = BTreeMap<NodeId, Member>;

/// A message between two nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Passes the token to the receiver.
    Token(Token),
    /// Names the holder of the token. The holder sends it to all nodes about once per `heartbeat`.
    Announce(Announce),
    /// Requests the token.
    TokenRequest(TokenRequest),
    /// A node has started, is missing from the ring, or is wrongly suspected.
    Join(Join),
    /// The sender is stopping.
    Leave,
}

/// The token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Token {
    /// Greater than all earlier fencing tokens of this round.
    pub fencing_token: FencingToken,
    /// The nodes whose clients wait for the lock: the queue of Suzuki and Kasami.
    #[serde(default)]
    pub requesters: BTreeSet<NodeId>,
    /// The time since the last announcement, in milliseconds.
    #[serde(default)]
    pub since_announce_ms: u64,
}

/// An announcement of the token holder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Announce {
    /// The current fencing token.
    pub fencing_token: FencingToken,
    /// The node that holds the token.
    pub holder: NodeId,
    /// Whether a client holds the lock.
    #[serde(default)]
    pub is_locked: bool,
    /// The ring as the sender knows it.
    pub ring: Ring,
    /// The nodes that the token skips, because the sender cannot reach them.
    #[serde(default)]
    pub suspected: BTreeSet<NodeId>,
}

/// A request for the token.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TokenRequest {
    /// The node whose clients wait.
    pub node: NodeId,
    /// How many more times the request may be forwarded towards the holder.
    #[serde(default)]
    pub hops: u8,
    /// Whether a client needs an immediate response if the lock is taken.
    #[serde(default)]
    pub is_try: bool,
}

/// A request to join the ring.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Join {
    /// The id of the joining node.
    pub node: NodeId,
    /// Its name and address.
    pub member: Member,
    /// The last round in which the node took part before its restart. It needs a later round,
    /// because it does not know which fencing tokens of this one it has used.
    pub recovered_round: u64,
}

/// A request of a local client.
#[derive(Clone, Debug)]
pub enum Request {
    /// Acquires the lock. The response is its fencing token.
    Lock(RequestId, Lock),
    /// The client no longer waits.
    Cancel(RequestId),
    /// Extends the lease of the lock with this fencing token.
    Renew(RequestId, FencingToken),
    /// The client that holds this lock has disconnected. The lock lasts for one more second, in
    /// case the client reconnects and renews it.
    Abandon(FencingToken),
    /// Releases the lock with this fencing token.
    Unlock(RequestId, FencingToken),
    /// Creates the token if there is none. The response is the highest known fencing token.
    Start(RequestId),
    /// Passes the token on, because this node is stopping. The response follows once the token is
    /// sent.
    Leave(RequestId),
}

/// The parameters of a request for the lock.
#[derive(Clone, Debug)]
pub struct Lock {
    /// The purpose of the lock, shown to observers.
    pub label: String,
    /// The lock is revoked when it was not renewed for this long.
    pub lease: Duration,
    /// Whether to fail at once if another client holds the lock.
    pub is_try: bool,
}

/// A notification for local clients.
#[derive(Clone, Debug)]
pub enum Notification {
    /// The response to a request.
    Response(RequestId, Result<FencingToken, Error>),
    /// The lock with this fencing token was revoked.
    Revoked(FencingToken, RevokeReason),
    /// The ring has changed.
    Ring(Ring),
    /// An event for the log and the console.
    Event(Event),
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// Another client holds the lock.
    Taken,
    /// No lock with this fencing token is held here: it was released or revoked.
    NotHeld,
    /// Too many clients wait here.
    QueueFull,
    /// This node is stopping.
    Stopping,
}

/// Why a lock was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RevokeReason {
    /// The lease was not renewed in time.
    Expired,
    /// The other nodes considered the token lost and regenerated it.
    Superseded,
    /// The node is stopping.
    Stopping,
}

/// An event for the log and the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The token has arrived. Reported at most once per `heartbeat`.
    Received(FencingToken),
    /// The token was lost, and this node has created a new one.
    Created(FencingToken),
    /// This node cannot reach another one, so the token skips it.
    Suspected(NodeId),
    /// A message from a suspected node has arrived.
    Recovered(NodeId),
}
