//! Logs to standard output, metrics at `/metrics` in the Prometheus format, and the export of
//! traces and metrics by OTLP if `OTEL_EXPORTER_OTLP_ENDPOINT` or a variable for one of them is
//! set.

mod export;
pub(crate) mod logs;
pub(crate) mod span;
pub(crate) mod traffic;
mod view;

use std::fmt;
use std::io::{self, IsTerminal as _};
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
use serde_json::{Map, Value};
use tracing::{Event, Level, Metadata, Subscriber, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::filter::{FilterExt as _, Targets, filter_fn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry};

use self::export::Signal;
pub use self::span::{Span, Spans, decode_trace, encode_trace};
pub use self::view::{Metric, view_metrics};
use crate::client::channel::Connector;
use crate::process::settings::{CommonSettings, Environment, LogFormat};
use crate::telemetry::logs::{Fields, Logs};

/// Names of attributes and metrics. They are an interface, because dashboards use them.
pub mod names {
    /// Log target: lines with a user's data. They go to standard output only, because observers
    /// need no token.
    pub const PRIVATE_TARGET: &str = "output";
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
    /// Histogram: seconds from a call's arrival to its last byte.
    pub const RPC_DURATION: &str = "rpc.server.call.duration";
    /// Gauge: the numbers that a process without a protocol shows to observers, by their `field`.
    pub const VIEW: &str = "ensemble.view";
    /// Counter: messages dropped because the link to a peer was full.
    pub const LINK_LOST: &str = "ensemble.link.lost";
}

/// Timeout of the last export when the process ends.
const FLUSH_DEADLINE: Duration = Duration::from_secs(2);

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
        Ok(Self { registry, metrics: metrics.build(), traces, node: OnceLock::new(), pushes })
    }

    /// Returns the meter that creates a role's instruments.
    pub fn meter(&self) -> Meter {
        self.metrics.meter("ensemble")
    }

    /// Exports the numbers of a view, such as `ensemble_view{field="answered"}`.
    pub(crate) fn export_view(
        &self,
        view: Arc<impl Fn() -> Option<Value> + Send + Sync + 'static>,
    ) {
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

    /// Returns the tracer that [`log`] needs to export spans.
    pub(crate) fn tracer(&self) -> Option<SdkTracer> {
        self.traces.as_ref().map(|provider| provider.tracer("ensemble"))
    }

    /// Starts a span, or returns an empty one if traces are not exported.
    pub(crate) fn span(&self, name: &str, kind: SpanKind, parent: Span) -> Span {
        if !self.traces() {
            return Span::default();
        }
        let span = info_span!(parent: None, "span", otel.name = name, otel.kind = ?kind);
        // Without an exporter the span is empty, and needs no parent.
        let _ = span.set_parent(parent.into_context());
        let span = Span::exported(span);
        if let Some(node) = self.node.get() {
            span.note(names::NODE, node.clone());
        }
        span
    }

    /// Starts the root span of a trace. Other processes receive its context even if this process
    /// does not export it.
    pub fn root(&self, name: String) -> Span {
        let span = self.span(&name, SpanKind::Internal, Span::default());
        if span.trace() == Trace(None) { Span::first() } else { span }
    }

    /// Starts a span for a message. The span is empty if the message belongs to no trace.
    pub fn span_under(&self, name: &'static str, kind: SpanKind, trace: Trace) -> Span {
        match trace {
            Trace(Some(_)) if self.traces() => self.span(name, kind, Span::carried(trace)),
            Trace(_) => Span::default(),
        }
    }

    /// Exports all pending metrics and spans, within a time limit.
    pub(crate) async fn flush(&self) {
        let (metrics, traces) = (self.metrics.clone(), self.traces.clone());
        // Shutdown blocks until a thread has exported everything, and that thread needs this
        // runtime.
        let flushing = tokio::task::spawn_blocking(move || {
            if let Some(provider) = traces {
                log_failure(provider.shutdown_with_timeout(FLUSH_DEADLINE));
            }
            log_failure(metrics.shutdown_with_timeout(FLUSH_DEADLINE));
        });
        let _ = tokio::time::timeout(FLUSH_DEADLINE * 2, flushing).await;
    }
}

fn log_failure<E: fmt::Display>(result: Result<(), E>) {
    if let Err(error) = result {
        tracing::warn!(%error, "the last telemetry could not be exported");
    }
}

/// Validates the settings of logs and exports.
pub(crate) fn check(common: &CommonSettings, environment: &Environment) -> anyhow::Result<()> {
    filter(common)?;
    for signal in [Signal::Traces, Signal::Metrics] {
        signal.check(environment, common.tls_dir.is_some())?;
    }
    Ok(())
}

fn filter(common: &CommonSettings) -> anyhow::Result<Targets> {
    let wrong = || format!("ENSEMBLE_LOG={}: not a filter, such as info", common.log);
    common.log.parse().with_context(wrong)
}

/// Starts the log, and the export of spans if there is a tracer. Returns the part of the log that
/// observers can watch.
pub(crate) fn log(
    role: &'static str,
    common: &CommonSettings,
    tracer: Option<SdkTracer>,
) -> anyhow::Result<Logs> {
    let logs = Logs::default();
    let events = filter_fn(|metadata| metadata.is_event()).with_max_level_hint(Level::TRACE);
    let filter = filter(common)?.and(events);
    let pretty = match common.log_format {
        LogFormat::Auto => io::stdout().is_terminal(),
        LogFormat::Json => false,
        LogFormat::Pretty => true,
    };
    let lines = tracing_subscriber::fmt::layer::<Registry>();
    let lines = match pretty {
        true => lines.with_target(false).boxed(),
        false => lines.event_format(Json { role }).boxed(),
    };
    let mut layers = vec![logs.clone().and_then(lines).with_filter(filter).boxed()];
    layers.extend(tracer.map(|tracer| {
        let spans = tracing_opentelemetry::layer().with_tracer(tracer).with_target(false);
        let spans = spans.with_location(false).with_threads(false).with_tracked_inactivity(false);
        // Dependencies have many spans of their own, at lower levels.
        let is_ours =
            |metadata: &Metadata<'_>| metadata.is_span() && *metadata.level() <= Level::INFO;
        spans.with_filter(filter_fn(is_ours).with_max_level_hint(Level::INFO)).boxed()
    }));
    tracing_subscriber::registry().with(layers).try_init().context("starting the log")?;
    Ok(logs)
}

/// One JSON object per line: timestamp, level, service, target, message, the event's own fields and
/// the ids of the current span.
struct Json {
    role: &'static str,
}

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut timestamp = String::new();
        SystemTime.format_time(&mut Writer::new(&mut timestamp))?;
        let mut line = Map::new();
        line.insert("timestamp".into(), timestamp.into());
        line.insert("level".into(), event.metadata().level().as_str().into());
        line.insert("service".into(), self.role.into());
        line.insert("target".into(), event.metadata().target().into());
        let mut fields = Fields::of(event);
        if let Some(message) = fields.0.remove("message") {
            line.insert("message".into(), message);
        }
        line.extend(fields.0.into_iter().map(|(name, value)| (name.into(), value)));
        writeln!(writer, "{}", Value::Object(line))
    }
}
