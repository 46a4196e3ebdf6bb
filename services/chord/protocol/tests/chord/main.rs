//! Tests the guarantees of Chord: in simulations with random faults, in large rings, with byzantine
//! nodes, and in golden scripts.

mod byzantine;
mod clients;
mod event_counts;
mod large;
mod leaving;
mod parameters;
mod restarts;
mod ring_checker;
mod scenarios;
mod simulation;
mod single_node;
mod slow_links;

use std::time::Duration;

use chord_protocol::{Action, Id, Key, Operation, Peer};
use protocol::Trace;

use self::event_counts::EventCounts;
use self::parameters::{FAULT_PROFILES, Parameters};
use self::simulation::Simulation;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn peer(id: u64) -> Peer {
    Peer { id: Id(id), address: format!("host-{id}:50081").into() }
}

fn operation(id: Id, key: impl Into<Key>, action: Action) -> Operation {
    Operation { id, key: key.into(), action, trace: Trace::default() }
}

/// An environment variable for longer test runs: see scripts/soak.
#[expect(clippy::disallowed_methods, reason = "the number of seeds can be set")]
fn environment_variable(variable: &str) -> Option<String> {
    std::env::var(variable).ok()
}

/// The seeds of a fault profile: those that once found a bug, then as many others as configured.
/// `CHORD_SEEDS=from..to` replaces them.
fn seeds(profile: &str) -> Vec<u64> {
    if let Some(range) = environment_variable("CHORD_SEEDS") {
        let (from, to) = range.split_once("..").expect("CHORD_SEEDS is from..to");
        let read = |number: &str| number.parse::<u64>().expect("a seed is a number");
        return (read(from)..read(to)).collect();
    }
    let lines = include_str!("seeds.txt").lines().map(|line| line.split(' '));
    let regressions = lines.filter_map(|mut words| {
        let is_this_profile = words.next() == Some(profile);
        is_this_profile.then(|| words.next()?.parse().ok()).flatten()
    });
    let count =
        FAULT_PROFILES.iter().find(|(name, _)| *name == profile).expect("the profile exists").1;
    regressions.chain(0..count).collect()
}

/// Runs the simulations of a fault profile. A failing test prints the seed.
/// Each event in `frequent` must occur often, so that the test is meaningful.
fn guarantees_hold_in(profile: &str, frequent: &[&str]) {
    let mut counts = EventCounts::default();
    let seeds = seeds(profile);
    for seed in &seeds {
        let mut simulation = Simulation::new(*seed, Parameters::draw(profile, *seed));
        simulation.trace_to(environment_variable("CHORD_TRACE"));
        simulation.run_with_faults();
        simulation.verify_recovery();
        counts.add(&simulation.counts);
    }
    eprintln!("{profile}: {} runs, {counts:?}", seeds.len());
    if environment_variable("CHORD_SEEDS").is_none() {
        counts.assert_frequent(frequent);
    }
}

#[test]
fn guarantees_hold_with_crashes_and_departures() {
    guarantees_hold_in(
        "churn",
        &["saved", "removed", "exists", "found", "missing", "elected", "joined", "left", "killed"],
    );
}

#[test]
fn guarantees_hold_with_message_loss() {
    guarantees_hold_in("lossy", &["saved", "unknown", "killed", "suspicion cleared"]);
}

#[test]
fn guarantees_hold_with_partitions() {
    guarantees_hold_in("partitioned", &["saved", "no quorum", "killed", "not one ring"]);
}

#[test]
fn guarantees_hold_with_suspended_nodes() {
    guarantees_hold_in("paused", &["saved", "killed", "suspicion cleared", "not one ring"]);
}

#[test]
fn guarantees_hold_with_all_faults() {
    guarantees_hold_in("harsh", &["saved", "killed", "suspected", "counted", "not one ring"]);
}

#[test]
fn guarantees_hold_with_little_memory() {
    guarantees_hold_in("low-memory", &["saved", "full", "busy", "joined"]);
}

#[test]
fn guarantees_hold_with_large_values() {
    guarantees_hold_in("large-values", &["saved", "joined", "repaired", "killed", "left"]);
}

#[test]
fn simulation_is_deterministic() {
    let trace = |profile, seed| {
        let mut simulation = Simulation::new(seed, Parameters::draw(profile, seed));
        simulation.simulator.start_trace();
        simulation.run_with_faults();
        simulation.simulator.take_trace()
    };
    for profile in ["churn", "partitioned", "harsh"] {
        for seed in 0..3 {
            let first = trace(profile, seed);
            assert!(300 < first.lines().count());
            assert!(first == trace(profile, seed), "{profile} {seed} differs from itself");
            assert!(first != trace(profile, seed + 3));
        }
    }
}

#[test]
fn golden_scripts_match() {
    simulator::golden::run_scripts::<scenarios::ChordScript>("tests/scripts");
}
