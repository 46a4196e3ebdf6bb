//! Conversions between our types and the messages of `ensemble.tasks.v1`.

use chassis::status::{Parsed, field_error};
use jiff::Timestamp;
use proto::ensemble::tasks::v1 as pb;

use crate::queue::Heartbeat;
use crate::schedule::{Missed, Overlap, Run, RunState, Schedule, Step};
use crate::task::{
    Attempt, AttemptId, Chunk, Details, Filter, Labels, Report, ReportKind, Spec, State, Target,
    Task, Worker, timestamp,
};

fn ms(time: Option<Timestamp>) -> i64 {
    time.map_or(0, Timestamp::as_millisecond)
}

/// Unwraps a required field.
pub(crate) fn required<T>(field: &str, message: Option<T>) -> Parsed<T> {
    message.ok_or_else(|| field_error(field, "this field is required"))
}

pub(crate) fn write_spec(spec: Spec) -> pb::Spec {
    let (every_worker, worker_labels) = match spec.target {
        Target::Any => (false, Labels::new()),
        Target::All => (true, Labels::new()),
        Target::Labels(labels) => (false, labels),
    };
    pb::Spec {
        command: spec.cmd,
        arguments: spec.argv,
        environment: spec.env.into_iter().collect(),
        directory: spec.directory,
        input: spec.input,
        input_base64: spec.input_base64,
        time_limit_ms: spec.time_limit_ms,
        priority: spec.priority,
        labels: spec.labels.into_iter().collect(),
        attempts: spec.attempts,
        backoff_ms: spec.backoff_ms,
        start_ms: ms(spec.start_at),
        after: spec.after,
        key: spec.key,
        every_worker,
        worker_labels: worker_labels.into_iter().collect(),
        at_most_once: spec.at_most_once,
        concurrency_key: spec.concurrency_key,
        concurrency: spec.concurrency,
        secrets: spec.secrets,
    }
}

pub(crate) fn read_spec(spec: pb::Spec) -> Parsed<Spec> {
    let target = match (spec.every_worker, spec.worker_labels.is_empty()) {
        (false, true) => Target::Any,
        (false, false) => Target::Labels(spec.worker_labels.into_iter().collect()),
        (true, true) => Target::All,
        (true, false) => {
            return Err(field_error("worker_labels", "cannot be used with every_worker"));
        }
    };
    Ok(Spec {
        cmd: spec.command,
        argv: spec.arguments,
        env: spec.environment.into_iter().collect(),
        directory: spec.directory,
        input: spec.input,
        input_base64: spec.input_base64,
        time_limit_ms: spec.time_limit_ms,
        priority: spec.priority,
        labels: spec.labels.into_iter().collect(),
        attempts: spec.attempts,
        backoff_ms: spec.backoff_ms,
        start_at: timestamp(spec.start_ms),
        after: spec.after,
        key: spec.key,
        target,
        at_most_once: spec.at_most_once,
        concurrency_key: spec.concurrency_key,
        concurrency: spec.concurrency,
        secrets: spec.secrets,
    })
}

fn read_state(state: i32) -> Parsed<Option<State>> {
    match State::of(state.into()) {
        None if state != 0 => Err(field_error("state", format!("{state} is not a valid state"))),
        state => Ok(state),
    }
}

pub(crate) fn write_task(task: Task) -> pb::Task {
    pb::Task {
        id: task.id,
        spec: Some(write_spec(task.spec)),
        state: task.state as i32,
        attempt: task.attempt,
        worker: task.worker,
        exit_code: task.exit_code,
        reason: task.reason,
        created_ms: task.created_at.as_millisecond(),
        started_ms: ms(task.started_at),
        finished_ms: ms(task.finished_at),
        parent: task.parent.unwrap_or_default(),
        schedule: task.schedule,
        dropped_bytes: task.dropped_bytes,
        planned_ms: ms(task.planned_at),
        step: task.step,
    }
}

