//! The CLIENT span of a gRPC call. A service graph pairs it with the callee's SERVER span.

use std::sync::Arc;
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

/// Starts the span of a call to `path` at `address`, which is `host:port`.
pub(super) fn start(parent: &Span, path: &str, address: &str) -> Span {
    let method = path.trim_start_matches('/');
    let span = parent.rpc_child("grpc", method.to_owned(), SpanKind::Client);
    span.set_server(address);
    span
}

/// Adds a failed connection to the current trace. Its call never starts, and would leave no span.
pub fn record_failed_connect(address: &str, started: SystemTime, reason: String) {
    let parent = Span::current();
    if parent.is_sampled() {
        let span = parent.child_since("connect", SpanKind::Client, started);
        span.set_server(address);
        span.fail_as("UNAVAILABLE", reason);
    }
}

/// A call's span. If it is dropped without any response, as after a timeout, the call has failed.
struct Call {
    span: Span,
    address: Arc<str>,
    has_outcome: bool,
}

impl Call {
    fn record_status(&mut self, headers: &HeaderMap) {
        let Some(Outcome { code, failure }) = Outcome::from_headers(headers) else { return };
        self.has_outcome = true;
        self.span.set_attribute(names::RPC_RESPONSE_STATUS_CODE, code_name(code));
        if let Some(reason) = failure {
            self.span.fail_as(code_name(code), reason);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.has_outcome {
            let reason = format!("{} had not responded when the call ended", self.address);
            self.span.fail_as("CANCELLED", reason);
        }
    }
}

/// Awaits the response, and keeps the span open until its body has been read or dropped.
pub(super) async fn follow(
    span: Span,
    address: Arc<str>,
    response: ResponseFuture,
) -> Result<Response<Body>, Error> {
    let mut call = Call { span, address, has_outcome: false };
    let response = response.await.inspect_err(|error| {
        call.has_outcome = true;
        call.span.fail_as("UNAVAILABLE", format!("{}: {}", call.address, root_cause(error)));
    })?;
    call.record_status(response.headers());
    Ok(response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            call.has_outcome = true;
            if let Some(trailers) = frame.trailers_ref() {
                call.record_status(trailers);
            }
            frame
        }))
    }))
}
