//! The overload fault: more texts than a member spreads at once, and more lists than it can hold.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chassis::client::request;
use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, call_at_once, read_at_once};
use gossip::client::Watch;
use gossip_protocol::{STORE_LIMIT, TEXT_LIMIT};
use proto::ensemble::gossip::v1::gossip_service_client::GossipServiceClient;
use proto::ensemble::gossip::v1::{ListRequest, ListResponse, PublishRequest};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::{CONVERGENCE_TIMEOUT, monitor};

/// Only the newest texts are sure to reach every member, so a wave must not displace its own.
const COUNT: usize = STORE_LIMIT * 9 / 10;
/// All runs share these keys, because even a deleted key keeps its place in the map.
const PREFIX: &str = "ensemble-test-burst/";
const KEYS: usize = 200;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: COUNT,
            what: "empty texts",
            send: |client, count| Box::pin(send(client, count, 0)),
        },
        Wave {
            count: COUNT,
            what: "texts of 1 KiB",
            send: |client, count| Box::pin(send(client, count, TEXT_LIMIT)),
        },
        Wave {
            count: 2_500,
            what: "unread lists of 200 KiB",
            send: |client, count| Box::pin(list(client, count)),
        },
    ],
    memory_mib: 384,
};

/// Sends texts through two members, and checks that each accepted text arrives at every member.
/// The responses can't show that, because a write waits for reports only for a second.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let mut watching = JoinSet::new();
    let mut arrivals = Vec::new();
    for node in client.nodes("gossip-node") {
        let watch = monitor::connect(&client, &node, BURST_TIMEOUT)?.watch(None).await?;
        let (sender, versions) = mpsc::channel(4 * STORE_LIMIT);
        watching.spawn(forward_texts(watch, sender));
        arrivals.push((node.service, versions));
    }
    let accepted = Arc::new(Mutex::new(BTreeSet::new()));
    let call = |channel, _| {
        let accepted = accepted.clone();
        async move {
            let text = PublishRequest { key: None, text: "x".repeat(bytes) };
            let spread = GossipServiceClient::new(channel).publish(text).await?.into_inner();
            accepted.lock().expect("not poisoned").insert(spread.version);
            Ok(Reply::Served)
        }
    };
    let mut members = client.addresses("gossip-node");
    members.truncate(2);
    let mut replies = call_at_once(&client.connector(), &members, count, call).await?;
    let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
    for (member, mut versions) in arrivals {
        let mut missing = accepted.lock().expect("not poisoned").clone();
        while !missing.is_empty()
            && let Ok(Some(version)) = timeout_at(deadline, versions.recv()).await
        {
            missing.remove(&version);
        }
        let lost = |version| Reply::Wrong(format!("the text {version} never arrived at {member}"));
        replies.extend(missing.iter().map(lost));
    }
    Ok(replies)
}

/// Keeps reading a watch during the wave, because a member drops the rumors of a slow watcher.
async fn forward_texts(mut watch: Watch, versions: mpsc::Sender<String>) {
    while let Ok(response) = watch.next().await {
        if let Some(text) = response.rumor.filter(|rumor| rumor.key.is_none()) {
            let _ = versions.send(text.version).await;
        }
    }
}

/// Lists keys at one member, after writing those that it lacks.
async fn list(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let node = client.nodes("gossip-node").remove(0);
    let member = monitor::connect(&client, &node, BURST_TIMEOUT)?;
    for number in member.list(PREFIX).await?.len()..KEYS {
        member.publish(Some(&format!("{PREFIX}{number}")), &"x".repeat(TEXT_LIMIT)).await?;
    }
    let request = || request(ListRequest { prefix: PREFIX.into() }, BURST_TIMEOUT);
    let is_correct = |list: ListResponse| list.entries.len() == KEYS;
    let path = "/ensemble.gossip.v1.GossipService/List";
    read_at_once(&client.connector(), &[node.address], count, path, request, is_correct).await
}
