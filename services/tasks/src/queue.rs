//! All writes to the queue. A master's concurrent changes share one transaction. Several masters
//! can share a database, because their transactions take turns: see `Database::begin`.
//!
//! A transaction's size doesn't grow with the data: work beyond [`BULK_LIMIT`] is left to the next
//! transaction. The database may be far away, so statements save round trips by taking many rows at
//! once as JSON.
//!
//! | file | what it changes |
//! |---|---|
//! | `submission.rs` | adds tasks |
//! | `attempts.rs` | heartbeats, output and results |
//! | `cancel.rs` | cancels and retries tasks |
//! | `settle.rs` | the consequences: dependents, turns in a schedule, concurrency limits |
//! | `schedules.rs` | schedules, and their new runs |
//! | `results.rs` | the results of runs, and notifications |
//! | `retention.rs` | deletes old tasks |

mod attempts;
mod cancel;
mod filter;
mod lost;
mod pool;
mod reader;
mod results;
mod retention;
mod schedules;
mod settle;
mod submission;
#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../tests/processes/postgres.rs"]
mod postgres;

use std::cmp::Reverse;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chassis::status::FieldError;
use chassis::telemetry::Span;
use const_format::formatcp;
use serde::Serialize;
use sqlx::any::{AnyArguments, AnyRow};
use sqlx::{Any, AnyConnection, FromRow, Row as _};

pub(crate) use self::attempts::{Heartbeat, Reconciliation};
#[cfg(test)]
pub(crate) use self::filter::IDS_LIMIT;
pub(crate) use self::reader::{Counts, Reader, ScheduleStatistics, no_schedule};
pub(crate) use self::results::PendingNotification;
pub(crate) use self::settle::FinishedTask;
use self::settle::Unsettled;
pub(crate) use self::submission::NewTask;
use crate::database::state::{READY, RUNNING};
use crate::task::{
    Assignment, AttemptId, NOT_FOR_LEGACY, SCHEDULE_VARIABLES, Spec, check_name, timestamp,
};
use crate::traces::{Period, PeriodKind};

/// The maximum number of tasks or schedules in one step of a transaction.
const BULK_LIMIT: usize = 500;
/// How many of a schedule's runs are shown with it and kept regardless of age.
const KEPT_RUNS: i64 = 20;
/// Subqueries for the numbers or strings in a [`list`] bound as a statement's first parameter.
const IDS: &str = "(SELECT CAST(value ->> 0 AS BIGINT) FROM json_each($1))";
const NAMES: &str = "(SELECT value ->> 0 FROM json_each($1))";
/// The columns that [`assignment`] and [`Transaction::note_wait`] read.
const ASSIGNMENT: &str = "id, attempt, spec, schedule, step, planned_at, traceparent, \
    CASE WHEN requeued_at = 0 THEN created_at ELSE requeued_at END AS queued_at";
/// Counts a task's failed attempts on the worker whose name follows. An attempt that ended because
/// its worker was busy, stopped or lost says nothing about that worker's health.
const FAILURES_ON: &str = "SELECT count(*) FROM attempts WHERE attempts.task = tasks.id
    AND attempts.reason NOT LIKE 'its worker %' AND attempts.worker =";
/// How long a retry waits for a busy worker on which it has failed less often.
const RETRY_PREFERENCE_MS: i64 = 30_000;
/// A task is short if it finishes this soon after its assignment: see `master/dispatch.rs`.
pub(crate) const SHORT_TASK_MS: i64 = 150;
/// A worker returns a prefetched task that gets no slot within this time.
pub(crate) const PREFETCH_TIMEOUT: Duration = Duration::from_millis(1_100);

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    /// The name of an invalid field, and the reason.
    Invalid(String, String),
    /// The task, worker or schedule does not exist.
    NotFound(String),
    /// The request conflicts with the stored state.
    Conflict(String),
    /// Too many requests are waiting for the database. Nothing was changed.
    Busy,
    /// The database is unavailable. The change may or may not have been made.
    Database(String),
}

