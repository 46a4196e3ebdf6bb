//! What `ensemble test primes` does: clients send numbers, and compare the answers.

mod bugs;

use fault_test::{CheckResult, Client, Failure, History, NemesisConfig, Workload};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::client;
use crate::request::Request;

/// The proof of the primes server.
pub static WORKLOAD: Workload = Workload {
    system: "primes",
    about: "Clients find out which numbers are prime, and why.",
    client: |client| Box::pin(ask(client)),
    finish: None,
    judge,
    faults: NemesisConfig::of_processes("primes"),
    bugs: bugs::BUGS,
};

/// Draws an operation and its input: a number of up to 80 bits, or one to explain.
fn request(random: &mut StdRng) -> (&'static str, Value) {
    let number = match random.random() {
        true => random.random_range(0..10_000),
        false => random.random::<u128>() >> random.random_range(48..128_u32),
    };
    match u32::try_from(number) {
        // The answer names a factor, so that it fits few other numbers.
        Ok(number) if random.random() => {
            ("explain", json!({ "line": format!("explain {number}") }))
        }
        _ => ("isprime", json!({ "line": number.to_string() })),
    }
}

fn line(input: &Value) -> &str {
    input["line"].as_str().unwrap_or_default()
}

/// The right answer to a line.
fn answer(line: &str) -> Value {
    match Request::parse(line) {
        Ok(request) => request.answer().into(),
        Err(reason) => format!("error: {reason}").into(),
    }
}

async fn ask(mut client: Client) -> Result<(), Failure> {
    let (addresses, deadline) =
        (client.other_addresses("primes", "port").await?, client.deadline());
    let mut connection = None;
    while client.next().await {
        let (operation, input) = request(&mut client.random);
        let call = client.begin(operation, &input);
        let asking = async {
            let server = match &mut connection {
                Some(server) => server,
                None => connection.insert(client::Client::connect(&addresses[0], deadline).await?),
            };
            server.ask(line(&input)).await
        };
        match asking.await {
            Ok(answer) => call.answered(answer),
            Err(error) => {
                // No request has an effect. A late answer must not be taken for the next one.
                call.failed(format!("{error:#}"));
                connection = None;
            }
        }
    }
    Ok(())
}

fn judge(history: &History) -> Vec<CheckResult> {
    let title = "Every answer is right, and belongs to its number";
    vec![history.check_responses("primes/right-answers", title, |input, answer| {
        let (line, expected) = (line(input), self::answer(line(input)));
        let wrong = || format!("the answer to {line} is {expected}, not {answer}");
        if *answer == expected { Ok(()) } else { Err(wrong()) }
    })]
}
