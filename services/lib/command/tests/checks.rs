//! What holds for the guarantees of every system.

use command::checks::{NODES_LIMIT, ViewChecks, field};
use serde_json::{Value, json};
use testing::checks::{Actor, BEGIN, Stage};

const LIMIT: &str = "example/limit";

fn within_limit(view: &Value) -> Option<Result<(), String>> {
    let (active, limit) = (field(view, "active")?, field(view, "limit")?);
    Some(if active <= limit { Ok(()) } else { Err(format!("{active} of {limit}")) })
}

fn stage() -> Stage {
    Stage::new(ViewChecks::new(&[(LIMIT, "No node exceeds its limit", within_limit)]))
}

/// A node with so many active requests and a limit of 1.
fn node(active: u64) -> Actor {
    Actor::new("example/A", json!({ "active": active, "limit": 1 }))
}

#[test]
fn violated_guarantee_stays_violated_with_its_first_evidence() {
    let mut stage = stage();
    stage.assert_inconclusive(LIMIT);
    for active in 0..20 {
        stage.see(&node(active));
        stage.pass(100);
    }
    stage.see(&node(0));
    let violated = stage.guarantee(LIMIT);
    assert_eq!((violated.holds, violated.checked, violated.evidence.len()), (Some(false), 21, 5));
    assert_eq!(violated.since, BEGIN + 200);
    assert_eq!(violated.evidence[0], "example/A: 2 of 1");
    stage.checker.reset();
    stage.assert_inconclusive(LIMIT);
    stage.see(&node(1));
    stage.assert_passed(LIMIT);
}

#[test]
fn verdicts_are_reported_at_once_and_counts_once_a_second() {
    let mut stage = stage();
    assert_eq!(stage.checker.changed(), []);
    stage.see(&node(0));
    assert_eq!(stage.checker.changed().len(), 1);
    stage.at += 100;
    stage.see(&node(1));
    assert_eq!(stage.checker.changed(), []);
    stage.pass(1_000);
    assert_eq!(stage.checker.changed()[0].checked, 2);
    stage.see(&node(2));
    assert_eq!(stage.checker.changed()[0].holds, Some(false));
}

#[test]
fn repeated_and_malformed_views_are_not_judged() {
    let mut stage = stage();
    stage.see(&node(0));
    stage.see(&node(0));
    for view in [json!(null), json!([]), json!("view"), json!({ "active": -1, "limit": {} })] {
        stage.see(&Actor::new("example/A", view));
    }
    assert_eq!(stage.guarantee(LIMIT).checked, 1);
}

#[test]
fn nodes_beyond_the_limit_are_not_judged() {
    let mut stage = stage();
    for number in 0..NODES_LIMIT + 10 {
        stage.see(&Actor { key: format!("example/{number}"), ..node(1) });
    }
    stage.see(&Actor { key: "x".repeat(10_000), ..node(2) });
    assert_eq!(stage.guarantee(LIMIT).checked, NODES_LIMIT as u64);
    stage.checker.forget(stage.at, "example/0");
    stage.see(&Actor { key: "example/new".into(), ..node(2) });
    stage.assert_failed(LIMIT, &["example/new"]);
}

#[test]
fn evidence_is_shortened() {
    let mut stage = stage();
    stage.see(&Actor { key: format!("example/{}", "ü".repeat(250)), ..node(2) });
    stage.see(&Actor { key: format!("example/{}", "ü".repeat(290)), ..node(2) });
    let evidence = stage.guarantee(LIMIT).evidence;
    assert!(evidence.iter().all(|text| text.chars().count() <= 401));
}
