//! The data types of the protocol: terms, entries, messages, records, requests and notices.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};
use std::sync::Arc;
use std::time::Duration;

use protocol::{NodeId, RequestId, Trace};
use serde::Serialize;

use crate::store::{Answer, Command, Compacted, Event, Part, Query, Store};

/// A term has at most one leader. 0 before the first election.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Term(pub u64);

impl Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

/// The position of an entry in the log, starting at 1. 0 is the position before the first entry.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Index(pub u64);

impl Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "i{}", self.0)
    }
}

impl Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl Index {
    /// The next index.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The previous index; 0 for index 0.
    #[must_use]
    pub fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// The store's clock: the milliseconds during which the cluster had a leader.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Time(pub u64);

impl Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

impl Time {
    /// The time `duration` later.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }

    /// The duration since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// One entry of the log.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its position in the log.
    pub index: Index,
    /// The term of the leader that created it.
    pub term: Term,
    /// The store's time when the entry was created. Never decreases along the log.
    pub time: Time,
    /// The content of the entry.
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Payload {
    /// No content: the first entry of a leader, or an entry that only advances the store's time.
    Nothing,
    /// A client's command.
    Command(Command),
    /// The members from this entry on.
    Configuration(Arc<Configuration>),
}

/// The members of the cluster.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
pub struct Configuration {
    /// The members by identity.
    pub members: BTreeMap<NodeId, Member>,
}

/// One member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Member {
    /// Its address, as `host:port`.
    pub address: Arc<str>,
    /// Its role in elections and commits.
    pub standing: Standing,
}

/// The role of a member in elections and commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// Votes, and counts towards majorities.
    Voter,
    /// Receives the log, and becomes a voter once it has caught up.
    Joining,
    /// Receives the log and never votes.
    Learner,
}

/// A message between members. Section numbers refer to Ongaro's dissertation.
#[derive(Clone, PartialEq)]
pub enum Message {
    /// A candidate requests a vote (3.4).
    RequestVote {
        /// The candidate's term; with `pre`, the term it would start.
        term: Term,
        /// The candidate's last entry.
        last: (Index, Term),
        /// Whether this is a pre-vote, which changes no state (9.6).
        pre: bool,
        /// Whether the leader requested this election. Voters then ignore its lease (3.10).
        transfer: bool,
    },
    /// The response to [`Message::RequestVote`].
    Vote {
        /// The voter's term; for a granted pre-vote, the requested term.
        term: Term,
        /// Whether the vote was granted.
        granted: bool,
        /// Whether this is a pre-vote.
        pre: bool,
    },
    /// The leader replicates entries, or sends a heartbeat without entries (3.5).
    AppendEntries {
        /// The leader's term.
        term: Term,
        /// The entry before `entries`.
        previous: (Index, Term),
        /// The entries that follow `previous`.
        entries: Vec<Arc<Entry>>,
        /// The last entry that the leader knows to be committed.
        commit: Index,
        /// The leader's heartbeat round. A response with this round confirms its leadership (6.4).
        round: u64,
    },
    /// The response to [`Message::AppendEntries`].
    Appended {
        /// The follower's term.
        term: Term,
        /// The round of the request.
        round: u64,
        /// The last entry up to which the logs match, or where they differ.
        outcome: Result<Index, Mismatch>,
    },
    /// A piece of a snapshot (5.1).
    InstallSnapshot {
        /// The leader's term.
        term: Term,
        /// The last entry that the snapshot contains.
        last: (Index, Term),
        /// The number of this piece, starting at 0.
        number: u64,
        /// The piece.
        piece: Piece,
        /// Whether this is the last piece.
        done: bool,
    },
    /// The response to [`Message::InstallSnapshot`]: how many pieces have arrived.
    Installing {
        /// The follower's term.
        term: Term,
        /// The last entry that the snapshot contains.
        last: Index,
        /// The number of the next piece that the follower needs.
        wanted: u64,
    },
    /// The leader asks the target of a transfer to start an election at once (3.10).
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// A follower forwards a client's command to the leader of this term, with a unique ticket.
    Propose(Term, RequestId, Command),
    /// The response to the forwarded request.
    Proposed(RequestId, Result<Answer, Refusal>),
    /// A follower requests the index that it must apply before it answers a read (6.4).
    ReadIndex(RequestId),
    /// The response to [`Message::ReadIndex`].
    Readable(RequestId, Result<Index, Refusal>),
    /// A follower forwards a membership change or a leadership transfer to the leader.
    Administer(RequestId, Change),
    /// The response to the forwarded request.
    Administered(RequestId, Result<(), Refusal>),
}

/// A piece of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Piece {
    /// The members, always the first piece.
    Configuration(Arc<Configuration>),
    /// A part of the store.
    Store(Part),
}

/// Where the logs differ, so that the leader can skip a whole term (Raft paper, 5.3).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mismatch {
    /// The `previous` entry of the rejected message.
    pub previous: Index,
    /// The term of the follower's entry at `previous`; none if its log is shorter.
    pub term: Option<Term>,
    /// The follower's first entry of that term, or the index after its last entry.
    pub first: Index,
}

/// A change of the durable state.
#[derive(Clone, Debug)]
pub enum Record {
    /// The current term, and the candidate that received this server's vote in it.
    Ballot(Term, Option<NodeId>),
    /// Appends entries in order, after removing existing entries from the first one's index on.
    Append(Vec<Arc<Entry>>),
    /// A snapshot of the applied state. May be written in the background.
    Compact(Arc<Snapshot>),
    /// A snapshot from the leader. It replaces the log, except for matching entries after it.
    Install(Arc<Snapshot>),
}

