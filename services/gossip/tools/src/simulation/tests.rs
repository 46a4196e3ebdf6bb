//! Tests the lessons, the injected bugs, the invariants, and the size of a large run.

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use stepper::Lesson;

use super::SIMULATION;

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
    let split = "partition n1;request n1 set x 1;request n2 set y 1;run 200ms;heal;run 5s";
    for (bug, commands, invariant) in [
        ("no-anti-entropy", split, "Stores Are Compared"),
        ("compare-counts", split, "Differences Are Found"),
        (
            "keep-first-value",
            "request n1 set x 1;run 200ms;request n2 set x 2;run 200ms",
            "Last Writer Wins",
        ),
    ] {
        let broken = run(&format!("setup nodes=3 bug={bug};{commands}"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup nodes=3;{commands}"));
        assert!(!correct.contains("Violated"), "{bug}: {correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    let mut repairs = 0;
    for seed in 0..12 {
        let mut random = StdRng::seed_from_u64(seed);
        let nodes = 1 + seed % 6;
        let mut script = format!("setup nodes={nodes} seed={seed} loss={} jitter=300", seed);
        for round in 0..16 {
            let [one, other] = [(); 2].map(|()| random.random_range(1..=nodes));
            let fault = match random.random_range(0..7) {
                0 => format!("restart n{other}"),
                1 => format!("partition n{other}"),
                2 => format!("partition n{other} to n{one}"),
                3 => format!("pause n{other};run 3s;resume n{other}"),
                4 => "add".to_owned(),
                _ => "heal".to_owned(),
            };
            let write =
                if round % 5 == 4 { "delete x".to_owned() } else { format!("set x {round}") };
            let wait = random.random_range(1..900);
            script += &format!(";request n{one} {write};run 15ms;{fault};run {wait}ms");
        }
        let lines = run(&script);
        assert!(!lines.contains("Violated"), "{lines}");
        repairs += lines.matches("by anti-entropy").count();
    }
    assert!(repairs > 30, "{repairs}");
}

#[test]
fn events_of_200_nodes_stay_small() {
    let recording = SIMULATION.record("setup nodes=200;request n1 send hi", 1..1_501).unwrap();
    let bytes = serde_json::to_string(&recording.events).unwrap().len();
    assert!(recording.events.len() == 1_500 && bytes < 1_500 * 800, "{bytes} bytes");
}
