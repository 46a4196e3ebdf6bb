//! The fault test `ensemble test primes`: clients send random numbers while faults are injected,
//! and the checker compares every response with the expected one.

mod bugs;

use fault_test::{CheckResult, Client, Failure, History, NemesisConfig, Workload};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::client;
use crate::request::Request;

/// The fault test of the primes server.
pub static WORKLOAD: Workload = Workload {
    system: "primes",
    about: "Clients test numbers for primality, and request explanations.",
    client: |client| Box::pin(run_client(client)),
    finish: None,
    check: check_history,
    limits: &[],
    nemesis: NemesisConfig::of_processes("primes"),
    bugs: bugs::BUGS,
};

/// Returns a random operation and its input: a number of up to 80 bits, or one to explain.
fn random_request(random: &mut StdRng) -> (&'static str, Value) {
    let number = match random.random() {
        true => random.random_range(0..10_000),
        false => random.random::<u128>() >> random.random_range(48..128_u32),
    };
    match u32::try_from(number) {
        // The response names a factor, so that a response to another request is detected.
        Ok(number) if random.random() => {
            ("explain", json!({ "line": format!("explain {number}") }))
        }
        _ => ("isprime", json!({ "line": number.to_string() })),
    }
}

fn line(input: &Value) -> &str {
    input["line"].as_str().unwrap_or_default()
}

/// Returns the correct response to a line.
fn expected_response(line: &str) -> Value {
    match Request::parse(line) {
        Ok(request) => request.response().into(),
        Err(reason) => format!("error: {reason}").into(),
    }
}

async fn run_client(mut client: Client) -> Result<(), Failure> {
    let (addresses, deadline) =
        (client.other_addresses("primes", "port").await?, client.deadline());
    let mut connection = None;
    while client.next().await {
        let (operation, input) = random_request(&mut client.random);
        let call = client.begin(operation, &input);
        let exchange = async {
            let server = match &mut connection {
                Some(server) => server,
                None => connection.insert(client::Client::connect(&addresses[0], deadline).await?),
            };
            server.request(line(&input)).await
        };
        match exchange.await {
            Ok(response) => call.succeeded(response),
            Err(error) => {
                // Requests have no side effects. Reconnects, so that a late response is not taken
                // for the next one.
                call.failed(format!("{error:#}"));
                connection = None;
            }
        }
    }
    Ok(())
}

fn check_history(history: &History) -> Vec<CheckResult> {
    let title = "Every response is correct, and matches its request";
    vec![history.check_responses("primes/correct-responses", title, |input, response| {
        let (line, expected) = (line(input), expected_response(line(input)));
        let violation = || format!("the response to {line} is {expected}, not {response}");
        if *response == expected { Ok(()) } else { Err(violation()) }
    })]
}
