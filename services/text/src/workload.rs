//! What `ensemble test text` does: clients send texts and numbers, and compare the answers.

mod bugs;

use chassis::client::AnyNode;
use fault_test::{CheckResult, Client, Failure, History, NemesisConfig, Workload};
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::{client, work};

/// Some have characters of several code points.
const WORDS: [&str; 6] = ["noe\u{301}l", "👩‍👩‍👧", "🇩🇪", "a,b", "two words", ""];

/// The proof of the text service.
pub static WORKLOAD: Workload = Workload {
    system: "text",
    about: "Clients have texts reversed and split, and find out which numbers are prime.",
    client: |client| Box::pin(ask(client)),
    finish: None,
    judge,
    faults: NemesisConfig::of_processes("text"),
    bugs: bugs::BUGS,
};

/// Draws an operation and its input.
fn request(random: &mut StdRng) -> (&'static str, Value) {
    let words = (0..4).filter_map(|_| WORDS.choose(random).copied()).collect::<Vec<_>>();
    // No two texts are the same, so that no answer fits another request.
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

/// The right answer to an input.
fn answer(input: &Value) -> Value {
    let text = |name: &str| input[name].as_str();
    match (text("text"), text("delimiter")) {
        (Some(text), Some(delimiter)) => work::split(text, delimiter).into(),
        (Some(text), None) => work::reverse(text).into(),
        (None, _) => numbers(input).into_iter().map(work::is_prime).collect(),
    }
}

fn numbers(input: &Value) -> Vec<u64> {
    input["numbers"].as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
}

async fn ask(mut client: Client) -> Result<(), Failure> {
    let (connector, addresses) = (client.connector(), client.addresses("text"));
    let server = AnyNode::new(connector, &addresses, client.deadline()).map(client::Client)?;
    while client.next().await {
        let (operation, input) = request(&mut client.random);
        let call = client.begin(operation, &input);
        let text = |name: &str| input[name].as_str().unwrap_or_default();
        let answer = match operation {
            "reverse" => server.reverse(text("text")).await.map(Value::from),
            "split" => server.split(text("text"), text("delimiter")).await.map(Value::from),
            _ => server.are_prime(&numbers(&input)).await.map(Value::from),
        };
        match answer {
            Ok(answer) => call.answered(answer),
            // No request has an effect.
            Err(error) => call.failed(error),
        }
    }
    Ok(())
}

fn judge(history: &History) -> Vec<CheckResult> {
    let title = "Every answer is right, and belongs to its request";
    vec![history.check_responses("text/right-answers", title, |input, answer| {
        let expected = self::answer(input);
        let wrong = || format!("the answer to {input} is {expected}, not {answer}");
        if *answer == expected { Ok(()) } else { Err(wrong()) }
    })]
}
