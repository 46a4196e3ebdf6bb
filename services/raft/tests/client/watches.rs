//! A watch returns each change once and in order, even when nodes fail.

use std::time::Duration;

use raft::client::{Error, Watch};
use tokio::time::{timeout, timeout_at};
use tonic::Status;

use crate::fake::{Fake, Fault, TEST_TIMEOUT};
use crate::{client, put};

async fn next(watch: &mut Watch) -> u64 {
    let next = timeout(TEST_TIMEOUT, watch.next()).await;
    next.expect("a change in time").expect("a change").version
}

#[tokio::test]
async fn killed_nodes_cause_no_lost_or_repeated_events() {
    let mut fake = Fake::start(4).await;
    // The leader serves no watch, so that it can always write.
    let writer = client(&fake);
    let others = [2, 3, 4].map(|id| fake.address(id));
    let mut watch = crate::client_of(&others).watch("", None).await.unwrap();
    let mut received = Vec::new();
    for round in 0..12_u64 {
        let server = fake.calls("watch").last().expect("it is served").node;
        for _ in 0..5 {
            writer.send(put("x")).await.unwrap();
        }
        // Some events arrive before the node is killed, and the others are in flight.
        for _ in 0..round % 4 {
            received.push(next(&mut watch).await);
        }
        fake.kill(server).await;
        while received.len() < 5 * (round as usize + 1) {
            received.push(next(&mut watch).await);
        }
        fake.restart(server).await;
    }
    assert_eq!(received, fake.state().versions());
    assert!(fake.calls("watch").len() > 6, "it was served by others: {:?}", fake.calls("watch"));
}

#[tokio::test]
async fn watch_continues_after_an_outage() {
    let mut fake = Fake::start(1).await;
    let client = client(&fake);
    client.send(put("1")).await.unwrap();
    let mut watch = client.with_deadline(Duration::from_secs(2)).watch("", None).await.unwrap();
    fake.kill(1).await;
    let error = watch.next().await.expect_err("no node serves the watch");
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    fake.restart(1).await;
    client.send(put("2")).await.unwrap();
    let until = tokio::time::Instant::now() + TEST_TIMEOUT;
    loop {
        match timeout_at(until, watch.next()).await.expect("in time") {
            Ok(event) => break assert_eq!(event.version, 2),
            Err(error) => assert!(matches!(error, Error::Unavailable(_)), "{error:?}"),
        }
    }
}

#[tokio::test]
async fn node_that_rejects_the_watch_is_skipped() {
    let fake = Fake::start(3).await;
    let client = client(&fake);
    fake.fail("watch", Fault::Hang);
    fake.fail("watch", Fault::Before(Status::unavailable("it begins to stop")));
    fake.fail("watch", Fault::Before(Status::resource_exhausted("try another node")));
    let mut watch = client.watch("", None).await.unwrap();
    client.send(put("1")).await.unwrap();
    assert_eq!(next(&mut watch).await, 1);
    assert_eq!(fake.calls("watch").len(), 4);
}

#[tokio::test]
async fn cancelled_call_loses_no_event() {
    let fake = Fake::start(3).await;
    let client = client(&fake);
    let mut watch = client.watch("", None).await.unwrap();
    let mut received = Vec::new();
    for _ in 0..50 {
        client.send(put("x")).await.unwrap();
        // A `select!` in a loop drops the future like this timeout.
        if let Ok(event) = timeout(Duration::from_micros(200), watch.next()).await {
            received.push(event.unwrap().version);
        }
    }
    while received.len() < 50 {
        received.push(next(&mut watch).await);
    }
    assert_eq!(received, (1..=50).collect::<Vec<_>>());
}
