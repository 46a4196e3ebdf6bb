//! Deletes old tasks, except those from each schedule's most recent runs.

use sqlx::Row as _;
use sqlx::any::AnyRow;

use super::lost::HOLDERS;
use super::{BULK_LIMIT, IDS, KEPT_RUNS, Result, Transaction, flag, format_sql, list, sql};
use crate::database::state::IS_FINISHED;

impl Transaction<'_> {
    /// Deletes some of the tasks that finished before this time, with their output, attempts and
    /// labels. Returns their number.
    ///
    /// A task that must stay is marked, so that it is not read again until its schedule runs.
    pub(crate) async fn delete_old(&mut self, ended_before: i64) -> Result<usize> {
        let later_runs = KEPT_RUNS - 1;
        let select = format_sql!(
            "SELECT id, CASE WHEN schedule = '' THEN 0
                WHEN NOT EXISTS (SELECT 1 FROM schedules WHERE name = tasks.schedule) THEN 0
                WHEN run < (SELECT number FROM runs
                    WHERE runs.schedule = tasks.schedule AND task <> 0
                    ORDER BY number DESC LIMIT 1 OFFSET {later_runs}) THEN 0
                ELSE 1 END AS is_recent, parent
             FROM tasks WHERE state {IS_FINISHED} AND is_kept = 0 AND finished_at < $1
                AND id NOT IN (SELECT holder.id FROM {HOLDERS})
             ORDER BY finished_at LIMIT {BULK_LIMIT}",
            ended_before
        );
        let old = self.fetch(select).await?;
        self.note_backlog(old.len());
        // A subtask goes with its parent.
        let stays = |row: &&AnyRow| flag(row, "is_recent") || row.get::<i64, _>("parent") != 0;
        let (kept, old): (Vec<_>, Vec<_>) = old.iter().partition(stays);
        let [kept, mut old] = [kept, old]
            .map(|found| Vec::from_iter(found.iter().map(|row| row.get::<i64, _>("id"))));
        if !kept.is_empty() {
            let keep = sql!("UPDATE tasks SET is_kept = 1 WHERE id IN {IDS}", list(kept));
            self.execute(keep).await?;
        }
        if old.is_empty() {
            return Ok(0);
        }
        let subtasks =
            sql!("SELECT id FROM tasks WHERE parent IN {IDS} AND parent <> 0", list(&old));
        old.extend(self.fetch(subtasks).await?.iter().map(|row| row.get::<i64, _>("id")));
        let output = sql!(
            "DELETE FROM output WHERE (task, attempt, sequence) IN
                (SELECT task, attempt, sequence FROM output WHERE task IN {IDS}
                 LIMIT {BULK_LIMIT})",
            list(&old)
        );
        let chunks = self.execute(output).await? as usize;
        if BULK_LIMIT <= chunks {
            self.note_backlog(chunks);
            return Ok(0);
        }
        for rows in ["attempts WHERE task", "labels WHERE task", "tasks WHERE id"] {
            self.execute(format_sql!("DELETE FROM {rows} IN {IDS}", list(&old))).await?;
        }
        Ok(old.len())
    }
}
