//! Every change of the queue. All changes that a master makes at the same time share a transaction,
//! and several masters can work on one database: a statement changes a task only if the task is
//! still in the expected state.

mod attempts;
mod filter;
mod periodic;
mod reader;
mod submission;
#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../tests/processes/postgres.rs"]
mod postgres;

use std::cmp::Reverse;
use std::fmt::{self, Display};
use std::time::Duration;

use chassis::server::status::{FieldError, field_error};
use sqlx::any::AnyRow;
use sqlx::{AnyConnection, AssertSqlSafe, Row as _};

pub(crate) use self::attempts::{Heartbeat, Reconciliation};
use self::filter::Selection;
pub(crate) use self::reader::{Counts, Reader};
pub(crate) use self::submission::NewTask;
use crate::task::{AttemptId, Filter, NOT_FOR_LEGACY, Spec, now_ms};

/// The maximum number of tasks that one transaction cancels, retries or deletes.
const BULK_LIMIT: usize = 500;
/// A task is short if it finishes this soon after its assignment: see `master/dispatch.rs`.
pub(crate) const SHORT_TASK_MS: i64 = 150;
/// A worker returns a prefetched task that gets no slot within this time.
pub(crate) const PREFETCH_TIMEOUT: Duration = Duration::from_millis(1_100);

/// The reason why a request failed.
#[derive(Clone, Debug)]
pub(crate) enum Error {
    /// The name of an invalid field, and the reason.
    Invalid(String, String),
    /// The task, worker or schedule does not exist.
    NotFound(String),
    /// The request conflicts with the stored state.
    Conflict(String),
    /// The database is unavailable. The change may or may not have been made.
    Database(String),
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(field, reason) => write!(f, "{field}: {reason}"),
            Self::NotFound(what) | Self::Conflict(what) => f.write_str(what),
            Self::Database(reason) => write!(f, "the database is unavailable: {reason}"),
        }
    }
}

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        Self::Database(error.to_string())
    }
}

impl From<FieldError> for Error {
    fn from(FieldError { field, reason }: FieldError) -> Self {
        Self::Invalid(field, reason)
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// An action of the master after the transaction has committed.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Notifies the subscribers of a task that it or its output has changed.
    TaskChanged(i64),
    /// Makes the worker of this session stop an attempt.
    Stop(String, AttemptId),
    /// A slot of this session is free. Its task may have been short: see [`SHORT_TASK_MS`].
    SlotFreed { session: String, is_short: bool },
    /// A heartbeat has renewed the lease of this session, which runs this many tasks.
    LeaseRenewed { session: String, running: usize, is_draining: bool },
    /// The session has ended.
    SessionEnded(String),
    /// Workers of this name start (true) or stop draining.
    Drain(String, bool),
    /// A task may be ready to run.
    Ready,
}

/// A change of all tasks that match a filter.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Cancel,
    /// Requeues finished tasks. Without ids in the filter, only those that did not succeed.
    Retry,
}

/// A transaction.
pub(crate) struct Transaction<'c> {
    pub(crate) connection: &'c mut AnyConnection,
    /// Whether other masters may use the database too.
    pub(crate) is_shared: bool,
    /// When it began, in milliseconds since 1970.
    pub(crate) now: i64,
    pub(crate) effects: Vec<Effect>,
}

/// A statement with its values. SQLite plans it again at every call if the plan may depend on a
/// value. Frequent statements prevent this by writing `+$1` or `CAST($1 AS TEXT)`.
macro_rules! sql {
    ($text:expr $(, $value:expr)* $(,)?) => { sqlx::query($text)$(.bind($value))* };
}
use sql;

/// A task that has just finished, with the fields that its parent and its dependents need.
struct FinishedTask {
    id: i64,
    state: i64,
    is_awaited: bool,
    parent: i64,
}

impl FinishedTask {
    /// From a row of `id, is_awaited, parent`.
    fn new(row: &AnyRow, state: i64) -> Self {
        let is_awaited = row.get::<i64, _>(1) != 0;
        Self { id: row.get(0), state, is_awaited, parent: row.get(2) }
    }
}