impl Error {
    pub(crate) fn timed_out() -> Self {
        Self::Database("it did not respond in time".to_owned())
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(field, reason) => write!(f, "{field}: {reason}"),
            Self::NotFound(what) | Self::Conflict(what) => f.write_str(what),
            Self::Busy => f.write_str("the master is busy with other requests; retry later"),
            Self::Database(reason) => write!(f, "the database is unavailable: {reason}"),
        }
    }
}

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        if matches!(error, sqlx::Error::PoolTimedOut) {
            return Self::timed_out();
        }
        Self::Database(error.to_string())
    }
}

impl From<FieldError> for Error {
    fn from(FieldError { field, reason }: FieldError) -> Self {
        Self::Invalid(field, reason)
    }
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Something that the master does after the transaction has committed.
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
    /// A task has finished.
    Finished(Box<FinishedTask>),
    /// An attempt has failed or was interrupted for this reason, and its task will run again.
    Requeued { task: i64, attempt: u32, reason: String },
    /// A period in the life of a traced task has ended, and becomes a span.
    PeriodEnded(Box<Period>),
    /// Runs have been created for the schedules that were due.
    SchedulerRan,
    /// Periodic work is left for the next transaction.
    Backlog,
}

/// A transaction.
pub(crate) struct Transaction<'c> {
    pub(crate) connection: &'c mut AnyConnection,
    /// Whether other masters may use the database too.
    pub(crate) is_shared: bool,
    /// When it began, in milliseconds since 1970.
    pub(crate) now: i64,
    /// Whether it stores notifications, because a master delivers them.
    pub(crate) notifies: bool,
    /// Whether the tasks of a schedule without a target run on every worker.
    pub(crate) broadcasts: bool,
    /// After this time it begins no further work.
    pub(crate) budget_end: Option<Instant>,
    pub(crate) effects: Vec<Effect>,
    unsettled: Unsettled,
}

/// A statement with its values. A literal text may name constants as `{NAME}`, which are inserted
/// at compile time.
///
/// SQLite plans a statement again at every call if the plan may depend on a value. Frequent
/// statements prevent this by writing `+$1` or `CAST($1 AS TEXT)`.
macro_rules! sql {
    ($text:literal $(, $value:expr)* $(,)?) => {
        sqlx::query(const_format::formatcp!($text))$(.bind($value))*
    };
    ($text:expr $(, $value:expr)* $(,)?) => { sqlx::query($text)$(.bind($value))* };
}
use sql;

/// Like [`sql`], for a text that also names variables, and so is formatted at each call.
macro_rules! format_sql {
    ($text:literal $(, $value:expr)* $(,)?) => {
        sqlx::query(sqlx::AssertSqlSafe(format!($text)))$(.bind($value))*
    };
}
use format_sql;

type Query<'q> = sqlx::query::Query<'q, Any, AnyArguments>;

/// Encodes rows, such as tuples, for [`table`].
fn rows<T: Serialize>(rows: impl IntoIterator<Item = T>) -> String {
    serde_json::to_string(&Vec::from_iter(rows)).expect("texts and numbers serialize")
}

/// Encodes single values for [`IDS`] or [`NAMES`].
fn list<T: Serialize>(values: impl IntoIterator<Item = T>) -> String {
    rows(values.into_iter().map(|value| [value]))
}

/// Returns SQL for a table named `new`, made of the [`rows`] bound as a statement's first
/// parameter. `columns` is a list such as `name TEXT, count BIGINT`.
fn table(columns: &str) -> String {
    let column = |(index, column): (usize, &str)| {
        let (name, kind) = column.trim().split_once(' ').expect("a name and a type");
        format!("CAST(value ->> {index} AS {kind}) AS {name}")
    };
    let columns: Vec<_> = columns.split(',').enumerate().map(column).collect();
    format!("(SELECT {} FROM json_each($1)) AS new", columns.join(", "))
}

