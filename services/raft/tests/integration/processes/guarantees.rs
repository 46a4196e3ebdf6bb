//! Tests the guarantees that `ensemble test raft` doesn't cover, while nodes fail and come back.

use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::client::inject::{Direction, Injection};
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest};
use raft::client::{Client, Error, Options, Watch};
use rustix::process::Signal;
use testing::health::{self, Status};
use testing::wait::{until, until_logged};

use super::cluster::{LONG_ELECTION_TIMEOUTS, RaftCluster, TEST_TIMEOUT, get, get_stale, put};
use super::load::Load;
use super::watches::{Stream, watch_of};

/// Starts a cluster that accepts faults and keeps its leader. Also returns the leader and a
/// follower.
async fn start_with_long_timeouts(nodes: u64) -> (RaftCluster, u64, u64) {
    // These tests limit the bandwidth so much that one piece of a message takes seconds.
    let links = [("ENSEMBLE_FAULTS", "on"), ("ENSEMBLE_LINK_MARGIN_MS", "5000")];
    let variables = [&links[..], &LONG_ELECTION_TIMEOUTS].concat();
    let cluster = RaftCluster::start(nodes, &variables).await;
    cluster.wait_for_replication().await;
    let (leader, follower) = cluster.leader_and_follower().await;
    (cluster, leader, follower)
}

/// Commits an entry that needs longer to reach this follower than a test may take.
async fn begin_long_transfer(cluster: &RaftCluster, leader: u64, follower: u64) {
    cluster.inject(follower, Injection::Bandwidth { kilobits_per_second: 30 }).await;
    let leader = cluster.nodes.address(leader);
    cluster.client().send_to(leader, put("large", vec![7; 300_000])).await.unwrap();
}

/// Opens a watch that has no other node to move to.
async fn watch_only_at(cluster: &RaftCluster, id: u64) -> Watch {
    let address = cluster.nodes.address(id);
    let client = Client::new(Connector::new(None), [address], Options::default()).unwrap();
    client.watch(watch_of("during")).await.unwrap()
}

async fn assert_leaves_its_node(watch: &mut Watch) {
    let result = tokio::time::timeout(TEST_TIMEOUT, watch.next()).await.expect("it is silent");
    assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
}

#[tokio::test]
async fn restarts_lose_no_data() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    let load = Load::start(&cluster, 6);
    // The store stays available during a rolling restart.
    for id in 1..=3 {
        load.progress(50).await;
        cluster.nodes[id].signal(Signal::TERM);
        let status = cluster.nodes[id].wait_for_exit(TEST_TIMEOUT).await;
        assert!(status.success(), "{status}\n{}", cluster.nodes[id].log());
        cluster.run(id);
        cluster.wait_for_replication().await;
    }
    load.progress(300).await;
    cluster.nodes.kill_all();
    cluster.nodes.run_all(1..=3);
    load.progress(300).await;
    load.end().await;
}

#[tokio::test]
async fn node_without_its_data_must_rejoin_as_a_new_member() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    let load = Load::start(&cluster, 4);
    load.progress(50).await;
    let victim = cluster.leader().await;
    // The second round loses the data of the new member.
    for _ in 0..2 {
        cluster.wipe(victim);
        cluster.run(victim);
        until_logged(&cluster.nodes[victim], &format!("member remove {victim}")).await;
        load.progress(50).await;
        cluster.remove(victim).await;
        cluster.wait_for_voter(victim).await;
        cluster.wait_for_replication().await;
    }
    load.end().await;
    // The survivor must not tell the user to start nodes that are running.
    for id in [1, 2] {
        cluster.wipe(id);
        cluster.run(id);
    }
    until_logged(&cluster.nodes[3], "waits for a majority, but node").await;
}

#[tokio::test]
async fn new_member_catches_up_by_snapshot() {
    let mut cluster = RaftCluster::start(2, &[("RAFT_LOG_KIB", "16")]).await;
    let mut session = cluster.client().session();
    for number in 0..100 {
        session.send(put(format!("key-{number}"), vec![b'x'; 1000])).await.unwrap();
    }
    cluster.grow(3).await;
    let joined = cluster.status(3).await;
    assert!(joined.snapshot > 0 && joined.keys == 100, "{joined:?}");
}

