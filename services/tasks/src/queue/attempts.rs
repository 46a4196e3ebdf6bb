//! Handles what workers report: heartbeats, output and the results of attempts.

use std::collections::BTreeSet;
use std::time::Duration;

use sqlx::Row as _;

use super::{
    Effect, FinishedTask, Result, SHORT_TASK_MS, Transaction, assignment, parse_spec, sql,
};
use crate::task::{AttemptId, AttemptResult, Chunk, Labels, Spec};

/// A task fails when it has lost this many workers, because it may be what kills them.
const MAX_LOST_WORKERS: i64 = 20;
/// The maximum backoff between two attempts.
const MAX_BACKOFF_MS: u64 = 24 * 60 * 60 * 1_000;

/// A worker's request to renew its lease.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeat {
    /// Identifies the worker while its lease lasts. After that, the worker starts a new session.
    pub(crate) session: String,
    pub(crate) worker: String,
    pub(crate) labels: Labels,
    pub(crate) slots: u32,
    /// It is a legacy worker: see `service/compat.rs`.
    pub(crate) is_legacy: bool,
    /// The attempts that it runs, or whose results are not yet acknowledged.
    pub(crate) attempt_ids: BTreeSet<AttemptId>,
    /// The sequence number of this heartbeat in its session.
    pub(crate) number: u64,
    /// Sessions of this worker that have ended, with all of their commands.
    pub(crate) ended_sessions: Vec<String>,
}

impl Heartbeat {
    /// Returns the time between two heartbeats for a lease of this duration.
    pub(crate) fn interval(lease: Duration) -> Duration {
        lease / 5
    }
}

/// The differences between the attempts that a worker reports and those in the database.
#[derive(Debug, Default)]
pub(crate) struct Reconciliation {
    /// Attempts of this worker that it does not know, because a message was lost.
    pub(crate) missing: Vec<(AttemptId, Spec)>,
    /// Attempts to stop because their task is cancelled.
    pub(crate) cancelled: Vec<AttemptId>,
    /// Attempts that are no longer this worker's.
    pub(crate) lost: Vec<AttemptId>,
}

