//! The traces of requests, and the behaviour without a collector.

use std::collections::BTreeMap;
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::telemetry::{Span, decode_trace};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_client::OverlayServiceClient;
use rustix::process::Signal;

use crate::cluster::{LONG_FAILURE_TIMEOUT, Overlay, TIMEOUT, process, start};
use testing::collector::{Collector, children_named};
use testing::process::{Process, free_address};
use testing::wait::until;

const TRACES: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
const FORWARD: &str = "ensemble.overlay.v1.OverlayService/Forward";

/// The span of a client, with its trace id and span id.
fn caller(number: u8) -> (Span, String, String) {
    let bytes = [&[number; 16][..], &[number; 8], &[1]].concat();
    let span = Span::from_trace(decode_trace(&bytes).expect("a trace"));
    (span, format!("{number:02x}").repeat(16), format!("{number:02x}").repeat(8))
}

#[tokio::test]
async fn request_creates_one_trace_of_all_processes() {
    let collector = Collector::start();
    let variables = [(TRACES, &*collector.url()), LONG_FAILURE_TIMEOUT];
    let cluster = Overlay::start(&variables).await;
    let client = cluster.client('A').await;
    let (span, trace, root) = caller(7);
    let response = span.scope(process(&client, b"hello", TIMEOUT)).await.unwrap();
    assert!(response.complete, "{response:?}");
    let (_, spans) = collector.until(&trace, |spans| (spans.len() >= 6).then_some(())).await;
    let [root_span] = children_named(&spans, &root, FORWARD)[..] else { panic!("{spans:#?}") };
    assert_eq!((root_span.node(), &*root_span.service), ("A", "overlay-leader"));
    assert_eq!((root_span.kind, &root_span.error), (SpanKind::Server, &None));
    assert_eq!(root_span.attributes["rpc.response.status_code"], "OK");
    // The span of each process is a child of the span of its parent process.
    let by_id: BTreeMap<_, _> = spans.iter().map(|span| (&*span.id, span.node())).collect();
    let mut edges: Vec<_> = (spans.iter().filter(|span| span.name == "overlay request"))
        .map(|span| (by_id[&*span.parent], span.node()))
        .collect();
    let mut visits: Vec<_> = (response.visits.iter().skip(1))
        .map(|visit| (visit.parent.as_str(), visit.process.as_str()))
        .collect();
    edges.sort_unstable();
    visits.sort_unstable();
    assert_eq!(edges, visits);
}

#[tokio::test]
async fn failed_call_records_its_error_and_health_checks_create_no_spans() {
    let collector = Collector::start();
    let cluster = Overlay::start(&[(TRACES, &collector.url())]).await;
    let mut client = OverlayServiceClient::new(cluster.channel('A').await);
    let (span, trace, root) = caller(8);
    let invalid = pb::ForwardRequest { operation: 99, ..<_>::default() };
    let status = span.scope(client.forward(invalid)).await.expect_err("no such operation");
    let enough = |spans: &[_]| (!spans.is_empty()).then_some(());
    let (_, spans) = collector.until(&trace, enough).await;
    let [failed] = children_named(&spans, &root, FORWARD)[..] else { panic!("{spans:#?}") };
    assert_eq!(failed.error.as_deref(), Some(status.message()));
    assert_eq!(failed.attributes["rpc.response.status_code"], "INVALID_ARGUMENT");
    // A request without a trace starts one. The cluster sent such requests at the start.
    let spans = collector.spans();
    assert!(spans.iter().any(|span| span.parent.is_empty() && span.name == FORWARD));
    let untraced = ["grpc.health", "Observe", "/Link"];
    assert!(!spans.iter().any(|span| untraced.iter().any(|name| span.name.contains(name))));
}

#[tokio::test]
async fn missing_collector_is_logged_once() {
    let address = free_address();
    let collector = free_address();
    let variables = [
        ("OVERLAY_ADDRESSES", format!("C={address}")),
        (TRACES, format!("http://{collector}")),
        ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", format!("http://{collector}")),
        ("OTEL_METRIC_EXPORT_INTERVAL", "100".to_owned()),
        ("OTEL_BSP_SCHEDULE_DELAY", "50".to_owned()),
    ];
    let mut worker = start('C', &variables);
    let connector = Connector::new(None);
    let second = Duration::from_secs(1);
    let channel = until(&worker, async || connector.connect(&address, second).await.ok()).await;
    let send = async || {
        let mut client = OverlayServiceClient::new(channel.clone());
        client.get_metrics(pb::GetMetricsRequest {}).await.unwrap();
    };
    let count_in_log = |process: &Process, text: &str| process.log().matches(text).count();
    until(&worker, async || {
        send().await;
        (count_in_log(&worker, "cannot export") >= 2).then_some(())
    })
    .await;
    let late_collector = Collector::start_at(&collector);
    until(&worker, async || {
        send().await;
        let is_back = count_in_log(&worker, "exporting traces again") == 1;
        (is_back && !late_collector.spans().is_empty()).then_some(())
    })
    .await;
    let log = worker.log();
    assert_eq!(log.matches("cannot export traces").count(), 1, "{log}");
    assert_eq!(log.matches("cannot export metrics").count(), 1, "{log}");
    worker.signal(Signal::TERM);
    assert!(worker.wait_for_exit(TIMEOUT).await.success());
}
