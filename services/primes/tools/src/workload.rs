//! The fault test `ensemble test primes`. While faults are injected, clients send numbers whose
//! correct response is known. The checkers share no code with the server, so they can catch a bug
//! in its algorithm.

mod burst;
mod numbers;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use fault_test::{
    CheckResult, Client, Failure, History, InKubernetes, NemesisConfig, Operation, Workload,
    check_progress,
};
use primes::client;
use serde::{Deserialize, Serialize};

/// The deadline of a request. It is long, so that a busy machine does not miss it.
const DEADLINE: Duration = Duration::from_secs(10);
/// The number of requests after the last fault.
const FINAL_REQUESTS: usize = 200;

/// The fault test of the primes server.
pub(crate) static WORKLOAD: Workload = Workload {
    system: "primes",
    about: "Clients send primes, products and pseudoprimes, and request explanations.",
    client: |client| Box::pin(run_client(client)),
    finish: Some(|client| Box::pin(finish(client))),
    check: |history| vec![check_correctness(history), check_no_lost_requests(history)],
    limits: &[
        (
            "primes/correct-responses",
            "A 10 ms delay within a connection's first line splits it in two; above 64 bits the \
             test is probabilistic, but no composite is known to pass it",
        ),
        (
            "primes/progress",
            "Within 10 s, unless an earlier fault has broken the connection or slow requests keep \
             all workers busy",
        ),
        ("primes/busy-workers", "None"),
    ],
    nemesis: NemesisConfig { burst: Some(&burst::BURST), ..NemesisConfig::of_processes("primes") },
    at_endpoints: None,
    in_kubernetes: InKubernetes::Unsupported {
        reason: "its clients use a TCP port that the test does not forward",
    },
};

/// The input of an operation: a request and its correct response.
#[derive(Serialize, Deserialize)]
struct Case<'a> {
    line: &'a str,
    expected: &'a str,
}

async fn run_client(mut client: Client) -> Result<(), Failure> {
    let address = client.other_addresses("primes", "port").await?.remove(0);
    let mut connection = None;
    while client.next().await {
        send_request(&mut client, &address, &mut connection).await;
    }
    Ok(())
}

/// Sends requests after the last fault, when nothing excuses a lost one.
async fn finish(mut client: Client) -> Result<(), Failure> {
    let address = client.other_addresses("primes", "port").await?.remove(0);
    let mut connection = None;
    for _ in 0..FINAL_REQUESTS {
        send_request(&mut client, &address, &mut connection).await;
    }
    Ok(())
}

/// Sends a random request, and records it in the history.
async fn send_request(client: &mut Client, address: &str, connection: &mut Option<client::Client>) {
    let (line, expected) = numbers::random_request(&mut client.random);
    let name = if line.starts_with("explain") { "explain" } else { "isprime" };
    let operation = client.begin(name, Case { line: &line, expected: &expected });
    let exchange = async {
        let server = match connection {
            Some(server) => server,
            None => connection.insert(client::Client::connect(address, DEADLINE).await?),
        };
        let response = server.request(&line).await?;
        ensure!(!is_rejection(&response), response);
        Ok(response)
    };
    match exchange.await {
        Ok(response) => operation.succeeded(response),
        Err(error) => {
            // Requests have no side effects. Reconnects, so that a late response is not taken for
            // the next one.
            operation.failed(format!("{error:#}"));
            *connection = None;
        }
    }
}

/// Whether the server has responded that it has no room for the client or for its request.
fn is_rejection(response: &str) -> bool {
    response.starts_with("error: ") && response.contains("; retry later")
}

fn check_correctness(history: &History) -> CheckResult {
    let title = "Every response is correct and matches its request";
    history.check_responses("primes/correct-responses", title, |input, response| {
        let Case { line, expected } = Case::deserialize(input)?;
        let violation =
            || anyhow!("the response to {line:?} is {response} instead of {expected:?}");
        if response == expected { Ok(()) } else { Err(violation()) }
    })
}

fn check_no_lost_requests(history: &History) -> CheckResult {
    let mut previous_starts = BTreeMap::new();
    let mut fault_free = Vec::new();
    for (index, operation) in history.operations.iter().enumerate() {
        // A fault since the client's previous request may have broken its connection.
        let previous = previous_starts.insert(operation.client, operation.began_us);
        let began_us = previous.unwrap_or(operation.began_us);
        if history.is_fault_free(&Operation { began_us, ..operation.clone() }) {
            fault_free.push((index, operation));
        }
    }
    let title = "Every request gets a response when no fault is active";
    check_progress("primes/progress", title, fault_free.into_iter(), |_, error| {
        Some(format!("a request failed although no fault was active: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use fault_test::{Fault, FaultKind, Outcome, Verdict};
    use serde_json::json;

    use super::*;

    /// Requests for 561 at the times 0, 10, 20 and so on. `None` is a request without a response.
    fn history(responses: &[Option<&str>]) -> History {
        let operation = |(began_us, response): (u64, &Option<&str>)| Operation {
            client: 0,
            name: "isprime",
            input: json!({ "line": "561", "expected": "is not prime" }),
            began_us,
            ended_us: began_us + 1,
            outcome: response.map_or(Outcome::Failed("closed".to_owned()), |text| {
                Outcome::Succeeded(text.into())
            }),
        };
        let operations = (0..).step_by(10).zip(responses).map(operation).collect();
        History { operations, faults: Vec::new() }
    }

    #[test]
    fn wrong_response_is_a_violation() {
        let verdict = |response| check_correctness(&history(&[Some(response)])).verdict();
        assert_eq!(verdict("is not prime"), Verdict::Passed);
        assert_eq!(verdict("is prime"), Verdict::Failed);
    }

    #[test]
    fn only_the_first_request_after_a_kill_may_be_lost() {
        let kill = Fault { recovered_us: 7, ..Fault::new(FaultKind::Kill, &[], 3..5) };
        let verdict = |responses| {
            check_no_lost_requests(&History { faults: vec![kill.clone()], ..history(responses) })
                .verdict()
        };
        assert_eq!(verdict(&[Some("is not prime"), None, Some("is not prime")]), Verdict::Passed);
        assert_eq!(verdict(&[Some("is not prime"), None, None]), Verdict::Failed);
    }
}
