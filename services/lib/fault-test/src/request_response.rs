//! Simulates a request-response service, which has no protocol between its nodes.

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::Value;

use crate::history::{History, Operation, Outcome};
use crate::simulation::Run;

const ROUNDS: u64 = 50;
const CLIENTS: u64 = 4;
/// The duration of a round, in microseconds.
const ROUND_US: u64 = 10_000;

/// Draws an operation and its input.
type Draw = fn(&mut StdRng) -> (&'static str, Value);

/// Runs rounds in which four clients send a request at the same time. `request` draws an operation
/// and its input, as the clients of the real service do. `serve` returns the responses to the
/// inputs of one round, with `None` for a rejected request.
pub fn simulate_service(
    seed: u64,
    request: Draw,
    mut serve: impl FnMut(&mut StdRng, &[Value]) -> Vec<Option<Value>>,
) -> Run {
    let (mut random, mut operations) = (StdRng::seed_from_u64(seed), Vec::new());
    for round in 0..ROUNDS {
        let requests = (0..CLIENTS).map(|_| request(&mut random));
        let (names, inputs): (Vec<_>, Vec<_>) = requests.unzip();
        let responses = serve(&mut random, &inputs);
        let completed = (0..CLIENTS).zip(names).zip(inputs.into_iter().zip(responses));
        operations.extend(completed.map(|((client, name), (input, response))| {
            let rejected = || Outcome::Failed("the service rejected the request".to_owned());
            let outcome = response.map_or_else(rejected, Outcome::Succeeded);
            let (began_us, ended_us) = (round * ROUND_US, (round + 1) * ROUND_US);
            Operation { client, name, input, began_us, ended_us, outcome }
        }));
    }
    Run { history: History { operations, faults: Vec::new() }, ..Run::default() }
}

/// Runs [`simulate_service`] with a service that handles each input on its own.
pub fn respond_to_each(seed: u64, request: Draw, respond: fn(&mut StdRng, &Value) -> Value) -> Run {
    simulate_service(seed, request, |random, inputs| {
        inputs.iter().map(|input| Some(respond(random, input))).collect()
    })
}

/// Runs [`simulate_service`] with a service that sometimes sends responses to the wrong clients.
pub fn swap_responses(seed: u64, request: Draw, respond: fn(&Value) -> Value) -> Run {
    simulate_service(seed, request, |random, inputs| {
        let mut responses: Vec<_> = inputs.iter().map(respond).map(Some).collect();
        if random.random_bool(0.1) {
            responses.rotate_left(1);
        }
        responses
    })
}

/// Sometimes returns only the beginning of a text, as if the rest had not arrived yet.
pub fn truncate_randomly<'a>(random: &mut StdRng, text: &'a str) -> &'a str {
    let is_truncated = random.random_bool(0.1) && text.len() > 1;
    let length = if is_truncated { random.random_range(1..text.len()) } else { text.len() };
    &text[..text.floor_char_boundary(length)]
}
