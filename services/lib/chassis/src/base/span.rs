//! Spans. Within a process, each task carries their context, and `propagation.rs` takes it to other
//! processes.
//!
//! A request's span, and every span below it, is a `tracing` span, which `tracing-opentelemetry`
//! adds to the trace. [`Span`] holds a span's context as data, to store it or to send it to another
//! process. It also records the spans in which no code runs: those of messages in flight, and those
//! of waits that are already over.

mod propagation;

use std::borrow::Cow;
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::SystemTime;

use opentelemetry::context::FutureExt as _;
use opentelemetry::global::{BoxedSpan, BoxedTracer};
use opentelemetry::trace::noop::NoopTracer;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanId, SpanKind, Status, TraceContextExt as _,
    TraceFlags, TraceId, TraceState, Tracer,
};
use opentelemetry::{Context, ContextGuard, Key, KeyValue, Value};
use opentelemetry_sdk::trace::{IdGenerator as _, RandomIdGenerator};
use tracing::info_span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

pub(crate) use self::propagation::inject_context;
use super::names;

/// The trace id that all spans of [`Span::unsampled`] share.
const NO_TRACE: TraceId = TraceId::from_bytes(1_u128.to_be_bytes());

/// The tracer of this process. It is set only if traces are exported.
pub(crate) static TRACER: OnceLock<BoxedTracer> = OnceLock::new();
/// The name of this process within its system, once it is known.
pub(crate) static NODE: OnceLock<Arc<str>> = OnceLock::new();
/// How many spans this process has started, which the sampler charges to its budget.
pub(crate) static SPAN_COUNT: AtomicU64 = AtomicU64::new(0);

/// Starts a span that carries the name of this process.
fn start_with(tracer: &BoxedTracer, builder: SpanBuilder, parent: &Context) -> BoxedSpan {
    SPAN_COUNT.fetch_add(1, Ordering::Relaxed);
    let mut span = tracer.build_with_context(builder, parent);
    if let Some(node) = NODE.get() {
        span.set_attribute(KeyValue::new(names::NODE, node.clone()));
    }
    span
}

/// Marks the empty parent of a `tracing` span that may start a trace.
struct NewTrace;

/// Describes a request's span to the tracer. A `tracing` span cannot begin in the past, and fields
/// such as `otel.name` would be repeated on every log line inside it.
struct Arrival {
    method: String,
    time: SystemTime,
}

/// The tracer behind `tracing` spans. It records a span only within a sampled trace, because the
/// SDK would start a trace for every span in a timer or a background task. Any other span just
/// passes on its parent's context. A request's own span is left to the SDK's sampler.
pub(crate) struct RequestTracer;

impl Tracer for RequestTracer {
    type Span = BoxedSpan;

    fn build_with_context(&self, mut builder: SpanBuilder, parent: &Context) -> BoxedSpan {
        // The spans below a request inherit its `Arrival`, but their parent is in this process.
        let is_first = !parent.has_active_span() || parent.span().span_context().is_remote();
        let arrival = parent.get::<Arrival>().filter(|_| is_first);
        if let Some(Arrival { method, time }) = arrival {
            builder.name = method.clone().into();
            builder = builder.with_kind(SpanKind::Server).with_start_time(*time);
        }
        let is_root = !parent.has_active_span() && parent.get::<NewTrace>().is_some();
        let is_wanted = arrival.is_some() || is_root || parent.span().span_context().is_sampled();
        match TRACER.get().filter(|_| is_wanted) {
            Some(tracer) => start_with(tracer, builder, parent),
            None => {
                BoxedTracer::new(Box::new(NoopTracer::new())).build_with_context(builder, parent)
            }
        }
    }
}

/// Makes a `tracing` span the root of a new trace, for work that no request has caused. Other
/// processes record their part of the trace even if this process exports none. The span must not
/// have been entered yet.
#[must_use]
pub fn start_trace(span: tracing::Span) -> tracing::Span {
    let parent = match TRACER.get() {
        Some(_) => Context::new().with_value(NewTrace),
        None => {
            let ids = RandomIdGenerator::default();
            Span::remote(ids.new_trace_id(), ids.new_span_id(), TraceFlags::SAMPLED).0
        }
    };
    // This fails only if the span is disabled, and then there is nothing to record.
    let _ = span.set_parent(parent);
    span
}

/// A span that all clones share and that ends when the last one is dropped.
///
/// A span may also be empty, or stand for a span of another process. Such a span records nothing,
/// so callers never need to check whether a request is traced.
#[derive(Clone, Debug, Default)]
pub struct Span(Context);

impl Span {
    /// Returns the context of a `tracing` span, to store it or to send it to another process. The
    /// span still ends when `tracing` closes it.
    pub fn of(span: &tracing::Span) -> Self {
        Self(span.context())
    }

    /// Opens the SERVER span of a request that was sent from this span, in another process. If this
    /// span is empty, the request starts a trace.
    pub(crate) fn serve(&self, method: &str, arrived: SystemTime) -> tracing::Span {
        // A sampler that ignores the parent would gather all background work into one trace.
        if self.0.span().span_context().trace_id() == NO_TRACE {
            return tracing::Span::none();
        }
        let span = info_span!(parent: None, "request");
        let arrival = Arrival { method: method.to_owned(), time: arrived };
        // This fails only if the span is disabled, and then there is nothing to record.
        let _ = span.set_parent(self.0.with_value(arrival));
        span
    }

    /// Starts a span that measures a part of this one's work. If this process exports no traces, or
    /// the trace is not sampled, the result only passes on this span's context.
    #[must_use]
    pub(crate) fn child(&self, name: impl Into<Cow<'static, str>>, kind: SpanKind) -> Self {
        self.start(|| SpanBuilder::from_name(name).with_kind(kind))
    }

