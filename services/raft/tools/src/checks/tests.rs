//! Tests the checks on histories from a three-server cluster.

mod votes;

use raft_store::Counts;
use serde_json::{Value, json};

use super::terms::TERMS_LIMIT;
use testing::checks::{BEGIN, CheckHarness, ObservedNode};

use super::RaftChecks;

/// The view of a server. `indexes` are its commit index and its last index.
fn view(id: u64, role: &str, term: u64, leader: Option<u64>, indexes: [u64; 2]) -> Value {
    let [commit, last] = indexes;
    let matched = |other: u64| (role == "leader").then_some(if other == id { last } else { 0 });
    let member = |other: u64| {
        let matched = matched(other);
        json!({"id": other, "address": "x", "role": "voter", "matched": matched, "snapshot": false})
    };
    json!({"id": id, "role": role, "term": term, "leader": leader, "vote": leader, "first": 1,
        "last": last, "commit": commit, "applied": commit, "snapshot": 0, "log_bytes": 0,
        "members": [member(1), member(2), member(3)], "change_pending": false, "ignored": 0,
        "votes": [], "tail": [], "store": Counts::default()})
}

fn follower(id: u64, term: u64, leader: u64, indexes: [u64; 2]) -> ObservedNode {
    ObservedNode::new(&format!("raft/{id}"), view(id, "follower", term, Some(leader), indexes))
}

fn leader(id: u64, term: u64, indexes: [u64; 2]) -> ObservedNode {
    ObservedNode::new(&format!("raft/{id}"), view(id, "leader", term, Some(id), indexes))
}

fn with(mut node: ObservedNode, name: &str, value: Value) -> ObservedNode {
    node.view.as_mut().expect("it has one")[name] = value;
    node
}

fn with_match_index(node: ObservedNode, member_id: u64, matched: u64) -> ObservedNode {
    let mut members = node.view.as_ref().expect("it has one")["members"].clone();
    members[member_id as usize - 1]["matched"] = matched.into();
    with(node, "members", members)
}

/// The same node in a new process.
fn restarted(mut node: ObservedNode, harness: &CheckHarness) -> ObservedNode {
    node.started = Some(harness.at - 500);
    node
}

/// Runs three elections with entries in between. Views are 0 to 900 ms old.
fn run_elections(harness: &mut CheckHarness) {
    let mut last = 10;
    for term in 1..=3 {
        let leader_id = 1 + term % 3;
        for _ in 0..20 {
            last += 3;
            for id in [1, 2, 3] {
                let lag = 3 * (id - 1);
                let indexes: [u64; 2] = [last - lag - 3, last - lag];
                let matched = indexes[1].saturating_sub(6);
                let node = if id == leader_id {
                    with_match_index(leader(id, term, indexes), 1 + id % 3, matched)
                } else {
                    follower(id, term, leader_id, indexes)
                };
                harness.observe(&node);
                harness.advance(300);
            }
        }
        let next = 1 + (term + 1) % 3;
        let lag = 3 * (next - 1);
        let candidate = view(next, "candidate", term + 1, None, [last - lag - 3, last - lag]);
        let candidate =
            with(ObservedNode::new(&format!("raft/{next}"), candidate), "vote", next.into());
        harness.observe(&candidate);
    }
}

#[test]
fn elections_violate_no_guarantee() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    run_elections(&mut harness);
    for guarantee in
        harness.checker.all().into_iter().filter(|guarantee| guarantee.system == "raft")
    {
        assert_eq!(guarantee.passed, Some(true), "{guarantee:?}");
        assert!(guarantee.checked > 20, "{guarantee:?}");
    }
}

#[test]
fn two_leaders_in_a_term_are_reported() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&leader(2, 5, [1, 1]));
    harness.advance(30_000);
    harness.observe(&leader(3, 6, [1, 2]));
    harness.assert_passed("raft/election-safety");
    harness.observe(&leader(3, 5, [1, 1]));
    harness.assert_failed("raft/election-safety", &["term 5", "node 2 led at", "node 3 led at"]);
}

#[test]
fn leader_named_only_by_a_follower_counts() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&follower(1, 5, 2, [1, 1]));
    harness.observe(&follower(3, 5, 1, [1, 1]));
    harness.assert_failed("raft/election-safety", &["reported by raft/1", "reported by raft/3"]);
}

