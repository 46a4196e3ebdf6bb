//! Tests the queue on SQLite with a virtual clock. One test reruns all the others on PostgreSQL.

mod limits;
mod schedules;

use std::collections::BTreeSet;
use std::env;
use std::process::Command;

use chassis::telemetry::Span;
use sqlx::{AnyConnection, Connection as _};
use tempfile::TempDir;
use testing::process::free_address;

use super::postgres::Postgres;
use super::*;
use crate::database::Database;
use crate::database::state::FAILED;
use crate::task::{
    Action, AttemptResult, Chunk, Details, Filter, Report, ReportKind, SPEC_LIMIT, State, now_ms,
};

/// The variable with the URL of a PostgreSQL server.
const SERVER_VARIABLE: &str = "TEST_POSTGRES_URL";
const NONE: [i64; 0] = [];
const LEASE: Duration = Duration::from_secs(10);

struct Queue {
    reader: Reader,
    connection: AnyConnection,
    database: Database,
    now: i64,
    _directory: TempDir,
}

#[tokio::test]
#[ignore = "needs PostgreSQL; run it with --ignored"]
async fn all_tests_of_the_queue_pass_on_postgresql() {
    let server = Postgres::start(&free_address()).await.unwrap();
    let database = Database::open(&server.url()).await.unwrap();
    let isolate = sql!("ALTER ROLE test SET default_transaction_isolation = 'repeatable read'");
    isolate.execute(&database.reader).await.unwrap();
    let mut connection = database.connect().await.unwrap();
    let settings = "SELECT current_setting('transaction_isolation') || current_setting('jit')";
    let settings = || sqlx::query_scalar::<_, String>(settings);
    let mut transaction = connection.begin_with(database.begin()).await.unwrap();
    assert_eq!(settings().fetch_one(&mut *transaction).await.unwrap(), "read committedoff");
    transaction.commit().await.unwrap();
    assert_eq!(settings().fetch_one(&mut connection).await.unwrap(), "repeatable readon");

    let mut tests = Command::new(env::current_exe().unwrap());
    tests.arg("queue::tests::").env(SERVER_VARIABLE, server.url());
    assert!(tests.status().unwrap().success());
    let schemas = sql!("SELECT nspname::text FROM pg_namespace WHERE nspname LIKE 'test_%'");
    assert!(!schemas.fetch_all(&database.reader).await.unwrap().is_empty(), "no test used it");
}

