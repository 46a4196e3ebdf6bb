//! A watch returns each change once and in order, even when nodes fail.

use std::time::Duration;

use proto::etcdserverpb::{PutRequest, WatchCreateRequest};
use raft::client::{Error, Watch};
use tokio::time::{timeout, timeout_at};
use tonic::Status;

use super::fake::{Fake, Fault, TEST_TIMEOUT};
use super::{client, put};

/// The request for the key of `put`, from this revision on.
fn from(start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: "k".into(), start_revision, ..<_>::default() }
}

async fn next(watch: &mut Watch) -> i64 {
    let next = timeout(TEST_TIMEOUT, watch.next()).await;
    next.expect("a change in time").expect("a change").kv.expect("a key").mod_revision
}

#[tokio::test]
async fn killed_nodes_cause_no_lost_or_repeated_events() {
    let mut fake = Fake::start(4).await;
    // The leader serves no watch, so that it can always write.
    let writer = client(&fake);
    let others = [2, 3, 4].map(|id| fake.address(id));
    let mut watch = super::client_of(&others).watch(from(0)).await.unwrap();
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
    assert_eq!(received, fake.state().revisions());
    assert!(fake.calls("watch").len() > 6, "it was served by others: {:?}", fake.calls("watch"));
}

#[tokio::test]
async fn watch_continues_after_an_outage() {
    let mut fake = Fake::start(1).await;
    let client = client(&fake);
    client.send(put("1")).await.unwrap();
    let mut watch = client.with_deadline(Duration::from_secs(2)).watch(from(0)).await.unwrap();
    fake.kill(1).await;
    let error = watch.next().await.expect_err("no node serves the watch");
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    fake.restart(1).await;
    client.send(put("2")).await.unwrap();
    let until = tokio::time::Instant::now() + TEST_TIMEOUT;
    loop {
        match timeout_at(until, watch.next()).await.expect("in time") {
            Ok(event) => break assert_eq!(event.kv.unwrap().mod_revision, 3),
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
    let mut watch = client.watch(from(0)).await.unwrap();
    client.send(put("1")).await.unwrap();
    assert_eq!(next(&mut watch).await, 2);
    assert_eq!(fake.calls("watch").len(), 4);
}

#[tokio::test]
async fn cancelled_call_loses_no_event() {
    let fake = Fake::start(3).await;
    let client = client(&fake);
    let mut watch = client.watch(from(0)).await.unwrap();
    let mut received = Vec::new();
    for _ in 0..50 {
        client.send(put("x")).await.unwrap();
        // A `select!` in a loop drops the future like this timeout.
        if let Ok(event) = timeout(Duration::from_micros(200), watch.next()).await {
            received.push(event.unwrap().kv.unwrap().mod_revision);
        }
    }
    while received.len() < 50 {
        received.push(next(&mut watch).await);
    }
    assert_eq!(received, (2..=51).collect::<Vec<_>>());
}

#[tokio::test]
async fn paused_node_is_left_even_if_each_call_is_cancelled() {
    let fake = Fake::start(2).await;
    let client = client(&fake);
    let mut watch = client.watch(from(0)).await.unwrap();
    let paused = fake.calls("watch").last().expect("it is served").node;
    fake.state().paused.insert(paused);
    client.send(put("1")).await.unwrap();
    let event = timeout(TEST_TIMEOUT, async {
        loop {
            if let Ok(event) = timeout(Duration::from_millis(700), watch.next()).await {
                return event.unwrap();
            }
        }
    });
    assert_eq!(event.await.expect("in time").kv.unwrap().mod_revision, 2);
}

#[tokio::test]
async fn idle_watch_resumes_behind_a_compaction() {
    let mut fake = Fake::start(1).await;
    let client = client(&fake);
    let mut watch = client.watch(from(0)).await.unwrap();
    for _ in 0..3 {
        client.send(PutRequest { key: "other".into(), ..put("x") }).await.unwrap();
    }
    let progress = timeout(TEST_TIMEOUT, watch.next_response()).await.expect("in time").unwrap();
    assert_eq!((progress.header.unwrap().revision, progress.events.len()), (4, 0));
    fake.state().compacted = 4;
    fake.kill(1).await;
    fake.restart(1).await;
    client.session().send(put("1")).await.unwrap();
    assert_eq!(next(&mut watch).await, 5);

    let mut late = client.watch(from(3)).await.unwrap();
    assert_eq!(late.next().await, Err(Error::Compacted { earliest: 4 }));
}

#[tokio::test]
async fn watch_that_fails_while_it_catches_up_skips_nothing() {
    let mut fake = Fake::start(1).await;
    let client = client(&fake);
    for _ in 0..3 {
        client.send(put("x")).await.unwrap();
    }
    // The node confirms the watch at revision 4, and dies before its first event.
    fake.state().paused.insert(1);
    let mut watch = client.watch(from(2)).await.unwrap();
    fake.kill(1).await;
    fake.state().paused.clear();
    fake.restart(1).await;
    client.session().send(put("x")).await.unwrap();
    for revision in 2..=5 {
        assert_eq!(next(&mut watch).await, revision);
    }
}

#[tokio::test]
async fn large_event_crosses_a_slow_link() {
    let fake = Fake::start(2).await;
    let node = testing::slow_link::to(&fake.address(2), 125_000).await;
    let mut watch = super::client_of(&[node]).watch(from(0)).await.unwrap();
    // The event takes longer than a watch waits for a silent node.
    client(&fake).send(put(&"x".repeat(1_000_000))).await.unwrap();
    assert_eq!([next(&mut watch).await], fake.state().revisions()[..]);
}
