//! Tests the file transfer in the simulator.

use stepper::Lesson;

use super::SIMULATION;

/// The sentences of a script, with the routine ones.
fn run(script: &str) -> String {
    Lesson::parse("", script).transcript(&SIMULATION, true).unwrap().0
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
        ("acknowledge-early", "run 1s", "Stored Before Acknowledged"),
        ("ignore-hash", "until acknowledges packet;restart n1;run 2s", "Whole Files"),
    ] {
        let broken = run(&format!("setup nodes=2 jitter=0 bug={bug};{commands}"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup nodes=2 jitter=0;{commands}"));
        assert!(correct.contains("reports success") && !correct.contains("Violated"), "{correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    for seed in 0..18 {
        let round = |at: u64| {
            let one = (seed + at) % 3 + 1;
            let other = (seed / 3 + 2 * at) % 3 + 1;
            let size = 1 + (seed * at) % 20;
            let wait = 25 * (1 + (seed + at) % 8);
            format!(
                "request n{one} put {size};request n{one} put 3 stop-and-wait;request n{other} get;\
                 run {wait}ms;restart n{other};run 100ms;partition n{one};run 150ms;heal;run 900ms"
            )
        };
        let rounds: Vec<_> = (0..5).map(round).collect();
        let lines =
            run(&format!("setup seed={seed} loss=10 jitter=300;{};crash n1", rounds.join(";")));
        assert!(
            lines.contains("reports success") && !lines.contains("Violated"),
            "{seed}: {lines}"
        );
    }
}

#[test]
fn sizes_and_transfers_are_limited() {
    let error = |script: &str| SIMULATION.record(script, 0..10_000).unwrap_err();
    assert!(error("setup;request n2 put 301").contains("the size must be 1 to 300 kB"));
    assert!(error(&format!("setup{}", ";request n2 get".repeat(50))).contains("at most 50"));
}
