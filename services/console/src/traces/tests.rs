//! Tests the trace store with both well-behaved and hostile senders.

use std::sync::{Arc, Mutex};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, TracesData};
use serde_json::{Value as Json, json};
use tokio::net::TcpListener;
use tonic::Code;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::*;

impl From<ResourceSpans> for Batch {
    fn from(process: ResourceSpans) -> Self {
        Self { processes: vec![process.encode_to_vec().into()] }
    }
}

/// Converts milliseconds to nanoseconds since 1970.
fn at(milliseconds: u64) -> u64 {
    1_764_000_000_000_000_000 + milliseconds * 1_000_000
}

/// A span with its start and end in milliseconds.
fn span(trace: u128, id: u64, parent: u64, from: u64, to: u64) -> Span {
    Span {
        trace_id: trace.to_be_bytes().to_vec(),
        span_id: id.to_be_bytes().to_vec(),
        parent_span_id: if parent == 0 { Vec::new() } else { parent.to_be_bytes().to_vec() },
        name: format!("span {id}"),
        kind: 2,
        start_time_unix_nano: at(from),
        end_time_unix_nano: at(to),
        ..Span::default()
    }
}

fn failed(span: Span, message: &str) -> Span {
    let status = Status { message: message.to_owned(), code: StatusCode::Error as i32 };
    Span { status: Some(status), ..span }
}

