//! Export of traces and metrics by OTLP/gRPC. While the collector is unavailable, data is dropped,
//! attempts back off exponentially, and the problem is logged only once.

use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::Context as _;
use opentelemetry_otlp::{MetricExporter, RetryPolicy, SpanExporter, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::Temporality;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanExporter as ExportSpans,
};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::client::Backoff;
use crate::client::channel::{Connector, needs_tls};
use crate::process::settings::Environment;

/// The endpoint for both signals.
const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
/// Timeout of an export if `OTEL_EXPORTER_OTLP_TIMEOUT` is not set.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long spans are batched if `OTEL_BSP_SCHEDULE_DELAY` is not set.
const SPANS_DELAY: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signal {
    Traces,
    Metrics,
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
        })
    }
}

impl Signal {
    /// Returns the variable with the endpoint of this signal, and the one that disables it.
    fn variables(self) -> (&'static str, &'static str) {
        match self {
            Self::Traces => ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_TRACES_EXPORTER"),
            Self::Metrics => ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "OTEL_METRICS_EXPORTER"),
        }
    }

    /// Returns the endpoint and the variable that sets it, or `None` if this signal is not
    /// exported.
    pub(super) fn endpoint(self, environment: &Environment) -> Option<(&'static str, &str)> {
        let (specific, switch) = self.variables();
        let off = environment.get("OTEL_SDK_DISABLED") == Some("true")
            || environment.get(switch) == Some("none");
        let set = |variable| Some((variable, environment.get(variable)?));
        set(specific).or_else(|| set(ENDPOINT)).filter(|_| !off)
    }

    pub(super) fn check(self, environment: &Environment, has_tls: bool) -> anyhow::Result<()> {
        let Some((variable, url)) = self.endpoint(environment) else { return Ok(()) };
        let uses_tls = needs_tls(url).with_context(|| variable)?;
        anyhow::ensure!(
            has_tls || !uses_tls,
            "{variable}={url}: mutual TLS needs certificates; set ENSEMBLE_TLS_DIR, or use http://HOST:PORT"
        );
        Ok(())
    }
}

fn timeout(environment: &Environment) -> Duration {
    let millis = environment.get("OTEL_EXPORTER_OTLP_TIMEOUT").and_then(|text| text.parse().ok());
    millis.map_or(EXPORT_TIMEOUT, Duration::from_millis)
}

/// Retries only once, so that the process can exit quickly.
fn retry() -> RetryPolicy {
    RetryPolicy::recommended().with_max_retries(1)
}

/// Creates the span processor, or returns `None` if traces are not exported.
pub(super) fn spans(
    environment: &Environment,
    connector: &Connector,
) -> anyhow::Result<Option<BatchSpanProcessor>> {
    let Some((variable, url)) = Signal::Traces.endpoint(environment) else { return Ok(None) };
    let channel = connector.connect_lazily(url, timeout(environment)).with_context(|| variable)?;
    let exporter = SpanExporter::builder()
        .with_tonic()
        .with_channel(channel.into_inner())
        .with_retry_policy(retry())
        .build()
        .with_context(|| format!("{variable}={url}"))?;
    let mut config = BatchConfigBuilder::default();
    if environment.get("OTEL_BSP_SCHEDULE_DELAY").is_none() {
        config = config.with_scheduled_delay(SPANS_DELAY);
    }
    let exporter = BackoffExporter::new(Signal::Traces, url, exporter);
    Ok(Some(BatchSpanProcessor::builder(exporter).with_batch_config(config.build()).build()))
}

/// Creates the metric exporter, or returns `None` if metrics are not exported.
pub(super) fn metrics(
    environment: &Environment,
    connector: &Connector,
) -> anyhow::Result<Option<BackoffExporter<MetricExporter>>> {
    let Some((variable, url)) = Signal::Metrics.endpoint(environment) else { return Ok(None) };
    let channel = connector.connect_lazily(url, timeout(environment)).with_context(|| variable)?;
    let exporter = MetricExporter::builder()
        .with_tonic()
        .with_channel(channel.into_inner())
        .with_retry_policy(retry())
        .build()
        .with_context(|| format!("{variable}={url}"))?;
    Ok(Some(BackoffExporter::new(Signal::Metrics, url, exporter)))
}

/// An exporter that backs off while the collector is unavailable.
#[derive(Debug)]
pub(super) struct BackoffExporter<E> {
    exporter: E,
    signal: Signal,
    url: String,
    outage: Mutex<Option<Outage>>,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Instant,
    backoff: Backoff,
    until: Instant,
}

impl<E> BackoffExporter<E> {
    fn new(signal: Signal, url: &str, exporter: E) -> Self {
        Self { exporter, signal, url: url.to_owned(), outage: Mutex::default() }
    }

