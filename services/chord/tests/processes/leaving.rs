//! Tests how processes join and leave, with and without a registry.

use std::time::Duration;

use anyhow::anyhow;
use chord::client::Error;
use proto::ensemble::chord::v1 as pb;
use rustix::process::Signal;
use testing::commands::Shell;
use testing::health::{self, Status};
use testing::process::free_address;
use testing::wait::{until_logged, until_ok};

use crate::ring::{TIMEOUT, TestRing};

/// The warning of a node that stops before the others have taken over its keys.
const MISSING_KEYS_WARNING: &str = "have not taken over all keys";

#[tokio::test]
async fn leaving_node_hands_over_its_keys_and_exits() {
    let mut ring = TestRing::stable(8, 3).await;
    let keys = ring.fill().await;
    let assert_has_left = async |ring: &mut TestRing, number: usize, others: usize| {
        let (is_success, log) = ring.wait_for_exit(number).await;
        assert!(is_success && !log.contains(MISSING_KEYS_WARNING), "{log}");
        ring.until_registered(|ids| ids.len() == others).await;
        ring.assert_all_found(&keys).await;
    };
    ring.nodes[1].signal(Signal::TERM);
    assert_has_left(&mut ring, 1, 2).await;
    // Unlike a signal, `quit` may leave a single node.
    let id = ring.state(2).await.node.id;
    let quit = ring.shell().succeed(&format!("quit {id}")).await.text;
    assert!(quit.contains(" has its keys"), "{quit}");
    assert_has_left(&mut ring, 2, 1).await;
    let quit = ring.shell().succeed(&format!("quit {}", ring.nodes.address(3))).await.text;
    assert!(
        quit.ends_with(" has left; it was the last node, so no other has its keys\n"),
        "{quit}"
    );
    assert_has_left(&mut ring, 3, 0).await;
}

#[tokio::test]
async fn ring_works_without_its_registry() {
    let mut ring = TestRing::with_registry(8, &[]).await;
    ring.kill_registry();
    // A new node waits for the registry, and can be stopped meanwhile.
    for number in [1, 4] {
        ring.nodes.run(number);
        until_logged(&ring.nodes[number], "cannot register yet; retrying").await;
    }
    ring.nodes[4].signal(Signal::TERM);
    assert!(ring.wait_for_exit(4).await.0);
    ring.run_registry(&[]).await;
    ring.nodes.run_all(2..=4);
    ring.wait_until_stable().await;
    let keys = ring.fill().await;
    let before = ring.state(3).await.node;
    let client = ring.client(2);
    client.find(b"key-0", None).await.unwrap();
    ring.kill_registry();
    // A node that misses the outage has no reason to report its end.
    for node in [&ring.nodes[1], &ring.nodes[3]] {
        until_logged(node, "the registry is not responding; continuing without it").await;
    }
    assert!(!ring.state(1).await.registered);
    ring.nodes.kill(2);
    ring.assert_all_found(&keys).await;
    ring.run_registry(&[]).await;
    for number in [1, 3] {
        until_logged(&ring.nodes[number], "the registry is responding again").await;
    }
    assert!(ring.registered().await.unwrap().contains(&before.id.0), "it keeps its id");
    ring.nodes.run(2);
    ring.wait_until_stable().await;
    ring.assert_all_found(&keys).await;
    client.find(b"key-0", None).await.expect("it reconnects to the new process");
}

#[tokio::test]
async fn survivor_waits_until_the_other_node_is_forgotten() {
    let mut ring = TestRing::stable(5, 2).await;
    let keys = ring.fill().await;
    ring.nodes.kill(2);
    let client = ring.client_with_deadline(1, Duration::from_secs(1));
    until_ok(async || match client.save(b"new", b"value", false, None).await {
        Err(Error::Unavailable(reason)) if reason.contains("OPERATIONS.md#failures") => Ok(()),
        Ok(reply) if reply.outcome => panic!("a save with one copy is acknowledged"),
        other => Err(anyhow!("{other:?}")),
    })
    .await;
    let awaited = format!("the ring is waiting for {} (id 26)\n", ring.nodes.address(2));
    until_ok(async || match ring.shell().succeed("forget").await.text {
        text if text == awaited => Ok(()),
        text => Err(anyhow!(text)),
    })
    .await;
    let error = ring.shell().fail("forget 7", 1).await;
    assert!(error.contains("not waiting for 7"), "{error}");
    // An earlier, interrupted run may have forgotten node 7.
    let forget = format!("forget 7 {}", ring.nodes.address(2));
    assert_eq!(ring.shell().succeed(&forget).await.json[0]["forgotten"].to_string(), "[26]");
    ring.assert_all_found(&keys).await;
    assert!(ring.shell().fail(&forget, 1).await.contains("nothing to forget"));
    assert!(ring.client(1).save(b"newer", b"value", false, None).await.unwrap().outcome);
}