impl<'c> Transaction<'c> {
    pub(crate) fn new(connection: &'c mut AnyConnection, is_shared: bool) -> Self {
        Self { connection, is_shared, now: now_ms(), effects: Vec::new() }
    }

    /// The SQL suffix that locks the selected tasks, and skips those that other masters have
    /// locked.
    fn skip_locked(&self) -> &'static str {
        if self.is_shared { " FOR UPDATE SKIP LOCKED" } else { "" }
    }

    /// The targets of the tasks that are ready, and how many there are of each, up to a limit.
    pub(crate) async fn ready_targets(&mut self, limit: usize) -> Result<Vec<(String, usize)>> {
        // Looks each target up in the index, however many tasks there are.
        let rows = sql!(
            "WITH RECURSIVE targets (target) AS (
                SELECT min(target) FROM tasks WHERE state = 1
                UNION ALL
                SELECT (SELECT min(tasks.target) FROM tasks
                        WHERE state = 1 AND tasks.target > targets.target)
                FROM targets WHERE target IS NOT NULL
            ) SELECT target, (SELECT count(*) FROM (
                SELECT 1 FROM tasks WHERE state = 1 AND tasks.target = targets.target LIMIT +$1
            ) AS ready) FROM targets WHERE target IS NOT NULL",
            limit as i64
        );
        let rows = rows.fetch_all(&mut *self.connection).await?;
        Ok(rows.iter().map(|row| (row.get(0), row.get::<i64, _>(1) as usize)).collect())
    }

    /// Orders the result of [`Self::ready_targets`] by the priority and age of the tasks. A target
    /// appears several times if tasks of other targets come between its own.
    pub(crate) async fn by_priority(
        &mut self,
        targets: Vec<(String, usize)>,
    ) -> Result<Vec<(String, usize)>> {
        if targets.len() < 2 {
            return Ok(targets);
        }
        let mut tasks = Vec::<(Reverse<i64>, i64, &String)>::new();
        for (target, ready) in &targets {
            let first = "SELECT priority, id FROM tasks
                         WHERE state = 1 AND target = CAST($1 AS TEXT)
                         ORDER BY priority DESC, id LIMIT +$2";
            let first = sql!(first, &**target, *ready as i64);
            let first = first.fetch_all(&mut *self.connection).await?;
            tasks.extend(first.iter().map(|row| (Reverse(row.get(0)), row.get(1), target)));
        }
        tasks.sort_unstable();
        let groups = tasks.chunk_by(|(.., target), (.., next)| target == next);
        Ok(groups.map(|group| (group[0].2.clone(), group.len())).collect())
    }

    /// Assigns up to `limit` tasks with this target to a worker, if its lease has not expired. With
    /// `prefetch`, only tasks that were never assigned: see `master/dispatch.rs`.
    pub(crate) async fn lease(
        &mut self,
        target: &str,
        session: &str,
        worker: &str,
        limit: usize,
        prefetch: bool,
    ) -> Result<Vec<(AttemptId, Spec)>> {
        let condition = if prefetch { " AND attempt = 0" } else { "" };
        self.lease_matching(target, condition, session, worker, limit).await
    }

    /// Assigns untargeted tasks to a legacy worker, if they consist of only a command line.
    pub(crate) async fn lease_to_legacy(
        &mut self,
        session: &str,
        worker: &str,
        limit: usize,
    ) -> Result<Vec<(AttemptId, Spec)>> {
        // Quotes within a text are escaped in JSON, so only field names match.
        let absent = NOT_FOR_LEGACY.map(|field| format!(r#" AND spec NOT LIKE '%,"{field}":%'"#));
        self.lease_matching("", &absent.concat(), session, worker, limit).await
    }

    async fn lease_matching(
        &mut self,
        target: &str,
        condition: &str,
        session: &str,
        worker: &str,
        limit: usize,
    ) -> Result<Vec<(AttemptId, Spec)>> {
        if self.is_shared {
            // Another master may be about to expire the lease.
            let lock = sql!("SELECT 1 FROM workers WHERE session = $1 FOR UPDATE", session);
            if lock.fetch_optional(&mut *self.connection).await?.is_none() {
                return Ok(Vec::new());
            }
        }
        let text = format!(
            "WITH chosen AS MATERIALIZED (
                SELECT id FROM tasks WHERE state = 1 AND target = CAST($1 AS TEXT){condition}
                ORDER BY priority DESC, id LIMIT +$2{}
            )
            UPDATE tasks SET state = 2, attempt = attempt + 1, session = $3, worker = $4,
                started_at = $5, exit_code = -1, reason = '', dropped_bytes = 0
            WHERE id IN (SELECT id FROM chosen) RETURNING id, attempt, spec",
            self.skip_locked()
        );
        let leased = sql!(AssertSqlSafe(text), target, limit as i64, session, worker, self.now);
        let leased = leased.fetch_all(&mut *self.connection).await?;
        self.effects.extend(leased.iter().map(|row| Effect::TaskChanged(row.get(0))));
        leased.iter().map(assignment).collect()
    }

    /// Propagates the final state of tasks: updates their parents, unblocks their dependents, and
    /// cancels the dependents that can no longer run.
    async fn propagate(&mut self, mut finished: Vec<FinishedTask>) -> Result<()> {
        let mut may_be_ready = false;
        while let Some(task) = finished.pop() {
            self.effects.push(Effect::TaskChanged(task.id));
            if task.parent != 0 {
                finished.extend(self.finish_subtask(task.parent).await?);
            }
            if !task.is_awaited {
                continue;
            }
            let waiting =
                sql!("DELETE FROM awaits WHERE awaited = $1 RETURNING task, any_end", task.id);
            for row in waiting.fetch_all(&mut *self.connection).await? {
                let (waiting, any_end): (i64, i64) = (row.get(0), row.get(1));
                if task.state == 3 || any_end != 0 {
                    let count =
                        "UPDATE tasks SET pending = pending - 1 WHERE id = $1 AND state = 0";
                    sql!(count, waiting).execute(&mut *self.connection).await?;
                    may_be_ready = true;
                } else {
                    let reason = format!("it waited for task {}, which did not succeed", task.id);
                    finished.extend(self.cancel_queued(waiting, &reason).await?);
                }
            }
        }
        if may_be_ready {
            self.start_due().await?;
        }
        Ok(())
    }

    /// Counts a finished subtask. Returns its parent if it was the last one.
    async fn finish_subtask(&mut self, parent: i64) -> Result<Option<FinishedTask>> {
        let count = "UPDATE tasks SET pending = pending - 1 WHERE id = $1 AND state = 2
                     RETURNING id, is_awaited, parent, pending, is_cancelled";
        let row = sql!(count, parent).fetch_optional(&mut *self.connection).await?;
        let Some(row) = row.filter(|row| row.get::<i64, _>(3) == 0) else { return Ok(None) };
        let failed = "SELECT count(*) FROM tasks WHERE parent = $1 AND parent <> 0 AND state <> 3";
        let failed: i64 = sql!(failed, parent).fetch_one(&mut *self.connection).await?.get(0);
        let (state, reason) = match failed {
            0 => (3, String::new()),
            _ if row.get::<i64, _>(4) != 0 => (5, "cancelled".to_owned()),
            1 => (4, "it did not succeed on 1 worker".to_owned()),
            failed => (4, format!("it did not succeed on {failed} workers")),
        };
        let end = "UPDATE tasks SET state = $2, finished_at = $3, reason = $4 WHERE id = $1";
        sql!(end, parent, state, self.now, reason).execute(&mut *self.connection).await?;
        Ok(Some(FinishedTask::new(&row, state)))
    }

    /// Cancels a queued task. Returns `None` if it is running or finished.
    async fn cancel_queued(&mut self, id: i64, reason: &str) -> Result<Option<FinishedTask>> {
        let cancel = "UPDATE tasks SET state = 5, finished_at = $2, reason = $3, is_cancelled = 1
                      WHERE id = $1 AND (state = 0 OR state = 1) RETURNING id, is_awaited, parent";
        let cancelled = sql!(cancel, id, self.now, reason);
        let cancelled = cancelled.fetch_optional(&mut *self.connection).await?;
        let Some(cancelled) = cancelled else { return Ok(None) };
        let waits = sql!("DELETE FROM awaits WHERE task = $1 RETURNING awaited, any_end", id);
        for row in waits.fetch_all(&mut *self.connection).await? {
            if row.get::<i64, _>(1) != 0 {
                self.skip_scheduled(id, row.get(0)).await?;
            }
        }
        Ok(Some(FinishedTask::new(&cancelled, 5)))
    }

    /// Changes the next [`BULK_LIMIT`] tasks with an id above `after`. Returns the number of
    /// changed tasks, and the next `after` if there may be more.
    pub(crate) async fn change_page(
        &mut self,
        action: Action,
        filter: &Filter,
        after: i64,
    ) -> Result<(u64, Option<i64>)> {
        let condition = match action {
            Action::Cancel => "state < 3 AND is_cancelled = 0",
            // A subtask is retried with its parent, unless the filter names its id.
            Action::Retry if filter.ids.is_empty() => "(state = 4 OR state = 5) AND parent = 0",
            Action::Retry => "state > 2",
        };
        let ids = Selection::of(filter)?.with(condition).ids(self, after).await?;
        let mut count = 0;
        for &id in &ids {
            count += match action {
                Action::Cancel => self.cancel_one(id).await.map(|()| 1)?,
                Action::Retry => u64::from(self.retry_one(id).await?),
            };
        }
        Ok((count, ids.get(BULK_LIMIT - 1).copied()))
    }

    pub(super) async fn cancel_one(&mut self, id: i64) -> Result<()> {
        if let Some(finished) = self.cancel_queued(id, "cancelled").await? {
            return self.propagate(vec![finished]).await;
        }
        let mark = "UPDATE tasks SET is_cancelled = 1 WHERE id = $1 AND state = 2
                    RETURNING session, attempt";
        let marked = sql!(mark, id).fetch_optional(&mut *self.connection).await?;
        let Some(marked) = marked else { return Ok(()) };
        let (session, attempt): (String, i64) = (marked.get(0), marked.get(1));
        if !session.is_empty() {
            let attempt_id = AttemptId { task: id, attempt: attempt as u32 };
            self.effects.push(Effect::Stop(session, attempt_id));
            return Ok(());
        }
        let subtasks =
            sql!("SELECT id FROM tasks WHERE parent = $1 AND parent <> 0 AND state < 3", id);
        for subtask in subtasks.fetch_all(&mut *self.connection).await? {
            Box::pin(self.cancel_one(subtask.get(0))).await?;
        }
        Ok(())
    }

    /// Returns false if the task is already requeued, or depends on one that did not succeed.
    async fn retry_one(&mut self, id: i64) -> Result<bool> {
        let lock = "UPDATE tasks SET pending = 0 WHERE id = $1 AND state > 2
                    RETURNING id, target, parent, spec";
        let row = sql!(lock, id).fetch_optional(&mut *self.connection).await?;
        let Some(row) = row else { return Ok(false) };
        let spec = parse_spec(&row.get::<String, _>(3))?;
        if let parent @ 1.. = row.get::<i64, _>(2) {
            return self.retry_subtasks(parent, &[row]).await.map(|()| true);
        }
        let Ok(awaited) = self.lock_dependencies(&spec.after).await else { return Ok(false) };
        let failed = "SELECT id, target FROM tasks WHERE parent = $1 AND parent <> 0 AND state > 3";
        let failed = sql!(failed, id).fetch_all(&mut *self.connection).await?;
        match failed.is_empty() {
            true => self.reset(id, &awaited).await?,
            false => self.retry_subtasks(id, &failed).await?,
        }
        Ok(true)
    }

    /// Requeues finished subtasks, from rows of `id, target`. Their parent runs until they finish.
    async fn retry_subtasks(&mut self, parent: i64, subtasks: &[AnyRow]) -> Result<()> {
        let resume = "UPDATE tasks SET state = 2, is_cancelled = 0, finished_at = 0, reason = '',
                          pending = $2 + CASE WHEN state = 2 THEN pending ELSE 0 END
                      WHERE id = $1 AND state >= 2";
        sql!(resume, parent, subtasks.len() as i64).execute(&mut *self.connection).await?;
        self.effects.push(Effect::TaskChanged(parent));
        for subtask in subtasks {
            self.reset(subtask.get(0), &[]).await?;
            if let Some((_, worker)) = subtask.get::<String, _>(1).split_once('=') {
                self.cancel_orphaned_subtasks(worker).await?;
            }
        }
        Ok(())
    }

    /// Requeues a finished task. Its failures and lost workers no longer count.
    async fn reset(&mut self, id: i64, awaited: &[i64]) -> Result<()> {
        self.archive_attempt(id, None).await?;
        let (state, pending) = (i64::from(awaited.is_empty()), awaited.len() as i64);
        let reset = "UPDATE tasks SET state = $2, pending = $3, run_at = $4, failures = 0,
                         is_cancelled = 0, session = '', finished_at = 0, reason = '',
                         exit_code = -1, attempts_before_retry = attempt
                     WHERE id = $1";
        sql!(reset, id, state, pending, self.now).execute(&mut *self.connection).await?;
        self.effects.extend([Effect::TaskChanged(id), Effect::Ready]);
        self.add_dependencies(id, awaited, false).await
    }

    /// Marks tasks as dependencies of another one. Returns those that have not finished.
    async fn lock_dependencies(&mut self, ids: &[i64]) -> Result<Vec<i64>> {
        let mut awaited = Vec::new();
        for &id in ids {
            // Locks the task, so that it cannot finish concurrently.
            let mark = sql!("UPDATE tasks SET is_awaited = 1 WHERE id = $1 RETURNING state", id);
            let marked = mark.fetch_optional(&mut *self.connection).await?;
            match marked.map(|row| row.get::<i64, _>(0)) {
                Some(..=2) if !awaited.contains(&id) => awaited.push(id),
                Some(..=3) => (),
                Some(_) => {
                    return Err(field_error("after", format!("task {id} did not succeed")).into());
                }
                None => return Err(field_error("after", format!("there is no task {id}")).into()),
            }
        }
        Ok(awaited)
    }

    async fn add_dependencies(&mut self, id: i64, awaited: &[i64], any_end: bool) -> Result<()> {
        for &awaited in awaited {
            let add = "INSERT INTO awaits (awaited, task, any_end) VALUES ($1, $2, $3)";
            let add = sql!(add, awaited, id, i64::from(any_end));
            add.execute(&mut *self.connection).await?;
        }
        Ok(())
    }

    /// Copies the latest attempt of a task to the history, before the next one overwrites it.
    async fn archive_attempt(&mut self, id: i64, reason: Option<&str>) -> Result<()> {
        let archive = "INSERT INTO attempts
                    SELECT id, attempt, worker, exit_code,
                           CASE WHEN $3 = '' THEN reason ELSE $3 END, started_at,
                           CASE WHEN finished_at = 0 THEN $2 ELSE finished_at END
                    FROM tasks WHERE id = $1 AND attempt > 0 ON CONFLICT DO NOTHING";
        let archive = sql!(archive, id, self.now, reason.unwrap_or_default());
        archive.execute(&mut *self.connection).await?;
        Ok(())
    }
}

/// From a row of `id, attempt, spec`.
fn assignment(row: &AnyRow) -> Result<(AttemptId, Spec)> {
    let attempt_id = AttemptId { task: row.get(0), attempt: row.get::<i64, _>(1) as u32 };
    Ok((attempt_id, parse_spec(&row.get::<String, _>(2))?))
}

fn parse_spec(json: &str) -> Result<Spec> {
    serde_json::from_str(json)
        .map_err(|error| Error::Database(format!("a task is corrupt: {error}")))
}
