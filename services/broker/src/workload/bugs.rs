//! The bugs that `ensemble test broker --bug NAME` injects. The queue is the real one, and its
//! workers die often.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use fault_test::{InjectedBug, Run, simulate_service, truncate_randomly};
use rand::Rng as _;

use super::{expected_reply, line, random_request};
use crate::queue::{Effect, Limits, Queue, ReturnAddress};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "accept-late-replies",
        about: "The broker matches a reply from a lost connection with the next request",
        run: |seed| run(seed, Some(Bug::AcceptLateReplies)),
    },
    InjectedBug {
        name: "forget-envelopes",
        about: "The broker sends each reply to the client of the latest request",
        run: |seed| run(seed, Some(Bug::ForgetEnvelopes)),
    },
    InjectedBug {
        name: "ignore-length",
        about: "The broker passes on a request before all of it has arrived",
        run: |seed| run(seed, Some(Bug::IgnoreLength)),
    },
];

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    AcceptLateReplies,
    ForgetEnvelopes,
    IgnoreLength,
}

/// Runs a broker with two workers for each service, and with at most one injected bug.
fn run(seed: u64, bug: Option<Bug>) -> Run {
    let (mut queue, now) = (Queue::new(Limits::SIMULATED), Duration::ZERO);
    let mut services = BTreeMap::new();
    for (worker, service) in (0..).zip(["isprime", "isprime", "gcd", "gcd"]) {
        services.insert(worker, Bytes::from(service));
        queue.join(now, worker, service.into());
    }
    // The reply that was in flight on a lost connection, by the id of the reconnected worker.
    let mut late = BTreeMap::<_, Bytes>::new();
    simulate_service(seed, random_request, move |random, inputs| {
        for (client, input) in (0..).zip(inputs) {
            let peer = if bug == Some(Bug::ForgetEnvelopes) { 3 } else { client };
            let is_truncated = bug == Some(Bug::IgnoreLength);
            let line =
                if is_truncated { truncate_randomly(random, line(input)) } else { line(input) };
            let line = Bytes::copy_from_slice(line.as_bytes());
            queue.request(now, ReturnAddress { peer, envelope: None }, vec![line]);
        }
        let mut replies = vec![None; inputs.len()];
        let mut effects = VecDeque::new();
        effects.extend(queue.effects.drain(..));
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Assign(worker, request, line) => {
                    let text = Bytes::from(expected_reply(&String::from_utf8_lossy(&line[0])));
                    let Some(service) = services.get(&worker).cloned() else { continue };
                    if random.random_bool(0.1) {
                        queue.leave(now, worker);
                        services.remove(&worker);
                        let next = worker + 4;
                        services.insert(next, service.clone());
                        late.insert(next, text);
                        queue.join(now, next, service);
                    } else {
                        let late = late.remove(&worker);
                        let late = late.filter(|_| bug == Some(Bug::AcceptLateReplies));
                        queue.on_reply(now, worker, request, Ok(vec![late.unwrap_or(text)]));
                    }
                }
                Effect::Reply(ReturnAddress { peer: client, .. }, text) => {
                    let text = String::from_utf8_lossy(&text[0]).into_owned();
                    if !text.starts_with("error: ") {
                        replies[client as usize].get_or_insert(text.into());
                    }
                }
                Effect::Fail(..) => (),
            }
            effects.extend(queue.effects.drain(..));
        }
        replies
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| run(seed, None));
    }
}
