//! The server of a process: accepts a limited number of connections, serves gRPC, `/health` and
//! `/metrics` on one port, and drains before shutdown.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use axum::body::Body;
use axum::middleware::{self, Next};
use axum::response::IntoResponse as _;
use axum::{Router, extract};
use http::{HeaderValue, Request, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use proto::ensemble::faults::v1::fault_service_server::FaultServiceServer;
use proto::ensemble::observe::v1::observe_service_server::ObserveServiceServer;
use protocol::{NodeId, Protocol};
use rustix::net::sockopt;
use serde::Serialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{StreamExt as _, StreamMap};
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tracing::{debug, error, info, warn};

use crate::client::channel::Stream;
use crate::client::health::{self, READINESS};
use crate::driver::faults::FaultInjector;
use crate::process::role::{listen_error, refuse_clear_text, refuse_public_address};
use crate::server::middleware::Calls;
use crate::server::observe::{Observer, ViewRequest};
use crate::telemetry::Telemetry;
use crate::{Chassis, Inbox, Services, Shutdown, Switch, Tls};

/// A connection is closed if its TLS handshake or first request takes longer.
const FIRST_REQUEST_DEADLINE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
const KEEP_ALIVE_DEADLINE: Duration = Duration::from_secs(10);
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for an address that no interface has. The value exceeds 10 s because Docker
/// then resets its restart backoff. Docker also needs time to restart a host: it does not restart a
/// process that ends before.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(12);
const ADDRESS_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How often metrics are refreshed if they are pushed to a collector.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const STREAM_LIMIT: u32 = 1024;
/// HTTP/2 flow control window of a stream, in bytes.
const WINDOW: u32 = 1 << 20;

impl Chassis {
    /// Serves these services and runs a protocol until shutdown. `node` is the name of this process
    /// in its system, `peers` translates the names of its peers, `seen` receives each view, also
    /// before metrics are read, and `driver` runs the protocol.
    pub async fn serve_protocol<P: Protocol>(
        self,
        node: &str,
        services: Services,
        inbox: Inbox<P>,
        peers: impl Fn(&str) -> Option<NodeId> + Send + Sync + 'static,
        seen: impl Fn(P::View) + Send + Sync + 'static,
        driver: impl Future<Output = anyhow::Result<Infallible>>,
    ) -> anyhow::Result<()> {
        let seen = Arc::new(seen);
        let request_view: ViewRequest = Arc::new(move || {
            let (inbox, seen) = (inbox.clone(), seen.clone());
            Box::pin(async move {
                let view = inbox.view().await?;
                let json = serde_json::to_value(&view).ok();
                seen(view);
                json
            })
        });
        let mut services = self.with_observer(node, services, request_view.clone());
        if self.common.faults == Switch::On {
            if !self.common.bound(self.address).ip().is_loopback() {
                warn!("everybody who can reach this port can inject faults");
            }
            let injector = FaultInjector { faults: self.faults.clone(), names: Arc::new(peers) };
            services = services.with(FaultServiceServer::new(injector));
        }
        self.serve_refreshed(services, Some(request_view), driver).await
    }

    /// Serves these services until shutdown, for a role without a protocol. `node` is the name of
    /// this process in its system, and `view` returns what observers see.
    pub async fn serve_view<V: Serialize>(
        self,
        node: &str,
        services: Services,
        view: impl Fn() -> V + Send + Sync + 'static,
    ) -> anyhow::Result<()> {
        let view = Arc::new(move || serde_json::to_value(view()).ok());
        self.telemetry.export_view(view.clone());
        let request_view: ViewRequest = Arc::new(move || {
            let view = view();
            Box::pin(async move { view })
        });
        let services = self.with_observer(node, services, request_view);
        self.serve_refreshed(services, None, std::future::pending()).await
    }

    /// Serves like [`Self::serve_view`], for a role whose own port does not speak gRPC. `work`
    /// serves that port. It ends after shutdown is requested, and is cut after the grace period.
    pub async fn serve_view_beside<V: Serialize>(
        self,
        node: &str,
        services: Services,
        view: impl Fn() -> V + Send + Sync + 'static,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let mut shutdown = self.shutdown.clone();
        let grace = Duration::from_millis(self.common.grace_ms);
        let work = async {
            tokio::select! {
                ended = work => ended,
                () = async { shutdown.requested().await; tokio::time::sleep(grace).await } => {
                    warn!(?grace, "closed at the shutdown deadline with requests in progress");
                    Ok(())
                }
            }
        };
        tokio::try_join!(self.serve_view(node, services, view), work).map(|_| ())
    }

    /// Listens on a TCP port that speaks a protocol of its own. The returned future accepts
    /// connections until shutdown, at most `ENSEMBLE_CONNECTIONS` at once, and runs `serve` for
    /// each. A connection that is still open after the grace period is cut, and one whose peer has
    /// vanished after some minutes.
    ///
    /// # Errors
    ///
    /// The address cannot be used, or is public: the port speaks clear text.
    pub async fn listen_tcp<S, F>(
        &self,
        address: SocketAddr,
        serve: S,
    ) -> anyhow::Result<impl Future<Output = anyhow::Result<()>> + use<S, F>>
    where
        S: Fn(TcpStream, SocketAddr) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        refuse_clear_text(address, false)?;
        let listener = listen(address, &self.shutdown).await?;
        let limit = Arc::new(Semaphore::new(self.common.connections));
        let grace = Duration::from_millis(self.common.grace_ms);
        let serve = move |stream: TcpStream, peer| {
            // Without this, a silent connection to a machine that has vanished stays for ever.
            let _ = sockopt::set_socket_keepalive(&stream, true);
            let _ = sockopt::set_tcp_keepidle(&stream, KEEP_ALIVE_INTERVAL);
            serve(stream, peer)
        };
        let accepting = accept(listener, limit, self.shutdown.clone(), grace, serve);
        Ok(async {
            accepting.await;
            Ok(())
        })
    }

    /// Listens on the address of the role now, or on a free port if another process has it. For a
    /// role whose address no other process needs to know. Returns whether the address has changed.
    ///
    /// # Errors
    ///
    /// No port of the host can be used.
    pub async fn listen_on_any_port(&mut self) -> anyhow::Result<bool> {
        let listener = match TcpListener::bind(self.address).await {
            Ok(listener) => listener,
            Err(_) => listen((self.address.ip(), 0).into(), &self.shutdown).await?,
        };
        let wanted = std::mem::replace(&mut self.address, listener.local_addr()?);
        self.listener = Some(listener);
        Ok(self.address != wanted)
    }

    /// Opens a UDP port that speaks a protocol of its own. `protection` is how to encrypt it.
    ///
    /// # Errors
    ///
    /// The address cannot be used, or is public and the port is not encrypted.
    pub fn bind_udp(
        &self,
        address: SocketAddr,
        is_encrypted: bool,
        protection: &str,
    ) -> anyhow::Result<UdpSocket> {
        refuse_public_address(address, is_encrypted, protection)?;
        UdpSocket::bind(address).map_err(|error| listen_error(address, &error))
    }

    fn with_observer(&self, node: &str, services: Services, request_view: ViewRequest) -> Services {
        self.telemetry.set_node_name(node);
        let observer = Observer {
            role: self.role,
            node: node.into(),
            started: Instant::now(),
            events: self.events.clone(),
            traffic: self.traffic.clone(),
            logs: self.logs.clone(),
            request_view,
            ready: services.ready.iter().map(|(_, ready)| ready.clone()).collect(),
            shutdown: self.shutdown.clone(),
        };
        services.with(ObserveServiceServer::new(observer))
    }

    /// Serves these services until shutdown while `driver` runs.
    ///
    /// # Errors
    ///
    /// The address cannot be used or has vanished, or the driver failed.
    pub async fn serve(
        self,
        services: Services,
        driver: impl Future<Output = anyhow::Result<Infallible>>,
    ) -> anyhow::Result<()> {
        self.serve_refreshed(services, None, driver).await
    }

    async fn take_listener(&mut self) -> anyhow::Result<TcpListener> {
        match self.listener.take() {
            Some(listener) => Ok(listener),
            None => listen(self.common.bound(self.address), &self.shutdown).await,
        }
    }

    /// Reloads certificates and refreshes pushed metrics, until the set is dropped.
    fn start_background_tasks(&self, refresh: Option<ViewRequest>) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        if let Some(tls) = self.connector.tls().cloned() {
            tasks.spawn(tls.reload_on_change());
        }
        if let Some(refresh) = refresh.filter(|_| self.telemetry.pushes) {
            tasks.spawn(refresh_metrics(refresh));
        }
        tasks
    }

    async fn serve_refreshed(
        mut self,
        services: Services,
        refresh: Option<ViewRequest>,
        driver: impl Future<Output = anyhow::Result<Infallible>>,
    ) -> anyhow::Result<()> {
        let (health, health_server) = tonic_health::server::health_reporter();
        let names = [&services.names[..], &["", READINESS]].concat();
        // tonic-health starts with the status SERVING for the whole process.
        for name in &names {
            health.set_service_status(*name, ServingStatus::NotServing).await;
        }
        let (ready, calls) = (services.ready.clone(), Arc::new(Calls::new(&self.telemetry)?));
        let mut services = with_reflection(services.with(health_server))?;
        let second = services.second_listener.take();
        if let Some((address, ..)) = &second {
            refuse_clear_text(*address, self.connector.is_secure())?;
        }
        let pages = services.pages.clone();
        let router = router(services, &self.telemetry, refresh.clone());
        let listener = self.take_listener().await?;
        let (tls, shutdown) = (self.connector.tls().cloned(), self.shutdown.clone());
        let page = health::Page { ready: ready.clone().into(), shutdown: shutdown.clone() };
        let port = Port { tls, router, pages, health: page, calls, shutdown };
        let second = match second {
            Some((address, router)) => {
                let listener = listen(address, &self.shutdown).await?;
                Some((listener, Port { router, pages: None, ..port.clone() }))
            }
            None => None,
        };
        let _background = self.start_background_tasks(refresh);
        let mut reports = JoinSet::new();
        for name in &names {
            let concerned = ready.iter().filter(|(ready, _)| ready == name || *name == READINESS);
            let ready = concerned.map(|(_, ready)| ready.clone()).collect::<Vec<_>>();
            match ready.is_empty() {
                true => health.set_service_status(*name, ServingStatus::Serving).await,
                false => drop(reports.spawn(report_readiness(health.clone(), name, ready))),
            }
        }
        info!(address = %self.address, version = env!("CARGO_PKG_VERSION"), "serving");
        let mut shutdown = self.shutdown.clone();
        let down = async {
            shutdown.requested().await;
            reports.shutdown().await;
            for name in &names {
                health.set_service_status(*name, ServingStatus::NotServing).await;
            }
        };
        let grace = Duration::from_millis(self.common.grace_ms);
        let limit = Arc::new(Semaphore::new(self.common.connections));
        let second = async {
            if let Some((listener, port)) = second {
                port.accept(listener, limit.clone(), grace).await;
            }
        };
        let both = async { tokio::join!(port.accept(listener, limit.clone(), grace), second) };
        tokio::select! {
            () = async { down.await; std::future::pending().await } => Ok(()),
            _ = both => Ok(()),
            ended = driver => match ended? {},
            vanished = watch_address(self.address) => Err(vanished),
        }
    }
}

