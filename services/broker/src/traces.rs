//! Records the broker's requests in metrics and traces.
//!
//! A trace context travels as a `traceparent` in the last frame of the envelope, before the empty
//! delimiter. Our client adds that frame only on the service port, and the broker adds it only for
//! a worker that has asked for it. Tracing doesn't change what any other peer receives.

use std::collections::HashMap;

use bytes::Bytes;
use chassis::telemetry::{RequestRate, Requests, SentRequest, ServedRequest, Span, names};
use tracing::info_span;

use crate::queue::{RequestId, service_name};
use crate::worker::MALFORMED;
use crate::zmtp::error_of;

/// The name of the protocol in spans and metrics.
pub(crate) const PROTOCOL: &str = "zeromq";
/// A worker asks for trace contexts by adding this frame to its first reply.
pub(crate) const ACCEPTS_CONTEXT: &str = "traceparent";
/// The failure reason on a span whose reply is an error. The reply itself is not recorded, because
/// it may quote the request.
pub(crate) const ERROR_REPLY: &str = "the worker replied with an error";
/// The length of a W3C `traceparent`.
const TRACEPARENT_BYTES: usize = 55;

/// Returns the name of a request in spans and metrics. Other services share one name, because
/// clients can invent any number of them.
pub(crate) fn method(body: &[Bytes]) -> &'static str {
    match service_name(body) {
        b"isprime" => "isprime",
        b"gcd" => "gcd",
        _ => "_OTHER",
    }
}

/// Returns the sender's span, which is empty if the envelope has no context.
pub(crate) fn parent(envelope: &[Bytes]) -> Span {
    match envelope {
        [.., context, _] if (TRACEPARENT_BYTES..=Span::TEXT_LIMIT).contains(&context.len()) => {
            Span::from_text(&String::from_utf8_lossy(context))
        }
        _ => Span::default(),
    }
}

/// Returns the status of a worker's reply if it is an error.
pub(crate) fn error_status(reply: &[Bytes]) -> Option<&'static str> {
    Some(if error_of(reply)?.starts_with(MALFORMED) { "INVALID_ARGUMENT" } else { "UNKNOWN" })
}

/// Starts the span of one attempt to pass a request to a worker.
pub(crate) fn start_attempt(parent: &Span, body: &[Bytes], worker: &str) -> SentRequest {
    SentRequest::start(parent, PROTOCOL, method(body)).naming(worker)
}

/// Records that a request was published to the legacy workers, whose messages carry no context.
pub(crate) fn record_publication(parent: &Span) {
    if !parent.is_sampled() {
        return;
    }
    let _parent = parent.enter();
    let _span = info_span!(
        "publish worker_inputs",
        otel.kind = "producer",
        { names::MESSAGING_SYSTEM } = PROTOCOL,
        { names::MESSAGING_OPERATION_NAME } = "publish",
        { names::MESSAGING_OPERATION_TYPE } = "send",
        { names::MESSAGING_DESTINATION_NAME } = "worker_inputs",
    );
}

/// Measures each request from its arrival until its reply.
#[derive(Debug)]
pub(crate) struct Measurements {
    requests: Requests,
    queued: HashMap<RequestId, ServedRequest>,
}

impl Measurements {
    pub(crate) fn new(requests: Requests) -> Self {
        Self { requests, queued: HashMap::new() }
    }

    /// Starts to measure a request that has arrived on a `connection`.
    pub(crate) fn start(
        &self,
        envelope: &[Bytes],
        body: &[Bytes],
        connection: &RequestRate,
    ) -> ServedRequest {
        self.requests.start(method(body)).traced(parent(envelope), connection)
    }

    /// Keeps a measurement until the queue has a reply to its request.
    pub(crate) fn keep(&mut self, id: RequestId, request: ServedRequest) {
        self.queued.insert(id, request);
    }

    /// Returns the span of a queued request, if it is sampled.
    pub(crate) fn span(&self, id: RequestId) -> Option<&Span> {
        self.queued.get(&id).map(ServedRequest::context).filter(|span| span.is_sampled())
    }

    /// Ends the measurement of a queued request. A `failure` is a status and a reason.
    pub(crate) fn end(&mut self, id: RequestId, failure: Option<(&'static str, &str)>) {
        let Some(request) = self.queued.remove(&id) else { return };
        match failure {
            None => request.succeed(),
            Some((status, reason)) => request.fail(status, reason),
        }
    }
}
