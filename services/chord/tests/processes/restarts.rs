//! Tests what a node's data directory adds to a restart. The model covers the protocol's part.

use std::fs;

use rustix::process::Signal;
use testing::wait::until_logged;

use crate::ring::TestRing;

#[tokio::test]
async fn ring_keeps_its_keys_when_all_nodes_return_at_new_addresses() {
    for mut ring in [TestRing::with_registry(8, &[]).await, TestRing::without_registry(3)] {
        ring.grow(3).await;
        let keys = ring.fill().await;
        ring.nodes.kill_all();
        (1..=3).for_each(|number| ring.nodes.change_address(number));
        ring.grow(3).await;
        ring.assert_all_found(&keys).await;
    }
}

#[tokio::test]
async fn restarted_nodes_find_each_other_without_their_seed() {
    let mut ring = TestRing::without_registry(4);
    ring.nodes.configure(&[("CHORD_JOIN", ring.nodes.address(1))]);
    ring.grow(4).await;
    let keys = ring.fill().await;
    ring.nodes.kill_all();
    ring.nodes.run_all(2..=4);
    ring.assert_all_found(&keys).await;

    // The members keep calling their seed, so it creates no second ring after losing its disk.
    fs::remove_dir_all(ring.directory(1)).unwrap();
    ring.nodes.run_with(1, &[("CHORD_CREATE_AFTER_MS", "600000")]);
    ring.wait_until_stable().await;
    ring.assert_all_found(&keys).await;
}

#[tokio::test]
async fn first_node_creates_no_ring_after_losing_its_disk_together_with_the_registry() {
    let mut ring = TestRing::stable(8, 3).await;
    let keys = ring.fill().await;
    ring.nodes.kill_all();
    ring.wipe_registry();
    fs::remove_dir_all(ring.directory(1)).unwrap();
    let order = ring.nodes.addresses(1..=3).join(",");
    ring.run_registry(&[("CHORD_ORDER", &order), ("CHORD_LEASE_MS", "180000")]).await;
    ring.nodes.run(1);
    until_logged(&ring.nodes[1], "waiting for other nodes").await;
    ring.nodes.run_all(2..=3);
    ring.assert_all_found(&keys).await;
}

#[tokio::test]
async fn registry_keeps_out_new_rings_and_the_directories_of_others() {
    let mut ring = TestRing::stable(5, 1).await;
    let keys = ring.fill().await;
    ring.nodes[1].signal(Signal::TERM);
    ring.wait_for_exit(1).await;
    ring.kill_registry();
    ring.run_registry(&[]).await;
    ring.nodes.run(2);
    until_logged(&ring.nodes[2], "waits for a member of its ring").await;
    ring.nodes.run(1);
    ring.wait_until_stable().await;
    ring.assert_all_found(&keys).await;

    let mut other = TestRing::stable(5, 1).await;
    other.nodes.kill_all();
    fs::rename(other.directory(1), ring.directory(3)).unwrap();
    ring.nodes.run(3);
    let (is_success, log) = ring.wait_for_exit(3).await;
    assert!(!is_success && log.contains("belongs to another ring"), "{log}");
}
