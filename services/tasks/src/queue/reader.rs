//! Reads tasks, their output, workers and schedules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::clock::timeout;
use const_format::formatcp;
use serde::{Deserialize, Serialize};
use sqlx::any::AnyRow;
use sqlx::{AnyPool, FromRow, Row as _};
use tasks_protocol::StoredSession;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::filter::Selection;
use super::lost::HOLDERS;
use super::pool::Pool;
use super::{Error, IDS, KEPT_RUNS, Result, decode, flag, format_sql, list, parse_spec, sql};
use crate::database::state::{
    AWAITS_LIMIT, AWAITS_TURN, IS_BLOCKED, IS_QUEUED, IS_UNFINISHED, READY, RUNNING, WAITING,
};
use crate::database::{DEADLINE, Database, READERS};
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// Tasks that wait for their start time, for other tasks or for a limit.
    pub(crate) waiting: i64,
    /// Tasks that wait for a worker.
    pub(crate) ready: i64,
    /// Tasks that run.
    pub(crate) running: i64,
    /// When the oldest ready task became due, in milliseconds since 1970, or 0 if there is none.
    pub(crate) oldest_ms: i64,
    /// Notifications that are not delivered yet.
    pub(crate) notifications: i64,
}

impl FromRow<'_, AnyRow> for Counts {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        Ok(Self {
            waiting: row.try_get("waiting")?,
            ready: row.try_get("ready")?,
            running: row.try_get("running")?,
            oldest_ms: row.try_get("oldest_ms")?,
            notifications: row.try_get("notifications")?,
        })
    }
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

impl FromRow<'_, AnyRow> for ScheduleStatistics {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        Ok(Self {
            name: row.try_get("name")?,
            succeeded_at: row.try_get("succeeded_at")?,
            duration_ms: row.try_get("duration_ms")?,
            failures: row.try_get("failures")?,
            skips: row.try_get("skips")?,
            is_failing: row.try_get("is_failing")?,
            is_late: row.try_get("is_late")?,
        })
    }
}

/// Reads the database concurrently with the transactions that change it.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    pool: Pool,
    turns: Arc<Semaphore>,
    /// The sessions that have missed their last heartbeats. The database does not know that.
    silent: Arc<Mutex<BTreeSet<String>>>,
}

impl Reader {
    pub(crate) fn new(database: &Database) -> Self {
        let turns = Arc::new(Semaphore::new(READERS as usize - 1));
        Self { pool: Pool::new(database), turns, silent: Arc::default() }
    }

