//! Invalid, malicious or misconfigured input gets a clear error and does no harm.

use std::fmt::Debug;
use std::time::Duration;

use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::peer_service_client::PeerServiceClient;
use proto::ensemble::raft::v1::raft_service_client::RaftServiceClient;
use proto::etcdserverpb as etcd;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::request_op::Request as Operation;
use raft::client::txn::operations;
use raft_store::{DEPTH_LIMIT, REQUEST_LIMIT};
use tonic::{Code, Request, Status};

use super::cluster::{LONG_ELECTION_TIMEOUTS, RaftCluster, get, put};
use testing::process::{Process, free_address};
use testing::wait::until;

fn txn(requests: impl IntoIterator<Item = Operation>) -> etcd::TxnRequest {
    etcd::TxnRequest { success: operations(requests), ..<_>::default() }
}

#[track_caller]
fn assert_status<T: Debug>(outcome: Result<T, Status>, code: Code, text: &str) {
    let status = outcome.unwrap_err();
    assert_eq!((status.code(), status.message()), (code, &*format!("etcdserver: {text}")));
}

#[tokio::test]
async fn invalid_requests_get_the_same_errors_as_in_etcd() {
    let mut cluster = RaftCluster::start(2, &LONG_ELECTION_TIMEOUTS).await;
    let (_, follower) = cluster.leader_and_follower().await;
    let channel = cluster.channel(follower).await;
    let mut store = KvClient::new(channel.clone());
    for (request, text) in [
        (put("", "v"), "key is not provided"),
        (put("k", vec![b'v'; REQUEST_LIMIT]), "request is too large"),
        (etcd::PutRequest { ignore_value: true, ..put("k", "v") }, "value is provided"),
        (etcd::PutRequest { ignore_lease: true, lease: 1, ..put("k", "") }, "lease is provided"),
        (etcd::PutRequest { ignore_value: true, ..put("k", "") }, "key not found"),
    ] {
        assert_status(store.put(request).await, Code::InvalidArgument, text);
    }
    let write = || Operation::RequestPut(put("k", "v"));
    let nested =
        |depth| (1..depth).fold(txn([write()]), |inner, _| txn([Operation::RequestTxn(inner)]));
    for (request, text) in [
        (txn([write(), write()]), "duplicate key given in txn request"),
        (txn(vec![Operation::RequestRange(get("k")); 129]), "too many operations in txn request"),
        (nested(DEPTH_LIMIT + 1), "too many operations in txn request"),
        (
            txn([Operation::RequestRange(etcd::RangeRequest { sort_target: 7, ..get("k") })]),
            "invalid sort option",
        ),
    ] {
        assert_status(store.txn(request).await, Code::InvalidArgument, text);
    }
    let future = store.range(etcd::RangeRequest { revision: i64::MAX, ..get("k") }).await;
    assert_status(future, Code::OutOfRange, "mvcc: required revision is a future revision");
    for lease in [999, i64::MIN] {
        let outcome = store.put(etcd::PutRequest { lease, ..put("k", "") }).await;
        assert_status(outcome, Code::NotFound, "requested lease not found");
    }
    let grant = etcd::LeaseGrantRequest { ttl: i64::MAX, id: 0 };
    let outcome = LeaseClient::new(channel).lease_grant(grant).await;
    assert_status(outcome, Code::OutOfRange, "too large lease TTL");
    for (session, code) in [
        ("999/1/0", Code::NotFound),
        ("18446744073709551615/18446744073709551615/0", Code::NotFound),
        ("999/1", Code::InvalidArgument),
    ] {
        let mut request = Request::new(put("k", ""));
        request.metadata_mut().insert("ensemble-session", session.parse().unwrap());
        assert_eq!(store.put(request).await.unwrap_err().code(), code, "{session}");
    }
    // The deepest transaction passes through the link and the log, and is the first change.
    let written = store.txn(nested(DEPTH_LIMIT)).await.unwrap().into_inner();
    assert_eq!(written.header.unwrap().revision, 2);
    // Both nodes can read back what the invalid requests have left in their logs.
    for id in [1, 2] {
        cluster.run(id);
        cluster.status(id).await;
    }
}

