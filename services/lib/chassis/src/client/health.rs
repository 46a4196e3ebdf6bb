//! The health of a process: a client for `grpc.health.v1`, and the page `/health`.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode, header};
use tokio::sync::watch;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::client::channel::Connector;
use crate::{Shutdown, Tls};

/// The name of the health status that covers all services. It is the same for all systems, so that
/// all pods have the same probes.
pub const READINESS: &str = "readiness";

/// The health of a process or of one of its services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It accepts requests.
    Serving,
    /// It is starting or stopping.
    NotServing,
}

/// The page `/health` of every HTTP port. It has the same status as [`READINESS`].
#[derive(Clone)]
pub(crate) struct Page {
    /// The services that can be alive without being ready.
    pub(crate) ready: Arc<[(&'static str, watch::Receiver<bool>)]>,
    pub(crate) shutdown: Shutdown,
}

impl Page {
    pub(crate) const PATH: &str = "/health";

    /// Returns 200 if the process can serve requests, and 503 with the reason otherwise.
    pub(crate) fn respond(&self, method: &Method) -> Response {
        if ![Method::GET, Method::HEAD].contains(method) {
            return (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD")])
                .into_response();
        }
        let (status, text) = match self.ready.iter().find(|(_, ready)| !*ready.borrow()) {
            _ if self.shutdown.is_requested() => {
                (StatusCode::SERVICE_UNAVAILABLE, "stopping\n".to_owned())
            }
            Some((name, _)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{name} is not ready\n")),
            None => (StatusCode::OK, "ready\n".to_owned()),
        };
        let text = if method == Method::HEAD { String::new() } else { text };
        (status, [(header::CACHE_CONTROL, "no-store")], text).into_response()
    }
}

/// Checks the process at `address`, or one of its services if `service` is not empty. For
/// [`READINESS`], a server that is not ours is checked as a whole.
///
/// # Errors
///
/// The process cannot be reached before the deadline, returns an error, or does not have the
/// service.
pub async fn check(
    address: SocketAddr,
    tls_dir: Option<&Path>,
    service: &str,
    deadline: Duration,
) -> anyhow::Result<Status> {
    let connector = Connector::new(tls_dir.map(Tls::read).transpose()?);
    // An unspecified address, such as 0.0.0.0, can be listened on but not connected to.
    let mut address = address;
    if address.ip().is_unspecified() {
        address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    let channel = connector.connect(&address.to_string(), deadline).await?;
    let mut request = tonic::Request::new(HealthCheckRequest { service: service.into() });
    request.set_timeout(deadline);
    let mut client = HealthClient::new(channel);
    let answer = tokio::time::timeout(deadline, client.check(request))
        .await
        .map_err(|_| anyhow::anyhow!("{address}: no answer within {deadline:?}"))?;
    match answer {
        Ok(answer) if answer.get_ref().status() == ServingStatus::Serving => Ok(Status::Serving),
        Ok(_) => Ok(Status::NotServing),
        Err(status) if status.code() == Code::NotFound && service == READINESS => {
            Box::pin(check(address, tls_dir, "", deadline)).await
        }
        Err(status) if status.code() == Code::NotFound => {
            anyhow::bail!("{address}: has no service {service}")
        }
        Err(status) => anyhow::bail!("{address}: {}", status.message()),
    }
}
