//! Formats tasks, workers and schedules as tables.

use std::fmt::Write as _;

use command::{Cell, Colour, Table, paint};
use jiff::Timestamp;

use crate::schedule::Schedule;
use crate::task::{Details, Spec, State, Task, Worker, label_text};

/// The maximum number of characters of a command in a table.
const COMMAND_WIDTH: usize = 60;

/// The first characters of a command.
fn command(spec: &Spec) -> String {
    let line = spec.command_line();
    let first = line.lines().next().unwrap_or_default();
    let mut short: String = first.chars().take(COMMAND_WIDTH).collect();
    if short.len() < line.len() {
        short.push('…');
    }
    short
}

fn colour(state: State) -> Colour {
    match state {
        State::Queued => Colour::BrightBlack,
        State::Running => Colour::Blue,
        State::Succeeded => Colour::Green,
        State::Failed => Colour::Red,
        State::Cancelled => Colour::Yellow,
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
    let mut table = Table::new(["ID", "STATE", "EXIT", "WORKER", "STARTED", "TOOK", "COMMAND"]);
    for task in tasks {
        table.row([
            task.id.into(),
            Cell::painted(task.state, colour(task.state)),
            task.exit_code.map(|code| code.to_string()).unwrap_or_default().into(),
            (&task.worker).into(),
            time(task.started_at).into(),
            duration(task).into(),
            command(&task.spec).into(),
        ]);
    }
    table.to_string()
}

pub(super) fn details(details: &Details) -> String {
    let Details { task, attempts, subtasks } = details;
    let mut text = format!("task {} {}", task.id, paint(colour(task.state), task.state));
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
    line("submitted", time(Some(task.created_at)));
    line("started", time(task.started_at));
    line("finished", time(task.finished_at));
    if task.dropped_bytes > 0 {
        line("output", format!("its last {} bytes were dropped", task.dropped_bytes));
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
        let state = match worker.draining {
            true => Cell::painted("draining", Colour::Yellow),
            false => Cell::painted("ready", Colour::Green),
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
    let mut table = Table::new(["SCHEDULE", "WHEN", "ZONE", "NEXT", "LAST TASK", "COMMAND"]);
    for schedule in schedules {
        let next = match schedule.paused {
            true => Cell::painted("paused", Colour::Yellow),
            false => time(schedule.next_at).into(),
        };
        table.row([
            (&schedule.name).into(),
            (&schedule.cron).into(),
            if schedule.time_zone.is_empty() { "UTC" } else { &schedule.time_zone }.into(),
            next,
            schedule.last.map(|last| last.to_string()).unwrap_or_default().into(),
            command(&schedule.spec).into(),
        ]);
    }
    table.to_string()
}