    /// Starts a child span for work that began at an earlier time, such as a wait in a queue.
    #[must_use]
    pub fn child_since(
        &self,
        name: impl Into<Cow<'static, str>>,
        kind: SpanKind,
        start: SystemTime,
    ) -> Self {
        self.start(|| SpanBuilder::from_name(name).with_kind(kind).with_start_time(start))
    }

    /// Like [`Self::child`], for a call that expects a response. `protocol` and `method` must be
    /// the same on both sides.
    pub(crate) fn rpc_child(
        &self,
        protocol: &'static str,
        method: impl Into<Cow<'static, str>>,
        kind: SpanKind,
    ) -> Self {
        let method = method.into();
        let span = self.child(method.clone(), kind);
        span.set_attribute(names::RPC_SYSTEM_NAME, protocol);
        span.set_attribute(names::RPC_METHOD, method);
        span
    }

    /// Like [`Self::child`], for a one-way message between two of our processes. `kind` is
    /// `Producer` at the sender and `Consumer` at the receiver.
    #[must_use]
    pub(crate) fn message_child(&self, name: &'static str, kind: SpanKind) -> Self {
        let span = self.child(name, kind.clone());
        span.set_messaging(kind, name);
        span
    }

    /// Records that this span sends a message to one of our processes, if `kind` is `Producer`, or
    /// else that it processes one. By convention, the span's name starts with `operation_name`.
    pub fn set_messaging(&self, kind: SpanKind, operation_name: &'static str) {
        let operation = if kind == SpanKind::Producer { "send" } else { "process" };
        self.set_attribute(names::MESSAGING_SYSTEM, "ensemble");
        self.set_attribute(names::MESSAGING_OPERATION_NAME, operation_name);
        self.set_attribute(names::MESSAGING_OPERATION_TYPE, operation);
    }

    fn start(&self, builder: impl FnOnce() -> SpanBuilder) -> Self {
        let Some(tracer) = TRACER.get().filter(|_| self.is_sampled()) else { return self.clone() };
        Self(Context::new().with_span(start_with(tracer, builder(), &self.0))).with_baggage_of(self)
    }

    /// Creates a span that only propagates the context of a span elsewhere. It is empty if an id is
    /// zero.
    fn remote(trace_id: TraceId, span_id: SpanId, flags: TraceFlags) -> Self {
        let span = SpanContext::new(trace_id, span_id, flags, true, TraceState::default());
        if !span.is_valid() {
            return Self::default();
        }
        Self(Context::new().with_remote_span_context(span))
    }

    /// Returns a span that can be a parent in place of this one, but does not keep it open.
    pub(crate) fn detached(&self) -> Self {
        self.without_baggage().with_baggage_of(self)
    }

    /// Returns only this span's ids and trace state, for a server that calls no one else.
    #[must_use]
    pub fn without_baggage(&self) -> Self {
        Self(Context::new().with_remote_span_context(self.0.span().span_context().clone()))
    }

    /// Creates a span that suppresses traces of all calls in its scope. Use it for periodic
    /// background work.
    pub fn unsampled() -> Self {
        // This span is shared, because every call from a load generator needs one.
        static UNSAMPLED: LazyLock<Span> =
            LazyLock::new(|| Span::remote(NO_TRACE, SpanId::from(1), TraceFlags::NOT_SAMPLED));
        UNSAMPLED.clone()
    }

    /// Returns the span of the current task.
    pub fn current() -> Self {
        Self(Context::current())
    }

    /// Runs a future with this span as the current one, so that its calls propagate it.
    pub fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        work.with_context(self.0.clone())
    }

    /// Makes this span the current one until the guard is dropped, so that log lines carry its
    /// trace id. Use [`Self::scope`] for code that awaits.
    pub fn enter(&self) -> ContextGuard {
        self.0.clone().attach()
    }

    /// Whether this span is empty.
    pub fn is_none(&self) -> bool {
        !self.0.span().span_context().is_valid()
    }

    /// Whether this span belongs to a trace that is recorded.
    pub fn is_sampled(&self) -> bool {
        self.0.span().span_context().is_sampled()
    }

    /// Returns the trace id and the span id if the trace is sampled.
    pub fn ids(&self) -> Option<(TraceId, SpanId)> {
        let span = self.0.span();
        let context = span.span_context();
        context.is_sampled().then(|| (context.trace_id(), context.span_id()))
    }

    pub(crate) fn rename(&self, name: String) {
        self.0.span().update_name(name);
    }

    /// Sets an attribute.
    pub fn set_attribute(&self, name: impl Into<Key>, value: impl Into<Value>) {
        self.0.span().set_attribute(KeyValue::new(name, value));
    }

    /// Records the `host:port` of the process to which this span's request or message goes.
    pub fn set_server(&self, address: &str) {
        let Some((host, port)) = address.rsplit_once(':') else { return };
        self.set_attribute(names::SERVER_ADDRESS, host.trim_matches(['[', ']']).to_owned());
        if let Ok(port) = port.parse::<i64>() {
            self.set_attribute(names::SERVER_PORT, port);
        }
    }

    /// Ends the span at an earlier time, instead of when its last clone is dropped.
    pub fn end_at(&self, time: SystemTime) {
        self.0.span().end_with_timestamp(time);
    }

    /// Marks the span as failed, with the `error.type` by which backends group failures.
    pub fn fail_as(&self, error_type: &'static str, reason: impl Into<String>) {
        self.set_attribute(names::ERROR_TYPE, error_type);
        self.fail(reason.into());
    }

    /// Marks the span as failed.
    pub fn fail(&self, reason: String) {
        self.0.span().set_status(Status::error(reason));
    }
}