    /// Exports data unless the backoff is active. Always returns `Ok` because it logs errors
    /// itself.
    async fn attempt(
        &self,
        now: Instant,
        export: impl Future<Output = OTelSdkResult>,
    ) -> OTelSdkResult {
        let outage = *self.outage.lock().expect("not poisoned");
        if outage.is_some_and(|outage| now < outage.until) {
            return Ok(());
        }
        let signal = self.signal;
        let url = &self.url;
        let new_outage = match export.await {
            Ok(()) => {
                if let Some(Outage { since, .. }) = outage {
                    let lost_for = now.saturating_duration_since(since);
                    info!(%url, ?lost_for, "exporting {signal} again");
                }
                None
            }
            Err(error) => {
                if outage.is_none() {
                    warn!(
                        %url, %error,
                        "cannot export {signal}; they are lost until the collector responds"
                    );
                }
                Some(Outage::after(outage, now))
            }
        };
        *self.outage.lock().expect("not poisoned") = new_outage;
        Ok(())
    }
}

impl Outage {
    fn after(before: Option<Self>, now: Instant) -> Self {
        let mut backoff = before.map_or(BACKOFF, |before| before.backoff);
        let until = now + backoff.next_delay();
        Self { since: before.map_or(now, |before| before.since), backoff, until }
    }
}

impl<E: ExportSpans> ExportSpans for BackoffExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.attempt(Instant::now(), self.exporter.export(batch)).await
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

impl<E: PushMetricExporter> PushMetricExporter for BackoffExporter<E> {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        self.attempt(Instant::now(), self.exporter.export(metrics)).await
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn temporality(&self) -> Temporality {
        self.exporter.temporality()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use opentelemetry_sdk::error::OTelSdkError;

    use super::*;

    #[test]
    fn signal_variable_overrides_the_common_endpoint() {
        let environment = |variables: &[(&str, &str)]| {
            let to_owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            variables.iter().map(to_owned).collect::<Environment>()
        };
        let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://127.0.0.1:1");
        let metrics = ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://127.0.0.1:2");
        let both = (ENDPOINT, "http://127.0.0.1:3");
        let urls = |variables: &[(&str, &str)]| {
            let environment = environment(variables);
            [Signal::Traces, Signal::Metrics]
                .map(|signal| signal.endpoint(&environment).map(|(_, url)| url.to_owned()))
        };
        let some = |one: Option<(&str, &str)>| one.map(|(_, url)| url.to_owned());
        for (variables, expected) in [
            (&[][..], [None, None]),
            (&[both], [Some(both), Some(both)]),
            (&[traces], [Some(traces), None]),
            (&[metrics, both], [Some(both), Some(metrics)]),
            (&[traces, both], [Some(traces), Some(both)]),
            (&[both, ("OTEL_METRICS_EXPORTER", "none")], [Some(both), None]),
            (&[traces, ("OTEL_SDK_DISABLED", "true")], [None, None]),
        ] {
            assert_eq!(urls(variables), expected.map(some), "{variables:?}");
        }
        for (url, has_tls, expected) in [
            ("http://127.0.0.1:4317", false, None),
            ("http://127.0.0.1:4317/", true, None),
            ("https://127.0.0.1:4317", true, None),
            ("https://127.0.0.1:4317", false, Some("set ENSEMBLE_TLS_DIR")),
            ("127.0.0.1:4317", false, Some("use http://HOST:PORT")),
            ("http://", false, Some("use http://HOST:PORT")),
            ("grpc://127.0.0.1:4317", true, Some("use http://HOST:PORT")),
        ] {
            let environment = environment(&[(traces.0, url)]);
            let error = Signal::Traces.check(&environment, has_tls).err();
            let error = error.map(|error| format!("{error:#}"));
            match (&error, expected) {
                (None, None) => (),
                (Some(error), Some(expected)) => {
                    assert!(error.starts_with(traces.0) && error.contains(expected), "{error}");
                }
                _ => panic!("{url}: {error:?}"),
            }
        }
    }

    /// Returns the number of attempts when there is something to export each second.
    async fn attempts(
        exporter: &BackoffExporter<()>,
        from: Instant,
        seconds: u64,
        is_available: bool,
    ) -> u64 {
        let attempts = AtomicU64::new(0);
        for second in 0..seconds {
            let export = async {
                attempts.fetch_add(1, Ordering::Relaxed);
                let down = || OTelSdkError::InternalFailure("the collector is down".to_owned());
                is_available.then_some(()).ok_or_else(down)
            };
            assert!(exporter.attempt(from + Duration::from_secs(second), export).await.is_ok());
        }
        attempts.into_inner()
    }

    #[tokio::test]
    async fn export_backs_off_while_the_collector_is_down() {
        let exporter = BackoffExporter::new(Signal::Traces, "http://127.0.0.1:1", ());
        let started = Instant::now();
        // Without jitter: after 0, 1, 3, 7, 15 and 31 seconds, then every 30 seconds.
        let failed = attempts(&exporter, started, 100, false).await;
        assert!((8..=11).contains(&failed), "{failed}");
        // The next attempt is due within 30 seconds, and its success ends the backoff.
        let exported = attempts(&exporter, started + Duration::from_secs(100), 100, true).await;
        assert!((70..=100).contains(&exported), "{exported}");
    }
}
