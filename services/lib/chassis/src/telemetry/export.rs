//! Exports traces, metrics and logs over OTLP. All three go to the user's collector, and traces
//! also go to the console. Each export has a bounded queue and its own thread, so a slow
//! destination never delays a request.
//!
//! - `client.rs`: sends one export, and reads the response as OTLP prescribes.
//! - `connection.rs`: gRPC and HTTP connections to the collector, with or without TLS.
//! - `outage.rs`: the retries and the single warning while a destination is down.
//! - `settings.rs`: the standard `OTEL_*` variables.
//! - `shared_spans.rs`: how a console receives its own spans, and those of other machines.

mod client;
mod connection;
mod outage;
pub(super) mod settings;
mod shared_spans;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::body::Bytes;
use http::HeaderMap;
use opentelemetry_otlp::{
    ExporterBuildError, LogExporter, MetricExporter, Protocol, RetryPolicy, SpanExporter,
    WithExportConfig, WithHttpConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::{self, BatchLogProcessor, SdkLoggerProvider};
use opentelemetry_sdk::metrics::{MeterProviderBuilder, PeriodicReader, SdkMeterProvider};
use opentelemetry_sdk::trace::{self, BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider};
use opentelemetry_semantic_conventions::resource::SERVICE_INSTANCE_ID;
use tokio::sync::broadcast;
use tokio::task::JoinSet;

use self::client::Client;
use self::connection::Link;
use self::outage::{BackoffExporter, Outages};
use self::settings::{Batching, Signal, number_or};
use self::shared_spans::{BATCHES_LIMIT, SharedSpans};
use super::log_export::Defaults;
use crate::base::settings::{CommonSettings, Environment};
use crate::client::channel::Connector;

/// The role that stores the traces of all others.
const CONSOLE_ROLE: &str = "console";
const CONSOLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping process waits for its last exports.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The SDK's providers, with the exporters that the settings ask for.
#[derive(Debug)]
pub(super) struct Providers {
    /// `None` if traces have no destination.
    pub(super) traces: Option<SdkTracerProvider>,
    pub(super) metrics: SdkMeterProvider,
    /// Whether metrics go to a collector.
    pub(super) pushes_metrics: bool,
    /// `None` if logs have no destination.
    pub(super) logs: Option<SdkLoggerProvider>,
    /// The resource's `service.instance.id`.
    pub(super) instance: String,
    /// The batches of spans for observers.
    pub(super) shared_spans: broadcast::Sender<Bytes>,
    outages: Arc<Outages>,
}

impl Providers {
    /// Starts the exports. `metrics` may have other readers already.
    pub(super) fn start(
        role: &str,
        common: &CommonSettings,
        environment: &Environment,
        connector: &Connector,
        mut metrics: MeterProviderBuilder,
    ) -> anyhow::Result<Self> {
        let resource = super::resource::describe(role, common, environment);
        let shared_spans = broadcast::Sender::new(BATCHES_LIMIT);
        let exporters = Exporters { environment, outages: Arc::default(), shared_spans };
        let traces = exporters.tracer_provider(role, common, connector, &resource)?;
        let exporter = exporters.to_collector(Signal::Metrics, |client| {
            using(MetricExporter::builder().with_http(), client).build()
        })?;
        let pushes_metrics = exporter.is_some();
        if let Some(exporter) = exporter {
            let interval = number_or(environment, "OTEL_METRIC_EXPORT_INTERVAL", 60_000);
            let reader = PeriodicReader::builder(exporter);
            metrics =
                metrics.with_reader(reader.with_interval(Duration::from_millis(interval)).build());
        }
        let exporter = exporters.to_collector(Signal::Logs, |client| {
            using(LogExporter::builder().with_http(), client).build()
        })?;
        let logs = exporter.map(|exporter| {
            let Batching { delay, queue_size, batch_size } = Batching::read(environment, "BLRP");
            let config = logs::BatchConfigBuilder::default()
                .with_scheduled_delay(delay)
                .with_max_queue_size(queue_size)
                .with_max_export_batch_size(batch_size);
            let processor = BatchLogProcessor::builder(exporter).with_batch_config(config.build());
            let provider = SdkLoggerProvider::builder().with_log_processor(Defaults);
            provider.with_log_processor(processor.build()).with_resource(resource.clone()).build()
        });
        let instance = resource.get(&SERVICE_INSTANCE_ID.into()).expect("it has a default");
        let instance = instance.to_string();
        let metrics = metrics.with_resource(resource).build();
        let Exporters { outages, shared_spans, .. } = exporters;
        Ok(Self { traces, metrics, pushes_metrics, logs, instance, shared_spans, outages })
    }

    /// Exports what is still queued. Whatever takes longer than [`FLUSH_TIMEOUT`] is lost.
    pub(super) async fn flush(&self) {
        self.outages.stop();
        // Each shutdown blocks until its export has ended, and the export needs this runtime.
        let mut shutdowns = JoinSet::new();
        if let Some(traces) = self.traces.clone() {
            shutdowns.spawn_blocking(move || traces.shutdown());
        }
        if let Some(logs) = self.logs.clone() {
            shutdowns.spawn_blocking(move || logs.shutdown());
        }
        let metrics = self.metrics.clone();
        shutdowns.spawn_blocking(move || metrics.shutdown());
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, shutdowns.join_all()).await;
    }
}