/// Updates the health status of a service whenever its readiness changes.
async fn report_readiness(
    health: HealthReporter,
    name: &'static str,
    ready: Vec<watch::Receiver<bool>>,
) {
    let changes = ready.iter().cloned().map(WatchStream::from_changes).enumerate();
    let mut changes = changes.collect::<StreamMap<_, _>>();
    loop {
        let status = match ready.iter().all(|ready| *ready.borrow()) {
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        };
        health.set_service_status(name, status).await;
        if changes.next().await.is_none() {
            return;
        }
    }
}

/// Adds both versions of the reflection service.
fn with_reflection(services: Services) -> anyhow::Result<Services> {
    let builder = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
        services.names.iter().fold(builder, |builder, name| builder.with_service_name(*name))
    };
    let wrong = "building the reflection service";
    let (v1, v1alpha) =
        (builder().build_v1().context(wrong)?, builder().build_v1alpha().context(wrong)?);
    Ok(services.with(v1).with(v1alpha))
}

fn router(services: Services, telemetry: &Arc<Telemetry>, refresh: Option<ViewRequest>) -> Router {
    let telemetry = telemetry.clone();
    let metrics = move || {
        let (telemetry, refresh) = (telemetry.clone(), refresh.clone());
        async move {
            if let Some(refresh) = refresh {
                refresh().await;
            }
            let kind = [("content-type", "text/plain; version=0.0.4; charset=utf-8")];
            match telemetry.prometheus_text() {
                Ok(text) => (StatusCode::OK, kind, text),
                Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, kind, format!("{error:#}\n")),
            }
        }
    };
    let routes = grpc_methods(services.routes).route("/metrics", axum::routing::get(metrics));
    services.pages.into_iter().fold(routes, Router::merge)
}

