//! The client finds the leader, and follows leader changes.

use std::time::{Duration, Instant};

use raft::client::Error;
use testing::wait::until_ok;

use super::fake::{Fake, Fault};
use super::{ATTEMPT, client, client_of, get, put};

#[tokio::test]
async fn new_leader_is_found_with_one_redirect() {
    let fake = Fake::start(5).await;
    let client = client(&fake);
    client.send(put("1")).await.unwrap();
    for leader in [4, 2, 5] {
        fake.elect(Some(leader));
        let before = fake.calls("put").len();
        for _ in 0..3 {
            client.send(put("2")).await.unwrap();
        }
        let calls: Vec<_> = fake.calls("put").split_off(before);
        assert_eq!(calls.len(), 4, "the old leader, which names the new one, is called once");
        assert!(calls[1..].iter().all(|call| call.node == leader), "{calls:?}");
    }
}

#[tokio::test]
async fn leader_outside_the_configured_nodes_is_found() {
    let fake = Fake::start(3).await;
    let client = client_of(&[fake.address(1)]);
    fake.elect(Some(3));
    client.send(put("1")).await.unwrap();
    client.send(put("2")).await.unwrap();
    let nodes: Vec<_> = fake.calls("put").iter().map(|call| call.node).collect();
    assert_eq!(nodes, [1, 3, 3]);
}

#[tokio::test]
async fn unreachable_leader_is_called_through_another_node() {
    let fake = Fake::start(3).await;
    let client = client_of(&[fake.address(2), fake.address(3)]);
    // This happens behind a gateway, where the nodes' own addresses are not reachable.
    fake.state().addresses.insert(1, "127.0.0.1:1".into());
    for value in ["1", "2", "3"] {
        client.send(put(value)).await.unwrap();
    }
    assert_eq!(fake.state().revisions().len(), 3);
    assert!(fake.calls("put").iter().all(|call| call.node != 1));
}

#[tokio::test]
async fn reads_use_every_node_but_an_unresponsive_one() {
    let fake = Fake::start(3).await;
    let client = client(&fake);
    for _ in 0..9 {
        client.send_to_any(get()).await.unwrap();
    }
    for node in 1..=3 {
        assert_eq!(fake.calls("get").iter().filter(|call| call.node == node).count(), 3);
    }
    // The node is avoided for at least half a second. A busy machine may need several tries to
    // finish the reads within that time.
    let (unresponsive, attempts) = until_ok(async || {
        let fake = Fake::start(3).await;
        let client = super::client(&fake);
        fake.fail("get", Fault::Hang);
        let started = Instant::now();
        client.send_to_any(get()).await.unwrap();
        let earlier = fake.calls("get");
        for _ in 0..3 {
            client.send_to_any(get()).await.unwrap();
        }
        let elapsed = started.elapsed();
        let attempts = fake.calls("get").split_off(earlier.len());
        (elapsed < ATTEMPT + Duration::from_millis(400))
            .then_some((earlier[0].node, attempts))
            .ok_or(elapsed)
    })
    .await;
    assert!(attempts.iter().all(|call| call.node != unresponsive), "{unresponsive}: {attempts:?}");
}

#[tokio::test]
async fn circular_redirects_are_retried_with_backoff() {
    let fake = Fake::start(2).await;
    let short = client(&fake).with_deadline(Duration::from_millis(300));
    // Every node names a third one as leader, which has the address of the first.
    fake.state().addresses.insert(9, fake.address(1));
    fake.elect(Some(9));
    let error = short.send(get()).await.expect_err("there is no leader");
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    let attempts = fake.calls("get").len();
    assert!(attempts < 40, "{attempts}");
}

#[tokio::test]
async fn slow_nodes_get_more_time_with_each_attempt() {
    let fake = Fake::start(3).await;
    // The second attempt has twice the time.
    for _ in 0..100 {
        fake.fail("get", Fault::Slow(ATTEMPT * 3 / 2));
    }
    client(&fake).send(get()).await.unwrap();
}
