//! Tests the token ring in the simulator.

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
            "regenerate-alone",
            "partition n1;run 6s;request n1 lock Ann;request n2 lock Bob;run 1s",
            "Mutual Exclusion",
        ),
        (
            "forget-round",
            "run 3s;request n1 lock Ann;run 1s;restart n1 n2 n3;run 1s;request n1 lock Bob;run 6s",
            "Fencing Order",
        ),
    ] {
        let broken = run(&format!("setup nodes=3 bug={bug};{commands}"));
        assert!(broken.contains(&format!("Violated: {invariant}.")), "{bug}: {broken}");
        let correct = run(&format!("setup nodes=3;{commands}"));
        assert!(correct.contains("grants Bob") && !correct.contains("Violated"), "{correct}");
    }
}

#[test]
fn invariants_hold_in_runs_with_many_faults() {
    for seed in 0..20 {
        let round = |at: u64| {
            let one = (seed + at) % 5 + 1;
            let other = (seed + 3 * at) % 5 + 1;
            format!(
                "request n{one} lock A{at};run 300ms;partition n{one} n{other};pause n{one};\
                 request n{other} lock B{at};run {}s;restart n{other};run 1ms;\
                 fire n{other} TokenLost;resume n{one};run 2s;heal;run 3s",
                at % 6
            )
        };
        let rounds: Vec<_> = (0..8).map(round).collect();
        let lines = run(&format!("setup seed={seed} loss=5;{}", rounds.join(";")));
        assert!(lines.contains("grants") && !lines.contains("Violated"), "{seed}: {lines}");
    }
}

#[test]
fn lock_that_is_expired_early_goes_to_the_next_client() {
    let lines =
        run("setup;request n1 lock Ann;until grants Ann;request n2 lock Bob;fire n1 Lock;run 1s");
    assert!(lines.contains("grants Bob") && !lines.contains("Violated"), "{lines}");
}

#[test]
fn removed_node_passes_the_token_on_and_exits() {
    let lines =
        run("setup;request n1 lock Ann;until grants Ann;remove n1;run 1s;request n1 unlock Ann;\
         request n3 lock Bob;run 1s");
    assert!(lines.contains("n1 exits") && lines.contains("grants Bob"), "{lines}");
}

#[test]
fn network_that_is_too_slow_for_the_heartbeat_is_rejected() {
    let error = SIMULATION.record("setup latency=126", 0..1).unwrap_err();
    assert!(error.contains("at least four times latency"), "{error}");
}
