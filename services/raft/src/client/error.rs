//! Errors of the client, and how a gRPC status maps to them and to a retry.

use std::fmt;
use std::time::Duration;

use chassis::client::channel::{self, TransportError, is_address, transport_error};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// How long a silent voter gets to respond, before a refused membership change is sent again.
const QUORUM_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Why a call failed, whether it may have been executed, and whether to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// Not executed: no node could serve the request before the deadline. Retry later.
    Unavailable(String),
    /// It may have been executed, or may still be. Retry only idempotent requests, or use a
    /// [`Session`](super::Session) from the start.
    Unknown(String),
    /// Not executed: the request is malformed, so a retry fails too.
    Invalid(String),
    /// Not executed: a permanent limit is reached. For example, a full store accepts writes again
    /// only after keys were deleted and its alarm was cleared.
    Full(String),
    /// Not executed: the state of the cluster does not allow it. The text has the reason.
    Rejected(String),
    /// Not executed: the lease has expired or was revoked.
    NoLease(String),
    /// The session has expired or was closed. Its commands without a response may have been
    /// executed: open another session and read the state.
    NoSession(String),
    /// The command was executed earlier or never will be, and its response is no longer stored.
    /// Read the state.
    ResponseDiscarded,
    /// The history before this revision was compacted: read all keys, and watch from there.
    Compacted {
        /// The earliest revision that can be read, and that a watch can start from.
        earliest: i64,
    },
}

impl Error {
    /// Whether the request may have been executed.
    pub fn may_have_been_executed(&self) -> bool {
        match self {
            Self::Unknown(_) | Self::NoSession(_) | Self::ResponseDiscarded => true,
            Self::Unavailable(_)
            | Self::Invalid(_)
            | Self::Full(_)
            | Self::Rejected(_)
            | Self::NoLease(_)
            | Self::Compacted { .. } => false,
        }
    }

    /// What the user can do, to be printed after the error.
    pub fn remedy(&self) -> &'static str {
        match self {
            // The node's message already contains the remedy.
            Self::Unavailable(text) if text.contains("nothing was done") => "",
            Self::Unavailable(_) => "nothing was done; retry",
            Self::Unknown(_) => "it may have been executed; read the state before a retry",
            Self::NoSession(_) => "open another session, and read what was executed",
            Self::ResponseDiscarded => "read the current state",
            Self::Compacted { .. } => "use a later revision",
            Self::Full(text) if text.contains("database space exceeded") => {
                "delete keys, `compact` the history, and then run `alarm disarm`"
            }
            Self::Invalid(_) | Self::Full(_) | Self::Rejected(_) | Self::NoLease(_) => "",
        }
    }

    /// Turns "not executed" into `Unknown`, because an earlier attempt may have been executed.
    pub(crate) fn after_possible_execution(self) -> Self {
        match self {
            Self::Unavailable(text)
            | Self::Invalid(text)
            | Self::Full(text)
            | Self::Rejected(text) => Self::Unknown(text),
            // These hold for every attempt.
            Self::Unknown(_)
            | Self::NoLease(_)
            | Self::NoSession(_)
            | Self::ResponseDiscarded
            | Self::Compacted { .. } => self,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(text) => write!(f, "not available: {text}"),
            Self::Unknown(text) => write!(f, "the outcome is unknown: {text}"),
            Self::Invalid(text)
            | Self::Full(text)
            | Self::Rejected(text)
            | Self::NoLease(text)
            | Self::NoSession(text) => f.write_str(text),
            Self::ResponseDiscarded => write!(f, "the response is no longer stored"),
            Self::Compacted { earliest } => {
                write!(f, "the history before revision {earliest} was compacted")
            }
        }
    }
}

impl std::error::Error for Error {}

#[derive(Debug)]
pub(crate) enum Failure {
    /// Not executed: the node is not the leader. Contains the leader's address, if known.
    NotLeader(Option<String>),
    /// Not executed: the node was removed from the cluster. Contains the addresses of the members.
    Removed(Vec<String>),
    /// Not executed, and safe to retry.
    NotExecuted,
    /// Not executed because the node is overloaded or lacks voters. Retry there after this time.
    Busy(Duration),
    /// Not executed: there was no connection.
    NotConnected,
    /// The connection broke before the response: it may have been executed.
    Broken,
    /// The node timed out or does not know the outcome: it may have been executed.
    OutcomeUnknown,
    /// Permanent: a retry would fail the same way.
    Permanent(Error),
}

