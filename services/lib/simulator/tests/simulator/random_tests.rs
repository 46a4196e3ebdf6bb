//! Random tests: their faults, their scripts, and what a failure prints.

use std::panic::{AssertUnwindSafe, catch_unwind};

use simulator::{Lesson, testing};

use crate::relay::SIMULATION;

#[test]
fn nemesis_injects_each_kind_of_fault_again_and_again() {
    let counts = SIMULATION.test("lucky", 0..5).unwrap().unwrap();
    // Three nodes that stayed down or paused would give at most 15.
    for event in ["kills", "pauses", "partitions", "lost messages"] {
        assert!(15 < counts.of(event), "{event}: {counts:?}");
    }
}

#[test]
fn seed_and_its_script_repeat_a_run() {
    testing::assert_runs_repeat(&SIMULATION);
}

#[test]
fn failing_seed_shrinks_to_the_actions_that_it_needs() {
    let found = SIMULATION.test("unlucky", 0..5).unwrap().unwrap_err();
    // A kill, a start, and the request with 13.
    let [before, after] = found.actions;
    assert!(30 < before && after == 3, "{found}\n{}", found.script);
    assert!(found.events.iter().all(|(at, _)| at.as_millis() < 1_000), "{found}");
    assert!(!found.script.contains("loss="), "{}", found.script);
    let (text, _) = SIMULATION.transcript(&Lesson::parse("", &found.script), false).unwrap();
    assert!(text.contains("Violated: Luck."), "{text}");
}

#[test]
fn violation_after_a_broken_assumption_is_explained_and_fails_no_random_test() {
    let script = "setup; request n2 7; step 1; wipe n2; request n1 13; run 100ms";
    let violation = SIMULATION.record(script, 0..100, || false).unwrap().violation.unwrap();
    assert_eq!(violation.invariant, "Luck");
    assert!(violation.assumption.unwrap().ends_with("this run wiped n2"));
    let counts = SIMULATION.test("wiped", 0..1).unwrap().unwrap();
    assert_eq!(counts.of("broken assumptions"), 1);
}

#[test]
fn failed_test_prints_the_command_that_opens_it_and_the_events_that_are_missing() {
    let test = AssertUnwindSafe(|| testing::assert_random_tests_pass(&SIMULATION, |all| 0..all));
    let message = catch_unwind(test).unwrap_err().downcast::<String>().unwrap();
    assert!(message.contains("cargo run -- simulate relay --run 'setup "), "{message}");
    assert!(message.contains("lucky must cause `torn records` at least 1 times"), "{message}");
}