impl Queue {
    /// Opens an empty database: an SQLite file, or a schema on the server in [`SERVER_VARIABLE`].
    #[expect(clippy::disallowed_methods, reason = "a test configures its child process")]
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut location = directory.path().join("tasks.db").display().to_string();
        if let Ok(url) = env::var(SERVER_VARIABLE) {
            let schema = format!("test_{}", chassis::seed());
            let server = Database::open(&url).await.unwrap();
            let create = sql!(sqlx::AssertSqlSafe(format!("CREATE SCHEMA {schema}")));
            create.execute(&server.reader).await.unwrap();
            location = format!("{url}?options[search_path]={schema}");
        }
        let database = Database::open(&location).await.unwrap();
        let connection = database.connect().await.unwrap();
        let reader = Reader::new(&database);
        Self { reader, connection, database, now: now_ms(), _directory: directory }
    }

    async fn change_page(
        &mut self,
        action: Action,
        filter: &Filter,
        after: i64,
    ) -> (u64, Option<i64>) {
        self.change(async |txn| txn.change_page(action, filter, after).await).await
    }

    async fn retry(&mut self, ids: &[i64]) -> u64 {
        self.change_page(Action::Retry, &Filter { ids: ids.into(), ..Filter::default() }, 0).await.0
    }

    async fn change<T>(
        &mut self,
        change: impl AsyncFnOnce(&mut Transaction<'_>) -> Result<T>,
    ) -> T {
        self.try_change(change).await.unwrap()
    }

    async fn try_change<T>(
        &mut self,
        change: impl AsyncFnOnce(&mut Transaction<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut connection = self.connection.begin_with(self.database.begin()).await?;
        let mut txn = Transaction::new(&mut connection, self.database.is_shared, self.now);
        txn.notifies = true;
        let changed = change(&mut txn).await;
        txn.settle().await?;
        connection.commit().await?;
        changed
    }

    /// Submits a task that is given as JSON.
    async fn submit(&mut self, json: &str) -> Result<i64> {
        let task = NewTask::new(serde_json::from_str(json).unwrap())?;
        Ok(self.try_change(async |txn| txn.submit(&[task]).await).await?[0])
    }

    /// Lets a worker send a heartbeat, and take all tasks that match it.
    async fn work(&mut self, worker: &str) -> Vec<i64> {
        self.renew(worker, 1, []).await.expect("the lease lasts");
        let mut ids = Vec::new();
        for (target, _) in self.change(async |txn| txn.ready_targets(100).await).await {
            if target.is_empty() || target == format!("worker={worker}") {
                let leased = self
                    .change(async |txn| txn.lease(&target, worker, worker, &[], 100, false).await)
                    .await;
                ids.extend(leased.into_iter().map(|assignment| assignment.attempt_id.task));
            }
        }
        ids.sort_unstable();
        ids
    }

    async fn renew<const N: usize>(
        &mut self,
        worker: &str,
        number: u64,
        attempt_ids: [AttemptId; N],
    ) -> Option<Reconciliation> {
        let session = worker.to_owned();
        let worker = worker.to_owned();
        let attempt_ids = BTreeSet::from(attempt_ids);
        let heartbeat = Heartbeat { session, worker, number, attempt_ids, ..Heartbeat::default() };
        self.change(async |txn| txn.renew(&heartbeat, LEASE).await).await
    }

    async fn finish_attempt(&mut self, worker: &str, id: i64, exit_code: i32) {
        let attempt = self.details(id).await.task.attempt;
        let result = AttemptResult { exit_code: Some(exit_code), ..AttemptResult::default() };
        let attempt_id = AttemptId { task: id, attempt };
        self.change(async |txn| txn.finish_attempt(worker, attempt_id, &result).await).await;
    }

    async fn advance(&mut self, ms: i64) {
        self.now += ms;
        let tick = async |txn: &mut Transaction<'_>| {
            txn.check_due();
            txn.rewind_schedules().await?;
            txn.run_schedules(0, &|_| Span::default()).await?;
            txn.report_late_schedules().await
        };
        self.change(tick).await;
    }

    async fn end_session(&mut self, worker: &str) {
        self.change(async |txn| txn.end_session(worker, "lost").await).await;
    }

    /// Delivers the notifications that are due, and returns their events.
    async fn notifications(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        while let Some(claimed) = self.change(async |txn| txn.claim_notification(LEASE).await).await
        {
            let body: serde_json::Value = serde_json::from_str(&claimed.body).unwrap();
            events.push(body["event"].as_str().unwrap().to_owned());
            self.change(async |txn| txn.release_notification(claimed.id, None).await).await;
        }
        events
    }

    async fn reason(&self, id: i64) -> String {
        self.details(id).await.task.reason
    }

    async fn details(&self, id: i64) -> Details {
        self.reader.details(id).await.unwrap()
    }

    async fn state(&self, id: i64) -> State {
        self.details(id).await.task.state
    }
}

