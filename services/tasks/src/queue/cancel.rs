//! Cancels tasks, and retries them.

use sqlx::Row as _;
use sqlx::any::AnyRow;

use super::filter::Selection;
use super::{
    BULK_LIMIT, Effect, Error, IDS, Result, Transaction, format_sql, list, parse_spec,
    read_attempt_id, sql,
};
use crate::task::{Filter, State};

/// A change of all tasks that match a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Cancel,
    /// Requeues finished tasks. Without ids in the filter, only those that did not succeed.
    Retry,
}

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
            Action::Cancel if names_lost => "(state < 3 OR state = 6) AND is_cancelled = 0",
            Action::Cancel => "state < 3 AND is_cancelled = 0",
            // A subtask is retried with its parent, unless the filter names its id.
            Action::Retry if filter.ids.is_empty() => "(state = 4 OR state = 5) AND parent = 0",
            Action::Retry => "state > 2",
        };
        let ids = Selection::of(filter)?.with(condition).ids(self, after).await?;
        let next = ids.get(BULK_LIMIT - 1).copied();
        if action == Action::Cancel {
            self.cancel(&ids, "cancelled").await?;
            if names_lost {
                // The command may still run. Its worker stops it if it returns.
                let mark = format_sql!(
                    "UPDATE tasks SET is_cancelled = 1 WHERE +state = 6
                        AND (id IN {IDS} OR parent IN {IDS} AND parent <> 0)",
                    list(&ids)
                );
                self.execute(mark).await?;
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
        let mut selection = Some("id").filter(|_| !ids.is_empty());
        while let Some(column) = selection.take() {
            let cancel = format_sql!(
                "UPDATE tasks SET is_cancelled = 1, run_at = 0,
                    reason = CASE WHEN state = 2 THEN reason ELSE $2 END,
                    pending = CASE WHEN state = 2 THEN pending ELSE 0 END,
                    state = CASE WHEN state = 2 THEN 2 ELSE 0 END
                 WHERE {column} IN {IDS} AND {column} <> 0 AND +state < 3
                 RETURNING id, attempt, session, state",
                list(ids),
                reason
            );
            for row in self.fetch(cancel).await? {
                let attempt_id = read_attempt_id(&row);
                match (row.get::<i64, _>(3), row.get::<String, _>(2)) {
                    (0, _) => self.check_due(),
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
        let locked = self.for_update();
        let select = format_sql!(
            "SELECT id, target, parent, spec FROM tasks
             WHERE id = $1 AND state > 2 AND {MAY_START}{locked}",
            id
        );
        let Some(row) = self.fetch_first(select).await? else { return Ok(false) };
        let parent = row.get::<i64, _>(2);
        let after = parse_spec(&row.get::<String, _>(3))?.after;
        let awaited = match self.lock_dependencies(&after).await {
            Err(Error::Conflict(_)) => return Ok(false),
            awaited => awaited?,
        };
        let (whole, subtasks) = match parent {
            0 => {
                let failed = "SELECT id, target FROM tasks
                              WHERE parent = $1 AND parent <> 0 AND state > 3";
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

    /// Continues the run of a task that is about to go on, if it has one. Returns false after an
    /// earlier step that has not succeeded, or if the task `runs_at_once` beside another run.
    pub(super) async fn reopen_run(&mut self, id: i64, runs_at_once: bool) -> Result<bool> {
        let select = "SELECT schedule, run, steps_left, state,
                coalesce((SELECT CASE WHEN other.run = tasks.run AND run > 0 THEN state ELSE 0 END
                    FROM tasks AS other WHERE other.schedule = tasks.schedule
                    AND other.schedule <> '' AND other.id < tasks.id ORDER BY id DESC LIMIT 1), 0),
                (SELECT count(*) FROM tasks AS other WHERE other.schedule = tasks.schedule
                    AND other.schedule <> '' AND other.state < 3 AND other.run <> tasks.run)
            FROM tasks WHERE id = $1 AND schedule <> ''";
        let Some(row) = self.fetch_first(sql!(select, id)).await? else { return Ok(true) };
        let [run, steps_left, state, earlier_step, others] =
            [1, 2, 3, 4, 5].map(|it| row.get::<i64, _>(it));
        if earlier_step > 3 || (runs_at_once && others > 0) {
            return Ok(false);
        }
        if state > 3 {
            let schedule: String = row.get(0);
            let reopen =
                "UPDATE runs SET state = 2, reason = '' WHERE schedule = $1 AND number = $2";
            self.execute(sql!(reopen, &*schedule, run)).await?;
            let later = format_sql!(
                "SELECT id FROM tasks WHERE schedule = $1 AND schedule <> '' AND id > $2
                    AND run = $3 AND +state = 5 AND {MAY_START} ORDER BY id LIMIT $4",
                schedule,
                id,
                run,
                steps_left
            );
            for step in self.fetch(later).await? {
                self.reset(step.get(0), &[]).await?;
            }
        }
        Ok(true)
    }

    /// Requeues finished subtasks, from rows of `id, target`.
    async fn retry_subtasks(&mut self, parent: i64, subtasks: &[AnyRow]) -> Result<()> {
        self.resume_parent(parent, subtasks.len()).await?;
        for subtask in subtasks {
            self.reset(subtask.get(0), &[]).await?;
            if let Some((_, worker)) = subtask.get::<String, _>(1).split_once('=') {
                self.cancel_orphaned_subtasks(worker).await?;
            }
        }
        Ok(())
    }

    /// Lets a task for all workers run until this many more of its subtasks have finished.
    pub(super) async fn resume_parent(&mut self, parent: i64, subtasks: usize) -> Result<()> {
        let resume = "UPDATE tasks SET state = 2, is_cancelled = 0, finished_at = 0, reason = '',
                          pending = $2 + CASE WHEN state = 2 THEN pending ELSE 0 END
                      WHERE id = $1 AND state >= 2";
        self.effects.push(Effect::TaskChanged(parent));
        self.execute(sql!(resume, parent, subtasks as i64)).await.map(drop)
    }

    /// Requeues a finished task. Its failures and lost workers no longer count.
    async fn reset(&mut self, id: i64, awaited: &[i64]) -> Result<()> {
        self.archive_attempt(id, None).await?;
        let reset = "UPDATE tasks SET state = 0, pending = $2, run_at = $3, failures = 0,
                         is_cancelled = 0, session = '', finished_at = 0, reason = '',
                         exit_code = -1, attempts_before_retry = attempt, is_kept = 0
                     WHERE id = $1";
        self.execute(sql!(reset, id, awaited.len() as i64, self.now)).await?;
        self.effects.push(Effect::TaskChanged(id));
        self.check_due();
        self.add_dependencies(id, awaited).await
    }
}
