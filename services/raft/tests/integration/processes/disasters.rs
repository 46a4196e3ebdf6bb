//! Lost disks, old copies of a disk and new addresses never produce a second history.

use std::cmp::Ordering;
use std::time::{Duration, Instant};

use proto::ensemble::raft::v1 as pb;
use proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, MemberListRequest};
use raft::client::{Client, members};
use testing::cluster::copy_directory;
use testing::commands::Shell;
use testing::wait::{until, until_logged, until_ok};

use super::cluster::{RaftCluster, get, get_stale, put};

/// Longer than blank nodes need to form a cluster and to elect a leader.
const OBSERVATION: Duration = Duration::from_secs(3);

/// Starts a cluster with one key, and adds voters until it has this size.
async fn grown(initial_size: u64, size: u64) -> RaftCluster {
    let mut cluster = RaftCluster::start(initial_size, &[]).await;
    for id in initial_size + 1..=size {
        cluster.grow(id).await;
    }
    cluster.client().session().send(put("precious", "1")).await.unwrap();
    cluster.wait_for_replication().await;
    cluster
}

/// Checks for a while that no node leads or is ready, because nothing signals that none ever will.
async fn assert_no_cluster_forms(cluster: &RaftCluster) {
    for id in cluster.nodes.ids() {
        cluster.status(id).await;
    }
    let started = Instant::now();
    while started.elapsed() < OBSERVATION {
        for id in cluster.nodes.ids() {
            let node = &cluster.nodes[id];
            let leads = cluster.try_status(id).await.is_some_and(|status| status.role == "leader");
            assert!(!leads && !cluster.is_ready(id).await, "node {id}:\n{}", node.log());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn assert_has_the_key(cluster: &RaftCluster, id: u64) {
    let found = cluster.client().send_to(cluster.nodes.address(id), get_stale("precious")).await;
    assert_eq!(found.unwrap().count, 1);
}

/// Wipes these nodes, and starts them again when the others have lost their leader.
async fn wipe_and_restart(cluster: &mut RaftCluster, ids: [u64; 3]) {
    ids.into_iter().for_each(|id| cluster.wipe(id));
    for id in cluster.nodes.ids() {
        let node = &cluster.nodes[id];
        let has_noticed =
            async || cluster.status(id).await.role != "leader" && !cluster.is_ready(id).await;
        until(node, async || has_noticed().await.then_some(())).await;
    }
    cluster.nodes.run_all(ids);
}

#[tokio::test]
async fn wiped_majority_forms_no_new_cluster() {
    let mut cluster = grown(5, 5).await;
    (4..=5).for_each(|id| cluster.nodes.kill(id));
    wipe_and_restart(&mut cluster, [1, 2, 3]).await;
    assert_no_cluster_forms(&cluster).await;
    // A blank node must not claim that the key does not exist.
    let client = cluster.client();
    client.send_to(cluster.nodes.address(1), get_stale("precious")).await.unwrap_err();
    assert_ne!(cluster.status(1).await.problem, "");
    // Nor does it vote for a node with data, which may lack a committed entry.
    cluster.nodes.run_all(4..=5);
    assert_no_cluster_forms(&cluster).await;
    assert_eq!(cluster.status(4).await.last_index, cluster.status(5).await.last_index);
}

#[tokio::test]
async fn wiped_initial_members_form_no_new_cluster_beside_later_members() {
    let mut cluster = grown(3, 5).await;
    wipe_and_restart(&mut cluster, [1, 2, 3]).await;
    assert_no_cluster_forms(&cluster).await;
    assert_has_the_key(&cluster, 4).await;
}

#[tokio::test]
async fn wiped_later_members_complete_no_majority() {
    let mut cluster = grown(3, 5).await;
    wipe_and_restart(&mut cluster, [3, 4, 5]).await;
    assert_no_cluster_forms(&cluster).await;
    assert_has_the_key(&cluster, 1).await;
}

#[tokio::test]
async fn follower_with_an_older_copy_of_its_directory_catches_up() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    let mut session = cluster.client().session();
    session.send(put("k", "old")).await.unwrap();
    cluster.wait_for_replication().await;
    let (_, follower) = cluster.leader_and_follower().await;
    let copy = cluster.nodes.directory().join("copy");
    cluster.nodes.kill(follower);
    copy_directory(&cluster.directory(follower), &copy);
    cluster.run(follower);
    for _ in 0..20 {
        session.send(put("k", "new")).await.unwrap();
    }
    // The leader now believes that the follower has all entries.
    cluster.wait_for_replication().await;
    cluster.wipe(follower);
    std::fs::rename(copy, cluster.directory(follower)).unwrap();
    cluster.run(follower);
    cluster.wait_for_replication().await;
    let found = cluster.client().send_to(cluster.nodes.address(follower), get_stale("k")).await;
    assert_eq!(found.unwrap().kvs[0].version, 21);
}

/// Writes a key, and discards all earlier revisions.
async fn put_and_compact(client: &Client) {
    let revision = client.session().send(put("k", "v")).await.unwrap().header.unwrap().revision;
    // The compaction may have been executed even if its response is lost.
    let _ = client.send(CompactionRequest { revision, ..Default::default() }).await;
}

#[tokio::test]
async fn check_compares_the_keys_of_nodes_that_keep_compacting() {
    let cluster = RaftCluster::start(3, &[]).await;
    cluster.wait_for_replication().await;
    let client = cluster.client();
    let shell = Shell::new(raft_tools::SYSTEM.commands, &cluster.addresses());
    let writes = async {
        for _ in 0..30 {
            put_and_compact(&client).await;
        }
    };
    let (output, ()) = tokio::join!(shell.run("check --during 0.1"), writes);
    // On a busy machine, an election can make the other checks inconclusive.
    let reason = output.failure.map(|failure| failure.reason).unwrap_or_default();
    assert!(!reason.contains("keys"), "{reason}");
}

#[tokio::test]
async fn check_does_not_pass_when_a_compaction_hides_different_keys() {
    let behind = grown(1, 2).await;
    let mut ahead = RaftCluster::start(1, &[]).await;
    // With a node 1 in both stores, the recorded identities would already tell them apart.
    ahead.grow(3).await;
    ahead.remove(1).await;
    ahead.nodes.kill(1);
    for _ in 0..10 {
        put_and_compact(&ahead.client()).await;
    }
    let both = [ahead.nodes.address(3), behind.nodes.address(2)].map(str::to_owned);
    let shell = Shell::new(raft_tools::SYSTEM.commands, &both);
    let fails_with =
        async |code: u8, text: &str| match shell.run("check --during 0.1").await.failure {
            Some(failure) if failure.code == code && failure.reason.contains(text) => Ok(()),
            other => Err(anyhow::anyhow!("{other:?}")),
        };
    until_ok(async || fails_with(4, "cannot compare the keys").await).await;

    // Deleting a missing key adds an entry, but no revision.
    let delete = DeleteRangeRequest { key: "missing".into(), ..Default::default() };
    until_ok(async || {
        loop {
            behind.wait_for_replication().await;
            let lagging = match behind.status(2).await.applied.cmp(&ahead.status(3).await.applied) {
                Ordering::Less => &behind,
                Ordering::Greater => &ahead,
                Ordering::Equal => break fails_with(3, "different keys after entry").await,
            };
            lagging.client().send(delete.clone()).await?;
        }
    })
    .await;
}

#[tokio::test]
async fn nodes_of_two_stores_fail_the_check_and_reject_each_other() {
    let mut other = grown(1, 2).await;
    other.wait_for_replication().await;
    let mut cluster = RaftCluster::start(1, &[]).await;
    cluster.client().session().send(put("precious", "another value")).await.unwrap();
    // With a node 1 in both stores, the recorded identities would already tell them apart.
    cluster.grow(3).await;
    cluster.remove(1).await;
    cluster.nodes.kill(1);
    let both = [cluster.nodes.address(3), other.nodes.address(2)].map(str::to_owned);
    let shell = Shell::new(raft_tools::SYSTEM.commands, &both);
    until_ok(async || match shell.run("check").await.failure {
        Some(failure) if failure.to_string().contains("different keys") => Ok(()),
        other => Err(anyhow::anyhow!("{other:?}")),
    })
    .await;

    other.nodes.kill_all();
    copy_directory(&other.directory(2), &cluster.directory(2));
    cluster.run(2);
    cluster.status(2).await;
    cluster.client().send(members::add(2, cluster.nodes.address(2), false)).await.unwrap();
    until_logged(&cluster.nodes[2], "have the data of different stores").await;
    assert!(!cluster.is_ready(2).await);
}

#[tokio::test]
async fn cluster_continues_after_all_addresses_have_changed() {
    // In the second round, a majority has addresses that are in no other node's settings.
    for (initial_size, size) in [(3, 3), (1, 4)] {
        let mut cluster = grown(initial_size, size).await;
        for id in 1..=size {
            let snapshot = pb::TakeSnapshotRequest {};
            cluster.client().send_to(cluster.nodes.address(id), snapshot).await.unwrap();
        }
        cluster.nodes.kill_all();
        cluster.change_addresses();
        cluster.nodes.run_all(1..=size);
        cluster.client().session().send(put("precious", "2")).await.unwrap();
        cluster.wait_for_replication().await;
        let client = cluster.client();
        let expected =
            cluster.addresses().into_iter().map(|address| vec![format!("http://{address}")]);
        let expected = expected.collect::<Vec<_>>();
        for id in cluster.nodes.ids() {
            let node = &cluster.nodes[id];
            until(node, async || {
                let list =
                    client.send_to(cluster.nodes.address(id), MemberListRequest::default()).await;
                let urls = list.ok()?.members.into_iter().map(|member| member.client_ur_ls);
                urls.eq(expected.clone()).then_some(())
            })
            .await;
        }
        assert_eq!(client.send(get("precious")).await.unwrap().kvs[0].version, 2);
    }
}

#[tokio::test]
async fn client_host_changes_only_the_addresses_for_clients() {
    let cluster = RaftCluster::start(1, &[("RAFT_CLIENT_HOST", "gateway.example")]).await;
    let list = cluster.client().send(MemberListRequest { linearizable: true }).await.unwrap();
    let (_, port) = cluster.nodes.address(1).rsplit_once(':').unwrap();
    assert_eq!(list.members[0].client_ur_ls, [format!("http://gateway.example:{port}")]);
    assert_eq!(list.members[0].peer_ur_ls, [format!("http://{}", cluster.nodes.address(1))]);
}

#[tokio::test]
async fn copy_that_claims_the_address_of_a_running_member_stops() {
    let mut cluster = grown(3, 3).await;
    cluster.nodes.kill(3);
    let copy = cluster.directory(4);
    copy_directory(&cluster.directory(3), &copy);
    let address = cluster.nodes.address(4);
    let variables = [("RAFT_DIRECTORY", copy.to_str().unwrap()), ("ENSEMBLE_LISTEN", address)];
    let twin = cluster.nodes.spawn(3, &variables);
    until(&twin, async || cluster.is_ready(4).await.then_some(())).await;
    cluster.run(3);
    until_logged(&twin, "has stopped voting and serving").await;
    until(&twin, async || (!cluster.is_ready(4).await).then_some(())).await;
    until(&cluster.nodes[3], async || cluster.is_ready(3).await.then_some(())).await;
    let shell = Shell::new(raft_tools::SYSTEM.commands, &cluster.nodes.addresses(1..=4));
    shell.fail("check", 3).await;
}
