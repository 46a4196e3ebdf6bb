//! Watches a process's views and events through its observe service.

use std::pin::Pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chassis::client::channel::{Connector, describe, record_failed_connect};
use chassis::client::request;
use chassis::telemetry::Span;
use proto::ensemble::observe::v1::observe_service_client::ObserveServiceClient;
use proto::ensemble::observe::v1::watch_response::Payload;
use proto::ensemble::observe::v1::{PingRequest, PingResponse, WatchRequest};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;

use crate::{Failure, Node};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest time between two views.
const VIEW_INTERVAL_MS: u32 = 50;

/// An update from a process, with the identity of the process.
#[derive(Clone, Debug)]
pub struct Report {
    /// The system and the name of the node, such as `raft/1`.
    pub key: String,
    /// The address at which it is watched.
    pub address: String,
    /// When its process started, in milliseconds since 1970.
    pub started: u64,
    /// Whether a fault of the network is injected into it.
    pub is_faulty: bool,
    /// Its state or an event.
    pub update: Update,
}

/// The state of a process, or something that happened in it.
#[derive(Clone, Debug)]
pub enum Update {
    /// Its new view.
    View(Value),
    /// An event, such as `became leader in term 3`.
    Event(String),
}

/// Reports the updates of the process at an address, until the connection ends or the receiver of
/// the reports is dropped.
pub async fn watch(
    connector: &Connector,
    system: &str,
    address: &str,
    reports: &mpsc::Sender<Report>,
) -> anyhow::Result<()> {
    let channel = connector.connect(address, CONNECT_TIMEOUT).await?;
    let request = WatchRequest { interval_ms: Some(VIEW_INTERVAL_MS), ..WatchRequest::default() };
    let mut responses = ObserveServiceClient::new(channel).watch(request).await?.into_inner();
    let mut is_faulty = false;
    while let Some(response) = responses.next().await.transpose()? {
        let update = match response.payload {
            Some(Payload::View(view)) => Update::View(serde_json::from_str(&view)?),
            Some(Payload::Event(event)) => Update::Event(event),
            Some(Payload::Faults(faults)) => {
                is_faulty = faults != "[]";
                continue;
            }
            Some(
                Payload::Missed(_)
                | Payload::Traffic(_)
                | Payload::Log(_)
                | Payload::MissedLogs(_)
                | Payload::Ready(_)
                | Payload::Spans(_)
                | Payload::Waiting(_),
            )
            | None => continue,
        };
        let key = format!("{system}/{}", response.node);
        let started = now().saturating_sub(response.since_start_us / 1_000);
        reports
            .send(Report { key, address: address.to_owned(), started, is_faulty, update })
            .await?;
    }
    Ok(())
}

/// Returns the current view of a process. Boxed, because an `async fn` would be compiled again in
/// each system's crate.
///
/// # Errors
///
/// The process does not report its view before the deadline.
pub fn view(
    connector: Connector,
    address: String,
    deadline: Duration,
) -> Pin<Box<dyn Future<Output = anyhow::Result<Value>> + Send>> {
    Box::pin(async move {
        let channel = connector.connect(&address, deadline).await?;
        let request = request(WatchRequest::default(), deadline);
        let watching = async {
            let mut responses =
                ObserveServiceClient::new(channel).watch(request).await?.into_inner();
            while let Some(response) = responses.next().await.transpose()? {
                if let Some(Payload::View(view)) = response.payload {
                    return Ok(serde_json::from_str(&view)?);
                }
            }
            anyhow::bail!("{address} did not report its state")
        };
        // This call only prepares a command's request, so the trace shows it only if it fails.
        let started = SystemTime::now();
        let view = tokio::time::timeout(deadline, Span::unsampled().scope(watching)).await;
        view.unwrap_or_else(|elapsed| Err(elapsed.into())).inspect_err(|error| {
            record_failed_connect(&address, started, format!("{address}: {}", describe(error)));
        })
    })
}

/// Asks the process at an address who it is. Returns `None` unless one of ours responds.
pub async fn identify(connector: &Connector, address: &str) -> Option<PingResponse> {
    let ping = async {
        let channel = connector.connect(address, CONNECT_TIMEOUT).await.ok()?;
        let response = ObserveServiceClient::new(channel).ping(PingRequest {}).await;
        Some(response.ok()?.into_inner())
    };
    tokio::time::timeout(CONNECT_TIMEOUT, ping).await.ok()?
}

/// Parses the view that a node has reported.
///
/// # Errors
///
/// The view doesn't have the shape of `V`.
pub fn parse<V: DeserializeOwned>(node: &Node, view: Value) -> Result<V, Failure> {
    serde_json::from_value(view).map_err(|error| {
        Failure::new(format!("cannot parse the state of {}: {error}", node.service))
            .remedy("use the same version of `ensemble` as the node")
    })
}

/// Milliseconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}
