//! Handles the consequences of adding or finishing tasks. Each change only records what is left to
//! do, and [`Transaction::settle`] then does that work for all the changes at once.
//!
//! A queued task passes three gates, in this order: its start time and dependencies ([`WAITING`]),
//! its turn in its schedule ([`AWAITS_TURN`]), and its concurrency limit ([`AWAITS_LIMIT`]).

use std::collections::{BTreeMap, BTreeSet};

use const_format::formatcp;
use sqlx::any::AnyRow;
use sqlx::{FromRow, Row as _};

use super::lost::HOLDERS;
use super::{
    BULK_LIMIT, Effect, IDS, Result, Transaction, decode, flag, format_sql, list, rows, sql, table,
};
use crate::database::state::{
    AWAITS_LIMIT, AWAITS_TURN, CANCELLED, FAILED, IS_UNBLOCKED, IS_UNFINISHED, LOST, READY,
    RUNNING, SUCCEEDED, WAITING,
};
use crate::task::{SENT, State};

/// The columns that make a [`FinishedTask`]. Only a failure needs the command.
pub(super) const FINISHED: &str = formatcp!(
    "id, state, is_awaited, parent, schedule, run, step, steps_left, \
    concurrency_key, worker, exit_code, reason, \
    CASE WHEN started_at = 0 THEN 0 ELSE finished_at - started_at END AS duration_ms, \
    CASE WHEN state = {FAILED} OR state = {LOST} THEN spec ELSE '' END AS spec"
);
/// How many levels of dependents one transaction cancels.
const LEVELS_LIMIT: usize = 3;

/// A task that has just finished.
#[derive(Debug)]
pub(crate) struct FinishedTask {
    pub(crate) id: i64,
    pub(crate) state: State,
    is_awaited: bool,
    pub(super) parent: i64,
    pub(crate) schedule: String,
    pub(super) run: i64,
    pub(super) step: String,
    pub(super) steps_left: i64,
    concurrency_key: String,
    pub(crate) worker: String,
    pub(crate) exit_code: Option<i64>,
    pub(crate) reason: String,
    pub(crate) duration_ms: i64,
    /// As JSON, if it has failed or is lost.
    pub(super) spec: String,
}

impl FromRow<'_, AnyRow> for FinishedTask {
    /// Reads a row with the [`FINISHED`] columns.
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        Ok(Self {
            id: row.try_get("id")?,
            state: State::of(row.try_get("state")?).expect("the statement has set a final state"),
            is_awaited: flag(row, "is_awaited"),
            parent: row.try_get("parent")?,
            schedule: row.try_get("schedule")?,
            run: row.try_get("run")?,
            step: row.try_get("step")?,
            steps_left: row.try_get("steps_left")?,
            concurrency_key: row.try_get("concurrency_key")?,
            worker: row.try_get("worker")?,
            exit_code: Some(row.try_get("exit_code")?).filter(|code| *code != -1),
            reason: row.try_get("reason")?,
            duration_ms: row.try_get("duration_ms")?,
            spec: row.try_get("spec")?,
        })
    }
}

/// What the changes of a transaction have left to do.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    pub(super) finished: Vec<FinishedTask>,
    /// Whether a [`WAITING`] task may be able to proceed.
    pub(super) may_be_due: bool,
    /// The schedules and concurrency keys where a task may be able to proceed.
    schedules: BTreeSet<String>,
    keys: BTreeSet<String>,
}

impl Unsettled {
    /// Notes that a task with this schedule and this concurrency key has come or gone.
    pub(super) fn check_gates(&mut self, schedule: &str, key: &str) {
        self.schedules.extend((!schedule.is_empty()).then(|| schedule.to_owned()));
        self.keys.extend((!key.is_empty()).then(|| key.to_owned()));
    }
}

