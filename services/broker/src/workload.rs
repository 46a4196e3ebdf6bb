//! The fault test `ensemble test broker`: clients pipeline requests while faults are injected, and
//! the checker compares every reply with the expected one.

mod bugs;

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use fault_test::{
    CheckResult, Client, Failure, History, NemesisConfig, PendingOperation, Workload,
};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::worker::{GCD, IS_PRIME};
use crate::zmtp::Connection;

/// Numbers are below this bound, which makes repetitions rare.
const NUMBER_LIMIT: u64 = 1 << 30;
/// The maximum number of requests that a client has in flight.
const REQUESTS_LIMIT: usize = 4;

/// The fault test of the broker.
pub static WORKLOAD: Workload = Workload {
    system: "broker",
    about: "Clients send several `isprime` and `gcd` requests at once.",
    client: |client| Box::pin(run_client(client)),
    finish: None,
    check: check_history,
    limits: &[],
    nemesis: NemesisConfig {
        max_faulty: |nodes| nodes,
        is_target: |view| view["service_port"].is_u64(),
        ..NemesisConfig::of_processes("broker")
    },
    bugs: bugs::BUGS,
};

/// Returns a random operation and its input.
fn random_request(random: &mut StdRng) -> (&'static str, Value) {
    let mut number = || random.random_range(0..NUMBER_LIMIT);
    match number() % 2 {
        0 => ("isprime", json!({ "line": format!("isprime {}", number()) })),
        _ => ("gcd", json!({ "line": format!("gcd {} {}", 12 * number(), 18 * number()) })),
    }
}

fn line(input: &Value) -> &str {
    input["line"].as_str().unwrap_or_default()
}

/// Returns the correct reply to a line.
fn expected_reply(line: &str) -> String {
    if line.starts_with(GCD.service) { GCD.reply(line) } else { IS_PRIME.reply(line) }
}

async fn run_client(mut client: Client) -> Result<(), Failure> {
    let addresses = client.other_addresses("broker", "service_port").await?;
    let (mut connection, mut serial) = (None, 0_u64);
    while client.next().await {
        let mut pending = BTreeMap::new();
        for _ in 0..client.random.random_range(1..=REQUESTS_LIMIT) {
            let (name, input) = random_request(&mut client.random);
            let operation = client.begin(name, &input);
            serial += 1;
            let id = Bytes::copy_from_slice(&serial.to_be_bytes());
            pending.insert(id, (line(&input).to_owned(), operation));
        }
        let exchange = async {
            let broker = match &mut connection {
                Some(broker) => broker,
                None => connection.insert(Connection::open(&addresses[0], "DEALER").await?),
            };
            send_all(&client, broker, &mut pending).await
        };
        if !matches!(timeout(client.deadline(), exchange).await, Ok(Ok(()))) {
            // Late replies are dropped with the connection.
            connection = None;
        }
    }
    Ok(())
}

/// Pipelines requests, and waits for all replies. The broker returns the id of a request in the
/// envelope of its reply.
async fn send_all(
    client: &Client,
    broker: &mut Connection,
    pending: &mut BTreeMap<Bytes, (String, PendingOperation)>,
) -> io::Result<()> {
    for (id, (line, _)) in &*pending {
        broker.send(&[id.clone(), Bytes::new()], &[line.clone().into()]).await?;
    }
    while !pending.is_empty() {
        let frames = broker.receive().await?;
        let reply = frames.last().map(|text| String::from_utf8_lossy(text)).unwrap_or_default();
        match frames.first().and_then(|id| pending.remove(id)) {
            Some((_, operation)) if reply.starts_with("error: ") => operation.failed(reply),
            Some((_, operation)) => operation.succeeded(reply),
            None => client.begin("nothing", json!({})).succeeded(reply),
        }
    }
    Ok(())
}

fn check_history(history: &History) -> Vec<CheckResult> {
    let title = "Every reply is correct, and is the only one to its request";
    vec![history.check_responses("broker/correct-replies", title, |input, reply| {
        let line = line(input);
        match expected_reply(line) {
            _ if line.is_empty() => Err(format!("there is no request for the reply {reply}")),
            expected if *reply == expected => Ok(()),
            expected => Err(format!("the reply to {line} is {expected}, not {reply}")),
        }
    })]
}
