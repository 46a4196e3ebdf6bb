//! The overload fault: more requests, and more bytes, than the leader can serve and queue.

use std::time::Duration;

use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, at_once};
use overlay::PAYLOAD_LIMIT;
use overlay::client::{Error, Operation, Team};

use super::{MARGIN, connect};

/// The default timeout of a request.
const DEADLINE: Duration = Duration::from_secs(10);
const CONNECTIONS: usize = 10;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 2_000,
            what: "empty requests",
            send: |client, count| Box::pin(send(client, count, 0)),
        },
        Wave {
            count: 60,
            what: "requests of 8 MiB",
            send: |client, count| Box::pin(send(client, count, PAYLOAD_LIMIT)),
        },
    ],
    memory_mib: 768,
};

/// Sends the operation `process`, in which every process gets the whole payload.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS.min(count) {
        let leader = connect(&client).await?;
        // The leader would close a connection that is still unused while the wave is being encoded.
        leader.load(BURST_TIMEOUT).await?;
        connections.push(leader);
    }
    let request = |number: usize| {
        let leader = connections[number % CONNECTIONS].clone();
        let operation = Operation::Process;
        let team = Team::Unspecified;
        async move {
            match leader
                .forward_with_margin(vec![0; bytes], operation, team, DEADLINE, MARGIN)
                .await
            {
                Ok(response) if response.complete => Reply::Served,
                Ok(response) => Reply::Wrong(format!("the result is {:?}", response.result)),
                Err(Error::Exhausted(_)) => Reply::Rejected,
                Err(error) => Reply::Wrong(error.to_string()),
            }
        }
    };
    Ok(at_once(count, request).await)
}
