//! The fault test `ensemble test text`: clients send random requests while faults are injected.
//!
//! Each request is built from its correct response: for example, the text for a `Split` request is
//! made by joining the expected parts. The checkers therefore share no code with the server, and
//! can catch a bug in its algorithms.

mod burst;

use std::time::Duration;

use anyhow::anyhow;
use fault_test::{
    CheckResult, Client, Failure, History, InKubernetes, NemesisConfig, Workload, check_progress,
};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use text::client;

/// Grapheme clusters. Most have several code points, and none merges with its neighbor.
const GRAPHEMES: [&str; 8] = ["a", "ß", " ", "e\u{301}", "👩‍👩‍👧", "👍🏽", "🇩🇪", "\r\n"];
/// Numbers and whether they are prime. The composite ones pass the Fermat test.
const HARD_NUMBERS: [(u64, bool); 4] = [
    (3 * 11 * 17, false),
    (149_491 * 747_451 * 34_233_211, false),
    ((1 << 61) - 1, true),
    (u64::MAX - 58, true),
];
/// The deadline of a request. It is long, so that a busy machine does not miss it.
const DEADLINE: Duration = Duration::from_secs(10);
/// The number of requests after the last fault.
const FINAL_REQUESTS: usize = 200;

/// The fault test of the text service.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "text",
    about: "Clients reverse and split text, and test numbers for primality.",
    client: |client| Box::pin(run_client(client)),
    finish: Some(|client| Box::pin(finish(client))),
    check: |history| vec![check_correctness(history), check_no_lost_requests(history)],
    limits: &[
        ("text/correct-responses", "None"),
        ("text/progress", "Within 10 s"),
        (
            "text/one-outcome",
            "A request has neither outcome if the server crashes while handling it",
        ),
    ],
    nemesis: NemesisConfig { burst: Some(&burst::BURST), ..NemesisConfig::of_processes("text") },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Supported { side_effects: "It stores nothing." },
};

/// The input of an operation: a request and its correct response.
#[derive(Serialize, Deserialize)]
struct Case {
    #[serde(flatten)]
    request: Request,
    expected: Value,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Request {
    Split { text: String, delimiter: String },
    Reverse { text: String },
    IsPrime { numbers: Vec<u64> },
}

/// Returns the name and the input of a random operation.
fn random_request(random: &mut StdRng) -> (&'static str, Case) {
    match random.random_range(0..4) {
        0 => {
            let mut graphemes = draw(random, &GRAPHEMES, 10);
            let request = Request::Reverse { text: graphemes.concat() };
            graphemes.reverse();
            ("reverse", Case { request, expected: graphemes.concat().into() })
        }
        1 => {
            let parts = draw(random, &["", "a", "two words", "🇩🇪"], 6);
            let delimiter = draw(random, &[",", " | ", "→"], 1)[0];
            let text = parts.join(delimiter);
            let request = Request::Split { text, delimiter: delimiter.to_owned() };
            ("split", Case { request, expected: parts.into() })
        }
        2 => {
            let words = draw(random, &["a", "b,c", "noël"], 6);
            let text = format!(" {}\n", words.join(" \t"));
            let request = Request::Split { text, delimiter: String::new() };
            ("split", Case { request, expected: words.into() })
        }
        _ => {
            let small = random.random_range(0..1_000_u64);
            let is_prime = small > 1 && (2..small).all(|divisor| !small.is_multiple_of(divisor));
            let cases = draw(random, &HARD_NUMBERS, 2).into_iter().chain([(small, is_prime)]);
            let (numbers, expected): (Vec<_>, Vec<_>) = cases.unzip();
            ("isprime", Case { request: Request::IsPrime { numbers }, expected: expected.into() })
        }
    }
}

fn draw<T: Copy>(random: &mut StdRng, choices: &[T], count: usize) -> Vec<T> {
    (0..count).filter_map(|_| choices.choose(random).copied()).collect()
}

async fn run_client(mut client: Client) -> Result<(), Failure> {
    let servers = client::Client::new(client.connector(), &client.addresses("text"), DEADLINE)?;
    while client.next().await {
        send_request(&mut client, &servers).await;
    }
    Ok(())
}

/// Sends requests after the last fault, when nothing excuses a lost one.
async fn finish(mut client: Client) -> Result<(), Failure> {
    let servers = client::Client::new(client.connector(), &client.addresses("text"), DEADLINE)?;
    for _ in 0..FINAL_REQUESTS {
        send_request(&mut client, &servers).await;
    }
    Ok(())
}

/// Sends a random request, and records it in the history.
async fn send_request(client: &mut Client, servers: &client::Client) {
    let (name, input) = random_request(&mut client.random);
    let operation = client.begin(name, &input);
    let response = match &input.request {
        Request::Reverse { text } => servers.reverse(text).await.map(Value::from),
        Request::Split { text, delimiter } => servers.split(text, delimiter).await.map(Value::from),
        Request::IsPrime { numbers } => servers.are_prime(numbers).await.map(Value::from),
    };
    match response {
        Ok(response) => operation.succeeded(response),
        // Requests have no side effects, so the outcome is never unknown.
        Err(error) => operation.failed(error),
    }
}

fn check_correctness(history: &History) -> CheckResult {
    let title = "Every response is correct and matches its request";
    history.check_responses("text/correct-responses", title, |input, response| {
        let expected = &Case::deserialize(input)?.expected;
        let violation = || anyhow!("the response is {response} instead of {expected}");
        if response == expected { Ok(()) } else { Err(violation()) }
    })
}

fn check_no_lost_requests(history: &History) -> CheckResult {
    let operations = history.operations.iter().enumerate();
    let fault_free = operations.filter(|(_, operation)| history.is_fault_free(operation));
    let title = "Every request gets a response when no fault is active";
    check_progress("text/progress", title, fault_free, |_, error| {
        Some(format!("a request failed although no fault was active: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use fault_test::{Operation, Outcome, Verdict};
    use serde_json::json;

    use super::*;

    #[test]
    fn wrong_response_and_lost_request_are_violations() {
        let verdicts = |outcome| {
            let name = "reverse";
            let input = json!({ "text": "ab", "expected": "ba" });
            let operation = Operation { client: 0, name, input, began_us: 1, ended_us: 2, outcome };
            let history = History { operations: vec![operation], faults: Vec::new() };
            [check_correctness(&history).verdict(), check_no_lost_requests(&history).verdict()]
        };
        assert_eq!(verdicts(Outcome::Succeeded(json!("ba"))), [Verdict::Passed; 2]);
        assert_eq!(verdicts(Outcome::Succeeded(json!("ab")))[0], Verdict::Failed);
        assert_eq!(verdicts(Outcome::Failed("timed out".to_owned()))[1], Verdict::Failed);
    }
}
