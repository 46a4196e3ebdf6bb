//! Handles what workers report: heartbeats, output and the results of attempts.

use std::collections::BTreeSet;
use std::time::Duration;

use chassis::telemetry::Span;
use const_format::formatcp;
use sqlx::{FromRow as _, Row as _};
use tasks_protocol::Semantics;

use super::settle::FINISHED;
use super::{
    ASSIGNMENT, Effect, Error, FinishedTask, IDS, Result, SHORT_TASK_MS, Transaction, assignment,
    flag, format_sql, list, parse_spec, read_attempt_id, rows, sql, table,
};
use crate::database::state::{LOST, READY, RUNNING, SUCCEEDED, WAITING};
use crate::task::{
    Assignment, AttemptId, AttemptResult, Chunk, Labels, Report, ReportKind, SENT, State,
};
use crate::traces::{Loss, Period, PeriodKind};

/// A task fails after losing this many workers, because it may be what is killing them.
const MAX_LOST_WORKERS: i64 = 20;
/// The maximum backoff between two attempts.
const MAX_BACKOFF_MS: u64 = 24 * 60 * 60 * 1_000;

/// A worker's request to renew its lease.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeat {
    /// Identifies the worker while its lease lasts. After that, the worker starts a new session.
    pub(crate) session: String,
    pub(crate) worker: String,
    /// The worker's `service.instance.id`, if it has sent one.
    pub(crate) instance: Option<String>,
    pub(crate) labels: Labels,
    pub(crate) slots: u32,
    /// It is a legacy worker: see `service/compat.rs`.
    pub(crate) is_legacy: bool,
    /// The attempts that it runs, or whose results are not yet acknowledged.
    pub(crate) attempt_ids: BTreeSet<AttemptId>,
    /// The sequence number of this heartbeat in its session.
    pub(crate) number: u64,
    /// This worker's earlier sessions. Their commands have all ended, except those listed above.
    pub(crate) ended_sessions: Vec<String>,
}

/// The differences between the attempts that a worker reports and those in the database.
#[derive(Debug, Default)]
pub(crate) struct Reconciliation {
    /// The length of the lease.
    pub(crate) lease: Duration,
    /// Attempts that the worker doesn't know it was assigned, because a message was lost.
    pub(crate) missing: Vec<Assignment>,
    /// Attempts to stop because their task is cancelled.
    pub(crate) cancelled: Vec<AttemptId>,
    /// Attempts that are no longer this worker's.
    pub(crate) lost: Vec<AttemptId>,
}

