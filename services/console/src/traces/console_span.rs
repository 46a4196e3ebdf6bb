//! Spans of the commands that the console runs.

use std::time::{SystemTime, UNIX_EPOCH};

use chassis::telemetry::{Span, Telemetry};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{self as otlp, ResourceSpans, ScopeSpans, Status};

use super::Batch;

const SERVICE: &str = "console";
/// The attribute with the command line.
const ACTION: &str = "ensemble.action";

/// The root span of a command.
#[derive(Debug)]
pub(crate) struct ConsoleSpan {
    name: String,
    span: Span,
    /// Nanoseconds since 1970.
    started: u64,
}

impl ConsoleSpan {
    pub(crate) fn start(telemetry: &Telemetry, name: String) -> Self {
        Self { span: telemetry.root(name.clone()), name, started: now() }
    }

    /// The requests of the command run in the scope of this span.
    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    pub(crate) fn trace_id(&self) -> Option<String> {
        Some(self.span.ids()?.0.to_string())
    }

    /// Ends the span. Returns it if the trace is sampled.
    pub(crate) fn end(self, command_line: &str, error: Option<&str>) -> Option<Batch> {
        let (trace_id, span_id) = self.span.ids()?;
        if let Some(reason) = error {
            self.span.fail(reason.to_owned());
        }
        self.span.set_attribute(ACTION, command_line.to_owned());
        let status = error
            .map(|reason| Status { message: reason.to_owned(), code: StatusCode::Error.into() });
        let span = otlp::Span {
            trace_id: trace_id.to_bytes().into(),
            span_id: span_id.to_bytes().into(),
            name: self.name,
            kind: SpanKind::Internal.into(),
            start_time_unix_nano: self.started,
            end_time_unix_nano: now().max(self.started),
            attributes: vec![attribute(ACTION, command_line)],
            status,
            ..<_>::default()
        };
        let attributes = vec![attribute("service.name", SERVICE)];
        let process = ResourceSpans {
            resource: Some(Resource { attributes, ..<_>::default() }),
            scope_spans: vec![ScopeSpans { spans: vec![span], ..<_>::default() }],
            ..<_>::default()
        };
        Some(process.into())
    }
}

fn attribute(key: &str, text: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(Value::StringValue(text.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..<_>::default() }
}

/// Nanoseconds since 1970.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
