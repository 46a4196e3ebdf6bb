//! Tests Chord in the simulator.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use stepper::Lesson;

use super::{SIMULATION, ids};

fn run(script: &str) -> String {
    Lesson::parse("", script).transcript(&SIMULATION, false).unwrap().0
}

#[test]
fn lessons_match_their_runs() {
    stepper::assert_lessons_match(&SIMULATION, env!("CARGO_MANIFEST_DIR"));
}

#[test]
fn each_bug_has_a_counterexample_that_can_be_opened() {
    stepper::assert_tests_can_be_opened(&SIMULATION);
}

#[test]
fn each_bug_violates_an_invariant_that_the_correct_algorithm_keeps() {
    for (bug, commands, invariant) in [
        ("skip-anti-entropy", "add n26;run 4s;request n8 find 24", "No Lost Keys"),
        (
            "forget-silent-nodes",
            "partition n32;run 15s;request n8 save 24 y;run 2s;request n32 find 24",
            "No Stale Reads",
        ),
    ] {
        let commands = format!("request n8 save 24 x;run 1s;{commands};run 6s");
        let broken = run(&format!("setup bug={bug};{commands}"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup;{commands}"));
        assert!(!correct.contains("Violated"), "{bug}: {correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    for seed in 0..6 {
        let round = |at: usize| {
            let [one, other] = [at, 3 * at + 1].map(|it| [1, 8, 14, 21, 32][(seed + it) % 5]);
            format!(
                "request n{one} save 9 v{at};partition n{one};run 3s;request n{other} save 9 w{at};\
                 pause n{other};request n{one} find 9;run 1s;resume n{other};heal;add;run 3s;\
                 request n{other} find 9;run 1s"
            )
        };
        let rounds: Vec<_> = (0..3).map(round).collect();
        let lines = run(&format!(
            "setup nodes=5 seed={seed} loss=2;restart n14;run 1ms;{}",
            rounds.join(";")
        ));
        assert!(lines.contains("client: found") && !lines.contains("Violated"), "{seed}: {lines}");
    }
}

#[test]
fn run_begins_with_right_fingers_and_every_id_served() {
    for (nodes, bits) in [(1, 6), (10, 6), (64, 10)] {
        let recording = SIMULATION.record(&format!("setup nodes={nodes} bits={bits}"), 0..1);
        let event = serde_json::to_string(&recording.unwrap().events[0]).unwrap();
        let event: Value = serde_json::from_str(&event).unwrap();
        let number = |value: &Value| value.as_u64().unwrap();
        let states = event["states"].as_object().unwrap().values();
        let ring: BTreeMap<_, _> = states.map(|it| (number(&it["node"]["id"]), it)).collect();
        let owner = |id: u64| ring.range(id % (1 << bits)..).chain(&ring).next().map(|it| *it.0);
        assert_eq!(ring.len(), nodes);
        for (id, state) in &ring {
            assert_eq!(owner(number(&state["ready"]["after"]) + 1), Some(*id));
            let runs = state["fingers"].as_array().unwrap().iter();
            let fingers: Vec<_> = runs
                .flat_map(|run| vec![run["peer"]["id"].as_u64(); number(&run["count"]) as usize])
                .collect();
            let expected: Vec<_> = (0..bits).map(|index| owner(id + (1 << index))).collect();
            assert!(nodes == 1 || fingers == expected, "n{id} of {nodes}: {fingers:?}");
        }
    }
}

#[test]
fn removed_node_hands_its_keys_over_and_exits() {
    let lines =
        run("setup;request n8 save 24 x;run 1s;remove n32;run 6s;request n8 find 24;run 1s");
    assert!(lines.contains("n32 exits") && lines.contains("found x at n38"), "{lines}");
}

#[test]
fn every_node_has_its_own_id_on_the_circle() {
    for bits in 6..=10 {
        let ids: BTreeSet<_> = ids::choose(bits, bits).into_iter().collect();
        assert!(ids.len() == 64 && ids.iter().all(|id| id.0 < 1 << bits), "{ids:?}");
    }
}