    /// Makes a client's large read wait here instead of in the pool. The writer reads the leases
    /// through the same pool, and handles no heartbeats while it waits for a connection.
    async fn wait_for_turn(&self) -> Result<SemaphorePermit<'_>> {
        let turn = timeout(DEADLINE / 2, self.turns.acquire()).await.map_err(|_| Error::Busy)?;
        Ok(turn.expect("the semaphore is never closed"))
    }

    pub(crate) fn set_silent(&self, sessions: BTreeSet<String>) {
        *self.silent.lock().expect("no holder panics") = sessions;
    }

    /// A task.
    pub(crate) async fn task(&self, id: i64) -> Result<Task> {
        let select = sql!("SELECT {TASK} FROM tasks WHERE id = $1", id);
        let row = self.pool.fetch(select).await?.pop();
        row.map_or_else(|| Err(Error::NotFound(format!("there is no task {id}"))), |row| task(&row))
    }

    /// A task with its earlier attempts and its subtasks.
    pub(crate) async fn details(&self, id: i64) -> Result<Details> {
        let _turn = self.wait_for_turn().await?;
        let task = self.task(id).await?;
        let attempts = "SELECT number, worker, exit_code, reason, started_at, finished_at
                        FROM attempts WHERE task = $1 ORDER BY number";
        let attempts = decode(&self.pool.fetch(sql!(attempts, id)).await?)?;
        let subtasks =
            sql!("SELECT {TASK} FROM tasks WHERE parent = $1 AND parent <> 0 ORDER BY id", id);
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
        let others = formatcp!(
            "SELECT id FROM tasks AS other WHERE other.schedule = tasks.schedule
             AND other.schedule <> '' AND other.state {IS_UNFINISHED} AND other.id"
        );
        let select = format_sql!(
            "SELECT id, state, run_at, CASE
                WHEN state = {WAITING}
                    THEN coalesce((SELECT min(awaited) FROM awaits WHERE task = tasks.id), 0)
                WHEN state = {AWAITS_TURN} THEN coalesce(
                    ({others} < tasks.id ORDER BY id DESC LIMIT 1),
                    ({others} > tasks.id ORDER BY id LIMIT 1), 0)
                ELSE 0 END AS awaited_task,
                coalesce((SELECT min(holder.id) FROM {HOLDERS}
                    WHERE tasks.state = {AWAITS_TURN} AND holder.schedule = tasks.schedule
                    OR tasks.state = {AWAITS_LIMIT}
                        AND holder.concurrency_key = tasks.concurrency_key
                ), 0) AS lost_task
             FROM tasks WHERE id IN {IDS}",
            list(queued.keys())
        );
        let rows = self.pool.fetch(select).await?;
        let workers = self.workers().await?;
        for row in rows {
            let task = queued.get_mut(&row.get("id")).expect("it was selected");
            let key = &task.spec.concurrency_key;
            let limit = task.spec.concurrency.max(1);
            let lost: i64 = row.get("lost_task");
            task.reason = match (row.get::<i64, _>("state"), row.get::<i64, _>("awaited_task")) {
                _ if lost > 0 => format!(
                    "it is waiting for the lost task {lost}, which may still be running; cancel \
                     that task once you know that it isn't"
                ),
                (_, other @ 1..) => format!("it is waiting for task {other}"),
                (WAITING, _) => {
                    let time = timestamp(row.get("run_at")).unwrap_or_default();
                    format!("it is waiting until {time:.0}")
                }
                (AWAITS_LIMIT, _) => {
                    format!("the concurrency key {key} has reached its limit of {limit}")
                }
                (READY, _) => missing_worker(&task.spec.target, &workers),
                _ => String::new(),
            };
        }
        Ok(())
    }

    /// Tasks, the newest first.
    pub(crate) async fn list(&self, filter: &Filter, before: i64, limit: u32) -> Result<Vec<Task>> {
        let limit = page_size(limit)?;
        let selection = Selection::of(filter)?.before(before);
        let _turn = self.wait_for_turn().await?;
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
            (row.get("sequence"), Chunk { is_error: flag(row, "is_error"), data: row.get("data") })
        };
        Ok(chunks.iter().map(chunk).collect())
    }

    /// The workers, by name.
    pub(crate) async fn workers(&self) -> Result<Vec<Worker>> {
        let workers = formatcp!(
            "SELECT name, labels, slots, is_draining, (SELECT count(*) FROM tasks
                 WHERE state = {RUNNING} AND tasks.session = workers.session) AS running,
                 session
             FROM workers ORDER BY name"
        );
        let workers = self.pool.fetch(sql!(workers)).await?;
        let silent = self.silent.lock().expect("no holder panics");
        let worker = |row: &AnyRow| Worker {
            name: row.get("name"),
            labels: serde_json::from_str::<Labels>(&row.get::<String, _>("labels"))
                .unwrap_or_default(),
            slots: row.get::<i64, _>("slots") as u32,
            draining: flag(row, "is_draining"),
            running: row.get::<i64, _>("running") as u32,
            silent: silent.contains(&row.get::<String, _>("session")),
        };
        Ok(workers.iter().map(worker).collect())
    }

    /// The schedules with their last results, by name.
    pub(crate) async fn schedules(&self) -> Result<Vec<Schedule>> {
        let select = sql!(
            "SELECT definition, next_at, last, coalesce((SELECT string_agg(CAST(state AS TEXT), ''
                ORDER BY number) FROM runs
                WHERE schedule = name AND number > schedules.runs - {KEPT_RUNS}), '') AS results
             FROM schedules ORDER BY name"
        );
        let with_results = |row: &AnyRow| {
            let digits: String = row.get("results");
            let results =
                digits.chars().filter_map(|digit| RunState::of(digit.to_digit(10)?.into()));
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
        decode(&self.pool.fetch(sql!(select, name, limit)).await?)
    }

    /// The metrics of all schedules.
    pub(crate) async fn statistics(&self) -> Result<Vec<ScheduleStatistics>> {
        let select = "SELECT name, succeeded_at, duration_ms, failures, skips, is_failing, is_late
                      FROM schedules";
        decode(&self.pool.fetch(sql!(select)).await?)
    }

    /// The sessions of all workers. `lease` is the shortest that one may have.
    pub(crate) async fn sessions(&self, lease: Duration) -> Result<Vec<(String, StoredSession)>> {
        let session = |row: &AnyRow| {
            let lease = lease.max(Duration::from_millis(row.get::<i64, _>("lease_ms") as u64));
            (row.get("session"), StoredSession { heartbeats: row.get("renewals"), lease })
        };
        let select = sql!("SELECT session, renewals, lease_ms FROM workers");
        Ok(self.pool.fetch(select).await?.iter().map(session).collect())
    }

    /// The time of a PostgreSQL server, in milliseconds since 1970.
    pub(crate) async fn server_time(&self) -> Result<i64> {
        let select =
            sql!("SELECT CAST(extract(epoch FROM clock_timestamp()) * 1000 AS BIGINT) AS now");
        Ok(self.pool.fetch(select).await?[0].get("now"))
    }

    /// Counts the unfinished tasks.
    pub(crate) async fn counts(&self) -> Result<Counts> {
        let [waiting, ready, running] =
            [IS_BLOCKED, formatcp!("= {READY}"), formatcp!("= {RUNNING}")].map(|state| {
                format!(
                    "(SELECT count(*) FROM (SELECT 1 FROM tasks WHERE state {state} \
                     LIMIT {COUNT_LIMIT}) AS some_tasks)"
                )
            });
        let select = format_sql!(
            "SELECT {waiting} AS waiting, {ready} AS ready, {running} AS running,
                (SELECT count(*) FROM notifications) AS notifications,
                coalesce((SELECT run_at FROM tasks WHERE state {IS_QUEUED} AND +state = {READY}
                    ORDER BY id LIMIT 1), 0) AS oldest_ms"
        );
        Ok(Counts::from_row(&self.pool.fetch(select).await?[0])?)
    }
}