fn attribute(key: &str, value: Value) -> KeyValue {
    let value = Some(AnyValue { value: Some(value) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

fn text(key: &str, text: &str) -> KeyValue {
    attribute(key, Value::StringValue(text.to_owned()))
}

fn from(service: &str, spans: Vec<Span>) -> ResourceSpans {
    let attributes = vec![text("service.name", service), text("service.instance.id", "7")];
    ResourceSpans {
        resource: Some(Resource { attributes, ..Resource::default() }),
        scope_spans: vec![ScopeSpans { spans, ..ScopeSpans::default() }],
        ..ResourceSpans::default()
    }
}

fn trace(traces: &Traces, id: u128) -> Json {
    json!(Trace::read(&traces.find(|trace_id| trace_id == id)))
}

fn listed(traces: &Traces, filter: Json) -> Vec<Json> {
    let filter = serde_json::from_value(filter).expect("a filter");
    list(&traces.find(|_| true), &filter)
}

#[test]
fn trace_is_assembled_from_several_services_in_any_order() {
    let mut traces = Traces::default();
    let late = from("overlay-worker", vec![failed(span(7, 3, 2, 12, 18), "no room")]);
    let early = from("overlay-leader", vec![span(7, 2, 1, 10, 20), span(7, 1, 0, 5, 25)]);
    traces.add(&late.into()).expect("well formed");
    assert_eq!(listed(&traces, json!({}))[0]["complete"], false);
    // The exporter repeats its message.
    for _ in 0..2 {
        traces.add(&early.clone().into()).expect("well formed");
    }
    let expected = json!({
        "trace_id": "00000000000000000000000000000007", "name": "span 1",
        "service": "overlay-leader", "node": "7", "start": 1_764_000_000_005.0,
        "duration_us": 20_000, "spans": 3, "services": ["overlay-leader", "overlay-worker"],
        "errors": 1, "complete": true, "skipped": 0,
    });
    assert_eq!(listed(&traces, json!({})), [expected]);
    let trace = trace(&traces, 7);
    let names = trace["spans"].as_array().expect("a list").iter().map(|span| &span["name"]);
    assert_eq!(names.collect::<Vec<_>>(), ["span 1", "span 2", "span 3"]);
    assert_eq!(trace["complete"], true);
}

#[test]
fn span_has_the_json_that_the_page_expects() {
    let mut one = span(7, 0xab, 0xcd, 1, 3);
    one.start_time_unix_nano += 250_999;
    one.kind = 3;
    let list = ArrayValue { values: vec![AnyValue::default()] };
    one.attributes = vec![
        text("ensemble.node", "2"),
        attribute("id", Value::IntValue((1 << 53) - 1)),
        attribute("large", Value::IntValue(-(1 << 53))),
        attribute("ratio", Value::DoubleValue(0.5)),
        attribute("bytes", Value::BytesValue(vec![0xff])),
        attribute("list", Value::ArrayValue(list)),
    ];
    let event = Event { time_unix_nano: at(2), name: "voted".to_owned(), ..Event::default() };
    one.events = vec![event; 1_000];
    let mut traces = Traces::default();
    traces.add(&from("raft-node", vec![failed(one, "")]).into()).expect("well formed");
    let mut shown = trace(&traces, 7);
    let events = shown["spans"][0]["events"].take();
    assert_eq!(events.as_array().map(Vec::len), Some(64), "a hostile trace stays small");
    assert_eq!(events[0], json!({ "at": 1_764_000_000_002.0, "name": "voted" }));
    let expected = json!({
        "trace_id": "00000000000000000000000000000007",
        "complete": false,
        "spans": [{
            "span_id": "00000000000000ab", "parent_id": "00000000000000cd", "name": "span 171",
            "kind": "client", "service": "raft-node", "node": "2",
            "start": 1_764_000_000_001.25, "duration_us": 1_749, "error": "failed",
            "attributes": {
                "ensemble.node": "2", "id": 9_007_199_254_740_991_u64,
                "large": "-9007199254740992", "ratio": 0.5, "bytes": "/w==", "list": [null],
            },
            "events": null,
        }],
    });
    assert_eq!(shown, expected);
    assert_eq!(trace(&traces, 8), Json::Null);
}

#[test]
fn traces_are_filtered() {
    let mut traces = Traces::default();
    let put = Span { attributes: vec![text("key", "Grüße")], ..span(1, 0xbeef, 0, 10, 40) };
    traces.add(&from("raft-node", vec![put]).into()).expect("well formed");
    let late = failed(span(2, 1, 0, 20, 21), "the Deadline passed");
    traces.add(&from("chord-node", vec![late]).into()).expect("well formed");
    let ids = |filter: Json| {
        let list = listed(&traces, filter);
        let id = |trace: &Json| trace["trace_id"].as_str().and_then(|id| id.parse::<u64>().ok());
        list.iter().filter_map(id).collect::<Vec<_>>()
    };
    for (filter, expected) in [
        (json!({}), &[2, 1][..]),
        (json!({ "limit": 1 }), &[2]),
        (json!({ "service": "raft-node", "node": "7" }), &[1]),
        (json!({ "service": "raft-node", "node": "8" }), &[]),
        (json!({ "min_ms": "1.5" }), &[1]),
        (json!({ "errors": 1 }), &[2]),
        (json!({ "text": "grüße" }), &[1]),
        (json!({ "text": "BEEF" }), &[1]),
        (json!({ "text": "deadline P" }), &[2]),
        (json!({ "text": "nowhere" }), &[]),
    ] {
        assert_eq!(ids(filter.clone()), expected, "{filter}");
    }
}

#[test]
fn exported_spans_equal_the_received_ones() {
    let one = Span { attributes: vec![text("key", "ü")], flags: 257, ..span(7, 1, 0, 0, 1) };
    let sent = from("raft-node", vec![one]);
    let mut traces = Traces::default();
    for _ in 0..2 {
        traces.add(&sent.clone().into()).expect("well formed");
    }
    let file = otlp_json(traces.find(|_| true)).collect::<String>();
    let read: TracesData = serde_json::from_str(&file).expect("OTLP JSON");
    assert_eq!(read.resource_spans, [sent.clone(), sent]);
}

#[test]
fn oldest_spans_are_dropped_when_the_memory_is_full() {
    let mut traces = Traces::default();
    let long = "x".repeat(10_000);
    for id in 1..=2_000 {
        let span = Span { name: long.clone(), ..span(id, 1, 0, 0, 1) };
        traces.add(&from("raft-node", vec![span]).into()).expect("well formed");
    }
    let Stats { received, kept, dropped, bytes, .. } = traces.stats();
    assert!((BYTES_LIMIT - 20_000..=BYTES_LIMIT).contains(&bytes), "{bytes}");
    assert_eq!((received, kept + dropped), (2_000, 2_000));
    assert_eq!(traces.find(|_| true).len() as u64, kept);
    assert_eq!(traces.find(|id| id <= u128::from(dropped)).len(), 0);
}

fn request(spans: Vec<Span>) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest { resource_spans: vec![from("raft-node", spans)] }
}

#[tokio::test]
async fn invalid_spans_are_rejected_with_an_explanation() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let traces = Arc::<Mutex<Traces>>::default();
    let server = Server::builder().add_service(Receiver::new(traces.clone()));
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    let mut client = TraceServiceClient::connect(url).await.expect("it serves");
    let good = span(7, 1, 0, 0, 1);
    let spans = vec![
        good.clone(),
        Span { trace_id: vec![1; 15], ..good.clone() },
        Span { trace_id: vec![0; 16], ..good.clone() },
        Span { span_id: vec![1; 9], ..good.clone() },
        Span { span_id: vec![0; 8], ..good.clone() },
        Span { name: "x".repeat(SPAN_LIMIT), ..good.clone() },
    ];
    let response = client.export(request(spans)).await.expect("a response").into_inner();
    let partial = response.partial_success.expect("some are rejected");
    assert_eq!(partial.rejected_spans, 5);
    assert!(partial.error_message.starts_with("5 of 6 spans were rejected"), "{partial:?}");
    let large = Span { name: "x".repeat(2 << 20), ..good.clone() };
    let error = client.export(request(vec![large])).await.expect_err("it is too large");
    assert_eq!(error.code(), Code::OutOfRange);
    let response = client.export(request(vec![good])).await.expect("a response").into_inner();
    assert_eq!(response.partial_success, None);
    let Stats { received, kept, invalid, .. } =
        traces.lock().expect("the lock is not poisoned").stats();
    assert_eq!((received, kept, invalid), (7, 2, 5));
    let garbage = Batch { processes: vec![vec![0xff; 100].into()] };
    assert!(traces.lock().expect("the lock is not poisoned").add(&garbage).is_err());
}
