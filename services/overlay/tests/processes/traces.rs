//! Tests that requests are traced, and that the processes work without a collector.

use std::collections::BTreeSet;
use std::time::Duration;

use chassis::client::channel::Connector;
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_client::OverlayServiceClient;
use rustix::process::Signal;

use crate::cluster::{LONG_FAILURE_TIMEOUT, Overlay, TIMEOUT, process, start};
use testing::collector::{Collector, caller, children_named, hops};
use testing::process::{Process, free_address};
use testing::wait::until;

const TRACES: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
const FORWARD: &str = "ensemble.overlay.v1.OverlayService/Forward";

#[tokio::test]
async fn each_request_is_one_trace_of_all_processes_even_if_it_is_queued() {
    let collector = Collector::start();
    let variables =
        [(TRACES, &*collector.url()), ("OVERLAY_ACTIVE_LIMIT", "1"), LONG_FAILURE_TIMEOUT];
    let cluster = Overlay::start(&variables).await;
    let client = cluster.client('A').await;
    let request = async |number| {
        let (span, trace, root) = caller(number);
        let response = span.scope(process(&client, b"hello", TIMEOUT)).await.unwrap();
        assert!(response.complete, "{response:?}");
        let visits = response.visits.into_iter().skip(1);
        let mut visits: Vec<_> = visits.map(|visit| (visit.parent, visit.process)).collect();
        visits.sort();
        let is_complete = |spans: &[_]| {
            let has_root = !children_named(spans, &root, FORWARD).is_empty();
            let has_hop = |hop: &(String, String)| {
                hops(spans, &format!("Forward to {}", hop.1)).contains(hop)
            };
            (has_root && visits.iter().all(has_hop)).then_some(())
        };
        let (_, spans) = collector.until(&trace, is_complete).await;
        let nodes_with = |name| {
            let spans = spans.iter().filter(|span| span.name == name);
            BTreeSet::from_iter(spans.map(|span| span.node()))
        };
        assert_eq!(nodes_with("queue"), ["A"].into());
        assert_eq!(nodes_with("work"), ["C", "D", "F"].into());
        assert_eq!(spans.len(), 5 + 2 * visits.len(), "{spans:#?}");
        assert!(spans.iter().all(|span| span.error.is_none()), "{spans:#?}");
    };
    tokio::join!(request(1), request(2), request(3), request(4));
}

#[tokio::test]
async fn invalid_call_records_its_status_and_health_checks_create_no_spans() {
    let collector = Collector::start();
    let cluster = Overlay::start(&[(TRACES, &collector.url())]).await;
    let mut client = OverlayServiceClient::new(cluster.channel('A').await);
    let (span, trace, root) = caller(8);
    let invalid = pb::ForwardRequest { operation: 99, ..<_>::default() };
    span.scope(client.forward(invalid)).await.expect_err("no such operation");
    let enough = |spans: &[_]| (!spans.is_empty()).then_some(());
    let (_, spans) = collector.until(&trace, enough).await;
    let [failed] = children_named(&spans, &root, FORWARD)[..] else { panic!("{spans:#?}") };
    assert_eq!(failed.error, None, "the server is not at fault");
    assert_eq!(failed.attributes["rpc.response.status_code"], "INVALID_ARGUMENT");
    // A request without a trace starts one. The cluster sent such requests at the start.
    let spans = collector.spans();
    assert!(spans.iter().any(|span| span.parent.is_empty() && span.name == FORWARD));
    let untraced = ["grpc.health", "Observe", "/Link"];
    assert!(!spans.iter().any(|span| untraced.iter().any(|name| span.name.contains(name))));
}

#[tokio::test]
async fn missing_collector_is_logged_once_and_gets_its_spans_later() {
    let address = free_address();
    let collector = free_address();
    let variables = [
        ("OVERLAY_ADDRESSES", format!("C={address}")),
        (TRACES, format!("http://{collector}")),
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
    let (span, trace, _) = caller(1);
    span.scope(send()).await;
    until(&worker, async || {
        send().await;
        (count_in_log(&worker, "cannot export") >= 1).then_some(())
    })
    .await;
    let late_collector = Collector::start_at(&collector);
    until(&worker, async || {
        send().await;
        let is_back = count_in_log(&worker, "exporting traces again") == 1;
        (is_back && late_collector.trace(&trace).len() == 1).then_some(())
    })
    .await;
    let log = worker.log();
    assert_eq!(log.matches("cannot export traces").count(), 1, "{log}");
    worker.signal(Signal::TERM);
    assert!(worker.wait_for_exit(TIMEOUT).await.success());
}
