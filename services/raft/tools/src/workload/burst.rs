//! The overload fault: more commands, bytes and reads than the members accept at once.

use chassis::client::request;
use etcd::kv_client::KvClient;
use etcd::request_op::Request;
use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, call_at_once, read_at_once};
use proto::etcdserverpb as etcd;
use raft::client::txn::{has_revision, operations};
use raft_store::REQUEST_LIMIT;

use super::calls::{catch_up, connect_with_long_deadline};

const KEY: &str = "ensemble-test-absent";
const VALUE_BYTES: usize = 1 << 20;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "small transactions",
            send: |client, count| Box::pin(send(client, count, 0)),
        },
        Wave {
            count: 200,
            what: "transactions of 1.5 MiB",
            send: |client, count| Box::pin(send(client, count, REQUEST_LIMIT - 2 * KEY.len())),
        },
        Wave {
            count: 2_000,
            what: "unread gets of 1 MiB",
            send: |client, count| Box::pin(get(client, count)),
        },
    ],
    memory_mib: 768,
};

/// Returns two members. At least one is a follower, and each gets more than its limits.
async fn two_members(client: &Client) -> Result<Vec<String>, Failure> {
    let store = connect_with_long_deadline(client)?;
    let mut members = Vec::new();
    for address in client.addresses("raft") {
        // The workload may have removed a node.
        members.extend(catch_up(&store, &address).await.map(|_| address));
    }
    members.truncate(2);
    Ok(members)
}

/// Reads one large value, and deletes it afterward.
async fn get(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let store = connect_with_long_deadline(&client)?;
    let key = || "ensemble-test-large".into();
    let value = vec![0; VALUE_BYTES].into();
    store.send(etcd::PutRequest { key: key(), value, ..<_>::default() }).await?;
    let request = || request(etcd::RangeRequest { key: key(), ..<_>::default() }, BURST_TIMEOUT);
    let is_correct = |found: etcd::RangeResponse| {
        found.kvs.first().is_some_and(|entry| entry.value.len() == VALUE_BYTES)
    };
    let members = two_members(&client).await?;
    let path = "/etcdserverpb.KV/Range";
    let replies =
        read_at_once(&client.connector(), &members, count, path, request, is_correct).await?;
    store.send(etcd::DeleteRangeRequest { key: key(), ..<_>::default() }).await?;
    Ok(replies)
}

/// Sends writes whose condition fails. They go through the log like any other, but don't fill the
/// store or its history.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let members = two_members(&client).await?;
    let put = etcd::PutRequest { key: KEY.into(), value: vec![0; bytes].into(), ..<_>::default() };
    let txn = etcd::TxnRequest {
        compare: vec![has_revision(KEY, 1)],
        success: operations([Request::RequestPut(put)]),
        failure: Vec::new(),
    };
    let call = |channel, _| {
        let txn = txn.clone();
        async move {
            let has_put = KvClient::new(channel).txn(txn).await?.into_inner().succeeded;
            Ok(if has_put { Reply::Wrong("a false condition held".into()) } else { Reply::Served })
        }
    };
    call_at_once(&client.connector(), &members, count, call).await
}
