//! Simulates groups with random faults, and runs golden scripts of single scenarios.

mod restarts;
mod scaling;
mod scripts;
mod simulation;
mod slow_links;
mod stranded;

use simulator::{FaultProfile, FaultRate};
use std::time::Duration;

use self::simulation::{Simulation, Totals};

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// An environment variable, set by scripts/soak.
#[expect(clippy::disallowed_methods, reason = "scripts/soak selects the seeds")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The seeds in `MULTICAST_SEEDS=from..to`, or the first `count`.
fn seeds(count: u64) -> std::ops::Range<u64> {
    let Some(range) = variable("MULTICAST_SEEDS") else { return 0..count };
    let (from, to) = range.split_once("..").expect("MULTICAST_SEEDS is from..to");
    let read = |number: &str| number.parse().expect("a seed is a number");
    read(from)..read(to)
}

/// A fast network with several partitions and crashes per second.
fn unstable() -> FaultProfile {
    let rate = |interval, duration| FaultRate { interval: ms(interval), duration: ms(duration) };
    FaultProfile {
        latency: ms(1)..=ms(8),
        spike_probability: 0.02,
        max_latency: ms(600),
        loss: 0.01,
        duplication: 0.05,
        hint: 0.5,
        partitions: Some(rate(700, 500)),
        crashes: Some(rate(700, 150)),
        pauses: Some(rate(1_500, 400)),
        ..FaultProfile::mild()
    }
}

/// Runs one simulation for each seed. With `keeps_majority`, crashes leave a majority with its
/// state.
fn run(name: &str, faults: &FaultProfile, keeps_majority: bool, count: u64) {
    run_scenario(name, faults, keeps_majority, count, Simulation::run);
}

fn run_scenario(
    name: &str,
    faults: &FaultProfile,
    keeps_majority: bool,
    count: u64,
    scenario: fn(&mut Simulation),
) {
    let mut totals = Totals::new();
    let mut failed = Vec::new();
    for seed in seeds(count) {
        let run = || {
            let mut simulation = Simulation::new(seed, faults.clone(), keeps_majority);
            if variable("MULTICAST_TRACE").is_some() {
                simulation.simulator.start_trace();
            }
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                scenario(&mut simulation)
            }));
            if let Some(file) = variable("MULTICAST_TRACE") {
                std::fs::write(file, simulation.simulator.trace()).expect("a writable file");
            }
            result.map(|()| simulation.totals)
        };
        match run() {
            Ok(counts) => {
                for (event, count) in counts {
                    *totals.entry(event).or_default() += count;
                }
            }
            Err(_) => failed.push(seed),
        }
    }
    eprintln!("{name}: {totals:?}");
    assert!(failed.is_empty(), "{name}: seeds {failed:?}");
    if variable("MULTICAST_SEEDS").is_none() {
        let expected =
            ["delivered", "confirmed", "retried", "views", "skipped", "no quorum", "crashes"];
        for event in expected {
            assert!(totals.get(event) > Some(&10), "{name}: {event}: {totals:?}");
        }
    }
}

#[test]
fn guarantees_hold_with_mild_faults() {
    run("mild", &FaultProfile::mild(), true, 30);
}

#[test]
fn guarantees_hold_with_harsh_faults() {
    run("harsh", &FaultProfile::harsh(), true, 60);
}

#[test]
fn guarantees_hold_in_an_unstable_network() {
    run("unstable", &unstable(), true, 60);
}

#[test]
fn guarantees_hold_among_survivors_when_all_may_crash() {
    run("all may crash", &unstable(), false, 60);
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed| {
        let mut simulation = Simulation::new(seed, unstable(), false);
        simulation.simulator.start_trace();
        simulation.run();
        simulation.simulator.take_trace()
    };
    let first = trace(1);
    assert!(first.lines().count() > 1_000);
    assert!(first == trace(1), "the traces differ");
    assert!(first != trace(2), "the seed has no effect");
}

#[test]
fn scripts_produce_expected_traces() {
    simulator::golden::run_scripts::<scripts::Script>("tests/scripts");
}