impl Failure {
    pub(crate) fn may_be_executed(&self) -> bool {
        matches!(self, Self::Broken | Self::OutcomeUnknown)
    }
}

/// Classifies the errors that mean something else in etcd, which gives no reasons.
fn classify_error_of_etcd(status: &Status) -> Option<Failure> {
    let is = |code, text| status.code() == code && status.message().contains(text);
    if matches!(status.code(), Code::Unavailable | Code::Aborted) {
        // It also uses this code for a proposal that has timed out and may still be committed.
        Some(Failure::OutcomeUnknown)
    } else if is(Code::ResourceExhausted, "database space exceeded") {
        // It applies the write that exceeds its quota, and then reports this error.
        Some(Failure::Permanent(Error::Unknown(channel::reason(status))))
    } else {
        let is_missing = is(Code::OutOfRange, "mvcc: required revision");
        is_missing.then(|| Failure::Permanent(Error::Rejected(channel::reason(status))))
    }
}

pub(crate) fn classify(status: &Status) -> Failure {
    match transport_error(status) {
        Some(TransportError::NotSent) => return Failure::NotConnected,
        Some(TransportError::Broken | TransportError::TimedOut) => return Failure::Broken,
        None => (),
    }
    let info = status.get_details_error_info();
    let (reason, metadata) = info.map(|info| (info.reason, info.metadata)).unwrap_or_default();
    if let Some(failure) = classify_error_of_etcd(status).filter(|_| reason.is_empty()) {
        return failure;
    }
    let field = |name: &str| metadata.get(name).map(String::as_str);
    let text = || channel::reason(status);
    match (status.code(), reason.as_str()) {
        (Code::Unavailable, "REMOVED") => {
            let members = field("members").unwrap_or_default().split(',');
            let members = members.filter(|address| is_address(address)).map(String::from);
            Failure::Removed(members.collect())
        }
        (Code::Unavailable, "UNKNOWN") => Failure::OutcomeUnknown,
        // Only the leader refuses this. Another node's redirect would hide the reason.
        (Code::Unavailable, "WOULD_LOSE_QUORUM") => Failure::Busy(QUORUM_RETRY_DELAY),
        (Code::Unavailable | Code::Aborted, _) => Failure::NotExecuted,
        (Code::ResourceExhausted, _) => {
            match status.get_details_retry_info().and_then(|info| info.retry_delay) {
                Some(delay) => Failure::Busy(delay),
                None => Failure::Permanent(Error::Full(text())),
            }
        }
        (Code::FailedPrecondition, "NOT_LEADER") => {
            Failure::NotLeader(field("leader_address").map(String::from))
        }
        (Code::FailedPrecondition, "RESPONSE_DISCARDED") => {
            Failure::Permanent(Error::ResponseDiscarded)
        }
        (Code::NotFound, "NO_LEASE") => Failure::Permanent(Error::NoLease(text())),
        (Code::NotFound, "NO_SESSION") => Failure::Permanent(Error::NoSession(text())),
        (Code::OutOfRange, "COMPACTED") => {
            match field("earliest").and_then(|earliest| earliest.parse().ok()) {
                Some(earliest) => Failure::Permanent(Error::Compacted { earliest }),
                None => Failure::OutcomeUnknown,
            }
        }
        (Code::OutOfRange, "FUTURE_REVISION") => Failure::Permanent(Error::Rejected(text())),
        // Without a reason, it may be gRPC's error for a response that is too large.
        (Code::OutOfRange, reason) if !reason.is_empty() => {
            Failure::Permanent(Error::Invalid(text()))
        }
        (Code::InvalidArgument, _) => Failure::Permanent(Error::Invalid(text())),
        (
            Code::FailedPrecondition
            | Code::NotFound
            | Code::Unimplemented
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::AlreadyExists,
            _,
        ) => Failure::Permanent(Error::Rejected(text())),
        (
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::OutOfRange
            | Code::Internal
            | Code::DataLoss,
            _,
        ) => Failure::OutcomeUnknown,
    }
}
