//! Without this, a second migration starts beside one whose worker is only cut off.
//!
//! Nothing kills an at-most-once command when its lease ends, so a lost task may still be running.
//! It therefore *holds* its place in its concurrency limit and its schedule, until its worker says
//! what became of it or a user cancels it. A lost task has `pending = 1` while it holds its place.

use const_format::formatcp;
use sqlx::Row as _;

use super::{Heartbeat, IDS, Result, Transaction, list, sql};
use crate::database::state::LOST;

/// The tasks that hold their place, as a table. A subtask holds the turn of its parent's schedule.
pub(super) const HOLDERS: &str = formatcp!(
    "(SELECT lost.id, lost.session, lost.is_cancelled, lost.concurrency_key, owner.schedule
      FROM tasks AS lost CROSS JOIN tasks AS owner WHERE lost.state = {LOST} AND lost.pending = 1
        AND owner.id = CASE WHEN lost.parent = 0 THEN lost.id ELSE lost.parent END) AS holder"
);

impl Transaction<'_> {
    /// Makes a task hold its place, if it has just been lost.
    pub(super) async fn hold_if_lost(&mut self, id: i64) -> Result<()> {
        let hold = formatcp!(
            "UPDATE tasks SET pending = 1 WHERE id = $1 AND +state = {LOST} AND is_cancelled = 0"
        );
        self.execute(sql!(hold, id)).await.map(drop)
    }

    /// Releases the places of the tasks that a worker had in its earlier sessions, but has no more.
    pub(super) async fn release_ended(&mut self, heartbeat: &Heartbeat) -> Result<()> {
        if heartbeat.ended_sessions.is_empty() {
            return Ok(());
        }
        let has_ended = |id, session: &String, _| {
            heartbeat.ended_sessions.contains(session)
                && !heartbeat.attempt_ids.iter().any(|attempt| attempt.task == id)
        };
        self.release(has_ended).await
    }

    /// Releases the places of the tasks that a user has given up on.
    pub(super) async fn release_cancelled(&mut self) -> Result<()> {
        self.release(|_, _, is_cancelled| is_cancelled).await
    }

    async fn release(&mut self, is_released: impl Fn(i64, &String, bool) -> bool) -> Result<()> {
        let mut ids = Vec::new();
        for row in self.fetch(sql!(formatcp!("SELECT * FROM {HOLDERS}"))).await? {
            if is_released(row.get("id"), &row.get("session"), super::flag(&row, "is_cancelled")) {
                let schedule: String = row.get("schedule");
                self.unsettled.check_gates(&schedule, &row.get::<String, _>("concurrency_key"));
                ids.push(row.get::<i64, _>("id"));
            }
        }
        if !ids.is_empty() {
            self.execute(sql!("UPDATE tasks SET pending = 0 WHERE id IN {IDS}", list(ids))).await?;
        }
        Ok(())
    }
}