pub(crate) fn read_task(task: pb::Task) -> Parsed<Task> {
    Ok(Task {
        id: task.id,
        state: required("state", read_state(task.state)?)?,
        spec: read_spec(required("spec", task.spec)?)?,
        attempt: task.attempt,
        worker: task.worker,
        exit_code: task.exit_code,
        reason: task.reason,
        created_at: timestamp(task.created_ms).unwrap_or_default(),
        started_at: timestamp(task.started_ms),
        finished_at: timestamp(task.finished_ms),
        parent: Some(task.parent).filter(|&parent| parent != 0),
        schedule: task.schedule,
        dropped_bytes: task.dropped_bytes,
        planned_at: timestamp(task.planned_ms),
        step: task.step,
    })
}

pub(crate) fn write_details(details: Details) -> pb::GetResponse {
    let attempt = |attempt: Attempt| pb::Attempt {
        number: attempt.number,
        worker: attempt.worker,
        exit_code: attempt.exit_code,
        reason: attempt.reason,
        started_ms: attempt.started_at.as_millisecond(),
        finished_ms: attempt.finished_at.as_millisecond(),
    };
    pb::GetResponse {
        task: Some(write_task(details.task)),
        attempts: details.attempts.into_iter().map(attempt).collect(),
        subtasks: details.subtasks.into_iter().map(write_task).collect(),
    }
}

pub(crate) fn read_details(details: pb::GetResponse) -> Parsed<Details> {
    let attempt = |attempt: pb::Attempt| Attempt {
        number: attempt.number,
        worker: attempt.worker,
        exit_code: attempt.exit_code,
        reason: attempt.reason,
        started_at: timestamp(attempt.started_ms).unwrap_or_default(),
        finished_at: timestamp(attempt.finished_ms).unwrap_or_default(),
    };
    Ok(Details {
        task: read_task(required("task", details.task)?)?,
        attempts: details.attempts.into_iter().map(attempt).collect(),
        subtasks: details.subtasks.into_iter().map(read_task).collect::<Parsed<_>>()?,
    })
}

pub(crate) fn write_filter(filter: Filter) -> pb::Filter {
    pb::Filter {
        ids: filter.ids,
        state: filter.state.map_or(0, |state| state as i32),
        labels: filter.labels.into_iter().collect(),
        worker: filter.worker,
        schedule: filter.schedule,
        command: filter.command,
    }
}

pub(crate) fn read_filter(filter: Option<pb::Filter>) -> Parsed<Filter> {
    let filter = filter.unwrap_or_default();
    Ok(Filter {
        ids: filter.ids,
        state: read_state(filter.state)?,
        labels: filter.labels.into_iter().collect(),
        worker: filter.worker,
        schedule: filter.schedule,
        command: filter.command,
    })
}

pub(crate) fn write_worker(worker: Worker) -> pb::Worker {
    let Worker { name, labels, slots, running, draining, silent } = worker;
    pb::Worker { name, labels: labels.into_iter().collect(), slots, running, draining, silent }
}

pub(crate) fn read_worker(worker: pb::Worker) -> Worker {
    let pb::Worker { name, labels, slots, running, draining, silent } = worker;
    Worker { name, labels: labels.into_iter().collect(), slots, running, draining, silent }
}

pub(crate) fn write_schedule(schedule: Schedule) -> pb::Schedule {
    let overlap = match schedule.overlap {
        Overlap::Skip => pb::Overlap::Skip,
        Overlap::Queue => pb::Overlap::Queue,
        Overlap::Replace => pb::Overlap::Replace,
    };
    let missed = match schedule.missed {
        Missed::Skip => pb::Missed::Skip,
        Missed::Once => pb::Missed::Once,
        Missed::All => pb::Missed::All,
    };
    let step = |step: Step| pb::Step { name: step.name, spec: Some(write_spec(step.spec)) };
    pb::Schedule {
        name: schedule.name,
        cron: schedule.cron,
        time_zone: schedule.time_zone,
        overlap: overlap.into(),
        paused: schedule.paused,
        missed: missed.into(),
        deadline_ms: schedule.deadline_ms,
        spec: schedule.spec.map(write_spec),
        steps: schedule.steps.into_iter().map(step).collect(),
        results: schedule.results.into_iter().map(|state| state as i32).collect(),
        next_ms: ms(schedule.next_at),
        last: schedule.last.unwrap_or_default(),
    }
}

