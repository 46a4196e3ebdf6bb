//! The rules of the broker that `ensemble test broker --bug NAME` breaks. The queue is the real
//! one, and its workers die often.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use fault_test::{InjectedBug, Run, cut, simulate_service};
use rand::Rng as _;

use super::{answer, line, request};
use crate::queue::{Caller, Effect, Limits, Queue};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "accept-late-answers",
        about: "The broker takes the answer of a lost connection for that to the next request",
        run: |seed| run(seed, Some(Rule::IgnoreLateAnswers)),
    },
    InjectedBug {
        name: "forget-callers",
        about: "The broker sends each answer to the client that asked last",
        run: |seed| run(seed, Some(Rule::RememberCallers)),
    },
    InjectedBug {
        name: "ignore-length",
        about: "The broker passes on a request before all of it has arrived",
        run: |seed| run(seed, Some(Rule::WaitForWholeRequests)),
    },
];

#[derive(Clone, Copy, PartialEq)]
enum Rule {
    IgnoreLateAnswers,
    RememberCallers,
    WaitForWholeRequests,
}

/// Runs a broker with two workers of each kind, which follows all rules but one.
fn run(seed: u64, broken: Option<Rule>) -> Run {
    let (mut queue, now) = (Queue::new(Limits::SIMULATED), Duration::ZERO);
    let mut kinds = BTreeMap::new();
    for (worker, kind) in (0..).zip(["isprime", "isprime", "gcd", "gcd"]) {
        kinds.insert(worker, Bytes::from(kind));
        queue.join(now, worker, kind.into());
    }
    // The answer of a lost connection, by the worker that connects again.
    let mut late = BTreeMap::<_, Bytes>::new();
    simulate_service(seed, request, move |random, inputs| {
        for (client, input) in (0..).zip(inputs) {
            let caller = if broken == Some(Rule::RememberCallers) { 3 } else { client };
            let is_cut = broken == Some(Rule::WaitForWholeRequests);
            let line = if is_cut { cut(random, line(input)) } else { line(input) };
            let line = Bytes::copy_from_slice(line.as_bytes());
            queue.request(now, Caller { peer: caller, envelope: None }, vec![line]);
        }
        let mut answers = vec![None; inputs.len()];
        let mut effects = VecDeque::new();
        effects.extend(queue.effects.drain(..));
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Assign(worker, request, line) => {
                    let text = Bytes::from(answer(&String::from_utf8_lossy(&line[0])));
                    let Some(kind) = kinds.get(&worker).cloned() else { continue };
                    if random.random_bool(0.1) {
                        queue.leave(now, worker);
                        kinds.remove(&worker);
                        let next = worker + 4;
                        kinds.insert(next, kind.clone());
                        late.insert(next, text);
                        queue.join(now, next, kind);
                    } else {
                        let late = late.remove(&worker);
                        let late = late.filter(|_| broken == Some(Rule::IgnoreLateAnswers));
                        queue.answer(now, worker, request, Ok(vec![late.unwrap_or(text)]));
                    }
                }
                Effect::Answer(Caller { peer: client, .. }, text) => {
                    let text = String::from_utf8_lossy(&text[0]).into_owned();
                    if !text.starts_with("error: ") {
                        answers[client as usize].get_or_insert(text.into());
                    }
                }
                Effect::Fail(..) => (),
            }
            effects.extend(queue.effects.drain(..));
        }
        answers
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn judge_finds_every_flaw_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| run(seed, None));
    }
}
