//! The bugs that `ensemble test pipeline --bug NAME` injects. Members and
//! failover are those of the real registry.

use std::time::{Duration, Instant};

use fault_test::{InjectedBug, Operation, Outcome, Run, simulate_service, truncate_randomly};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{number, request};
use crate::registry::RegistryState;
use crate::worker::square;
use crate::{Member, Square};

pub(super) static BUGS: &[InjectedBug] = &[
    InjectedBug {
        name: "ignore-epochs",
        about: "The registry accepts results of a master that was replaced",
        run: |seed| run(seed, Some(Bug::IgnoreEpochs)),
    },
    InjectedBug {
        name: "forget-on-restart",
        about: "The registry keeps epochs and results only in memory",
        run: |seed| run(seed, Some(Bug::ForgetOnRestart)),
    },
    InjectedBug {
        name: "square-first-digits",
        about: "A worker responds before the whole number has arrived",
        run: |seed| {
            simulate_service(seed, request, |random, inputs| {
                let serve = |input: &Value| {
                    let number = number(input)?.to_string();
                    Some(square(truncate_randomly(random, &number)).ok()?.into())
                };
                inputs.iter().map(serve).collect()
            })
        },
    },
];

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    IgnoreEpochs,
    ForgetOnRestart,
}

const STEPS: u64 = 200;
const STEP: Duration = Duration::from_millis(500);
const TTL_MS: u32 = 1_000;

/// The local state of a master.
#[derive(Default)]
struct Master {
    id: &'static str,
    registration: u64,
    epoch: u64,
    /// The index of the last result that this master knows of.
    last: u64,
    /// The step at which its pause ends.
    paused_until: u64,
}

/// Runs a registry that restarts, with the given bug, and two masters that pause.
fn run(seed: u64, bug: Option<Bug>) -> Run {
    let (mut random, start) = (StdRng::seed_from_u64(seed), Instant::now());
    let (mut state, mut run) = (RegistryState::default(), Run::default());
    let mut masters = ["master-1", "master-2"].map(|id| Master { id, ..Master::default() });
    for step in 1..=STEPS {
        let (now, at) = (start + STEP * step as u32, STEP * step as u32);
        if random.random_bool(0.02) {
            run.events.push((at, "the registry restarts".to_owned()));
            if bug == Some(Bug::ForgetOnRestart) {
                state = RegistryState::default();
            }
        }
        for master in &mut masters {
            if step < master.paused_until {
                continue;
            }
            if random.random_bool(0.05) {
                run.events.push((at, format!("{} is paused", master.id)));
                master.paused_until = step + random.random_range(1..8);
                continue;
            }
            // A master that resumes reports before it sends its next heartbeat.
            run.history.operations.extend(report(master, &mut state, bug, at));
            send_heartbeat(master, &mut state, now);
        }
        state.members.detect_failures(now);
        let before = state.failover.active().to_owned();
        if let Some(id) = state.failover.elect(&state.members).map(str::to_owned) {
            let epoch = state.failover.epoch;
            let reason = if before.is_empty() {
                ""
            } else {
                ", because the previous one sent no heartbeats"
            };
            run.events.push((at, format!("{id} is the active master of epoch {epoch}{reason}")));
        }
    }
    run
}

fn send_heartbeat(master: &mut Master, state: &mut RegistryState, now: Instant) {
    if !state.members.renew(master.id, master.registration, now) {
        let (id, role) = (master.id.to_owned(), "master".to_owned());
        let member = Member { id, role, ttl_ms: TTL_MS, ..Member::default() };
        master.registration = state.members.register(member, now).expect("there is room");
    }
    let epoch = state.failover.epoch_of(master.id, master.registration);
    if epoch != master.epoch {
        (master.epoch, master.last) = (epoch, state.failover.last());
    }
}

/// Lets an active master report its next result. Returns the operation that a client would record
/// when it sees the result.
fn report(
    master: &mut Master,
    state: &mut RegistryState,
    bug: Option<Bug>,
    at: Duration,
) -> Option<Operation> {
    if master.epoch == 0 {
        return None;
    }
    let index = master.last + 1;
    let mut result = Square {
        index,
        number: index.to_string(),
        square: (index * index).to_string(),
        worker: "worker".to_owned(),
        master: master.id.to_owned(),
        epoch: master.epoch,
    };
    if bug == Some(Bug::IgnoreEpochs) {
        (result.index, result.epoch) = (state.failover.last() + 1, state.failover.epoch);
    }
    let mut checked = result.clone();
    if bug == Some(Bug::IgnoreEpochs) {
        checked.master = state.failover.active().to_owned();
    }
    if state.failover.report(checked).is_err() {
        master.epoch = 0;
        return None;
    }
    master.last = index;
    let (began_us, ended_us) = (at.as_micros() as u64, at.as_micros() as u64);
    let (input, outcome) = (json!({}), Outcome::Succeeded(json!(result)));
    Some(Operation { client: 0, name: "result", input, began_us, ended_us, outcome })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checker_finds_every_injected_bug_and_nothing_else() {
        fault_test::assert_finds_only_bugs(&crate::WORKLOAD, |seed| run(seed, None));
    }
}
