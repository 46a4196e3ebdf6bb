//! Tests schedules, their runs and their notifications.

use super::*;
use crate::schedule::{Overlap, RunState, Schedule};

const MINUTE: i64 = 60_000;

impl Queue {
    /// Adds the schedule `it` at the beginning of a minute. It is due each minute.
    async fn add_schedule(&mut self, fields: &str) {
        self.now -= self.now % MINUTE;
        let json = format!(r#"{{"name":"it","cron":"* * * * *",{fields}}}"#);
        let schedule = serde_json::from_str(&json).unwrap();
        self.change(async |txn| txn.put_schedule(&schedule, true).await).await;
    }

    async fn results(&self) -> Vec<RunState> {
        self.reader.schedules().await.unwrap().remove(0).results
    }

    /// Lets a minute pass, and its task end with this exit code.
    async fn run_once(&mut self, exit_code: i32) -> i64 {
        self.advance(MINUTE).await;
        let [id] = self.work("a").await[..] else { panic!("not exactly one task is ready") };
        self.finish_attempt("a", id, exit_code).await;
        id
    }
}

#[tokio::test]
async fn overlapping_runs_of_a_schedule_are_skipped_queued_or_replaced() {
    let mut queue = Queue::new().await;
    // The beginning of a minute.
    queue.now -= queue.now % 60_000;
    for overlap in [Overlap::Skip, Overlap::Queue, Overlap::Replace] {
        let json = r#"{"name":"it","cron":"* * * * *","spec":{"cmd":"x","labels":{"a":"b"}}}"#;
        let schedule = Schedule { overlap, ..serde_json::from_str(json).unwrap() };
        queue.change(async |txn| txn.put_schedule(&schedule, false).await).await;
        // No master ran for ten minutes: the schedule catches up with one task.
        queue.advance(600_000).await;
        let first = queue.work("a").await;
        assert_eq!(first.len(), 1, "{overlap:?}");
        queue.advance(60_000).await;
        let filter = Filter { state: Some(State::Queued), ..Filter::default() };
        let waiting = queue.reader.list(&filter, 0, 0).await.unwrap().len();
        assert_eq!(waiting, usize::from(overlap != Overlap::Skip), "{overlap:?}");
        if overlap == Overlap::Queue {
            queue.change_page(Action::Cancel, &filter, 0).await;
        }
        queue.advance(60_000).await;
        assert_eq!(queue.work("a").await, NONE, "the first one has not ended");
        let cancelled = queue.renew("a", 2, []).await.unwrap().cancelled.len();
        assert_eq!(cancelled, usize::from(overlap == Overlap::Replace), "{overlap:?}");
        queue.finish_attempt("a", first[0], 1).await;
        for id in queue.work("a").await {
            queue.finish_attempt("a", id, 0).await;
        }
    }
    let labels = [("a".to_owned(), "b".to_owned())].into();
    let filter = Filter { labels, schedule: "it".into(), ..Filter::default() };
    assert_eq!(queue.reader.list(&filter, 0, 0).await.unwrap().len(), 7);
}

#[tokio::test]
async fn retried_task_makes_its_schedule_skip_and_never_runs_beside_another() {
    let mut queue = Queue::new().await;
    queue.add_schedule(r#""spec":{"cmd":"x"}"#).await;
    let failed = queue.run_once(1).await;
    queue.advance(MINUTE).await;
    let second = queue.work("a").await[0];
    assert_eq!((queue.retry(&[failed]).await, queue.work("a").await), (1, vec![]));
    queue.finish_attempt("a", second, 0).await;
    queue.advance(MINUTE).await;
    assert_eq!(queue.work("a").await, [failed]);
    let skipped = queue.reader.runs("it", 1).await.unwrap().remove(0);
    assert_eq!((skipped.state, &*skipped.reason), (RunState::Skipped, "task 1 had not finished"));
    let by_hand =
        queue.try_change(async |txn| txn.run_schedule("it", "", &Span::default()).await).await;
    assert!(matches!(by_hand, Err(Error::Conflict(_))), "{by_hand:?}");
}

#[tokio::test]
async fn retry_of_a_failed_step_continues_its_chain() {
    let mut queue = Queue::new().await;
    let steps = ["a", "b", "c"].map(|name| format!(r#"{{"name":"{name}","spec":{{"cmd":"x"}}}}"#));
    queue.add_schedule(&format!(r#""steps":[{}]"#, steps.join(","))).await;
    queue.run_once(0).await;
    assert_eq!(queue.work("a").await, [2]);
    queue.finish_attempt("a", 2, 1).await;
    assert_eq!(
        (queue.state(3).await, queue.results().await),
        (State::Cancelled, vec![RunState::Failed])
    );
    assert_eq!(queue.retry(&[3]).await, 0, "the step before it has failed");
    assert_eq!(queue.retry(&[2]).await, 1);
    for id in [2, 3] {
        assert_eq!(queue.work("a").await, [id]);
        queue.finish_attempt("a", id, 0).await;
    }
    assert_eq!(queue.results().await, [RunState::Succeeded]);
    assert_eq!(queue.notifications().await, ["task.failed", "schedule.recovered"]);
}

#[tokio::test]
async fn schedule_that_does_not_succeed_in_time_is_reported_once() {
    let mut queue = Queue::new().await;
    queue.add_schedule(r#""deadline_ms":90000,"spec":{"cmd":"x"}"#).await;
    queue.run_once(0).await;
    let mut reported = Vec::new();
    for _ in 0..5 {
        queue.advance(MINUTE).await;
        reported.push(queue.notifications().await.concat());
    }
    assert_eq!(reported, ["", "", "schedule.late", "", ""]);
    let id = queue.work("a").await[0];
    queue.finish_attempt("a", id, 0).await;
    assert_eq!(queue.notifications().await, ["schedule.recovered"]);
}

#[tokio::test]
async fn missed_times_run_in_order_with_their_planned_time() {
    let mut queue = Queue::new().await;
    queue.now = 0;
    queue.add_schedule(r#""missed":"all","spec":{"cmd":"x"}"#).await;
    queue.now = 3 * MINUTE + 30_000;
    queue.change(async |txn| txn.run_schedules(txn.now, &|_| Span::default()).await).await;
    queue.renew("a", 1, []).await;
    for minute in 1..=3 {
        let leased = queue.change(async |txn| txn.lease("", "a", "a", &[], 9, false).await).await;
        let [Assignment { attempt_id, spec, .. }] = &leased[..] else { panic!("not one task") };
        assert_eq!(spec.env["TASK_PLANNED_AT"], format!("1970-01-01T00:0{minute}:00Z"));
        queue.finish_attempt("a", attempt_id.task, 0).await;
    }
}

#[tokio::test]
async fn schedule_goes_on_after_a_clock_that_was_a_day_ahead() {
    let mut queue = Queue::new().await;
    queue.add_schedule(r#""spec":{"cmd":"x"}"#).await;
    queue.now += 1_440 * MINUTE;
    queue.run_once(0).await;
    queue.advance(-1_440 * MINUTE).await;
    queue.run_once(0).await;
}

#[tokio::test]
async fn planned_time_does_not_run_again_after_a_clock_that_was_behind() {
    let mut queue = Queue::new().await;
    queue.add_schedule(r#""spec":{"cmd":"x"}"#).await;
    queue.run_once(0).await;
    for ms in [-1_440 * MINUTE, 1_440 * MINUTE] {
        queue.advance(ms).await;
        assert_eq!(queue.work("a").await, NONE);
    }
    queue.run_once(0).await;
}

#[tokio::test]
async fn last_runs_are_kept_whatever_their_age() {
    let mut queue = Queue::new().await;
    queue.add_schedule(r#""spec":{"cmd":"x"}"#).await;
    for (runs, deleted) in [(KEPT_RUNS, 0), (2, 2), (1, 1)] {
        for _ in 0..runs {
            queue.run_once(0).await;
        }
        assert_eq!(queue.change(async |txn| txn.delete_old(i64::MAX).await).await, deleted);
    }
    queue.change(async |txn| txn.remove_schedule("it").await).await;
    assert_eq!(queue.change(async |txn| txn.delete_old(i64::MAX).await).await, 20);
}

#[tokio::test]
async fn one_transaction_runs_a_limited_number_of_schedules() {
    let mut queue = Queue::new().await;
    let json = r#"{"cron":"* * * * *","spec":{"cmd":"x"}}"#;
    let schedule: Schedule = serde_json::from_str(json).unwrap();
    let add = async |txn: &mut Transaction<'_>| {
        for number in 0..=BULK_LIMIT {
            let name = number.to_string();
            txn.put_schedule(&Schedule { name, ..schedule.clone() }, false).await?;
        }
        Ok(())
    };
    queue.change(add).await;
    for (ms, expected) in [(MINUTE, BULK_LIMIT), (0, BULK_LIMIT + 1)] {
        queue.advance(ms).await;
        assert_eq!(queue.reader.counts().await.unwrap().ready, expected as i64);
    }
}