impl Transaction<'_> {
    /// Renews the lease of a worker for at least `lease`. Returns `None` if it has expired: the
    /// worker has lost its tasks and needs a new session.
    pub(crate) async fn renew(
        &mut self,
        heartbeat: &Heartbeat,
        lease: Duration,
    ) -> Result<Option<Reconciliation>> {
        let session = &*heartbeat.session;
        let lease_ms = lease.as_millis() as i64;
        let renew = if self.is_shared {
            "UPDATE workers SET renewals = renewals + 1 WHERE session = $1
                 RETURNING is_draining, lease_ms"
        } else {
            // A single master remembers heartbeats itself, so that leases survive a full disk.
            "SELECT is_draining, lease_ms FROM workers WHERE session = $1"
        };
        let mut known = self.fetch_first(sql!(renew, session)).await?;
        let has_ended = heartbeat.ended_sessions.contains(&heartbeat.session);
        if known.is_none() && heartbeat.number <= 1 && !has_ended {
            let labels = serde_json::to_string(&heartbeat.labels).expect("texts serialize");
            let add = "INSERT INTO workers VALUES
                           ($1, $2, $3, $4, 1, (SELECT count(*) FROM drains WHERE worker = $2), $5)
                       RETURNING is_draining, lease_ms";
            let name = &*heartbeat.worker;
            let slots = i64::from(heartbeat.slots);
            known = self.fetch_first(sql!(add, session, name, labels, slots, lease_ms)).await?;
        }
        // The new session is added first, so that subtasks for this worker keep waiting.
        for session in &heartbeat.ended_sessions {
            if known.is_some() && !has_ended {
                self.take_over(session, heartbeat).await?;
            }
            self.end_session(session, "its worker stopped").await?;
        }
        self.release_ended(heartbeat).await?;
        let Some(known) = known.filter(|_| !has_ended) else { return Ok(None) };
        let is_draining = flag(&known, "is_draining");
        let stored_ms: i64 = known.get("lease_ms");
        if stored_ms < lease_ms {
            let store = "UPDATE workers SET lease_ms = $2 WHERE session = $1";
            self.execute(sql!(store, session, lease_ms)).await?;
        }
        let (reconciliation, running) = self.reconcile(heartbeat).await?;
        let session = session.to_owned();
        self.effects.push(Effect::LeaseRenewed { session, running, is_draining });
        let lease = Duration::from_millis(stored_ms.max(lease_ms) as u64);
        Ok(Some(Reconciliation { lease, ..reconciliation }))
    }

    /// Moves the attempts that a worker still holds from its old session to its new one. A
    /// restarted worker brings their results with it, so they must not run again.
    async fn take_over(&mut self, ended: &str, heartbeat: &Heartbeat) -> Result<()> {
        if heartbeat.attempt_ids.is_empty() {
            return Ok(());
        }
        let new = table("task BIGINT, number BIGINT");
        let take_over = format_sql!(
            "UPDATE tasks SET session = $3 FROM {new}
             WHERE id = task AND attempt = number AND session = $2 AND state = {RUNNING}",
            rows(heartbeat.attempt_ids.iter().map(|id| (id.task, id.attempt))),
            ended,
            &*heartbeat.session
        );
        self.execute(take_over).await.map(drop)
    }

    /// Compares a worker's attempts with the database. Also returns how many it has.
    async fn reconcile(&mut self, heartbeat: &Heartbeat) -> Result<(Reconciliation, usize)> {
        let mut reconciliation = Reconciliation::default();
        let mut missing = Vec::new();
        let mut unknown = heartbeat.attempt_ids.clone();
        let select = formatcp!(
            "SELECT id, attempt, is_cancelled FROM tasks WHERE session = $1 AND state = {RUNNING}"
        );
        let assigned = self.fetch(sql!(select, &*heartbeat.session)).await?;
        for row in &assigned {
            let attempt_id = read_attempt_id(row);
            if !unknown.remove(&attempt_id) {
                missing.push(attempt_id.task);
            }
            if flag(row, "is_cancelled") {
                reconciliation.cancelled.push(attempt_id);
            }
        }
        if !missing.is_empty() {
            let select = sql!("SELECT {ASSIGNMENT} FROM tasks WHERE id IN {IDS}", list(missing));
            let missing = self.fetch(select).await?;
            reconciliation.missing = missing.iter().map(assignment).collect::<Result<_>>()?;
        }
        let returned = self.resume_lost(&heartbeat.session, &unknown).await?;
        unknown.retain(|attempt_id| !returned.contains(&attempt_id.task));
        reconciliation.lost = unknown.into_iter().collect();
        Ok((reconciliation, assigned.len() + returned.len()))
    }

    /// Gives lost tasks back to the worker that has returned with them in a new session. Returns
    /// their ids.
    async fn resume_lost(
        &mut self,
        session: &str,
        attempts: &BTreeSet<AttemptId>,
    ) -> Result<Vec<i64>> {
        if attempts.is_empty() {
            return Ok(Vec::new());
        }
        self.settle().await?;
        let new = table("task BIGINT, number BIGINT");
        let select = format_sql!(
            "SELECT id, parent FROM tasks, {new}
             WHERE id = task AND attempt = number AND +state = {LOST} AND session <> $2",
            rows(attempts.iter().map(|id| (id.task, id.attempt))),
            session
        );
        let mut ids = Vec::new();
        for row in self.fetch(select).await? {
            let id: i64 = row.get("id");
            let parent: i64 = row.get("parent");
            self.reopen_run(if parent == 0 { id } else { parent }, false).await?;
            let resume = formatcp!(
                "UPDATE tasks SET state = {RUNNING}, session = $2, finished_at = 0, reason = '',
                    pending = 0
                 WHERE id = $1 AND state = {LOST}"
            );
            if self.execute(sql!(resume, id, session)).await? > 0 && parent != 0 {
                self.resume_parent(parent, 1).await?;
            }
            self.effects.push(Effect::TaskChanged(id));
            ids.push(id);
        }
        Ok(ids)
    }

    /// Ends a session that sends no more heartbeats, unless another master has just received one.
    pub(crate) async fn expire(&mut self, session: &str, heartbeats: i64) -> Result<()> {
        let lock = "UPDATE workers SET slots = 0 WHERE session = $1 AND renewals = $2";
        match self.execute(sql!(lock, session, heartbeats)).await? {
            0 => Ok(()),
            _ => self.end_session(session, "its worker was lost").await,
        }
    }

    /// Ends a session, and requeues its tasks.
    pub(crate) async fn end_session(&mut self, session: &str, reason: &str) -> Result<()> {
        let worker = sql!("DELETE FROM workers WHERE session = $1 RETURNING name", session);
        let worker = self.fetch_first(worker).await?;
        self.effects.push(Effect::SessionEnded(session.to_owned()));
        let result = AttemptResult { reason: reason.to_owned(), ..AttemptResult::default() };
        for attempt_id in self.trace_loss(session, Loss::Attempt(reason.to_owned())).await? {
            self.interrupt(session, attempt_id, &result).await?;
            self.hold_if_lost(attempt_id.task).await?;
        }
        match worker {
            Some(worker) => self.cancel_orphaned_subtasks(&worker.get::<String, _>("name")).await,
            None => Ok(()),
        }
    }

    /// Returns a session's running attempts, and adds a failed span to those that are traced.
    pub(crate) async fn trace_loss(&mut self, session: &str, loss: Loss) -> Result<Vec<AttemptId>> {
        let select = formatcp!(
            "SELECT id, attempt, worker, started_at, traceparent FROM tasks
             WHERE session = $1 AND state = {RUNNING}"
        );
        let running = self.fetch(sql!(select, session)).await?;
        for row in &running {
            let parent = Span::from_text(&row.get::<String, _>("traceparent"));
            if parent.is_sampled() {
                let worker = row.get("worker");
                let kind = PeriodKind::Lost { session: session.into(), worker, loss: loss.clone() };
                let duration_ms = self.now - row.get::<i64, _>("started_at");
                let period = Period { kind, parent, attempt_id: read_attempt_id(row), duration_ms };
                self.effects.push(Effect::PeriodEnded(period.into()));
            }
        }
        Ok(running.iter().map(read_attempt_id).collect())
    }

    /// Stores the reports of a session, except those of attempts that it no longer has.
    ///
    /// # Errors
    ///
    /// The session has ended. The worker keeps the reports, because it may carry an at-most-once
    /// task over to its next session.
    pub(crate) async fn record(&mut self, session: &str, reports: &[Report]) -> Result<()> {
        let mut succeeded = Vec::new();
        let mut stored = 0;
        let success = AttemptResult { exit_code: Some(0), ..AttemptResult::default() };
        for Report { attempt_id, kind } in reports {
            stored += match kind {
                ReportKind::Output(sequence, chunk) => {
                    self.write_output(session, *attempt_id, *sequence, chunk).await?
                }
                ReportKind::Finished(result) if *result == success => {
                    succeeded.push(*attempt_id);
                    0
                }
                ReportKind::Finished(result) => {
                    self.finish_attempt(session, *attempt_id, result).await.map(|()| 0)?
                }
            };
        }
        stored += self.succeed(session, &succeeded).await?;
        let select = sql!("SELECT 1 FROM workers WHERE session = $1", session);
        if stored < reports.len() && self.fetch(select).await?.is_empty() {
            return Err(Error::Conflict("the lease has expired".into()));
        }
        Ok(())
    }

    /// Stores output, unless the attempt was lost. Returns the number of new chunks.
    async fn write_output(
        &mut self,
        session: &str,
        attempt_id: AttemptId,
        sequence: u64,
        chunk: &Chunk,
    ) -> Result<usize> {
        let write = formatcp!(
            "INSERT INTO output (task, attempt, sequence, is_error, data)
             SELECT id, attempt, $4, $5, $6 FROM tasks
             WHERE id = $1 AND attempt = $2 AND session = $3 AND state = {RUNNING}
             ON CONFLICT DO NOTHING"
        );
        let attempt = i64::from(attempt_id.attempt);
        let is_error = i64::from(chunk.is_error);
        let data = chunk.data.clone();
        let write = sql!(write, attempt_id.task, attempt, session, sequence as i64, is_error, data);
        self.effects.push(Effect::TaskChanged(attempt_id.task));
        Ok(self.execute(write).await? as usize)
    }

    /// Records the result of an attempt, unless the attempt was lost.
    pub(crate) async fn finish_attempt(
        &mut self,
        session: &str,
        attempt_id: AttemptId,
        result: &AttemptResult,
    ) -> Result<()> {
        if result.requeue {
            return self.interrupt(session, attempt_id, result).await;
        }
        if result.exit_code != Some(0) || result.cancelled {
            return self.fail_attempt(session, attempt_id, result).await;
        }
        if result.dropped_bytes > 0 || !result.reason.is_empty() {
            let update = formatcp!(
                "UPDATE tasks SET dropped_bytes = $4, reason = $5
                 WHERE id = $1 AND attempt = $2 AND session = $3 AND state = {RUNNING}"
            );
            let attempt = i64::from(attempt_id.attempt);
            let reason = &*result.reason;
            let dropped = result.dropped_bytes;
            self.execute(sql!(update, attempt_id.task, attempt, session, dropped, reason)).await?;
        }
        self.succeed(session, &[attempt_id]).await.map(drop)
    }

    /// Records successful attempts, unless they were lost, and returns their number. It takes one
    /// statement, because these are most of what a busy master writes.
    async fn succeed(&mut self, session: &str, attempt_ids: &[AttemptId]) -> Result<usize> {
        if attempt_ids.is_empty() {
            return Ok(0);
        }
        let succeed = sql!(
            "UPDATE tasks SET state = {SUCCEEDED}, finished_at = $3, exit_code = 0
             WHERE session = $2 AND state = {RUNNING} AND (id, attempt) IN
                (SELECT CAST(value ->> 0 AS BIGINT), CAST(value ->> 1 AS BIGINT) FROM json_each($1))
             RETURNING {FINISHED}",
            rows(attempt_ids.iter().map(|id| (id.task, id.attempt))),
            session,
            self.now
        );
        let succeeded = self.fetch(succeed).await?;
        for row in &succeeded {
            let task = FinishedTask::from_row(row)?;
            let is_short = task.duration_ms < SHORT_TASK_MS;
            self.effects.push(Effect::SlotFreed { session: session.to_owned(), is_short });
            self.unsettled.finished.push(task);
        }
        Ok(succeeded.len())
    }

    /// Records a failed or cancelled attempt. Requeues the task if it has attempts left.
    async fn fail_attempt(
        &mut self,
        session: &str,
        AttemptId { task, attempt }: AttemptId,
        result: &AttemptResult,
    ) -> Result<()> {
        let fail = formatcp!(
            "UPDATE tasks SET failures = failures + 1, exit_code = $4, reason = $5,
                 dropped_bytes = $6
             WHERE id = $1 AND attempt = $2 AND session = $3 AND state = {RUNNING}
             RETURNING failures, is_cancelled, spec, concurrency_key"
        );
        let exit_code = result.exit_code.map_or(-1, i64::from);
        let dropped = result.dropped_bytes;
        let reason = if result.cancelled { "cancelled" } else { &*result.reason };
        let fail = sql!(fail, task, i64::from(attempt), session, exit_code, reason, dropped);
        let Some(row) = self.fetch_first(fail).await? else { return Ok(()) };
        self.effects.push(Effect::SlotFreed { session: session.to_owned(), is_short: false });
        let failures: i64 = row.get("failures");
        let spec = parse_spec(&row.get::<String, _>("spec"))?;
        if result.cancelled || flag(&row, "is_cancelled") {
            return self.finish(task, State::Cancelled, "cancelled").await;
        }
        if reason == SENT {
            return self.finish(task, State::Lost, reason).await;
        }
        if failures >= i64::from(spec.attempts) {
            return self.finish(task, State::Failed, reason).await;
        }
        self.archive_attempt(task, None).await?;
        let reason =
            result.exit_code.map_or("it failed".into(), |code| format!("exit code {code}"));
        self.effects.push(Effect::Requeued { task, attempt, reason });
        let factor = 1_u64 << (failures - 1).min(30);
        let backoff = spec.backoff_ms.saturating_mul(factor).min(MAX_BACKOFF_MS) as i64;
        let requeue = formatcp!(
            "UPDATE tasks SET state = {WAITING}, run_at = $2, requeued_at = $3, session = ''
             WHERE id = $1"
        );
        self.execute(sql!(requeue, task, self.now + backoff, self.now)).await?;
        self.effects.push(Effect::TaskChanged(task));
        self.unsettled.check_gates("", &row.get::<String, _>("concurrency_key"));
        self.check_due();
        Ok(())
    }

    /// Requeues a task whose attempt was interrupted or never started, if it may start again.
    async fn interrupt(
        &mut self,
        session: &str,
        AttemptId { task, attempt }: AttemptId,
        AttemptResult { reason, not_started, .. }: &AttemptResult,
    ) -> Result<()> {
        let lock = formatcp!(
            "UPDATE tasks SET session = $3
             WHERE id = $1 AND attempt = $2 AND session = $3 AND state = {RUNNING}
             RETURNING attempt - attempts_before_retry - failures AS losses,
                 is_cancelled, at_most_once"
        );
        let lock = sql!(lock, task, i64::from(attempt), session);
        let Some(row) = self.fetch_first(lock).await? else { return Ok(()) };
        self.effects.push(Effect::SlotFreed { session: session.to_owned(), is_short: false });
        let losses: i64 = row.get("losses");
        let semantics =
            if flag(&row, "at_most_once") { Semantics::AtMostOnce } else { Semantics::AtLeastOnce };
        if !semantics.allows_another_attempt(!not_started) {
            return self.finish(task, State::Lost, reason).await;
        }
        if flag(&row, "is_cancelled") {
            return self.finish(task, State::Cancelled, "cancelled").await;
        }
        if losses >= MAX_LOST_WORKERS {
            let reason = format!("{reason} ({losses} times), perhaps because of this task");
            return self.finish(task, State::Failed, &reason).await;
        }
        self.archive_attempt(task, Some(reason)).await?;
        if !not_started {
            self.effects.push(Effect::Requeued { task, attempt, reason: reason.clone() });
        }
        self.effects.extend([Effect::TaskChanged(task), Effect::Ready]);
        let requeue = formatcp!(
            "UPDATE tasks SET state = {READY}, requeued_at = $2, session = '' WHERE id = $1"
        );
        self.execute(sql!(requeue, task, self.now)).await.map(drop)
    }
}
