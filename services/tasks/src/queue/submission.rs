//! Validates and inserts new tasks.

use std::collections::BTreeMap;

use chassis::status::field_error;
use chassis::telemetry::Span;
use const_format::formatcp;
use jiff::Timestamp;
use sqlx::Row as _;

use super::{
    ASSIGNMENT, Effect, Error, IDS, NAMES, Result, Transaction, assignment, format_sql, list,
    parse_spec, rows, sql, table,
};
use crate::database::state::{
    AWAITS_LIMIT, AWAITS_TURN, IS_QUEUED, IS_UNFINISHED, READY, RUNNING, SUCCEEDED, WAITING,
};
use crate::task::{
    Assignment, AttemptId, Labels, SPEC_LIMIT, Spec, Target, WORKER_LABEL, label_text,
};

/// A validated task that is not in the database yet.
#[derive(Clone, Debug)]
pub(crate) struct NewTask {
    spec: Spec,
    json: String,
    target: String,
    origin: Origin,
    /// The span that submitted it, if that is sampled.
    traceparent: Option<String>,
}

/// The parent or the schedule that created a task. Empty for a task from a client.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    pub(super) parent: i64,
    pub(super) schedule: String,
    pub(super) run: i64,
    pub(super) planned_at: i64,
    pub(super) step: String,
    pub(super) steps_left: usize,
}

impl NewTask {
    /// Validates a specification.
    pub(crate) fn new(spec: Spec) -> Result<Self> {
        spec.check()?;
        if spec.backoff_ms > 0 && spec.attempts < 2 {
            return Err(
                field_error("backoff_ms", "has no effect without 2 or more attempts").into()
            );
        }
        let task = Self::from_validated(spec, Origin::default());
        if task.json.len() > SPEC_LIMIT {
            let reason =
                format!("the limit is {SPEC_LIMIT} bytes, but the task has {}", task.json.len());
            return Err(field_error("spec", reason).into());
        }
        Ok(task)
    }

    /// Creates a subtask or a scheduled task from a specification that was already validated.
    pub(super) fn from_validated(spec: Spec, origin: Origin) -> Self {
        let json = serde_json::to_string(&spec).expect("texts and numbers serialize");
        let target = spec.target.to_text();
        Self { spec, json, target, origin, traceparent: None }
    }

    /// Makes this span the parent of the task's spans.
    pub(crate) fn with_parent_span(self, span: &Span) -> Self {
        Self { traceparent: span.to_text(), ..self }
    }

    /// Whether the task needs no other row: it has no key and no dependencies.
    pub(crate) fn is_plain(&self) -> bool {
        self.spec.key.is_empty() && self.spec.after.is_empty()
    }

    /// The limit of a task for all workers applies to its subtasks.
    fn concurrency_key(&self) -> &str {
        if self.spec.target == Target::All { "" } else { &self.spec.concurrency_key }
    }
}

/// The columns of a new task. Most tasks need only the first group.
const COLUMNS: [&str; 2] = [
    "state BIGINT, target TEXT, priority BIGINT, run_at BIGINT, pending BIGINT, parent BIGINT, \
     schedule TEXT, key TEXT, spec TEXT",
    ", at_most_once BIGINT, concurrency_key TEXT, concurrency BIGINT, run BIGINT, \
     planned_at BIGINT, step TEXT, steps_left BIGINT",
];

