//! Tests that each node has its own address and id. A process that uses another node's address or
//! id is rejected, unless it is that same node after a restart.

use anyhow::bail;
use chassis::client::channel::Connector;
use chassis::client::inject::{Direction, Injection};
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::peers::v1::Handshake;
use rustix::process::Signal;
use testing::http::{self, until_reported};
use testing::peers::rejection;
use testing::process::free_address;
use testing::wait::{until_logged, until_ok};
use tonic::Code;

use crate::ring::{LEASE_MS, TIMEOUT, TestRing};

#[tokio::test]
async fn partitioned_registry_assigns_an_id_only_after_it_has_healed() {
    let mut ring = TestRing::with_registry(5, &[("ENSEMBLE_FAULTS", "on")]).await;
    let address = ring.registry_address();
    let connector = Connector::new(None);
    let partition = Injection::Partition { peers: Vec::new(), direction: Direction::Both };
    partition.inject(&connector, address).await.unwrap();
    ring.nodes.run(1);
    until_logged(&ring.nodes[1], "cannot register yet").await;
    Injection::Heal.inject(&connector, address).await.unwrap();
    ring.assigned(1).await;
}

#[tokio::test]
async fn node_that_starts_early_waits_for_its_turn_and_gets_the_same_id() {
    let mut ring = TestRing::new(5);
    let order = ring.nodes.addresses(1..=3).join(",");
    ring.run_registry(&[("CHORD_ORDER", &order)]).await;
    ring.nodes.run_all([2, 3]);
    until_logged(&ring.nodes[2], "waiting for other nodes").await;
    // During a long wait, a temporary server has the node's port.
    until_logged(&ring.nodes[2], "serving health checks").await;
    ring.nodes.run(1);
    assert!(ring.assigned(1).await.contains("node_id=24,"));
    assert!(ring.assigned(2).await.contains("node_id=26,"));
    ring.wait_until_stable().await;
    for address in [ring.registry_address(), ring.nodes.address(2)] {
        let (_, metrics) = http::request(address, "GET", "/metrics", None).unwrap();
        assert!(!metrics.contains("error_type=\"UN"), "waiting is not an error: {metrics}");
    }
}

#[tokio::test]
async fn registry_and_node_report_each_others_crash_but_not_a_departure() {
    let mut ring = TestRing::with_registry(5, &[("ENSEMBLE_INSTANCE", "registry")]).await;
    let registry = ring.registry_address();
    ring.nodes.run_with(1, &[("ENSEMBLE_INSTANCE", "node")]);
    ring.assigned(1).await;
    until_reported(ring.nodes.address(1), "registry", Some("1")).await;
    ring.kill_registry();
    until_reported(ring.nodes.address(1), "registry", Some("0")).await;
    ring.run_registry(&[]).await;
    until_reported(registry, "node", Some("1")).await;
    ring.nodes.kill(1);
    until_reported(registry, "node", Some("0")).await;
    ring.registry_client().await.deregister(pb::DeregisterRequest { id: 24 }).await.unwrap();
    until_reported(registry, "node", None).await;
}

#[tokio::test]
async fn full_ring_rejects_another_node() {
    let mut ring = TestRing::stable(1, 2).await;
    ring.nodes.run(3);
    let (is_success, log) = ring.wait_for_exit(3).await;
    assert!(!is_success && log.contains("the ring is full: m = 1 allows at most 2"), "{log}");
    // A legacy client gets the errors in the response.
    let mut registry = ring.registry_client().await;
    let member = ring.nodes.address(1);
    for (address, reason) in [
        ("127.0.0.1:1", "start the registry with a larger m"),
        (member, "is already registered as node"),
    ] {
        let request = pb::RegisterRequest { address: address.into(), ..<_>::default() };
        let response = registry.register(request).await.unwrap().into_inner();
        assert!(response.id.is_none() && response.error.contains(reason), "{response:?}");
    }
}

#[tokio::test]
async fn restarted_registry_assigns_no_id_of_a_paused_node() {
    let mut ring = TestRing::stable(5, 2).await;
    let keys = ring.fill().await;
    ring.nodes.signal_all(Signal::STOP);
    ring.kill_registry();
    ring.run_registry(&[]).await;
    ring.nodes.run(3);
    ring.until_registered(|ids| ids.contains(&2)).await;
    ring.nodes.signal_all(Signal::CONT);
    ring.wait_until_stable().await;
    assert_eq!(ring.state(3).await.node.id.0, 2);
    ring.assert_all_found(&keys).await;

    // The ids of processes that have exited are free again.
    ring.nodes.kill_all();
    ring.kill_registry();
    ring.run_registry(&[]).await;
    ring.nodes.run(4);
    ring.until_registered(|ids| ids == [24]).await;
}

