//! Exports traces, metrics and logs over OTLP. All three go to the user's collector, and traces
//! also go to the console. Each export has a bounded queue and its own thread, so a slow
//! destination never delays a request.
//!
//! - `connection.rs`: gRPC and HTTP connections to the collector, with or without TLS.
//! - `outage.rs`: the retries and the single warning while a destination is down.
//! - `settings.rs`: the standard `OTEL_*` variables.
//! - `shared_spans.rs`: how a console receives its own spans, and those of other machines.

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
    WithExportConfig, WithHttpConfig, WithTonicConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::{self, BatchLogProcessor, SdkLoggerProvider};
use opentelemetry_sdk::metrics::{MeterProviderBuilder, PeriodicReader, SdkMeterProvider};
use opentelemetry_sdk::trace::{self, BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider};
use opentelemetry_semantic_conventions::resource::SERVICE_INSTANCE_ID;
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use self::connection::HttpClient;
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
        let exporter = exporters.to_collector(Signal::Metrics, |link| match link {
            Link::Grpc(grpc) => grpc.apply(MetricExporter::builder().with_tonic()).build(),
            Link::Http(http) => http.apply(MetricExporter::builder().with_http()).build(),
        })?;
        let pushes_metrics = exporter.is_some();
        if let Some(exporter) = exporter {
            let interval = number_or(environment, "OTEL_METRIC_EXPORT_INTERVAL", 60_000);
            let reader = PeriodicReader::builder(exporter);
            metrics =
                metrics.with_reader(reader.with_interval(Duration::from_millis(interval)).build());
        }
        let exporter = exporters.to_collector(Signal::Logs, |link| match link {
            Link::Grpc(grpc) => grpc.apply(LogExporter::builder().with_tonic()).build(),
            Link::Http(http) => http.apply(LogExporter::builder().with_http()).build(),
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
        let collector = self.to_collector(Signal::Traces, |link| match link {
            Link::Grpc(grpc) => grpc.apply(SpanExporter::builder().with_tonic()).build(),
            Link::Http(http) => http.apply(SpanExporter::builder().with_http()).build(),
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
        let channel = channel.into_inner();
        let grpc = GrpcLink { channel, headers: HeaderMap::new(), timeout: CONSOLE_TIMEOUT };
        let exporter = grpc.apply(SpanExporter::builder().with_tonic()).build()?;
        let outages = self.outages.clone();
        Ok(BackoffExporter::new(exporter, Signal::Traces, url.to_owned(), None, outages))
    }

    /// Returns the exporter that `build` creates, or `None` if the signal has no collector.
    fn to_collector<E>(
        &self,
        signal: Signal,
        build: impl FnOnce(Link) -> Result<E, ExporterBuildError>,
    ) -> anyhow::Result<Option<BackoffExporter<E>>> {
        let Some(collector) = signal.collector(self.environment) else { return Ok(None) };
        let collector = Arc::new(collector);
        let timeout = collector.timeout;
        let url = &collector.url;
        let client = collector.is_http.then(|| HttpClient::new(collector.clone()));
        let link = match client.clone() {
            Some(client) => Link::Http(HttpLink { client, url: url.to_string(), timeout }),
            None => {
                let channel = connection::grpc_channel(collector.clone());
                Link::Grpc(GrpcLink { channel, headers: collector.headers.clone(), timeout })
            }
        };
        let exporter = build(link).with_context(|| format!("exporting {}", signal.name()))?;
        // The path differs between signals, and may contain a secret.
        let origin = url.scheme().zip(url.authority());
        let origin = origin.map(|(scheme, address)| format!("{scheme}://{address}"));
        let outages = self.outages.clone();
        Ok(Some(BackoffExporter::new(
            exporter,
            signal,
            origin.unwrap_or_default(),
            client,
            outages,
        )))
    }
}

/// How an exporter reaches its destination.
enum Link {
    Grpc(GrpcLink),
    Http(HttpLink),
}

struct GrpcLink {
    channel: Channel,
    headers: HeaderMap,
    timeout: Duration,
}

impl GrpcLink {
    fn apply<B: WithExportConfig + WithTonicConfig>(self, builder: B) -> B {
        let metadata = MetadataMap::from_headers(self.headers);
        // The exporter adds the headers in the environment to every request, wherever it goes.
        let replace_headers = move |mut request: tonic::Request<()>| {
            *request.metadata_mut() = metadata.clone();
            Ok(request)
        };
        builder
            .with_protocol(Protocol::Grpc)
            .with_channel(self.channel)
            .with_interceptor(replace_headers)
            .with_timeout(self.timeout)
            .with_retry_policy(retry_once())
    }
}

struct HttpLink {
    client: HttpClient,
    url: String,
    timeout: Duration,
}

impl HttpLink {
    fn apply<B: WithExportConfig + WithHttpConfig>(self, builder: B) -> B {
        builder
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(self.url)
            .with_http_client(self.client)
            .with_timeout(self.timeout)
            .with_retry_policy(retry_once())
    }
}

/// The exporter's own retry waits for as long as an overloaded collector asks. `outage.rs` makes
/// the further attempts, because a shutdown can't interrupt these.
fn retry_once() -> RetryPolicy {
    RetryPolicy::recommended().with_max_retries(1)
}
