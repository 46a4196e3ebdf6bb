//! Reads tasks, their output, workers and schedules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use sqlx::any::AnyRow;
use sqlx::{AnyPool, Row as _};
use tasks_protocol::StoredSession;

use super::filter::Selection;
use super::pool::Pool;
use super::{Error, IDS, KEPT_RUNS, Result, format_sql, list, parse_spec, sql};
use crate::database::Database;
use crate::schedule::{Run, RunState, Schedule};
use crate::task::{
    Attempt, Chunk, Details, Filter, Labels, State, Target, Task, WORKER_LABEL, Worker, check_name,
    matches, timestamp,
};

const TASK: &str = "id, state, spec, attempt, worker, exit_code, reason, created_at, started_at, \
                    finished_at, parent, schedule, dropped_bytes, step, planned_at";
/// The maximum number of tasks in one page.
const PAGE_LIMIT: u32 = 1_000;
const DEFAULT_PAGE: u32 = 100;
/// Counts are capped here, so that counting takes bounded time.
const COUNT_LIMIT: i64 = 100_000;

/// The numbers of unfinished tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    /// Tasks that wait for their start time, for other tasks or for a limit.
    pub(crate) waiting: i64,
    /// Tasks that wait for a worker.
    pub(crate) ready: i64,
    /// Tasks that run.
    pub(crate) running: i64,
    /// Since when the oldest ready task is due, in milliseconds since 1970. 0 if there is none.
    pub(crate) oldest_ms: i64,
    /// Notifications that are not delivered yet.
    pub(crate) notifications: i64,
}

/// The metrics of a schedule.
#[derive(Clone, Debug)]
pub(crate) struct ScheduleStatistics {
    pub(crate) name: String,
    pub(crate) succeeded_at: i64,
    pub(crate) duration_ms: i64,
    pub(crate) failures: i64,
    pub(crate) skips: i64,
    pub(crate) is_failing: i64,
    pub(crate) is_late: i64,
}

/// Reads the database concurrently with the transactions that change it.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    pool: Pool,
    /// The sessions that have missed their last heartbeats. The database does not know that.
    silent: Arc<Mutex<BTreeSet<String>>>,
}

impl Reader {
    pub(crate) fn new(database: &Database) -> Self {
        Self { pool: Pool::new(database), silent: Arc::default() }
    }

    pub(crate) fn set_silent(&self, sessions: BTreeSet<String>) {
        *self.silent.lock().expect("no holder panics") = sessions;
    }

    /// A task.
    pub(crate) async fn task(&self, id: i64) -> Result<Task> {
        let select = format_sql!("SELECT {TASK} FROM tasks WHERE id = $1", id);
        let row = self.pool.fetch(select).await?.pop();
        row.map_or_else(|| Err(Error::NotFound(format!("there is no task {id}"))), |row| task(&row))
    }

    /// A task with its earlier attempts and its subtasks.
    pub(crate) async fn details(&self, id: i64) -> Result<Details> {
        let task = self.task(id).await?;
        let attempts = "SELECT number, worker, exit_code, reason, started_at, finished_at
                        FROM attempts WHERE task = $1 ORDER BY number";
        let attempts = self.pool.fetch(sql!(attempts, id)).await?;
        let attempts = attempts.iter().map(|row| Attempt {
            number: row.get::<i64, _>(0) as u32,
            worker: row.get(1),
            exit_code: exit_code(row.get(2)),
            reason: row.get(3),
            started_at: timestamp(row.get(4)).unwrap_or_default(),
            finished_at: timestamp(row.get(5)).unwrap_or_default(),
        });
        let attempts = attempts.collect();
        let subtasks = format_sql!(
            "SELECT {TASK} FROM tasks WHERE parent = $1 AND parent <> 0 ORDER BY id",
            id
        );
        let subtasks = self.pool.fetch(subtasks).await?;
        let mut tasks = subtasks.iter().map(self::task).collect::<Result<Vec<_>>>()?;
        tasks.push(task);
        self.explain(&mut tasks).await?;
        Ok(Details { task: tasks.pop().expect("it was added"), attempts, subtasks: tasks })
    }

    /// Sets the reason of each queued task to what it waits for.
    async fn explain(&self, tasks: &mut [Task]) -> Result<()> {
        let queued = tasks.iter_mut().filter(|task| task.state == State::Queued);
        let mut queued: BTreeMap<_, _> = queued.map(|task| (task.id, task)).collect();
        if queued.is_empty() {
            return Ok(());
        }
        let others = "SELECT id FROM tasks AS other WHERE other.schedule = tasks.schedule
                      AND other.schedule <> '' AND other.state < 3 AND other.id";
        let select = format_sql!(
            "SELECT id, state, run_at, CASE
                WHEN state = 0
                    THEN coalesce((SELECT min(awaited) FROM awaits WHERE task = tasks.id), 0)
                WHEN state = -2 THEN coalesce(({others} < tasks.id ORDER BY id DESC LIMIT 1),
                    ({others} > tasks.id ORDER BY id LIMIT 1), 0)
                ELSE 0 END
             FROM tasks WHERE id IN {IDS}",
            list(queued.keys())
        );
        let rows = self.pool.fetch(select).await?;
        let workers = self.workers().await?;
        for row in rows {
            let task = queued.get_mut(&row.get(0)).expect("it was selected");
            let key = &task.spec.concurrency_key;
            let limit = task.spec.concurrency.max(1);
            task.reason = match (row.get::<i64, _>(1), row.get::<i64, _>(3)) {
                (_, other @ 1..) => format!("it waits for task {other}"),
                (0, _) => {
                    let time = timestamp(row.get(2)).unwrap_or_default();
                    format!("it waits until {time:.0}")
                }
                (-1, _) => format!("the limit of {limit} for the concurrency key {key} is reached"),
                (1, _) => missing_worker(&task.spec.target, &workers),
                _ => String::new(),
            };
        }
        Ok(())
    }

