//! Sends spans to the console.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use tokio::time::Instant;

use super::nodes::now_us;

/// The number of spans in one message, as in common exporters.
const BATCH: u64 = 500;
/// 10,000 spans per second.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(50);

/// Sends spans for `duration`, and returns their number. All must be accepted.
pub(super) async fn send(address: SocketAddr, duration: Duration) -> anyhow::Result<u64> {
    let client = TraceServiceClient::connect(format!("http://{address}")).await;
    let mut client = client.with_context(|| format!("sending spans to {address}"))?;
    let end = Instant::now() + duration;
    let mut spans = 0;
    let mut ticks = tokio::time::interval(MESSAGE_INTERVAL);
    while ticks.tick().await < end {
        let response = client.export(message(spans)).await?.into_inner();
        ensure!(response.partial_success.is_none(), "spans were rejected: {response:?}");
        spans += BATCH;
    }
    Ok(spans)
}

/// Spans with the attributes that Ensemble's processes send. Each belongs to a different trace.
fn message(first: u64) -> ExportTraceServiceRequest {
    let attribute = |(key, value): (&str, &str)| {
        let value = Some(AnyValue { value: Some(Value::StringValue(value.to_owned())) });
        KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
    };
    let end = now_us() * 1_000;
    let span = |number: u64| Span {
        trace_id: u128::from(number + 1).to_be_bytes().into(),
        span_id: (number + 1).to_be_bytes().into(),
        name: "ensemble.overlay.v1.OverlayService/Forward".to_owned(),
        kind: 2,
        start_time_unix_nano: end - 2_000_000,
        end_time_unix_nano: end,
        attributes: [
            ("rpc.system.name", "grpc"),
            ("rpc.method", "ensemble.overlay.v1.OverlayService/Forward"),
            ("rpc.response.status_code", "OK"),
            ("server.address", "127.0.0.1"),
            ("ensemble.node", "P1"),
        ]
        .map(attribute)
        .into(),
        ..Span::default()
    };
    let attributes = [("service.name", "overlay-leader"), ("service.version", "0.1.0")];
    let resource = Resource { attributes: attributes.map(attribute).into(), ..<_>::default() };
    let spans = (first..first + BATCH).map(span).collect();
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    let process = ResourceSpans { resource: Some(resource), scope_spans, ..<_>::default() };
    ExportTraceServiceRequest { resource_spans: vec![process] }
}
