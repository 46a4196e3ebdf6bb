//! The results of runs, and the notifications about them.
//!
//! A notification is stored in the same transaction as the event that caused it, and is deleted
//! once it has been delivered (a transactional outbox). This means that notifications are never
//! lost, but may arrive twice.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use sqlx::any::AnyRow;
use sqlx::{FromRow, Row as _};

use super::{
    BULK_LIMIT, FinishedTask, NAMES, Result, Transaction, decode, format_sql, list, parse_spec,
    rows, sql, table,
};
use crate::database::state::RUN_UNFINISHED;
use crate::task::{State, timestamp};

/// The maximum number of characters of a command in a notification.
const COMMAND_WIDTH: usize = 200;

/// The body of a notification. Slack shows `text`, and ignores the other fields.
#[derive(Debug, Default, Serialize)]
struct Notification {
    text: String,
    /// `task.failed`, `task.lost`, `schedule.late` or `schedule.recovered`.
    event: &'static str,
    /// Stays the same when a delivery is retried.
    id: String,
    time: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    schedule: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exit_code: Option<i64>,
}

/// A stored notification that one master is delivering.
#[derive(Clone, Debug)]
pub(crate) struct PendingNotification {
    pub(crate) id: i64,
    /// JSON.
    pub(crate) body: String,
    /// How many times delivery has been attempted.
    pub(crate) attempts: i64,
}

impl FromRow<'_, AnyRow> for PendingNotification {
    fn from_row(row: &AnyRow) -> sqlx::Result<Self> {
        Ok(Self {
            id: row.try_get("id")?,
            body: row.try_get("body")?,
            attempts: row.try_get("attempts")?,
        })
    }
}

/// How the runs that finished in a transaction change their schedule's statistics.
#[derive(Default)]
struct Tally {
    /// The task that has completed a successful run.
    succeeded: Option<i64>,
    failures: i64,
    is_failing: bool,
    duration_ms: i64,
}

impl FinishedTask {
    /// Describes the outcome, such as `failed on worker-1: exit code 3`.
    fn outcome(&self) -> String {
        let verb = match self.state {
            State::Lost => "is lost".to_owned(),
            State::Cancelled => "was cancelled".to_owned(),
            State::Queued | State::Running | State::Succeeded | State::Failed => {
                self.state.to_string()
            }
        };
        let place =
            if self.worker.is_empty() { String::new() } else { format!(" on {}", self.worker) };
        match (&*self.reason, self.exit_code) {
            ("", Some(code)) => format!("{verb}{place}: exit code {code}"),
            ("" | "cancelled", _) => format!("{verb}{place}"),
            (reason, _) => format!("{verb}{place}: {reason}"),
        }
    }

    fn notification(&self) -> Result<Notification> {
        let Self { id, schedule, step, exit_code, .. } = self;
        let origin = match (&**schedule, &**step) {
            ("", _) => String::new(),
            (_, "") => format!(" of schedule {schedule}"),
            _ => format!(", step {step} of schedule {schedule},"),
        };
        let command = parse_spec(&self.spec)?.short_command(COMMAND_WIDTH);
        Ok(Notification {
            text: format!("Task {id}{origin} {}. Command: {command}", self.outcome()),
            event: if self.state == State::Lost { "task.lost" } else { "task.failed" },
            schedule: schedule.clone(),
            task: Some(*id),
            exit_code: *exit_code,
            ..Notification::default()
        })
    }
}

