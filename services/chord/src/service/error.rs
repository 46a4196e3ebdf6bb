//! Converts errors to gRPC statuses. The status code shows whether to retry, and the client tells
//! the user whether the request took effect.

use std::time::Duration;

use chassis::status::{self, exhausted};
use chord_store::OperationError;
use tonic::{Code, Status};

const BUSY_DELAY: Duration = Duration::from_millis(50);

pub(super) fn status_with_reason(code: Code, reason: &str, message: impl Into<String>) -> Status {
    status::status_with_reason("ensemble.chord", code, reason, message, [])
}

pub(super) fn error_status(error: OperationError) -> Status {
    match error {
        OperationError::Busy => exhausted("too many requests are waiting", BUSY_DELAY),
        OperationError::Full => status_with_reason(
            Code::ResourceExhausted,
            "FULL",
            "the responsible node is full; remove keys, add nodes, or raise CHORD_STORE_MIB",
        ),
        OperationError::NotReady => status_with_reason(
            Code::Unavailable,
            "NOT_READY",
            "this node or the responsible node is joining, leaving or copying keys, or has stepped \
             aside; try again, or use another node",
        ),
        OperationError::NoQuorum => status_with_reason(
            Code::Unavailable,
            "NO_QUORUM",
            "too few of this key's replicas are responding; reconnect or restart them, or if \
             their disks are gone for good, see services/chord/OPERATIONS.md#failures",
        ),
        OperationError::LookupFailed => status_with_reason(
            Code::Unavailable,
            "LOOKUP_FAILED",
            "the lookup did not find the responsible node in time",
        ),
        OperationError::Unknown => {
            status_with_reason(Code::Unknown, "UNKNOWN", "the ring did not respond in time")
        }
    }
}
