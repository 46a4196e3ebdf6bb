//! Tests leases, at-most-once tasks and concurrency limits.

use super::*;

#[tokio::test]
async fn granted_lease_is_stored_and_never_shortened() {
    let mut queue = Queue::new().await;
    let heartbeat = Heartbeat { session: "a".into(), worker: "a".into(), ..Heartbeat::default() };
    for (setting, expected) in [(LEASE, LEASE), (3 * LEASE, 3 * LEASE), (LEASE, 3 * LEASE)] {
        let renewed = queue.change(async |txn| txn.renew(&heartbeat, setting).await).await;
        assert_eq!(renewed.unwrap().lease, expected);
        assert_eq!(queue.reader.sessions(setting).await.unwrap()[0].1.lease, expected);
    }
}

#[tokio::test]
async fn task_that_runs_at_most_once_is_lost_with_its_worker_until_that_returns() {
    let mut queue = Queue::new().await;
    let task = queue.submit(r#"{"cmd":"pay","at_most_once":true}"#).await.unwrap();
    assert_eq!(queue.work("a").await, [task]);
    queue.end_session("a").await;
    assert_eq!(queue.state(task).await, State::Lost);
    assert_eq!(queue.notifications().await, ["task.lost"]);
    assert_eq!((queue.retry(&[task]).await, queue.work("b").await), (0, vec![]));
    let returned = queue.renew("new session", 1, [AttemptId { task, attempt: 1 }]).await;
    assert_eq!(returned.unwrap().lost, []);
    queue.finish_attempt("new session", task, 0).await;
    assert_eq!(queue.state(task).await, State::Succeeded);
}

#[tokio::test]
async fn lost_task_that_was_cancelled_is_stopped_when_its_worker_returns() {
    let mut queue = Queue::new().await;
    let task = queue.submit(r#"{"cmd":"pay","at_most_once":true}"#).await.unwrap();
    queue.work("a").await;
    queue.end_session("a").await;
    assert_eq!(queue.change_page(Action::Cancel, &Filter::of_task(task), 0).await.0, 1);
    let attempts = [AttemptId { task, attempt: 1 }];
    queue.renew("new session", 1, attempts).await;
    assert_eq!(queue.renew("new session", 2, attempts).await.unwrap().cancelled, attempts);
}

#[tokio::test]
async fn lost_task_keeps_its_place_until_its_end_is_known_or_it_is_cancelled() {
    for is_scheduled in [false, true] {
        for end in ["returns", "restarts", "is cancelled"] {
            let mut queue = Queue::new().await;
            let schedule = r#"{"name":"pay","cron":"@yearly","overlap":"queue",
                               "spec":{"cmd":"pay","at_most_once":true}}"#;
            let schedule = serde_json::from_str(schedule).unwrap();
            queue.change(async |txn| txn.put_schedule(&schedule, false).await).await;
            for _ in 0..2 {
                if is_scheduled {
                    let span = Span::default();
                    queue.change(async |txn| txn.run_schedule("pay", "", &span).await).await;
                } else {
                    let json = r#"{"cmd":"pay","at_most_once":true,"concurrency_key":"db"}"#;
                    queue.submit(json).await.unwrap();
                }
            }
            assert_eq!(queue.work("a").await, [1]);
            queue.end_session("a").await;
            queue.change(async |txn| txn.delete_old(i64::MAX).await).await;
            assert_eq!((queue.state(1).await, queue.work("b").await), (State::Lost, vec![]));
            assert!(queue.reason(2).await.contains("lost task 1"), "{}", queue.reason(2).await);

            let kept = (end == "returns").then_some(AttemptId { task: 1, attempt: 1 });
            let heartbeat = Heartbeat {
                session: "a again".into(),
                ended_sessions: ["a".to_owned()].into(),
                attempt_ids: kept.into_iter().collect(),
                ..Heartbeat::default()
            };
            if end == "is cancelled" {
                queue.change_page(Action::Cancel, &Filter::of_task(1), 0).await;
            } else {
                queue.change(async |txn| txn.renew(&heartbeat, LEASE).await).await;
            }
            if end == "returns" {
                assert_eq!(queue.work("b").await, NONE);
                queue.finish_attempt("a again", 1, 0).await;
            }
            assert_eq!(queue.work("b").await, [2], "its worker {end}");
        }
    }
}

#[tokio::test]
async fn concurrency_limit_holds_across_workers_and_attempts() {
    let mut queue = Queue::new().await;
    for _ in 0..4 {
        let json = r#"{"cmd":"x","concurrency_key":"db","concurrency":2,"attempts":2}"#;
        queue.submit(json).await.unwrap();
    }
    queue.submit(r#"{"cmd":"x","concurrency_key":"other"}"#).await.unwrap();
    assert_eq!((queue.work("a").await, queue.work("b").await), (vec![1, 2, 5], vec![]));
    assert!(queue.reason(3).await.contains("limit"), "{}", queue.reason(3).await);
    queue.finish_attempt("a", 1, 1).await;
    assert_eq!(queue.work("b").await, [1]);
    queue.end_session("a").await;
    assert_eq!(queue.work("b").await, [2, 5]);
    queue.finish_attempt("b", 2, 0).await;
    assert_eq!(queue.work("b").await, [3]);
    queue.finish_attempt("b", 1, 1).await;
    assert_eq!(queue.work("b").await, [4]);
    assert_eq!(queue.notifications().await, ["task.failed"], "only the last attempt counts");
}

#[tokio::test]
async fn queued_task_says_what_it_waits_for() {
    let mut queue = Queue::new().await;
    queue.renew("a", 1, []).await;
    for (options, expected) in [
        (r#""target":{"labels":{"gpu":"yes"}}"#, "gpu=yes"),
        (r#""after":[1]"#, "task 1"),
        (r#""start_at":"2100-01-01T00:00:00Z""#, "2100-01-01"),
    ] {
        let id = queue.submit(&format!(r#"{{"cmd":"x",{options}}}"#)).await.unwrap();
        assert!(queue.reason(id).await.contains(expected), "{}", queue.reason(id).await);
    }
}