#[tokio::test]
async fn watch_at_a_node_that_is_cut_off_fails_and_then_continues() {
    let cluster = RaftCluster::start(3, &[("ENSEMBLE_FAULTS", "on")]).await;
    let mut session = cluster.client().session();
    // If only its responses are lost, the node still receives heartbeats and knows a leader.
    for direction in [Direction::Both, Direction::Out] {
        let (_, follower) = cluster.leader_and_follower().await;
        let mut watch = watch_only_at(&cluster, follower).await;
        cluster.inject(follower, Injection::Partition { peers: Vec::new(), direction }).await;
        assert_leaves_its_node(&mut watch).await;
        let written = session.send(put("during", "1")).await.unwrap().header.unwrap();
        cluster.inject(follower, Injection::Heal).await;
        cluster.wait_for_replication().await;
        assert_eq!(watch.next().await.unwrap().kv.unwrap().mod_revision, written.revision);
    }
}

/// Containers and pods are paused by injection, which leaves the node's gRPC server running.
#[tokio::test]
async fn watch_leaves_a_node_with_an_injected_pause() {
    let cluster = RaftCluster::start(1, &[("ENSEMBLE_FAULTS", "on")]).await;
    let mut watch = watch_only_at(&cluster, 1).await;
    cluster.inject(1, Injection::Pause { for_ms: 600_000 }).await;
    assert_leaves_its_node(&mut watch).await;
}

#[tokio::test]
async fn watch_leaves_a_follower_that_falls_behind_on_a_slow_link() {
    let (cluster, leader, follower) = start_with_long_timeouts(3).await;
    let mut watch = watch_only_at(&cluster, follower).await;
    begin_long_transfer(&cluster, leader, follower).await;
    assert_leaves_its_node(&mut watch).await;
}

#[tokio::test]
async fn node_with_a_stalled_disk_does_not_keep_a_request_waiting_for_a_transfer() {
    let (cluster, leader, follower) = start_with_long_timeouts(3).await;
    let mut watch = watch_only_at(&cluster, follower).await;
    cluster.inject(follower, Injection::Stall { for_ms: 600_000 }).await;
    cluster.client().send_to(cluster.nodes.address(leader), put("during", "1")).await.unwrap();
    // The follower has received this entry, so it has begun a sync.
    watch.next().await.unwrap();
    begin_long_transfer(&cluster, leader, follower).await;
    let mut reader = KvClient::new(cluster.channel(follower).await);
    let read = tokio::time::timeout(TEST_TIMEOUT, reader.range(get("during"))).await;
    assert_eq!(read.expect("the node gives up").unwrap_err().code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn write_that_waits_for_a_slow_link_enters_the_log_once() {
    let (cluster, leader, follower) = start_with_long_timeouts(2).await;
    let mut stream = Stream::open(cluster.channel(leader).await).await;
    stream.create(watch_of("large")).await;
    let options = Options { deadline: TEST_TIMEOUT, attempt: Duration::from_secs(5) };
    let client = Client::new(Connector::new(None), cluster.addresses(), options).unwrap();
    let mut session = client.session();
    session.send(put("small", "1")).await.unwrap();
    // The entry needs 8 s, which is longer than both the client's and the node's usual timeout.
    cluster.inject(follower, Injection::Bandwidth { kilobits_per_second: 60 }).await;
    session.send(put("large", vec![7; 60_000])).await.unwrap();
    assert_eq!(cluster.nodes[leader].log().matches("large").count(), 1);
    // No node is ahead of the leader, so it has kept its watch.
    assert_eq!(stream.next().await.events.len(), 1);
}

#[tokio::test]
async fn lease_is_renewed_through_a_follower_that_is_receiving_a_large_entry() {
    let (cluster, leader, follower) = start_with_long_timeouts(3).await;
    let client = cluster.client();
    client.session().send(LeaseGrantRequest { id: 1, ttl: 600 }).await.unwrap();
    begin_long_transfer(&cluster, leader, follower).await;
    let follower = cluster.nodes.address(follower);
    assert_eq!(client.send_to(follower, LeaseKeepAliveRequest { id: 1 }).await.unwrap().ttl, 600);
}

#[tokio::test]
async fn node_without_a_majority_is_alive_but_not_ready() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    let client = cluster.client_within(Duration::from_secs(1));
    cluster.client().session().send(put("before", "1")).await.unwrap();
    cluster.wait_for_replication().await;
    cluster.nodes.kill(1);
    cluster.nodes.kill(2);
    let address = cluster.nodes.address(3).parse().unwrap();
    let status = async || health::check(address, None, "etcdserverpb.KV", TEST_TIMEOUT).await;
    let is_unready = async || (status().await.unwrap() == Status::NotServing).then_some(());
    until(&cluster.nodes[3], is_unready).await;
    assert_eq!(health::check(address, None, "", TEST_TIMEOUT).await.unwrap(), Status::Serving);
    // The node still names the last leader, which does not respond.
    assert!(client.leader().await.is_err());
    let error = client.send(put("during", "1")).await.unwrap_err();
    let old = cluster.client().send_to_any(get_stale("before")).await.unwrap();
    assert_eq!(old.kvs[0].value, "1");
    cluster.run(1);
    cluster.leader().await;
    let client = cluster.client();
    client.session().send(put("after", "1")).await.unwrap();
    // A write that was reported as not executed has no effect.
    let during = client.send(get("during")).await.unwrap().kvs;
    assert!(during.is_empty() || error.may_have_been_executed(), "{error}");
}

#[tokio::test]
async fn write_through_a_follower_survives_the_death_of_the_leader() {
    let timeouts = [("RAFT_ELECTION_MIN_MS", "1500"), ("RAFT_ELECTION_MAX_MS", "2500")];
    let variables = [&[("ENSEMBLE_FAULTS", "on")][..], &timeouts].concat();
    let mut cluster = RaftCluster::start(3, &variables).await;
    cluster.client().send(put("before", "1")).await.unwrap();
    cluster.wait_for_replication().await;
    let (leader, follower) = cluster.leader_and_follower().await;
    // The leader dies after it has sent the entry, and before it receives an acknowledgement.
    cluster.inject(leader, Injection::Delay { min_ms: 500, max_ms: 500 }).await;
    let before = cluster.status(follower).await.last_index;
    let mut store = KvClient::new(cluster.channel(follower).await);
    let crash = async {
        let has_entry = async || (before < cluster.status(follower).await.last_index).then_some(());
        until(&cluster.nodes[follower], has_entry).await;
        cluster.nodes.kill(leader);
    };
    let (written, ()) = tokio::join!(store.put(put("k", "1")), crash);
    let revision = written.unwrap().into_inner().header.unwrap().revision;
    let item = cluster.client().send(get("k")).await.unwrap().kvs.remove(0);
    assert_eq!((item.mod_revision, item.version), (revision, 1));
}

#[tokio::test]
async fn request_waits_for_the_election_after_the_death_of_the_leader() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    cluster.client().session().send(put("before", "1")).await.unwrap();
    cluster.wait_for_replication().await;
    let (leader, follower) = cluster.leader_and_follower().await;
    let mut writer = KvClient::new(cluster.channel(follower).await);
    let mut reader = writer.clone();
    cluster.nodes.kill(leader);
    let (written, read) = tokio::join!(writer.put(put("k", "1")), reader.range(get("before")));
    written.unwrap();
    assert_eq!(read.unwrap().get_ref().kvs[0].value, "1");
    assert_eq!(cluster.client().send(get("k")).await.unwrap().kvs[0].version, 1);
}

