//! Serves one connection: the TLS handshake, then HTTP/1 or HTTP/2 until it closes.

use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use http::{HeaderMap, Request, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use proto::ensemble::faults::v1::fault_service_server;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, Semaphore};
use tokio_rustls::TlsAcceptor;
use tonic::body::Body;
use tracing::debug;

use crate::base::clock;
use crate::base::shutdown::Shutdown;
use crate::base::tls::Tls;
use crate::client::channel::{PING_TIMEOUT, Stream};
use crate::server::authority::LenientAuthority;
use crate::server::body_limits::BufferPool;
use crate::server::health;
use crate::server::idle::ActiveCalls;
use crate::server::listener::accept;
use crate::server::middleware::{CONNECTION_UNSENT_LIMIT, Calls};
use crate::server::other_users::{UserCheck, is_open};
use crate::server::overload::PortKind;
use crate::server::pacing::Pacer;
use crate::server::rights::{Rights, common_name, denial};
use crate::server::routes::{ResponseFuture, Routes};
use crate::telemetry::OverTls;
use crate::telemetry::sampling::RequestRate;

/// A connection is closed if its TLS handshake or first request takes longer.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// The maximum number of streaming calls per connection. Any more get an error.
const STREAM_LIMIT: u32 = 1024;
/// The maximum number of calls per connection. A client silently queues any more, so streams that
/// never end must not be able to reach this limit.
const CALL_LIMIT: u32 = STREAM_LIMIT + 128;
/// HTTP/2 flow control window of a stream, in bytes.
const WINDOW: u32 = 1 << 20;

/// Whether a client starts in clear text. A TLS handshake starts with a record of type 22 (RFC
/// 8446, 5.1).
async fn begins_in_clear_text(stream: &TcpStream) -> bool {
    let mut first = [0];
    let peeked = clock::timeout(FIRST_REQUEST_TIMEOUT, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1))) && first != [22]
}

/// A connection to one of this machine's own addresses comes from that address, or from loopback.
fn is_from_this_machine(stream: &TcpStream, peer: SocketAddr) -> bool {
    peer.ip().to_canonical().is_loopback()
        || stream.local_addr().is_ok_and(|local| local.ip() == peer.ip())
}

/// What is known about the client of a connection.
struct Client {
    /// The name in its certificate; `None` without TLS.
    name: Option<String>,
    /// Whether it is another user of this machine, and has no certificate.
    is_other_user: bool,
}

impl Client {
    /// Returns why this client may not request a path, if it may not.
    fn refusal(
        &self,
        path: &str,
        rights: Option<&Rights>,
        checks_token: Option<fn(&str) -> bool>,
    ) -> Option<String> {
        if self.is_other_user && !is_open(path, checks_token) {
            return Some(UserCheck::REFUSAL.to_owned());
        }
        rights?(self.name.as_ref()?, path).err().map(|reason| format!("{reason:#}"))
    }
}

/// The state that all connections to a port share.
#[derive(Clone)]
pub(super) struct Port {
    pub(super) tls: Option<Tls>,
    pub(super) routes: Arc<Routes>,
    /// The part of `routes` that clients without a certificate can use.
    pub(super) pages: Option<Router>,
    pub(super) health: health::Page,
    pub(super) rights: Option<Rights>,
    /// See [`Services::with_token_check`](crate::Services::with_token_check).
    pub(super) checks_token: Option<fn(&str) -> bool>,
    /// Whether the fault service exists only for clients on this machine.
    pub(super) has_local_faults: bool,
    pub(super) calls: Arc<Calls>,
    /// A permit for each open connection.
    pub(super) limit: Arc<Semaphore>,
    pub(super) shutdown: Shutdown,
}

impl Port {
    pub(super) async fn accept(self, listener: TcpListener, users: UserCheck, grace: Duration) {
        let serve = |stream, peer| {
            let is_other_user = !users.admits(&stream);
            Ok(self.clone().serve(stream, peer, is_other_user))
        };
        accept(listener, PortKind::Http, self.limit.clone(), self.shutdown.clone(), grace, serve)
            .await;
    }