    /// Tasks, the newest first.
    pub(crate) async fn list(&self, filter: &Filter, before: i64, limit: u32) -> Result<Vec<Task>> {
        let limit = page_size(limit)?;
        let selection = Selection::of(filter)?.before(before);
        let newest = |pool: AnyPool| async move {
            selection.newest(&mut *pool.acquire().await?, TASK, limit as usize).await
        };
        let rows = self.pool.read(newest).await?;
        let mut tasks = rows.iter().map(task).collect::<Result<Vec<_>>>()?;
        self.explain(&mut tasks).await?;
        Ok(tasks)
    }

    /// The next chunks of output of an attempt, with their sequence numbers.
    pub(crate) async fn output(
        &self,
        id: i64,
        attempt: u32,
        after: i64,
    ) -> Result<Vec<(i64, Chunk)>> {
        let chunks = "SELECT sequence, is_error, data FROM output
                      WHERE task = $1 AND attempt = $2 AND sequence > $3
                      ORDER BY sequence LIMIT 16";
        let chunks = self.pool.fetch(sql!(chunks, id, i64::from(attempt), after)).await?;
        let chunk = |row: &AnyRow| {
            (row.get(0), Chunk { is_error: row.get::<i64, _>(1) != 0, data: row.get(2) })
        };
        Ok(chunks.iter().map(chunk).collect())
    }

    /// The workers, by name.
    pub(crate) async fn workers(&self) -> Result<Vec<Worker>> {
        let workers = "SELECT name, labels, slots, is_draining, (SELECT count(*) FROM tasks
                           WHERE state = 2 AND tasks.session = workers.session), session
                       FROM workers ORDER BY name";
        let workers = self.pool.fetch(sql!(workers)).await?;
        let silent = self.silent.lock().expect("no holder panics");
        let worker = |row: &AnyRow| Worker {
            name: row.get(0),
            labels: serde_json::from_str::<Labels>(&row.get::<String, _>(1)).unwrap_or_default(),
            slots: row.get::<i64, _>(2) as u32,
            draining: row.get::<i64, _>(3) != 0,
            running: row.get::<i64, _>(4) as u32,
            silent: silent.contains(&row.get::<String, _>(5)),
        };
        Ok(workers.iter().map(worker).collect())
    }

    /// The schedules with their last results, by name.
    pub(crate) async fn schedules(&self) -> Result<Vec<Schedule>> {
        let select = format_sql!(
            "SELECT definition, next_at, last, coalesce((SELECT string_agg(CAST(state AS TEXT), ''
                ORDER BY number) FROM runs
                WHERE schedule = name AND number > schedules.runs - {KEPT_RUNS}), '')
             FROM schedules ORDER BY name"
        );
        let with_results = |row: &AnyRow| {
            let digits: String = row.get(3);
            let results = digits.chars().filter_map(|it| RunState::of(it.to_digit(10)?.into()));
            Ok(Schedule { results: results.collect(), ..schedule(row)? })
        };
        self.pool.fetch(select).await?.iter().map(with_results).collect()
    }

    /// The runs of a schedule, the newest first.
    pub(crate) async fn runs(&self, name: &str, limit: u32) -> Result<Vec<Run>> {
        let limit = i64::from(page_size(limit)?);
        check_name("name", name).map_err(|_| no_schedule(name))?;
        let exists = sql!("SELECT 1 FROM schedules WHERE name = $1", name);
        self.pool.fetch(exists).await?.pop().ok_or_else(|| no_schedule(name))?;
        let select = "SELECT number, planned_at, state, task, reason, duration_ms FROM runs
                      WHERE schedule = $1 ORDER BY number DESC LIMIT $2";
        let run = |row: &AnyRow| Run {
            number: row.get(0),
            planned_at: timestamp(row.get(1)).unwrap_or_default(),
            state: RunState::of(row.get(2)).unwrap_or(RunState::Unfinished),
            task: Some(row.get(3)).filter(|&task| task != 0),
            reason: row.get(4),
            duration_ms: row.get(5),
        };
        Ok(self.pool.fetch(sql!(select, name, limit)).await?.iter().map(run).collect())
    }

    /// The metrics of all schedules.
    pub(crate) async fn statistics(&self) -> Result<Vec<ScheduleStatistics>> {
        let select = "SELECT name, succeeded_at, duration_ms, failures, skips, is_failing, is_late
                      FROM schedules";
        let statistics = |row: &AnyRow| ScheduleStatistics {
            name: row.get(0),
            succeeded_at: row.get(1),
            duration_ms: row.get(2),
            failures: row.get(3),
            skips: row.get(4),
            is_failing: row.get(5),
            is_late: row.get(6),
        };
        Ok(self.pool.fetch(sql!(select)).await?.iter().map(statistics).collect())
    }

    /// The sessions of all workers. `lease` is the shortest that one may have.
    pub(crate) async fn sessions(&self, lease: Duration) -> Result<Vec<(String, StoredSession)>> {
        let session = |row: &AnyRow| {
            let lease = lease.max(Duration::from_millis(row.get::<i64, _>(2) as u64));
            (row.get(0), StoredSession { heartbeats: row.get(1), lease })
        };
        let select = sql!("SELECT session, renewals, lease_ms FROM workers");
        Ok(self.pool.fetch(select).await?.iter().map(session).collect())
    }

    /// The time of a PostgreSQL server, in milliseconds since 1970.
    pub(crate) async fn server_time(&self) -> Result<i64> {
        let select = sql!("SELECT CAST(extract(epoch FROM clock_timestamp()) * 1000 AS BIGINT)");
        Ok(self.pool.fetch(select).await?[0].get(0))
    }

    /// Counts the unfinished tasks.
    pub(crate) async fn counts(&self) -> Result<Counts> {
        let [waiting, ready, running] = ["< 1", "= 1", "= 2"].map(|state| {
            format!(
                "(SELECT count(*) FROM (SELECT 1 FROM tasks WHERE state {state} \
                     LIMIT {COUNT_LIMIT}) AS some_tasks)"
            )
        });
        let select = format_sql!(
            "SELECT {waiting}, {ready}, {running}, (SELECT count(*) FROM notifications),
                coalesce((SELECT run_at FROM tasks WHERE state < 2 AND +state = 1
                    ORDER BY id LIMIT 1), 0)"
        );
        let row = self.pool.fetch(select).await?.remove(0);
        let [waiting, ready, running, notifications, oldest_ms] =
            [0, 1, 2, 3, 4].map(|it| row.get(it));
        Ok(Counts { waiting, ready, running, oldest_ms, notifications })
    }
}

