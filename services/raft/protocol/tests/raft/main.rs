//! Simulations of whole Raft clusters with random faults, and golden scripts of single scenarios.

mod clients;
mod history;
mod invariants;
mod observer;
mod scenarios;
mod scripts;
mod simulation;
mod single_server;
mod store;

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol as _};
use raft_protocol::{
    Config, EntryId, Index, Message, Raft, RequestVote, RequestVoteResponse, Term,
};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use simulator::{FaultProfile, FaultRate, Simulator};

use self::simulation::{Scenario, Simulation};

/// How often each kind of event happened, to verify that the simulations cover all of them.
#[derive(Clone, Debug, Default)]
struct EventCounts(BTreeMap<&'static str, u64>);

impl EventCounts {
    fn add(&mut self, event: &'static str, count: u64) {
        *self.0.entry(event).or_default() += count;
    }

    fn merge(&mut self, others: &Self) {
        for (&event, &count) in &others.0 {
            self.add(event, count);
        }
    }
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn faults(name: &str) -> FaultProfile {
    match name {
        "reliable" => FaultProfile::reliable(),
        "mild" => FaultProfile::mild(),
        "harsh" => FaultProfile::harsh(),
        _ => unstable(),
    }
}

fn scenario(name: &str, seed: u64) -> Scenario {
    let scenario = Scenario::generate(seed, faults(name));
    if name != "adversarial" {
        return scenario;
    }
    Scenario {
        adversarial: true,
        voters: 5,
        changes_members: seed.is_multiple_of(4),
        election: ms(50),
        ..scenario
    }
}

/// A fast network with several partitions and crashes per second.
fn unstable() -> FaultProfile {
    let rate = |interval, duration| FaultRate { interval: ms(interval), duration: ms(duration) };
    FaultProfile {
        latency: ms(1)..=ms(8),
        spike_probability: 0.02,
        max_latency: ms(400),
        loss: 0.02,
        duplication: 0.05,
        hint: 0.3,
        partitions: Some(rate(400, 400)),
        crashes: Some(rate(700, 150)),
        pauses: Some(rate(1_500, 200)),
        sync: ms(0)..=ms(3),
        ..FaultProfile::mild()
    }
}

/// An environment variable, set by scripts/soak.
#[expect(clippy::disallowed_methods, reason = "scripts/soak selects the seeds")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The seeds in `RAFT_SEEDS=from..to`, or those that once found a bug and `count` others.
fn seeds(profile: &str, count: u64) -> Vec<u64> {
    if let Some(range) = variable("RAFT_SEEDS") {
        let (from, to) = range.split_once("..").expect("RAFT_SEEDS is from..to");
        let read = |number: &str| number.parse::<u64>().expect("a seed is a number");
        return (read(from)..read(to)).collect();
    }
    let lines = include_str!("seeds.txt").lines().map(|line| line.split(' '));
    let regressions = lines.filter_map(|mut words| {
        let is_this_profile = words.next() == Some(profile);
        is_this_profile.then(|| words.next()?.parse().ok()).flatten()
    });
    regressions.chain(0..count).collect()
}

fn run_simulations(name: &str, count: u64) {
    let mut totals = EventCounts::default();
    let mut failed = Vec::new();
    let seeds = seeds(name, count);
    for seed in &seeds {
        let simulation = || {
            let mut simulation = Simulation::new(*seed, scenario(name, *seed));
            simulation.trace_to(variable("RAFT_TRACE"));
            simulation.run_with_faults();
            simulation.recover_and_check();
            simulation.counts.clone()
        };
        match std::panic::catch_unwind(simulation) {
            Ok(counts) => totals.merge(&counts),
            Err(_) => failed.push(*seed),
        }
    }
    eprintln!("{name}: {} simulations, {totals:?}", seeds.len());
    assert!(failed.is_empty(), "{name} simulations failed: seeds {failed:?}");
    match name {
        _ if variable("RAFT_SEEDS").is_some() => (),
        "harsh" => {
            // Only adversarial simulations cause this often enough.
            totals.0.remove("overwritten entries that were committed");
            assert_eq!(totals.0.len(), 18, "{totals:?}");
            assert!(totals.0.values().all(|count| 10 < *count), "{totals:?}");
        }
        "adversarial" => {
            assert!(10 < totals.0["overwritten entries that were committed"], "{totals:?}")
        }
        _ => (),
    }
}

#[test]
fn guarantees_hold_without_faults() {
    run_simulations("reliable", 10);
}

#[test]
fn guarantees_hold_with_mild_faults() {
    run_simulations("mild", 15);
}

#[test]
fn guarantees_hold_with_harsh_faults() {
    run_simulations("harsh", 200);
}

#[test]
fn guarantees_hold_in_an_unstable_network() {
    run_simulations("unstable", 25);
}

#[test]
fn guarantees_hold_when_new_leaders_are_isolated() {
    run_simulations("adversarial", 150);
}

/// Finds the first seed with a stale read while leaders are isolated and clocks drift apart.
fn stale_read(drift_ppm: u32) -> Option<u64> {
    let has_stale_read = |seed: &u64| {
        let faults = FaultProfile { drift_ppm, ..FaultProfile::reliable() };
        let scenario = Scenario::generate(*seed, faults.clone());
        let voters = 3;
        let clients = 16;
        let election = ms(150);
        let pending_limit = 100;
        let scenario = Scenario {
            voters,
            clients,
            election,
            pending_limit,
            changes_members: false,
            ..scenario
        };
        let mut simulation =
            Simulation::new(*seed, Scenario { lease_reads: true, faults, ..scenario });
        simulation.isolate_leaders();
        simulation.clients.history.check().is_err()
    };
    (0..30).find(has_stale_read)
}

#[test]
fn lease_reads_are_linearizable_if_clock_drift_is_bounded() {
    assert_eq!(stale_read(45_000), None);
    assert!(stale_read(800_000).is_some(), "excessive clock drift must cause stale reads");
}

#[test]
fn cluster_elects_a_leader_although_its_disks_are_slower_than_the_election_timeout() {
    for seed in 0..10 {
        let make = |me, records, seed| -> Raft {
            let random = StdRng::seed_from_u64(seed);
            Raft::new(Config::new(me), simulation::initial_members(5), records, random)
        };
        let mut simulator = Simulator::new(seed, (1..=5).map(NodeId), make);
        let slow_disks = FaultProfile { sync: ms(400)..=ms(600), ..FaultProfile::reliable() };
        simulator.set_fault_profile(slow_disks);
        simulator.run_until(ms(60_000), |_, _| ());
        let stats = simulator.nodes().map(|(_, raft)| raft.stats());
        let leaders = stats.filter(|stats| stats.is_leader && Index(0) < stats.applied);
        assert_eq!(leaders.count(), 1, "seed {seed}");
    }
}

#[test]
fn restarted_server_respects_a_possible_lease() {
    for (lease_reads, now, votes) in [(false, 1, true), (true, 149, false), (true, 150, true)] {
        let config = Config { lease_reads, ..Config::new(NodeId(1)) };
        let random = StdRng::seed_from_u64(1);
        let mut raft: Raft = Raft::new(config, simulation::initial_members(3), Vec::new(), random);
        let mut out = Outbox::default();
        raft.step(Duration::ZERO, Input::Start, &mut out);
        let term = Term(1);
        let last_log = EntryId::default();
        let request =
            Message::RequestVote(RequestVote { term, last_log, pre_vote: true, transfer: false });
        raft.step(ms(now), Input::Message(NodeId(2), request), &mut out);
        let has_voted = out.drain().any(|effect| {
            matches!(
                effect,
                Effect::Send(
                    NodeId(2),
                    Message::RequestVoteResponse(RequestVoteResponse { vote_granted: true, .. })
                )
            )
        });
        assert_eq!(has_voted, votes, "after {now} ms");
    }
}

#[test]
fn same_seed_produces_the_same_trace() {
    let trace = |seed, name| {
        let mut simulation = Simulation::new(seed, scenario(name, seed));
        simulation.simulator.start_trace();
        simulation.run_with_faults();
        simulation.simulator.take_trace()
    };
    for name in ["mild", "harsh", "adversarial"] {
        for seed in 0..5 {
            let first = trace(seed, name);
            assert!(300 < first.lines().count());
            assert!(first == trace(seed, name), "{name} {seed} differs from itself");
            assert!(first != trace(seed + 5, name));
        }
    }
}

#[test]
fn scripts_with_three_servers() {
    simulator::golden::run_scripts::<scripts::Script<3>>("tests/scripts/raft-three");
}

#[test]
fn scripts_with_two_servers() {
    simulator::golden::run_scripts::<scripts::Script<2>>("tests/scripts/raft-two");
}

#[test]
fn scripts_with_five_servers() {
    simulator::golden::run_scripts::<scripts::Script<5>>("tests/scripts/raft-five");
}