#[tokio::test]
async fn textbook_node_starts_a_new_ring_only_when_the_expired_nodes_have_exited() {
    let mut ring = TestRing::with_registry(5, &[("ENSEMBLE_TEXTBOOK", "on")]).await;
    ring.grow(1).await;
    ring.nodes.signal_all(Signal::STOP);
    ring.until_registered(<[u64]>::is_empty).await;
    ring.nodes.run(3);
    until_logged(&ring.nodes[3], "waits for a member of the ring").await;

    ring.nodes.kill_all();
    ring.nodes.run(4);
    ring.wait_until_stable().await;
}

#[tokio::test]
async fn only_one_process_has_an_address() {
    let ring = TestRing::stable(8, 2).await;
    let elsewhere = ring.directory(3);
    let log = ring
        .nodes
        .spawn(1, &[("CHORD_DIRECTORY", elsewhere.to_str().unwrap())])
        .expect_failure(TIMEOUT)
        .await;
    // A registration would have taken the id from the first process.
    assert!(log.contains("another process is using") && !log.contains("registered"), "{log}");
    // On another host, the address may be free.
    let address = ring.nodes.address(1).to_owned();
    let id = ring.state(1).await.node.id;
    let again = pb::RegisterRequest { address: address.clone(), incarnation: 7, ..<_>::default() };
    let response = ring.registry_client().await.register(again).await.unwrap().into_inner();
    assert_eq!((response.id, response.lease_ms), (Some(id.0), LEASE_MS));
    until_logged(&ring.nodes[1], &format!("another process at {address} is now node {id}")).await;
    // The node continues, and registers again when the lease of the other process has expired.
    until_logged(&ring.nodes[1], "the registry is responding again").await;
}

#[tokio::test]
async fn false_identity_is_rejected() {
    let mut without = TestRing::without_registry(2);
    without.grow(2).await;
    let with = TestRing::stable(8, 2).await;
    for (ring, cluster) in [(&with, "ensemble/8/registry"), (&without, "ensemble/64/sha1")] {
        let one = ring.state(1).await.node;
        let two = ring.state(2).await.node;
        let node = |node: u64, address: &str| Handshake {
            system: "chord".into(),
            version: 5,
            cluster: cluster.into(),
            node,
            name: node.to_string(),
            address: address.into(),
            epoch: 7,
            to: one.id.0,
            link: 1,
            ..Handshake::default()
        };
        // The address of another node with a new id, the id of another node with a new address, and
        // the id of the node itself.
        for impostor in [
            node(two.id.0 ^ 1, &two.address),
            node(two.id.0, &free_address()),
            node(one.id.0, &one.address),
        ] {
            let reason = rejection(&one.address, &impostor).await;
            assert!(["FALSE_ID", "OTHER_IDENTITY"].contains(&&*reason), "{impostor:?}: {reason}");
        }
        // Nodes of version 1 acknowledge writes without a quorum.
        let old = Handshake { version: 1, ..node(two.id.0, &two.address) };
        assert_eq!(rejection(&one.address, &old).await, "OTHER_VERSION");
    }
}

#[tokio::test]
async fn new_node_at_an_old_address_is_not_confused_with_the_old_one() {
    let mut ring = TestRing::stable(16, 3).await;
    let keys = ring.fill().await;
    let before = ring.state(2).await.node;
    ring.nodes.kill(2);
    std::fs::remove_dir_all(ring.directory(2)).unwrap();
    // The registry will assign another id to the same address.
    let mut registry = ring.registry_client().await;
    let request = pb::DeregisterRequest { id: before.id.0 };
    registry.deregister(request).await.unwrap();
    assert_eq!(registry.deregister(request).await.unwrap_err().code(), Code::NotFound);
    ring.nodes.run(2);
    ring.wait_until_stable().await;
    let after = ring.state(2).await.node;
    assert!(after.address == before.address && after.id != before.id, "{after:?}");
    ring.assert_all_found(&keys).await;
    until_ok(async || {
        for number in [1, 3] {
            let suspected = ring.state(number).await.suspected;
            if suspected.contains(&before) {
                bail!("{number} still looks for {before:?}");
            }
        }
        Ok(())
    })
    .await;
}
