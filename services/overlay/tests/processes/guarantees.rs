//! Tests the guarantees that clients rely on.

use std::time::Duration;

use overlay::client::{Client, Error, Operation, Team};
use proto::compat::overlay_node_client::OverlayNodeClient;
use proto::compat::{MetricsRequest, Request};
use proto::ensemble::faults::v1::HealRequest;
use proto::ensemble::faults::v1::fault_service_client::FaultServiceClient;
use testing::slow_link;

use crate::cluster::{LONG_FAILURE_TIMEOUT, Overlay, TIMEOUT};

#[tokio::test]
async fn legacy_client_gets_the_compat_response() {
    let cluster = Overlay::start(&[LONG_FAILURE_TIMEOUT]).await;
    let mut client = OverlayNodeClient::new(cluster.channel('A').await);
    let request = Request { payload: "hello".into(), hops: Vec::new() };
    let response = client.forward(request).await.unwrap().into_inner();
    let complete = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed";
    assert_eq!(response.result, complete);
    assert_eq!(response.hops, ["A", "B", "C", "E", "F", "D"]);
    let metrics = client.get_metrics(MetricsRequest {}).await.unwrap().into_inner();
    assert_eq!((metrics.process_id.as_str(), metrics.role.as_str()), ("A", "leader"));
    assert_eq!((metrics.max_capacity, metrics.queue_size), (100, 0));
    assert!(metrics.is_healthy && metrics.avg_processing_time_ms > 0.0);
    let status = FaultServiceClient::new(cluster.channel('A').await).heal(HealRequest {}).await;
    assert_eq!(status.unwrap_err().code(), tonic::Code::Unimplemented, "faults are off by default");
    // A request that has already passed the process gets an empty result.
    let request = Request { payload: "hello".into(), hops: vec!["A".into()] };
    assert_eq!(client.forward(request).await.unwrap().into_inner().result, "");
    let mut worker = OverlayNodeClient::new(cluster.channel('F').await);
    let request = Request { payload: "hello".into(), hops: Vec::new() };
    assert_eq!(worker.forward(request).await.unwrap().into_inner().result, "F-processed");
}

#[tokio::test]
async fn upload_counts_against_the_timeout() {
    let cluster = Overlay::start(&[LONG_FAILURE_TIMEOUT]).await;
    let address = slow_link::to(cluster.nodes.address('A'), 100_000).await;
    let client = Client::connect(&cluster.connector(), &address, TIMEOUT).await.unwrap();
    let operation = Operation::Process;
    let team = Team::Unspecified;
    let timeout = Duration::from_millis(500);
    let result = client.forward_with_margin(vec![0; 250_000], operation, team, timeout, TIMEOUT);
    assert!(matches!(result.await, Err(Error::Expired)));
}

/// The compat response has no field for detours, so the compat service takes none.
#[tokio::test]
async fn legacy_client_gets_no_detour_around_a_failed_leader() {
    let mut cluster = Overlay::start(&[]).await;
    cluster.nodes.kill('E');
    cluster.until(|response| !response.detours.is_empty()).await;
    let mut client = OverlayNodeClient::new(cluster.channel('A').await);
    let request = Request { payload: "hello".into(), hops: Vec::new() };
    let response = client.forward(request).await.unwrap().into_inner();
    assert_eq!(response.result, "A|B|C-processed;B-processed");
}
