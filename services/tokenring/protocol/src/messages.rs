//! The messages between nodes, and the requests and notifications of local clients.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug};
use std::time::Duration;

use protocol::{NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::{FencingToken, le_lann};

/// A node of the ring.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of the node, such as `l1`.
    pub name: String,
    /// `host:port`.
    pub address: String,
}

impl Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// The nodes of the ring in the order in which the token visits them.
pub type Ring = BTreeMap<NodeId, Member>;

/// The nodes that belong to the ring in addition to its initial members.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The fencing token of the change that made it, or zero.
    pub version: FencingToken,
    /// The nodes that have joined.
    pub added: Ring,
}

impl Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.version)?;
        self.added.keys().try_for_each(|node| write!(f, "+{node}"))
    }
}

/// The durable state of a node. Each record replaces the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The last round that the node has voted for or acknowledged.
    pub round: u64,
    /// The newest membership that it knows.
    pub membership: Membership,
}

/// A random number that distinguishes the starts of a node.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

impl Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "i{:02x}", self.0 as u8)
    }
}

/// When a request was sent, on the clock of its sender. The response repeats it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The incarnation of the sender, because its clock restarts at zero with each process.
    pub incarnation: Incarnation,
    /// The time in microseconds.
    pub at_us: u64,
}

impl Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Duration::from_micros(self.at_us))
    }
}

/// A message between two nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Passes the token to the receiver.
    Token(Token),
    /// Asks the receiver to forward the token to the given node, which the sender may be unable to
    /// reach.
    Relay(NodeId, Token),
    /// Requests the token.
    TokenRequest(TokenRequest),
    /// A client holds the lock. It is the response to a request that does not want to wait.
    Taken,
    /// The sender holds the token. All nodes receive it about once per `heartbeat`.
    Announce(Announce),
    /// Asks how much longer the receiver's promise lasts.
    LeaseRequest(LeaseRequest),
    /// The response to an announcement or a request for the lease.
    Ack(Ack),
    /// Requests a vote or a pre-vote for a new token.
    VoteRequest(VoteRequest),
    /// The response to a request for a vote.
    Vote(Vote),
    /// The sender's disk is empty, and it asks for the receiver's round.
    Probe(Probe),
    /// The response to a probe.
    ProbeResponse(ProbeResponse),
    /// The receiver is an initial voter of a new ring.
    Admit(Admit),
    /// The sender wants to join or to leave.
    ChangeRequest(ChangeRequest),
    /// The response to a request with an older membership.
    Membership(Membership),
    /// The removal that the receiver requested at this time is committed, so it may stop.
    Removed(Stamp),
    /// The sender is stopping.
    Leave,
    /// The only message of Le Lann's ring, which the robust lock does not use.
    PlainToken(le_lann::Token),
}

/// The token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Token {
    /// Greater than all earlier fencing tokens.
    pub fencing_token: FencingToken,
    /// The only incarnation that may accept the token.
    pub receiver: Incarnation,
    /// The nodes whose clients wait for the lock: the queue of Suzuki and Kasami.
    pub requesters: BTreeMap<NodeId, Incarnation>,
    /// The nodes that have lost their turn because a holder could not reach them. If they ask
    /// again, they go first.
    pub skipped: BTreeSet<NodeId>,
    /// The time since the last announcement, in microseconds.
    pub since_announce_us: u64,
    /// The membership of the sender.
    pub membership: Membership,
}

/// A request for the token.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TokenRequest {
    /// The node whose clients wait.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The round of the token that it knows.
    pub round: u64,
    /// How many more times the request may be forwarded toward the holder.
    pub hops: u8,
    /// Whether a client needs an immediate response if the lock is taken.
    pub is_try: bool,
}

/// An announcement from the token holder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Announce {
    /// The current fencing token.
    pub fencing_token: FencingToken,
    /// The membership of the sender.
    pub membership: Membership,
    /// When it was sent.
    pub stamp: Stamp,
}

/// Asks how much longer a promise lasts.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// The round of the token.
    pub round: u64,
    /// When it was sent.
    pub stamp: Stamp,
}

/// Reports how much longer a promise lasts.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Ack {
    /// The request, or the round and the stamp of the announcement.
    pub request: LeaseRequest,
    /// The incarnation of the sender.
    pub incarnation: Incarnation,
    /// The round of the sender.
    pub round: u64,
    /// For how long the sender will not vote for another token, in microseconds.
    pub promised_us: u64,
    /// The version of the sender's membership.
    pub version: FencingToken,
    /// Whether the sender could use the token. If it can't, the idle token skips it.
    pub can_serve: bool,
}

/// A request for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequest {
    /// The round of the new token, or `None` for a pre-vote, which changes nothing.
    pub round: Option<u64>,
    /// The round of the token that the candidate holds, if it only moves that one to a new round.
    pub held_round: Option<u64>,
    /// The version of the sender's membership.
    pub version: FencingToken,
    /// When it was sent.
    pub stamp: Stamp,
}

