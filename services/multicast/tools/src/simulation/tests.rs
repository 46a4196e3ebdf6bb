//! Tests the lessons, the injected bugs and the invariants.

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
    for (bug, commands) in [
        (
            "deliver-early",
            "partition n1 to n2;partition n1 to n3;request n1 send a;request n2 send b;run 2s",
        ),
        ("forget-pending", "crash n3;request n1 send a;run 1s;request n1 send b;run 1s"),
        (
            "ignore-latest-state",
            "partition n1;run 1s;request n2 send a;run 1s;crash n2;heal;run 2s;request n1 send b;\
             run 1s",
        ),
    ] {
        let broken = run(&format!("setup jitter=300 bug={bug};{commands}"));
        assert!(broken.contains("Violated: Total Order."), "{bug}: {broken}");
        let correct = run(&format!("setup jitter=300;{commands}"));
        assert!(!correct.contains("Violated"), "{bug}: {correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    let mut deliveries = 0;
    for seed in 0..10 {
        let mut random = StdRng::seed_from_u64(seed);
        let nodes = 1 + seed % 5;
        let mut script = format!("setup nodes={nodes} seed={seed} loss={} jitter=300", seed % 3);
        for round in 0..15 {
            let [one, other] = [(); 2].map(|()| random.random_range(1..=nodes));
            let fault = match random.random_range(0..6) {
                0 => format!("restart n{other}"),
                1 => format!("partition n{other}"),
                2 => format!("partition n{other} to n{one}"),
                3 => format!("pause n{other};run 600ms;resume n{other}"),
                _ => "heal".to_owned(),
            };
            let wait = random.random_range(1..700);
            script += &format!(";request n{one} send {round};run 15ms;{fault};run {wait}ms");
        }
        let lines = run(&script);
        assert!(!lines.contains("Violated"), "{lines}");
        deliveries += lines.matches("it delivers").count();
    }
    assert!(deliveries > 80, "{deliveries}");
}
