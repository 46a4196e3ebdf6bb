//! Watches what a process shows.

use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chassis::client::channel::Connector;
use chassis::client::request;
use proto::ensemble::observe::v1::WatchRequest;
use proto::ensemble::observe::v1::observe_service_client::ObserveServiceClient;
use proto::ensemble::observe::v1::watch_response::Seen;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest time between two views.
const VIEW_INTERVAL_MS: u32 = 50;

/// What a process showed.
#[derive(Clone, Debug)]
pub struct Report {
    /// The system and the name of the node, such as `raft/1`.
    pub key: String,
    /// The address at which it is watched.
    pub address: String,
    /// When its process started, in milliseconds since 1970.
    pub started: u64,
    /// Its state or an event.
    pub shown: Shown,
}

/// The state of a process, or something that happened in it.
#[derive(Clone, Debug)]
pub enum Shown {
    /// Its new view.
    View(Value),
    /// An event, such as `became leader in term 3`.
    Event(String),
}

/// Reports what the process at an address shows, until the connection ends or the receiver of the
/// reports is dropped.
pub async fn watch(
    connector: &Connector,
    system: &str,
    address: &str,
    reports: &mpsc::Sender<Report>,
) -> anyhow::Result<()> {
    let channel = connector.connect(address, CONNECT_TIMEOUT).await?;
    let request = WatchRequest { interval_ms: Some(VIEW_INTERVAL_MS), ..WatchRequest::default() };
    let mut seen = ObserveServiceClient::new(channel).watch(request).await?.into_inner();
    while let Some(response) = seen.next().await.transpose()? {
        let shown = match response.seen {
            Some(Seen::View(view)) => Shown::View(serde_json::from_str(&view)?),
            Some(Seen::Event(event)) => Shown::Event(event),
            Some(
                Seen::Missed(_)
                | Seen::Traffic(_)
                | Seen::Log(_)
                | Seen::MissedLogs(_)
                | Seen::Ready(_),
            )
            | None => continue,
        };
        let key = format!("{system}/{}", response.node);
        let started = now().saturating_sub(response.since_start_us / 1_000);
        reports.send(Report { key, address: address.to_owned(), started, shown }).await?;
    }
    Ok(())
}

/// Returns the state that a process shows. Boxed, because each system would compile an `async fn`
/// again.
///
/// # Errors
///
/// The process does not show its state before the deadline.
pub fn view(
    connector: Connector,
    address: String,
    deadline: Duration,
) -> Pin<Box<dyn Future<Output = anyhow::Result<Value>> + Send>> {
    Box::pin(async move {
        let channel = connector.connect(&address, deadline).await?;
        let request = request(WatchRequest::default(), deadline);
        let watching = async {
            let mut seen = ObserveServiceClient::new(channel).watch(request).await?.into_inner();
            while let Some(response) = seen.next().await.transpose()? {
                if let Some(Seen::View(view)) = response.seen {
                    return Ok(serde_json::from_str(&view)?);
                }
            }
            anyhow::bail!("{address} reports no state")
        };
        tokio::time::timeout(deadline, watching).await?
    })
}

/// Milliseconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}
