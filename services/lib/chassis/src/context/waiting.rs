//! Reports what a process is waiting for. A system may wait on purpose, for example for a majority.
//! Unless it says why it is waiting and how to end the wait, it looks as if it has hung.
//!
//! A role explains itself with [`Services::explained_by`](crate::Services::explained_by). The text
//! goes to the log, to observers such as the console, to `/health`, and into the responses of
//! `grpc.health.v1`, where `ensemble up` and `ensemble ps` read it.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{HeaderName, HeaderValue};
use opentelemetry::metrics::Meter;
use proto::ensemble::observe::v1::Twins;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::metadata::BinaryMetadataValue;

use crate::base::{advice, disk};
use crate::client::health::{TRANSFER_WAIT_KEY, WAITING_KEY};
use crate::driver::faults::InjectedFaults;
use crate::driver::inbox::SharedMonitor;
use crate::telemetry::events::Events;
use crate::telemetry::{names, observe};

const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
const STALLED_DISK: &str = "waits for its disk, which does not respond; check the disk";
const INTERVAL: Duration = Duration::from_secs(1);
/// In bytes. The text must fit in a header, and it may quote a peer.
const TEXT_LIMIT: usize = 1_000;

/// Returns what the process waits for, if it waits.
pub(crate) type Explain =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Option<String>> + Send>> + Send + Sync>;

/// What the process waits for. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waiting {
    text: watch::Sender<String>,
    monitor: Arc<OnceLock<SharedMonitor>>,
    pub(crate) twins: watch::Sender<Twins>,
}

impl Waiting {
    /// Empty if the process does not wait.
    pub(crate) fn text(&self) -> String {
        self.text.borrow().clone()
    }

    /// Reports a stalled disk as a metric. Peers can't, because the process still answers pings.
    pub(crate) fn export(&self, meter: &Meter) {
        let text = self.text.clone();
        observe(meter, names::DISK_STALLED, "1 while the disk does not respond.", move |gauge| {
            gauge.observe(f64::from(text.borrow().starts_with(STALLED_DISK)), &[]);
        });
    }

    /// Lets health checks tell clients when their requests are waiting for a slow link.
    pub(crate) fn report_transfers(&self, monitor: SharedMonitor) {
        let _ = self.monitor.set(monitor);
    }

    /// While bulk data is crossing a slow link, returns how much longer a request should wait.
    /// Giving up on the request meanwhile would only put a second copy on that link.
    ///
    /// A node with a stalled disk gets no extra time. It falls behind and keeps receiving bulk
    /// data, so it would otherwise hold on to its clients for as long as the stall lasts.
    pub(crate) fn transfer_wait(&self) -> Option<Duration> {
        let monitor = self.monitor.get().filter(|_| !self.text().starts_with(STALLED_DISK))?;
        monitor.lock().transfer_wait(monitor.now())
    }

    /// The headers to add to the response to a request with this path.
    pub(crate) fn headers_for(&self, path: &str) -> Vec<(HeaderName, HeaderValue)> {
        if path != HEALTH_CHECK {
            return Vec::new();
        }
        self.text_header().into_iter().chain(self.transfer_header()).collect()
    }

    fn transfer_header(&self) -> Option<(HeaderName, HeaderValue)> {
        let wait_ms = self.transfer_wait()?.as_millis() as u64;
        Some((HeaderName::from_static(TRANSFER_WAIT_KEY), wait_ms.into()))
    }

    fn text_header(&self) -> Option<(HeaderName, HeaderValue)> {
        if self.text.borrow().is_empty() {
            return None;
        }
        let value = BinaryMetadataValue::from_bytes(self.text().as_bytes());
        let value = HeaderValue::from_bytes(value.as_encoded_bytes()).ok()?;
        Some((HeaderName::from_static(WAITING_KEY), value))
    }

    /// Keeps the text up to date. A wait is reported only after a whole interval, because every
    /// start and every election involves a short one.
    pub(crate) async fn track(
        self,
        explain: Option<Explain>,
        events: Events,
        faults: InjectedFaults,
    ) {
        let mut previous = String::new();
        let mut disk_progress = None;
        loop {
            sleep(INTERVAL).await;
            let before = std::mem::replace(&mut disk_progress, disk::progress());
            let is_disk_stalled = before.is_some() && before == disk_progress;
            let verdict = self.twins.borrow().verdict.clone();
            let text = match &explain {
                _ if verdict.is_some() => Ok(verdict),
                _ if is_disk_stalled => Ok(Some(STALLED_DISK.into())),
                Some(explain) => timeout(INTERVAL, explain()).await,
                None => Ok(None),
            };
            let Ok(text) = text else { continue };
            let mut text = text.unwrap_or_default();
            text.truncate(text.floor_char_boundary(TEXT_LIMIT));
            // A role cannot tell an injected fault from a real one, so its remedy may not help.
            if !text.is_empty() && !faults.injections().is_empty() {
                text = format!("{text}; first, end its injected faults {}", advice::heal());
            }
            let text = advice::adapt(&text);
            let is_lasting = text.is_empty() || !previous.is_empty();
            if is_lasting && text != *self.text.borrow() {
                events.publish(if text.is_empty() { "is no longer waiting" } else { &text });
                self.text.send_replace(text.clone());
            }
            previous = text;
        }
    }
}
