//! The overload fault: more texts than a member spreads at once.

use fault_test::{Burst, Client, Failure, Reply, Wave, call_at_once};
use gossip::client::Spread;
use gossip_protocol::{STORE_LIMIT, TEXT_LIMIT};
use proto::ensemble::gossip::v1::PublishRequest;
use proto::ensemble::gossip::v1::gossip_service_client::GossipServiceClient;

/// Only the newest texts are sure to reach every member, so a wave must not displace its own.
const COUNT: usize = STORE_LIMIT * 9 / 10;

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
    ],
    memory_mib: 384,
};

/// Sends texts through two members. Keys would fill the map for good.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let call = |channel, _| async move {
        let text = PublishRequest { key: None, text: "x".repeat(bytes) };
        let spread = GossipServiceClient::new(channel).publish(text).await?;
        let Spread { reached, members, .. } = spread.into_inner();
        // A write doesn't wait for slow members. `gossip/same-rumors` checks that they get it too.
        if 2 * reached <= members {
            return Ok(Reply::Wrong(format!("a text reached only {reached} of {members} members")));
        }
        Ok(Reply::Served)
    };
    let mut members = client.addresses("gossip-node");
    members.truncate(2);
    call_at_once(&client, &members, count, call).await
}
