//! The interface to the host process: requests, notifications, timers and durable records.

use std::sync::Arc;

use protocol::{NodeId, RequestId};

use crate::{ConfChange, Configuration, Entry, EntryId, Error, Index, StateMachine, Term, Time};

/// A request from a local caller.
#[derive(Clone, Debug)]
pub enum Request<S: StateMachine> {
    /// Replicates and applies a command.
    Propose(RequestId, S::Command, Route),
    /// Reads the state linearizably: the response reflects every command that completed before.
    Read(RequestId, S::Query, Route),
    /// Reads this server's own copy of the state, which may be stale.
    StaleRead(RequestId, S::Query),
    /// Changes the members or transfers leadership.
    ConfChange(RequestId, ConfChange, Route),
    /// Takes a snapshot now and removes the log before it.
    Compact(RequestId),
    /// Lets a server without entries vote and start elections: see
    /// [`Config::bootstraps`](crate::Config::bootstraps).
    Bootstrap,
    /// Cancels the pending requests of a caller that disconnected.
    Cancel(RequestId),
}

/// How a follower handles a request that needs the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// Forward it to the leader.
    Forward,
    /// Reject it and return the leader's id.
    Redirect,
}

/// A response to a local caller, or an event for the host process.
#[derive(Clone, Debug)]
pub enum Notification<S: StateMachine> {
    /// The response, and the last entry that it reflects.
    Response(RequestId, S::Response, Index),
    /// The request was rejected, or its outcome is unknown.
    Failed(RequestId, Error),
    /// The request succeeded and has no result.
    Done(RequestId),
    /// The changes made by one entry.
    Changed(S::Change),
    /// A snapshot from the leader has replaced the state, without the changes that led to it.
    StateReplaced(S),
    /// The latest configuration changed; the host should connect to these members.
    ConfigurationChanged(Arc<Configuration>),
    /// A configuration was committed. A removed server that returns may have different data.
    ConfigurationCommitted(Arc<Configuration>),
    /// An event for logs and monitoring.
    Event(ServerEvent),
}

/// An event for logs and monitoring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerEvent {
    /// The server started an election in this term.
    BecameCandidate(Term),
    /// The server won the election of this term.
    BecameLeader(Term),
    /// The leader of this term stepped down.
    SteppedDown(Term),
    /// The leader is too slow, and asks this voter to take over.
    HandedOver(NodeId),
    /// The server follows this leader.
    BecameFollower(NodeId, Term),
    /// The server lost its leader.
    LostLeader(Term),
    /// The server took a snapshot up to this entry.
    SnapshotTaken(Index),
    /// The server installed a received snapshot up to this entry.
    SnapshotInstalled(Index),
    /// The server was removed from the cluster.
    Removed,
}

/// The timers of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// The election timeout: the server hasn't heard from a leader, or an election had no winner.
    Election,
    /// The leader sends heartbeats.
    Heartbeat,
    /// Sends the entries and read requests collected since the last flush.
    Flush,
    /// The leader sends the commit index to followers that have not received it in another message.
    Commit,
    /// The state machine needs an entry, for example to expire a lease.
    Expiry,
    /// A leadership transfer has timed out.
    Transfer,
}

/// A change to the durable state.
#[derive(Clone, Debug)]
pub enum Record<S: StateMachine> {
    /// The current term, and the candidate that received this server's vote in it (`votedFor`).
    HardState(Term, Option<NodeId>),
    /// Appends entries in order, after removing existing entries from the first one's index on.
    Append(Vec<Arc<Entry<S>>>),
    /// A snapshot of the applied state. May be written in the background.
    Compact(Arc<Snapshot<S>>),
    /// A snapshot from the leader. It replaces the log, except for matching entries after it.
    Install(Arc<Snapshot<S>>),
}

/// The state of a server after applying an entry.
#[derive(Clone)]
pub struct Snapshot<S: StateMachine> {
    /// The last entry that the snapshot contains.
    pub last: EntryId,
    /// The time of that entry.
    pub time: Time,
    /// The members after it.
    pub configuration: Arc<Configuration>,
    /// The state machine after it.
    pub state: S,
}