/// Restricts gRPC methods to HTTP/2 and the content type of gRPC. This protects against requests
/// that another website sends from a browser: without TLS these use HTTP/1.
pub(crate) fn grpc_methods(routes: Routes) -> Router {
    let calls = middleware::from_fn(async |request: extract::Request, next: Next| {
        if !is_grpc_call(&request) {
            let wrong = "use HTTP/2 and content-type: application/grpc\n";
            return (StatusCode::UNSUPPORTED_MEDIA_TYPE, wrong).into_response();
        }
        next.run(request).await
    });
    // The fallback of tonic answers every path with HTTP 200, which monitors take for success.
    let unknown = async |request: extract::Request| match is_grpc_call(&request) {
        true => tonic::Status::unimplemented("").into_http::<Body>(),
        false => (StatusCode::NOT_FOUND, "no such page; try /health\n").into_response(),
    };
    routes.prepare().into_axum_router().route_layer(calls).fallback(unknown)
}

fn is_grpc_call(request: &extract::Request) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    kind.is_some_and(|kind| kind.starts_with(b"application/grpc"))
        && request.version() == Version::HTTP_2
}

async fn refresh_metrics(refresh: ViewRequest) {
    let mut interval = tokio::time::interval(REFRESH_INTERVAL);
    loop {
        interval.tick().await;
        refresh().await;
    }
}

