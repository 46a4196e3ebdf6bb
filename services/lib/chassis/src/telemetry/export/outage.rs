//! Keeps telemetry while its destination is unavailable, as during a collector's restart.
//!
//! An exporter retries its batch, and newer data waits in the SDK's bounded queue meanwhile. Data
//! that the destination rejects is dropped. A single warning covers traces, metrics and logs.

use std::collections::BTreeSet;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::logs::{LogBatch, LogExporter};
use opentelemetry_sdk::metrics::Temporality;
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use tokio::time::Instant;
use tracing::{info, warn};

use super::client::{Client, Failure};
use crate::client::Backoff;

/// The delay stays short, because the queue may be full, and then new traces lose spans until the
/// next attempt.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// How long one batch is retried.
const RETRY_LIMIT: Duration = Duration::from_secs(300);

/// What all exporters of a process share.
#[derive(Debug, Default)]
pub(super) struct Outages {
    /// The destinations that have accepted nothing since their last warning.
    warned: Mutex<BTreeSet<String>>,
    is_stopping: Mutex<bool>,
    stopped: Condvar,
}

impl Outages {
    /// Ends the retries, which would delay the exit, and the warnings, so that the last line of the
    /// log says why the process has stopped.
    pub(super) fn stop(&self) {
        *self.is_stopping.lock().expect("not poisoned") = true;
        self.stopped.notify_all();
    }

    fn is_stopping(&self) -> bool {
        *self.is_stopping.lock().expect("not poisoned")
    }

    /// Blocks the thread, which the SDK has started for one exporter.
    fn wait_unless_stopping(&self, delay: Duration) {
        let is_stopping = self.is_stopping.lock().expect("not poisoned");
        drop(self.stopped.wait_timeout_while(is_stopping, delay, |is_stopping| !*is_stopping));
    }

    /// Records a failure. Returns whether it deserves a warning.
    fn add(&self, url: &str) -> bool {
        let is_new = self.warned.lock().expect("not poisoned").insert(url.to_owned());
        is_new && !self.is_stopping()
    }

    /// Records a success. Returns whether there was a warning before it.
    fn clear(&self, url: &str) -> bool {
        let had_warning = self.warned.lock().expect("not poisoned").remove(url);
        had_warning && !self.is_stopping()
    }
}

/// An exporter that retries with backoff while its destination is unavailable.
#[derive(Debug)]
pub(super) struct BackoffExporter<E> {
    exporter: E,
    client: Client,
    outages: Arc<Outages>,
    /// When the exports began to fail. Each signal has its own time, because a backend such as
    /// Jaeger accepts only one of them.
    failing_since: Mutex<Option<Instant>>,
}

impl<E> BackoffExporter<E> {
    pub(super) fn new(exporter: E, client: Client, outages: Arc<Outages>) -> Self {
        Self { exporter, client, outages, failing_since: Mutex::default() }
    }

    /// Exports a batch, and retries it while the destination is unavailable. Always returns `Ok`,
    /// because it logs errors itself.
    async fn retry<F: Future<Output = OTelSdkResult>>(
        &self,
        export: impl Fn() -> F,
    ) -> OTelSdkResult {
        let deadline = Instant::now() + RETRY_LIMIT;
        let mut backoff = BACKOFF;
        loop {
            // An attempt that began before the shutdown is not yet the last one.
            let is_last = self.outages.is_stopping() || deadline <= Instant::now();
            let started = Instant::now();
            let Err(error) = export().await else { break };
            let retry_after = self.on_failure(error.to_string(), started);
            let Some(retry_after) = retry_after.filter(|_| !is_last) else { return Ok(()) };
            self.outages.wait_unless_stopping(retry_after.clamp(backoff.next_delay(), RETRY_LIMIT));
        }
        let failing_since = self.failing_since.lock().expect("not poisoned").take();
        if self.outages.clear(&self.client.url)
            && let Some(outage) = failing_since.map(|since| since.elapsed())
        {
            info!(url = %self.client.url, ?outage, "exporting {} again", self.client.signal.name());
        }
        Ok(())
    }

    /// Logs the first failure of an outage. If a retry may succeed, returns how long the
    /// destination has asked us to wait.
    fn on_failure(&self, error: String, started: Instant) -> Option<Duration> {
        let unsent = Failure { reason: error, retry_after: None };
        let Failure { reason: error, retry_after } = self.client.take_failure().unwrap_or(unsent);
        let url = &self.client.url;
        let signal = self.client.signal.name();
        let mut failing_since = self.failing_since.lock().expect("not poisoned");
        if failing_since.is_none() && self.outages.add(url) {
            match retry_after {
                Some(_) => warn!(%url, %error, "cannot export {signal}; retrying"),
                None => warn!(%url, %error, "cannot export {signal}; dropping what is rejected"),
            }
        }
        failing_since.get_or_insert(started);
        retry_after
    }
}

impl<E: SpanExporter> SpanExporter for BackoffExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.retry(|| self.exporter.export(batch.clone())).await
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

impl<E: LogExporter> LogExporter for BackoffExporter<E> {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        let records: Vec<_> = batch.iter().collect();
        self.retry(|| self.exporter.export(LogBatch::new(&records))).await
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

impl<E: PushMetricExporter> PushMetricExporter for BackoffExporter<E> {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        self.retry(|| self.exporter.export(metrics)).await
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