#[tokio::test]
async fn check_lists_the_ids_whose_majority_was_forgotten() {
    let mut ring = TestRing::stable(5, 3).await;
    ring.nodes.kill(2);
    ring.nodes.kill(3);
    let forget = format!("forget {} {}", ring.nodes.address(2), ring.nodes.address(3));
    // This fails until the survivor's lease has expired.
    until_ok(async || match ring.shell().run(&forget).await.failure {
        None => Ok(()),
        Some(failure) => Err(anyhow!("{failure:?}")),
    })
    .await;
    let output = ring.shell().run("check --within 60").await;
    let lines = output.json;
    assert_eq!(output.failure.map(|failure| failure.code), Some(3), "{lines:?}");
    assert!(lines[0]["lost_writes"]["to"].is_number(), "{lines:?}");
}

#[tokio::test]
async fn node_that_lost_its_id_hands_over_its_keys_and_exits() {
    // A node gives its id back only during its first lease, so the setup must fit into it.
    let mut ring = TestRing::new(8);
    ring.run_registry(&[("CHORD_LEASE_MS", "45000")]).await;
    ring.grow(3).await;
    let keys = ring.fill().await;
    let id = ring.state(1).await.node.id.0;
    let mut registry = ring.registry_client().await;
    // The registry gives its id to another node.
    let impostor = pb::RegisterRequest {
        address: free_address(),
        id: Some(id),
        incarnation: 9,
        ..<_>::default()
    };
    while registry.register(impostor.clone()).await.is_err() {
        // Repeat until the registration falls between two renewals of the node.
        let _ = registry.deregister(pb::DeregisterRequest { id }).await;
    }
    let (is_success, log) = ring.wait_for_exit(1).await;
    assert!(!is_success && log.contains("another node now has this id"), "{log}");
    assert!(log.contains("leaving the ring") && !log.contains(MISSING_KEYS_WARNING), "{log}");
    ring.assert_all_found(&keys).await;
}

#[tokio::test]
async fn wiped_seed_joins_the_ring_that_it_discovers() {
    let mut ring = TestRing::without_registry(3);
    let [seed, other] = [1, 3].map(|number| ring.nodes.address(number));
    ring.nodes.configure(&[("CHORD_JOIN", seed), ("CHORD_DISCOVER", other)]);
    ring.grow(3).await;
    let keys = ring.fill().await;
    ring.nodes[1].signal(Signal::TERM);
    ring.wait_for_exit(1).await;
    std::fs::remove_dir_all(ring.directory(1)).unwrap();
    ring.nodes.run(1);
    ring.wait_until_stable().await;
    ring.assert_all_found(&keys).await;
}

#[tokio::test]
async fn joining_node_is_alive_but_not_ready() {
    let mut ring = TestRing::without_registry(2);
    // Node 2 can join only through node 1, which is not running.
    ring.nodes.configure(&[("CHORD_JOIN", ring.nodes.address(1))]);
    ring.nodes.run(2);
    let address = ring.nodes.address(2).parse().unwrap();
    let check = async |service: &str| health::check(address, None, service, TIMEOUT).await;
    until_ok(async || check("").await).await;
    let is_ready = async || check("ensemble.chord.v1.NodeService").await.unwrap();
    assert_eq!(is_ready().await, Status::NotServing);
    let found = ring.client_with_deadline(2, Duration::from_millis(300)).find(b"k", None).await;
    assert!(matches!(found, Err(Error::Unavailable(_))), "{found:?}");
    let checked = ring.shell().run("check").await;
    assert_eq!(checked.failure.unwrap().code, 4);

    ring.nodes.run(1);
    ring.wait_until_stable().await;
    assert_eq!(is_ready().await, Status::Serving);
    // A node with a long id and no known service is shown as the number of its row.
    let addresses = ring.nodes.addresses([2]);
    let shown = Shell::new(chord_tools::SYSTEM.commands, &addresses).succeed("ring").await.text;
    assert!(shown.contains("  member  #") && shown.contains("  member  node-1 "), "{shown}");
}
