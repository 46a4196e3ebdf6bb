//! Histories with votes.

use serde_json::json;

use super::{RaftChecks, follower, restarted, with};
use testing::checks::CheckHarness;

#[test]
fn changed_or_withdrawn_vote_is_reported() {
    for vote in [json!(3), json!(null)] {
        let mut stage = CheckHarness::new(RaftChecks::default());
        stage.observe(&with(follower(1, 5, 2, [1, 1]), "vote", json!(null)));
        stage.observe(&follower(1, 5, 2, [1, 1]));
        stage.advance(10);
        stage.observe(&follower(1, 5, 2, [1, 2]));
        stage.assert_passed("raft/one-vote");
        stage.observe(&with(follower(1, 5, 2, [1, 2]), "vote", vote));
        stage.assert_failed("raft/one-vote", &["raft/1", "voted in term 5 for 2 at"]);
    }
}

#[test]
fn vote_may_change_in_another_term() {
    let mut stage = CheckHarness::new(RaftChecks::default());
    stage.observe(&follower(1, 5, 2, [1, 1]));
    stage.observe(&with(follower(1, 6, 3, [1, 1]), "leader", json!(null)));
    stage.observe(&with(follower(1, 7, 3, [1, 1]), "vote", json!(null)));
    stage.assert_none_failed();
}

/// Server 1 shows a vote once or twice, restarts, and shows another vote.
fn vote_over_a_restart(shown: u64, ran: bool, last: u64) -> CheckHarness {
    let mut stage = CheckHarness::new(RaftChecks::default());
    stage.observe(&follower(3, 5, 2, [1, 1]));
    for number in 0..shown {
        stage.observe(&with(follower(1, 5, 2, [1, 1]), "ignored", number.into()));
        stage.advance(50);
    }
    stage.advance(5_000);
    let again = with(follower(1, 5, 2, [0, last]), "vote", 3.into());
    let again = restarted(again, &stage);
    stage.observe(&again);
    stage.advance(5_000);
    if ran {
        stage.observe(&follower(3, 5, 2, [1, 2]));
    }
    stage.advance(1_000);
    stage
}

#[test]
fn vote_lost_in_a_restart_is_reported() {
    let mut stage = vote_over_a_restart(2, true, 1);
    stage.assert_failed(
        "raft/one-vote",
        &["raft/1: voted in term 5 for 2", "after a restart for 3"],
    );
}

#[test]
fn vote_that_may_not_be_durable_may_change_in_a_restart() {
    vote_over_a_restart(1, true, 1).assert_none_failed();
}

#[test]
fn vote_may_change_with_the_cluster_or_the_disk() {
    vote_over_a_restart(2, false, 1).assert_none_failed();
    vote_over_a_restart(3, true, 0).assert_none_failed();
}
