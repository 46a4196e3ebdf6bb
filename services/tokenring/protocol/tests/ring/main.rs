//! Simulation tests of the guarantees, with random faults and with scripts.

mod rules;
mod scenario;
mod simulation;

use std::ops::Range;
use std::time::Duration;

use simulator::{FaultProfile, FaultRate};

use self::simulation::{Outcomes, Simulation};

/// The number of simulation runs with each fault profile.
const SEEDS: u64 = 500;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The seeds in `TOKENRING_SEEDS=from..to`.
#[expect(clippy::disallowed_methods, reason = "scripts/soak selects the seeds")]
fn selected_seeds() -> Option<Range<u64>> {
    let range = std::env::var("TOKENRING_SEEDS").ok()?;
    let (from, to) = range.split_once("..").expect("TOKENRING_SEEDS is from..to");
    Some(from.parse().expect("a number")..to.parse().expect("a number"))
}

fn assert_guarantees(faults: &FaultProfile) {
    let mut all = Outcomes::new();
    for seed in selected_seeds().unwrap_or(0..SEEDS) {
        let mut run = Simulation::new(seed, faults.clone());
        run.run_with_faults();
        run.recover();
        for (outcome, count) in run.outcomes {
            *all.entry(outcome).or_default() += count;
        }
    }
    // The faults were severe enough to test something.
    let outcomes = [
        "locked",
        "unlocked",
        "renewed",
        "revoked",
        "taken",
        "not held",
        "no majority",
        "crashed",
        "wiped",
        "left",
    ];
    for outcome in outcomes.into_iter().filter(|_| selected_seeds().is_none()) {
        assert!(all.get(outcome) > Some(&100), "{outcome}: {all:?}");
    }
}

#[test]
fn guarantees_hold_with_mild_faults() {
    assert_guarantees(&FaultProfile::mild());
}

#[test]
fn guarantees_hold_with_harsh_faults() {
    assert_guarantees(&FaultProfile::harsh());
}

/// The network is fast enough for both sides to act, and the faults outlast the lease.
fn long_faults() -> FaultProfile {
    let rate =
        |interval, duration| Some(FaultRate { interval: ms(interval), duration: ms(duration) });
    let partitions = rate(1_200, 1_500);
    let pauses = rate(3_000, 1_200);
    let crashes = rate(2_500, 50);
    let mild = FaultProfile { drift_ppm: 10_000, max_latency: ms(2_000), ..FaultProfile::mild() };
    FaultProfile { partitions, pauses, crashes, ..mild }
}

#[test]
fn guarantees_hold_with_long_partitions_and_pauses() {
    assert_guarantees(&long_faults());
}

#[test]
fn guarantees_hold_while_nodes_join_and_leave() {
    let profiles = [FaultProfile::mild(), FaultProfile::harsh(), long_faults()];
    let mut all = Outcomes::new();
    for seed in selected_seeds().unwrap_or(0..SEEDS) {
        let mut run = Simulation::scaling(seed, profiles[seed as usize % 3].clone(), None);
        run.run_with_faults();
        run.outcomes.iter().for_each(|(outcome, count)| *all.entry(outcome).or_default() += count);
        run.recover();
    }
    for outcome in ["locked", "changed", "left", "wiped"] {
        assert!(selected_seeds().is_some() || all.get(outcome) > Some(&100), "{outcome}: {all:?}");
    }
}

#[test]
#[should_panic(expected = "unsafe: ")]
fn quorum_that_does_not_grow_with_the_ring_is_caught() {
    // These seeds have three initial members.
    for seed in (0..SEEDS).step_by(7) {
        Simulation::scaling(seed, long_faults(), Some(2)).run_with_faults();
    }
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed| {
        let mut run = Simulation::new(seed, FaultProfile::harsh());
        run.simulator.start_trace();
        run.run_with_faults();
        run.simulator.take_trace()
    };
    for seed in 0..10 {
        let first = trace(seed);
        assert_eq!(first, trace(seed));
        assert_ne!(first, trace(seed + 10));
    }
}

/// A message to itself would fail when the node restarts, and the node would then suspect itself.
#[test]
fn nodes_send_nothing_to_themselves() {
    for seed in 0..30 {
        let mut run = Simulation::new(seed, FaultProfile::harsh());
        run.simulator.start_trace();
        run.run_with_faults();
        for node in 1..=6 {
            let itself = format!(" n{node} > to n{node} ");
            assert!(!run.simulator.trace().contains(&itself), "seed {seed}: {itself}");
        }
    }
}

#[test]
fn scripts_produce_expected_traces() {
    simulator::golden::run_scripts::<scenario::Script>("tests/scripts");
}
