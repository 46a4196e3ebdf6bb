//! The errors of a call. They show whether the request took effect, and whether to retry.

use std::fmt;

use chassis::client::channel::{TransportError, reason, transport_error};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// Why a call failed, whether it took effect, and whether to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// Without effect: no node could respond before the deadline. Retry later.
    Unavailable(String),
    /// The request may have taken effect, or may still do so. Read the key before a retry.
    Unknown(String),
    /// Without effect: the request is invalid. A retry fails too.
    Invalid(String),
    /// Without effect: there is no space for the key. Remove keys before a retry.
    Full(String),
    /// Without effect: the server does not support the request. The text gives the reason.
    Rejected(String),
}

impl Error {
    /// Advice to print after the error.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => {
                "nothing was done; retry, or see whether the ring waits for nodes with `ensemble \
                 chord forget`"
            }
            Self::Unknown(_) => "it may have been executed; read the key before a retry",
            Self::Full(_) => "nothing was done; remove keys or nodes first",
            // The text of these errors contains the advice.
            Self::Invalid(_) | Self::Rejected(_) => "",
        }
    }

    /// The error of a request that may have been executed. A read can always be repeated.
    pub(super) fn no_response(reason: String, is_read: bool) -> Self {
        if is_read { Self::Unavailable(reason) } else { Self::Unknown(reason) }
    }

    /// The error of an attempt at this address.
    pub(super) fn from_status(status: &Status, address: &str, is_read: bool) -> Self {
        let reason = format!("{address}: {}", reason(status));
        match transport_error(status) {
            Some(TransportError::NotSent) => return Self::Unavailable(reason),
            Some(TransportError::Broken) => return Self::no_response(reason, is_read),
            Some(TransportError::TimedOut) => {
                return Self::no_response(format!("{address}: no response in time"), is_read);
            }
            None => (),
        }
        let text = || status.message().to_owned();
        match status.code() {
            Code::Unavailable => Self::Unavailable(reason),
            // The server is only overloaded.
            Code::ResourceExhausted if status.get_details_retry_info().is_some() => {
                Self::Unavailable(reason)
            }
            Code::ResourceExhausted => Self::Full(text()),
            Code::InvalidArgument => Self::Invalid(text()),
            Code::Unimplemented => Self::Rejected(format!(
                "{address} does not have this service: only Ensemble's nodes have keys, and only \
                 its registry lists nodes; `get_info` at a registry shows their addresses"
            )),
            Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::PermissionDenied
            | Code::Unauthenticated => Self::Rejected(text()),
            Code::Ok
            | Code::Aborted
            | Code::Cancelled
            | Code::DataLoss
            | Code::DeadlineExceeded
            | Code::Internal
            | Code::OutOfRange
            | Code::Unknown => Self::no_response(reason, is_read),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(text) => write!(f, "not available: {text}"),
            Self::Unknown(text) => write!(f, "the outcome is unknown: {text}"),
            Self::Invalid(text) | Self::Full(text) | Self::Rejected(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Error {}
