//! Tests what a node's data directory adds to a restart. The model covers the protocol's part.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use testing::cluster::copy_directory;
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
async fn moved_node_continues_and_its_old_process_stops_when_it_wakes_up() {
    for mut ring in [TestRing::with_registry(8, &[]).await, TestRing::without_registry(3)] {
        ring.grow(4).await;
        let keys = ring.fill().await;
        let old = ring.nodes.take(4);
        old.signal(Signal::STOP);
        copy_directory(&ring.directory(4), &ring.directory(5));
        ring.nodes.run(5);
        ring.wait_until_stable().await;
        old.signal(Signal::CONT);
        until_logged(&old, &format!("its twin at {}", ring.nodes.address(5))).await;
        // No endpoint names the old process.
        let check = ring.shell().run("check").await;
        assert!(check.text.contains("has stopped voting and serving"), "{}", check.text);
        drop(old);
        ring.wait_until_stable().await;
        ring.assert_all_found(&keys).await;

        // Nobody could warn it again.
        ring.nodes.kill_all();
        ring.nodes.run(4);
        until_logged(&ring.nodes[4], "has stopped voting and serving").await;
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

/// Follows "Back up and restore" in the manual.
#[tokio::test]
async fn backup_of_a_stopped_ring_is_restored_at_other_addresses() {
    let copy = |from: &Path, to: &Path| {
        assert!(
            Command::new("cp").arg("-Rp").arg(from.join(".")).arg(to).status().unwrap().success()
        );
    };
    let mut ring = TestRing::stable(8, 5).await;
    let keys = ring.fill().await;
    ring.shell().succeed("put removed old").await;
    ring.shell().succeed("delete removed").await;
    // Each node hands its keys to those that still run, so the directories are of different ages.
    for number in 1..=5 {
        ring.nodes[number].signal(Signal::TERM);
        ring.wait_for_exit(number).await;
    }
    ring.kill_registry();
    let mut restored = TestRing::new(8);
    copy(ring.nodes.directory(), restored.nodes.directory());
    copy(ring.registry_directory(), restored.registry_directory());

    ring.run_registry(&[]).await;
    ring.nodes.run_all(1..=5);
    ring.wait_until_stable().await;
    ring.shell().succeed("put key-0 later").await;
    ring.shell().succeed("put removed later").await;
    drop(ring);

    restored.run_registry(&[]).await;
    restored.nodes.run_all(1..=5);
    restored.wait_until_stable().await;
    restored.assert_all_found(&keys).await;
    assert_eq!(restored.client(1).find(b"removed", None).await.unwrap().outcome, None);
    restored.shell().succeed("put key-0 new").await;
}

#[tokio::test]
async fn directory_stays_within_eight_times_a_small_quota() {
    let mut ring = TestRing::with_registry(8, &[]).await;
    ring.nodes.configure(&[("CHORD_STORE_MIB", "2")]);
    ring.grow(1).await;
    let keys = ring.fill().await;
    let client = ring.client(1);
    for _ in 0..60 {
        client.save(b"key", &vec![0; 500_000], true, None).await.unwrap();
        // The node may remove a file at any time.
        let files = fs::read_dir(ring.directory(1)).unwrap().flatten();
        let bytes: u64 = files.flat_map(|file| file.metadata()).map(|file| file.len()).sum();
        assert!(bytes <= 16 << 20, "{bytes}");
    }
    // The checkpoints must not have deleted too much.
    ring.grow(1).await;
    ring.assert_all_found(&keys).await;
}
