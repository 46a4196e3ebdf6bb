//! What a user of the page can rely on.

use std::collections::BTreeSet;

use chord_model::{ChordModel, Ring};
use chord_protocol::IdSpace;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use simulator::{Model as _, Run, Stop};

/// The name of the invariant that a script violates.
fn violated(setup: &str, commands: &str) -> Option<&'static str> {
    match Run::<ChordModel>::start(setup).and_then(|mut run| run.execute(commands)) {
        Ok(()) => None,
        Err(Stop::Violated(violation)) => Some(violation.invariant.name),
        Err(stop) => panic!("{stop}"),
    }
}

#[test]
fn each_invariant_catches_a_bug_and_passes_the_correct_algorithm() {
    let skip = "bug=skip-anti-entropy";
    let forget = "bug=forget-silent-nodes";
    let split = "partition n32;run 15s;request n8 save 24 y;run 2s;request n32 find 24";
    for (bug, checks, commands, invariant) in [
        (skip, "", "add n26;run 4s;request n8 find 24", "No Lost Keys"),
        (skip, "", "add n26;run 4s;request n8 insert 24 y", "Linearizability"),
        (skip, "", "kill n38;recover", "Recovery"),
        (forget, "", split, "No Stale Reads"),
        (forget, "check_elections=1", split, "Safe Elections"),
    ] {
        let commands = format!("request n8 save 24 x;run 1s;{commands};run 6s");
        assert_eq!(violated(&format!("{checks} {bug}"), &commands), Some(invariant));
        assert_eq!(violated(checks, &commands), None, "{commands}");
    }
}

#[test]
fn partition_violates_one_ring_only_if_it_is_checked() {
    assert_eq!(violated("check_ring=1", "partition n32;run 15s"), Some("One Ring"));
    assert_eq!(violated("", "partition n32;run 15s"), None);
}

/// Unlike the random tests, a user kills and removes any number of nodes.
#[test]
fn any_faults_cause_no_false_alarm() {
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let nodes = &[1, 8, 14, 21, 32][..random.random_range(1..=5)];
        let setup = format!("nodes={} seed={seed} loss=2 check_elections=1", nodes.len());
        let mut run = Run::<ChordModel>::start(&setup).unwrap();
        let mut script = format!("setup {setup}");
        for step in 0..60 {
            let node = nodes.choose(random).unwrap();
            let fault = ["restart", "restart", "kill", "remove", "partition", "pause"];
            let command = match random.random_range(0..12) {
                0..3 => format!("request n{node} save 9 v{step}"),
                3..6 => format!("request n{node} find 9"),
                6..8 => format!("{} n{node}", fault.choose(random).unwrap()),
                8 => format!("fire n{node} Stabilize"),
                9 => format!("start n{node}"),
                _ => format!("heal;resume n{node}"),
            };
            let commands = format!("run {}ms;{command}", [1, 100, 2_000].choose(random).unwrap());
            script = format!("{script};{commands}");
            let result = run.execute(&commands);
            assert!(matches!(result, Ok(()) | Err(Stop::Invalid(_))), "{result:?}: {script}");
        }
    }
}

#[test]
fn run_begins_with_right_fingers_and_every_id_served() {
    for (nodes, bits) in [(1, 6), (10, 6), (64, 10)] {
        let run = Run::<ChordModel>::start(&format!("nodes={nodes} bits={bits}")).unwrap();
        let ring = Ring::new(IdSpace::new(bits), 2, run.cluster().nodes().map(|(_, it)| it));
        assert_eq!(ring.size(), nodes);
        ring.check_links().unwrap();
        ring.check_fingers().unwrap();
    }
}

#[test]
fn every_node_has_its_own_id_on_the_circle() {
    for bits in 6..=10 {
        let run = Run::<ChordModel>::start(&format!("nodes=1 bits={bits} seed={bits}")).unwrap();
        let model = run.model();
        let ids: BTreeSet<_> = model.nodes().into_iter().chain(model.spare_nodes()).collect();
        assert!(ids.len() == 64 && ids.iter().all(|id| id.0 < 1 << bits), "{ids:?}");
    }
}