pub(crate) fn no_schedule(name: &str) -> Error {
    Error::NotFound(format!("there is no schedule {name}"))
}

fn page_size(limit: u32) -> Result<u32> {
    match limit {
        0 => Ok(DEFAULT_PAGE),
        1..=PAGE_LIMIT => Ok(limit),
        _ => Err(Error::Invalid("limit".into(), format!("{limit}: at most {PAGE_LIMIT}"))),
    }
}

/// Why no worker has taken a task that is ready.
fn missing_worker(target: &Target, workers: &[Worker]) -> String {
    let text = target.to_text();
    let may_run = |worker: &&Worker| {
        let mut labels = worker.labels.clone();
        labels.insert(WORKER_LABEL.into(), worker.name.clone());
        *target == Target::All || matches(&text, &labels)
    };
    let mut matching = workers.iter().filter(may_run).peekable();
    match target {
        _ if matching.peek().is_some() => {
            if matching.any(|it| !it.draining && !it.silent) {
                "it waits for a free slot".to_owned()
            } else {
                "every worker that may run it is draining or silent".to_owned()
            }
        }
        Target::Labels(_) => format!("no worker has the label {text}"),
        Target::Any | Target::All => "there is no worker".to_owned(),
    }
}

fn exit_code(code: i64) -> Option<i32> {
    (code != -1).then_some(code as i32)
}

/// From a row of the columns [`TASK`].
fn task(row: &AnyRow) -> Result<Task> {
    let mut spec = parse_spec(&row.get::<String, _>(2))?;
    spec.hide_values();
    Ok(Task {
        id: row.get(0),
        // The numbers below 1 are those of tasks that wait.
        state: State::of(row.get(1)).unwrap_or(State::Queued),
        spec,
        attempt: row.get::<i64, _>(3) as u32,
        worker: row.get(4),
        exit_code: exit_code(row.get(5)),
        reason: row.get(6),
        created_at: timestamp(row.get(7)).unwrap_or_default(),
        started_at: timestamp(row.get(8)),
        finished_at: timestamp(row.get(9)),
        parent: Some(row.get(10)).filter(|&parent| parent != 0),
        schedule: row.get(11),
        dropped_bytes: row.get(12),
        step: row.get(13),
        planned_at: timestamp(row.get(14)),
    })
}

/// From a row of `definition, next_at, last`.
pub(super) fn schedule(row: &AnyRow) -> Result<Schedule> {
    let schedule = serde_json::from_str::<Schedule>(&row.get::<String, _>(0));
    let schedule = schedule.map_err(|error| Error::Database(format!("a schedule: {error}")))?;
    let last = Some(row.get(2)).filter(|&last| last != 0);
    Ok(Schedule { next_at: timestamp(row.get(1)), last, ..schedule })
}
