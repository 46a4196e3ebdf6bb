//! A `grpc.health.v1` client, which checks the health of another process.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::base::tls::Tls;
use crate::client::channel::{Channel, Connector};

/// The name of the health status that covers all services. It is the same for all systems, so that
/// all pods have the same probes.
pub const READINESS: &str = "readiness";
/// The metadata key under which a health check's response says what the process is waiting for.
pub(crate) const WAITING_KEY: &str = "ensemble-waiting-bin";
/// The metadata key for [`transfer_wait`], in milliseconds.
pub(crate) const TRANSFER_WAIT_KEY: &str = "ensemble-transfer-wait-ms";

/// The health of a process or of one of its services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It accepts requests.
    Serving,
    /// It is starting or stopping.
    NotServing,
}

/// The response to a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Whether it serves.
    pub status: Status,
    /// What the process waits for and how to end the wait, such as `waits for a majority; …`.
    pub waiting: Option<String>,
}

/// Checks the process at `address`, or one of its services if `service` is not empty. If a server
/// does not know [`READINESS`], its overall health is checked instead.
///
/// # Errors
///
/// The process cannot be reached before the deadline, returns an error, or does not have the
/// service.
pub async fn report(
    mut address: SocketAddr,
    tls_dir: Option<&Path>,
    service: &str,
    deadline: Duration,
) -> anyhow::Result<Report> {
    let connector = Connector::new(tls_dir.map(Tls::read).transpose()?);
    // An unspecified address, such as 0.0.0.0, can be listened on but not connected to.
    if address.ip().is_unspecified() {
        address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    report_through(&connector, &address.to_string(), service, deadline).await
}

/// Like [`report`], for a caller that has a connector.
pub async fn report_through(
    connector: &Connector,
    address: &str,
    service: &str,
    deadline: Duration,
) -> anyhow::Result<Report> {
    let channel = connector.connect(address, deadline).await?;
    let mut request = tonic::Request::new(HealthCheckRequest { service: service.into() });
    request.set_timeout(deadline);
    let mut client = HealthClient::new(channel);
    let response = tokio::time::timeout(deadline, client.check(request))
        .await
        .map_err(|_| anyhow::anyhow!("{address}: the check timed out after {deadline:?}"))?;
    match response {
        Ok(response) => {
            let is_serving = response.get_ref().status() == ServingStatus::Serving;
            let status = if is_serving { Status::Serving } else { Status::NotServing };
            let text =
                response.metadata().get_bin(WAITING_KEY).and_then(|value| value.to_bytes().ok());
            let printable = |text| String::from_utf8_lossy(text).replace(char::is_control, " ");
            Ok(Report { status, waiting: text.as_deref().map(printable) })
        }
        Err(status) if status.code() == Code::NotFound && service == READINESS => {
            Box::pin(report_through(connector, address, "", deadline)).await
        }
        Err(status) if status.code() == Code::NotFound => {
            anyhow::bail!("{address}: there is no service named '{service}'")
        }
        Err(status) => anyhow::bail!("{address}: {}", status.message()),
    }
}

/// Asks a node whether it is exchanging a long message with its peers over a slow link. If so,
/// returns how much longer its clients should wait before they ask again or give up.
pub(super) async fn transfer_wait(channel: Channel) -> Option<Duration> {
    // The check counts neither as the waiting request's progress nor as a part of its trace.
    let mut client = HealthClient::new(channel.into_inner());
    let response = client.check(HealthCheckRequest::default()).await.ok()?;
    let wait_ms = response.metadata().get(TRANSFER_WAIT_KEY)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(wait_ms))
}
