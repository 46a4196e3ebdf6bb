//! The overload fault: more posts, and more bytes, than a node queues.

use fault_test::{Burst, Client, Failure, Reply, Wave, call_at_once};
use multicast::client::pb::SendRequest;
use multicast_protocol::{MAX_POST_BYTES, Post};
use proto::ensemble::multicast::v1::multicast_service_client::MulticastServiceClient;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "small posts",
            send: |client, count| Box::pin(send(client, count, 0)),
        },
        Wave {
            count: 400,
            what: "posts of 32 KiB",
            send: |client, count| Box::pin(send(client, count, MAX_POST_BYTES)),
        },
    ],
    memory_mib: 384,
};

/// Sends posts of at least this size through one node. They have no name, so the workload's
/// watches ignore them.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let empty = Post { author: 0, sequence: 1, name: String::new(), texts: vec![String::new()] };
    let text = "x".repeat(bytes.saturating_sub(empty.size()));
    let call = |channel, _| {
        // An author sends only one post at a time.
        let author = chassis::seed();
        let post = SendRequest { author, sequence: 1, texts: vec![text.clone()], ..<_>::default() };
        async move { MulticastServiceClient::new(channel).send(post).await.map(|_| Reply::Served) }
    };
    call_at_once(&client.connector(), &client.addresses("multicast-node")[..1], count, call).await
}
