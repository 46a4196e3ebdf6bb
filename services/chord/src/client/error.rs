//! The client's errors, which tell the caller whether a request took effect and whether to retry.

use std::fmt;

use chassis::client::{CallError, Failure, SendError};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// Why a call failed, whether it took effect, and whether to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// No node could respond before the deadline. The request had no effect, so retry later.
    Unavailable(String),
    /// The request may have taken effect, or may still do so. Read the key before retrying.
    Unknown(String),
    /// The request is invalid and had no effect. Retrying won't help.
    Invalid(String),
    /// There is no space for the key, so nothing was saved. Remove some keys before retrying.
    Full(String),
    /// The server doesn't support the request, so it had no effect. The text says why.
    Rejected(String),
}

impl Error {
    /// Advice to print after the error.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => {
                "nothing was changed; try again, or run `ensemble chord status` to see whether \
                 nodes are down"
            }
            Self::Unknown(_) => "the request may have taken effect; read the key to check",
            Self::Full(_) => "nothing was changed",
            // The text of these errors contains the advice.
            Self::Invalid(_) | Self::Rejected(_) => "",
        }
    }

    /// Returns the error for a response that lacks a required field.
    pub(super) fn malformed_response(is_read: bool) -> Self {
        let reason = "the node's response is malformed".to_owned();
        if is_read { Self::Unavailable(reason) } else { Self::Unknown(reason) }
    }

    /// Converts the error that ended a call. A read has no effect, so it is never in doubt.
    pub(super) fn from_send(error: SendError, is_read: bool) -> Self {
        if let Some(reason) = error.in_doubt.filter(|_| !is_read) {
            return Self::Unknown(reason);
        }
        let status = match error.cause {
            CallError::Unreachable(reason) => return Self::Unavailable(reason),
            CallError::Rejected(status) => status,
        };
        let text = status.message().to_owned();
        if status.code() == Code::ResourceExhausted {
            Self::Full(text)
        } else if status.code() == Code::InvalidArgument {
            Self::Invalid(text)
        } else if status.code() == Code::Unimplemented {
            let text = "the server does not offer this service of proto/ensemble/chord/v1: only \
                        Ensemble's nodes store keys, and only its registry lists nodes; run \
                        `get_info` against a registry to see the nodes' addresses";
            Self::Rejected(text.into())
        } else {
            Self::Rejected(text)
        }
    }
}

/// Decides whether a node may have executed a request, and whether another node should get it.
pub(super) fn classify(status: &Status) -> Failure {
    match status.code() {
        Code::Unavailable => Failure::NotExecuted,
        // The node is only overloaded.
        Code::ResourceExhausted if status.get_details_retry_info().is_some() => {
            Failure::NotExecuted
        }
        Code::ResourceExhausted
        | Code::InvalidArgument
        | Code::Unimplemented
        | Code::NotFound
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::PermissionDenied
        | Code::Unauthenticated => Failure::Permanent,
        Code::Ok
        | Code::Aborted
        | Code::Cancelled
        | Code::DataLoss
        | Code::DeadlineExceeded
        | Code::Internal
        | Code::OutOfRange
        | Code::Unknown => Failure::OutcomeUnknown,
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(text) => write!(f, "the request failed: {text}"),
            Self::Unknown(text) => write!(f, "the outcome is unknown: {text}"),
            Self::Invalid(text) | Self::Full(text) | Self::Rejected(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Error {}
