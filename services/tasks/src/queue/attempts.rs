//! What workers report: signs of life, output and the ends of attempts.

use std::collections::BTreeSet;

use sqlx::Row as _;

use super::{Effect, QUICK_MS, Result, Settled, Transaction, assignment, parse_spec, sql};
use crate::task::{Chunk, End, Labels, Run, Spec};

/// A task fails when it has lost this many workers: it may be what ends them.
const LOSSES_LIMIT: i64 = 20;
/// The longest time between two attempts.
const BACKOFF_LIMIT_MS: u64 = 24 * 60 * 60 * 1_000;

/// A sign of life of a worker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeat {
    /// Identifies the process. A worker whose lease has ended takes another one.
    pub(crate) session: String,
    pub(crate) worker: String,
    pub(crate) labels: Labels,
    pub(crate) slots: u32,
    /// It is a legacy worker: see `service/old.rs`.
    pub(crate) is_old: bool,
    /// The attempts that it runs, or has ended and not yet reported successfully.
    pub(crate) runs: BTreeSet<Run>,
    /// Counts the heartbeats of this session.
    pub(crate) number: u64,
    /// Sessions of this worker that have ended, with all of their commands.
    pub(crate) ended_sessions: Vec<String>,
}

/// What a worker and the database do not agree on.
#[derive(Debug, Default)]
pub(crate) struct Standing {
    /// Attempts of this worker that it does not know, because a message was lost.
    pub(crate) missing: Vec<(Run, Spec)>,
    /// Attempts to stop because their task is cancelled.
    pub(crate) cancelled: Vec<Run>,
    /// Attempts that are no longer this worker's.
    pub(crate) lost: Vec<Run>,
}

