//! Spans and the propagation of their context: by task within a process, and by the headers of a
//! call or a field of a message between processes.
//!
//! tracing-opentelemetry exports the spans of `tracing`, including those that a system creates with
//! its macros at level INFO. Their parent is the current span.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use axum::body::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::context::FutureExt as _;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator as _};
use opentelemetry::trace::{
    SpanContext, SpanId, Status, TraceContextExt as _, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{Context, Key, KeyValue, Value};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{IdGenerator as _, RandomIdGenerator};
use protocol::Trace;
use tokio::time::Instant;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::server::status::{Parsed, field_error};

/// Maximum number of open spans in a table. The oldest ones end first.
const SPAN_LIMIT: usize = 4096;
/// A span that is open for this long is marked as failed, because no response will arrive.
const SPAN_TIMEOUT: Duration = Duration::from_secs(60);

/// A span that all clones share and that ends when the last one is dropped. It is empty if traces
/// are not exported.
#[derive(Clone, Debug, Default)]
pub struct Span(Context);

impl Span {
    /// Wraps a span that this process exports.
    pub(super) fn exported(span: tracing::Span) -> Self {
        // The context keeps the span open.
        Self(span.context().with_value(span))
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

    /// Creates a span that only propagates the context in a message.
    pub fn from_trace(trace: Trace) -> Self {
        let Trace(Some(bytes)) = trace else { return Self::default() };
        let (trace_id, rest) = bytes.split_first_chunk().expect("25 bytes");
        let (span_id, flags) = rest.split_first_chunk().expect("9 bytes");
        let ids = (TraceId::from_bytes(*trace_id), SpanId::from_bytes(*span_id));
        Self::remote(ids.0, ids.1, TraceFlags::new(flags[0]))
    }

    /// Reads the `traceparent` of a call.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        struct Headers<'a>(&'a HeaderMap);
        impl Extractor for Headers<'_> {
            fn get(&self, key: &str) -> Option<&str> {
                self.0.get(key)?.to_str().ok()
            }
            fn keys(&self) -> Vec<&str> {
                self.0.keys().map(HeaderName::as_str).collect()
            }
        }
        let headers = Headers(headers);
        Self(TraceContextPropagator::new().extract_with_context(&Context::new(), &headers))
    }

    /// Creates a root span that this process does not export.
    pub(super) fn unexported_root() -> Self {
        let ids = RandomIdGenerator::default();
        Self::remote(ids.new_trace_id(), ids.new_span_id(), TraceFlags::SAMPLED)
    }

    /// Creates a span that suppresses traces of all calls in its scope. Use it for periodic
    /// background work.
    pub fn unsampled() -> Self {
        // Shared, because every call of a load needs one.
        static UNSAMPLED: LazyLock<Span> = LazyLock::new(|| {
            Span::remote(TraceId::from(1), SpanId::from(1), TraceFlags::NOT_SAMPLED)
        });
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

    /// The context that a new span needs to become a child of this one.
    pub(super) fn into_context(self) -> Context {
        self.0
    }

    /// Whether this span is empty.
    pub fn is_none(&self) -> bool {
        !self.0.has_active_span()
    }

    /// Whether this span belongs to a trace that is recorded.
    pub(crate) fn is_sampled(&self) -> bool {
        self.0.span().span_context().is_sampled()
    }

    /// Returns the context for a message to another process. It is empty if the trace is not
    /// sampled.
    pub fn trace(&self) -> Trace {
        let Some((trace_id, span_id)) = self.ids() else { return Trace(None) };
        let mut bytes = [TraceFlags::SAMPLED.to_u8(); 25];
        bytes[..16].copy_from_slice(&trace_id.to_bytes());
        bytes[16..24].copy_from_slice(&span_id.to_bytes());
        Trace(Some(bytes))
    }

    /// Returns the trace id and the span id if the trace is sampled.
    pub fn ids(&self) -> Option<(TraceId, SpanId)> {
        let span = self.0.span();
        let context = span.span_context();
        context.is_sampled().then(|| (context.trace_id(), context.span_id()))
    }

    /// Sets an attribute.
    pub fn set_attribute(&self, name: impl Into<Key>, value: impl Into<Value>) {
        self.0.span().set_attribute(KeyValue::new(name, value));
    }

    /// Marks the span as failed.
    pub fn fail(&self, reason: String) {
        self.0.span().set_status(Status::error(reason));
    }
}

/// Adds the `traceparent` of the current span to the headers of a call.
pub(crate) fn inject_context(headers: &mut HeaderMap) {
    struct Headers<'a>(&'a mut HeaderMap);
    impl Injector for Headers<'_> {
        fn set(&mut self, key: &str, value: String) {
            let name = HeaderName::from_bytes(key.as_bytes());
            // The propagator also sets an empty `tracestate`.
            if let (Ok(name), Ok(value)) = (name, HeaderValue::from_str(&value))
                && !value.is_empty()
            {
                self.0.insert(name, value);
            }
        }
    }
    TraceContextPropagator::new().inject(&mut Headers(headers));
}