/// Creates the exporters of one process.
struct Exporters<'a> {
    environment: &'a Environment,
    outages: Arc<Outages>,
    shared_spans: broadcast::Sender<Bytes>,
}

impl Exporters<'_> {
    fn tracer_provider(
        &self,
        role: &str,
        common: &CommonSettings,
        connector: &Connector,
        resource: &Resource,
    ) -> anyhow::Result<Option<SdkTracerProvider>> {
        if Signal::Traces.is_off(self.environment) {
            return Ok(None);
        }
        let console = match &common.console_url {
            _ if common.share_spans || role == CONSOLE_ROLE => {
                let batches = self.shared_spans.clone();
                Some(self.batched(SharedSpans { batches, resource: resource.clone() }))
            }
            Some(url) => Some(self.batched(self.to_console(url, connector)?)),
            None => None,
        };
        let collector = self.to_collector(Signal::Traces, |client| {
            using(SpanExporter::builder().with_http(), client).build()
        })?;
        if console.is_none() && collector.is_none() {
            return Ok(None);
        }
        let mut provider = SdkTracerProvider::builder().with_resource(resource.clone());
        for processor in console.into_iter().chain(collector.map(|each| self.batched(each))) {
            provider = provider.with_span_processor(processor);
        }
        Ok(Some(provider.build()))
    }

    fn batched(&self, exporter: impl trace::SpanExporter + 'static) -> BatchSpanProcessor {
        let Batching { delay, queue_size, batch_size } = Batching::read(self.environment, "BSP");
        let config = BatchConfigBuilder::default()
            .with_scheduled_delay(delay)
            .with_max_queue_size(queue_size)
            .with_max_export_batch_size(batch_size);
        BatchSpanProcessor::builder(exporter).with_batch_config(config.build()).build()
    }

    /// The console is part of the cluster, so it gets the cluster's TLS but not the user's headers.
    fn to_console(
        &self,
        url: &str,
        connector: &Connector,
    ) -> anyhow::Result<BackoffExporter<SpanExporter>> {
        let channel =
            connector.connect_lazily(url, CONSOLE_TIMEOUT).context("ENSEMBLE_CONSOLE_URL")?;
        let link = Link::Grpc(channel.into_inner(), HeaderMap::new());
        let client = Client::new(link, Signal::Traces, url.to_owned(), CONSOLE_TIMEOUT);
        let exporter = using(SpanExporter::builder().with_http(), client.clone()).build()?;
        Ok(BackoffExporter::new(exporter, client, self.outages.clone()))
    }

    /// Returns the exporter that `build` creates, or `None` if the signal has no collector.
    fn to_collector<E>(
        &self,
        signal: Signal,
        build: impl FnOnce(Client) -> Result<E, ExporterBuildError>,
    ) -> anyhow::Result<Option<BackoffExporter<E>>> {
        let Some(collector) = signal.collector(self.environment) else { return Ok(None) };
        let url = &collector.url;
        let timeout = collector.timeout;
        // The path differs between signals, and may contain a secret.
        let origin = url.scheme().zip(url.authority());
        let origin = origin.map(|(scheme, address)| format!("{scheme}://{address}"));
        let client = Client::new(Link::to(collector), signal, origin.unwrap_or_default(), timeout);
        let exporter = build(client.clone());
        let exporter = exporter.with_context(|| format!("exporting {}", signal.name()))?;
        Ok(Some(BackoffExporter::new(exporter, client, self.outages.clone())))
    }
}

/// Points an exporter at a client. The library only encodes and compresses, because its own
/// transports hide throttling and partial success.
fn using<B: WithExportConfig + WithHttpConfig>(builder: B, client: Client) -> B {
    builder
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint("http://collector")
        .with_http_client(client)
        .with_retry_policy(RetryPolicy::disabled())
}