impl<'c> Transaction<'c> {
    pub(crate) fn new(connection: &'c mut AnyConnection, is_shared: bool, now: i64) -> Self {
        Self {
            connection,
            is_shared,
            now,
            notifies: false,
            broadcasts: false,
            budget_end: None,
            effects: Default::default(),
            unsettled: Default::default(),
        }
    }

    /// Whether the transaction has run for so long that further work should wait for the next.
    pub(crate) fn is_over_budget(&self) -> bool {
        self.budget_end.is_some_and(|end| end <= Instant::now())
    }

    /// Runs a statement, and returns the number of rows that it has changed.
    async fn execute(&mut self, query: Query<'_>) -> Result<u64> {
        Ok(query.execute(&mut *self.connection).await?.rows_affected())
    }

    async fn fetch(&mut self, query: Query<'_>) -> Result<Vec<AnyRow>> {
        Ok(query.fetch_all(&mut *self.connection).await?)
    }

    async fn fetch_first(&mut self, query: Query<'_>) -> Result<Option<AnyRow>> {
        Ok(self.fetch(query).await?.into_iter().next())
    }

    /// Requests another round of periodic work if a step has reached its limit.
    fn note_backlog(&mut self, count: usize) {
        if BULK_LIMIT <= count {
            self.effects.push(Effect::Backlog);
        }
    }

