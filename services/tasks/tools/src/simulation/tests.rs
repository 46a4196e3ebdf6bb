//! Tests the leases in the simulator.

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
    for (bug, commands, invariant) in [
        (
            "forget-lease",
            "request m1 submit 20s;request m1 lease 2s;run 1s;partition w1;restart m1;run 40s",
            "One Attempt",
        ),
        (
            "send-before-store",
            "crash w1 w2;run 20s;request m1 submit 5s at-most-once;run 100ms;restart w1;run 1ms;\
             crash m1 after 2;run 1s;restart m1 w2;run 20s",
            "At Most Once",
        ),
    ] {
        let broken = run(&format!("setup bug={bug};{commands}"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup;{commands}"));
        assert!(correct.contains("has succeeded") && !correct.contains("Violated"), "{correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    let nodes = ["m1", "w1", "w2", "w3"];
    for seed in 0..20 {
        let round = |at: usize| {
            let one = nodes[(seed + at) % 4];
            let other = nodes[(seed + 3 * at + 1) % 4];
            format!(
                "request m1 submit 15s;request m1 submit 9s at-most-once;request m1 lease {}s;\
                 run 1s;partition {other};pause {one};run {}s;resume {one};run 2s;\
                 restart {other};run 4s;heal;run 5s",
                2 + (seed + 5 * at) % 9,
                3 * at
            )
        };
        let rounds: Vec<_> = (0..8).map(round).collect();
        let lines = run(&format!("setup nodes=4 seed={seed} loss=5;{}", rounds.join(";")));
        assert!(lines.contains("starts attempt 2"), "{seed}: {lines}");
        assert!(!lines.contains("Violated"), "{seed}: {lines}");
    }
}

#[test]
fn invalid_request_says_how_to_write_one() {
    let error = |words| SIMULATION.record(&format!("setup;request m1 {words}"), 0..9).unwrap_err();
    assert!(error("lease 0s").contains("0s is no time from 1s to 300s"));
    assert!(error("submit").contains("write submit 20s"));
    assert!(run("setup;request w1 submit 1s;run 1s").contains("w1 rejects the request"));
}