#[test]
fn deposed_leader_of_an_older_term_is_allowed() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&leader(2, 5, [1, 4]));
    harness.observe(&leader(3, 6, [1, 2]));
    harness.observe(&leader(2, 5, [1, 5]));
    harness.assert_none_failed();
}

#[test]
fn recreated_cluster_may_reuse_terms() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    for term in [1, 2] {
        harness.observe(&leader(2, term, [7, 9]));
        harness.observe(&follower(1, term, 2, [7, 9]));
        harness.observe(&follower(3, term, 2, [7, 9]));
        harness.advance(5_000);
    }
    // The cluster is stopped and starts again with empty disks.
    for (index, commit) in [1, 2, 3].into_iter().zip(1..) {
        let node = restarted(leader(3, index, [0, commit]), &harness);
        harness.observe(&node);
        for id in [1, 2] {
            let node = restarted(follower(id, index, 3, [0, commit]), &harness);
            harness.observe(&ObservedNode { started: Some(BEGIN + 12_000), ..node });
        }
        harness.advance(4_000);
    }
    harness.assert_none_failed();
}

#[test]
fn second_leader_after_a_restart_is_reported_with_a_witness() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&leader(2, 5, [1, 1]));
    harness.observe(&follower(1, 5, 2, [1, 1]));
    harness.advance(10_000);
    let second = restarted(leader(3, 5, [0, 1]), &harness);
    harness.observe(&second);
    harness.assert_passed("raft/election-safety");
    harness.advance(3_000);
    harness.observe(&follower(1, 5, 2, [1, 2]));
    harness.assert_failed("raft/election-safety", &["term 5"]);
}

#[test]
fn decreasing_indexes_in_one_process_are_reported() {
    for (name, value) in [("term", 4), ("commit", 6), ("applied", 6)] {
        let mut harness = CheckHarness::new(RaftChecks::default());
        harness.observe(&follower(1, 5, 2, [7, 9]));
        harness.advance(100);
        harness.observe(&follower(1, 5, 2, [8, 9]));
        harness.assert_passed("raft/monotonic");
        harness.observe(&with(follower(1, 5, 2, [8, 9]), name, value.into()));
        let what = if name == "commit" { "committed" } else { name };
        harness.assert_failed("raft/monotonic", &["raft/1", what, &format!("{value} at")]);
    }
}

#[test]
fn commit_index_may_decrease_in_a_restart() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    let before = follower(1, 5, 2, [7, 9]);
    harness.observe(&before);
    harness.advance(100);
    harness.observe(&with(before.clone(), "ignored", 1.into()));
    harness.observe(&ObservedNode { reachable: false, ..before.clone() });
    harness.advance(100);
    // The new process is known before its first view, so the old view is left over.
    let left_over = with(before.clone(), "ignored", 1.into());
    harness.observe(&ObservedNode { started: Some(harness.at), ..left_over });
    let restarted_view = with(view_of(0), "vote", 2.into());
    harness.observe(&ObservedNode { started: Some(harness.at), ..restarted_view });
    harness.advance(100);
    harness.observe(&ObservedNode { started: Some(harness.at - 100), ..view_of(9) });
    harness.assert_none_failed();

    fn view_of(commit: u64) -> ObservedNode {
        follower(1, 5, 2, [commit, 9])
    }
}

#[test]
fn process_with_uncertain_start_is_not_compared() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    let recent_start = Some(harness.at - 300);
    harness.observe(&ObservedNode { started: recent_start, ..follower(1, 5, 2, [7, 9]) });
    harness.advance(600);
    harness.observe(&ObservedNode { started: recent_start, ..follower(1, 5, 2, [0, 9]) });
    harness.assert_inconclusive("raft/monotonic");
}

#[test]
fn process_without_start_time_is_not_compared() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    for commit in [7, 0, 5] {
        harness.observe(&ObservedNode { started: None, ..leader(1, 5, [commit, 9]) });
        harness.observe(&ObservedNode { started: None, ..leader(2, 5, [commit, 9]) });
        harness.advance(9_000);
    }
    harness.assert_none_failed();
    harness.assert_inconclusive("raft/monotonic");
    harness.assert_passed("raft/index-order");
}

