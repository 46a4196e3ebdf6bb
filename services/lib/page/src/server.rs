//! Serves one page, such as the simulator's, without a cluster and without a login.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::Router;
use axum::http::StatusCode;
use chassis::Environment;
use chassis::server::UserCheck;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::files::shared_files;
use crate::protection::{Hosts, protect};

/// The console's port, so that the same link works with either server.
pub const DEFAULT_PORT: u16 = 8080;
/// How long to wait after failing to accept a connection, as when file descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Listens on loopback at `port`. The default is the console's port, or any free one if it's taken.
///
/// # Errors
///
/// The chosen port is in use, or is not allowed.
pub async fn listen(port: Option<u16>) -> Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let wanted = port.unwrap_or(DEFAULT_PORT);
    let listener = match bind(wanted).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse && port.is_none() => bind(0).await,
        listener => listener,
    };
    listener.with_context(|| format!("cannot listen on port {wanted}; choose another with --port"))
}

/// Serves `routes` and the shared files on a listener on loopback, [protected](protect) from other
/// sites and from the machine's other users.
pub async fn serve(listener: TcpListener, routes: Router) -> Infallible {
    let reason = "this page accepts only requests to localhost or 127.0.0.1";
    let router = protect(routes.merge(shared_files()), Hosts::Loopback { reason });
    let admits_others = Environment::of_process().get("ENSEMBLE_OTHER_USERS") == Some("on");
    let users = UserCheck::new((Ipv4Addr::LOCALHOST, 0).into(), admits_others);
    let refusal = Router::new().fallback((StatusCode::FORBIDDEN, UserCheck::REFUSAL));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let service = TowerToHyperService::new(
            if users.admits(&stream) { &router } else { &refusal }.clone(),
        );
        tokio::spawn(async move {
            Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
        });
    }
}
