//! Simulates a service without an algorithm between its nodes: clients ask, and it answers.

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::Value;

use crate::history::{Call, History, Outcome};
use crate::simulated::Run;

const ROUNDS: u64 = 50;
const CLIENTS: u64 = 4;
/// From one round to the next, in microseconds.
const ROUND_US: u64 = 10_000;

/// Draws an operation and its input.
type Draw = fn(&mut StdRng) -> (&'static str, Value);

/// Lets four clients ask at the same time, again and again. `request` draws an operation and its
/// input, as the clients of the real service do. `serve` answers the inputs of one round, or some
/// of them with `None` if it refuses.
pub fn simulate_service(
    seed: u64,
    request: Draw,
    mut serve: impl FnMut(&mut StdRng, &[Value]) -> Vec<Option<Value>>,
) -> Run {
    let (mut random, mut calls) = (StdRng::seed_from_u64(seed), Vec::new());
    for round in 0..ROUNDS {
        let requests = (0..CLIENTS).map(|_| request(&mut random));
        let (operations, inputs): (Vec<_>, Vec<_>) = requests.unzip();
        let answers = serve(&mut random, &inputs);
        let answered = (0..CLIENTS).zip(operations).zip(inputs.into_iter().zip(answers));
        calls.extend(answered.map(|((client, operation), (input, answer))| {
            let refused = || Outcome::Failed("the service refuses".to_owned());
            let outcome = answer.map_or_else(refused, Outcome::Answered);
            let (began_us, ended_us) = (round * ROUND_US, (round + 1) * ROUND_US);
            Call { client, operation, input, began_us, ended_us, outcome }
        }));
    }
    Run { history: History { calls }, ..Run::default() }
}

/// Runs [`simulate_service`] with a service that answers each input on its own.
pub fn respond_to_each(seed: u64, request: Draw, answer: fn(&mut StdRng, &Value) -> Value) -> Run {
    simulate_service(seed, request, |random, inputs| {
        inputs.iter().map(|input| Some(answer(random, input))).collect()
    })
}

/// Runs [`simulate_service`] with a service that sometimes gives its answers to the wrong clients.
pub fn swap_responses(seed: u64, request: Draw, answer: fn(&Value) -> Value) -> Run {
    simulate_service(seed, request, |random, inputs| {
        let mut answers: Vec<_> = inputs.iter().map(answer).map(Some).collect();
        if random.random_bool(0.1) {
            answers.rotate_left(1);
        }
        answers
    })
}

/// Sometimes returns only the beginning of a text, as if the rest had not arrived yet.
pub fn cut<'a>(random: &mut StdRng, text: &'a str) -> &'a str {
    let is_cut = random.random_bool(0.1) && text.len() > 1;
    let length = if is_cut { random.random_range(1..text.len()) } else { text.len() };
    &text[..text.floor_char_boundary(length)]
}
