//! Simulation tests of the guarantees, with random faults and with scripts.

mod checker;
mod edge_cases;
mod requests;
mod run;
mod scenarios;

use std::time::Duration;

use simulator::FaultProfile;

use self::run::{Outcomes, Run};

/// The number of simulation runs with each fault profile.
const SEEDS: u64 = 1_200;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn assert_guarantees_with(profile: &FaultProfile) {
    let mut all = Outcomes::new();
    for seed in 0..SEEDS {
        let mut run = Run::new(seed, profile.clone());
        run.run_with_faults();
        run.recover();
        run.assert_complete_results();
        run.outcomes
            .into_iter()
            .for_each(|(outcome, count)| *all.entry(outcome).or_default() += count);
    }
    for outcome in
        ["complete", "incomplete", "detours", "rejected", "expired", "cancelled", "crashed"]
    {
        assert!(all.get(outcome).is_some_and(|count| 10 < *count), "{outcome}: {all:?}");
    }
}

#[test]
fn guarantees_hold_with_mild_faults() {
    assert_guarantees_with(&FaultProfile::mild());
}

#[test]
fn guarantees_hold_with_extreme_faults() {
    assert_guarantees_with(&FaultProfile::harsh());
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed, profile: &FaultProfile| {
        let mut run = Run::new(seed, profile.clone());
        run.simulator.start_trace();
        run.run_with_faults();
        run.simulator.take_trace()
    };
    for profile in [FaultProfile::mild(), FaultProfile::harsh()] {
        for seed in 0..10 {
            let first = trace(seed, &profile);
            assert!(500 < first.lines().count());
            assert_eq!(first, trace(seed, &profile));
            assert_ne!(first, trace(seed + 10, &profile));
        }
    }
}

#[test]
fn scripts_produce_expected_traces() {
    simulator::golden::run_scripts::<scenarios::OverlayScenario<100, 200>>("tests/scripts/overlay");
}

#[test]
fn scripts_with_low_limits_produce_expected_traces() {
    simulator::golden::run_scripts::<scenarios::OverlayScenario<1, 2>>(
        "tests/scripts/overlay-overload",
    );
}
