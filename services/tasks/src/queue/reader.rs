//! Reads tasks, their output, workers and schedules.

use std::collections::BTreeMap;

use serde::Serialize;
use sqlx::any::AnyRow;
use sqlx::{AnyPool, AssertSqlSafe, Row as _};

use super::filter::Selection;
use super::{Error, Result, parse_spec, sql};
use crate::schedule::Schedule;
use crate::task::{Attempt, Chunk, Details, Filter, Labels, State, Task, Worker, timestamp};

const TASK: &str = "id, state, spec, attempt, worker, exit_code, reason, created_at, started_at, \
                    finished_at, parent, schedule, dropped_bytes";
/// The maximum number of tasks in one page.
const PAGE_LIMIT: u32 = 1_000;
const DEFAULT_PAGE: u32 = 100;
/// Counts are capped here, so that counting takes bounded time.
const COUNT_LIMIT: i64 = 100_000;

/// The numbers of unfinished tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    /// Tasks that wait for their start time or for other tasks.
    pub(crate) waiting: i64,
    /// Tasks that wait for a worker.
    pub(crate) ready: i64,
    /// Tasks that run.
    pub(crate) running: i64,
}

/// Reads the database concurrently with the transactions that change it.
#[derive(Clone, Debug)]
pub(crate) struct Reader(pub(crate) AnyPool);

impl Reader {
    /// A task.
    pub(crate) async fn task(&self, id: i64) -> Result<Task> {
        let text = format!("SELECT {TASK} FROM tasks WHERE id = $1");
        let row = sql!(AssertSqlSafe(text), id).fetch_optional(&self.0).await?;
        row.map_or_else(|| Err(Error::NotFound(format!("there is no task {id}"))), |row| task(&row))
    }

    /// A task with its earlier attempts and its subtasks.
    pub(crate) async fn details(&self, id: i64) -> Result<Details> {
        let task = self.task(id).await?;
        let attempts = "SELECT number, worker, exit_code, reason, started_at, finished_at
                        FROM attempts WHERE task = $1 ORDER BY number";
        let attempts = sql!(attempts, id).fetch_all(&self.0).await?;
        let attempts = attempts.iter().map(|row| Attempt {
            number: row.get::<i64, _>(0) as u32,
            worker: row.get(1),
            exit_code: exit_code(row.get(2)),
            reason: row.get(3),
            started_at: timestamp(row.get(4)).unwrap_or_default(),
            finished_at: timestamp(row.get(5)).unwrap_or_default(),
        });
        let attempts = attempts.collect();
        let text =
            format!("SELECT {TASK} FROM tasks WHERE parent = $1 AND parent <> 0 ORDER BY id");
        let subtasks = sql!(AssertSqlSafe(text), id).fetch_all(&self.0).await?;
        let subtasks = subtasks.iter().map(self::task).collect::<Result<_>>()?;
        Ok(Details { task, attempts, subtasks })
    }

    /// Tasks, the newest first.
    pub(crate) async fn list(&self, filter: &Filter, before: i64, limit: u32) -> Result<Vec<Task>> {
        if limit > PAGE_LIMIT {
            let reason = format!("{limit}: at most {PAGE_LIMIT}; `before` gives the next page");
            return Err(Error::Invalid("limit".into(), reason));
        }
        let limit = if limit == 0 { DEFAULT_PAGE } else { limit };
        let selection = Selection::of(filter)?.before(before);
        let mut connection = self.0.acquire().await?;
        let rows = selection.newest(&mut connection, TASK, limit as usize).await?;
        rows.iter().map(task).collect()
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
        let chunks = sql!(chunks, id, i64::from(attempt), after).fetch_all(&self.0).await?;
        let chunk = |row: &AnyRow| {
            (row.get(0), Chunk { is_error: row.get::<i64, _>(1) != 0, data: row.get(2) })
        };
        Ok(chunks.iter().map(chunk).collect())
    }

    /// The workers, by name.
    pub(crate) async fn workers(&self) -> Result<Vec<Worker>> {
        let workers = "SELECT name, labels, slots, is_draining, (SELECT count(*) FROM tasks
                           WHERE state = 2 AND tasks.session = workers.session)
                       FROM workers ORDER BY name";
        let worker = |row: &AnyRow| Worker {
            name: row.get(0),
            labels: serde_json::from_str::<Labels>(&row.get::<String, _>(1)).unwrap_or_default(),
            slots: row.get::<i64, _>(2) as u32,
            draining: row.get::<i64, _>(3) != 0,
            running: row.get::<i64, _>(4) as u32,
        };
        Ok(sql!(workers).fetch_all(&self.0).await?.iter().map(worker).collect())
    }

    /// The schedules, by name.
    pub(crate) async fn schedules(&self) -> Result<Vec<Schedule>> {
        let schedules = "SELECT definition, next_at, last FROM schedules ORDER BY name";
        sql!(schedules).fetch_all(&self.0).await?.iter().map(schedule).collect()
    }

    /// How many heartbeats of each worker are in the database, by session.
    pub(crate) async fn heartbeats(&self) -> Result<BTreeMap<String, i64>> {
        let sessions = sql!("SELECT session, heartbeats FROM workers").fetch_all(&self.0).await?;
        Ok(sessions.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    /// Counts the unfinished tasks.
    pub(crate) async fn counts(&self) -> Result<Counts> {
        let count = |state| {
            format!(
                "(SELECT count(*) FROM (SELECT 1 FROM tasks WHERE state = {state} \
                     LIMIT {COUNT_LIMIT}) AS some_{state})"
            )
        };
        let text = format!("SELECT {}, {}, {}", count(0), count(1), count(2));
        let row = sql!(AssertSqlSafe(text)).fetch_one(&self.0).await?;
        Ok(Counts { waiting: row.get(0), ready: row.get(1), running: row.get(2) })
    }
}

fn exit_code(code: i64) -> Option<i32> {
    (code != -1).then_some(code as i32)
}

/// From a row of the columns [`TASK`].
fn task(row: &AnyRow) -> Result<Task> {
    Ok(Task {
        id: row.get(0),
        // 0 is a task that waits for its start time or for other tasks.
        state: State::of(row.get(1)).unwrap_or(State::Queued),
        spec: parse_spec(&row.get::<String, _>(2))?,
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
    })
}

/// From a row of `definition, next_at, last`.
pub(super) fn schedule(row: &AnyRow) -> Result<Schedule> {
    let schedule = serde_json::from_str::<Schedule>(&row.get::<String, _>(0));
    let schedule = schedule.map_err(|error| Error::Database(format!("a schedule: {error}")))?;
    let last = Some(row.get(2)).filter(|&last| last != 0);
    Ok(Schedule { next_at: timestamp(row.get(1)), last, ..schedule })
}