#[tokio::test]
async fn leader_with_a_stalled_disk_commits_through_its_followers() {
    let cluster = RaftCluster::start(3, &[("ENSEMBLE_FAULTS", "on")]).await;
    cluster.wait_for_replication().await;
    let (leader, _) = cluster.leader_and_follower().await;
    cluster.inject(leader, Injection::Stall { for_ms: 600_000 }).await;
    let mut client = KvClient::new(cluster.channel(leader).await);
    client.put(put("k", "1")).await.unwrap();
    assert_eq!(client.range(get("k")).await.unwrap().get_ref().kvs[0].value, "1");
    until_logged(&cluster.nodes[leader], "the disk does not respond").await;
    cluster.inject(leader, Injection::Heal).await;
    cluster.wait_for_replication().await;
}

#[tokio::test]
async fn idle_stream_of_renewals_ends_when_the_leader_is_gone() {
    let mut cluster = RaftCluster::start(2, &[]).await;
    let (leader, follower) = cluster.leader_and_follower().await;
    let mut leases = LeaseClient::new(cluster.channel(follower).await);
    let mut renewals = leases.lease_keep_alive(tokio_stream::pending()).await.unwrap().into_inner();
    cluster.nodes.kill(leader);
    let end = tokio::time::timeout(TEST_TIMEOUT, renewals.message()).await.expect("in time");
    assert_eq!(end.unwrap_err().code(), tonic::Code::Unavailable);
}

#[tokio::test]
async fn stream_above_the_limit_of_a_connection_gets_an_error() {
    let cluster = RaftCluster::start(1, &[]).await;
    let channel = cluster.channel(1).await;
    let mut leases = LeaseClient::new(channel.clone());
    let mut streams = Vec::new();
    let status = loop {
        let opening = leases.lease_keep_alive(tokio_stream::pending());
        match tokio::time::timeout(TEST_TIMEOUT, opening).await.expect("no call hangs") {
            Ok(stream) => streams.push(stream),
            Err(status) => break status,
        }
    };
    assert_eq!((streams.len(), status.code()), (1024, tonic::Code::ResourceExhausted));
    KvClient::new(channel).put(put("k", "1")).await.unwrap();
}
