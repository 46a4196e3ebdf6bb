//! The overload fault: more clients than a node queues. No request is large, so one wave is enough.

use fault_test::{Burst, Client, Failure, Reply, Wave, call_at_once};
use proto::ensemble::tokenring::v1::lock_service_client::LockServiceClient;
use proto::ensemble::tokenring::v1::{LockRequest, UnlockRequest};

use super::ROLE;

/// The length of the longest label.
const LABEL_BYTES: usize = 200;

pub(super) static BURST: Burst = Burst {
    waves: &[Wave {
        count: 3_000,
        what: "lock requests with the longest label",
        send: |client, count| Box::pin(send(client, count)),
    }],
    memory_mib: 384,
};

/// Waits for the lock at one node. Releasing it succeeds only if the client has really held it.
async fn send(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let call = |channel, _| async move {
        let mut node = LockServiceClient::new(channel);
        let request = LockRequest { label: "x".repeat(LABEL_BYTES), ..<_>::default() };
        let fencing_token = node.lock(request).await?.into_inner().fencing_token;
        node.unlock(UnlockRequest { fencing_token }).await.map(|_| Reply::Served)
    };
    call_at_once(&client.connector(), &client.addresses(ROLE)[..1], count, call).await
}
