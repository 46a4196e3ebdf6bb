//! What `ensemble test broker` does: clients send several requests at once, and compare the
//! answers.

mod bugs;

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use fault_test::{CallInProgress, CheckResult, Client, Failure, History, NemesisConfig, Workload};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::worker::{GCD, IS_PRIME};
use crate::zmtp::Connection;

/// Numbers are below this, so that few are drawn twice.
const NUMBERS: u64 = 1 << 30;
/// The most requests that a client sends at once.
const REQUESTS_LIMIT: usize = 4;

/// The proof of the broker.
pub static WORKLOAD: Workload = Workload {
    system: "broker",
    about: "Clients have numbers tested and common divisors computed, several at once.",
    client: |client| Box::pin(ask(client)),
    finish: None,
    judge,
    faults: NemesisConfig {
        at_once: |nodes| nodes,
        is_target: |view| view["service_port"].is_u64(),
        ..NemesisConfig::of_processes("broker")
    },
    bugs: bugs::BUGS,
};

/// Draws an operation and its input.
fn request(random: &mut StdRng) -> (&'static str, Value) {
    let mut number = || random.random_range(0..NUMBERS);
    match number() % 2 {
        0 => ("isprime", json!({ "line": format!("isprime {}", number()) })),
        _ => ("gcd", json!({ "line": format!("gcd {} {}", 12 * number(), 18 * number()) })),
    }
}

fn line(input: &Value) -> &str {
    input["line"].as_str().unwrap_or_default()
}

/// The right answer to a line.
fn answer(line: &str) -> String {
    if line.starts_with(GCD.kind) { GCD.answer(line) } else { IS_PRIME.answer(line) }
}

async fn ask(mut client: Client) -> Result<(), Failure> {
    let addresses = client.other_addresses("broker", "service_port").await?;
    let (mut connection, mut serial) = (None, 0_u64);
    while client.next().await {
        let mut calls = BTreeMap::new();
        for _ in 0..client.random.random_range(1..=REQUESTS_LIMIT) {
            let (operation, input) = request(&mut client.random);
            let call = client.begin(operation, &input);
            serial += 1;
            let id = Bytes::copy_from_slice(&serial.to_be_bytes());
            calls.insert(id, (line(&input).to_owned(), call));
        }
        let asking = async {
            let broker = match &mut connection {
                Some(broker) => broker,
                None => connection.insert(Connection::open(&addresses[0], "DEALER").await?),
            };
            ask_all(&client, broker, &mut calls).await
        };
        if !matches!(timeout(client.deadline(), asking).await, Ok(Ok(()))) {
            // Late answers are lost with the connection.
            connection = None;
        }
    }
    Ok(())
}

/// Sends requests at once, and waits for the answer to each. The broker returns the id of a request
/// with its answer.
async fn ask_all(
    client: &Client,
    broker: &mut Connection,
    calls: &mut BTreeMap<Bytes, (String, CallInProgress)>,
) -> io::Result<()> {
    for (id, (line, _)) in &*calls {
        broker.send(&[id.clone(), Bytes::new()], &[line.clone().into()]).await?;
    }
    while !calls.is_empty() {
        let frames = broker.receive().await?;
        let answer = frames.last().map(|text| String::from_utf8_lossy(text)).unwrap_or_default();
        match frames.first().and_then(|id| calls.remove(id)) {
            Some((_, call)) if answer.starts_with("error: ") => call.failed(answer),
            Some((_, call)) => call.answered(answer),
            None => client.begin("nothing", json!({})).answered(answer),
        }
    }
    Ok(())
}

fn judge(history: &History) -> Vec<CheckResult> {
    let title = "Every answer is right, and belongs to its request, which has no other";
    vec![history.check_responses("broker/right-answers", title, |input, answer| {
        let line = line(input);
        match self::answer(line) {
            _ if line.is_empty() => Err(format!("there is no request for the answer {answer}")),
            expected if *answer == expected => Ok(()),
            expected => Err(format!("the answer to {line} is {expected}, not {answer}")),
        }
    })]
}
