//! The overload fault: more commands, and more bytes, than the members accept at once.

use etcd::kv_client::KvClient;
use etcd::request_op::Request;
use fault_test::{Burst, Client, Failure, Reply, Wave, call_at_once};
use proto::etcdserverpb as etcd;
use raft::client::txn::{has_revision, operations};
use raft_store::REQUEST_LIMIT;

use super::calls::{catch_up, connect_with_long_deadline};

const KEY: &str = "ensemble-test-absent";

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
    ],
    memory_mib: 768,
};

/// Sends writes whose condition fails. They go through the log like any other, but don't fill the
/// store or its history.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let store = connect_with_long_deadline(&client)?;
    let mut members = Vec::new();
    for address in client.addresses("raft") {
        // The workload may have removed a node.
        members.extend(catch_up(&store, &address).await.map(|_| address));
    }
    // At least one of two is a follower, and each gets more than its limits.
    members.truncate(2);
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
    call_at_once(&client, &members, count, call).await
}
