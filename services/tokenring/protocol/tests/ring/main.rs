//! Simulation tests of the guarantees, with random faults and with scripts.

mod scenario;
mod simulation;

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol as _};
use simulator::{FaultProfile, FaultRate};
use tokenring_protocol::{Config, FencingToken, Message, Token, TokenRing};

use self::simulation::{Outcomes, Simulation};

/// The number of simulation runs with each fault profile.
const SEEDS: u64 = 2_000;

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn assert_guarantees(faults: &FaultProfile, seeds: std::ops::Range<u64>, is_exclusive: bool) {
    let mut all = Outcomes::new();
    for seed in seeds {
        let mut run = Simulation::new(seed, faults.clone(), is_exclusive);
        run.run_with_faults();
        run.recover();
        for (outcome, count) in run.outcomes {
            *all.entry(outcome).or_default() += count;
        }
    }
    // The faults were severe enough to test something.
    for outcome in ["locked", "unlocked", "renewed", "revoked", "taken", "not held", "crashed"] {
        assert!(all.get(outcome) > Some(&100), "{outcome}: {all:?}");
    }
    assert_eq!(all.contains_key("overlapped"), !is_exclusive, "{all:?}");
}

#[test]
fn fencing_tokens_are_unique_with_mild_faults() {
    assert_guarantees(&FaultProfile::mild(), 0..SEEDS, false);
}

#[test]
fn fencing_tokens_are_unique_with_harsh_faults() {
    assert_guarantees(&FaultProfile::harsh(), 0..SEEDS, false);
}

/// With crashes as the only fault, the lock gives mutual exclusion even without fencing tokens.
#[test]
fn one_client_at_a_time_holds_the_lock_while_nodes_crash() {
    let crashes = Some(FaultRate { interval: ms(700), duration: ms(400) });
    let network = FaultProfile { latency: ms(1)..=ms(10), hint: 1.0, ..FaultProfile::reliable() };
    let faults = FaultProfile { crashes, drift_ppm: 200, sync: ms(0)..=ms(20), ..network };
    assert_guarantees(&faults, 0..SEEDS, true);
}

#[test]
fn same_seed_produces_same_trace() {
    let trace = |seed| {
        let mut run = Simulation::new(seed, FaultProfile::harsh(), false);
        run.simulator.start_trace();
        run.run_with_faults();
        run.simulator.take_trace()
    };
    for seed in 0..10 {
        let first = trace(seed);
        assert!(first.contains("> persist"));
        assert_eq!(first, trace(seed));
        assert_ne!(first, trace(seed + 10));
    }
}

/// A delayed copy of the token must not make the node reuse fencing tokens from before its restart.
#[test]
fn restarted_node_ignores_the_token_of_its_last_round() {
    let (heartbeat, token_timeout, grace) = (ms(500), ms(2_000), ms(300));
    let config =
        Config { me: NodeId(1), ring: simulation::ring(2), heartbeat, token_timeout, grace };
    let token = |round: u64| Token {
        fencing_token: FencingToken(round * 1_000_000_000_000 + 5),
        requesters: BTreeSet::new(),
        since_announce_ms: 0,
    };
    let mut node = TokenRing::new(config, &[3]);
    for (round, is_accepted) in [(3, false), (4, true)] {
        let message = Input::Message(NodeId(2), Message::Token(token(round)));
        node.step(ms(round), message, &mut Outbox::default());
        assert_eq!(node.view().has_token, is_accepted, "round {round}");
    }
}

/// A message to itself would fail when the node restarts, and the node would then suspect itself.
#[test]
fn nodes_send_nothing_to_themselves() {
    for seed in 0..100 {
        let mut run = Simulation::new(seed, FaultProfile::harsh(), false);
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
    simulator::script::run_scripts::<scenario::Script>("tests/scripts");
}
