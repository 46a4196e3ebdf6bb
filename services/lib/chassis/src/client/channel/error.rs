//! Classifies and describes the errors of gRPC calls.

use std::io::{self, ErrorKind};
use std::time::Duration;

use tonic::{Code, ConnectError, Status, TimeoutExpired};

/// The beginning of a status message that generated clients create when the channel is not ready.
/// Such a status has no source.
const NOT_READY: &str = "Service was not ready";
/// The error message when a server responds with something other than HTTP/2.
const NOT_GRPC: &str = "this port does not speak gRPC, or it requires TLS; check the address";
/// The error message when a server does not have the requested service or method.
const NO_SERVICE: &str = "this port belongs to another kind of server; check the address";

/// Returns the innermost error, because tonic's outermost one says only `transport error`.
pub(super) fn root_cause(mut error: &(dyn std::error::Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    match error.downcast_ref::<h2::Error>() {
        // This side has closed the connection, because it cannot parse what it received.
        Some(error) if error.is_go_away() && error.is_library() => NOT_GRPC.to_owned(),
        _ => error.to_string(),
    }
}

/// Says whether an address refused or was silent, because the first points to a process that is
/// down, and the second to the network or a firewall.
pub(super) fn connect_error(
    address: &str,
    deadline: Duration,
    error: &(dyn std::error::Error + 'static),
) -> anyhow::Error {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    let cause = causes.find_map(|error| error.downcast_ref::<io::Error>());
    let kind = cause.map(io::Error::kind);
    let reason = match kind {
        Some(ErrorKind::ConnectionRefused) => "refused the connection".to_owned(),
        Some(ErrorKind::TimedOut) => format!("did not answer within {deadline:?}"),
        Some(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => {
            "did not answer, because there is no route to that machine".to_owned()
        }
        Some(_) | None => root_cause(error),
    };
    io::Error::new(kind.unwrap_or(ErrorKind::Other), format!("{address}: {reason}")).into()
}

/// Returns what to check after [`Connector::connect`](super::Connector::connect) has failed.
pub fn connect_remedy(error: &anyhow::Error) -> Option<&'static str> {
    match error.downcast_ref().map(io::Error::kind) {
        Some(ErrorKind::ConnectionRefused) => Some("check that the process is running"),
        Some(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => {
            Some("check the address and the network, and that no firewall blocks the port")
        }
        Some(_) | None => None,
    }
}

/// Why a call ended without a response from the other process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportError {
    /// There was no connection, so the request was not sent.
    NotSent,
    /// The connection broke before the response arrived, so the request may have taken effect.
    Broken,
    /// The timeout of the call expired.
    TimedOut,
}

/// Returns why a call got no response, or `None` if the other process returned this status.
pub fn transport_error(status: &Status) -> Option<TransportError> {
    // Only a status that was created in this process has a source.
    let Some(source) = std::error::Error::source(status) else {
        return status.message().starts_with(NOT_READY).then_some(TransportError::NotSent);
    };
    let mut next = Some(source);
    while let Some(error) = next {
        // hyper cancels only requests that were not sent yet.
        let was_cancelled = error.downcast_ref().is_some_and(hyper::Error::is_canceled);
        if was_cancelled || error.is::<ConnectError>() {
            return Some(TransportError::NotSent);
        }
        if error.is::<TimeoutExpired>() {
            return Some(TransportError::TimedOut);
        }
        next = error.source();
    }
    Some(TransportError::Broken)
}

/// Returns why a call failed: the root cause if it failed in this process, otherwise the message of
/// the status.
pub fn reason(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(error) => root_cause(error),
        // Each gRPC library has its own message for this, and some have none.
        None if status.code() == Code::Unimplemented => NO_SERVICE.to_owned(),
        None => status.message().to_owned(),
    }
}

/// Describes an error with its causes like `{:#}`, but a failed call by its [`reason`].
pub fn describe(error: &anyhow::Error) -> String {
    let mut causes = Vec::new();
    for cause in error.chain() {
        if let Some(status) = cause.downcast_ref::<Status>() {
            causes.push(reason(status));
            break;
        }
        causes.push(cause.to_string());
    }
    causes.join(": ")
}
