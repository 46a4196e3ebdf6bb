//! The CLIENT span of a request, and a way to carry its context in a line of text.
//!
//! Protocols other than gRPC have no headers, so the caller decides whether to send the context.
//! The caller may send it only to a server that is known to be one of ours.

use std::borrow::Cow;
use std::io;

use opentelemetry::trace::SpanKind;
use tokio::time::error::Elapsed;

use crate::base::names;
use crate::base::span::Span;

/// Separates a request from its context, as in `12 traceparent=00-…-01`.
const CONTEXT_PREFIX: &str = " traceparent=";

/// A request that awaits its response. If it is dropped before it has ended, its span is marked as
/// `CANCELLED`. Outside a sampled trace, it records nothing.
#[derive(Debug)]
pub struct SentRequest {
    span: Span,
    /// The server's name in the reason for a failure.
    pub(super) peer: String,
}

impl SentRequest {
    /// Starts the span. `protocol` and `method` should be the names that the server uses too.
    pub fn start(
        parent: &Span,
        protocol: &'static str,
        method: impl Into<Cow<'static, str>>,
    ) -> Self {
        Self { span: parent.rpc_child(protocol, method, SpanKind::Client), peer: String::new() }
    }

    /// Starts a child of the current span, for a request to the server at `host:port`.
    pub fn to(address: &str, protocol: &'static str, method: impl Into<Cow<'static, str>>) -> Self {
        let mut request = Self::start(&Span::current(), protocol, method);
        if request.span.is_sampled() {
            request.span.set_server(address);
            request.peer = address.to_owned();
        }
        request
    }

    /// Names the server by its `service.instance.id`.
    #[must_use]
    pub fn naming(mut self, instance: &str) -> Self {
        if self.span.is_sampled() {
            self.span.set_attribute(names::PEER_INSTANCE, instance.to_owned());
            self.peer = instance.to_owned();
        }
        self
    }

    /// Returns the request's span, which is the parent of the server's span.
    pub fn span(&self) -> &Span {
        &self.span
    }

    /// Returns the text that adds the context to a line, for [`split_context`] to read. It is empty
    /// unless the trace is sampled and the server `accepts_context`.
    pub fn line_suffix(&self, accepts_context: bool) -> String {
        if !accepts_context || !self.span.is_sampled() {
            return String::new();
        }
        let context = self.span.without_baggage().to_text();
        context.map(|context| format!("{CONTEXT_PREFIX}{context}")).unwrap_or_default()
    }

    /// Ends the request with the status `OK`.
    pub fn succeed(mut self) {
        std::mem::take(&mut self.span).set_attribute(names::RPC_RESPONSE_STATUS_CODE, "OK");
    }

    /// Ends the request as an error. `status` is the name of the closest gRPC code.
    pub fn fail(mut self, status: &'static str, reason: &str) {
        self.record_failure(status, reason);
    }

    /// Ends the request according to its result, and returns that result. The span gets only the
    /// kind of an error, because the message may quote a user's data.
    pub fn end<T>(self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        let Err(error) = &result else {
            self.succeed();
            return result;
        };
        let peer = &self.peer;
        let (status, reason) = if let Some(error) = error.downcast_ref::<io::Error>() {
            ("UNAVAILABLE", format!("cannot reach {peer}: {}", error.kind()))
        } else if error.is::<Elapsed>() {
            ("DEADLINE_EXCEEDED", format!("{peer} did not respond in time"))
        } else {
            ("UNKNOWN", format!("{peer} sent no valid response"))
        };
        self.fail(status, &reason);
        result
    }

    /// Leaves the outcome to whoever has a clone of the span.
    pub(super) fn release(&mut self) {
        self.span = Span::default();
    }

    fn record_failure(&mut self, status: &'static str, reason: &str) {
        let span = std::mem::take(&mut self.span);
        if span.is_sampled() {
            span.fail_as(status, reason);
        }
    }
}

impl Drop for SentRequest {
    fn drop(&mut self) {
        if self.span.is_sampled() {
            let reason = format!("{} had not responded when the call ended", self.peer);
            self.record_failure("CANCELLED", &reason);
        }
    }
}

/// Splits a line into the request and the caller's span. A line without a valid context is returned
/// unchanged, with an empty span.
pub fn split_context(line: &str) -> (&str, Span) {
    let split = line.find(' ').and_then(|_| line.split_once(CONTEXT_PREFIX));
    let parsed = split.map(|(request, context)| (request, Span::from_text(context.trim())));
    parsed.filter(|(_, parent)| !parent.is_none()).unwrap_or((line, Span::default()))
}
