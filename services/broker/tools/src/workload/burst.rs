//! The overload fault: more clients than the broker accepts, and more bytes than it can receive and
//! queue.

use bytes::Bytes;
use fault_test::{Burst, Client, Failure, Reply, Wave, at_once};

/// Parts of the errors with which the broker says that it is overloaded.
const REJECTIONS: [&str; 4] =
    ["too many connections", "the broker is full", "the broker has no memory", "are too busy"];
const REQUEST: &str = "gcd 12 18";

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "clients with a short request",
            send: |client, count| Box::pin(send(client, count, REQUEST.len())),
        },
        Wave {
            count: 40,
            what: "requests of 16 MiB",
            send: |client, count| Box::pin(send(client, count, 16 << 20)),
        },
    ],
    memory_mib: 768,
};

/// Sends requests that are padded with spaces to this many bytes.
async fn send(client: Client, count: usize, bytes: usize) -> Result<Vec<Reply>, Failure> {
    let addresses = client.other_addresses("broker", "service_port").await?;
    let line = Bytes::from(REQUEST.to_owned() + &" ".repeat(bytes - REQUEST.len()));
    let request = |_| {
        let addresses = addresses.clone();
        let line = line.clone();
        let exchange =
            async move { broker::Client::connect(&addresses).await?.request(line).await };
        async {
            match exchange.await.map_err(|error| format!("{error:#}")) {
                Ok(reply) if reply == ["gcd for 12 18 is 6"] => Reply::Served,
                Ok(reply) => Reply::Wrong(format!("the reply is {reply:?}")),
                Err(error) if REJECTIONS.iter().any(|part| error.contains(part)) => Reply::Rejected,
                Err(error) => Reply::Wrong(error),
            }
        }
    };
    Ok(at_once(count, request).await)
}
