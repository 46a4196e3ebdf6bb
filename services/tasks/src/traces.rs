//! A task's spans, which all belong to the trace of the request that submitted it:
//!
//! ```text
//! Submit                   SERVER, on a master
//! ├─ wait in queue         INTERNAL, on a master, before each attempt
//! ├─ send tasks            PRODUCER, on a master
//! │  └─ process tasks      CONSUMER, on the worker; the command gets it as TRACEPARENT
//! ├─ lost contact          CLIENT, on a master, if the worker became unreachable
//! └─ lost attempt          CLIENT, on a master, if the worker never reported a result
//! ```
//!
//! A master keeps no span open for a task. It stores the `traceparent` in the task's row, and
//! records a wait only once the wait is over. Any master can therefore continue the trace after a
//! crash.
//!
//! Spans contain no commands and no output, and no error messages that might quote them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chassis::telemetry::{
    RequestRate, ServedRequest, Span, SpanKind, Telemetry, names, start_trace,
};
use tracing::info_span;

use crate::task::{AttemptId, AttemptResult};

/// The `rpc.method` under which a worker counts its attempts.
pub(crate) const ATTEMPT_METHOD: &str = "Attempt";
/// Attribute: the name of the worker that processes an assignment.
const CLIENT_ID: &str = "messaging.client.id";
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
    Lost { session: String, worker: String, loss: Loss },
}

/// What a master has lost.
#[derive(Clone, Debug)]
pub(crate) enum Loss {
    /// The worker is unreachable for this reason, but may return while its lease lasts. A lease
    /// lasts minutes, which is too long to wait for the first sign of a fault.
    Contact(&'static str),
    /// The attempt has ended without a result, for this reason.
    Attempt(String),
}

impl Period {
    /// Records the period as a span that ends now. `instance_of` finds a session's instance id.
    pub(crate) fn record(self, instance_of: impl Fn(&str) -> Option<String>) {
        // The stored times follow the database's clock, which may differ from this machine's.
        let start = SystemTime::now() - Duration::from_millis(self.duration_ms.max(0) as u64);
        let span = match self.kind {
            PeriodKind::Queued => {
                self.parent.child_since("wait in queue", SpanKind::Internal, start)
            }
            PeriodKind::Lost { session, worker, loss } => {
                let (name, error_type, reason) = match &loss {
                    Loss::Contact(reason) => ("lost contact", "unreachable", *reason),
                    Loss::Attempt(reason) => ("lost attempt", "lost", &**reason),
                };
                let instance = instance_of(&session).unwrap_or_else(|| worker.clone());
                let span = self.parent.child_since(name, SpanKind::Client, start);
                span.fail_as(
                    error_type,
                    format!("the task has no result from {instance}: {reason}"),
                );
                span.set_attribute(names::PEER_INSTANCE, instance);
                span.set_attribute(WORKER, worker);
                span
            }
        };
        set_attempt(&span, self.attempt_id);
    }
}

/// Starts the span in which a master sends an attempt to the worker with this instance id.
pub(crate) fn send(parent: &Span, attempt_id: AttemptId, instance: Option<&str>) -> tracing::Span {
    let span = assignment_span(parent, SpanKind::Producer, attempt_id);
    if let Some(instance) = instance.filter(|_| parent.is_sampled()) {
        Span::of(&span).set_attribute(names::PEER_INSTANCE, instance.to_owned());
    }
    span
}

/// Starts the span in which a worker runs an attempt. `master` is a `host:port`.
pub(crate) fn process(
    parent: &Span,
    attempt_id: AttemptId,
    worker: &str,
    master: &str,
) -> tracing::Span {
    let span = assignment_span(parent, SpanKind::Consumer, attempt_id);
    if parent.is_sampled() {
        let context = Span::of(&span);
        context.set_attribute(CLIENT_ID, worker.to_owned());
        context.set_server(master);
    }
    span
}

fn assignment_span(parent: &Span, kind: SpanKind, attempt_id: AttemptId) -> tracing::Span {
    if !parent.is_sampled() {
        return tracing::Span::none();
    }
    let _parent = parent.enter();
    // OpenTelemetry's messaging conventions name a span after its operation and its destination.
    let (operation, span) = if kind == SpanKind::Producer {
        ("send", info_span!("send tasks", otel.kind = ?kind))
    } else {
        ("process", info_span!("process tasks", otel.kind = ?kind))
    };
    // Attributes rather than fields, which would be repeated on every line of a task's output.
    let context = Span::of(&span);
    context.set_messaging(kind, operation);
    context.set_attribute(names::MESSAGING_DESTINATION_NAME, "tasks");
    set_attempt(&context, attempt_id);
    span
}

/// Records an attempt's result in its span and in the worker's metrics.
pub(crate) fn record_result(
    span: &Span,
    request: ServedRequest,
    result: &AttemptResult,
    has_timed_out: bool,
) {
    let AttemptResult { exit_code, reason, .. } = result;
    if let Some(code) = exit_code {
        span.set_attribute(names::PROCESS_EXIT_CODE, i64::from(*code));
    }
    let (error_type, reason) = match exit_code {
        // A user asked for this, so it's neither a success nor an error.
        _ if result.cancelled => return request.fail("CANCELLED", reason),
        _ if result.requeue => ("interrupted", reason.clone()),
        _ if has_timed_out => ("timeout", reason.clone()),
        Some(0) => return request.succeed(),
        Some(code) => ("failed", format!("the command failed with exit code {code}")),
        None => ("rejected", "the worker refused to start the command".into()),
    };
    request.fail(error_type, &reason);
    span.fail_as(error_type, reason);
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
