//! A member is removed while clients are connected to it.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use chassis::client::channel::Connector;
use proto::etcdserverpb::kv_client::KvClient;
use raft::client::{Client, Options};
use tokio::net::{TcpListener, TcpStream};
use tonic::{Code, Status};

use super::cluster::{RaftCluster, TEST_TIMEOUT, get_stale, put};
use super::watches::{Stream, watch_of};

/// Forwards each new connection to the target of that moment, as a Kubernetes Service does.
async fn start_balancer(target: Arc<Mutex<String>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let target = target.lock().unwrap().clone();
            tokio::spawn(async move {
                let mut node = TcpStream::connect(target).await.unwrap();
                // An error means that one side closed the connection.
                let _ = tokio::io::copy_bidirectional(&mut client, &mut node).await;
            });
        }
    });
    address
}

fn assert_removed(status: &Status) {
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(status.message().contains("was removed from the cluster"), "{status}");
}

#[tokio::test]
async fn removed_member_sends_its_clients_to_another_node() {
    let cluster = RaftCluster::start(3, &[]).await;
    let (leader, removed) = cluster.leader_and_follower().await;
    let target = Arc::new(Mutex::new(cluster.nodes.address(removed).to_owned()));
    let address = start_balancer(target.clone()).await;
    let channel = Connector::new(None).connect(&address, TEST_TIMEOUT).await.unwrap();
    let mut store = KvClient::new(channel.clone());
    let mut watch = Stream::open(channel).await;
    watch.create(watch_of("k")).await;

    cluster.remove(removed).await;
    assert_removed(&watch.failure().await);
    let stale = get_stale("k");
    assert_removed(&store.range(stale.clone()).await.unwrap_err());

    // The removed node closes the connection, and the next one goes elsewhere.
    cluster.nodes.address(leader).clone_into(&mut target.lock().unwrap());
    let started = Instant::now();
    while let Err(status) = store.range(stale.clone()).await {
        assert!(started.elapsed() < TEST_TIMEOUT, "still connected to the removed node: {status}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The typed client finds the other nodes even if it knows only the removed one.
    let options = Options { deadline: TEST_TIMEOUT, ..Options::default() };
    let client =
        Client::new(Connector::new(None), [cluster.nodes.address(removed)], options).unwrap();
    client.send_to_any(stale).await.unwrap();
    client.session().send(put("k", "1")).await.unwrap();
}

#[tokio::test]
async fn node_that_is_removed_right_after_joining_does_not_join_again() {
    let mut cluster = RaftCluster::start(3, &[]).await;
    cluster.run(4);
    cluster.wait_for_voter(4).await;
    cluster.remove(4).await;
    // Nothing signals that a node does not retry, so this waits for two retry intervals.
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.nodes.kill(4);
    let members = cluster.status(cluster.leader().await).await.members;
    assert_eq!(members.len(), 3, "{members:?}");
}