impl Transaction<'_> {
    /// Makes [`Self::settle`] look for tasks whose time has come.
    pub(crate) fn check_due(&mut self) {
        self.unsettled.may_be_due = true;
    }

    /// Finishes the changes so far. Every transaction must end with this.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        for level in 0.. {
            while !self.unsettled.finished.is_empty() {
                self.propagate().await?;
            }
            let may_be_due = std::mem::take(&mut self.unsettled.may_be_due);
            if !may_be_due {
                break;
            }
            if level == LEVELS_LIMIT {
                self.effects.push(Effect::Backlog);
                break;
            }
            self.start_due().await?;
        }
        if self.unsettled.schedules.is_empty() && self.unsettled.keys.is_empty() {
            return Ok(());
        }
        self.admit_scheduled().await?;
        self.admit_limited().await
    }

    /// Gives a running task its final state.
    pub(super) async fn finish(&mut self, id: i64, state: State, reason: &str) -> Result<()> {
        let finish = sql!(
            "UPDATE tasks SET state = $2, finished_at = $3, reason = $4 WHERE id = $1
             RETURNING {FINISHED}",
            id,
            state as i64,
            self.now,
            reason
        );
        let finished = self.fetch(finish).await?;
        self.unsettled.finished.extend(decode::<FinishedTask>(&finished)?);
        Ok(())
    }

    /// Moves the tasks that no longer wait to the next gate, and ends those marked as cancelled.
    async fn start_due(&mut self) -> Result<()> {
        let start = format_sql!(
            "WITH due AS MATERIALIZED (
                SELECT id FROM tasks WHERE state = {WAITING} AND pending = 0 AND run_at <= +$1
                ORDER BY run_at LIMIT {BULK_LIMIT}
            )
            UPDATE tasks SET finished_at = $1 * is_cancelled, state = CASE
                WHEN is_cancelled = 1 THEN {CANCELLED} WHEN schedule <> '' THEN {AWAITS_TURN}
                WHEN concurrency_key <> '' THEN {AWAITS_LIMIT} ELSE {READY} END
            WHERE id IN (SELECT id FROM due) RETURNING {FINISHED}",
            self.now
        );
        let started = self.fetch(start).await?;
        self.note_backlog(started.len());
        self.effects.extend((!started.is_empty()).then_some(Effect::Ready));
        for row in &started {
            if row.get::<i64, _>("state") == CANCELLED {
                self.unsettled.finished.push(FinishedTask::from_row(row)?);
            } else {
                let schedule: String = row.get("schedule");
                let key: String = row.get("concurrency_key");
                self.unsettled.check_gates(&schedule, &key);
            }
        }
        Ok(())
    }

    /// Passes the final states on to dependents, later steps, schedules and parents.
    async fn propagate(&mut self) -> Result<()> {
        let finished = std::mem::take(&mut self.unsettled.finished);
        self.release_dependents(&finished).await?;
        self.cancel_later_steps(&finished).await?;
        self.record_results(&finished).await?;
        let mut parents = BTreeMap::new();
        for task in finished {
            self.unsettled.check_gates(&task.schedule, &task.concurrency_key);
            if task.parent != 0 {
                *parents.entry(task.parent).or_default() += 1;
            }
            self.effects.extend([Effect::TaskChanged(task.id), Effect::Finished(task.into())]);
        }
        for (parent, count) in parents {
            self.finish_subtasks(parent, count).await?;
        }
        Ok(())
    }

    /// Unblocks the tasks that wait for these, or marks them as cancelled.
    async fn release_dependents(&mut self, finished: &[FinishedTask]) -> Result<()> {
        let select = |wanted: fn(&FinishedTask) -> bool| {
            let ids: Vec<_> =
                finished.iter().filter(|task| wanted(task)).map(|task| task.id).collect();
            (!ids.is_empty()).then(|| list(ids))
        };
        let own = format!("FROM awaits WHERE task = tasks.id AND +awaited IN {IDS}");
        let dependents = format!(
            "id IN (SELECT task FROM awaits WHERE awaited IN {IDS}) AND +state = {WAITING}
             AND is_cancelled = 0"
        );
        if let Some(ids) = select(|task| task.is_awaited && task.state == State::Succeeded) {
            let count = format_sql!(
                "UPDATE tasks SET pending = pending - (SELECT count(*) {own}) WHERE {dependents}",
                ids
            );
            self.execute(count).await?;
        }
        if let Some(ids) = select(|task| task.is_awaited && task.state != State::Succeeded) {
            let cancel = format_sql!(
                "UPDATE tasks SET is_cancelled = 1, pending = 0, run_at = 0, reason =
                    'it waited for task ' || (SELECT min(awaited) {own})
                    || ', which did not succeed'
                 WHERE {dependents}",
                ids
            );
            self.execute(cancel).await?;
        }
        if let Some(ids) = select(|task| task.is_awaited) {
            self.execute(sql!("DELETE FROM awaits WHERE awaited IN {IDS}", ids)).await?;
            self.check_due();
        }
        if let Some(ids) = select(|task| task.state == State::Cancelled) {
            self.execute(sql!("DELETE FROM awaits WHERE task IN {IDS}", ids)).await?;
        }
        Ok(())
    }

    /// Marks the rest of a chain as cancelled after a step that has not succeeded.
    async fn cancel_later_steps(&mut self, finished: &[FinishedTask]) -> Result<()> {
        let broken =
            finished.iter().filter(|task| task.steps_left > 0 && task.state != State::Succeeded);
        let reason =
            |task: &FinishedTask| format!("it waited for task {}, which did not succeed", task.id);
        let broken: Vec<_> =
            broken.map(|task| (&task.schedule, task.run, task.id, reason(task))).collect();
        if broken.is_empty() {
            return Ok(());
        }
        let new = table("name TEXT, number BIGINT, task BIGINT, why TEXT");
        let cancel = format_sql!(
            "UPDATE tasks SET state = {WAITING}, is_cancelled = 1, run_at = 0, reason = why
             FROM {new}
             WHERE schedule = name AND schedule <> '' AND state {IS_UNFINISHED} AND id > task
                AND run = number AND is_cancelled = 0",
            rows(broken)
        );
        self.unsettled.may_be_due |= self.execute(cancel).await? > 0;
        Ok(())
    }

    /// Counts finished subtasks, and finishes their parent after the last one.
    async fn finish_subtasks(&mut self, parent: i64, count: i64) -> Result<()> {
        let update = formatcp!(
            "UPDATE tasks SET pending = pending - $2 WHERE id = $1 AND state = {RUNNING}
             RETURNING pending, is_cancelled"
        );
        let row = self.fetch_first(sql!(update, parent, count)).await?;
        let Some(row) = row.filter(|row| row.get::<i64, _>("pending") == 0) else { return Ok(()) };
        let failed = formatcp!(
            "SELECT count(*) AS failed, count(CASE WHEN reason = '{SENT}' THEN 1 END) AS sent
             FROM tasks WHERE parent = $1 AND parent <> 0 AND state <> {SUCCEEDED}"
        );
        let counts = &self.fetch(sql!(failed, parent)).await?[0];
        let (state, reason) = match counts.get::<i64, _>("failed") {
            0 => (State::Succeeded, String::new()),
            _ if flag(&row, "is_cancelled") => (State::Cancelled, "cancelled".to_owned()),
            failed if failed == counts.get::<i64, _>("sent") => (State::Lost, SENT.to_owned()),
            1 => (State::Failed, "it did not succeed on 1 worker".to_owned()),
            failed => (State::Failed, format!("it did not succeed on {failed} workers")),
        };
        self.finish(parent, state, &reason).await
    }

    /// Admits each schedule's oldest unfinished task, unless another of its tasks is admitted.
    async fn admit_scheduled(&mut self) -> Result<()> {
        let schedules = std::mem::take(&mut self.unsettled.schedules);
        let new = table("name TEXT");
        if schedules.is_empty() {
            return Ok(());
        }
        let admit = format_sql!(
            "UPDATE tasks
             SET state = CASE WHEN concurrency_key = '' THEN {READY} ELSE {AWAITS_LIMIT} END
             WHERE id IN (SELECT (SELECT id FROM tasks AS own
                    WHERE own.schedule = name AND own.schedule <> '' AND own.state {IS_UNFINISHED}
                    ORDER BY id LIMIT 1) FROM {new})
                AND +state = {AWAITS_TURN} AND NOT EXISTS (SELECT 1 FROM tasks AS other
                    WHERE other.schedule = tasks.schedule AND other.schedule <> ''
                    AND other.state {IS_UNFINISHED}
                    AND +other.state IN ({AWAITS_LIMIT}, {READY}, {RUNNING}))
                AND schedule NOT IN (SELECT holder.schedule FROM {HOLDERS})
             RETURNING concurrency_key",
            list(schedules)
        );
        for row in self.fetch(admit).await? {
            self.unsettled.check_gates("", &row.get::<String, _>("concurrency_key"));
        }
        self.effects.push(Effect::Ready);
        Ok(())
    }

    /// Admits tasks up to their concurrency limits, one per key in each round.
    async fn admit_limited(&mut self) -> Result<()> {
        let mut keys = std::mem::take(&mut self.unsettled.keys);
        let new = table("name TEXT");
        while !keys.is_empty() {
            let admit = format_sql!(
                "UPDATE tasks SET state = {READY}
                 WHERE id IN (SELECT (SELECT id FROM tasks AS own
                        WHERE own.state = {AWAITS_LIMIT} AND own.concurrency_key = name
                        ORDER BY priority DESC, id LIMIT 1) FROM {new})
                    AND +state = {AWAITS_LIMIT}
                    AND concurrency > (SELECT count(*) FROM tasks AS other
                        WHERE other.concurrency_key = tasks.concurrency_key
                        AND other.concurrency_key <> ''
                        AND other.state {IS_UNBLOCKED} AND other.state {IS_UNFINISHED})
                    + (SELECT count(*) FROM {HOLDERS}
                        WHERE holder.concurrency_key = tasks.concurrency_key)
                 RETURNING concurrency_key",
                list(&keys)
            );
            keys = self.fetch(admit).await?.iter().map(|row| row.get("concurrency_key")).collect();
            self.effects.push(Effect::Ready);
        }
        Ok(())
    }
}