#[tokio::test]
async fn failed_task_is_retried_with_exponential_backoff() {
    let mut queue = Queue::new().await;
    let id = queue.submit(r#"{"cmd":"x","attempts":3,"backoff_ms":1000}"#).await.unwrap();
    for delay_ms in [1_000, 2_000] {
        assert_eq!(queue.work("a").await, [id]);
        queue.finish_attempt("a", id, 7).await;
        queue.advance(delay_ms - 1).await;
        assert_eq!(queue.work("a").await, NONE);
        queue.advance(1).await;
    }
    assert_eq!(queue.work("a").await, [id]);
    queue.finish_attempt("a", id, 7).await;
    let Details { task, attempts, .. } = queue.details(id).await;
    assert_eq!((task.state, task.attempt, task.exit_code), (State::Failed, 3, Some(7)));
    assert_eq!(Vec::from_iter(attempts.iter().map(|attempt| attempt.exit_code)), [Some(7); 2]);
}

#[tokio::test]
async fn each_wait_of_a_traced_task_starts_when_it_entered_the_queue() {
    let mut queue = Queue::new().await;
    let traceparent = format!("00-{}-{}-01", "07".repeat(16), "07".repeat(8));
    let task = NewTask::new(Spec { cmd: "x".into(), attempts: 2, ..Spec::default() }).unwrap();
    let task = task.with_parent_span(&Span::from_text(&traceparent));
    let id = queue.change(async |txn| txn.submit(&[task]).await).await[0];
    for (attempt, wait_ms) in (1..).zip([100, 200, 300, 400]) {
        queue.advance(wait_ms).await;
        queue.renew("a", 1, []).await;
        let lease = async |txn: &mut Transaction<'_>| {
            txn.lease("", "a", "a", &[], 1, false).await?;
            Ok(txn.effects.pop())
        };
        let effect = queue.change(lease).await;
        let Some(Effect::PeriodEnded(wait)) = effect else { panic!("{effect:?}") };
        assert_eq!((wait.attempt_id.attempt, wait.duration_ms), (attempt, wait_ms));
        assert_eq!(wait.parent.to_text().as_ref(), Some(&traceparent));
        queue.advance(1_000).await;
        // The task returns to the queue after a lost worker, a failure, and a manual retry.
        if attempt == 1 {
            queue.end_session("a").await;
        } else {
            queue.finish_attempt("a", id, 7).await;
            queue.advance(if attempt == 3 { 5_000 } else { 0 }).await;
            queue.retry(&[id]).await;
        }
    }
}