impl Transaction<'_> {
    /// Renews the lease of a worker. Returns `None` if it has expired: the worker has lost all of
    /// its tasks and needs a new session.
    pub(crate) async fn renew(&mut self, heartbeat: &Heartbeat) -> Result<Option<Reconciliation>> {
        let session = &*heartbeat.session;
        let renew = match self.is_shared {
            true => {
                "UPDATE workers SET heartbeats = heartbeats + 1 WHERE session = $1
                     RETURNING is_draining"
            }
            // A single master remembers heartbeats itself, so that leases survive a full disk.
            false => "SELECT is_draining FROM workers WHERE session = $1",
        };
        let mut known = sql!(renew, session).fetch_optional(&mut *self.connection).await?;
        let has_ended = heartbeat.ended_sessions.contains(&heartbeat.session);
        let is_new = known.is_none() && heartbeat.number <= 1 && !has_ended;
        if is_new {
            let labels = serde_json::to_string(&heartbeat.labels).expect("texts serialize");
            let add = "INSERT INTO workers
                       VALUES ($1, $2, $3, $4, 1, (SELECT count(*) FROM drains WHERE worker = $2))
                       RETURNING is_draining";
            let slots = i64::from(heartbeat.slots);
            let add = sql!(add, session, &*heartbeat.worker, labels, slots);
            known = add.fetch_optional(&mut *self.connection).await?;
            self.effects.push(Effect::Ready);
        }
        // The new session is added first, so that subtasks for this worker keep waiting.
        for session in &heartbeat.ended_sessions {
            self.end_session(session, "its worker stopped").await?;
        }
        if has_ended || known.is_none() {
            return Ok(None);
        }
        let is_draining = known.is_some_and(|row| row.get::<i64, _>(0) != 0);
        let (mut reconciliation, mut running) = (Reconciliation::default(), 0);
        let mut lost = heartbeat.attempt_ids.clone();
        let select = "SELECT id, attempt, is_cancelled FROM tasks WHERE session = $1 AND state = 2";
        for row in sql!(select, session).fetch_all(&mut *self.connection).await? {
            let attempt_id = AttemptId { task: row.get(0), attempt: row.get::<i64, _>(1) as u32 };
            running += 1;
            if !lost.remove(&attempt_id) {
                let missing =
                    sql!("SELECT id, attempt, spec FROM tasks WHERE id = $1", attempt_id.task);
                let missing = missing.fetch_one(&mut *self.connection).await?;
                reconciliation.missing.push(assignment(&missing)?);
            }
            if row.get::<i64, _>(2) != 0 {
                reconciliation.cancelled.push(attempt_id);
            }
        }
        reconciliation.lost = lost.into_iter().collect();
        self.effects.push(Effect::LeaseRenewed {
            session: session.to_owned(),
            running,
            is_draining,
        });
        Ok(Some(reconciliation))
    }

    /// Ends a session that sends no more heartbeats, unless another master has just received one.
    pub(crate) async fn expire(&mut self, session: &str, heartbeats: i64) -> Result<()> {
        let lock = "UPDATE workers SET slots = 0 WHERE session = $1 AND heartbeats = $2";
        let lock = sql!(lock, session, heartbeats).execute(&mut *self.connection).await?;
        match lock.rows_affected() {
            0 => Ok(()),
            _ => self.end_session(session, "its worker was lost").await,
        }
    }

    /// Ends a session, and requeues its tasks.
    pub(crate) async fn end_session(&mut self, session: &str, reason: &str) -> Result<()> {
        let worker = sql!("DELETE FROM workers WHERE session = $1 RETURNING name", session);
        let worker = worker.fetch_optional(&mut *self.connection).await?;
        self.effects.push(Effect::SessionEnded(session.to_owned()));
        let select = "SELECT id, attempt FROM tasks WHERE session = $1 AND state = 2";
        for row in sql!(select, session).fetch_all(&mut *self.connection).await? {
            let attempt_id = AttemptId { task: row.get(0), attempt: row.get::<i64, _>(1) as u32 };
            self.requeue(session, attempt_id, reason).await?;
        }
        match worker {
            Some(worker) => self.cancel_orphaned_subtasks(&worker.get::<String, _>(0)).await,
            None => Ok(()),
        }
    }

    /// Stores output, unless the attempt was lost.
    pub(crate) async fn write_output(
        &mut self,
        session: &str,
        attempt_id: AttemptId,
        sequence: u64,
        chunk: &Chunk,
    ) -> Result<()> {
        let write = "INSERT INTO output (task, attempt, sequence, is_error, data)
                     SELECT id, attempt, $4, $5, $6 FROM tasks
                     WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2
                     ON CONFLICT DO NOTHING";
        let (attempt, is_error) = (i64::from(attempt_id.attempt), i64::from(chunk.is_error));
        let data = chunk.data.clone();
        let write = sql!(write, attempt_id.task, attempt, session, sequence as i64, is_error, data);
        write.execute(&mut *self.connection).await?;
        self.effects.push(Effect::TaskChanged(attempt_id.task));
        Ok(())
    }

    /// Records the result of an attempt, unless the attempt was lost.
    pub(crate) async fn finish_attempt(
        &mut self,
        session: &str,
        attempt_id: AttemptId,
        result: &AttemptResult,
    ) -> Result<()> {
        if result.requeue {
            return self.requeue(session, attempt_id, &result.reason).await;
        }
        if result.exit_code != Some(0) || result.cancelled {
            return self.fail_attempt(session, attempt_id, result).await;
        }
        if result.dropped_bytes > 0 || !result.reason.is_empty() {
            let update = "UPDATE tasks SET dropped_bytes = $4, reason = $5
                          WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2";
            let (attempt, reason) = (i64::from(attempt_id.attempt), &*result.reason);
            let update =
                sql!(update, attempt_id.task, attempt, session, result.dropped_bytes, reason);
            update.execute(&mut *self.connection).await?;
        }
        self.succeed(session, &[attempt_id]).await
    }

    /// Records successful attempts, unless they were lost. It takes one statement, because these
    /// are most of what a busy master writes.
    pub(crate) async fn succeed(&mut self, session: &str, attempt_ids: &[AttemptId]) -> Result<()> {
        if attempt_ids.is_empty() {
            return Ok(());
        }
        let succeed = "UPDATE tasks SET state = 3, finished_at = $2,
                           exit_code = CASE WHEN reason = 'sent' THEN -1 ELSE 0 END
                       WHERE session = $1 AND state = 2 AND (id, attempt) IN
                           (SELECT CAST(value ->> 'task' AS BIGINT),
                                CAST(value ->> 'attempt' AS BIGINT) FROM json_each($3))
                       RETURNING id, is_awaited, parent, started_at";
        let attempt_ids = serde_json::to_string(attempt_ids).expect("numbers serialize");
        let succeed = sql!(succeed, session, self.now, attempt_ids);
        let mut finished = Vec::new();
        for row in succeed.fetch_all(&mut *self.connection).await? {
            let is_short = self.now - row.get::<i64, _>(3) < SHORT_TASK_MS;
            self.effects.push(Effect::SlotFreed { session: session.to_owned(), is_short });
            finished.push(FinishedTask::new(&row, 3));
        }
        self.propagate(finished).await
    }

    /// Records a failed or cancelled attempt. Requeues the task if it has attempts left.
    async fn fail_attempt(
        &mut self,
        session: &str,
        attempt_id: AttemptId,
        result: &AttemptResult,
    ) -> Result<()> {
        let fail = "UPDATE tasks SET failures = failures + 1, exit_code = $4, reason = $5,
                        dropped_bytes = $6, finished_at = $7
                    WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2
                    RETURNING id, is_awaited, parent, failures, is_cancelled, spec";
        let exit_code = result.exit_code.map_or(-1, i64::from);
        let (attempt, dropped) = (i64::from(attempt_id.attempt), result.dropped_bytes);
        let reason = if result.cancelled { "cancelled" } else { &*result.reason };
        let failed =
            sql!(fail, attempt_id.task, attempt, session, exit_code, reason, dropped, self.now);
        let Some(row) = failed.fetch_optional(&mut *self.connection).await? else { return Ok(()) };
        self.effects.push(Effect::SlotFreed { session: session.to_owned(), is_short: false });
        let failures: i64 = row.get(3);
        let spec = parse_spec(&row.get::<String, _>(5))?;
        let is_cancelled = result.cancelled || row.get::<i64, _>(4) != 0;
        if is_cancelled || failures >= i64::from(spec.attempts) {
            let state = if is_cancelled { 5 } else { 4 };
            let finish = sql!("UPDATE tasks SET state = $2 WHERE id = $1", attempt_id.task, state);
            finish.execute(&mut *self.connection).await?;
            return self.propagate(vec![FinishedTask::new(&row, state)]).await;
        }
        self.archive_attempt(attempt_id.task, None).await?;
        let factor = 1_u64 << (failures - 1).min(30);
        let backoff = spec.backoff_ms.saturating_mul(factor).min(MAX_BACKOFF_MS) as i64;
        let requeue = "UPDATE tasks SET state = 0, run_at = $2, session = '', finished_at = 0
                     WHERE id = $1";
        sql!(requeue, attempt_id.task, self.now + backoff).execute(&mut *self.connection).await?;
        self.effects.push(Effect::TaskChanged(attempt_id.task));
        self.start_due().await
    }

    /// Requeues a task whose attempt was interrupted or never started.
    async fn requeue(&mut self, session: &str, attempt_id: AttemptId, reason: &str) -> Result<()> {
        let lock = "UPDATE tasks SET session = ''
                    WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2
                    RETURNING id, is_awaited, parent, attempt - attempts_before_retry - failures,
                        is_cancelled";
        let lost = sql!(lock, attempt_id.task, i64::from(attempt_id.attempt), session);
        let Some(row) = lost.fetch_optional(&mut *self.connection).await? else { return Ok(()) };
        self.effects.push(Effect::SlotFreed { session: session.to_owned(), is_short: false });
        let (losses, is_cancelled): (i64, i64) = (row.get(3), row.get(4));
        if is_cancelled == 0 && losses < MAX_LOST_WORKERS {
            self.archive_attempt(attempt_id.task, Some(reason)).await?;
            let requeue = sql!("UPDATE tasks SET state = 1 WHERE id = $1", attempt_id.task);
            requeue.execute(&mut *self.connection).await?;
            self.effects.extend([Effect::TaskChanged(attempt_id.task), Effect::Ready]);
            return Ok(());
        }
        let (state, reason) = match is_cancelled {
            0 => (4, format!("{reason}, for the {losses}th time: perhaps because of this task")),
            _ => (5, "cancelled".to_owned()),
        };
        let finish = "UPDATE tasks SET state = $2, finished_at = $3, reason = $4 WHERE id = $1";
        sql!(finish, attempt_id.task, state, self.now, reason)
            .execute(&mut *self.connection)
            .await?;
        self.propagate(vec![FinishedTask::new(&row, state)]).await
    }
}