impl Transaction<'_> {
    /// Renews the lease of a worker. Returns `None` if it has ended: the worker has lost all of its
    /// tasks and needs another session.
    pub(crate) async fn renew(&mut self, heartbeat: &Heartbeat) -> Result<Option<Standing>> {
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
        // What waits for a worker of this name goes on waiting if there is a new session.
        for session in &heartbeat.ended_sessions {
            self.lose(session, "its worker stopped").await?;
        }
        if has_ended || known.is_none() {
            return Ok(None);
        }
        let is_draining = known.is_some_and(|row| row.get::<i64, _>(0) != 0);
        let (mut standing, mut running) = (Standing::default(), 0);
        let mut lost = heartbeat.runs.clone();
        let runs = "SELECT id, attempt, is_cancelled FROM tasks WHERE session = $1 AND state = 2";
        for row in sql!(runs, session).fetch_all(&mut *self.connection).await? {
            let run = Run { task: row.get(0), attempt: row.get::<i64, _>(1) as u32 };
            running += 1;
            if !lost.remove(&run) {
                let missing = sql!("SELECT id, attempt, spec FROM tasks WHERE id = $1", run.task);
                let missing = missing.fetch_one(&mut *self.connection).await?;
                standing.missing.push(assignment(&missing)?);
            }
            if row.get::<i64, _>(2) != 0 {
                standing.cancelled.push(run);
            }
        }
        standing.lost = lost.into_iter().collect();
        self.effects.push(Effect::Standing(session.to_owned(), running, is_draining));
        Ok(Some(standing))
    }

    /// Ends a session that sends no more heartbeats, unless another master has just received one.
    pub(crate) async fn expire(&mut self, session: &str, heartbeats: i64) -> Result<()> {
        let lock = "UPDATE workers SET slots = 0 WHERE session = $1 AND heartbeats = $2";
        let lock = sql!(lock, session, heartbeats).execute(&mut *self.connection).await?;
        match lock.rows_affected() {
            0 => Ok(()),
            _ => self.lose(session, "its worker was lost").await,
        }
    }

    /// Ends a session, and queues its tasks again.
    pub(crate) async fn lose(&mut self, session: &str, reason: &str) -> Result<()> {
        let worker = sql!("DELETE FROM workers WHERE session = $1 RETURNING name", session);
        let worker = worker.fetch_optional(&mut *self.connection).await?;
        self.effects.push(Effect::Lost(session.to_owned()));
        let runs = "SELECT id, attempt FROM tasks WHERE session = $1 AND state = 2";
        for row in sql!(runs, session).fetch_all(&mut *self.connection).await? {
            let run = Run { task: row.get(0), attempt: row.get::<i64, _>(1) as u32 };
            self.requeue(session, run, reason).await?;
        }
        match worker {
            Some(worker) => self.give_up_parts(&worker.get::<String, _>(0)).await,
            None => Ok(()),
        }
    }

    /// Stores output, unless the attempt was lost.
    pub(crate) async fn write_output(
        &mut self,
        session: &str,
        run: Run,
        sequence: u64,
        chunk: &Chunk,
    ) -> Result<()> {
        let write = "INSERT INTO output (task, attempt, sequence, is_error, data)
                     SELECT id, attempt, $4, $5, $6 FROM tasks
                     WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2
                     ON CONFLICT DO NOTHING";
        let (attempt, is_error) = (i64::from(run.attempt), i64::from(chunk.is_error));
        let data = chunk.data.clone();
        let write = sql!(write, run.task, attempt, session, sequence as i64, is_error, data);
        write.execute(&mut *self.connection).await?;
        self.effects.push(Effect::Changed(run.task));
        Ok(())
    }

    /// Ends an attempt, unless it was lost.
    pub(crate) async fn end(&mut self, session: &str, run: Run, end: &End) -> Result<()> {
        if end.returned {
            return self.requeue(session, run, &end.reason).await;
        }
        if end.exit_code != Some(0) || end.cancelled {
            return self.end_badly(session, run, end).await;
        }
        if end.dropped_bytes > 0 || !end.reason.is_empty() {
            let note = "UPDATE tasks SET dropped_bytes = $4, reason = $5
                        WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2";
            let (attempt, reason) = (i64::from(run.attempt), &*end.reason);
            let note = sql!(note, run.task, attempt, session, end.dropped_bytes, reason);
            note.execute(&mut *self.connection).await?;
        }
        self.succeed(session, &[run]).await
    }

    /// Ends attempts that have succeeded, unless they were lost. One statement does it, because
    /// these are most of what a busy master writes.
    pub(crate) async fn succeed(&mut self, session: &str, runs: &[Run]) -> Result<()> {
        if runs.is_empty() {
            return Ok(());
        }
        let succeed = "UPDATE tasks SET state = 3, finished_at = $2,
                           exit_code = CASE WHEN reason = 'sent' THEN -1 ELSE 0 END
                       WHERE session = $1 AND state = 2 AND (id, attempt) IN
                           (SELECT CAST(value ->> 'task' AS BIGINT),
                                CAST(value ->> 'attempt' AS BIGINT) FROM json_each($3))
                       RETURNING id, is_awaited, parent, started_at";
        let runs = serde_json::to_string(runs).expect("numbers serialize");
        let succeed = sql!(succeed, session, self.now, runs);
        let mut ended = Vec::new();
        for row in succeed.fetch_all(&mut *self.connection).await? {
            let is_quick = self.now - row.get::<i64, _>(3) < QUICK_MS;
            self.effects.push(Effect::Free(session.to_owned(), is_quick));
            ended.push(Settled::new(&row, 3));
        }
        self.settle(ended).await
    }

    /// Queues the task again if it may fail once more.
    async fn end_badly(&mut self, session: &str, run: Run, end: &End) -> Result<()> {
        let fail = "UPDATE tasks SET failures = failures + 1, exit_code = $4, reason = $5,
                        dropped_bytes = $6, finished_at = $7
                    WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2
                    RETURNING id, is_awaited, parent, failures, is_cancelled, spec";
        let exit_code = end.exit_code.map_or(-1, i64::from);
        let (attempt, dropped) = (i64::from(run.attempt), end.dropped_bytes);
        let reason = if end.cancelled { "cancelled" } else { &*end.reason };
        let failed = sql!(fail, run.task, attempt, session, exit_code, reason, dropped, self.now);
        let Some(row) = failed.fetch_optional(&mut *self.connection).await? else { return Ok(()) };
        self.effects.push(Effect::Free(session.to_owned(), false));
        let failures: i64 = row.get(3);
        let spec = parse_spec(&row.get::<String, _>(5))?;
        let is_cancelled = end.cancelled || row.get::<i64, _>(4) != 0;
        if is_cancelled || failures >= i64::from(spec.attempts) {
            let state = if is_cancelled { 5 } else { 4 };
            let end = sql!("UPDATE tasks SET state = $2 WHERE id = $1", run.task, state);
            end.execute(&mut *self.connection).await?;
            return self.settle(vec![Settled::new(&row, state)]).await;
        }
        self.archive_attempt(run.task, None).await?;
        let factor = 1_u64 << (failures - 1).min(30);
        let backoff = spec.backoff_ms.saturating_mul(factor).min(BACKOFF_LIMIT_MS) as i64;
        let again = "UPDATE tasks SET state = 0, run_at = $2, session = '', finished_at = 0
                     WHERE id = $1";
        sql!(again, run.task, self.now + backoff).execute(&mut *self.connection).await?;
        self.effects.push(Effect::Changed(run.task));
        self.start_due().await
    }

    /// Queues a task again whose attempt did not end by itself.
    async fn requeue(&mut self, session: &str, run: Run, reason: &str) -> Result<()> {
        let lock = "UPDATE tasks SET session = ''
                    WHERE id = $1 AND attempt = $2 AND session = $3 AND state = 2
                    RETURNING id, is_awaited, parent, attempt - attempts_before_retry - failures,
                        is_cancelled";
        let lost = sql!(lock, run.task, i64::from(run.attempt), session);
        let Some(row) = lost.fetch_optional(&mut *self.connection).await? else { return Ok(()) };
        self.effects.push(Effect::Free(session.to_owned(), false));
        let (losses, is_cancelled): (i64, i64) = (row.get(3), row.get(4));
        if is_cancelled == 0 && losses < LOSSES_LIMIT {
            self.archive_attempt(run.task, Some(reason)).await?;
            let again = sql!("UPDATE tasks SET state = 1 WHERE id = $1", run.task);
            again.execute(&mut *self.connection).await?;
            self.effects.extend([Effect::Changed(run.task), Effect::Ready]);
            return Ok(());
        }
        let (state, reason) = match is_cancelled {
            0 => (4, format!("{reason}, for the {losses}th time: perhaps because of this task")),
            _ => (5, "cancelled".to_owned()),
        };
        let end = "UPDATE tasks SET state = $2, finished_at = $3, reason = $4 WHERE id = $1";
        sql!(end, run.task, state, self.now, reason).execute(&mut *self.connection).await?;
        self.settle(vec![Settled::new(&row, state)]).await
    }
}