#[tokio::test]
async fn ready_tasks_run_by_priority_once_their_time_has_come() {
    let mut queue = Queue::new().await;
    let start = jiff::Timestamp::from_millisecond(queue.now + 1_000).unwrap();
    let json = format!(r#"{{"cmd":"x","priority":2,"start_at":"{start}"}}"#);
    let later = queue.submit(&json).await.unwrap();
    let normal = queue.submit(r#"{"cmd":"x"}"#).await.unwrap();
    let urgent = queue.submit(r#"{"cmd":"x","priority":1}"#).await.unwrap();
    queue.renew("a", 1, []).await;
    for (expected, delay_ms) in [(urgent, 1_000), (later, 0), (normal, 0)] {
        let leased = queue.change(async |txn| txn.lease("", "a", "a", &[], 1, false).await).await;
        assert_eq!(leased[0].attempt_id.task, expected);
        queue.advance(delay_ms).await;
    }
}

#[tokio::test]
async fn task_waits_for_others_and_is_cancelled_when_one_fails() {
    let mut queue = Queue::new().await;
    let first = queue.submit(r#"{"cmd":"first"}"#).await.unwrap();
    let second = queue.submit(r#"{"cmd":"second"}"#).await.unwrap();
    let json = format!(r#"{{"cmd":"last","after":[{first},{second}]}}"#);
    let last = queue.submit(&json).await.unwrap();
    let after_last = queue.submit(&format!(r#"{{"cmd":"x","after":[{last}]}}"#)).await.unwrap();
    assert_eq!(queue.work("a").await, [first, second]);
    queue.finish_attempt("a", first, 0).await;
    queue.finish_attempt("a", second, 1).await;
    assert_eq!(queue.state(last).await, State::Cancelled);
    assert_eq!(queue.state(after_last).await, State::Cancelled);
    // After a retry of all, they wait again.
    let filter = Filter { command: "\"".into(), ..Filter::default() };
    assert_eq!(queue.change_page(Action::Retry, &filter, 0).await.0, 0);
    assert_eq!(queue.retry(&[second, last, after_last]).await, 3);
    for id in [second, last, after_last] {
        assert_eq!(queue.work("a").await, [id]);
        queue.finish_attempt("a", id, 0).await;
        assert_eq!(queue.state(id).await, State::Succeeded);
    }
    // A task can only wait for one that exists, so no tasks wait for each other.
    let unknown = after_last + 2;
    let error = queue.submit(&format!(r#"{{"cmd":"x","after":[{unknown}]}}"#)).await;
    assert_eq!(error.unwrap_err().to_string(), format!("after: there is no task {unknown}"));
}

#[tokio::test]
async fn task_for_every_worker_finishes_after_its_last_subtask() {
    let mut queue = Queue::new().await;
    let id = queue.submit(r#"{"cmd":"x","target":"all"}"#).await.unwrap();
    let start = async |txn: &mut Transaction<'_>| txn.start_on_all_workers().await;
    queue.change(start).await;
    assert_eq!(queue.state(id).await, State::Queued, "there is no worker");
    for worker in ["a", "b", "c"] {
        queue.renew(worker, 1, []).await;
    }
    queue.change(start).await;
    for worker in ["a", "b"] {
        let subtask = queue.work(worker).await[0];
        queue.finish_attempt(worker, subtask, 1).await;
        queue.retry(&[subtask]).await;
        assert_eq!(queue.work(worker).await, [subtask]);
        queue.finish_attempt(worker, subtask, 0).await;
    }
    assert_eq!(queue.state(id).await, State::Running);
    queue.end_session("c").await;
    let Details { task, subtasks, .. } = queue.details(id).await;
    assert_eq!((task.state, &*task.reason), (State::Failed, "it did not succeed on 1 worker"));
    let reasons: Vec<_> = subtasks.iter().map(|subtask| &*subtask.reason).collect();
    assert_eq!(reasons, ["", "", "the worker is gone"]);
    queue.retry(&[id]).await;
    assert_eq!(queue.state(id).await, State::Failed, "the worker is still gone");
    queue.renew("c", 1, []).await;
    assert_eq!(queue.retry(&[id, subtasks[2].id]).await, 1);
    assert_eq!(queue.work("c").await, [subtasks[2].id]);
    queue.finish_attempt("c", subtasks[2].id, 0).await;
    assert_eq!(queue.state(id).await, State::Succeeded);
}

#[tokio::test]
async fn same_key_returns_the_first_task_and_rejects_another_command() {
    let mut queue = Queue::new().await;
    let id = queue.submit(r#"{"cmd":"x","key":"once"}"#).await.unwrap();
    assert_eq!(queue.submit(r#"{"cmd":"x","key":"once"}"#).await.unwrap(), id);
    let later = r#"{"cmd":"x","key":"once","start_at":"2100-01-01T00:00:00Z"}"#;
    assert_eq!(queue.submit(later).await.unwrap(), id);
    let error = queue.submit(r#"{"cmd":"y","key":"once"}"#).await.unwrap_err();
    assert!(matches!(error, Error::Conflict(_)), "{error}");
}

#[tokio::test]
async fn reports_of_a_lost_worker_are_ignored_and_its_task_is_requeued() {
    let mut queue = Queue::new().await;
    let id = queue.submit(r#"{"cmd":"x"}"#).await.unwrap();
    for attempt in 1..20 {
        assert_eq!(queue.work("a").await, [id]);
        let attempt_id = AttemptId { task: id, attempt };
        // The assignment was lost, so it is repeated. The other attempt is not this worker's.
        let unknown = AttemptId { task: id, attempt: attempt + 1 };
        let reconciliation = queue.renew("a", 2, [unknown]).await.unwrap();
        assert_eq!(
            (reconciliation.missing[0].attempt_id, &*reconciliation.lost),
            (attempt_id, &[unknown][..])
        );
        // A heartbeat has arrived since the master counted them.
        queue.change(async |txn| txn.expire("a", 0).await).await;
        assert!(queue.renew("a", 3, [attempt_id]).await.is_some());
        queue.end_session("a").await;
        assert!(queue.renew("a", 3, [attempt_id]).await.is_none());
        let chunk = Chunk { data: b"late".into(), is_error: false };
        let reports = [Report { attempt_id, kind: ReportKind::Output(1, chunk) }];
        queue.try_change(async |txn| txn.record("a", &reports).await).await.unwrap_err();
        queue.finish_attempt("a", id, 0).await;
        assert_eq!(queue.state(id).await, State::Queued);
        assert_eq!(queue.reader.output(id, attempt, 0).await.unwrap(), []);
    }
    queue.work("a").await;
    queue.end_session("a").await;
    assert_eq!(queue.state(id).await, State::Failed, "it may be what kills the workers");
    queue.retry(&[id]).await;
    queue.work("a").await;
    queue.end_session("a").await;
    assert_eq!(queue.state(id).await, State::Queued, "a retry counts from zero");
}

#[tokio::test]
async fn task_that_a_busy_worker_returned_is_not_prefetched_again() {
    let mut queue = Queue::new().await;
    let task = queue.submit(r#"{"cmd":"x"}"#).await.unwrap();
    queue.renew("a", 1, []).await;
    let busy = AttemptResult { requeue: true, reason: "busy".into(), ..AttemptResult::default() };
    for (prefetch, attempt) in [(true, Some(1)), (true, None), (false, Some(2))] {
        let leased =
            queue.change(async |txn| txn.lease("", "a", "a", &[], 1, prefetch).await).await;
        let attempt_id = leased.first().map(|assignment| assignment.attempt_id);
        assert_eq!(attempt_id, attempt.map(|attempt| AttemptId { task, attempt }));
        if let Some(attempt_id) = attempt_id {
            queue.change(async |txn| txn.finish_attempt("a", attempt_id, &busy).await).await;
        }
    }
}

#[tokio::test]
async fn oversized_page_is_rejected_with_a_limit_that_fits() {
    let mut queue = Queue::new().await;
    let large = format!(r#"{{"cmd":"true","input":"{}"}}"#, "a".repeat(SPEC_LIMIT - 1_000));
    for _ in 0..17 {
        queue.submit(&large).await.unwrap();
    }
    let all = Filter::default();
    let error = queue.reader.list(&all, 0, 0).await.map(|page| page.len()).unwrap_err();
    assert!(error.to_string().contains("ask for at most 16"), "{error}");
    assert_eq!(queue.reader.list(&all, 0, 16).await.unwrap().len(), 16);
}

#[tokio::test]
async fn filters_select_by_all_properties() {
    let mut queue = Queue::new().await;
    for json in [
        r#"{"cmd":"echo 100%","labels":{"team":"web"}}"#,
        r#"{"cmd":"echo 100_","labels":{"team":"web","kind":"x"}}"#,
        r#"{"cmd":"say \"hi\"\n","priority":1}"#,
        r#"{"argv":["make","all"],"input":"\u0000"}"#,
    ] {
        queue.submit(json).await.unwrap();
    }
    let count = async |queue: &Queue, json: &str| {
        let filter = serde_json::from_str(json).unwrap();
        queue.reader.list(&filter, 0, 0).await.unwrap().len()
    };
    for (json, expected) in [
        ("{}", 4),
        (r#"{"command":"cmd"}"#, 0),
        (r#"{"command":"ECHO"}"#, 0),
        (r#"{"command":"make all"}"#, 1),
        (r#"{"command":"0%"}"#, 1),
        (r#"{"command":"0_"}"#, 1),
        (r#"{"command":"\"hi\"\n"}"#, 1),
        (r#"{"labels":{"team":"web"}}"#, 2),
        (r#"{"labels":{"team":"web","kind":"x"},"state":"queued"}"#, 1),
        (r#"{"ids":[1,3,99],"worker":""}"#, 2),
        (r#"{"state":"running"}"#, 0),
    ] {
        assert_eq!(count(&queue, json).await, expected, "{json}");
    }
    let filter = serde_json::from_str(r#"{"labels":{"team":"web"}}"#).unwrap();
    assert_eq!(queue.change_page(Action::Cancel, &filter, 0).await.0, 2);
    assert_eq!(queue.work("a").await, [3, 4]);
    assert_eq!(count(&queue, r#"{"worker":"a","state":"running"}"#).await, 2);
    assert_eq!(queue.change(async |txn| txn.delete_old(txn.now + 1).await).await, 2);
    assert_eq!(count(&queue, "{}").await, 2);
}

#[tokio::test]
async fn tasks_of_different_targets_run_by_priority_and_age() {
    let mut queue = Queue::new().await;
    let any = r#""any""#;
    let some = r#"{"labels":{"a":"b"}}"#;
    for (target, priority) in [(some, 0), (any, 0), (some, 1), (any, 2)] {
        let json = format!(r#"{{"cmd":"x","target":{target},"priority":{priority}}}"#);
        queue.submit(&json).await.unwrap();
    }
    let targets = queue.change(async |txn| txn.ready_targets(9).await).await;
    let order = queue.change(async |txn| txn.by_priority(targets).await).await;
    assert_eq!(order, [(String::new(), 1), ("a=b".into(), 2), (String::new(), 1)]);
}

#[tokio::test]
async fn size_limit_applies_to_schedules_but_not_to_subtasks() {
    let mut queue = Queue::new().await;
    let spec = |length| format!(r#"{{"cmd":"{}","target":"all"}}"#, "x".repeat(length));
    queue.submit(&spec(SPEC_LIMIT - spec(0).len())).await.unwrap();
    queue.renew("a", 1, []).await;
    queue.change(async |txn| txn.start_on_all_workers().await).await;
    let json = format!(r#"{{"name":"it","cron":"* * * * *","spec":{}}}"#, spec(SPEC_LIMIT));
    let schedule = serde_json::from_str(&json).unwrap();
    let put = queue.try_change(async |txn| txn.put_schedule(&schedule, false).await).await;
    assert!(matches!(put, Err(Error::Invalid(..))));
}

#[tokio::test]
async fn retry_of_many_tasks_visits_each_once() {
    let mut queue = Queue::new().await;
    queue.submit(r#"{"cmd":"other"}"#).await.unwrap();
    queue.submit(r#"{"cmd":"x","after":[1]}"#).await.unwrap();
    let task = NewTask::new(Spec { cmd: "x".into(), ..Spec::default() }).unwrap();
    queue.change(async |txn| txn.insert(&[&task; BULK_LIMIT]).await).await;
    let filter = Filter { command: "x".into(), ..Filter::default() };
    for (after, expected) in [(0, (499, Some(501))), (501, (1, None))] {
        sql!("UPDATE tasks SET state = {FAILED}").execute(&mut queue.connection).await.unwrap();
        assert_eq!(queue.change_page(Action::Retry, &filter, after).await, expected);
    }
}

#[tokio::test]
async fn drain_outlasts_the_worker_until_it_is_resumed() {
    let mut queue = Queue::new().await;
    queue.renew("a", 1, []).await;
    for is_draining in [true, false] {
        queue.change(async |txn| txn.drain("a", is_draining).await).await;
        queue.end_session("a").await;
        queue.renew("a", 1, []).await;
        assert_eq!(queue.reader.workers().await.unwrap()[0].draining, is_draining);
    }
}

#[tokio::test]
async fn retry_waits_for_a_while_for_the_worker_on_which_it_has_failed_least() {
    let mut queue = Queue::new().await;
    let id = queue.submit(r#"{"cmd": "false", "attempts": 9, "backoff_ms": 1}"#).await.unwrap();
    let workers: [Arc<str>; 2] = ["a".into(), "b".into()];
    let almost_ms = RETRY_PREFERENCE_MS - 1_000;
    for (step, (wait_ms, worker, is_leased)) in [
        (0, "a", true),
        (1_000, "a", false),
        (0, "b", true),
        (1_000, "b", true),
        (almost_ms, "b", false),
        (2_000, "b", true),
        // Each attempt waits anew, so a broken worker doesn't use them all up at once.
        (1_000, "b", false),
        (0, "a", true),
    ]
    .into_iter()
    .enumerate()
    {
        queue.advance(wait_ms).await;
        queue.renew(worker, 1, []).await.unwrap();
        let leased =
            queue.change(async |txn| txn.lease("", worker, worker, &workers, 1, false).await).await;
        assert_eq!(!leased.is_empty(), is_leased, "step {step}");
        if is_leased {
            queue.finish_attempt(worker, id, 1).await;
        }
    }
}
