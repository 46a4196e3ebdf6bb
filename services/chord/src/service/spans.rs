//! Traces lookups: one span for each node that a lookup visits. The parent is the span of the first
//! node, or that of the previous node if the lookup is forwarded.
//!
//! Lookups that a node makes for itself, and replication, are not traced.

use std::sync::Arc;

use chassis::telemetry::{Spans, Telemetry};
use chord_protocol::{Answer, Body, Id, Message, Outcome, Question};
use opentelemetry::trace::SpanKind;
use protocol::RequestId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SpanKey {
    /// A question from this node.
    Question(Id, RequestId),
    /// A forwarded lookup that this node began.
    Route(Id, RequestId),
}

#[derive(Debug)]
pub(super) struct LookupSpans {
    telemetry: Arc<Telemetry>,
    spans: Spans<SpanKey>,
}

impl LookupSpans {
    pub(super) fn new(telemetry: &Arc<Telemetry>) -> Self {
        Self { telemetry: telemetry.clone(), spans: Spans::default() }
    }

    /// Starts a span if the message is a request that is traced.
    pub(super) fn on_received(&self, message: &mut Message) {
        let asks = message.from.id;
        let (name, key, trace) = match &mut message.body {
            Body::Question { request_id, question: Question::Step { trace, .. } } => {
                ("chord step", SpanKey::Question(asks, *request_id), trace)
            }
            Body::Question { request_id, question: Question::Perform { operation, .. } } => {
                ("chord perform", SpanKey::Question(asks, *request_id), &mut operation.trace)
            }
            Body::Route(route) => {
                let key = SpanKey::Route(route.origin.id, route.request_id);
                ("chord route", key, &mut route.operation.trace)
            }
            Body::Question { .. } | Body::Answer { .. } | Body::Routed { .. } | Body::Count(_) => {
                return;
            }
        };
        let span = self.telemetry.span_under(name, SpanKind::Server, *trace);
        if !span.is_none() {
            *trace = span.trace();
            self.spans.hold(key, span);
        }
    }

    /// Ends the span that an outgoing message answers.
    pub(super) fn on_sent(&self, message: &Message) {
        if !self.telemetry.traces() {
            return;
        }
        let (key, outcome) = match &message.body {
            Body::Answer { request_id, answer: Answer::Stepped(_) } => {
                (SpanKey::Question(message.to.id, *request_id), None)
            }
            Body::Answer { request_id, answer: Answer::Performed(outcome) } => {
                (SpanKey::Question(message.to.id, *request_id), Some(outcome))
            }
            Body::Route(route) => (SpanKey::Route(route.origin.id, route.request_id), None),
            Body::Routed { request_id, outcome, .. } => {
                (SpanKey::Route(message.to.id, *request_id), Some(outcome))
            }
            Body::Question { .. } | Body::Answer { .. } | Body::Count(_) => return,
        };
        self.spans.end(key, |span| {
            if let Some(Outcome::Declined(reason)) = outcome {
                span.fail(format!("declined: {reason:?}"));
            }
        });
    }
}
