//! The workload of `ensemble test pipeline`: clients send numbers to workers, and one of them
//! follows the results of the masters.

mod bugs;

use chassis::client::AnyNode;
use fault_test::{CheckResult, Client, Failure, History, NemesisConfig, Violation, Workload};
use num_bigint::BigInt;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};
use tokio_stream::StreamExt as _;

use crate::{client, master};

/// The fault test of the pipeline.
pub static WORKLOAD: Workload = Workload {
    system: "pipeline",
    about: "Clients send numbers to workers. One client follows the masters' results.",
    client: |client| match client.number {
        0 => Box::pin(follow(client)),
        _ => Box::pin(assign(client)),
    },
    finish: None,
    check: |history| vec![check_squares(history), check_results(history)],
    limits: &[],
    nemesis: NemesisConfig {
        max_faulty: |nodes| nodes / 2,
        is_target: |view| view["role"] == "active",
        ..NemesisConfig::of_processes("pipeline")
    },
    bugs: bugs::BUGS,
};

/// Records the results of the masters as they are reported.
async fn follow(mut client: Client) -> Result<(), Failure> {
    let (connector, addresses) = (client.connector(), client.addresses("pipeline-registry"));
    let registry = AnyNode::new(connector, &addresses, client.deadline()).map(client::Client)?;
    let mut last = 0;
    while client.next().await {
        // The registry may be down.
        let Ok(mut results) = registry.follow(last).await else { continue };
        while let Some(Some(squares)) = client.wait_for(results.next()).await {
            for square in squares {
                last = square.index;
                client.begin("result", json!({})).succeeded(square);
            }
        }
    }
    Ok(())
}

/// Returns a random operation and its input.
fn request(random: &mut StdRng) -> (&'static str, Value) {
    ("assign", json!({ "number": random.random::<i64>().to_string() }))
}

async fn assign(mut client: Client) -> Result<(), Failure> {
    let workers = client.other_addresses("pipeline-worker", "port").await?;
    while client.next().await {
        let (operation, input) = request(&mut client.random);
        let number = number(&input).unwrap_or_default();
        let worker = workers.choose(&mut client.random).expect("there is at least one");
        let call = client.begin(operation, input);
        match master::request_square(worker, &number, master::WORKER_TIMEOUT).await {
            Ok(square) => call.succeeded(square.to_string()),
            // Workers are stateless, so a failed request has no effect.
            Err(error) => call.failed(format!("{error:#}")),
        }
    }
    Ok(())
}

fn number(value: &Value) -> Option<BigInt> {
    value["number"].as_str()?.parse().ok()
}

fn check_squares(history: &History) -> CheckResult {
    let title = "Every response is the square of its number";
    history.check_responses("pipeline/correct-squares", title, |input, response| {
        // A `result` operation has no input, so its number is in the response.
        let number = number(input).or_else(|| number(response)).unwrap_or_default();
        let square = response.as_str().or_else(|| response["square"].as_str()).unwrap_or_default();
        let is_correct = square == (&number * &number).to_string();
        if is_correct { Ok(()) } else { Err(format!("the square of {number} is not {square}")) }
    })
}

fn check_results(history: &History) -> CheckResult {
    let results: Vec<_> = history.succeeded("result").collect();
    let field = |result: &Value, name: &str| result[name].as_u64().unwrap_or_default();
    let violation = results.windows(2).find_map(|pair| {
        let [(first, _, one), (second, _, next)] = pair else { return None };
        let [(index, epoch), (next_index, next_epoch)] =
            [one, next].map(|it| (field(it, "index"), field(it, "epoch")));
        let reason = if next_index != index + 1 {
            format!("result {next_index} follows result {index}")
        } else if next_epoch < epoch {
            format!("epoch {next_epoch} follows epoch {epoch}")
        } else if next_epoch == epoch && next["master"] != one["master"] {
            format!("epoch {epoch} has two masters: {} and {}", one["master"], next["master"])
        } else {
            return None;
        };
        Some(Violation { reason, operations: vec![*first, *second] })
    });
    let title = "Results are complete and in order, and each epoch has one master";
    CheckResult::new("pipeline/results", title, results.len(), violation)
}