/// The state of a server after applying an entry.
#[derive(Clone)]
pub struct Snapshot {
    /// The last entry that the snapshot contains.
    pub last: (Index, Term),
    /// The members after it.
    pub configuration: Arc<Configuration>,
    /// The store after it.
    pub store: Store,
}

/// The timers of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// The election timeout: no leader was heard, or an election had no winner.
    Election,
    /// The leader sends heartbeats.
    Heartbeat,
    /// Sends the entries and read requests collected since the last flush.
    Flush,
    /// The leader sends the commit index to followers that no other message has informed.
    Commit,
    /// A lease or a session may have ended.
    Expiry,
    /// A leadership transfer has timed out.
    Transfer,
}

/// What to do with a request if this node does not lead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// Forward it to the leader.
    Forward,
    /// Reject it and return the leader.
    Here,
}

/// A request of a local caller.
#[derive(Clone, Debug)]
pub enum Request {
    /// Replicates and applies a command.
    Propose(RequestId, Command, Route),
    /// Reads the store linearizably: the answer reflects every command that was answered before.
    Read(RequestId, Query, Route),
    /// Reads this server's own copy of the store, which may be stale.
    Peek(RequestId, Query),
    /// Returns the known events after this version, to start a watch.
    History(RequestId, Index),
    /// Changes the members or transfers leadership.
    Administer(RequestId, Change, Route),
    /// Takes a snapshot now and removes the log before it.
    Compact(RequestId),
    /// Cancels the pending requests of a caller that disconnected.
    Forget(RequestId),
}

/// A membership change or a leadership transfer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds a member or updates its address. It votes once it has caught up, unless a learner.
    Add(NodeId, Arc<str>, Standing),
    /// Makes a learner a voter, if it has caught up.
    Promote(NodeId),
    /// Removes a member.
    Remove(NodeId),
    /// Transfers leadership to this voter, or to the most up-to-date one.
    Transfer(Option<NodeId>),
}

/// A response to a local caller, or an event for the host process.
#[derive(Clone, Debug)]
pub enum Notification {
    /// The answer, and the last entry that it reflects; 0 if the leader did not report it.
    Answered(RequestId, Answer, Index),
    /// The request was rejected, or its outcome is unknown.
    Refused(RequestId, Refusal),
    /// The request succeeded and has no result.
    Done(RequestId),
    /// This leader appended a command that belongs to a trace.
    Logged(Index, Trace),
    /// The traced command at this index is committed.
    Committed(Index),
    /// The requested events, and the last applied entry. Later events follow as
    /// [`Notification::Changed`].
    History(RequestId, Result<Vec<Arc<Event>>, Compacted>, Index),
    /// The changes made by one entry.
    Changed(Vec<Arc<Event>>),
    /// The latest configuration changed; the host should connect to these members.
    Configured(Arc<Configuration>),
    /// A configuration was committed. A removed server that returns may have different data.
    Settled(Arc<Configuration>),
    /// An event for logs and monitoring.
    Occurred(Occurrence),
}

/// An event for logs and monitoring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Occurrence {
    /// The server started an election in this term.
    Stood(Term),
    /// The server won the election of this term.
    Won(Term),
    /// The leader of this term stepped down.
    SteppedDown(Term),
    /// The server follows this leader.
    Followed(NodeId, Term),
    /// The server lost its leader.
    Bereft(Term),
    /// The server took a snapshot up to this entry.
    Compacted(Index),
    /// The server installed a received snapshot up to this entry.
    Installed(Index),
    /// The server was removed from the cluster.
    Removed,
}

/// Why a request failed, and whether it may have taken effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// Not the leader, which is included if known; the request had no effect.
    NotLeader(Option<NodeId>),
    /// A limit is reached; the request had no effect. Retry after a short delay.
    Busy,
    /// The store is full; the request had no effect.
    Full,
    /// Leadership is being transferred; the request had no effect. Retry after a short delay.
    HandingOver,
    /// Another leader overwrote the entry: the request had no effect and never will.
    Overwritten,
    /// The request may have taken effect, or may still do so.
    Unknown,
    /// Another change is in progress, or this leader is too new; the request had no effect.
    ChangePending,
    /// The member does not exist.
    NoMember(NodeId),
    /// The member is already a voter.
    AlreadyVoter(NodeId),
    /// The member must first catch up: it lacks this many entries.
    Behind(NodeId, u64),
    /// The last voter cannot be removed.
    LastVoter,
    /// No other voter can become leader.
    NoHeir,
    /// The cluster already has [`MEMBERS_LIMIT`](crate::MEMBERS_LIMIT) members.
    TooManyMembers,
    /// A field of the request is invalid: its name and the reason.
    Invalid(&'static str, &'static str),
}

impl Message {
    /// The sender's term, if the message has one.
    pub fn term(&self) -> Option<Term> {
        match self {
            Self::RequestVote { term, .. }
            | Self::Vote { term, .. }
            | Self::AppendEntries { term, .. }
            | Self::Appended { term, .. }
            | Self::InstallSnapshot { term, .. }
            | Self::Installing { term, .. }
            | Self::TimeoutNow { term }
            | Self::Propose(term, ..) => Some(*term),
            Self::Proposed(..)
            | Self::ReadIndex(_)
            | Self::Readable(..)
            | Self::Administer(..)
            | Self::Administered(..) => None,
        }
    }
}