pub(crate) fn no_schedule(name: &str) -> Error {
    Error::NotFound(format!("there is no schedule {name}"))
}

fn page_size(limit: u32) -> Result<u32> {
    match limit {
        0 => Ok(DEFAULT_PAGE),
        1..=PAGE_LIMIT => Ok(limit),
        _ => Err(Error::Invalid("limit".into(), format!("must be at most {PAGE_LIMIT}"))),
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
            if matching.any(|worker| !worker.draining && !worker.silent) {
                "it is waiting for a free slot".to_owned()
            } else {
                "every worker that can run it is draining or silent".to_owned()
            }
        }
        Target::Labels(_) => format!("no worker has the label {text}"),
        Target::Any | Target::All => "there are no workers".to_owned(),
    }
}

fn exit_code(code: i64) -> Option<i32> {
    (code != -1).then_some(code as i32)
}

impl FromRow<'_, AnyRow> for Attempt {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        Ok(Self {
            number: row.try_get::<i64, _>("number")? as u32,
            worker: row.try_get("worker")?,
            exit_code: exit_code(row.try_get("exit_code")?),
            reason: row.try_get("reason")?,
            started_at: timestamp(row.try_get("started_at")?).unwrap_or_default(),
            finished_at: timestamp(row.try_get("finished_at")?).unwrap_or_default(),
        })
    }
}

impl FromRow<'_, AnyRow> for Run {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        Ok(Self {
            number: row.try_get("number")?,
            planned_at: timestamp(row.try_get("planned_at")?).unwrap_or_default(),
            state: RunState::of(row.try_get("state")?).unwrap_or(RunState::Unfinished),
            task: Some(row.try_get("task")?).filter(|&task| task != 0),
            reason: row.try_get("reason")?,
            duration_ms: row.try_get("duration_ms")?,
        })
    }
}

/// Reads a row with the [`TASK`] columns.
fn task(row: &AnyRow) -> Result<Task> {
    let mut spec = parse_spec(&row.get::<String, _>("spec"))?;
    spec.hide_values();
    Ok(Task {
        id: row.get("id"),
        // Clients see a blocked task as queued.
        state: State::of(row.get("state")).unwrap_or(State::Queued),
        spec,
        attempt: row.get::<i64, _>("attempt") as u32,
        worker: row.get("worker"),
        exit_code: exit_code(row.get("exit_code")),
        reason: row.get("reason"),
        created_at: timestamp(row.get("created_at")).unwrap_or_default(),
        started_at: timestamp(row.get("started_at")),
        finished_at: timestamp(row.get("finished_at")),
        parent: Some(row.get("parent")).filter(|&parent| parent != 0),
        schedule: row.get("schedule"),
        dropped_bytes: row.get("dropped_bytes"),
        step: row.get("step"),
        planned_at: timestamp(row.get("planned_at")),
    })
}

/// Reads a row with the columns `definition, next_at, last`.
pub(super) fn schedule(row: &AnyRow) -> Result<Schedule> {
    let schedule = serde_json::from_str::<Schedule>(&row.get::<String, _>("definition"));
    let schedule = schedule.map_err(|error| super::undecodable("schedule", &error))?;
    let last = Some(row.get("last")).filter(|&last| last != 0);
    Ok(Schedule { next_at: timestamp(row.get("next_at")), last, ..schedule })
}
