//! Tests of the set checkers on hand-written histories.

use fault_test::Outcome;
use fault_test::Verdict::{Failed, Inconclusive, Passed};

use super::*;
use crate::workload::LostValue;
use crate::workload::examples::*;

fn add(value: u64, outcome: Outcome) -> Step {
    ("n0", "broadcast", json!({"message": value}), outcome)
}

fn seen(values: Value) -> Outcome {
    let request = Request { name: "read", fields: json!({}) };
    ok(workload("-w broadcast").response(0, &request, json!({"messages": values})).unwrap())
}

/// Value 0 is acknowledged, 1 is unknown, 2 has failed, and n0 has 0.
fn check(last: impl IntoIterator<Item = Outcome>) -> (Findings, bool) {
    let steps = [add(0, ok(())), add(1, unknown()), add(2, failed()), final_read("n0", ok("0"))];
    let history =
        history(steps.into_iter().chain(last.into_iter().map(|read| final_read("n1", read))));
    let set = workload("-w broadcast");
    (set.check(&history), set.has_converged(&history))
}

#[test]
fn reads_are_recorded_as_ranges() {
    assert_eq!(seen(json!([5, 1, 0, 2, 7, 8])), ok("0-2,5,7-8"));
    assert_eq!(seen(Value::Null), ok(""));
    let request = Request { name: "read", fields: json!({}) };
    let mut set = workload("-w g-set");
    assert_eq!(set.response(0, &request, json!({"value": [3]})), Ok(json!("3")));
    for body in [json!({"messages": []}), json!({"value": {}})] {
        assert_eq!(set.response(0, &request, body).unwrap_err().field, "value");
    }
}

#[test]
fn late_values_unknown_values_and_duplicates_pass() {
    let (findings, has_converged) = check([ok(""), seen(json!([0, 1, 0])), unknown()]);
    assert_eq!((verdicts(&findings), has_converged), (vec![Passed, Passed], true));
    assert_eq!(findings.figures.last().unwrap().name, "Reads with duplicates");
}

#[test]
fn value_missing_from_the_last_read_is_lost() {
    let (findings, has_converged) = check([ok("0"), ok("1")]);
    assert_eq!((verdicts(&findings), has_converged), (vec![Failed, Passed], false));
    assert!(reason(&findings).starts_with("value 0 was acknowledged by n0 at 0.1 s"));
    assert_eq!(findings.lost, Some(LostValue { value: 0, operation: 0, node: "n1".to_owned() }));
}

#[test]
fn node_without_a_final_read_does_not_pass() {
    let (findings, has_converged) = check([unknown(), failed()]);
    assert_eq!((verdicts(&findings), has_converged), (vec![Failed, Passed], false));
    assert_eq!(verdicts(&check([]).0), [Inconclusive, Passed]);
}

#[test]
fn rejected_and_invented_values_fail() {
    for (value, expected) in [
        (json!(2), "2, but the request that sent it to n0 failed"),
        (json!(u64::MAX), "which no client has sent"),
        (json!("1"), "only whole numbers"),
    ] {
        let (findings, _) = check([seen(json!([0, 1, value]))]);
        assert_eq!(verdicts(&findings), [Passed, Failed]);
        assert!(reason(&findings).contains(expected), "{}", reason(&findings));
    }
}

#[test]
fn stable_latency_ends_with_the_last_read_without_the_value() {
    let read = |values| ("n1", "read", json!({}), ok(values));
    let adds = [add(0, ok(())), add(1, unknown()), add(2, ok(()))];
    let reads = ["0,2", "0-2", "1-2", "0,2", "0-2"].map(read);
    let findings = workload("-w broadcast").check(&history(adds.into_iter().chain(reads)));
    // Value 0 is known at 0.1 s and absent at 5 s. Value 1 is known at 4.1 s and absent at 6 s.
    let latencies: Vec<_> = findings.figures.iter().map(|figure| figure.value).collect();
    assert_eq!(latencies, [1_900.0, 4_900.0, 4_900.0, 4_900.0]);
}