#[test]
fn inconsistent_indexes_are_reported() {
    let inconsistent = [("snapshot", 8), ("applied", 8), ("commit", 10), ("first", 9)];
    for (name, value) in inconsistent {
        let mut harness = CheckHarness::new(RaftChecks::default());
        let consistent =
            with(with(follower(1, 5, 2, [7, 9]), "snapshot", 6.into()), "first", 7.into());
        harness.observe(&consistent);
        harness.assert_passed("raft/index-order");
        harness.observe(&with(consistent, name, value.into()));
        harness.assert_failed("raft/index-order", &["raft/1", &value.to_string()]);
    }
}

#[test]
fn leader_without_earlier_commits_is_reported() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&leader(2, 5, [40, 50]));
    harness.advance(100);
    harness.observe(&leader(2, 5, [41, 50]));
    harness.observe(&leader(3, 5, [0, 39]));
    harness.observe(&leader(3, 6, [0, 40]));
    harness.assert_passed("raft/leader-completeness");
    harness.observe(&leader(1, 7, [0, 39]));
    let words = ["raft/1 was the leader in term 7", "up to 39", "40 was committed in term 5"];
    harness.assert_failed("raft/leader-completeness", &words);
}

#[test]
fn commit_in_a_single_view_may_be_lost() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&leader(2, 5, [40, 50]));
    harness.advance(100);
    harness.observe(&leader(3, 6, [30, 39]));
    harness.assert_none_failed();
}

#[test]
fn log_shorter_than_its_leader_expects_is_reported() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&follower(1, 5, 2, [10, 20]));
    harness.observe(&with_match_index(leader(2, 5, [20, 20]), 1, 20));
    harness.advance(6_000);
    harness.observe(&follower(1, 5, 2, [10, 21]));
    harness.assert_passed("raft/match-index");
    harness.observe(&follower(1, 5, 2, [10, 19]));
    harness.assert_failed("raft/match-index", &["raft/1", "up to 20", "ended at index 19"]);
}

#[test]
fn delayed_view_of_a_follower_is_allowed() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    for last in (10..100).step_by(10) {
        harness.observe(&with_match_index(leader(2, 5, [last, last]), 1, last));
        harness.advance(900);
        harness.observe(&follower(1, 5, 2, [0, last - 10]));
    }
    harness.assert_passed("raft/match-index");
}

#[test]
fn late_reports_excuse_only_what_depends_on_timing_and_only_for_a_while() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&follower(1, 5, 2, [10, 17]));
    harness.observe(&with_match_index(leader(2, 5, [20, 20]), 1, 20));
    harness.advance(6_000);
    harness.checker.on_late_report(harness.at);
    harness.observe(&follower(1, 5, 2, [9, 18]));
    assert_eq!(harness.guarantee("raft/match-index").passed, None);
    harness.assert_failed("raft/monotonic", &["fell from 10"]);
    harness.advance(60_000);
    harness.observe(&follower(1, 5, 2, [10, 19]));
    harness.assert_failed("raft/match-index", &["ended at index 19"]);
}

#[test]
fn log_may_shrink_under_a_new_leader_or_on_a_new_disk() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    harness.observe(&follower(1, 5, 2, [10, 20]));
    harness.observe(&with_match_index(leader(2, 5, [10, 20]), 1, 20));
    harness.advance(6_000);
    harness.observe(&follower(1, 6, 3, [10, 15]));
    harness.observe(&with_match_index(leader(3, 6, [15, 15]), 1, 15));
    harness.advance(6_000);
    let empty = restarted(follower(1, 6, 3, [0, 0]), &harness);
    harness.observe(&empty);
    harness.assert_none_failed();
}

#[test]
fn leader_of_a_forgotten_term_makes_the_check_inconclusive() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    let last_term = TERMS_LIMIT as u64 + 1;
    for term in 1..=last_term {
        harness.observe(&leader(1, term, [0, 0]));
    }
    harness.assert_passed("raft/election-safety");
    harness.observe(&leader(2, 1, [0, 0]));
    harness.observe(&leader(1, last_term + 1, [0, 0]));
    let guarantee = harness.guarantee("raft/election-safety");
    assert!(guarantee.passed.is_none() && guarantee.is_incomplete, "{guarantee:?}");
}

#[test]
fn view_of_another_server_is_ignored() {
    let mut harness = CheckHarness::new(RaftChecks::default());
    let mut node = leader(2, 5, [9, 1]);
    node.key = "raft/1".into();
    harness.observe(&node);
    harness.assert_inconclusive("raft/index-order");
}
