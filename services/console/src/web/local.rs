//! Serves one page without a cluster and without a login, such as the simulator.

use std::convert::Infallible;
use std::time::Duration;

use axum::{Router, middleware};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::time::sleep;

use super::{page, session};

/// The time between two attempts to accept a connection, for example without file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves `routes` and the files of the console on a listener on loopback. Rejects requests from
/// other sites, and adds the security headers.
pub async fn serve_page(listener: TcpListener, routes: Router) -> Infallible {
    let router = routes
        .fallback_service(page::files())
        .layer(middleware::from_fn_with_state(false, session::reject_cross_site))
        .layer(middleware::map_response(page::add_security_headers));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let service = TowerToHyperService::new(router.clone());
        tokio::spawn(async move {
            Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
        });
    }
}