    /// The targets of the tasks that are ready, and how many there are of each, up to a limit.
    pub(crate) async fn ready_targets(&mut self, limit: usize) -> Result<Vec<(String, usize)>> {
        // Looks each target up in the index, however many tasks there are.
        let rows = sql!(
            "WITH RECURSIVE targets (target) AS (
                SELECT min(target) FROM tasks WHERE state = {READY}
                UNION ALL
                SELECT (SELECT min(tasks.target) FROM tasks
                        WHERE state = {READY} AND tasks.target > targets.target)
                FROM targets WHERE target IS NOT NULL
            ) SELECT target, (SELECT count(*) FROM (
                SELECT 1 FROM tasks WHERE state = {READY} AND tasks.target = targets.target
                LIMIT +$1
            ) AS ready) AS count FROM targets WHERE target IS NOT NULL",
            limit as i64
        );
        let rows = self.fetch(rows).await?;
        let target = |row: &AnyRow| (row.get("target"), row.get::<i64, _>("count") as usize);
        Ok(rows.iter().map(target).collect())
    }

    /// Orders the result of [`Self::ready_targets`] by task priority and age. A target appears more
    /// than once if its tasks are interleaved with another target's.
    pub(crate) async fn by_priority(
        &mut self,
        targets: Vec<(String, usize)>,
    ) -> Result<Vec<(String, usize)>> {
        if targets.len() < 2 {
            return Ok(targets);
        }
        let mut tasks = Vec::<(Reverse<i64>, i64, &String)>::new();
        for (target, ready) in &targets {
            let first = formatcp!(
                "SELECT priority, id FROM tasks WHERE state = {READY} AND target = CAST($1 AS TEXT)
                 ORDER BY priority DESC, id LIMIT +$2"
            );
            for row in self.fetch(sql!(first, &**target, *ready as i64)).await? {
                tasks.push((Reverse(row.get("priority")), row.get("id"), target));
            }
        }
        tasks.sort_unstable();
        let groups = tasks.chunk_by(|(.., target), (.., next)| target == next);
        Ok(groups.map(|group| (group[0].2.clone(), group.len())).collect())
    }

    /// Assigns up to `limit` tasks with this target to a worker, if its lease has not expired. With
    /// `prefetch`, only tasks that were never assigned and may run again: see `master/dispatch.rs`.
    ///
    /// A broken worker fails its tasks at once, so it always has free slots and would use up all
    /// their attempts. A retry is therefore left in the queue if it has failed less often on one of
    /// the `others`, which are the workers that could run it instead. They may be busy for hours,
    /// and the failure may have been a passing one, so this lasts only [`RETRY_PREFERENCE_MS`].
    pub(crate) async fn lease(
        &mut self,
        target: &str,
        session: &str,
        worker: &str,
        others: &[Arc<str>],
        limit: usize,
        prefetch: bool,
    ) -> Result<Vec<Assignment>> {
        let condition = if prefetch { " AND attempt = 0 AND at_most_once = 0" } else { "" };
        self.lease_matching(target, condition, session, worker, others, limit).await
    }

    /// Assigns untargeted tasks to a legacy worker, if they consist of only a command line.
    pub(crate) async fn lease_to_legacy(
        &mut self,
        session: &str,
        worker: &str,
        limit: usize,
    ) -> Result<Vec<Assignment>> {
        // Quotes within a text are escaped in JSON, so only field names match.
        let absent = NOT_FOR_LEGACY.map(|field| format!(r#" AND spec NOT LIKE '%,"{field}":%'"#));
        self.lease_matching("", &absent.concat(), session, worker, &[], limit).await
    }

    async fn lease_matching(
        &mut self,
        target: &str,
        condition: &str,
        session: &str,
        worker: &str,
        others: &[Arc<str>],
        limit: usize,
    ) -> Result<Vec<Assignment>> {
        if self.is_shared {
            // Another master may have drained the worker, or expired its lease.
            let open = "SELECT 1 FROM workers WHERE session = $1 AND is_draining = 0";
            if sql!(open, session).fetch_optional(&mut *self.connection).await?.is_none() {
                return Ok(Vec::new());
            }
        }
        let lease = format_sql!(
            "WITH chosen AS MATERIALIZED (
                SELECT id FROM tasks WHERE state = {READY} AND target = CAST($1 AS TEXT){condition}
                    AND (attempt = 0 OR (run_at <= $7 AND requeued_at <= $7) OR NOT EXISTS (
                        SELECT 1 FROM json_each($6) AS other
                        WHERE ({FAILURES_ON} (other.value ->> 0)) < ({FAILURES_ON} $4)))
                ORDER BY priority DESC, id LIMIT +$2
            )
            UPDATE tasks SET state = {RUNNING}, attempt = attempt + 1, session = $3, worker = $4,
                started_at = $5, exit_code = -1, reason = '', dropped_bytes = 0
            WHERE id IN (SELECT id FROM chosen) RETURNING {ASSIGNMENT}",
            target,
            limit as i64,
            session,
            worker,
            self.now,
            list(others.iter().map(|name| &**name)),
            self.now - RETRY_PREFERENCE_MS
        );
        let mut assignments = Vec::new();
        for row in self.fetch(lease).await? {
            let assignment = assignment(&row)?;
            self.effects.push(Effect::TaskChanged(assignment.attempt_id.task));
            self.note_wait(&assignment.parent_span, assignment.attempt_id, &row);
            assignments.push(assignment);
        }
        Ok(assignments)
    }

    /// Notes how long a traced task has waited for this attempt. `row` has the columns
    /// [`ASSIGNMENT`].
    fn note_wait(&mut self, parent: &Span, attempt_id: AttemptId, row: &AnyRow) {
        if parent.is_sampled() {
            let duration_ms = self.now - row.get::<i64, _>("queued_at");
            let parent = parent.clone();
            let period = Period { kind: PeriodKind::Queued, parent, attempt_id, duration_ms };
            self.effects.push(Effect::PeriodEnded(period.into()));
        }
    }

    /// Copies the latest attempt of a task to the history, before the next one overwrites it.
    async fn archive_attempt(&mut self, id: i64, reason: Option<&str>) -> Result<()> {
        let archive = "INSERT INTO attempts
                    SELECT id, attempt, worker, exit_code,
                           CASE WHEN $3 = '' THEN reason ELSE $3 END, started_at,
                           CASE WHEN finished_at = 0 THEN $2 ELSE finished_at END
                    FROM tasks WHERE id = $1 AND attempt > 0 ON CONFLICT DO NOTHING";
        self.execute(sql!(archive, id, self.now, reason.unwrap_or_default())).await.map(drop)
    }

    /// Stops or resumes assigning tasks to workers of this name. A drain survives their restart.
    pub(crate) async fn drain(&mut self, worker: &str, is_draining: bool) -> Result<()> {
        let missing = || {
            Error::NotFound(format!(
                "there is no worker {worker}; `ensemble tasks workers` lists them"
            ))
        };
        check_name("name", worker).map_err(|_| missing())?;
        let drain = "UPDATE workers SET is_draining = $2 WHERE name = $1";
        let sessions = self.execute(sql!(drain, worker, i64::from(is_draining))).await?;
        let persist = if is_draining {
            "INSERT INTO drains SELECT name FROM workers WHERE name = $1
                 ON CONFLICT DO NOTHING"
        } else {
            "DELETE FROM drains WHERE worker = $1"
        };
        if sessions + self.execute(sql!(persist, worker)).await? == 0 {
            return Err(missing());
        }
        self.effects.extend([Effect::Drain(worker.to_owned(), is_draining), Effect::Ready]);
        Ok(())
    }

    /// Stops or resumes assigning tasks to a worker's current sessions, unless [`Self::drain`] has
    /// drained it.
    pub(crate) async fn drain_temporarily(
        &mut self,
        worker: &str,
        is_draining: bool,
    ) -> Result<()> {
        check_name("name", worker)?;
        let drain = "UPDATE workers SET is_draining = $2
                     WHERE name = $1 AND name NOT IN (SELECT worker FROM drains)";
        if self.execute(sql!(drain, worker, i64::from(is_draining))).await? > 0 {
            self.effects.extend([Effect::Drain(worker.to_owned(), is_draining), Effect::Ready]);
        }
        Ok(())
    }
}

