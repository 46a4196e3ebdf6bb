//! Validates and inserts new tasks.

use chassis::server::status::field_error;
use jiff::Timestamp;
use sqlx::{AssertSqlSafe, Row as _};

use super::{Effect, Error, Result, Transaction, parse_spec, sql};
use crate::task::{Labels, SPEC_LIMIT, Spec, Target, WORKER_LABEL, label_text};

/// A validated task that is not in the database yet.
#[derive(Clone, Debug)]
pub(crate) struct NewTask {
    spec: Spec,
    json: String,
    target: String,
    parent: i64,
    schedule: String,
}

impl NewTask {
    /// Validates a specification.
    pub(crate) fn new(spec: Spec) -> Result<Self> {
        spec.check()?;
        if spec.backoff_ms > 0 && spec.attempts < 2 {
            return Err(
                field_error("backoff_ms", "it has no effect without 2 or more attempts").into()
            );
        }
        let task = Self::from_validated(spec, 0, "");
        if task.json.len() > SPEC_LIMIT {
            let reason = format!("the task has {} bytes; at most {SPEC_LIMIT}", task.json.len());
            return Err(field_error("spec", reason).into());
        }
        Ok(task)
    }

    /// Creates a subtask or a scheduled task from a specification that was already validated.
    pub(super) fn from_validated(spec: Spec, parent: i64, schedule: &str) -> Self {
        let json = serde_json::to_string(&spec).expect("texts and numbers serialize");
        let target = spec.target.to_text();
        Self { spec, json, target, parent, schedule: schedule.to_owned() }
    }

    /// Whether the task is a single row: it has no key, dependencies or labels.
    pub(crate) fn is_plain(&self) -> bool {
        let Spec { key, after, labels, .. } = &self.spec;
        key.is_empty() && after.is_empty() && labels.is_empty()
    }
}

