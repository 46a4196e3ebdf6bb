//! Converts errors to gRPC statuses. The code says whether to retry.

use std::time::Duration;

use chassis::server::status::{self, exhausted};
use chord_protocol::Refusal;
use tonic::{Code, Status};

const BUSY_DELAY: Duration = Duration::from_millis(50);

pub(super) fn status_with_reason(code: Code, reason: &str, message: impl Into<String>) -> Status {
    status::status_with_reason("ensemble.chord", code, reason, message, [])
}

pub(super) fn refusal_status(refusal: Refusal) -> Status {
    match refusal {
        Refusal::Busy => {
            exhausted("too many requests are waiting; nothing was done, retry soon", BUSY_DELAY)
        }
        Refusal::Full => status_with_reason(
            Code::ResourceExhausted,
            "FULL",
            "the responsible node is full; nothing was done: remove keys, add nodes, or raise \
             CHORD_STORE_MIB",
        ),
        Refusal::Unready => status_with_reason(
            Code::Unavailable,
            "UNREADY",
            "this node is joining or leaving the ring; nothing was done, ask another node",
        ),
        Refusal::Lost => status_with_reason(
            Code::Unavailable,
            "LOST",
            "the responsible node was not found in time; nothing was done, retry",
        ),
        Refusal::Unknown => status_with_reason(
            Code::Unknown,
            "UNKNOWN",
            "no answer in time; the request may have been executed",
        ),
    }
}
