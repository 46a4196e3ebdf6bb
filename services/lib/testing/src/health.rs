//! Health checks for tests that need only the status.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use chassis::client::health::report;
pub use chassis::client::health::{READINESS, Status};

/// Returns the status of a process's [`report`].
pub async fn check(
    address: SocketAddr,
    tls_dir: Option<&Path>,
    service: &str,
    deadline: Duration,
) -> anyhow::Result<Status> {
    Ok(report(address, tls_dir, service, deadline).await?.status)
}
