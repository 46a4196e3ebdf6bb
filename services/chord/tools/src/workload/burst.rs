//! The overload fault: more saves, bytes and finds than the nodes accept at once.

use chassis::client::request;
use chord::client;
use chord_protocol::VALUE_LIMIT;
use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, call_at_once, read_at_once};
use proto::ensemble::chord::v1::node_service_client::NodeServiceClient;
use proto::ensemble::chord::v1::{FindRequest, FindResponse, SaveRequest};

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
        Wave {
            count: 1_200,
            what: "unread finds of 1 MiB",
            send: |client, count| Box::pin(find(client, count)),
        },
    ],
    memory_mib: 512,
};

/// Finds one large value through all nodes, so that its owner sends it to all of them.
async fn find(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let addresses = client.addresses("chord-node");
    let ring = client::Client::new(&client.connector(), &addresses, BURST_TIMEOUT)?;
    let key = format!("{}/burst-large", client.run());
    ring.save(key.as_bytes(), &vec![0; VALUE_LIMIT], true, None).await?;
    let request =
        || request(FindRequest { key: key.clone().into(), ..<_>::default() }, BURST_TIMEOUT);
    let is_correct = |found: FindResponse| found.value().len() == VALUE_LIMIT;
    let path = "/ensemble.chord.v1.NodeService/Find";
    let replies =
        read_at_once(&client.connector(), &addresses, count, path, request, is_correct).await?;
    ring.remove(key.as_bytes(), None).await?;
    Ok(replies)
}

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
    let replies = call_at_once(&client.connector(), &addresses, count, call).await?;
    let ring = client::Client::new(&client.connector(), &addresses, BURST_TIMEOUT)?;
    for number in 0..count.min(KEYS) {
        ring.remove(key(number).as_bytes(), None).await?;
    }
    Ok(replies)
}
