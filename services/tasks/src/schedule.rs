//! Schedules and their runs. A schedule creates tasks at the times that a cron expression
//! specifies.

mod timetable;

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use chassis::status::{Parsed, field_error};
use clap::ValueEnum;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::timetable::Timetable;
use crate::task::{DURATION_LIMIT_MS, Spec, check_limits, check_name, is_default};

/// The maximum size of a schedule as JSON, in bytes.
const SCHEDULE_LIMIT: usize = 64 << 10;
pub(crate) const STEPS_LIMIT: usize = 32;
/// A time that is older than this when a master starts counts as missed, in milliseconds.
const MISSED_AFTER_MS: i64 = 5_000;
/// How many missed times run under [`Missed::All`].
const CATCH_UP_LIMIT: usize = 1_000;
/// How many missed times are recorded individually.
const SKIPS_LIMIT: usize = 100;
const HOUR_MS: i64 = 60 * 60 * 1_000;

/// What to do when a schedule is due while one of its tasks is unfinished. A schedule never runs
/// two tasks at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Overlap {
    /// Skip the new run.
    #[default]
    Skip,
    /// Queue the new task behind the previous one.
    Queue,
    /// Cancel the previous task, and start the new one once it has stopped.
    Replace,
}

/// What to do about runs that were missed because no master was running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Missed {
    /// Record them as skipped.
    Skip,
    /// Run only the latest one.
    #[default]
    Once,
    /// Run all of them, up to 1,000.
    All,
}

/// A step of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Its name within the chain.
    pub name: String,
    /// Its task.
    pub spec: Spec,
}

/// Creates a task, or a chain of tasks, at the times of a cron expression.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The name of the schedule.
    #[serde(default)]
    pub name: String,
    /// A cron expression with five fields, or six if the first is the seconds, or a shorthand such
    /// as `@midnight` or `@every 90s`. It may start with `CRON_TZ=ZONE`.
    #[cfg_attr(test, schema(example = "0 3 * * MON-FRI"))]
    pub cron: String,
    /// The expression's time zone, such as `Europe/Berlin`. The default is UTC.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// What to do if the previous run has not finished.
    #[serde(default)]
    pub overlap: Overlap,
    /// What to do about runs that were missed because no master was running.
    #[serde(default)]
    pub missed: Missed,
    /// The schedule is late if it has not succeeded this long after a planned time. The default is
    /// the time until its next run, clamped to between 1 and 24 hours.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(test, schema(maximum = 31_622_400_000_u64))]
    pub deadline_ms: u64,
    /// A paused schedule creates no tasks.
    #[serde(default)]
    pub paused: bool,
    /// The task that it creates. Either this or `steps` is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Spec>,
    /// A chain of tasks, each of which runs after the previous one has succeeded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// When it is due next. Set by the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(read_only))]
    pub next_at: Option<Timestamp>,
    /// The id of its latest task. Set by the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(read_only))]
    pub last: Option<i64>,
    /// The states of its last 20 runs, oldest first. Set by the master.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(read_only))]
    pub results: Vec<RunState>,
}

/// The state of a run.
// The database and `ensemble.tasks.v1.RunState` have the same numbers, which are those of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    /// A task of the run is queued or running.
    Unfinished = 2,
    /// All its tasks have succeeded.
    Succeeded,
    /// A task has failed.
    Failed,
    /// A task was cancelled.
    Cancelled,
    /// A task is lost.
    Lost,
    /// No task was created.
    Skipped,
}

impl RunState {
    /// The state with this number.
    pub(crate) fn of(number: i64) -> Option<Self> {
        Self::value_variants().iter().copied().find(|state| *state as i64 == number)
    }
}

impl Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no state is hidden").get_name())
    }
}

/// What happened at one of a schedule's planned times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Run {
    /// Its number within the schedule.
    pub number: i64,
    /// The time for which it was planned.
    pub planned_at: Timestamp,
    /// The current state.
    pub state: RunState,
    /// The id of its first task, unless it was skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<i64>,
    /// Why it was skipped or has not succeeded.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The time from the start of its first task to the end of its last.
    #[serde(skip_serializing_if = "is_default")]
    pub duration_ms: i64,
}

/// What to do about a planned time that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Run it, if [`Schedule::overlap`] allows.
    Run,
    /// Run it after the unfinished tasks of the schedule.
    CatchUp,
    /// Skip it for this reason.
    Skip(&'static str),
}

impl Schedule {
    /// Validates the schedule, and returns when it is first due after `now`, in milliseconds.
    pub fn check(&self, now: i64) -> Parsed<i64> {
        check_name("name", &self.name)?;
        if self.spec.is_some() != self.steps.is_empty() {
            return Err(field_error("spec", "set exactly one of `spec` and `steps`"));
        }
        let mut names = BTreeSet::new();
        for step in &self.steps {
            check_name("steps", &step.name)?;
            if !names.insert(&step.name) {
                return Err(field_error("steps", format!("two steps are named {}", step.name)));
            }
        }
        for (step, spec) in self.tasks() {
            let field = if step.is_empty() { "spec".to_owned() } else { format!("steps.{step}") };
            spec.check().map_err(|error| error.within(&field))?;
            if !spec.key.is_empty() || !spec.after.is_empty() || spec.start_at.is_some() {
                let reason = "a scheduled task cannot have `key`, `after` or `start_at`";
                return Err(field_error(&field, reason));
            }
        }
        check_limits(&[
            ("steps", self.steps.len() as u64, " steps", STEPS_LIMIT as u64),
            ("deadline_ms", self.deadline_ms, "", DURATION_LIMIT_MS),
            ("spec", self.definition().len() as u64, " bytes", SCHEDULE_LIMIT as u64),
        ])?;
        let never = || field_error("cron", format!("{} never matches", self.cron));
        self.timetable()?.next_after(now).ok_or_else(never)
    }

