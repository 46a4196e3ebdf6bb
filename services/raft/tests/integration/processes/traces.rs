//! Tests how a command is traced across the nodes.

use std::collections::BTreeSet;

use proto::etcdserverpb::DeleteRangeRequest;
use proto::etcdserverpb::kv_client::KvClient;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tonic::{Code, Request};

use super::cluster::{LONG_ELECTION_TIMEOUTS, RaftCluster, get, put};
use super::watches::Stream;
use testing::collector::{Collector, ReceivedSpan, caller, children_named, hops};
use testing::http;

const PUT: &str = "etcdserverpb.KV/Put";

/// Starts nodes that send their spans to a collector.
async fn start(size: u64, variables: &[(&'static str, &str)]) -> (Collector, RaftCluster) {
    let collector = Collector::start();
    let url = collector.url();
    let variables = [&[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &*url)][..], variables].concat();
    let cluster = RaftCluster::start(size, &variables).await;
    (collector, cluster)
}

#[tokio::test]
async fn concurrent_writes_through_a_follower_are_each_traced_on_all_members() {
    let (collector, cluster) = start(3, &LONG_ELECTION_TIMEOUTS).await;
    let (leader, follower) = cluster.leader_and_follower().await;
    let channel = cluster.channel(follower).await;
    // The writes share batches, and each must be followed in its own trace.
    let mut writes = JoinSet::new();
    for number in 1..=20 {
        let mut client = KvClient::new(channel.clone());
        let (span, ..) = caller(number);
        writes.spawn(span.scope(async move { client.put(put("k", "v")).await.unwrap() }));
    }
    writes.join_all().await;
    let members: BTreeSet<_> = cluster.nodes.ids().iter().map(u64::to_string).collect();
    let [leader, follower] = [leader, follower].map(|id| id.to_string());
    let others = members.iter().filter(|member| **member != leader);
    let replication: BTreeSet<_> = others.map(|other| (leader.clone(), other.clone())).collect();
    for number in 1..=20 {
        let (_, trace, root) = caller(number);
        let is_complete = |spans: &[ReceivedSpan]| {
            let writes = spans.iter().filter(|span| span.name == "persist");
            let writers: BTreeSet<_> = writes.map(|span| span.node().to_owned()).collect();
            let appends = BTreeSet::from_iter(hops(spans, "AppendEntries"));
            let has_all = writers == members
                && appends == replication
                && hops(spans, "Propose") == [(follower.clone(), leader.clone())]
                && !hops(spans, "AppendEntriesResponse").is_empty()
                && !children_named(spans, &root, PUT).is_empty();
            has_all.then_some(())
        };
        let (_, spans) = collector.until(&trace, is_complete).await;
        let writes = spans.iter().filter(|span| span.name == "persist");
        assert_eq!(writes.count(), members.len(), "{spans:#?}");
        assert!(spans.iter().all(|span| span.error.is_none()), "{spans:#?}");
    }
}

#[tokio::test]
async fn paused_follower_is_named_in_traces_and_metrics_until_it_resumes() {
    let (collector, cluster) = start(3, &LONG_ELECTION_TIMEOUTS).await;
    let (leader, follower) = cluster.leader_and_follower().await;
    let mut client = KvClient::new(cluster.channel(leader).await);
    let until_reachable = async |count| {
        let has_count = async || {
            let address = cluster.nodes.address(leader);
            let (_, page) = http::request(address, "GET", "/metrics", None).ok()?;
            let peers = page.lines().filter(|line| line.starts_with("ensemble_peer_reachable"));
            (peers.filter(|line| line.ends_with(" 1")).count() == count).then_some(())
        };
        testing::wait::until(&cluster.nodes[leader], has_count).await;
    };
    until_reachable(2).await;
    cluster.nodes[follower].signal(Signal::STOP);
    // The first write is sent before the leader can know of the fault, and the second one after.
    for number in [1, 2] {
        let (span, trace, _) = caller(number);
        span.scope(client.put(put("k", "v"))).await.unwrap();
        let blames_follower = |spans: &[ReceivedSpan]| {
            let mut failed = spans.iter().filter(|span| span.error.is_some());
            failed
                .any(|span| span.attributes["ensemble.peer"] == follower.to_string())
                .then_some(())
        };
        collector.until(&trace, blames_follower).await;
        until_reachable(1).await;
    }
    cluster.nodes[follower].signal(Signal::CONT);
    until_reachable(2).await;
}

#[tokio::test]
async fn redirect_is_no_error_in_a_trace_but_a_missing_leader_is() {
    let (collector, mut cluster) = start(3, &LONG_ELECTION_TIMEOUTS).await;
    let (_, follower) = cluster.leader_and_follower().await;
    let mut client = KvClient::new(cluster.channel(follower).await);
    // After a forwarded write, the follower certainly knows the leader.
    client.put(put("k", "v")).await.unwrap();
    for (id, code, is_error) in [(7, Code::FailedPrecondition, false), (8, Code::Unavailable, true)]
    {
        if is_error {
            (1..=3).filter(|id| *id != follower).for_each(|id| cluster.nodes.kill(id));
            let has_no_leader =
                async || cluster.status(follower).await.leader.is_none().then_some(());
            testing::wait::until(&cluster.nodes[follower], has_no_leader).await;
        }
        let (span, trace, _) = caller(id);
        let mut request = Request::new(put("k", "v"));
        request.metadata_mut().insert("ensemble-route", "redirect".parse().unwrap());
        assert_eq!(span.scope(client.put(request)).await.unwrap_err().code(), code);
        let any = |spans: &[_]| (!spans.is_empty()).then_some(());
        let (_, spans) = collector.until(&trace, any).await;
        assert_eq!(spans[0].error.is_some(), is_error, "{spans:#?}");
    }
}

#[tokio::test]
async fn watch_that_its_client_cancels_is_not_an_error() {
    let (collector, cluster) = start(1, &[]).await;
    let channel = cluster.channel(1).await;
    let (span, trace, _) = caller(7);
    drop(span.scope(Stream::open(channel)).await);
    let (_, spans) = collector.until(&trace, |spans| spans.first().map(drop)).await;
    assert_eq!(spans[0].attributes["rpc.response.status_code"], "CANCELLED");
    assert_eq!(spans[0].error, None);
}

#[tokio::test]
async fn write_through_the_json_gateway_is_traced_and_counted() {
    let (collector, cluster) = start(1, &[]).await;
    let address = cluster.nodes.address(1);
    http::request(address, "POST", "/v3/kv/put", Some(r#"{"key":"YQ=="}"#)).unwrap();
    assert_eq!(http::served_requests(address, "POST /v3/kv/put", "OK"), 1);
    let has_write = |_: &[_]| {
        let spans = collector.spans();
        let request = spans.iter().find(|span| span.name == "POST /v3/kv/put")?;
        children_named(&spans, &request.id, "persist").first().map(drop)
    };
    collector.until("", has_write).await;
}

#[tokio::test]
async fn read_does_not_adopt_the_reads_of_other_clients() {
    let (collector, cluster) = start(3, &LONG_ELECTION_TIMEOUTS).await;
    cluster.leader_and_follower().await;
    let mut readers = JoinSet::new();
    for (reader, id) in (0..9).zip(cluster.nodes.ids().into_iter().cycle()) {
        let channel = cluster.channel(id).await;
        readers.spawn(async move {
            for read in 1..=20 {
                let (span, ..) = caller(reader * 20 + read);
                span.scope(KvClient::new(channel.clone()).range(get("k"))).await.unwrap();
            }
        });
    }
    readers.join_all().await;
    for number in 1..=180 {
        let (_, trace, root) = caller(number);
        let request = |spans: &[ReceivedSpan]| {
            Some(children_named(spans, &root, "etcdserverpb.KV/Range").first()?.node().to_owned())
        };
        let (node, spans) = collector.until(&trace, request).await;
        assert!(hops(&spans, "ReadIndex").iter().all(|(from, _)| *from == node), "{spans:#?}");
    }
}

/// Sends a load, and then one put on a new connection. Returns the spans of the load, and the
/// number of its requests that the node reports as skipped.
async fn trace_load(requests: usize, sampler: &str) -> (usize, usize) {
    let (collector, cluster) = start(1, &[("OTEL_TRACES_SAMPLER", sampler)]).await;
    let connect = async || KvClient::new(cluster.channel(1).await);
    let client = connect().await;
    let mut load = JoinSet::new();
    for mut client in vec![client; requests] {
        load.spawn(async move {
            client.delete_range(DeleteRangeRequest { key: "k".into(), ..<_>::default() }).await
        });
    }
    load.join_all().await;
    connect().await.put(put("k", "v")).await.unwrap();
    let has_put = |_: &[_]| collector.spans().iter().any(|span| span.name == PUT).then_some(());
    collector.until("", has_put).await;
    let spans = collector.spans();
    let skipped = spans.iter().filter_map(|span| span.attributes.get("ensemble.sampling.skipped"));
    let traced = spans.iter().filter(|span| span.name.ends_with("DeleteRange"));
    (traced.count(), skipped.map(|count| count.parse::<usize>().unwrap()).sum())
}

#[tokio::test]
async fn load_is_sampled_and_counted_unless_the_standard_variable_says_otherwise() {
    let (traced, skipped) = trace_load(600, "").await;
    assert!(0 < skipped && traced + skipped == 600, "{traced} traced, {skipped} skipped");
    assert_eq!(trace_load(600, "always_on").await, (600, 0));
}