impl Transaction<'_> {
    /// Adds tasks that wait for no others. Returns their ids in the same order.
    pub(crate) async fn insert(&mut self, tasks: &[&NewTask]) -> Result<Vec<i64>> {
        self.insert_waiting(tasks, 0).await
    }

    async fn insert_waiting(&mut self, tasks: &[&NewTask], pending: usize) -> Result<Vec<i64>> {
        let now = self.now;
        let mut has_more = false;
        let values = rows(tasks.iter().map(|task| {
            let NewTask { spec, json, target, origin, .. } = task;
            let limited = task.concurrency_key();
            let Origin { parent, schedule, run, planned_at, step, steps_left } = origin;
            let run_at = spec.start_at.map_or(0, Timestamp::as_millisecond).max(now);
            let state = match (pending > 0 || run_at > now, &**schedule, limited) {
                (true, ..) => WAITING,
                (false, "", "") => READY,
                (false, "", _) => AWAITS_LIMIT,
                (false, ..) => AWAITS_TURN,
            };
            has_more |= spec.at_most_once || !limited.is_empty() || *run > 0;
            self.unsettled.check_gates(schedule, limited);
            let once = u8::from(spec.at_most_once);
            let limit = spec.concurrency.max(1);
            let Spec { priority, key, .. } = spec;
            #[rustfmt::skip]
            let row = (state, target, priority, run_at, pending, parent, schedule, key, json,
                once, limited, limit, run, planned_at, step, steps_left);
            row
        }));
        let columns = COLUMNS[..=usize::from(has_more)].concat();
        let new = table(&columns);
        let names = columns.replace(" BIGINT", "").replace(" TEXT", "");
        let insert = format_sql!(
            "INSERT INTO tasks ({names}, created_at) SELECT {names}, $2 FROM {new} RETURNING id",
            values,
            now
        );
        // Ids are assigned in row order, but may be returned in a different order.
        let mut ids: Vec<i64> = self.fetch(insert).await?.iter().map(|row| row.get("id")).collect();
        ids.sort_unstable();
        let labels = tasks.iter().zip(&ids).flat_map(|(task, id)| {
            task.spec.labels.iter().map(move |(name, value)| (format!("{name}={value}"), id))
        });
        if let labels @ [_, ..] = &labels.collect::<Vec<_>>()[..] {
            let new = table("label TEXT, task BIGINT");
            self.execute(format_sql!("INSERT INTO labels SELECT * FROM {new}", rows(labels)))
                .await?;
        }
        self.store_traceparents(tasks, &ids).await?;
        self.effects.push(Effect::Ready);
        Ok(ids)
    }

    /// A busy master traces few of its tasks, so their insert statement leaves this column out.
    async fn store_traceparents(&mut self, tasks: &[&NewTask], ids: &[i64]) -> Result<()> {
        let tasks = tasks.iter().zip(ids);
        let traced: Vec<_> =
            tasks.filter_map(|(task, id)| Some((id, task.traceparent.as_ref()?))).collect();
        if traced.is_empty() {
            return Ok(());
        }
        let new = table("task BIGINT, context TEXT");
        let store = format_sql!(
            "UPDATE tasks SET traceparent = context FROM {new} WHERE id = task",
            rows(traced)
        );
        self.execute(store).await.map(drop)
    }

    /// Adds tasks with their dependencies, or finds those with the same keys. Returns their ids in
    /// the same order. Other requests share the transaction, so all checks precede any insert.
    pub(crate) async fn submit(&mut self, tasks: &[NewTask]) -> Result<Vec<i64>> {
        let known = self.find_by_key(tasks).await?;
        let new = tasks.iter().filter(|task| !known.contains_key(&task.spec.key));
        let new: Vec<_> = new.collect();
        let mut groups = Vec::new();
        for group in new.chunk_by(|one, other| one.spec.after == other.spec.after) {
            groups.push((group, self.mark_dependencies(&group[0].spec.after).await?));
        }
        let mut inserted = Vec::new();
        for (group, awaited) in groups {
            for id in self.insert_waiting(group, awaited.len()).await? {
                self.add_dependencies(id, &awaited).await?;
                inserted.push(id);
            }
        }
        let mut inserted = inserted.into_iter();
        let id = |task: &NewTask| known.get(&task.spec.key).copied().or_else(|| inserted.next());
        Ok(tasks.iter().filter_map(id).collect())
    }

    /// Returns the ids of the stored tasks that have these tasks' keys.
    async fn find_by_key(&mut self, tasks: &[NewTask]) -> Result<BTreeMap<String, i64>> {
        let mut specs = BTreeMap::new();
        for NewTask { spec, .. } in tasks.iter().filter(|task| !task.spec.key.is_empty()) {
            if specs.insert(&*spec.key, spec).is_some() {
                return Err(Error::Conflict(format!("key: two tasks have the key `{}`", spec.key)));
            }
        }
        let select = sql!(
            "SELECT id, key, spec FROM tasks WHERE key IN {NAMES} AND key <> ''",
            list(specs.keys())
        );
        let mut known = BTreeMap::new();
        for row in self.fetch(select).await? {
            let id: i64 = row.get("id");
            let key: String = row.get("key");
            let spec = specs[&*key];
            // A relative start such as "in an hour" differs in each submission.
            if *spec
                != (Spec { start_at: spec.start_at, ..parse_spec(&row.get::<String, _>("spec"))? })
            {
                return Err(Error::Conflict(format!(
                    "key: task {id} already uses the key `{key}` with a different specification; \
                     use a new key"
                )));
            }
            known.insert(key, id);
        }
        Ok(known)
    }

    /// Marks tasks as dependencies of another one. Returns those that have not finished.
    pub(super) async fn mark_dependencies(&mut self, ids: &[i64]) -> Result<Vec<i64>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let mark = sql!(
            "UPDATE tasks SET is_awaited = 1 WHERE id IN {IDS} RETURNING id, state",
            list(ids)
        );
        let marked = self.fetch(mark).await?;
        let states: BTreeMap<i64, i64> =
            marked.iter().map(|row| (row.get("id"), row.get("state"))).collect();
        for id in ids {
            return Err(Error::Conflict(match states.get(id) {
                Some(..=SUCCEEDED) => continue,
                Some(_) => format!("after: task {id} did not succeed"),
                None => format!("after: there is no task {id}"),
            }));
        }
        Ok(states.into_iter().filter(|(_, state)| *state < SUCCEEDED).map(|(id, _)| id).collect())
    }

    pub(super) async fn add_dependencies(&mut self, id: i64, awaited: &[i64]) -> Result<()> {
        if !awaited.is_empty() {
            let new = table("awaited BIGINT");
            let add =
                format_sql!("INSERT INTO awaits SELECT awaited, $2 FROM {new}", list(awaited), id);
            self.execute(add).await?;
        }
        Ok(())
    }

    /// Creates the subtasks of tasks that run on every worker, if there are workers.
    pub(crate) async fn start_on_all_workers(&mut self) -> Result<()> {
        let workers = sql!("SELECT DISTINCT name FROM workers WHERE is_draining = 0 ORDER BY name");
        let workers = self.fetch(workers).await?;
        if workers.is_empty() {
            return Ok(());
        }
        let select = format_sql!(
            "SELECT {ASSIGNMENT} FROM tasks WHERE state = {READY} AND target = '*' LIMIT 10"
        );
        for row in self.fetch(select).await? {
            let Assignment { attempt_id, spec, parent_span } = assignment(&row)?;
            let AttemptId { task: parent, attempt } = attempt_id;
            self.note_wait(&parent_span, AttemptId { task: parent, attempt: attempt + 1 }, &row);
            let subtask = |worker: String| {
                let target = Target::Labels(Labels::from([(WORKER_LABEL.into(), worker)]));
                let key = String::new();
                let after = Vec::new();
                let labels = Labels::new();
                let spec = Spec { target, key, after, labels, ..spec.clone() };
                NewTask::from_validated(spec, Origin { parent, ..Origin::default() })
                    .with_parent_span(&parent_span)
            };
            let subtasks = workers.iter().map(|row| subtask(row.get("name"))).collect::<Vec<_>>();
            self.insert(&subtasks.iter().collect::<Vec<_>>()).await?;
            let start = formatcp!(
                "UPDATE tasks SET state = {RUNNING}, attempt = attempt + 1, started_at = $2,
                     pending = (SELECT count(*) FROM tasks
                                WHERE parent = $1 AND parent <> 0 AND state {IS_UNFINISHED})
                 WHERE id = $1"
            );
            self.execute(sql!(start, parent, self.now)).await?;
            self.effects.push(Effect::TaskChanged(parent));
        }
        self.settle().await
    }

    /// Cancels the subtasks that wait for a worker that is gone.
    pub(super) async fn cancel_orphaned_subtasks(&mut self, worker: &str) -> Result<()> {
        if !self.fetch(sql!("SELECT 1 FROM workers WHERE name = $1", worker)).await?.is_empty() {
            return Ok(());
        }
        let target = label_text(&Labels::from([(WORKER_LABEL.into(), worker.to_owned())]));
        let select = formatcp!(
            "SELECT id FROM tasks WHERE state {IS_QUEUED} AND target = $1 AND parent <> 0"
        );
        let subtasks = self.fetch(sql!(select, target)).await?;
        let ids: Vec<_> = subtasks.iter().map(|row| row.get("id")).collect();
        self.cancel(&ids, "the worker is gone").await
    }
}