#[tokio::test]
async fn forged_votes_do_not_depose_the_leader() {
    let cluster = RaftCluster::start(3, &LONG_ELECTION_TIMEOUTS).await;
    let (leader, follower) = cluster.leader_and_follower().await;
    let before = cluster.status(leader).await;
    let other =
        cluster.nodes.ids().into_iter().find(|id| ![leader, follower].contains(id)).unwrap();
    for term in [before.term + 1, 1 << 40, (1 << 63) - 1, u64::MAX] {
        for (candidate_id, id) in [(other, leader), (other, follower), (99, leader), (99, follower)]
        {
            let mut node = PeerServiceClient::new(cluster.channel(id).await);
            let vote = pb::RequestVoteRequest {
                term,
                candidate_id,
                last_log_index: u64::MAX >> 2,
                last_log_term: u64::MAX >> 2,
                ..<_>::default()
            };
            let mut request = Request::new(vote);
            request.set_timeout(Duration::from_secs(1));
            let granted = node.request_vote(request).await;
            assert!(!granted.is_ok_and(|vote| vote.get_ref().vote_granted), "term {term}");
        }
    }
    let after = cluster.status(leader).await;
    assert_eq!((after.term, after.leader), (before.term, Some(leader)));
    cluster.client().send(put("still", "here")).await.unwrap();
}

#[tokio::test]
async fn forged_entries_crash_no_node() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    // The cluster needs a second term, so that entries of an older term can be forged.
    let first = cluster.leader().await;
    cluster.run(first);
    cluster.client().session().send(put("before", "1")).await.unwrap();
    cluster.wait_for_replication().await;
    for id in cluster.nodes.ids() {
        let status = cluster.status(id).await;
        let forged = |index, term| pb::AppendEntriesRequest {
            term: status.term + 1,
            leader_id: id % 3 + 1,
            prev_log_index: status.applied,
            entries: vec![pb::Entry { index, term, ..<_>::default() }],
            ..<_>::default()
        };
        let mut node = PeerServiceClient::new(cluster.channel(id).await);
        for entry in [forged(status.applied + 1, 1), forged(status.applied + 7, status.term)] {
            let mut request = Request::new(entry);
            request.set_timeout(Duration::from_millis(500));
            // The node must survive the call, whatever its response.
            let _ = node.append_entries(request).await;
        }
    }
    cluster.client().session().send(put("after", "1")).await.unwrap();
    cluster.wait_for_replication().await;
}

#[tokio::test]
async fn unary_calls_from_the_original_spec_work() {
    let cluster = RaftCluster::start(3, &LONG_ELECTION_TIMEOUTS).await;
    let (_, follower) = cluster.leader_and_follower().await;
    let mut node = RaftServiceClient::new(cluster.channel(follower).await);
    let set = pb::SetValRequest { key: "a".into(), value: "1".into() };
    assert!(node.set_val(set).await.unwrap().get_ref().success);
    for (key, value) in [("a", "1"), ("b", "")] {
        let found = node.get_val(pb::GetValRequest { key: key.into() }).await.unwrap();
        let expected = pb::GetValResponse { success: key == "a", value: value.into() };
        assert_eq!(*found.get_ref(), expected);
    }
    let response = node.get_leader(pb::GetLeaderRequest {}).await.unwrap().into_inner();
    let leader = response.id.unwrap();
    assert_eq!(response.address, cluster.nodes.address(leader));
    // A candidate with an older term receives the current one.
    let vote = pb::RequestVoteRequest { candidate_id: leader, ..<_>::default() };
    let mut peer = PeerServiceClient::new(cluster.channel(follower).await);
    let vote = peer.request_vote(vote).await.unwrap().into_inner();
    assert!(!vote.vote_granted && vote.term > 0, "{vote:?}");
}

#[tokio::test]
async fn member_is_added_only_if_its_node_responds() {
    let cluster = RaftCluster::start(2, &[]).await;
    let other_cluster = RaftCluster::start(1, &[("RAFT_CLUSTER", "other")]).await;
    let before = cluster.status(1).await.members;
    let nowhere = free_address();
    for (id, address, reason) in [
        (8, "nonsense", "member URLs are invalid"),
        (8, &nowhere, "start node 8 there"),
        (1, cluster.nodes.address(2), "is the address of node 2, not 1"),
        (1, other_cluster.nodes.address(1), "belongs to cluster \"other\""),
    ] {
        let add = raft::client::members::add(id, address, false);
        let error = cluster.client().send(add).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{address}: {error}");
    }
    let after = cluster.status(1).await.members;
    assert!(
        after.iter().map(|status| &status.member).eq(before.iter().map(|status| &status.member))
    );
}

