//! Formats traces for the page: the list of traces, one trace, and files in OTLP JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chassis::telemetry::names::{NODE, ROLE, SKIPPED};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{self as otlp, ResourceSpans};
use prost::Message as _;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value as Json, json};

use super::StoredSpan;
use crate::limits::quote_large_integers;

/// The default and the maximum number of traces in one list.
const DEFAULT_LIST_LIMIT: usize = 100;
const MAX_LIST_LIMIT: usize = 1_000;
/// The maximum encoded size of a trace that the page shows, in bytes.
const TRACE_LIMIT: usize = 1 << 20;
/// The maximum number of events shown for a span.
const EVENTS_LIMIT: usize = 64;

/// Selects traces. Empty fields select all.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Filter {
    service: String,
    /// A node, which must run the service if one is given.
    node: String,
    /// Text in an id, a name, a service, an attribute or an error, ignoring case.
    text: String,
    /// The shortest duration, in milliseconds.
    #[serde(deserialize_with = "milliseconds")]
    min_ms: f64,
    /// Whether a span must have failed: 1 or 0.
    errors: u8,
    limit: Option<usize>,
}

fn milliseconds<'de, D: Deserializer<'de>>(value: D) -> Result<f64, D::Error> {
    let text = String::deserialize(value)?;
    text.parse().map_err(|_| D::Error::custom(format!("expected milliseconds, but got '{text}'")))
}

impl Filter {
    fn selects(&self, trace: &Trace) -> bool {
        let text = self.text.to_lowercase();
        let is_source = |span: &Span| {
            (self.service.is_empty() || span.service == self.service)
                && (self.node.is_empty() || span.node.as_ref() == Some(&self.node))
        };
        trace.duration_us() as f64 >= self.min_ms * 1e3
            && (self.errors == 0 || trace.spans.iter().any(|span| span.error.is_some()))
            && trace.spans.iter().any(is_source)
            && (trace.trace_id.contains(&text)
                || trace.spans.iter().any(|span| span.contains(&text)))
    }
}

/// Returns the summaries of the selected traces, those with the latest spans first.
pub(crate) fn list(spans: &[StoredSpan], filter: &Filter) -> Vec<Json> {
    let mut traces = BTreeMap::<u128, Vec<&StoredSpan>>::new();
    let mut order = Vec::new();
    for span in spans.iter().rev() {
        let trace = traces.entry(span.trace_id).or_default();
        if trace.is_empty() {
            order.push(span.trace_id);
        }
        trace.push(span);
    }
    let limit = filter.limit.unwrap_or(DEFAULT_LIST_LIMIT).min(MAX_LIST_LIMIT);
    let found = order.into_iter().filter_map(|id| Trace::read(traces[&id].iter().copied()));
    let selected = found.filter(|trace| filter.selects(trace));
    selected.take(limit).map(|trace| trace.summary()).collect()
}

