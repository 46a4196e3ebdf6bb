//! gRPC errors with machine-readable details.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use http::header;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

/// What a gRPC handler returns.
pub type RpcResult<T> = Result<tonic::Response<T>, Status>;

/// An invalid field of a message, and the reason.
#[derive(Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The path of the field, such as `members[2].id`.
    pub field: String,
    /// Why its value is invalid.
    pub reason: String,
}

/// The result of parsing a message.
pub type Parsed<T> = Result<T, FieldError>;

/// Creates an error for a field.
pub fn field_error(field: &str, reason: impl Into<String>) -> FieldError {
    FieldError { field: field.into(), reason: reason.into() }
}

impl FieldError {
    /// Adds the name of the field that contains this one.
    #[must_use]
    pub fn within(self, outer: &str) -> Self {
        Self { field: format!("{outer}.{}", self.field), ..self }
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.reason)
    }
}

impl std::error::Error for FieldError {}

impl From<FieldError> for Status {
    fn from(error: FieldError) -> Self {
        let message = error.to_string();
        let details = ErrorDetails::with_bad_request_violation(error.field, error.reason);
        Self::with_error_details(Code::InvalidArgument, message, details)
    }
}

/// Creates an INVALID_ARGUMENT status for a field of a request.
pub fn invalid(field: &str, problem: impl Into<String>) -> Status {
    field_error(field, problem).into()
}

/// Creates a status with a machine-readable reason in a domain such as `ensemble.raft`.
pub fn status_with_reason(
    domain: &str,
    code: Code,
    reason: &str,
    message: impl Into<String>,
    metadata: impl IntoIterator<Item = (&'static str, String)>,
) -> Status {
    let metadata = metadata.into_iter().map(|(name, value)| (name.to_owned(), value));
    let details =
        ErrorDetails::with_error_info(reason, domain, metadata.collect::<HashMap<_, _>>());
    Status::with_error_details(code, message, details)
}

/// Whether a status sends the client on to the leader. That is a normal step of a request.
pub fn is_redirect(status: &Status) -> bool {
    let info = status.get_details_error_info();
    status.code() == Code::FailedPrecondition
        && info.is_some_and(|info| info.metadata.contains_key("leader_address"))
}

/// Closes the connection after this status, so that a client behind a load balancer reaches another
/// process with its next call. This does not work after a stream has begun, because HTTP/2 allows
/// the header only in the first response.
pub fn close_connection(mut status: Status) -> Status {
    let close = MetadataValue::from_static("close");
    status.metadata_mut().insert(header::CONNECTION.as_str(), close);
    status
}

/// Creates a RESOURCE_EXHAUSTED status with the time after which to retry.
pub fn exhausted(message: impl Into<String>, after: Duration) -> Status {
    let details = ErrorDetails::with_retry_info(Some(after));
    Status::with_error_details(Code::ResourceExhausted, message, details)
}

/// How a gRPC call has ended, for its span and its metrics.
pub(crate) struct Outcome {
    pub(crate) code: Code,
    /// Why the call failed. A redirect is not a failure.
    pub(crate) failure: Option<String>,
}

impl Outcome {
    /// Returns `None` unless these headers or trailers contain the status of a call.
    pub(crate) fn from_headers(headers: &http::HeaderMap) -> Option<Self> {
        let code = Code::from_bytes(headers.get("grpc-status")?.as_bytes());
        let status = (code != Code::Ok).then(|| Status::from_header_map(headers)).flatten();
        let failure =
            status.filter(|status| !is_redirect(status)).map(|status| match status.message() {
                "" => code_name(code).to_owned(),
                message => message.to_owned(),
            });
        Some(Self { code, failure })
    }
}

/// Whether OpenTelemetry's conventions for gRPC count this code as an error of the server. The
/// other codes are errors only in the client's span, because the client has caused them.
pub(crate) fn is_server_error(code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    matches!(code, DataLoss | DeadlineExceeded | Internal | Unavailable | Unimplemented | Unknown)
}

/// Returns the name of a code in the gRPC specification.
pub(crate) fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_have_machine_readable_details() {
        let status = Status::from(field_error("id", "not in order").within("members[2]"));
        assert_eq!(status.code(), Code::InvalidArgument);
        assert_eq!(status.message(), "members[2].id: not in order");
        let violations = status.get_details_bad_request().unwrap().field_violations;
        let [violation] = &violations[..] else { panic!("{violations:?}") };
        assert_eq!(violation.field, "members[2].id");
        assert_eq!(violation.description, "not in order");

        let after = Duration::from_millis(50);
        let status = exhausted("full", after);
        assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, "full"));
        assert_eq!(status.get_details_retry_info().unwrap().retry_delay, Some(after));
    }
}
