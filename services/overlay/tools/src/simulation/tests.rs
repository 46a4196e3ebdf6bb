//! Tests the overlay in the simulator.

use stepper::Lesson;

use super::SIMULATION;

/// The sentences of a script.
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
        ("no-deadline", "request A process;run 1ms;drop A to B", "Response by the Deadline"),
        ("stay-down", "partition C;run 1s;heal;request A process", "Neighbours Return"),
        ("old-configuration", "request A process", "No Silent Gaps"),
    ] {
        let broken = run(&format!("setup bug={bug};{commands};run 1s"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup;{commands};run 1s"));
        assert!(correct.contains("to its client") && !correct.contains("Violated"), "{correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    let letter = |number: u64| char::from(b'A' + (number % 6) as u8);
    for seed in 0..18 {
        let round = |at: u64| {
            let one = letter(seed + at);
            let other = letter(seed / 3 + 5 * at);
            let wait = 10 * (1 + (seed + at) % 9);
            format!(
                "request A count a bb ccc é d;request {one} process;request A process pink;\
                 request {other} count x;run {wait}ms;pause {one};partition {other};run 700ms;\
                 request A count a b c;request A process;run {wait}ms;resume {one};heal;\
                 run {wait}ms;restart {other};run 300ms"
            )
        };
        let rounds: Vec<_> = (0..3).map(round).collect();
        let setup = format!("setup seed={seed} loss=5 active_limit={}", 1 + seed % 3);
        let lines = run(&format!("{setup};{}", rounds.join(";")));
        assert!(lines.contains("to its client") && !lines.contains("Violated"), "{seed}: {lines}");
    }
}
