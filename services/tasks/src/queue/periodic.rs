//! Periodic work: tasks become due, schedules create tasks, and old tasks are deleted. Also the
//! changes of schedules and drains.

use jiff::Timestamp;
use sqlx::{AssertSqlSafe, Row as _};

use super::reader::schedule;
use super::{BULK_LIMIT, Effect, Error, NewTask, Result, Transaction, sql};
use crate::schedule::{Overlap, Schedule};

impl Transaction<'_> {
    /// Marks as ready the tasks that are due and wait for no other task.
    pub(crate) async fn start_due(&mut self) -> Result<()> {
        let start = "UPDATE tasks SET state = 1 WHERE state = 0 AND run_at <= $1 AND pending = 0";
        let started = sql!(start, self.now).execute(&mut *self.connection).await?;
        if started.rows_affected() > 0 {
            self.effects.push(Effect::Ready);
        }
        Ok(())
    }

    /// Adds or replaces a schedule. Returns it with `next_at`.
    pub(crate) async fn put_schedule(&mut self, schedule: &Schedule) -> Result<Schedule> {
        let next_at = schedule.next_after(self.time())?;
        NewTask::new(schedule.spec.clone())?;
        let schedule = Schedule { next_at: None, last: None, ..schedule.clone() };
        let definition = serde_json::to_string(&schedule).expect("texts and numbers serialize");
        let put = "INSERT INTO schedules (name, definition, next_at, last) VALUES ($1, $2, $3, 0)
                   ON CONFLICT (name) DO UPDATE
                   SET definition = excluded.definition, next_at = excluded.next_at
                   RETURNING last";
        let put = sql!(put, &*schedule.name, definition, next_at.as_millisecond());
        let last: i64 = put.fetch_one(&mut *self.connection).await?.get(0);
        let last = Some(last).filter(|&last| last != 0);
        Ok(Schedule { next_at: Some(next_at), last, ..schedule })
    }

    /// Removes a schedule. Its tasks stay.
    pub(crate) async fn remove_schedule(&mut self, name: &str) -> Result<()> {
        let remove = sql!("DELETE FROM schedules WHERE name = $1", name);
        match remove.execute(&mut *self.connection).await?.rows_affected() {
            0 => Err(Error::NotFound(format!("there is no schedule {name}"))),
            _ => Ok(()),
        }
    }

    /// Creates the tasks of all schedules that are due. A schedule that was due several times while
    /// no master ran creates only one task.
    pub(crate) async fn run_schedules(&mut self) -> Result<()> {
        let due = "SELECT definition, next_at, last FROM schedules WHERE next_at <= $1";
        for row in sql!(due, self.now).fetch_all(&mut *self.connection).await? {
            let schedule = schedule(&row)?;
            // A time zone may have changed its rules since the schedule was checked.
            let next = schedule.next_after(self.time()).map_or(i64::MAX, Timestamp::as_millisecond);
            let advance = "UPDATE schedules SET next_at = $3 WHERE name = $1 AND next_at = $2";
            let advance = sql!(advance, &*schedule.name, row.get::<i64, _>(1), next);
            // Another master may have been faster.
            let is_claimed = advance.execute(&mut *self.connection).await?.rows_affected() == 1;
            if is_claimed && !schedule.paused {
                self.run_schedule(&schedule).await?;
            }
        }
        Ok(())
    }

    async fn run_schedule(&mut self, schedule: &Schedule) -> Result<()> {
        let last = schedule.last.unwrap_or_default();
        let is_unfinished = self.lock_if_unfinished(last).await?;
        if is_unfinished && schedule.overlap == Overlap::Skip {
            return Ok(());
        }
        let awaited = if is_unfinished { vec![last] } else { Vec::new() };
        let task = NewTask::from_validated(schedule.spec.clone(), 0, &schedule.name);
        let id = self.add(&task, &awaited, true).await?;
        if is_unfinished && schedule.overlap == Overlap::Replace {
            self.cancel_one(last).await?;
        }
        let update = sql!("UPDATE schedules SET last = $2 WHERE name = $1", &*schedule.name, id);
        update.execute(&mut *self.connection).await?;
        Ok(())
    }

    /// Locks a task, so that it cannot finish concurrently. Returns false if it has finished.
    async fn lock_if_unfinished(&mut self, id: i64) -> Result<bool> {
        let mark = "UPDATE tasks SET is_awaited = 1 WHERE id = $1 AND state < 3 RETURNING id";
        Ok(sql!(mark, id).fetch_optional(&mut *self.connection).await?.is_some())
    }

    /// Makes the next task of a schedule wait for the one that a cancelled task waited for.
    pub(super) async fn skip_scheduled(&mut self, cancelled: i64, previous: i64) -> Result<()> {
        if self.lock_if_unfinished(previous).await? {
            for skip in [
                "UPDATE awaits SET awaited = $2 WHERE awaited = $1 AND any_end = 1",
                "UPDATE schedules SET last = $2 WHERE last = $1",
            ] {
                sql!(skip, cancelled, previous).execute(&mut *self.connection).await?;
            }
        }
        Ok(())
    }

    /// Deletes some of the tasks that finished before this time, with their output, attempts and
    /// labels. Returns their number.
    pub(crate) async fn delete_old(&mut self, ended_before: i64) -> Result<usize> {
        let text = format!(
            "SELECT id FROM tasks WHERE state > 2 AND finished_at < $1
             ORDER BY finished_at LIMIT {BULK_LIMIT}{}",
            self.skip_locked()
        );
        let old = sql!(AssertSqlSafe(text), ended_before);
        let old = old.fetch_all(&mut *self.connection).await?;
        if old.is_empty() {
            return Ok(0);
        }
        let ids: Vec<_> = old.iter().map(|row| [row.get::<i64, _>(0)]).collect();
        let ids = serde_json::to_string(&ids).expect("numbers serialize");
        for rows in
            ["output WHERE task", "attempts WHERE task", "labels WHERE task", "tasks WHERE id"]
        {
            let text = format!(
                "DELETE FROM {rows} IN (SELECT CAST(value ->> 0 AS BIGINT) FROM json_each($1))"
            );
            sql!(AssertSqlSafe(text), &*ids).execute(&mut *self.connection).await?;
        }
        Ok(old.len())
    }

    /// Stops or resumes assigning tasks to workers of this name. A drain survives their restart.
    pub(crate) async fn drain(&mut self, worker: &str, is_draining: bool) -> Result<()> {
        let drain = "UPDATE workers SET is_draining = $2 WHERE name = $1";
        let drain = sql!(drain, worker, i64::from(is_draining));
        let sessions = drain.execute(&mut *self.connection).await?.rows_affected();
        let persist = match is_draining {
            true => {
                "INSERT INTO drains SELECT name FROM workers WHERE name = $1
                 ON CONFLICT DO NOTHING"
            }
            false => "DELETE FROM drains WHERE worker = $1",
        };
        match sessions + sql!(persist, worker).execute(&mut *self.connection).await?.rows_affected()
        {
            0 => Err(Error::NotFound(format!("there is no worker {worker}"))),
            _ => {
                self.effects.extend([Effect::Drain(worker.to_owned(), is_draining), Effect::Ready]);
                Ok(())
            }
        }
    }

    fn time(&self) -> Timestamp {
        Timestamp::from_millisecond(self.now).expect("the clock is within the range of dates")
    }
}
