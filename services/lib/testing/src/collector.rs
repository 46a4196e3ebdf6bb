//! A trace collector for tests. It stores all received spans.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, span::SpanKind};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::wait::until_ok;

/// A received span in a form that is easy to compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedSpan {
    /// The trace id, in hexadecimal.
    pub trace: String,
    /// The span id, in hexadecimal.
    pub id: String,
    /// The id of the parent span. Empty for the first span of a trace.
    pub parent: String,
    /// The W3C `tracestate`.
    pub state: String,
    /// The name.
    pub name: String,
    /// Client, server or internal.
    pub kind: SpanKind,
    /// The process's role.
    pub service: String,
    /// Why it failed, if it did.
    pub error: Option<String>,
    /// The attributes, as text.
    pub attributes: BTreeMap<String, String>,
    /// The headers of the call that exported it.
    pub headers: BTreeMap<String, String>,
}

impl ReceivedSpan {
    /// Returns the process's name within its system.
    pub fn node(&self) -> &str {
        self.attributes.get("ensemble.node").map_or("", |node| node)
    }
}

/// A running collector.
pub struct Collector {
    address: SocketAddr,
    spans: Spans,
}

#[derive(Clone, Default)]
struct Spans(Arc<Mutex<Vec<ReceivedSpan>>>);

impl Collector {
    /// Starts a collector on a free port.
    pub fn start() -> Self {
        Self::start_at("127.0.0.1:0")
    }

    /// Starts a collector at this address.
    pub fn start_at(address: &str) -> Self {
        let incoming = TcpIncoming::bind(address.parse().expect("an address")).expect("a port");
        let address = incoming.local_addr().expect("it is bound");
        let spans = Spans::default();
        let service = TraceServiceServer::new(spans.clone());
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
        Self { address, spans }
    }

    /// The URL of the collector.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// All spans received so far.
    pub fn spans(&self) -> Vec<ReceivedSpan> {
        self.spans.0.lock().expect("not poisoned").clone()
    }

    /// All spans of a trace received so far.
    pub fn trace(&self, trace: &str) -> Vec<ReceivedSpan> {
        self.spans().into_iter().filter(|span| span.trace == trace).collect()
    }

    /// Waits until `condition` returns a value for the spans of a trace.
    pub async fn until<T>(
        &self,
        trace: &str,
        condition: impl Fn(&[ReceivedSpan]) -> Option<T>,
    ) -> (T, Vec<ReceivedSpan>) {
        until_ok(async || {
            let spans = self.trace(trace);
            match condition(&spans) {
                Some(found) => Ok((found, spans)),
                None => Err(anyhow::anyhow!("trace {trace} is incomplete: {spans:#?}")),
            }
        })
        .await
    }
}

/// Returns the children of a span that have this name.
pub fn children_named<'a>(
    spans: &'a [ReceivedSpan],
    parent: &str,
    name: &str,
) -> Vec<&'a ReceivedSpan> {
    spans.iter().filter(|span| span.parent == parent && span.name == name).collect()
}

/// Returns an imaginary caller's sampled span, with its trace id and span id. Each nonzero number
/// gives a different trace. The span has a `tracestate`, which [`hops`] expects on both sides.
pub fn caller(number: u8) -> (chassis::telemetry::Span, String, String) {
    let trace = hex::encode([number; 16]);
    let id = hex::encode([number; 8]);
    (chassis::telemetry::Span::from_text(&format!("00-{trace}-{id}-01\ttest={id}")), trace, id)
}

/// Returns the sending and the receiving node of each hop with this name, sorted. A hop is a CLIENT
/// span with a SERVER span as its child, or a PRODUCER span with a CONSUMER span.
pub fn hops(spans: &[ReceivedSpan], name: &str) -> Vec<(String, String)> {
    let pairs = [(SpanKind::Client, SpanKind::Server), (SpanKind::Producer, SpanKind::Consumer)];
    let mut hops = Vec::new();
    for sender in spans.iter().filter(|span| span.name == name) {
        for receiver in children_named(spans, &sender.id, name) {
            if pairs.contains(&(sender.kind, receiver.kind)) {
                assert_eq!(sender.state, receiver.state, "the trace state of {name}");
                hops.push((sender.node().to_owned(), receiver.node().to_owned()));
            }
        }
    }
    hops.sort();
    hops
}

fn texts(attributes: &[KeyValue]) -> BTreeMap<String, String> {
    let text = |attribute: &KeyValue| {
        let value = attribute.value.as_ref()?.value.as_ref()?;
        let text = match value {
            Value::StringValue(text) => text.clone(),
            Value::IntValue(number) => number.to_string(),
            Value::BoolValue(_)
            | Value::DoubleValue(_)
            | Value::ArrayValue(_)
            | Value::KvlistValue(_)
            | Value::BytesValue(_)
            | Value::StringValueStrindex(_) => format!("{value:?}"),
        };
        Some((attribute.key.clone(), text))
    };
    attributes.iter().filter_map(text).collect()
}

fn received(span: &Span, service: &str, headers: &BTreeMap<String, String>) -> ReceivedSpan {
    let status = span.status.clone().unwrap_or_default();
    let failed = status.code == StatusCode::Error as i32;
    ReceivedSpan {
        trace: hex::encode(&span.trace_id),
        id: hex::encode(&span.span_id),
        parent: hex::encode(&span.parent_span_id),
        state: span.trace_state.clone(),
        name: span.name.clone(),
        kind: span.kind(),
        service: service.to_owned(),
        error: failed.then_some(status.message),
        attributes: texts(&span.attributes),
        headers: headers.clone(),
    }
}

#[tonic::async_trait]
impl TraceService for Spans {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let headers = request.metadata().as_ref().iter().map(|(name, value)| {
            (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())
        });
        let headers = headers.collect();
        for process in &request.get_ref().resource_spans {
            let resource =
                texts(process.resource.as_ref().map_or(&[], |resource| &resource.attributes));
            let service = resource.get("service.name").map_or("", |name| name);
            let spans = process.scope_spans.iter().flat_map(|part| &part.spans);
            let spans = spans.map(|span| received(span, service, &headers));
            self.0.lock().expect("not poisoned").extend(spans);
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}
