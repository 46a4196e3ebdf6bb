//! The overload fault: more clients than the server accepts, and more of the slowest numbers than
//! its workers can test in time.

use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, at_once};
use primes::client;

use super::is_rejection;

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "clients with a small number",
            send: |client, count| Box::pin(send(client, count, "7".to_owned(), "is prime")),
        },
        Wave {
            count: 1_000,
            what: "primes of 1,000 digits",
            // 10^999 + 7 is the smallest such prime.
            send: |client, count| {
                Box::pin(send(client, count, format!("1{:0>999}", 7), "is probably prime"))
            },
        },
    ],
    memory_mib: 128,
};

async fn send(
    client: Client,
    count: usize,
    line: String,
    expected: &'static str,
) -> Result<Vec<Reply>, Failure> {
    let address = client.other_addresses("primes", "port").await?.remove(0);
    let request = |_| {
        let address = address.clone();
        let line = line.clone();
        let exchange = async move {
            client::Client::connect(&address, BURST_TIMEOUT).await?.request(&line).await
        };
        async move {
            match exchange.await {
                Ok(response) if response == expected => Reply::Served,
                Ok(response) if is_rejection(&response) => Reply::Rejected,
                Ok(response) => Reply::Wrong(format!("the response is {response:?}")),
                Err(error) => Reply::Wrong(format!("{error:#}")),
            }
        }
    };
    Ok(at_once(count, request).await)
}
