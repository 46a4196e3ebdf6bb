//! Tests fault injection, and how faults appear to observers.

use std::time::{Duration, Instant};

use overlay::client::{Error, Response};
use proto::ensemble::faults::v1::fault_service_client::FaultServiceClient;
use proto::ensemble::faults::v1::{
    CrashRequest, DelayRequest, DropRequest, HealRequest, PartitionRequest, SuspendRequest,
};
use proto::ensemble::observe::v1::WatchRequest;
use proto::ensemble::observe::v1::observe_service_client::ObserveServiceClient;
use proto::ensemble::observe::v1::watch_response::Payload;

use crate::cluster::{LONG_FAILURE_TIMEOUT, Overlay, TIMEOUT, process, process_many};
use testing::wait::{until, until_logged};

const FAST_FAILURE_DETECTION: [(&str, &str); 3] = [
    ("ENSEMBLE_FAULTS", "on"),
    ("OVERLAY_HEARTBEAT_MS", "50"),
    ("OVERLAY_FAILURE_TIMEOUT_MS", "300"),
];

#[tokio::test]
async fn partition_is_reported_and_heals() {
    let cluster = Overlay::start(&FAST_FAILURE_DETECTION).await;
    let mut watcher = ObserveServiceClient::new(cluster.channel('A').await);
    let mut updates = watcher.watch(WatchRequest::default()).await.unwrap().into_inner();
    let first = updates.message().await.unwrap().unwrap();
    assert_eq!((first.role.as_str(), first.node.as_str()), ("overlay-leader", "A"));
    let Some(Payload::View(view)) = first.payload else { panic!("the view comes first") };
    assert!(view.contains("\"role\":\"leader\""), "{view}");

    let mut faults = FaultServiceClient::new(cluster.channel('E').await);
    let unknown = PartitionRequest { peers: vec!["Z".into()], direction: 0 };
    assert_eq!(faults.partition(unknown).await.unwrap_err().code(), tonic::Code::InvalidArgument);
    // Blocks one direction: E receives nothing from A.
    let partition = PartitionRequest { peers: vec!["A".into()], direction: 1 };
    faults.partition(partition).await.unwrap();
    cluster.until(|response| response.detours.iter().any(|detour| detour.through == "B")).await;
    let event = async {
        loop {
            match updates.message().await.unwrap().unwrap().payload {
                Some(Payload::Event(event)) if event == "lost the connection to E" => return,
                _ => (),
            }
        }
    };
    tokio::time::timeout(TIMEOUT, event).await.expect("an event");
    faults.heal(HealRequest {}).await.unwrap();
    cluster.wait_until_complete().await;
}

#[tokio::test]
async fn restarted_process_reports_no_connection_that_works_only_one_way() {
    let mut cluster = Overlay::start(&FAST_FAILURE_DETECTION).await;
    let mut faults = FaultServiceClient::new(cluster.channel('A').await);
    // A hears nothing from E, and its heartbeats say so, as they do after any longer outage.
    faults.partition(PartitionRequest { peers: vec!["E".into()], direction: 1 }).await.unwrap();
    cluster.until(|response| !response.detours.is_empty()).await;
    cluster.run('E');
    until_logged(&cluster.nodes['E'], "has no connection to A").await;
    let log = cluster.nodes['E'].log();
    assert!(!log.contains("connected to A") && !log.contains("lost the connection to A"), "{log}");
}

#[tokio::test]
async fn full_queue_rejects_requests_with_a_retry_delay() {
    let cluster = Overlay::start(&[
        ("ENSEMBLE_FAULTS", "on"),
        ("OVERLAY_ACTIVE_LIMIT", "5"),
        ("OVERLAY_QUEUE_LIMIT", "10"),
        LONG_FAILURE_TIMEOUT,
    ])
    .await;
    let mut faults = FaultServiceClient::new(cluster.channel('F').await);
    faults.suspend(SuspendRequest { period_ms: 60_000 }).await.unwrap();
    let client = cluster.client('A').await;
    let pending = process_many(&client, 40);
    until(&cluster.nodes['A'], async || {
        let metrics = client.metrics(TIMEOUT).await.unwrap();
        ((metrics.active, metrics.queued, metrics.rejected) == (5, 10, 25)).then_some(())
    })
    .await;
    faults.heal(HealRequest {}).await.unwrap();
    let mut completed = 0;
    let mut rejected = 0;
    for outcome in pending {
        match outcome.await.unwrap() {
            Ok(_) => completed += 1,
            Err(Error::Exhausted(after)) => {
                assert!(after >= Duration::from_millis(10));
                rejected += 1;
            }
            Err(other) => panic!("{other}"),
        }
    }
    assert_eq!((completed, rejected), (15, 25));
    cluster.wait_until_complete().await;
}

#[tokio::test]
async fn disconnected_client_frees_its_slot() {
    let cluster = Overlay::start(&[("ENSEMBLE_FAULTS", "on"), LONG_FAILURE_TIMEOUT]).await;
    let mut faults = FaultServiceClient::new(cluster.channel('F').await);
    faults.suspend(SuspendRequest { period_ms: 60_000 }).await.unwrap();
    let client = cluster.client('A').await;
    let pending = process_many(&client, 3);
    let active =
        async |wanted: u32| (client.metrics(TIMEOUT).await.unwrap().active == wanted).then_some(());
    until(&cluster.nodes['A'], async || active(3).await).await;
    pending.iter().for_each(|call| call.abort());
    until(&cluster.nodes['A'], async || active(0).await).await;
    assert_eq!(client.metrics(TIMEOUT).await.unwrap().cancelled, 3);
}

#[tokio::test]
async fn delay_drop_and_crash_take_effect() {
    let mut cluster = Overlay::start(&[("ENSEMBLE_FAULTS", "on")]).await;
    let mut faults = FaultServiceClient::new(cluster.channel('C').await);
    let client = cluster.client('A').await;
    faults.delay(DelayRequest { min_ms: 300, max_ms: 400 }).await.unwrap();
    let started = Instant::now();
    assert!(process(&client, b"x", TIMEOUT).await.unwrap().complete);
    assert!(started.elapsed() >= Duration::from_millis(300), "{:?}", started.elapsed());
    faults.heal(HealRequest {}).await.unwrap();

    faults.drop(DropRequest { probability: 1.0 }).await.unwrap();
    let lacks_c =
        |response: &Response| response.missing.iter().any(|missing| missing.process == "C");
    cluster.until(lacks_c).await;
    let status = faults.drop(DropRequest { probability: 2.0 }).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    faults.heal(HealRequest {}).await.unwrap();
    cluster.wait_until_complete().await;

    // The crash also breaks this connection.
    faults.crash(CrashRequest::default()).await.unwrap_err();
    assert_eq!(cluster.nodes['C'].wait_for_exit(TIMEOUT).await.code(), Some(137));
    cluster.run('C');
    cluster.wait_until_complete().await;
}
