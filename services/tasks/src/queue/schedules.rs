//! Changes schedules, and creates their runs.

use std::collections::BTreeSet;

use chassis::telemetry::Span;
use const_format::formatcp;
use sqlx::Row as _;
use sqlx::any::AnyRow;

use super::reader::{no_schedule, schedule};
use super::submission::Origin;
use super::{
    BULK_LIMIT, Error, NAMES, NewTask, Result, Transaction, format_sql, list, rows, sql, table,
};
use crate::database::state::IS_UNFINISHED;
use crate::schedule::{Decision, Overlap, RunState, Schedule};
use crate::task::{Spec, check_name};

/// The `next_at` of a schedule that is paused or has no further time.
const NEVER: i64 = i64::MAX;
/// How many runs of a schedule are recorded.
const RUNS_LIMIT: i64 = 1_000;
/// If the clock goes back by less than this, nothing changes.
const CLOCK_TOLERANCE_MS: i64 = 5_000;
/// As in Debian's cron, fixed times don't run again if the clock goes back by less than this.
const CORRECTION_MS: i64 = 3 * 60 * 60 * 1_000;
/// The columns that [`StoredSchedule::new`] reads.
const COLUMNS: &str = formatcp!(
    "definition, next_at, last, runs, coalesce((SELECT id FROM tasks
    WHERE schedule = name AND schedule <> '' AND state {IS_UNFINISHED} ORDER BY id LIMIT 1), 0)
    AS unfinished, rewound_from"
);

/// Returns the parent span for the tasks of a new run, given the name of its schedule.
type RunSpan<'a> = &'a (dyn Fn(&str) -> Span + Sync);

/// A schedule with the state of its runs.
struct StoredSchedule {
    schedule: Schedule,
    next_at: i64,
    /// The number of its last run.
    runs: i64,
    /// Its oldest unfinished task.
    unfinished: Option<i64>,
    /// The new runs: the planned time, and the reason if it is skipped.
    new_runs: Vec<(i64, Option<String>)>,
    late_at: i64,
}

impl StoredSchedule {
    fn new(row: &AnyRow) -> Result<Self> {
        Ok(Self {
            schedule: schedule(row)?,
            next_at: row.get("next_at"),
            runs: row.get("runs"),
            unfinished: Some(row.get("unfinished")).filter(|&id| id != 0),
            new_runs: vec![],
            late_at: 0,
        })
    }

    /// The unfinished task that causes a new run to be skipped, if any.
    fn blocked_by(&self) -> Option<i64> {
        self.unfinished.filter(|_| self.schedule.overlap == Overlap::Skip)
    }

    /// Decides what to do about each time that is due, and finds the next one.
    fn plan(&mut self, now: i64, awake_since: i64) {
        let first = std::mem::replace(&mut self.next_at, NEVER);
        // A time zone may have vanished since the schedule was checked.
        let Some(timetable) = self.schedule.timetable().ok().filter(|_| !self.schedule.paused)
        else {
            return;
        };
        for (time, decision) in self.schedule.decide(&timetable, [first, now, awake_since]) {
            let skipped = match decision {
                Decision::Run => self.blocked_by().map(|id| format!("task {id} had not finished")),
                Decision::CatchUp => None,
                Decision::Skip(reason) => Some(reason.to_owned()),
            };
            self.new_runs.push((time, skipped));
        }
        self.late_at = self.schedule.late_at(&timetable, first);
        self.next_at = timetable.next_after(now).unwrap_or(NEVER);
    }

    /// Whether its unfinished tasks must make way for a new run.
    fn replaces(&self) -> bool {
        self.schedule.overlap == Overlap::Replace
            && self.unfinished.is_some()
            && self.new_runs.iter().any(|(_, skipped)| skipped.is_none())
    }