pub(crate) fn read_schedule(schedule: pb::Schedule) -> Parsed<Schedule> {
    let overlap = match pb::Overlap::try_from(schedule.overlap) {
        Ok(pb::Overlap::Unspecified | pb::Overlap::Skip) => Overlap::Skip,
        Ok(pb::Overlap::Queue) => Overlap::Queue,
        Ok(pb::Overlap::Replace) => Overlap::Replace,
        Err(_) => {
            return Err(field_error("overlap", format!("unknown policy {}", schedule.overlap)));
        }
    };
    let missed = match pb::Missed::try_from(schedule.missed) {
        Ok(pb::Missed::Skip) => Missed::Skip,
        Ok(pb::Missed::Unspecified | pb::Missed::Once) => Missed::Once,
        Ok(pb::Missed::All) => Missed::All,
        Err(_) => {
            return Err(field_error("missed", format!("unknown policy {}", schedule.missed)));
        }
    };
    let step = |step: pb::Step| {
        Ok(Step { name: step.name, spec: read_spec(required("spec", step.spec)?)? })
    };
    Ok(Schedule {
        name: schedule.name,
        cron: schedule.cron,
        time_zone: schedule.time_zone,
        overlap,
        paused: schedule.paused,
        missed,
        deadline_ms: schedule.deadline_ms,
        spec: schedule.spec.map(read_spec).transpose()?,
        steps: schedule.steps.into_iter().map(step).collect::<Parsed<_>>()?,
        results: schedule.results.into_iter().map(i64::from).filter_map(RunState::of).collect(),
        next_at: timestamp(schedule.next_ms),
        last: Some(schedule.last).filter(|&last| last != 0),
    })
}

pub(crate) fn write_run(run: Run) -> pb::Run {
    let Run { number, planned_at, state, task, reason, duration_ms } = run;
    let planned_ms = planned_at.as_millisecond();
    let task = task.unwrap_or_default();
    pb::Run { number, planned_ms, state: state as i32, task, reason, duration_ms }
}

pub(crate) fn read_run(run: pb::Run) -> Parsed<Run> {
    let pb::Run { number, planned_ms, state, task, reason, duration_ms } = run;
    let planned_at = required("planned_ms", timestamp(planned_ms))?;
    let state = required("state", RunState::of(state.into()))?;
    let task = (task != 0).then_some(task);
    Ok(Run { number, planned_at, state, task, reason, duration_ms })
}

pub(crate) fn write_attempt_id(attempt_id: AttemptId) -> pb::AttemptId {
    pb::AttemptId { task: attempt_id.task, attempt: attempt_id.attempt }
}

pub(crate) fn read_attempt_id(attempt_id: pb::AttemptId) -> AttemptId {
    AttemptId { task: attempt_id.task, attempt: attempt_id.attempt }
}

pub(crate) fn read_heartbeat(heartbeat: pb::Heartbeat) -> Heartbeat {
    Heartbeat {
        session: heartbeat.session,
        worker: heartbeat.name,
        instance: None,
        labels: heartbeat.labels.into_iter().collect(),
        slots: heartbeat.slots,
        is_legacy: false,
        attempt_ids: heartbeat.attempt_ids.into_iter().map(read_attempt_id).collect(),
        number: heartbeat.number,
        ended_sessions: heartbeat.ended_sessions,
    }
}

pub(crate) fn write_report(report: Report) -> pb::Report {
    let attempt_id = Some(write_attempt_id(report.attempt_id));
    match report.kind {
        ReportKind::Output(sequence, chunk) => {
            let data = chunk.data.into();
            let error = chunk.is_error;
            pb::Report { attempt_id, sequence, data, error, result: None }
        }
        ReportKind::Finished(result) => {
            pb::Report { attempt_id, result: Some(result), ..pb::Report::default() }
        }
    }
}

pub(crate) fn read_report(report: pb::Report) -> Parsed<Report> {
    let pb::Report { attempt_id, sequence, data, error, result } = report;
    let attempt_id = read_attempt_id(required("attempt_id", attempt_id)?);
    let kind = match result {
        None => ReportKind::Output(sequence, Chunk { data: data.into(), is_error: error }),
        // PostgreSQL rejects a zero byte.
        Some(result) => ReportKind::Finished(pb::AttemptResult {
            reason: result.reason.replace('\0', ""),
            ..result
        }),
    };
    Ok(Report { attempt_id, kind })
}
