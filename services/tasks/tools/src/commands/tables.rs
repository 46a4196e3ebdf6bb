//! Formats tasks, workers and schedules as tables.

use std::fmt::Write as _;

use command::{Cell, Color, Table, paint};
use jiff::Timestamp;
use tasks::schedule::{Run, RunState, Schedule};
use tasks::task::{Details, State, Task, Worker, label_text};

/// The maximum number of characters of a command in a table.
const COMMAND_WIDTH: usize = 60;
/// The number of runs that the table of schedules shows.
const STRIP_LENGTH: usize = 10;

fn color(state: State) -> Color {
    match state {
        State::Queued => Color::BrightBlack,
        State::Running => Color::Blue,
        State::Succeeded => Color::Green,
        State::Failed | State::Lost => Color::Red,
        State::Cancelled => Color::Yellow,
    }
}

fn time(time: Option<Timestamp>) -> String {
    time.map(|time| format!("{time:.0}")).unwrap_or_default()
}

fn duration(task: &Task) -> String {
    let (Some(start), Some(end)) = (task.started_at, task.finished_at) else {
        return String::new();
    };
    format!("{:.2} s", end.duration_since(start).as_secs_f64())
}

pub(super) fn tasks(tasks: &[Task]) -> String {
    let mut table = Table::new(["ID", "STATE", "EXIT", "WORKER", "STARTED", "TOOK", "COMMAND"])
        .optional(["STARTED"]);
    for task in tasks {
        table.row([
            task.id.into(),
            Cell::painted(task.state, color(task.state)),
            task.exit_code.map(|code| code.to_string()).unwrap_or_default().into(),
            (&task.worker).into(),
            time(task.started_at).into(),
            duration(task).into(),
            task.spec.short_command(COMMAND_WIDTH).into(),
        ]);
    }
    table.to_string()
}

pub(super) fn details(details: &Details) -> String {
    let Details { task, attempts, subtasks } = details;
    let mut text = format!("task {} {}", task.id, paint(color(task.state), task.state));
    let mut line = |name: &str, value: String| {
        if !value.is_empty() {
            let _ = write!(text, "\n{name:<9} {value}");
        }
    };
    line("command", task.spec.command_line());
    line("labels", label_text(&task.spec.labels));
    line("reason", task.reason.clone());
    line("exit code", task.exit_code.map(|code| code.to_string()).unwrap_or_default());
    line("worker", task.worker.clone());
    line("schedule", task.schedule.clone());
    line("step", task.step.clone());
    line("planned", time(task.planned_at));
    line("submitted", time(Some(task.created_at)));
    line("started", time(task.started_at));
    line("finished", time(task.finished_at));
    if task.dropped_bytes > 0 {
        line("output", format!("{} bytes were dropped from the middle", task.dropped_bytes));
    }
    for attempt in attempts {
        let ended = time(Some(attempt.finished_at));
        let code = attempt.exit_code.map(|code| format!("exit code {code}"));
        let why = [code.unwrap_or_default(), attempt.reason.clone()];
        let why = why.into_iter().filter(|why| !why.is_empty()).collect::<Vec<_>>().join(", ");
        line(
            &format!("attempt {}", attempt.number),
            format!("{} until {ended}: {why}", attempt.worker),
        );
    }
    if !subtasks.is_empty() {
        let _ = write!(text, "\n\n{}", tasks(subtasks));
    }
    text
}

pub(super) fn workers(workers: &[Worker]) -> String {
    let mut table = Table::new(["WORKER", "STATE", "TASKS", "SLOTS", "LABELS"]);
    for worker in workers {
        let state = match (worker.silent, worker.draining) {
            (true, _) => Cell::painted("silent", Color::Red),
            (false, true) => Cell::painted("draining", Color::Yellow),
            (false, false) => Cell::painted("ready", Color::Green),
        };
        let labels = label_text(&worker.labels);
        table.row([
            (&worker.name).into(),
            state,
            worker.running.into(),
            worker.slots.into(),
            labels.into(),
        ]);
    }
    table.to_string()
}

pub(super) fn schedules(schedules: &[Schedule]) -> String {
    let mut table =
        Table::new(["SCHEDULE", "WHEN", "ZONE", "NEXT", "LAST RUNS", "COMMAND"]).optional(["ZONE"]);
    for schedule in schedules {
        let next = if schedule.paused {
            Cell::painted("paused", Color::Yellow)
        } else {
            time(schedule.next_at).into()
        };
        table.row([
            (&schedule.name).into(),
            (&schedule.cron).into(),
            if schedule.time_zone.is_empty() { "UTC" } else { &schedule.time_zone }.into(),
            next,
            strip(&schedule.results).into(),
            commands(schedule).into(),
        ]);
    }
    table.to_string()
}

fn strip(results: &[RunState]) -> String {
    let mark = |state: &RunState| match state {
        RunState::Unfinished => '…',
        RunState::Succeeded => '✓',
        RunState::Failed | RunState::Lost => '✗',
        RunState::Cancelled | RunState::Skipped => '-',
    };
    results.iter().rev().take(STRIP_LENGTH).rev().map(mark).collect()
}

/// The command of a schedule, or the names of its steps.
fn commands(schedule: &Schedule) -> String {
    match &schedule.spec {
        Some(spec) => spec.short_command(COMMAND_WIDTH),
        None => schedule.steps.iter().map(|step| &*step.name).collect::<Vec<_>>().join(" → "),
    }
}

pub(super) fn runs(runs: &[Run]) -> String {
    let mut table = Table::new(["PLANNED", "STATE", "TASK", "TOOK", "REASON"]);
    for run in runs {
        let color = match run.state {
            RunState::Unfinished => Color::Blue,
            RunState::Succeeded => Color::Green,
            RunState::Failed | RunState::Lost => Color::Red,
            RunState::Cancelled | RunState::Skipped => Color::Yellow,
        };
        let took = (run.duration_ms > 0).then(|| format!("{:.2} s", run.duration_ms as f64 / 1e3));
        table.row([
            time(Some(run.planned_at)).into(),
            Cell::painted(run.state, color),
            run.task.map(|id| id.to_string()).unwrap_or_default().into(),
            took.unwrap_or_default().into(),
            (&run.reason).into(),
        ]);
    }
    table.to_string()
}