/// The node that rejects it may be a stranger, so a node reports the reason and does not exit.
async fn assert_waits(mut node: Process, reason: &str) {
    let is_report = |line: &str| line.contains("waits, because") && line.contains(reason);
    until(&node, async || node.log().lines().any(is_report).then_some(())).await;
    assert_eq!(node.child.try_wait().unwrap(), None);
}

#[tokio::test]
async fn second_node_with_the_same_id_is_rejected() {
    let cluster = RaftCluster::start(3, &[]).await;
    let other = cluster.nodes.directory().join("other").display().to_string();
    let variables = [("RAFT_DIRECTORY", &*other), ("ENSEMBLE_LISTEN", "127.0.0.1:0")];
    assert_waits(cluster.nodes.spawn(1, &variables), "claims to be the same node").await;
}

#[tokio::test]
async fn node_with_swapped_addresses_of_its_peers_is_rejected() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    cluster.nodes.kill(1);
    let [one, two, three] = [1, 2, 3].map(|id| cluster.nodes.address(id));
    let members = format!("1={one},2={three},3={two}");
    let other = cluster.nodes.directory().join("other").display().to_string();
    let variables = [
        ("RAFT_MEMBERS", &*members),
        ("RAFT_DIRECTORY", &other),
        ("ENSEMBLE_LISTEN", "127.0.0.1:0"),
    ];
    assert_waits(cluster.nodes.spawn(1, &variables), "this is 3 (node 3), not node 2").await;
}

#[tokio::test]
async fn member_survives_another_cluster_at_the_addresses_of_its_peers() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    let member = cluster.leader().await;
    let others = cluster.nodes.ids().into_iter().filter(|id| *id != member).collect::<Vec<_>>();
    let members = cluster.nodes.member_list("", others.iter().copied());
    others.iter().for_each(|id| cluster.nodes.kill(*id));
    let start_foreign = |id: &u64| {
        let directory = format!("{}-other", cluster.directory(*id).display());
        let variables =
            [("RAFT_CLUSTER", "other"), ("RAFT_MEMBERS", &members), ("RAFT_DIRECTORY", &directory)];
        cluster.nodes.spawn(*id, &variables)
    };
    let foreign_nodes = others.iter().map(start_foreign).collect::<Vec<_>>();
    let node = &cluster.nodes[member];
    let message = "rejects it: this node belongs to";
    until(node, async || {
        (node.log().contains(message) && !cluster.is_ready(member).await).then_some(())
    })
    .await;
    drop(foreign_nodes);
    cluster.nodes.run_all(others);
    until(&cluster.nodes[member], async || cluster.is_ready(member).await.then_some(())).await;
}

#[tokio::test]
async fn large_reads_take_turns_and_an_oversized_one_is_rejected() {
    let cluster = RaftCluster::start(1, &[("RAFT_STORE_MIB", "64")]).await;
    let client = cluster.client();
    for key in 0..45 {
        client.session().send(put(format!("k{key}"), vec![0; 1 << 20])).await.unwrap();
    }
    let all = etcd::RangeRequest { range_end: "l".into(), ..get("k") };
    let mut keys = KvClient::new(cluster.channel(1).await).max_decoding_message_size(usize::MAX);
    let twice = txn([all.clone(), all.clone()].map(Operation::RequestRange));
    let error = keys.txn(twice).await.map(drop).unwrap_err();
    assert!(error.message().contains("needs 90 MiB"), "{error}");

    // This client receives the headers of its response, and never reads the rest.
    let mut slow = tonic::client::Grpc::new(cluster.channel(1).await);
    slow.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<_, etcd::RangeResponse>::default();
    let path = "/etcdserverpb.KV/Range".parse().unwrap();
    let unread = slow.server_streaming(Request::new(all.clone()), path, codec).await.unwrap();
    let second = tokio::time::timeout(Duration::from_secs(3), keys.range(all.clone())).await;
    assert!(second.is_err(), "two responses exceed the budget");
    assert_eq!(keys.range(get("k0")).await.unwrap().get_ref().count, 1);
    drop((unread, slow));
    assert_eq!(keys.range(all).await.unwrap().get_ref().kvs.len(), 45);
}
