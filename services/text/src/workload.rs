//! The fault test `ensemble test text`: clients send random requests while faults are injected, and
//! the checker compares every response with the expected one.

mod bugs;

use fault_test::{CheckResult, Client, Failure, History, NemesisConfig, Workload};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::{client, operations};

/// The words of the random texts. Some have grapheme clusters of several code points.
const WORDS: [&str; 6] = ["noe\u{301}l", "👩‍👩‍👧", "🇩🇪", "a,b", "two words", ""];

/// The fault test of the text service.
pub static WORKLOAD: Workload = Workload {
    system: "text",
    about: "Clients reverse and split texts, and test numbers for primality.",
    client: |client| Box::pin(run_client(client)),
    finish: None,
    check: check_history,
    limits: &[],
    nemesis: NemesisConfig::of_processes("text"),
    bugs: bugs::BUGS,
};

/// Returns a random operation and its input.
fn random_request(random: &mut StdRng) -> (&'static str, Value) {
    let words = (0..4).filter_map(|_| WORDS.choose(random).copied()).collect::<Vec<_>>();
    // The number makes each text unique, so that a response to another request is detected.
    let text = format!("{} {}", words.join(","), random.random::<u32>());
    match random.random_range(0..3) {
        0 => ("reverse", json!({ "text": text })),
        1 => ("split", json!({ "text": text, "delimiter": (["", ","].choose(random)) })),
        _ => {
            let number = |_| random.random::<u64>() >> random.random_range(0..64_u32);
            ("isprime", json!({ "numbers": (0..5).map(number).collect::<Vec<_>>() }))
        }
    }
}

/// Returns the correct response to an input.
fn expected_response(input: &Value) -> Value {
    let text = |name: &str| input[name].as_str();
    match (text("text"), text("delimiter")) {
        (Some(text), Some(delimiter)) => operations::split(text, delimiter).into(),
        (Some(text), None) => operations::reverse(text).into(),
        (None, _) => numbers(input).into_iter().map(operations::is_prime).collect(),
    }
}

fn numbers(input: &Value) -> Vec<u64> {
    input["numbers"].as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
}

/// Sends requests until the test ends, and records each one in the history.
async fn run_client(mut client: Client) -> Result<(), Failure> {
    let (connector, addresses) = (client.connector(), client.addresses("text"));
    let servers = client::Client::new(connector, &addresses, client.deadline())?;
    while client.next().await {
        let (operation, input) = random_request(&mut client.random);
        let call = client.begin(operation, &input);
        let text = |name: &str| input[name].as_str().unwrap_or_default();
        let response = match operation {
            "reverse" => servers.reverse(text("text")).await.map(Value::from),
            "split" => servers.split(text("text"), text("delimiter")).await.map(Value::from),
            _ => servers.are_prime(&numbers(&input)).await.map(Value::from),
        };
        match response {
            Ok(response) => call.succeeded(response),
            // Requests have no side effects, so the outcome is never unknown.
            Err(error) => call.failed(error),
        }
    }
    Ok(())
}

fn check_history(history: &History) -> Vec<CheckResult> {
    let title = "Every response is correct, and matches its request";
    vec![history.check_responses("text/correct-responses", title, |input, response| {
        let expected = expected_response(input);
        let violation = || format!("the response to {input} is {expected}, not {response}");
        if *response == expected { Ok(()) } else { Err(violation()) }
    })]
}