/// Binds the port. Waits for a missing address because the network of a host may return, and a
/// restart by Docker would take longer due to its backoff.
async fn listen(address: SocketAddr, shutdown: &Shutdown) -> anyhow::Result<TcpListener> {
    let started = Instant::now();
    loop {
        let error = match TcpListener::bind(address).await {
            Ok(listener) => return Ok(listener),
            Err(error) => error,
        };
        let absent = error.kind() == io::ErrorKind::AddrNotAvailable;
        if !absent || started.elapsed() >= ADDRESS_TIMEOUT || shutdown.is_requested() {
            return Err(listen_error(address, &error));
        }
        if started.elapsed() < ADDRESS_RETRY_INTERVAL {
            warn!(
                %address, patience = ?ADDRESS_TIMEOUT,
                "no interface has this address yet; waiting"
            );
        }
        tokio::time::sleep(ADDRESS_RETRY_INTERVAL).await;
    }
}

/// Returns an error when no interface has had the process's address for a while. This happens when
/// the host's network was replaced, and only a restart joins the new one.
async fn watch_address(address: SocketAddr) -> anyhow::Error {
    let mut interval = tokio::time::interval(ADDRESS_CHECK_INTERVAL);
    let mut last_seen = Instant::now();
    loop {
        interval.tick().await;
        if address.ip().is_loopback() || address.ip().is_unspecified() {
            std::future::pending::<()>().await;
        }
        match UdpSocket::bind((address.ip(), 0)) {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => (),
            Ok(_) | Err(_) => last_seen = Instant::now(),
        }
        if last_seen.elapsed() >= ADDRESS_TIMEOUT {
            return anyhow::anyhow!(
                "no interface has the address {} any more, because its host was restarted; \
                 exiting, so that a restart joins the new network",
                address.ip()
            );
        }
    }
}

/// Accepts connections until shutdown, then drains them for at most `grace`.
async fn accept<F>(
    listener: TcpListener,
    limit: Arc<Semaphore>,
    mut shutdown: Shutdown,
    grace: Duration,
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        let permit = limit.clone().acquire_owned();
        let accepted = async {
            let permit = permit.await.expect("the limit is never closed");
            (listener.accept().await, permit)
        };
        tokio::select! {
            biased;
            () = shutdown.requested() => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => (),
            (accepted, permit) = accepted => match accepted {
                Ok((stream, peer)) => {
                    let connection = serve(stream, peer);
                    connections.spawn(async move {
                        connection.await;
                        drop(permit);
                    });
                }
                // The usual cause is too many open files, which is temporary.
                Err(error) => {
                    error!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            },
        }
    }
    drop(listener);
    info!(connections = connections.len(), "draining");
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(grace, drained).await.is_err() {
        warn!(
            connections = connections.len(),
            ?grace,
            "still open at the shutdown deadline; closed"
        );
    }
}