impl Transaction<'_> {
    /// Adds plain tasks. Returns their ids in the same order.
    pub(crate) async fn insert(&mut self, tasks: &[&NewTask]) -> Result<Vec<i64>> {
        self.insert_waiting(tasks, 0).await
    }

    async fn insert_waiting(&mut self, tasks: &[&NewTask], pending: i64) -> Result<Vec<i64>> {
        let rows = tasks.iter().map(|NewTask { spec, json, target, parent, schedule }| {
            let run_at = spec.start_at.map_or(0, Timestamp::as_millisecond).max(self.now);
            let is_ready = pending == 0 && run_at == self.now;
            let (state, Spec { priority, key, .. }) = (i64::from(is_ready), spec);
            (state, target, priority, run_at, pending, parent, schedule, key, json)
        });
        let rows = serde_json::to_string(&rows.collect::<Vec<_>>()).expect("texts serialize");
        let insert = "INSERT INTO tasks (state, target, priority, run_at, pending, parent,
                          schedule, key, spec, created_at)
                      SELECT CAST(value ->> 0 AS BIGINT), value ->> 1, CAST(value ->> 2 AS BIGINT),
                          CAST(value ->> 3 AS BIGINT), CAST(value ->> 4 AS BIGINT),
                          CAST(value ->> 5 AS BIGINT), value ->> 6, value ->> 7, value ->> 8, $2
                      FROM json_each($1) RETURNING id";
        let rows = sql!(insert, rows, self.now).fetch_all(&mut *self.connection).await?;
        // Ids ascend in the order of the rows, but they may be returned in another one.
        let mut ids: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
        ids.sort_unstable();
        self.effects.push(Effect::Ready);
        Ok(ids)
    }

    /// Adds a task with its labels and dependencies, or finds the one with the same key.
    pub(crate) async fn submit(&mut self, task: &NewTask) -> Result<i64> {
        if !task.spec.key.is_empty() {
            let existing =
                sql!("SELECT id, spec FROM tasks WHERE key = $1 AND key <> ''", &*task.spec.key);
            if let Some(row) = existing.fetch_optional(&mut *self.connection).await? {
                let (id, spec): (i64, String) = (row.get(0), row.get(1));
                // A relative start such as "in an hour" differs in each submission.
                let first = Spec { start_at: task.spec.start_at, ..parse_spec(&spec)? };
                return match first == task.spec {
                    true => Ok(id),
                    false => Err(Error::Conflict(format!(
                        "key: task {id} has the key `{}` with another specification; use a new key",
                        task.spec.key
                    ))),
                };
            }
        }
        let awaited = self.lock_dependencies(&task.spec.after).await?;
        self.add(task, &awaited, false).await
    }

    /// Adds a task that waits for others: until they have succeeded, or with `any_end` until they
    /// have finished in any state.
    pub(super) async fn add(
        &mut self,
        task: &NewTask,
        awaited: &[i64],
        any_end: bool,
    ) -> Result<i64> {
        let id = self.insert_waiting(&[task], awaited.len() as i64).await?[0];
        self.add_dependencies(id, awaited, any_end).await?;
        for (name, value) in &task.spec.labels {
            let label = sql!("INSERT INTO labels VALUES ($1, $2)", format!("{name}={value}"), id);
            label.execute(&mut *self.connection).await?;
        }
        Ok(id)
    }

    /// Creates the subtasks of tasks that run on every worker, if there are workers.
    pub(crate) async fn start_on_all_workers(&mut self) -> Result<()> {
        let workers = sql!("SELECT DISTINCT name FROM workers WHERE is_draining = 0 ORDER BY name");
        let workers = workers.fetch_all(&mut *self.connection).await?;
        if workers.is_empty() {
            return Ok(());
        }
        let text = format!(
            "SELECT id, spec FROM tasks WHERE state = 1 AND target = '*' LIMIT 10{}",
            self.skip_locked()
        );
        for row in sql!(AssertSqlSafe(text)).fetch_all(&mut *self.connection).await? {
            let (id, spec): (i64, String) = (row.get(0), row.get(1));
            let spec = parse_spec(&spec)?;
            let subtask = |worker: String| {
                let target = Target::Labels(Labels::from([(WORKER_LABEL.into(), worker)]));
                let (key, after, labels) = (String::new(), Vec::new(), Labels::new());
                let spec = Spec { target, key, after, labels, ..spec.clone() };
                NewTask::from_validated(spec, id, "")
            };
            let subtasks = workers.iter().map(|row| subtask(row.get(0))).collect::<Vec<_>>();
            self.insert(&subtasks.iter().collect::<Vec<_>>()).await?;
            let start = "UPDATE tasks SET state = 2, attempt = attempt + 1, started_at = $2,
                             pending = (SELECT count(*) FROM tasks
                                        WHERE parent = $1 AND parent <> 0 AND state < 3)
                         WHERE id = $1";
            let start = sql!(start, id, self.now);
            start.execute(&mut *self.connection).await?;
            self.effects.push(Effect::TaskChanged(id));
        }
        Ok(())
    }

    /// Cancels the subtasks that wait for a worker that is gone.
    pub(super) async fn cancel_orphaned_subtasks(&mut self, worker: &str) -> Result<()> {
        let sessions = sql!("SELECT 1 FROM workers WHERE name = $1", worker);
        if sessions.fetch_optional(&mut *self.connection).await?.is_some() {
            return Ok(());
        }
        let target = label_text(&Labels::from([(WORKER_LABEL.into(), worker.to_owned())]));
        let subtasks = "SELECT id FROM tasks WHERE state < 2 AND target = $1 AND parent <> 0";
        let mut finished = Vec::new();
        for subtask in sql!(subtasks, target).fetch_all(&mut *self.connection).await? {
            finished.extend(self.cancel_queued(subtask.get(0), "the worker is gone").await?);
        }
        self.propagate(finished).await
    }
}