impl Transaction<'_> {
    /// Reports the failures among finished tasks, and finishes their runs.
    pub(super) async fn record_results(&mut self, finished: &[FinishedTask]) -> Result<()> {
        let failed =
            finished.iter().filter(|task| matches!(task.state, State::Failed | State::Lost));
        let failed = failed.filter(|task| self.notifies && task.parent == 0);
        self.notify(failed.map(FinishedTask::notification).collect::<Result<_>>()?).await?;
        let mut last_tasks = BTreeMap::new();
        for task in finished.iter().filter(|task| task.run > 0) {
            if task.steps_left == 0 || task.state != State::Succeeded {
                last_tasks.entry((task.schedule.clone(), task.run)).or_insert(task);
            }
        }
        if last_tasks.is_empty() {
            return Ok(());
        }
        let result = |task: &&FinishedTask| {
            let reason = if task.state == State::Succeeded {
                task.reason.clone()
            } else {
                format!("task {} {}", task.id, task.outcome())
            };
            (task.schedule.clone(), task.run, task.state as i64, reason)
        };
        let new = table("name TEXT, run BIGINT, result BIGINT, why TEXT");
        let finish = format_sql!(
            "UPDATE runs SET state = result, reason = why, duration_ms = coalesce(
                (SELECT $2 - started_at FROM tasks WHERE id = runs.task AND started_at > 0), 0)
             FROM {new} WHERE schedule = name AND number = run AND state = {RUN_UNFINISHED}
             RETURNING schedule, number, duration_ms",
            rows(last_tasks.values().map(result)),
            self.now
        );
        let mut tallies = BTreeMap::<String, Tally>::new();
        for row in self.fetch(finish).await? {
            let task = last_tasks[&(row.get("schedule"), row.get("number"))];
            if task.state != State::Cancelled {
                let tally = tallies.entry(row.get("schedule")).or_default();
                tally.is_failing = task.state != State::Succeeded;
                tally.duration_ms = row.get("duration_ms");
                tally.failures += i64::from(tally.is_failing);
                tally.succeeded = tally.succeeded.or((!tally.is_failing).then_some(task.id));
            }
        }
        if tallies.is_empty() { Ok(()) } else { self.update_health(&tallies).await }
    }

    /// Updates the statistics of schedules, and reports those that have recovered.
    async fn update_health(&mut self, tallies: &BTreeMap<String, Tally>) -> Result<()> {
        let select = format_sql!(
            "SELECT name FROM schedules WHERE name IN {NAMES} AND is_failing + is_late > 0",
            list(tallies.iter().filter(|(_, tally)| !tally.is_failing).map(|(name, _)| name))
        );
        let recovered = if self.notifies { self.fetch(select).await? } else { Vec::new() };
        let notification = |schedule: String| Notification {
            text: format!("Schedule {schedule} has succeeded again."),
            event: "schedule.recovered",
            task: tallies[&schedule].succeeded,
            schedule,
            ..Notification::default()
        };
        self.notify(recovered.iter().map(|row| notification(row.get("name"))).collect()).await?;
        let row = |(name, tally): (_, &Tally)| {
            let Tally { succeeded, failures, is_failing, duration_ms } = *tally;
            (name, u8::from(succeeded.is_some()), failures, u8::from(is_failing), duration_ms)
        };
        let new = table("own TEXT, success BIGINT, failed BIGINT, failing BIGINT, took BIGINT");
        let update = format_sql!(
            "UPDATE schedules SET failures = failures + failed, is_failing = failing,
                duration_ms = took, is_late = is_late * (1 - success),
                late_at = late_at * (1 - success),
                succeeded_at = CASE WHEN success = 1 THEN $2 ELSE succeeded_at END
             FROM {new} WHERE name = own",
            rows(tallies.iter().map(row)),
            self.now
        );
        self.execute(update).await.map(drop)
    }

    /// Marks and reports some schedules that have not succeeded by their deadline.
    pub(crate) async fn report_late_schedules(&mut self) -> Result<()> {
        let mark = format_sql!(
            "WITH late AS MATERIALIZED (
                SELECT name FROM schedules WHERE late_at > 0 AND late_at <= +$1
                LIMIT {BULK_LIMIT}
            )
            UPDATE schedules SET late_at = 0, is_late = 1 WHERE name IN (SELECT name FROM late)
            RETURNING name, succeeded_at",
            self.now
        );
        let late = self.fetch(mark).await?;
        self.note_backlog(late.len());
        let notification = |row: &AnyRow| {
            let schedule: String = row.get("name");
            let last = timestamp(row.get("succeeded_at"))
                .map_or("none".to_owned(), |time| format!("{time:.0}"));
            Notification {
                text: format!(
                    "Schedule {schedule} has not succeeded in time. Last success: {last}"
                ),
                event: "schedule.late",
                schedule,
                ..Notification::default()
            }
        };
        self.notify(late.iter().map(notification).collect()).await
    }

    async fn notify(&mut self, notifications: Vec<Notification>) -> Result<()> {
        if !self.notifies || notifications.is_empty() {
            return Ok(());
        }
        let time = format!("{:.3}", timestamp(self.now).unwrap_or_default());
        let row = |mut message: Notification| {
            message.id = format!("msg_{}", chassis::secret());
            message.time = time.clone();
            let body = serde_json::to_string(&message).expect("texts and numbers serialize");
            (body, message.schedule)
        };
        let new = table("body TEXT, schedule TEXT");
        let insert = format_sql!(
            "INSERT INTO notifications (body, schedule, attempts, next_at)
             SELECT body, schedule, 0, 0 FROM {new}",
            rows(notifications.into_iter().map(row))
        );
        self.execute(insert).await.map(drop)
    }

    /// Claims the next due notification for this long. A schedule's notifications stay in order.
    pub(crate) async fn claim_notification(
        &mut self,
        time: Duration,
    ) -> Result<Option<PendingNotification>> {
        // A due time beyond the longest delay must come from a clock that was running ahead.
        let claim = format_sql!(
            "UPDATE notifications SET attempts = attempts + 1, next_at = $1 + $2 WHERE id = (
                SELECT id FROM notifications AS own WHERE (next_at <= $1 OR next_at > $1 + 600000)
                    AND (schedule = '' OR NOT EXISTS (SELECT 1 FROM notifications AS other
                        WHERE other.schedule = own.schedule AND other.id < own.id))
                ORDER BY id LIMIT 1)
             RETURNING id, body, attempts",
            self.now,
            time.as_millis() as i64
        );
        Ok(decode(&self.fetch(claim).await?)?.pop())
    }

    /// Deletes a notification that was delivered, or sets the delay until the next attempt.
    pub(crate) async fn release_notification(
        &mut self,
        id: i64,
        retry: Option<Duration>,
    ) -> Result<()> {
        let release = match retry.map(|delay| self.now + delay.as_millis() as i64) {
            Some(time) => sql!("UPDATE notifications SET next_at = $2 WHERE id = $1", id, time),
            None => sql!("DELETE FROM notifications WHERE id = $1", id),
        };
        self.execute(release).await.map(drop)
    }
}
