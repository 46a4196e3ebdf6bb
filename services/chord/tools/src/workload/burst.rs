//! The overload fault: more saves, and more bytes, than the nodes accept at once.

use chord::client;
use chord_protocol::VALUE_LIMIT;
use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, call_at_once};
use proto::ensemble::chord::v1::SaveRequest;
use proto::ensemble::chord::v1::node_service_client::NodeServiceClient;

const KEYS: usize = 200;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "small saves",
            send: |client, count| Box::pin(send(client, count, 0)),
        },
        Wave {
            count: 200,
            what: "saves of 1 MiB",
            send: |client, count| Box::pin(send(client, count, VALUE_LIMIT)),
        },
    ],
    memory_mib: 512,
};

/// Saves keys through all nodes, and removes them afterward, so that no store fills up.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let addresses = client.addresses("chord-node");
    let key = |number: usize| format!("{}/burst-{}", client.run(), number % KEYS);
    let save = SaveRequest { value: vec![0; bytes].into(), overwrite: true, ..<_>::default() };
    let call = |channel, number| {
        let save = SaveRequest { key: key(number).into(), ..save.clone() };
        async move {
            let is_saved = NodeServiceClient::new(channel).save(save).await?.into_inner().saved;
            Ok(if is_saved { Reply::Served } else { Reply::Wrong("nothing was saved".into()) })
        }
    };
    let replies = call_at_once(&client, &addresses, count, call).await?;
    let ring = client::Client::new(&client.connector(), &addresses, BURST_TIMEOUT)?;
    for number in 0..count.min(KEYS) {
        ring.remove(key(number).as_bytes(), None).await?;
    }
    Ok(replies)
}