    /// Parses the times at which the schedule is due.
    ///
    /// # Errors
    ///
    /// The expression or the time zone is invalid.
    pub fn timetable(&self) -> Parsed<Timetable> {
        Timetable::parse(&self.cron, &self.time_zone)
    }

    /// The tasks of one run, each with the name of its step.
    pub fn tasks(&self) -> impl Iterator<Item = (&str, &Spec)> {
        let steps = self.steps.iter().map(|step| (&*step.name, &step.spec));
        self.spec.iter().map(|spec| ("", spec)).chain(steps)
    }

    /// Returns the schedule without the fields that the master sets.
    pub fn without_state(self) -> Self {
        Self { next_at: None, last: None, results: Vec::new(), ..self }
    }

    /// Returns [`Self::without_state`] as JSON.
    pub(crate) fn definition(&self) -> String {
        serde_json::to_string(&self.clone().without_state()).expect("texts and numbers serialize")
    }

    /// Replaces the values of the variables, which may be confidential.
    pub fn hide_values(&mut self) {
        let steps = self.steps.iter_mut().map(|step| &mut step.spec);
        self.spec.iter_mut().chain(steps).for_each(Spec::hide_values);
    }

    /// When the schedule is late unless it has succeeded since `planned`.
    pub(crate) fn late_at(&self, timetable: &Timetable, planned: i64) -> i64 {
        let period = || timetable.next_after(planned).map_or(i64::MAX, |next| next - planned);
        match self.deadline_ms {
            0 => planned + period().clamp(HOUR_MS, 24 * HOUR_MS),
            deadline_ms => planned + deadline_ms.cast_signed(),
        }
    }

    /// Decides on each time from `first` to `now`. A master has been up since `awake_since`.
    pub(crate) fn decide(
        &self,
        timetable: &Timetable,
        [first, now, awake_since]: [i64; 3],
    ) -> Vec<(i64, Decision)> {
        let limit = if self.missed == Missed::All { CATCH_UP_LIMIT } else { SKIPS_LIMIT };
        let times = std::iter::successors(Some(first), |time| timetable.next_after(*time));
        let mut times: Vec<_> = times.take_while(|time| *time <= now).take(limit + 2).collect();
        let is_cut = times.len() > limit + 1;
        let Some(last) = times.pop() else { return Vec::new() };
        let latest = if is_cut { timetable.latest_until(now).unwrap_or(last) } else { last };
        let decide =
            |time: i64| match (self.missed, time == latest, time + MISSED_AFTER_MS < awake_since) {
                (_, true, false) | (Missed::Once, true, true) => Decision::Run,
                (Missed::All, ..) => Decision::CatchUp,
                (_, _, true) => Decision::Skip("no master was running at that time"),
                (_, false, false) => {
                    Decision::Skip("the next run was due before a master saw this one")
                }
            };
        let mut decisions: Vec<_> = times.into_iter().map(|time| (time, decide(time))).collect();
        if let Some((_, decision)) = decisions.last_mut().filter(|_| is_cut) {
            *decision = Decision::Skip("it was missed, as were all runs until the next one listed");
        }
        decisions.push((latest, decide(latest)));
        decisions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    /// The minutes that run, and the number of skip records, after a master was away for some.
    fn after_outage(missed: Missed, minutes: i64, seconds: i64) -> (Vec<i64>, usize) {
        let schedule = Schedule { cron: "* * * * *".into(), missed, ..Schedule::default() };
        let now = minutes * MINUTE + seconds * 1_000;
        let all = schedule.decide(&schedule.timetable().unwrap(), [MINUTE, now, now]);
        let (skipped, run): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(_, decision)| matches!(decision, Decision::Skip(_)));
        (run.into_iter().map(|(time, _)| time / MINUTE).collect(), skipped.len())
    }

    #[test]
    fn missed_times_are_skipped_or_run_once_or_all_run() {
        assert_eq!(after_outage(Missed::Skip, 3, 30), (vec![], 3));
        assert_eq!(after_outage(Missed::Skip, 3, 2), (vec![3], 2), "the last one is on time");
        assert_eq!(after_outage(Missed::Once, 3, 30), (vec![3], 2));
        assert_eq!(after_outage(Missed::All, 3, 30), (vec![1, 2, 3], 0));
    }

    #[test]
    fn outage_of_a_year_leaves_a_limited_number_of_records() {
        assert_eq!(after_outage(Missed::Once, 525_600, 30), (vec![525_600], 101));
        let expected = (1..=1_000).chain([525_600]).collect();
        assert_eq!(after_outage(Missed::All, 525_600, 30), (expected, 1));
    }

    #[test]
    fn invalid_schedules_name_the_field() {
        let step = r#"{"name":"a","spec":{"cmd":"x"}}"#;
        let spec = r#""spec":{"cmd":"x"}"#;
        for (cron, rest, expected) in [
            ("0 0 30 2 *", spec, "cron: 0 0 30 2 * never matches"),
            ("@daily", r#""paused":true"#, "spec: set exactly one"),
            ("@daily", &format!(r#"{spec},"steps":[{step}]"#), "spec: set exactly one"),
            ("@daily", &format!(r#""steps":[{step},{step}]"#), "steps: two steps are named a"),
            ("@daily", r#""steps":[{"name":"a","spec":{}}]"#, "steps.a.cmd: either a command"),
        ] {
            let json = format!(r#"{{"name":"it","cron":"{cron}",{rest}}}"#);
            let error = serde_json::from_str::<Schedule>(&json).unwrap().check(0).unwrap_err();
            assert!(error.to_string().starts_with(expected), "{error}");
        }
    }
}
