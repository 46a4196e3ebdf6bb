//! A task's spans, which all belong to the trace of the request that submitted it:
//!
//! ```text
//! Submit                   SERVER, on a master
//! ├─ wait in queue         INTERNAL, on a master, before each attempt
//! ├─ Assignment            PRODUCER, on a master
//! │  └─ Assignment         CONSUMER, on the worker; the command gets it as TRACEPARENT
//! └─ lost attempt          INTERNAL, on a master, if the worker never reported a result
//! ```
//!
//! A master keeps no span open for a task. It stores the `traceparent` in the task's row, and
//! records a wait only once the wait is over. Any master can therefore continue the trace after a
//! crash.
//!
//! Spans contain no commands and no output, and no error messages that might quote them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chassis::telemetry::{RequestRate, Span, SpanKind, Telemetry, names, start_trace};
use tracing::info_span;

use crate::task::{AttemptId, AttemptResult};

/// Attribute: the number of an attempt.
const ATTEMPT: &str = "ensemble.tasks.attempt";
/// Attribute: the name of the worker that had an attempt.
const WORKER: &str = "ensemble.tasks.worker";
/// Attribute: the name of a schedule.
const SCHEDULE: &str = "ensemble.tasks.schedule";

/// Adds a task's id to a span, so that a search for the id finds the trace.
pub(crate) fn set_task(span: &Span, task: i64) {
    if span.is_sampled() {
        span.set_attribute(names::MESSAGING_MESSAGE_ID, task.to_string());
    }
}

fn set_attempt(span: &Span, AttemptId { task, attempt }: AttemptId) {
    set_task(span, task);
    span.set_attribute(ATTEMPT, i64::from(attempt));
}

/// A period in the life of a traced task that has just ended.
#[derive(Debug)]
pub(crate) struct Period {
    pub(crate) kind: PeriodKind,
    /// The span that submitted the task.
    pub(crate) parent: Span,
    pub(crate) attempt_id: AttemptId,
    pub(crate) duration_ms: i64,
}

/// What a task did during a [`Period`].
#[derive(Debug)]
pub(crate) enum PeriodKind {
    /// It waited for this attempt.
    Queued,
    /// Its attempt ran on a worker that is now gone. A worker that crashes exports no span, so the
    /// master has to record the failure.
    Lost { worker: String, reason: String },
}

impl Period {
    /// Records the period as a span that ends now.
    pub(crate) fn record(self) {
        // The stored times follow the database's clock, which may differ from this machine's.
        let start = SystemTime::now() - Duration::from_millis(self.duration_ms.max(0) as u64);
        let span = match self.kind {
            PeriodKind::Queued => {
                self.parent.child_since("wait in queue", SpanKind::Internal, start)
            }
            PeriodKind::Lost { worker, reason } => {
                let span = self.parent.child_since("lost attempt", SpanKind::Internal, start);
                span.set_attribute(WORKER, worker);
                span.fail_as("lost", reason);
                span
            }
        };
        set_attempt(&span, self.attempt_id);
    }
}

/// Starts the span in which a master sends an attempt to a worker.
pub(crate) fn send(parent: &Span, attempt_id: AttemptId) -> tracing::Span {
    assignment_span(parent, SpanKind::Producer, attempt_id)
}

/// Starts the span in which a worker runs an attempt.
pub(crate) fn process(parent: &Span, attempt_id: AttemptId) -> tracing::Span {
    assignment_span(parent, SpanKind::Consumer, attempt_id)
}

fn assignment_span(parent: &Span, kind: SpanKind, attempt_id: AttemptId) -> tracing::Span {
    if !parent.is_sampled() {
        return tracing::Span::none();
    }
    let _parent = parent.enter();
    let span = info_span!("Assignment", otel.kind = ?kind);
    // Attributes rather than fields, which would be repeated on every line of a task's output.
    let context = Span::of(&span);
    context.set_messaging(kind);
    context.set_attribute(names::MESSAGING_DESTINATION_NAME, "tasks");
    set_attempt(&context, attempt_id);
    span
}

/// Adds an attempt's exit code to its span, and marks the span as failed unless it succeeded.
pub(crate) fn set_result(span: &Span, result: &AttemptResult, has_timed_out: bool) {
    if !span.is_sampled() {
        return;
    }
    let AttemptResult { exit_code, reason, .. } = result;
    if let Some(code) = exit_code {
        span.set_attribute(names::PROCESS_EXIT_CODE, i64::from(*code));
    }
    match exit_code {
        _ if result.cancelled => span.fail_as("cancelled", "the task was cancelled"),
        _ if result.requeue => span.fail_as("interrupted", reason.clone()),
        _ if has_timed_out => span.fail_as("timeout", reason.clone()),
        Some(0) => (),
        Some(code) => span.fail_as("failed", format!("the command failed with exit code {code}")),
        None => span.fail_as("rejected", "the worker refused to start the command"),
    }
}

/// Starts traces for scheduled runs, which have no request. Clones share the sampling rate.
#[derive(Clone, Debug)]
pub(crate) struct ScheduleTraces {
    telemetry: Arc<Telemetry>,
    /// The scheduler counts as one client, so thousands of runs in the same second are sampled.
    rate: Arc<RequestRate>,
}

impl ScheduleTraces {
    pub(crate) fn new(telemetry: Arc<Telemetry>) -> Self {
        Self { telemetry, rate: Arc::default() }
    }

    /// Starts the trace of one run. The span is empty if the run is not sampled.
    pub(crate) fn start(&self, schedule: &str) -> Span {
        if !self.telemetry.should_sample(&self.rate) {
            return Span::default();
        }
        Span::of(&start_trace(info_span!("run schedule", { SCHEDULE } = schedule)))
    }
}