/// Encodes the trace context of a message.
pub fn encode_trace(Trace(bytes): Trace) -> Bytes {
    bytes.map(|bytes| bytes.to_vec().into()).unwrap_or_default()
}

/// Decodes the trace context of a message.
pub fn decode_trace(bytes: &[u8]) -> Parsed<Trace> {
    match bytes {
        [] => Ok(Trace(None)),
        bytes => {
            let bytes = bytes.try_into().map_err(|_| field_error("trace", "not 25 bytes"))?;
            Ok(Trace(Some(bytes)))
        }
    }
}

/// Open spans by key, such as those of requests that wait for a response. The number and age of
/// spans are limited.
#[derive(Debug)]
pub struct Spans<K>(Mutex<Table<K>>);

#[derive(Debug)]
struct Table<K> {
    spans: BTreeMap<K, (u64, Span)>,
    /// In the order in which they were added.
    ages: BTreeMap<u64, (Instant, K)>,
    next: u64,
}

impl<K> Default for Spans<K> {
    fn default() -> Self {
        let spans = BTreeMap::new();
        let ages = BTreeMap::new();
        Self(Mutex::new(Table { spans, ages, next: 0 }))
    }
}

impl<K: Copy + Ord> Spans<K> {
    /// Adds a span. A previous span with this key ends.
    pub fn insert(&self, key: K, span: Span) {
        if span.is_none() {
            return;
        }
        let mut table = self.0.lock().expect("not poisoned");
        let now = Instant::now();
        table.take(key);
        table.expire(now);
        let number = table.next;
        table.next += 1;
        table.ages.insert(number, (now, key));
        table.spans.insert(key, (number, span));
    }

    /// Ends the span with this key, after passing it to `finish`.
    pub fn end(&self, key: K, finish: impl FnOnce(&Span)) {
        let span = self.0.lock().expect("not poisoned").take(key);
        if let Some(span) = span {
            finish(&span);
        }
    }
}

impl<K: Copy + Ord> Table<K> {
    fn take(&mut self, key: K) -> Option<Span> {
        let (number, span) = self.spans.remove(&key)?;
        self.ages.remove(&number);
        Some(span)
    }

    /// Ends spans that exceed the limits.
    fn expire(&mut self, now: Instant) {
        while let Some(oldest) = self.ages.first_entry() {
            let (started, key) = *oldest.get();
            if self.spans.len() < SPAN_LIMIT && now < started + SPAN_TIMEOUT {
                return;
            }
            if let Some(span) = self.take(key) {
                span.fail("no response arrived".to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: Trace = {
        let mut bytes = [7; 25];
        bytes[24] = 1;
        Trace(Some(bytes))
    };

    fn headers() -> HeaderMap {
        let mut headers = HeaderMap::new();
        inject_context(&mut headers);
        headers
    }

    #[tokio::test]
    async fn calls_propagate_the_current_span() {
        assert_eq!(headers(), HeaderMap::new());
        let span = Span::from_trace(TRACE);
        let inside = span.scope(async { (headers(), Span::current().trace()) }).await;
        let (headers_inside, current) = inside;
        assert_eq!(current, TRACE);
        let expected = format!("00-{}-{}-01", "07".repeat(16), "07".repeat(8));
        assert_eq!(headers_inside["traceparent"], expected);
        assert_eq!(headers_inside.len(), 1);
        assert_eq!(Span::from_headers(&headers_inside).trace(), TRACE);
        assert_eq!(headers(), HeaderMap::new(), "the scope has ended");
    }

    #[test]
    fn invalid_contexts_are_ignored() {
        assert!(Span::from_trace(Trace(Some([0; 25]))).is_none());
        assert!(Span::from_trace(Trace(None)).is_none());
        assert_eq!(Span::unsampled().trace(), Trace(None), "its trace is not exported");
        for invalid in ["", "00", "00-zz-07-01", "00-00000000000000000000000000000000-07-01"] {
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", HeaderValue::from_str(invalid).unwrap());
            assert!(Span::from_headers(&headers).is_none(), "{invalid}");
        }
    }

    #[tokio::test]
    async fn open_spans_are_limited_by_number_and_age() {
        let spans = Spans::default();
        for key in 0..SPAN_LIMIT as u64 + 10 {
            spans.insert(key, Span::from_trace(TRACE));
        }
        let is_stored = |key: u64| {
            let mut is_stored = false;
            spans.end(key, |_| is_stored = true);
            is_stored
        };
        assert_eq!([9, 10].map(is_stored), [false, true]);
        assert!(!is_stored(10), "it has ended");
        spans.insert(1, Span::default());
        assert!(!is_stored(1), "an empty span is not stored");
        let mut table = spans.0.lock().unwrap();
        assert_eq!(table.spans.len(), table.ages.len());
        table.expire(Instant::now() + SPAN_TIMEOUT);
        assert_eq!((table.spans.len(), table.ages.len()), (0, 0));
    }
}
