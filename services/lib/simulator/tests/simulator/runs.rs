//! Runs with random faults.

use std::collections::BTreeSet;

use protocol::NodeId;
use rand::Rng;
use simulator::{FaultProfile, FaultRate, Simulator};

use crate::puppet::Puppet;
use crate::{N1, N2, N3, ms, seen};

/// Returns the trace of ten seconds, in which random nodes get requests.
fn trace(seed: u64, profile: FaultProfile) -> String {
    let mut simulator = Simulator::new(seed, [N1, N2, N3], Puppet::new);
    simulator.set_fault_profile(profile);
    simulator.start_trace();
    for _ in 0..300 {
        let at = ms(simulator.random().random_range(0..10_000));
        let node = NodeId(simulator.random().random_range(1..=3));
        simulator.request_at(at, node, |out| {
            out.persist(1);
            out.notify(2);
            out.send(N1, 3);
            out.send(N2, 4);
            out.arm('a', ms(50));
        });
    }
    simulator.run_until(ms(10_000), |_, _| ());
    simulator.take_trace()
}

#[test]
fn each_seed_has_one_trace_of_its_own() {
    let mut traces = BTreeSet::new();
    for seed in 0..20 {
        let first = trace(seed, FaultProfile::harsh());
        assert_eq!(first, trace(seed, FaultProfile::harsh()));
        traces.insert(first);
    }
    assert_eq!(traces.len(), 20);
}

#[test]
fn each_setting_causes_only_its_own_fault() {
    let calm = FaultProfile::calm;
    let rate = Some(FaultRate { between: ms(100), lasting: ms(100) });
    let faults =
        ["lost to", "repeated", "cut", "unreachable", "paused", "crashed", "syncs", "unsynced"];
    for (profile, expected) in [
        (calm(), &[][..]),
        (FaultProfile { loss: 0.2, ..calm() }, &["lost to"]),
        (FaultProfile { repetition: 0.2, ..calm() }, &["repeated"]),
        (FaultProfile { cuts: rate, ..calm() }, &["cut"]),
        (FaultProfile { cuts: rate, hint: 0.5, ..calm() }, &["cut", "unreachable"]),
        (FaultProfile { pauses: rate, ..calm() }, &["paused"]),
        (FaultProfile { crashes: rate, ..calm() }, &["crashed"]),
        (FaultProfile { sync: ms(1)..=ms(50), ..calm() }, &["syncs"]),
        (
            FaultProfile { sync: ms(1)..=ms(50), crashes: rate, ..calm() },
            &["crashed", "syncs", "unsynced"],
        ),
    ] {
        let trace = trace(5, profile.clone());
        let found: Vec<_> = faults.into_iter().filter(|fault| trace.contains(*fault)).collect();
        assert_eq!(found, expected, "{profile:?}");
    }
}

#[test]
fn messages_of_different_latency_overtake_each_other() {
    let calm = FaultProfile::calm;
    for profile in [
        FaultProfile { latency: ms(1)..=ms(100), ..calm() },
        FaultProfile { straggling: 0.5, straggler: ms(100), ..calm() },
    ] {
        let mut simulator = Simulator::new(1, [N1, N2], Puppet::new);
        simulator.set_fault_profile(profile);
        simulator.request(N1, |out| (10..99).for_each(|number| out.send(N2, number)));
        simulator.run_until(ms(200), |_, _| ());
        let numbers = seen(&simulator, N2).into_iter().map(|line| line.rsplit(' ').next());
        assert!(!numbers.is_sorted());
    }
}