/// Returns a file with these spans in parts, so that it is never in memory as a whole.
pub(crate) fn otlp_json(spans: Vec<StoredSpan>) -> impl Iterator<Item = String> {
    let spans = spans.into_iter().filter_map(|span| ResourceSpans::decode(&*span.encoded).ok());
    let parts = spans.enumerate().map(|(index, span)| {
        let separator = if index == 0 { "" } else { "," };
        format!("{separator}{}", serde_json::to_string(&span).expect("all keys are strings"))
    });
    iter::once(r#"{"resourceSpans":["#.into()).chain(parts).chain(iter::once("]}".into()))
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Trace {
    trace_id: String,
    /// In order of their starts.
    spans: Vec<Span>,
    /// Whether the trace has a root and no known gaps.
    complete: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct Span {
    span_id: String,
    parent_id: Option<String>,
    name: String,
    kind: &'static str,
    service: String,
    node: Option<String>,
    /// Milliseconds since 1970, with microseconds as the fraction.
    start: f64,
    duration_us: u64,
    error: Option<String>,
    /// Integers that JavaScript would round are strings.
    attributes: Json,
    events: Vec<Json>,
}

impl Trace {
    /// Decodes the spans of one trace. Returns `None` if there are none.
    pub(crate) fn read<'a>(stored: impl IntoIterator<Item = &'a StoredSpan>) -> Option<Self> {
        let mut stored = stored.into_iter().peekable();
        let trace_id = format!("{:032x}", stored.peek()?.trace_id);
        let mut bytes = 0;
        let stored = stored.take_while(|span| {
            bytes += span.encoded.len();
            bytes <= TRACE_LIMIT
        });
        // Exporters may repeat a span.
        let spans = stored.filter_map(Span::read).map(|span| (span.span_id.clone(), span));
        let spans = spans.collect::<BTreeMap<_, _>>();
        let is_known = |parent: &String| spans.contains_key(parent);
        let complete = spans.values().all(|span| span.parent_id.as_ref().is_none_or(is_known))
            && spans.values().any(|span| span.parent_id.is_none());
        let mut spans = spans.into_values().collect::<Vec<_>>();
        spans.sort_by(|one, other| one.start.total_cmp(&other.start));
        (!spans.is_empty()).then_some(Self { trace_id, spans, complete })
    }

    fn duration_us(&self) -> u64 {
        let start = self.spans[0].start;
        let ends =
            self.spans.iter().map(|span| ((span.start - start) * 1e3) as u64 + span.duration_us);
        ends.max().unwrap_or(0)
    }

    fn summary(&self) -> Json {
        let root = self.spans.iter().find(|span| span.parent_id.is_none());
        let root = root.unwrap_or(&self.spans[0]);
        json!({
            "trace_id": self.trace_id,
            "name": root.name,
            "service": root.service,
            "node": root.node,
            "start": self.spans[0].start,
            "duration_us": self.duration_us(),
            "spans": self.spans.len(),
            "services": self.spans.iter().map(|span| &span.service).collect::<BTreeSet<_>>(),
            "errors": self.spans.iter().filter(|span| span.error.is_some()).count(),
            "complete": self.complete,
            "skipped": root.attributes[SKIPPED].as_u64().unwrap_or(0),
        })
    }
}

impl Span {
    /// Returns `None` if the span is malformed.
    fn read(stored: &StoredSpan) -> Option<Self> {
        let mut process = ResourceSpans::decode(&*stored.encoded).ok()?;
        let span = process.scope_spans.pop()?.spans.pop()?;
        let resource = process.resource.unwrap_or_default().attributes;
        // The page finds a node by its role, which the user's `OTEL_SERVICE_NAME` does not change.
        let role = text(&resource, ROLE);
        let node = text(&span.attributes, NODE).or_else(|| text(&resource, NODE));
        // Other programs that send spans here have no node names.
        let instance = text(&resource, "service.instance.id").filter(|_| role.is_none());
        let service = role.or_else(|| text(&resource, "service.name"));
        let parent = &span.parent_span_id;
        let events = span.events.iter().take(EVENTS_LIMIT);
        let event = |event: &otlp::span::Event| {
            let at = milliseconds_since_1970(event.time_unix_nano);
            json!({ "at": at, "name": event.name })
        };
        Some(Self {
            span_id: hex::encode(&span.span_id),
            parent_id: parent.iter().any(|byte| *byte != 0).then(|| hex::encode(parent)),
            kind: kind(span.kind()),
            service: service.unwrap_or_else(|| "unknown_service".into()),
            node: node.or(instance),
            start: milliseconds_since_1970(span.start_time_unix_nano),
            duration_us: span.end_time_unix_nano.saturating_sub(span.start_time_unix_nano) / 1_000,
            error: error(&span),
            attributes: quote_large_integers(object(&span.attributes)),
            events: events.map(event).collect(),
            name: span.name,
        })
    }

    /// Whether any field of the span contains `text`, which must be in lower case.
    fn contains(&self, text: &str) -> bool {
        let attributes = self.attributes.to_string();
        let error = self.error.as_deref().unwrap_or_default();
        let texts = [&*self.name, &self.span_id, &self.service, error, &attributes];
        texts.iter().any(|field| field.to_lowercase().contains(text))
    }
}

fn kind(kind: SpanKind) -> &'static str {
    match kind {
        SpanKind::Unspecified | SpanKind::Internal => "internal",
        SpanKind::Server => "server",
        SpanKind::Client => "client",
        SpanKind::Producer => "producer",
        SpanKind::Consumer => "consumer",
    }
}

fn error(span: &otlp::Span) -> Option<String> {
    let status = span.status.as_ref().filter(|status| status.code() == StatusCode::Error)?;
    let message = Some(status.message.clone()).filter(|message| !message.is_empty());
    let message = message.or_else(|| text(&span.attributes, "error.type"));
    Some(message.unwrap_or_else(|| "failed".to_owned()))
}

/// Truncates to microseconds, because a float has no more digits for current times.
fn milliseconds_since_1970(nanoseconds: u64) -> f64 {
    (nanoseconds / 1_000) as f64 / 1e3
}

/// Returns the attribute with this key, if it is a number or a string that is not empty.
fn text(attributes: &[KeyValue], key: &str) -> Option<String> {
    match plain(attributes.iter().find(|pair| pair.key == key)?.value.as_ref()) {
        Json::String(text) if !text.is_empty() => Some(text),
        Json::Number(number) => Some(number.to_string()),
        Json::String(_) | Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => None,
    }
}

fn object(attributes: &[KeyValue]) -> Json {
    attributes.iter().map(|pair| (pair.key.clone(), plain(pair.value.as_ref()))).collect()
}

/// Converts a value to JSON without its type.
fn plain(value: Option<&AnyValue>) -> Json {
    match value.and_then(|value| value.value.as_ref()) {
        Some(Value::StringValue(text)) => text.as_str().into(),
        Some(Value::BoolValue(flag)) => (*flag).into(),
        Some(Value::IntValue(number)) => (*number).into(),
        Some(Value::DoubleValue(number)) => (*number).into(),
        Some(Value::BytesValue(bytes)) => STANDARD.encode(bytes).into(),
        Some(Value::ArrayValue(list)) => list.values.iter().map(|item| plain(Some(item))).collect(),
        Some(Value::KvlistValue(map)) => object(&map.values),
        // Traces have no string table.
        Some(Value::StringValueStrindex(_)) | None => Json::Null,
    }
}