/// Converts all rows.
fn decode<T: for<'r> FromRow<'r, AnyRow>>(rows: &[AnyRow]) -> Result<Vec<T>> {
    rows.iter().map(|row| Ok(T::from_row(row)?)).collect()
}

/// Reads a column that is 0 or 1, because SQLite has no boolean type.
fn flag(row: &AnyRow, column: &str) -> bool {
    row.get::<i64, _>(column) != 0
}

/// Reads a row with the columns `id` and `attempt`.
fn read_attempt_id(row: &AnyRow) -> AttemptId {
    AttemptId { task: row.get("id"), attempt: row.get::<i64, _>("attempt") as u32 }
}

/// Reads a row with the [`ASSIGNMENT`] columns.
fn assignment(row: &AnyRow) -> Result<Assignment> {
    let attempt_id = read_attempt_id(row);
    let mut spec = parse_spec(&row.get::<String, _>("spec"))?;
    let planned_at = timestamp(row.get("planned_at")).map(|time| format!("{time:.0}"));
    let values = [row.get("schedule"), row.get("step"), planned_at.unwrap_or_default()];
    let variables =
        SCHEDULE_VARIABLES.into_iter().zip(values).filter(|(_, value)| !value.is_empty());
    spec.env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    let parent_span = Span::from_text(&row.get::<String, _>("traceparent"));
    Ok(Assignment { attempt_id, spec, parent_span })
}

fn parse_spec(json: &str) -> Result<Spec> {
    serde_json::from_str(json).map_err(|error| undecodable("task", &error))
}

fn undecodable(what: &str, error: &serde_json::Error) -> Error {
    Error::Database(format!("cannot read a stored {what}: {}", chassis::stored::undecodable(error)))
}
