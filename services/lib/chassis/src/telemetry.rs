//! Logs to standard output, metrics at `/metrics` in the Prometheus format, and the export of
//! traces and metrics by OTLP if `OTEL_EXPORTER_OTLP_ENDPOINT` or a variable for one of them is
//! set.
//!
//! - `call_counts.rs`: the numbers of started and of ended gRPC calls.
//! - `escape.rs`: makes a peer's bytes safe to show.
//! - `events.rs`: events that a role publishes to observers.
//! - `export.rs`: the export by OTLP, with backoff while the collector is down.
//! - `log_limit.rs`: the rate limit for frequent log lines.
//! - `log_output.rs`: the log on standard output.
//! - `log_stream.rs`: the log for observers.
//! - `sampling.rs`: chooses the requests that start a trace.
//! - `span.rs`: spans, and the propagation of their context.
//! - `traffic.rs`: the messages and bytes exchanged with each peer, and with all clients.
//! - `view_metrics.rs`: metrics from the view of a protocol.

pub(crate) mod call_counts;
pub(crate) mod escape;
pub(crate) mod events;
mod export;
pub mod log_limit;
pub(crate) mod log_output;
pub(crate) mod log_stream;
pub(crate) mod sampling;
pub(crate) mod span;
pub(crate) mod traffic;
mod view_metrics;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter, MeterProvider as _};
use opentelemetry::trace::{SpanKind, TracerProvider as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::SdkMeterProvider;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use protocol::Trace;
use serde_json::Value;
use tokio::time::Instant;
use tracing::info_span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use self::export::Signal;
use self::sampling::{Caller, Sampler};
pub use self::span::{Span, Spans, decode_trace, encode_trace};
pub use self::view_metrics::{Metric, view_metrics};
use crate::client::channel::Connector;
use crate::process::settings::{CommonSettings, Environment};

/// Names of attributes and metrics. They are an interface, because dashboards use them.
pub mod names {
    /// Log target: lines with a user's data. They go to standard output only, because observers
    /// need no token.
    pub const PRIVATE_TARGET: &str = "output";
    /// Log target: lines about single requests, whose rate is limited.
    pub const ACTIVITY_TARGET: &str = "activity";
    /// Attribute: `grpc`.
    pub const RPC_SYSTEM: &str = "rpc.system.name";
    /// Attribute: `package.Service/Method`.
    pub const RPC_METHOD: &str = "rpc.method";
    /// Attribute: `OK`, `UNAVAILABLE` and so on.
    pub const RPC_STATUS: &str = "rpc.response.status_code";
    /// Attribute: the name of the process in its system, such as `A`.
    pub const NODE: &str = "ensemble.node";
    /// Attribute: why a part of a response is missing.
    pub const MISSING: &str = "ensemble.missing";
    /// Attribute: the index of an entry in the log.
    pub const RAFT_INDEX: &str = "ensemble.raft.index";
    /// Attribute of a root span: the requests that its process has not traced since the last one.
    pub const SKIPPED: &str = "ensemble.sampling.skipped";
    /// Histogram: seconds from a call's arrival to its last byte.
    pub const RPC_DURATION: &str = "rpc.server.call.duration";
    /// Gauge: the numbers that a process without a protocol shows to observers, by their `field`.
    pub const VIEW: &str = "ensemble.view";
    /// Counter: messages dropped because the link to a peer was full.
    pub const LINK_LOST: &str = "ensemble.link.lost";
}

/// Timeout of the last export when the process ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the counter of messages that were dropped on the way to a peer.
pub fn lost_messages(meter: &Meter) -> Counter<u64> {
    let description = "Messages that were dropped because the queue of the link was full.";
    meter.u64_counter(names::LINK_LOST).with_description(description).build()
}

/// The metrics and traces of this process.
#[derive(Debug)]
pub struct Telemetry {
    registry: prometheus::Registry,
    metrics: SdkMeterProvider,
    traces: Option<SdkTracerProvider>,
    sampler: Sampler,
    /// False if `OTEL_TRACES_SAMPLER` chooses a sampler of the SDK instead.
    samples_by_rate: bool,
    /// The name of this process in its system, once it is known.
    node: OnceLock<Arc<str>>,
    pub(crate) pushes: bool,
}

impl Telemetry {
    pub(crate) fn start(
        role: &'static str,
        environment: &Environment,
        connector: &Connector,
    ) -> anyhow::Result<Self> {
        let mut resource = Resource::builder();
        if environment.get("OTEL_SERVICE_NAME").is_none() {
            resource = resource.with_service_name(role);
        }
        let version = KeyValue::new("service.version", env!("CARGO_PKG_VERSION"));
        let resource = resource.with_attribute(version).build();
        let registry = prometheus::Registry::new();
        crate::platform::register_process_metrics(&registry);
        let exporter = opentelemetry_prometheus::exporter()
            .with_registry(registry.clone())
            .build()
            .context("starting the Prometheus exporter")?;
        let mut metrics =
            SdkMeterProvider::builder().with_reader(exporter).with_resource(resource.clone());
        let exporter = export::metrics(environment, connector)?;
        let pushes = exporter.is_some();
        if let Some(exporter) = exporter {
            metrics = metrics.with_periodic_exporter(exporter);
        }
        let traces = export::spans(environment, connector)?.map(|processor| {
            let provider = SdkTracerProvider::builder().with_span_processor(processor);
            provider.with_resource(resource).build()
        });
        Ok(Self {
            registry,
            metrics: metrics.build(),
            traces,
            sampler: Sampler::default(),
            samples_by_rate: environment.get("OTEL_TRACES_SAMPLER").is_none(),
            node: OnceLock::new(),
            pushes,
        })
    }

    /// Returns the meter that creates a role's instruments.
    pub fn meter(&self) -> Meter {
        self.metrics.meter("ensemble")
    }

    /// Returns the registry behind `/metrics`, for metrics with more series than the 2,000 that an
    /// instrument of the meter may have. They are not pushed to a collector.
    pub fn registry(&self) -> &prometheus::Registry {
        &self.registry
    }

    /// Exports the numbers of a view, such as `ensemble_view{field="requests"}`.
    pub(crate) fn export_view(&self, view: Arc<dyn Fn() -> Option<Value> + Send + Sync>) {
        self.meter()
            .f64_observable_gauge(names::VIEW)
            .with_description("The numbers that a process shows to observers, by field.")
            .with_callback(move |gauge| {
                let view = view().unwrap_or_default();
                for (field, value) in view.as_object().into_iter().flatten() {
                    if let Some(number) = value.as_f64() {
                        gauge.observe(number, &[KeyValue::new("field", field.clone())]);
                    }
                }
            })
            .build();
    }

    pub(crate) fn prometheus_text(&self) -> anyhow::Result<String> {
        prometheus::TextEncoder::new()
            .encode_to_string(&self.registry.gather())
            .context("writing the metrics")
    }

    pub(crate) fn set_node_name(&self, node: &str) {
        // Only the first call has an effect.
        let _ = self.node.set(node.into());
    }

    /// Whether traces are exported.
    pub fn traces(&self) -> bool {
        self.traces.is_some()
    }

    /// Returns the tracer that [`log_output::init`] needs to export spans.
    pub(crate) fn tracer(&self) -> Option<SdkTracer> {
        self.traces.as_ref().map(|provider| provider.tracer("ensemble"))
    }

    /// Starts the span of a call, if the call is sampled. `parent` comes from its headers.
    pub(crate) fn call_span(&self, method: &str, parent: Span, caller: Caller) -> Span {
        let is_root = parent.is_none();
        let is_admitted = || {
            if is_root { self.sampler.admits(caller, Instant::now()) } else { parent.is_sampled() }
        };
        let span = if !self.samples_by_rate || is_admitted() {
            self.span(method, SpanKind::Server, parent)
        } else {
            Span::unsampled()
        };
        if is_root && !span.is_sampled() {
            self.sampler.skip();
        } else if is_root && let skipped @ 1.. = self.sampler.take_skipped() {
            span.set_attribute(names::SKIPPED, skipped.cast_signed());
        }
        span
    }

    /// Starts a span, or returns an empty one if traces are not exported.
    fn span(&self, name: &str, kind: SpanKind, parent: Span) -> Span {
        if !self.traces() {
            return Span::default();
        }
        let span = info_span!(parent: None, "span", otel.name = name, otel.kind = ?kind);
        // Without an exporter the span is empty, and needs no parent.
        let _ = span.set_parent(parent.into_context());
        let span = Span::exported(span);
        if let Some(node) = self.node.get() {
            span.set_attribute(names::NODE, node.clone());
        }
        span
    }

    /// Starts the root span of a trace. Other processes receive its context even if this process
    /// does not export it.
    pub fn root(&self, name: String) -> Span {
        let span = self.span(&name, SpanKind::Internal, Span::default());
        if span.trace() == Trace(None) { Span::unexported_root() } else { span }
    }

    /// Starts a span for a message. The span is empty if the message belongs to no trace.
    pub fn child_span(&self, name: &'static str, kind: SpanKind, trace: Trace) -> Span {
        match trace {
            Trace(Some(_)) if self.traces() => self.span(name, kind, Span::from_trace(trace)),
            Trace(_) => Span::default(),
        }
    }

    /// Exports all pending metrics and spans, within a time limit.
    pub(crate) async fn flush(&self) {
        let metrics = self.metrics.clone();
        let traces = self.traces.clone();
        // Shutdown blocks until a thread has exported everything, and that thread needs this
        // runtime.
        let flushing = tokio::task::spawn_blocking(move || {
            if let Some(provider) = traces {
                log_failure(provider.shutdown_with_timeout(FLUSH_TIMEOUT));
            }
            log_failure(metrics.shutdown_with_timeout(FLUSH_TIMEOUT));
        });
        let _ = tokio::time::timeout(FLUSH_TIMEOUT * 2, flushing).await;
    }
}

fn log_failure<E: fmt::Display>(result: Result<(), E>) {
    if let Err(error) = result {
        tracing::warn!(%error, "the last telemetry could not be exported");
    }
}

/// Validates the settings of logs and exports.
pub(crate) fn check(common: &CommonSettings, environment: &Environment) -> anyhow::Result<()> {
    log_output::filter(common)?;
    for signal in [Signal::Traces, Signal::Metrics] {
        signal.check(environment, common.tls_dir.is_some())?;
    }
    Ok(())
}