    fn new_tasks(&self, key: &str, broadcasts: bool, run_span: RunSpan<'_>) -> Vec<NewTask> {
        let mut tasks = Vec::new();
        let count = self.schedule.tasks().count();
        for (run, (planned_at, skipped)) in (self.runs + 1..).zip(&self.new_runs) {
            if skipped.is_some() {
                continue;
            }
            let span = run_span(&self.schedule.name);
            for (index, (step, spec)) in self.schedule.tasks().enumerate() {
                let schedule = self.schedule.name.clone();
                let step = step.to_owned();
                let planned_at = *planned_at;
                let steps_left = count - 1 - index;
                let origin = Origin { parent: 0, schedule, run, planned_at, step, steps_left };
                let key = if tasks.is_empty() { key } else { "" }.to_owned();
                let mut spec = Spec { key, ..spec.clone() };
                if broadcasts {
                    spec.broadcast_by_default();
                }
                tasks.push(NewTask::from_validated(spec, origin).with_parent_span(&span));
            }
        }
        tasks
    }
}

impl Transaction<'_> {
    async fn read_schedule(&mut self, name: &str) -> Result<Option<StoredSchedule>> {
        if check_name("name", name).is_err() {
            return Ok(None);
        }
        let select = format_sql!("SELECT {COLUMNS} FROM schedules WHERE name = $1", name);
        self.fetch_first(select).await?.as_ref().map(StoredSchedule::new).transpose()
    }

    /// Adds or replaces a schedule, and returns it with `next_at` set. If its times are unchanged,
    /// it keeps its next time, even if that has just become due.
    pub(crate) async fn put_schedule(
        &mut self,
        new: &Schedule,
        keep_paused: bool,
    ) -> Result<Schedule> {
        let first = new.check(self.now)?;
        new.tasks().try_for_each(|(_, spec)| NewTask::new(spec.clone()).map(drop))?;
        let old = self.read_schedule(&new.name).await?;
        let was_paused = old.as_ref().is_some_and(|old| old.schedule.paused);
        let new = Schedule { paused: new.paused || (keep_paused && was_paused), ..new.clone() };
        let is_same = |old: &StoredSchedule| {
            (&old.schedule.cron, &old.schedule.time_zone) == (&new.cron, &new.time_zone)
        };
        let next_at = match old.filter(is_same) {
            _ if new.paused => NEVER,
            Some(old) if !was_paused => old.next_at,
            Some(_) | None => first,
        };
        // If a schedule with this name was removed earlier, continue its run numbers.
        let put = "INSERT INTO schedules (name, definition, next_at, checked_at, last, runs)
                   VALUES ($1, $2, $3, $4, 0, coalesce((SELECT run FROM tasks
                       WHERE schedule = $1 AND schedule <> '' ORDER BY id DESC LIMIT 1), 0))
                   ON CONFLICT (name) DO UPDATE SET definition = $2, next_at = $3, checked_at = $4,
                       late_at = schedules.late_at * $5
                   RETURNING definition, next_at, last";
        let put =
            sql!(put, &*new.name, new.definition(), next_at, self.now, i64::from(!new.paused));
        schedule(&self.fetch(put).await?[0])
    }

    /// Pauses or resumes a schedule.
    pub(crate) async fn pause_schedule(&mut self, name: &str, paused: bool) -> Result<Schedule> {
        let stored = self.read_schedule(name).await?.ok_or_else(|| no_schedule(name))?;
        self.put_schedule(&Schedule { paused, ..stored.schedule }, false).await
    }

    /// Removes a schedule and its runs. Its tasks stay.
    pub(crate) async fn remove_schedule(&mut self, name: &str) -> Result<()> {
        self.read_schedule(name).await?.ok_or_else(|| no_schedule(name))?;
        for remove in [
            "DELETE FROM schedules WHERE name = $1",
            "DELETE FROM runs WHERE schedule = $1",
            "UPDATE tasks SET is_kept = 0 WHERE is_kept = 1 AND schedule = $1",
        ] {
            self.execute(sql!(remove, name)).await?;
        }
        Ok(())
    }

    /// Starts a run now, or finds the one with the same key. Returns its first task. `span` is
    /// the request's span, whose trace the run joins.
    pub(crate) async fn run_schedule(&mut self, name: &str, key: &str, span: &Span) -> Result<i64> {
        let mut stored = self.read_schedule(name).await?.ok_or_else(|| no_schedule(name))?;
        if !key.is_empty() {
            check_name("key", key)?;
            let existing = sql!("SELECT id FROM tasks WHERE key = $1 AND key <> ''", key);
            if let Some(row) = self.fetch_first(existing).await? {
                return Ok(row.get("id"));
            }
        }
        if let Some(id) = stored.blocked_by() {
            return Err(Error::Conflict(format!(
                "task {id} of {name} has not finished, and the overlap policy is `skip`; wait for \
                 the task or cancel it"
            )));
        }
        stored.new_runs.push((self.now, None));
        Ok(self.create_runs(&[stored], key, &|_| span.clone()).await?[0])
    }

    /// Creates runs for a batch of due schedules. A master has been up since `awake_since`.
    pub(crate) async fn run_schedules(
        &mut self,
        awake_since: i64,
        run_span: RunSpan<'_>,
    ) -> Result<()> {
        let select = format_sql!(
            "SELECT {COLUMNS} FROM schedules WHERE next_at <= +$1
             ORDER BY next_at LIMIT {BULK_LIMIT}",
            self.now
        );
        let mut due = Vec::new();
        let mut runs = 0;
        let mut rewound = Vec::new();
        for row in self.fetch(select).await? {
            let mut schedule = StoredSchedule::new(&row)?;
            if schedule.next_at <= row.get("rewound_from") {
                rewound.push((schedule.schedule.name.clone(), schedule.next_at));
            }
            schedule.plan(self.now, awake_since);
            runs += schedule.new_runs.len();
            due.push(schedule);
            if 4 * BULK_LIMIT <= runs {
                break;
            }
        }
        self.note_backlog(runs.max(due.len()));
        if !rewound.is_empty() {
            self.skip_repeated_times(&mut due, rows(rewound)).await?;
        }
        if !due.is_empty() {
            self.create_runs(&due, "", run_span).await?;
        }
        Ok(())
    }

    /// Skips the times that have run before the clock was set back. `rewound` has rows of a
    /// schedule and its first new time.
    async fn skip_repeated_times(
        &mut self,
        due: &mut [StoredSchedule],
        rewound: String,
    ) -> Result<()> {
        let new = table("own TEXT, since BIGINT");
        let select = format_sql!(
            "SELECT schedule, planned_at FROM {new} CROSS JOIN runs
             WHERE schedule = own AND planned_at BETWEEN since AND $2 AND task <> 0",
            rewound,
            self.now
        );
        let found = self.fetch(select).await?;
        let found: BTreeSet<(String, i64)> =
            found.iter().map(|row| (row.get("schedule"), row.get("planned_at"))).collect();
        for StoredSchedule { schedule, new_runs, late_at, .. } in due {
            for (time, skipped) in new_runs {
                if found.contains(&(schedule.name.clone(), *time)) {
                    *skipped = Some("it already ran before the clock was set back".to_owned());
                    *late_at = 0;
                }
            }
        }
        Ok(())
    }

    /// Stores the new runs and the next time of schedules. Returns the ids of the new tasks.
    async fn create_runs(
        &mut self,
        due: &[StoredSchedule],
        key: &str,
        run_span: RunSpan<'_>,
    ) -> Result<Vec<i64>> {
        let replacing = due.iter().filter(|stored| stored.replaces());
        let names: Vec<_> = replacing.map(|stored| &stored.schedule.name).collect();
        if !names.is_empty() {
            let select = sql!(
                "SELECT id FROM tasks
                 WHERE schedule IN {NAMES} AND schedule <> '' AND state {IS_UNFINISHED}",
                list(names)
            );
            let ids: Vec<_> = self.fetch(select).await?.iter().map(|row| row.get("id")).collect();
            self.cancel(&ids, "a later run replaced it").await?;
        }
        let tasks: Vec<_> = due
            .iter()
            .flat_map(|stored| stored.new_tasks(key, self.broadcasts, run_span))
            .collect();
        let ids = self.insert(&tasks.iter().collect::<Vec<_>>()).await?;
        let mut unused = &ids[..];
        let mut runs = Vec::new();
        let mut schedules = Vec::new();
        for StoredSchedule { schedule, next_at, runs: number, new_runs, late_at, .. } in due {
            let name = &schedule.name;
            let mut number = *number;
            let mut last = 0;
            let mut skips = 0;
            for (planned_at, skipped) in new_runs {
                number += 1;
                let (state, task) = if skipped.is_some() {
                    skips += 1;
                    (RunState::Skipped, 0)
                } else {
                    let own =
                        unused.split_off(..schedule.tasks().count()).expect("each task has an id");
                    last = own[own.len() - 1];
                    (RunState::Unfinished, own[0])
                };
                let reason = skipped.as_deref().unwrap_or_default();
                runs.push((name, number, planned_at, state as i64, task, reason));
            }
            schedules.push((name, next_at, number, last, skips, late_at));
        }
        let new = table("a TEXT, b BIGINT, c BIGINT, d BIGINT, e BIGINT, f TEXT");
        self.execute(format_sql!("INSERT INTO runs SELECT *, 0 FROM {new}", rows(runs))).await?;
        self.advance_schedules(rows(schedules)).await?;
        Ok(ids)
    }

    /// Stores the rows that [`Self::create_runs`] has made, and drops the oldest runs.
    async fn advance_schedules(&mut self, schedules: String) -> Result<()> {
        let new =
            table("own TEXT, due BIGINT, count BIGINT, newest BIGINT, skipped BIGINT, late BIGINT");
        let advance = format_sql!(
            "UPDATE schedules SET next_at = due, checked_at = $2, runs = count,
                last = CASE WHEN newest = 0 THEN last ELSE newest END, skips = skips + skipped,
                late_at = CASE WHEN late_at = 0 AND is_late = 0 THEN late ELSE late_at END
             FROM {new} WHERE name = own",
            &*schedules,
            self.now
        );
        self.execute(advance).await?;
        let forget = format_sql!(
            "DELETE FROM runs WHERE (schedule, number) IN (SELECT schedule, number
                FROM {new} CROSS JOIN runs
                WHERE schedule = own AND number <= count - {RUNS_LIMIT})",
            &*schedules
        );
        self.execute(forget).await?;
        let release = sql!(
            "UPDATE tasks SET is_kept = 0 WHERE is_kept = 1 AND schedule IN {NAMES}",
            schedules
        );
        self.execute(release).await.map(drop)
    }

    /// Finds the next time again for some schedules that were planned when the clock was ahead.
    pub(crate) async fn rewind_schedules(&mut self) -> Result<()> {
        let select = format_sql!(
            "SELECT definition, next_at, last, checked_at FROM schedules WHERE checked_at > +$1
             ORDER BY checked_at LIMIT {BULK_LIMIT}",
            self.now + CLOCK_TOLERANCE_MS
        );
        let mut changes = Vec::new();
        for row in self.fetch(select).await? {
            let schedule = schedule(&row)?;
            let step_back = row.get::<i64, _>("checked_at") - self.now;
            let timetable = schedule.timetable().ok().filter(|timetable| {
                !schedule.paused && (CORRECTION_MS <= step_back || !timetable.has_fixed_times())
            });
            let next_at = timetable.and_then(|timetable| timetable.next_after(self.now));
            changes.push((schedule.name, next_at.unwrap_or(row.get("next_at"))));
        }
        self.note_backlog(changes.len());
        if !changes.is_empty() {
            let new = table("own TEXT, due BIGINT");
            let rewind = format_sql!(
                "UPDATE schedules SET next_at = due, checked_at = $2, late_at = 0, rewound_from =
                    CASE WHEN rewound_from < checked_at THEN checked_at ELSE rewound_from END
                 FROM {new} WHERE name = own",
                rows(changes),
                self.now
            );
            self.execute(rewind).await?;
        }
        Ok(())
    }
}
