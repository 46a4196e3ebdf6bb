//! The CLIENT span of a gRPC call. A service graph pairs it with the callee's SERVER span.

use std::time::SystemTime;

use http::{HeaderMap, Response};
use http_body_util::BodyExt as _;
use opentelemetry::trace::SpanKind;
use tonic::body::Body;
use tonic::transport::Error;
use tonic::transport::channel::ResponseFuture;

use super::error::root_cause;
use crate::base::names;
use crate::base::span::Span;
use crate::base::status::{Outcome, code_name};
use crate::client::sent_request::SentRequest;

/// Adds a failed connection to the current trace. Its call never starts, and would leave no span.
pub fn record_failed_connect(address: &str, started: SystemTime, reason: String) {
    let parent = Span::current();
    if parent.is_sampled() {
        let span = parent.child_since("connect", SpanKind::Client, started);
        span.set_server(address);
        span.fail_as("UNAVAILABLE", reason);
    }
}

/// Returns whether the headers contain the status of a call.
fn record_status(span: &Span, headers: &HeaderMap) -> bool {
    let Some(Outcome { code, failure }) = Outcome::from_headers(headers) else { return false };
    span.set_attribute(names::RPC_RESPONSE_STATUS_CODE, code_name(code));
    if let Some(reason) = failure {
        span.fail_as(code_name(code), reason);
    }
    true
}

/// Awaits the response, and keeps the span open until its body has been read or dropped. The call
/// counts as canceled only if it is dropped before a status or a message has arrived.
pub(super) async fn follow(
    mut sent: SentRequest,
    response: ResponseFuture,
) -> Result<Response<Body>, Error> {
    let span = sent.span().clone();
    let response = response.await.inspect_err(|error| {
        sent.release();
        span.fail_as("UNAVAILABLE", format!("{}: {}", sent.peer, root_cause(error)));
    })?;
    if record_status(&span, response.headers()) {
        sent.release();
    }
    Ok(response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            sent.release();
            if let Some(trailers) = frame.trailers_ref() {
                record_status(&span, trailers);
            }
            frame
        }))
    }))
}