/// Whether a client does not start with a TLS handshake, which is a record of type 22 (RFC 8446,
/// 5.1).
async fn begins_in_clear_text(stream: &TcpStream) -> bool {
    let mut first = [0];
    let peeked = tokio::time::timeout(FIRST_REQUEST_DEADLINE, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1))) && first != [22]
}

/// What all connections to a port share.
#[derive(Clone)]
struct Port {
    tls: Option<Tls>,
    router: Router,
    /// The part of `router` that clients without a certificate can use.
    pages: Option<Router>,
    health: health::Page,
    calls: Arc<Calls>,
    shutdown: Shutdown,
}

impl Port {
    async fn accept(&self, listener: TcpListener, limit: Arc<Semaphore>, grace: Duration) {
        let serve = |stream, peer| self.clone().serve(stream, peer);
        accept(listener, limit, self.shutdown.clone(), grace, serve).await;
    }

    async fn serve(mut self, stream: TcpStream, peer: SocketAddr) {
        let _ = stream.set_nodelay(true);
        let optional = self.tls.as_ref().is_some_and(|tls| tls.optional);
        if optional && begins_in_clear_text(&stream).await {
            self.tls = None;
        }
        let stream: Box<dyn Stream> = match &self.tls {
            None => Box::new(stream),
            Some(tls) => {
                let pages = self.pages.take();
                let config = if pages.is_some() { tls.open_server() } else { tls.server() };
                let accepting = TlsAcceptor::from(config).accept(stream);
                let mut shutdown = self.shutdown.clone();
                let accepted = tokio::select! {
                    accepted = tokio::time::timeout(FIRST_REQUEST_DEADLINE, accepting) => accepted,
                    () = shutdown.requested() => return,
                };
                match accepted {
                    Ok(Ok(stream)) => {
                        if let (Some(pages), None) = (pages, stream.get_ref().1.peer_certificates())
                        {
                            self.router = pages;
                        }
                        Box::new(stream)
                    }
                    Ok(Err(error)) => {
                        warn!(%peer, %error, "TLS handshake failed");
                        return;
                    }
                    Err(_) => return debug!(%peer, "TLS handshake timed out"),
                }
            }
        };
        self.serve_http(stream, peer).await;
    }

    async fn serve_http(self, stream: Box<dyn Stream>, peer: SocketAddr) {
        let has_request = Arc::new(AtomicBool::new(false));
        let closing = Arc::new(Notify::new());
        let service = service_fn({
            let (router, calls, has_request) =
                (self.router, self.calls.clone(), has_request.clone());
            let (closing, health) = (closing.clone(), self.health);
            move |request: Request<Incoming>| {
                has_request.store(true, Ordering::Relaxed);
                let (router, call) = (router.clone(), calls.begin(request.uri().path()));
                let closing = closing.clone();
                let is_health = request.uri().path() == health::Page::PATH;
                let health = is_health.then(|| health.respond(request.method()));
                async move {
                    let mut response = match health {
                        Some(response) => call.record_response(response),
                        None => call.answer(router, request).await,
                    };
                    let headers = response.headers_mut();
                    if headers.get(header::CONNECTION).is_some_and(|value| value == "close") {
                        // HTTP/2 has no such header, so the connection is closed instead.
                        headers.remove(header::CONNECTION);
                        closing.notify_one();
                    }
                    Ok::<_, Infallible>(response)
                }
            }
        });
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(FIRST_REQUEST_DEADLINE);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_DEADLINE)
            .max_concurrent_streams(STREAM_LIMIT)
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(2 * WINDOW);
        let connection = builder.serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        let mut shutdown = self.shutdown;
        let no_request = async {
            tokio::time::sleep(FIRST_REQUEST_DEADLINE).await;
            if has_request.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        let ended = tokio::select! {
            ended = connection.as_mut() => Some(ended),
            () = shutdown.requested() => None,
            () = no_request => None,
            () = closing.notified() => None,
        };
        let ended = match ended {
            Some(ended) => ended,
            None => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            debug!(%peer, %error, "connection ended");
        }
    }
}
