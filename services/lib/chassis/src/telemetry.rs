//! Writes logs to standard output and serves Prometheus metrics at `/metrics`. If the settings name
//! a collector or a console, it also exports traces, metrics and logs over OTLP.
//!
//! - `call_counts.rs`: counts the gRPC calls that have started and ended.
//! - `disk_space.rs`: how full the disk with this process's data is.
//! - `escape.rs`: makes a peer's bytes safe to show.
//! - `events.rs`: events that a role publishes to observers.
//! - `export.rs`: exports over OTLP, with backoff while the collector is down.
//! - `http_requests.rs`: the middleware that measures and traces an HTTP API.
//! - `log_export.rs`: sends the log to the user's collector.
//! - `log_fields.rs`: the fields of a log line, including those of the spans around it.
//! - `log_limit.rs`: the rate limit for frequent log lines.
//! - `log_output.rs`: installs the `tracing` subscriber, and writes the log to standard output.
//! - `log_stream.rs`: streams the log to observers.
//! - `observed.rs`: metrics that are read on demand, such as those of the process.
//! - `reachability.rs`: which peers this process can reach.
//! - `requests.rs`: the span and the duration of each request that a process serves.
//! - `resource.rs`: the attributes that identify this process to a backend.
//! - `sampling.rs`: chooses the requests that start a trace.
//! - `traffic.rs`: the messages and bytes exchanged with each peer, and with all clients.
//! - `view_metrics.rs`: derives metrics from a protocol's view.

pub(crate) mod call_counts;
mod disk_space;
pub(crate) mod escape;
pub(crate) mod events;
mod export;
mod http_requests;
mod log_export;
mod log_fields;
pub mod log_limit;
pub(crate) mod log_output;
pub(crate) mod log_stream;
mod observed;
pub(crate) mod reachability;
mod requests;
mod resource;
pub(crate) mod sampling;
pub(crate) mod traffic;
mod view_metrics;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use anyhow::Context as _;
use axum::body::Bytes;
use opentelemetry::KeyValue;
use opentelemetry::global::BoxedTracer;
use opentelemetry::metrics::{Counter, Meter, MeterProvider as _};
pub use opentelemetry::trace::SpanKind;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::metrics::{Instrument, SdkMeterProvider, Stream};
use serde_json::Value;
use tokio::sync::broadcast;
use tokio::time::Instant;

pub use self::disk_space::report_disk_space;
use self::export::Providers;
pub use self::export::settings::warnings;
pub(crate) use self::http_requests::OverTls;
pub use self::http_requests::record_http_requests;
pub use self::observed::observe;
pub use self::reachability::{PeerStatus, Reachability, read_instance, write_instance};
pub use self::requests::{Requests, ServedRequest};
pub use self::sampling::RequestRate;
use self::sampling::{Caller, Sampler};
pub use self::view_metrics::{Metric, view_metrics};
pub use crate::base::names;
use crate::base::settings::{CommonSettings, Environment};
use crate::base::span;
pub use crate::base::span::{Span, start_trace};
use crate::client::channel::{Connector, needs_tls};
pub use crate::client::sent_request::{SentRequest, split_context};

/// Returns the counter of messages that were dropped on the way to a peer.
pub fn lost_messages(meter: &Meter) -> Counter<u64> {
    let description = "Messages that were dropped because the link's queue was full.";
    meter.u64_counter(names::LINK_LOST).with_description(description).build()
}

const WIDE_SCOPE: &str = "ensemble.wide";

fn raise_series_limit(instrument: &Instrument) -> Option<Stream> {
    let stream = (instrument.scope().name() == WIDE_SCOPE).then(Stream::builder)?;
    stream.with_cardinality_limit(100_000).build().ok()
}

/// The metrics and traces of this process.
#[derive(Debug)]
pub struct Telemetry {
    registry: prometheus::Registry,
    providers: Providers,
    reachability: Reachability,
    sampler: Sampler,
    /// False if `OTEL_TRACES_SAMPLER` chooses a sampler of the SDK instead.
    samples_by_rate: bool,
    pub(crate) pushes: bool,
}

impl Telemetry {
    pub(crate) fn start(
        role: &'static str,
        common: &CommonSettings,
        environment: &Environment,
        connector: &Connector,
    ) -> anyhow::Result<Self> {
        let registry = prometheus::Registry::new();
        let exporter = opentelemetry_prometheus::exporter()
            .with_registry(registry.clone())
            .build()
            .context("starting the Prometheus exporter")?;
        let metrics =
            SdkMeterProvider::builder().with_reader(exporter).with_view(raise_series_limit);
        let providers = Providers::start(role, common, environment, connector, metrics)?;
        let meter = providers.metrics.meter("ensemble");
        observed::observe_process(&meter);
        disk_space::export(&meter);
        let reachability = Reachability::default();
        reachability.export(&meter, &providers.instance);
        if let Some(provider) = &providers.traces {
            // A process starts its telemetry only once.
            let _ = span::TRACER.set(BoxedTracer::new(Box::new(provider.tracer("ensemble"))));
        }
        Ok(Self {
            registry,
            reachability,
            sampler: Sampler::default(),
            samples_by_rate: environment.get("OTEL_TRACES_SAMPLER").is_none(),
            pushes: providers.pushes_metrics,
            providers,
        })
    }