/// A vote or a pre-vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Vote {
    /// The request.
    pub request: VoteRequest,
    /// The round of the sender.
    pub round: u64,
    /// Whether the sender agrees.
    pub is_granted: bool,
}

/// A request for the round of a node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Probe {
    /// When it was sent.
    pub stamp: Stamp,
}

/// The round of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProbeResponse {
    /// The stamp of the probe.
    pub stamp: Stamp,
    /// The incarnation of the sender.
    pub incarnation: Incarnation,
    /// The round of the sender, or `None` if its disk has been empty since its start.
    pub round: Option<u64>,
    /// The time since the start of the sender, in microseconds.
    pub uptime_us: u64,
    /// The membership of the sender.
    pub membership: Membership,
}

/// Makes a node an initial voter.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Admit {
    /// The incarnation whose disk was empty when the ring was new.
    pub receiver: Incarnation,
    /// The round of the sender.
    pub round: u64,
}

/// A request to add or remove its sender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangeRequest {
    /// The change.
    pub change: Change,
    /// The version of the sender's membership. A repeated request to leave keeps the first one.
    pub version: FencingToken,
    /// When it was sent.
    pub stamp: Stamp,
}

/// A change of the membership by one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds the node, or changes its address.
    Add(Member),
    /// Removes the node.
    Remove,
}

/// A request from a local client.
#[derive(Clone, Debug)]
pub enum Request {
    /// Acquires the lock. The response is its fencing token.
    Lock(RequestId, Lock),
    /// The client no longer waits, and will not receive a response to this request.
    Cancel(RequestId),
    /// Extends the lease of the lock with this fencing token.
    Renew(RequestId, FencingToken),
    /// Releases the lock with this fencing token.
    Unlock(RequestId, FencingToken),
    /// Lets a new ring create its token without waiting for missing nodes. The response is the
    /// highest known fencing token, or an error while there is no token. In Le Lann's ring, the
    /// node creates the token unless it has seen one.
    Start(RequestId),
    /// Passes the token on, because this node is stopping. The response follows once the token is
    /// sent and, unless the node is an initial member, the ring has removed it.
    Leave(RequestId),
}

/// The parameters of a request for the lock.
#[derive(Clone, Debug)]
pub struct Lock {
    /// The purpose of the lock, shown to observers.
    pub label: String,
    /// The lock is revoked when it was not renewed for this long, or for the token timeout.
    pub lease: Duration,
    /// Whether to fail at once if another client holds the lock.
    pub is_try: bool,
}

/// A lock that was granted or renewed. The client holds it for `waited + left` from the time when
/// it sent its request, on its own clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The fencing token of the lock.
    pub fencing_token: FencingToken,
    /// For how long the request has waited at the node, at least.
    pub waited: Duration,
    /// For how long the lock lasts from now on, at least.
    pub left: Duration,
}

impl Grant {
    /// Returns the response to a request that neither grants nor renews the lock.
    pub(crate) fn without_lease(fencing_token: FencingToken) -> Self {
        Self { fencing_token, waited: Duration::ZERO, left: Duration::ZERO }
    }
}

impl Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.left.as_millis() {
            0 => write!(f, "{:?}", self.fencing_token),
            left => write!(f, "{:?} for {left}ms", self.fencing_token),
        }
    }
}

/// A notification for local clients.
#[derive(Clone, Debug)]
pub enum Notification {
    /// The response to a request.
    Response(RequestId, Result<Grant, Error>),
    /// The lock with this fencing token was revoked.
    Revoked(FencingToken, RevokeReason),
    /// Whether this node is in contact with a majority that has a token.
    Ready(bool),
    /// This node is no longer ready, because its links are much slower than the others'.
    TooSlow,
    /// The members have changed. It precedes the first message to a new one.
    Membership(Membership),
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
    /// This node can't reach a majority that has a token, or only over slow links.
    NoMajority,
    /// The client does not want to wait, but in Le Lann's ring no node can ask for the holder.
    CannotTry,
}

/// Why a lock was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevokeReason {
    /// The lease was not renewed in time.
    Expired,
    /// The other nodes considered the token lost and regenerated it.
    Superseded,
    /// The node is stopping. It keeps the token until the client unlocks or its lease ends.
    Stopping,
}

/// An event for the log and the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The token has arrived. Reported at most once per `heartbeat`.
    Received(FencingToken),
    /// A majority has voted for this node, which has created the token of a new round.
    Created(FencingToken),
    /// This node has destroyed its token, because no majority confirms it.
    Expired(FencingToken),
    /// The disk of this node was empty. It now counts toward majorities, from this round on.
    BecameVoter(u64),
    /// Another node is slow or does not respond, so the token skips it.
    Suspected(NodeId),
    /// A suspected node responds in time again.
    Recovered(NodeId),
}