    async fn serve(mut self, stream: TcpStream, peer: SocketAddr, is_other_user: bool) {
        let _ = stream.set_nodelay(true);
        if self.has_local_faults && !is_from_this_machine(&stream, peer) {
            Arc::make_mut(&mut self.routes).grpc.remove(fault_service_server::SERVICE_NAME);
        }
        if self.tls.as_ref().is_some_and(|tls| tls.optional) {
            let is_clear_text = tokio::select! {
                is_clear_text = begins_in_clear_text(&stream) => is_clear_text,
                () = self.shutdown.requested() => return,
            };
            self.tls.take_if(|_| is_clear_text);
        }
        let mut client = Client { name: None, is_other_user };
        let stream: Box<dyn Stream> = match &self.tls {
            None => Box::new(stream),
            Some(tls) => {
                let pages = self.pages.take();
                let config = if pages.is_some() { tls.public_server() } else { tls.server() };
                let accepting = TlsAcceptor::from(config).accept(stream);
                let mut shutdown = self.shutdown.clone();
                let accepted = tokio::select! {
                    accepted = clock::timeout(FIRST_REQUEST_TIMEOUT, accepting) => accepted,
                    () = shutdown.requested() => return,
                };
                match accepted {
                    Ok(Ok(stream)) => {
                        let chain = stream.get_ref().1.peer_certificates();
                        if let (Some(pages), None) = (pages, chain) {
                            self.routes = Arc::new(Routes::new(pages));
                        }
                        let name = chain.and_then(|chain| common_name(chain.first()?));
                        client.name = Some(name.unwrap_or_default());
                        client.is_other_user &= chain.is_none();
                        Box::new(stream)
                    }
                    Ok(Err(error)) => {
                        crate::log_limited!(WARN, "TLS", %peer, %error, "TLS handshake failed");
                        return;
                    }
                    Err(_) => return debug!(%peer, "TLS handshake timed out"),
                }
            }
        };
        self.serve_http(stream, peer, client).await;
    }

    async fn serve_http(self, stream: Box<dyn Stream>, peer: SocketAddr, client: Client) {
        let has_request = Arc::new(AtomicBool::new(false));
        let closing = Arc::new(Notify::new());
        let active = ActiveCalls::default();
        let service = service_fn({
            let active = &active;
            let routes = self.routes;
            let calls = self.calls.clone();
            let has_request = has_request.clone();
            let closing = closing.clone();
            let health = self.health;
            let uses_tls = self.tls.is_some();
            let rights = self.rights;
            let token = self.checks_token;
            let rate = RequestRate::default();
            let slots = Arc::new(Semaphore::new(STREAM_LIMIT as usize));
            let unsent = BufferPool::new(CONNECTION_UNSENT_LIMIT);
            move |mut request: Request<Incoming>| {
                if uses_tls {
                    request.extensions_mut().insert(OverTls);
                }
                has_request.store(true, Ordering::Relaxed);
                let call = calls.begin(&request, &rate, active);
                let closing = closing.clone();
                let is_health = request.uri().path() == health::Page::PATH;
                let waiting = health.waiting.headers_for(request.uri().path());
                let immediate = is_health.then(|| health.respond(request.method())).or_else(|| {
                    let reason = client.refusal(request.uri().path(), rights.as_ref(), token)?;
                    Some(denial(request.headers(), reason))
                });
                let response: ResponseFuture = match immediate {
                    Some(response) => {
                        Box::pin(ready(call.record_response(response.map(Body::new))))
                    }
                    None => call.handle(&routes, &slots, unsent.clone(), request),
                };
                async move {
                    let mut response = response.await;
                    response.headers_mut().extend(waiting);
                    if take_close(response.headers_mut()) {
                        closing.notify_one();
                    }
                    Ok::<_, Infallible>(response)
                }
            }
        });
        let mut shutdown = self.shutdown;
        let builder = http_builder();
        let connection = builder.serve_connection(TokioIo::new(filter_input(stream)), service);
        tokio::pin!(connection);
        let result = tokio::select! {
            result = connection.as_mut() => Some(result),
            () = shutdown.requested() => None,
            () = no_request_in_time(&has_request) => None,
            () = closing.notified() => None,
        };
        let result = match result {
            Some(result) => result,
            None => {
                connection.as_mut().graceful_shutdown();
                active.drain(connection, shutdown).await.unwrap_or(Ok(()))
            }
        };
        if let Err(error) = result {
            debug!(%peer, %error, "connection ended");
        }
    }
}

fn filter_input(stream: Box<dyn Stream>) -> impl Stream {
    let (reader, writer) = tokio::io::split(stream);
    tokio::io::join(LenientAuthority::new(Pacer::new(reader)), writer)
}

async fn no_request_in_time(has_request: &AtomicBool) {
    clock::sleep(FIRST_REQUEST_TIMEOUT).await;
    if has_request.load(Ordering::Relaxed) {
        std::future::pending::<()>().await;
    }
}

/// Whether a response asks to close its connection. HTTP/2 has no such header, so it is removed.
fn take_close(headers: &mut HeaderMap) -> bool {
    let closes = headers.get(header::CONNECTION).is_some_and(|value| value == "close");
    if closes {
        headers.remove(header::CONNECTION);
    }
    closes
}

fn http_builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(FIRST_REQUEST_TIMEOUT);
    builder
        .http2()
        // Both sides would pay for it in every call.
        .auto_date_header(false)
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(CALL_LIMIT)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(2 * WINDOW);
    builder
}