    /// Returns the meter that creates a role's instruments.
    pub fn meter(&self) -> Meter {
        self.providers.metrics.meter("ensemble")
    }

    /// Returns a meter whose instruments may have 100,000 series instead of 2,000, such as one for
    /// each object that users create. The SDK allocates their tables up front.
    pub fn wide_meter(&self) -> Meter {
        self.providers.metrics.meter(WIDE_SCOPE)
    }

    /// Returns this process's `service.instance.id`, by which its peers should name it.
    pub fn instance(&self) -> &str {
        &self.providers.instance
    }

    /// Returns the table in which this process reports the peers that it can reach.
    pub fn reachability(&self) -> Reachability {
        self.reachability.clone()
    }

    /// Exports the numbers of a view, such as `ensemble_view{field="requests"}`.
    pub(crate) fn export_view(&self, view: Arc<dyn Fn() -> Option<Value> + Send + Sync>) {
        let description = "The numbers that a process shows to observers, by field.";
        observe(&self.meter(), names::VIEW, description, move |gauge| {
            let view = view().unwrap_or_default();
            for (field, value) in view.as_object().into_iter().flatten() {
                if let Some(number) = value.as_f64() {
                    gauge.observe(number, &[KeyValue::new("field", field.clone())]);
                }
            }
        });
    }

    pub(crate) fn prometheus_text(&self) -> anyhow::Result<String> {
        prometheus::TextEncoder::new()
            .encode_to_string(&self.registry.gather())
            .context("writing the metrics")
    }

    pub(crate) fn set_node_name(&self, node: &str) {
        // Only the first call has an effect.
        let _ = span::NODE.set(node.into());
    }

    /// Subscribes to this process's spans, as encoded `ExportTraceServiceRequest`s. Only a console
    /// and a process with `ENSEMBLE_SHARE_SPANS` send any.
    pub fn subscribe_to_spans(&self) -> broadcast::Receiver<Bytes> {
        self.providers.shared_spans.subscribe()
    }

    /// Returns the span of a call, which is disabled unless the call is sampled, and the context
    /// that the call passes on. `parent` comes from its headers.
    fn call_span(
        &self,
        method: &str,
        parent: Span,
        caller: Caller,
        arrived: Instant,
    ) -> (tracing::Span, Span) {
        let is_root = parent.is_none();
        let is_admitted = !self.samples_by_rate
            || if is_root { self.admits(caller, arrived) } else { parent.is_sampled() };
        let span = if is_admitted {
            parent.serve(method, SystemTime::now() - arrived.elapsed())
        } else {
            tracing::Span::none()
        };
        let context = if !span.is_disabled() {
            Span::of(&span)
        } else if is_root {
            Span::unsampled().with_baggage_of(&parent)
        } else {
            parent
        };
        if is_root && !context.is_sampled() {
            self.sampler.skip();
        } else if is_root && let skipped @ 1.. = self.sampler.take_skipped() {
            context.set_attribute(names::SKIPPED, skipped.cast_signed());
        }
        (span, context)
    }

    /// Whether to start a trace for frequent work that no request has caused, such as a scheduled
    /// task. The work is sampled like a request from a connection with this `rate`.
    pub fn should_sample(&self, rate: &RequestRate) -> bool {
        let now = Instant::now();
        let is_tracing = self.providers.traces.is_some();
        is_tracing && (!self.samples_by_rate || self.admits(rate.count(now), now))
    }

    fn admits(&self, caller: Caller, now: Instant) -> bool {
        self.sampler.admits(caller, now, span::SPAN_COUNT.load(Ordering::Relaxed))
    }

    /// Exports everything that is still queued, within a time limit.
    pub(crate) async fn flush(&self) {
        self.providers.flush().await;
    }
}

/// Validates our own settings of logs and exports. The `OTEL_*` variables only get [`warnings`].
pub(crate) fn check(common: &CommonSettings) -> anyhow::Result<()> {
    log_output::filter(common)?;
    if let Some(url) = &common.console_url {
        anyhow::ensure!(
            !needs_tls(url).context("ENSEMBLE_CONSOLE_URL")? || common.tls_dir.is_some(),
            "ENSEMBLE_CONSOLE_URL={url} uses mutual TLS, which needs certificates; set \
             ENSEMBLE_TLS_DIR, or use http://HOST:PORT"
        );
    }
    Ok(())
}
