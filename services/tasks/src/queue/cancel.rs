//! Cancels tasks, and retries them.

use const_format::formatcp;
use sqlx::Row as _;
use sqlx::any::AnyRow;

use super::filter::Selection;
use super::{
    BULK_LIMIT, Effect, Error, IDS, Result, Transaction, format_sql, list, parse_spec,
    read_attempt_id, sql,
};
use crate::database::state::{
    CANCELLED, FAILED, IS_FINISHED, IS_UNFINISHED, IS_UNSUCCESSFUL, LOST, RUN_UNFINISHED, RUNNING,
    SUCCEEDED, WAITING,
};
use crate::task::{Action, Filter, State};

/// The tasks that a retry may start.
const MAY_START: &str = "(at_most_once = 0 OR attempt = 0)";

impl Transaction<'_> {
    /// Changes the next [`BULK_LIMIT`] tasks with an id above `after`. Returns the number of
    /// changed tasks, and the next `after` if there may be more.
    pub(crate) async fn change_page(
        &mut self,
        action: Action,
        filter: &Filter,
        after: i64,
    ) -> Result<(u64, Option<i64>)> {
        self.settle().await?;
        let names_lost = !filter.ids.is_empty() || filter.state == Some(State::Lost);
        let condition = match action {
            Action::Cancel if names_lost => {
                formatcp!("(state {IS_UNFINISHED} OR state = {LOST}) AND is_cancelled = 0")
            }
            Action::Cancel => formatcp!("state {IS_UNFINISHED} AND is_cancelled = 0"),
            // A subtask is retried with its parent, unless the filter names its id.
            Action::Retry if filter.ids.is_empty() => {
                formatcp!("(state = {FAILED} OR state = {CANCELLED}) AND parent = 0")
            }
            Action::Retry => formatcp!("state {IS_FINISHED}"),
        };
        let ids = Selection::of(filter)?.with(condition).ids(self, after).await?;
        let next = ids.get(BULK_LIMIT - 1).copied();
        if action == Action::Cancel {
            self.cancel(&ids, "cancelled").await?;
            if names_lost {
                // The command may still run. Its worker stops it if it returns.
                let mark = sql!(
                    "UPDATE tasks SET is_cancelled = 1 WHERE +state = {LOST}
                        AND (id IN {IDS} OR parent IN {IDS} AND parent <> 0)",
                    list(&ids)
                );
                self.execute(mark).await?;
                self.release_cancelled().await?;
            }
            return Ok((ids.len() as u64, next));
        }
        let mut count = 0;
        for &id in &ids {
            count += u64::from(self.retry(id).await?);
            if self.is_over_budget() {
                return Ok((count, Some(id)));
            }
        }
        Ok((count, next))
    }

    /// Marks tasks and their subtasks as cancelled. Queued ones end when the transaction settles,
    /// and running ones when their workers have stopped them.
    pub(super) async fn cancel(&mut self, ids: &[i64], reason: &str) -> Result<()> {
        // A running task without a session is a parent, so a second round cancels its subtasks.
        let mut selection = Some("id").filter(|_| !ids.is_empty());
        while let Some(column) = selection.take() {
            let cancel = format_sql!(
                "UPDATE tasks SET is_cancelled = 1, run_at = 0,
                    reason = CASE WHEN state = {RUNNING} THEN reason ELSE $2 END,
                    pending = CASE WHEN state = {RUNNING} THEN pending ELSE 0 END,
                    state = CASE WHEN state = {RUNNING} THEN {RUNNING} ELSE {WAITING} END
                 WHERE {column} IN {IDS} AND {column} <> 0 AND +state {IS_UNFINISHED}
                 RETURNING id, attempt, session, state",
                list(ids),
                reason
            );
            for row in self.fetch(cancel).await? {
                let attempt_id = read_attempt_id(&row);
                match (row.get::<i64, _>("state"), row.get::<String, _>("session")) {
                    (WAITING, _) => self.check_due(),
                    (_, session) if session.is_empty() => selection = Some("parent"),
                    (_, session) => self.effects.push(Effect::Stop(session, attempt_id)),
                }
            }
        }
        Ok(())
    }

    /// Requeues a finished task, and the steps of its chain that were cancelled after it. Returns
    /// false if it is queued already, may not start again, or waits for one that did not succeed.
    async fn retry(&mut self, id: i64) -> Result<bool> {
        let select = format_sql!(
            "SELECT id, target, parent, spec FROM tasks
             WHERE id = $1 AND state {IS_FINISHED} AND {MAY_START}",
            id
        );
        let Some(row) = self.fetch_first(select).await? else { return Ok(false) };
        let parent: i64 = row.get("parent");
        let after = parse_spec(&row.get::<String, _>("spec"))?.after;
        let awaited = match self.mark_dependencies(&after).await {
            Err(Error::Conflict(_)) => return Ok(false),
            awaited => awaited?,
        };
        let (whole, subtasks) = match parent {
            0 => {
                let failed = formatcp!(
                    "SELECT id, target FROM tasks
                     WHERE parent = $1 AND parent <> 0 AND state {IS_UNSUCCESSFUL}"
                );
                (id, self.fetch(sql!(failed, id)).await?)
            }
            _ => (parent, vec![row]),
        };
        if !self.reopen_run(whole, !subtasks.is_empty()).await? {
            return Ok(false);
        }
        if subtasks.is_empty() {
            self.reset(id, &awaited).await?
        } else {
            self.retry_subtasks(whole, &subtasks).await?
        }
        Ok(true)
    }

    /// Reopens the run, if any, of a task that is about to resume. Returns false if an earlier step
    /// didn't succeed, or if the task `runs_at_once` and would overlap with another run.
    pub(super) async fn reopen_run(&mut self, id: i64, runs_at_once: bool) -> Result<bool> {
        let select = formatcp!(
            "SELECT schedule, run, steps_left, state,
                coalesce((SELECT CASE WHEN other.run = tasks.run AND run > 0 THEN state ELSE 0 END
                    FROM tasks AS other WHERE other.schedule = tasks.schedule
                    AND other.schedule <> '' AND other.id < tasks.id ORDER BY id DESC LIMIT 1), 0)
                    AS earlier_state,
                (SELECT count(*) FROM tasks AS other WHERE other.schedule = tasks.schedule
                    AND other.schedule <> '' AND other.state {IS_UNFINISHED}
                    AND other.run <> tasks.run)
                    AS others
            FROM tasks WHERE id = $1 AND schedule <> ''"
        );
        let Some(row) = self.fetch_first(sql!(select, id)).await? else { return Ok(true) };
        let is_unsuccessful = |column| row.get::<i64, _>(column) > SUCCEEDED;
        let has_other_run = row.get::<i64, _>("others") > 0;
        if is_unsuccessful("earlier_state") || (runs_at_once && has_other_run) {
            return Ok(false);
        }
        if is_unsuccessful("state") {
            let schedule: String = row.get("schedule");
            let run: i64 = row.get("run");
            let steps_left: i64 = row.get("steps_left");
            let reopen = formatcp!(
                "UPDATE runs SET state = {RUN_UNFINISHED}, reason = ''
                 WHERE schedule = $1 AND number = $2"
            );
            self.execute(sql!(reopen, &*schedule, run)).await?;
            let later = sql!(
                "SELECT id FROM tasks WHERE schedule = $1 AND schedule <> '' AND id > $2
                    AND run = $3 AND +state = {CANCELLED} AND {MAY_START} ORDER BY id LIMIT $4",
                schedule,
                id,
                run,
                steps_left
            );
            for step in self.fetch(later).await? {
                self.reset(step.get("id"), &[]).await?;
            }
        }
        Ok(true)
    }

    /// Requeues finished subtasks, from rows of `id, target`.
    async fn retry_subtasks(&mut self, parent: i64, subtasks: &[AnyRow]) -> Result<()> {
        self.resume_parent(parent, subtasks.len()).await?;
        for subtask in subtasks {
            self.reset(subtask.get("id"), &[]).await?;
            if let Some((_, worker)) = subtask.get::<String, _>("target").split_once('=') {
                self.cancel_orphaned_subtasks(worker).await?;
            }
        }
        Ok(())
    }

    /// Lets a task for all workers run until this many more of its subtasks have finished.
    pub(super) async fn resume_parent(&mut self, parent: i64, subtasks: usize) -> Result<()> {
        let resume = formatcp!(
            "UPDATE tasks SET state = {RUNNING}, is_cancelled = 0, finished_at = 0, reason = '',
                 pending = $2 + CASE WHEN state = {RUNNING} THEN pending ELSE 0 END
             WHERE id = $1 AND state >= {RUNNING}"
        );
        self.effects.push(Effect::TaskChanged(parent));
        self.execute(sql!(resume, parent, subtasks as i64)).await.map(drop)
    }

    /// Requeues a finished task. Its failures and lost workers no longer count.
    async fn reset(&mut self, id: i64, awaited: &[i64]) -> Result<()> {
        self.archive_attempt(id, None).await?;
        let reset = formatcp!(
            "UPDATE tasks SET state = {WAITING}, pending = $2, run_at = $3, failures = 0,
                 is_cancelled = 0, session = '', finished_at = 0, reason = '',
                 exit_code = -1, attempts_before_retry = attempt, is_kept = 0,
                 requeued_at = $3
             WHERE id = $1"
        );
        self.execute(sql!(reset, id, awaited.len() as i64, self.now)).await?;
        self.effects.push(Effect::TaskChanged(id));
        self.check_due();
        self.add_dependencies(id, awaited).await
    }
}
