//! Connections to other processes. No other module creates channels.
//!
//! `address.rs` parses addresses, `client_span.rs` traces calls, `error.rs` explains why a call
//! failed, and `progress.rs` distinguishes a silent server from a slow link.

mod address;
mod client_span;
mod error;
mod progress;

use std::collections::BTreeMap;
use std::future::Future;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use http::Uri;
use http::uri::Authority;
use hyper_util::rt::TokioIo;
use rustix::net::sockopt;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpSocket, TcpStream, ToSocketAddrs, lookup_host};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::transport::{self, Endpoint};
use tower::{Service, service_fn};

use self::address::address_of;
pub use self::address::{check_address, is_address, is_loopback, needs_tls};
pub use self::client_span::record_failed_connect;
use self::error::connect_error;
pub use self::error::{TransportError, connect_remedy, describe, reason, transport_error};
pub use self::progress::Progress;
use crate::base::platform::{CAN_REUSE_ADDRESS, PeerUser, lists_connections};
use crate::base::span::{Span, inject_context};
use crate::base::tls::Tls;
use crate::client::backoff::Backoff;
use crate::client::sent_request::SentRequest;

/// HTTP/2 flow control window of a stream, in bytes.
const WINDOW: u32 = 1 << 20;
/// A connection with open calls is pinged after this time without data.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// A ping or its response waits behind the data that is being sent. That can be a connection's
/// whole window, which takes 17 s at 1 Mbit/s.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The time between two TCP keepalive probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of one connection attempt of a lazy channel.
const LAZY_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for one of a host's addresses before also trying the next.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(150);
/// How often a client checks whether a server run by its own user has accepted the connection.
const ACCEPT_POLL_INTERVAL: Duration = Duration::from_millis(50);
type Connecting =
    Pin<Box<dyn Future<Output = Result<transport::Channel, transport::Error>> + Send>>;
type Responding =
    Pin<Box<dyn Future<Output = Result<http::Response<Body>, transport::Error>> + Send>>;

/// Connects in clear text, or over mutual TLS with this process's certificates.
#[derive(Clone, Debug)]
pub struct Connector {
    tls: Option<Tls>,
    /// The host name that each `ip:port` was resolved from.
    names: Arc<Mutex<BTreeMap<String, String>>>,
    /// Which address of a name is tried first.
    first_address: usize,
    /// Whether servers on loopback must belong to the user of this process.
    is_for_own_user: bool,
}

impl Connector {
    /// Uses mutual TLS if there are certificates.
    pub fn new(tls: Option<Tls>) -> Self {
        Self { tls, names: Arc::default(), first_address: 0, is_for_own_user: false }
    }

    /// Returns a connector that rejects a server on loopback unless it belongs to this user or to
    /// root, or has a certificate. Any user can listen on the port of a server that is down, and
    /// would then receive its clients' secrets and give them orders. It has an effect only if
    /// [`lists_connections`].
    #[must_use]
    pub fn to_own_user(&self) -> Self {
        Self { is_for_own_user: !self.is_secure() && lists_connections(), ..self.clone() }
    }

    /// Returns a connector that tries a name's addresses from this index on, because the wrong node
    /// may listen at the first address.
    pub(crate) fn starting_at(&self, first_address: usize) -> Self {
        Self { first_address, ..self.clone() }
    }

    /// Expects a certificate for the host `name` at this `ip:port` from now on. Certificates do not
    /// contain the addresses of pods, because these change.
    pub fn expect_host_name(&self, address: &str, name: &str) {
        self.names.lock().expect("not poisoned").insert(address.to_owned(), name.to_owned());
    }

    /// Undoes [`expect_host_name`](Self::expect_host_name).
    pub fn forget(&self, address: &str) {
        self.names.lock().expect("not poisoned").remove(address);
    }

    /// The certificates of this process, if it has any.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Whether this process accepts only TLS.
    pub fn is_secure(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.optional)
    }

    /// Connects to `host:port`.
    ///
    /// # Errors
    ///
    /// `address` is malformed, or the deadline passes first.
    pub async fn connect(&self, address: &str, deadline: Duration) -> anyhow::Result<Channel> {
        self.connect_with_ping_interval(address, deadline, PING_INTERVAL).await
    }

    /// Like [`Self::connect`], for a server that closes connections with frequent pings.
    ///
    /// # Errors
    ///
    /// `address` is malformed, or the deadline passes first.
    pub async fn connect_with_ping_interval(
        &self,
        address: &str,
        deadline: Duration,
        interval: Duration,
    ) -> anyhow::Result<Channel> {
        let endpoint =
            endpoint(address)?.connect_timeout(deadline).http2_keep_alive_interval(interval);
        let started = SystemTime::now();
        let error = match tokio::time::timeout(deadline, self.open(endpoint)).await {
            Ok(Ok(transport)) => return Ok(Channel::new(transport, address)),
            Ok(Err(error)) => connect_error(address, deadline, &error),
            Err(elapsed) => connect_error(address, deadline, &io::Error::from(elapsed)),
        };
        record_failed_connect(address, started, error.to_string());
        Err(error)
    }

    /// Every crate that awaits an `async fn` compiles its body again. This future is boxed, because
    /// it contains all of HTTP/2, and the console contains a dozen clients.
    fn open(&self, endpoint: Endpoint) -> Connecting {
        let connector = self.clone();
        let connect = service_fn(move |uri| connector.clone().connect_uri(uri));
        Box::pin(async move { endpoint.connect_with_connector(connect).await })
    }

    async fn connect_uri(self, uri: Uri) -> io::Result<TokioIo<Box<dyn Stream>>> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(80);
        let stream = self.connect_tcp((host, port)).await?;
        let Some(tls) = &self.tls else { return Ok(boxed(stream)) };
        let address = uri.authority().map_or("", Authority::as_str);
        let name = self.names.lock().expect("not poisoned").get(address).cloned();
        let name = ServerName::try_from(name.unwrap_or_else(|| host.to_owned()));
        let name = name.map_err(io::Error::other)?;
        match TlsConnector::from(tls.client()).connect(name, stream).await {
            Ok(stream) => Ok(boxed(stream)),
            Err(error) if tls.optional && lacks_tls(&error) => {
                Ok(boxed(self.connect_tcp((host, port)).await?))
            }
            Err(error) => Err(error),
        }
    }

    /// Opens a TCP connection without TLS. It resolves the name each time, because its addresses
    /// may change.
    ///
    /// # Errors
    ///
    /// The server is unreachable, or belongs to a user whom this connector rejects.
    pub async fn connect_tcp(&self, address: impl ToSocketAddrs) -> io::Result<TcpStream> {
        let mut addresses = lookup_host(address).await?.collect::<Vec<_>>();
        let first = self.first_address.checked_rem(addresses.len()).unwrap_or(0);
        addresses.rotate_left(first);
        let stream = connect_any(addresses).await?;
        stream.set_nodelay(true)?;
        if self.is_for_own_user && stream.peer_addr()?.ip().to_canonical().is_loopback() {
            check_user(&stream).await?;
        }
        Ok(stream)
    }

    /// Returns a channel to `http://HOST:PORT` (clear text) or `https://HOST:PORT` (mutual TLS). It
    /// connects when it is first used, and reconnects when necessary. Each call takes `deadline` at
    /// most.
    ///
    /// # Errors
    ///
    /// `url` is malformed, or needs certificates that this process does not have.
    pub fn connect_lazily(&self, url: &str, deadline: Duration) -> anyhow::Result<Channel> {
        let (uses_tls, address) = address_of(url)?;
        let tls = self.tls.clone().filter(|_| uses_tls);
        anyhow::ensure!(
            tls.is_some() || !uses_tls,
            "{url} uses mutual TLS, which needs certificates; set ENSEMBLE_TLS_DIR, or use \
             http://HOST:PORT"
        );
        let connect_timeout = deadline.min(LAZY_CONNECT_TIMEOUT);
        let endpoint = endpoint(address)?.connect_timeout(connect_timeout).timeout(deadline);
        let connector = Self { tls, ..self.clone() };
        let connect = service_fn(move |uri| connector.clone().connect_uri(uri));
        Ok(Channel::new(endpoint.connect_with_connector_lazy(connect), address))
    }
}

/// The scheme is always `http` because the connector handles TLS itself.
fn endpoint(address: &str) -> anyhow::Result<Endpoint> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .with_context(|| format!("'{address}' is not a host and port, such as 127.0.0.1:50051"))?;
    Ok(endpoint
        .tcp_nodelay(true)
        // The default of 16 KiB costs a fast stream four times as many system calls.
        .max_frame_size(WINDOW / 4)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(2 * WINDOW)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT))
}

/// A connection to another process. Clones share it. A call that is part of a trace gets a
/// CLIENT span.
#[derive(Clone, Debug)]
pub struct Channel {
    transport: transport::Channel,
    /// The server, as `host:port`.
    address: Arc<str>,
    progress: Option<Progress>,
}

impl Channel {
    fn new(transport: transport::Channel, address: &str) -> Self {
        Self { transport, address: address.into(), progress: None }
    }

    /// Starts to track the calls that use this value or its future clones. Requests are assumed to
    /// have arrived within `request_limit` from now, however large they are.
    pub fn track_progress(&mut self, request_limit: Duration) -> Progress {
        self.progress.insert(Progress::start(request_limit)).clone()
    }

    fn send(&mut self, mut request: http::Request<Body>) -> Responding {
        let parent = Span::current();
        if !parent.is_sampled() {
            inject_context(&parent, request.headers_mut());
            return Box::pin(self.transport.call(request));
        }
        let method = request.uri().path().trim_start_matches('/').to_owned();
        let sent = SentRequest::to(&self.address, "grpc", method);
        inject_context(sent.span(), request.headers_mut());
        Box::pin(client_span::follow(sent, self.transport.call(request)))
    }

    pub(crate) fn into_inner(self) -> transport::Channel {
        self.transport
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = transport::Error;
    type Future = Responding;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.transport.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Some(progress) = self.progress.clone() else { return self.send(request) };
        let response = self.send(request.map(|body| progress.clone().track_request(body)));
        Box::pin(async move { Ok(response.await?.map(|body| progress.track_response(body))) })
    }
}

/// A clear text or TLS stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Fails unless the server belongs to this user or to root.
async fn check_user(stream: &TcpStream) -> io::Result<()> {
    let mut backoff = Backoff::new(Duration::from_millis(1), ACCEPT_POLL_INTERVAL);
    loop {
        match PeerUser::of(stream) {
            Some(PeerUser::Own) => return Ok(()),
            Some(PeerUser::Pending) => backoff.wait().await,
            Some(PeerUser::Other) => {
                return Err(io::Error::other(
                    "another user is listening on this port, which is safe only with TLS; to \
                     connect anyway, set ENSEMBLE_OTHER_USERS=on",
                ));
            }
            None => return Err(ErrorKind::ConnectionReset.into()),
        }
    }
}

/// Returns the first connection that succeeds. The attempts overlap, so that an unresponsive
/// address does not use up the deadline (Happy Eyeballs, RFC 8305).
async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut addresses = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut error = io::Error::other("the host name has no IP address");
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(connect_one(address));
        }
        tokio::select! {
            joined = attempts.join_next() => match joined {
                Some(result) => match result? {
                    Ok(stream) => return Ok(stream),
                    Err(failure) => error = failure,
                },
                None => return Err(error),
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if addresses.len() > 0 => (),
        }
    }
}

/// Opens a TCP connection to `host:port`. Unlike a plain one, it fails rather than staying idle
/// forever when the peer's machine loses power.
pub async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    connect_any(lookup_host(address).await?.collect()).await
}

/// Opens a TCP connection. The kernel may give it the port of a service that starts later, so
/// `SO_REUSEADDR` lets that service listen at once.
pub async fn connect_one(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(CAN_REUSE_ADDRESS)?;
    let stream = socket.connect(address).await?;
    keep_alive(&stream);
    Ok(stream)
}

/// Makes the kernel close an idle connection about 25 s after its peer has fallen silent. Protocols
/// without pings of their own, such as HTTP/1, would otherwise wait forever.
pub(crate) fn keep_alive(stream: &TcpStream) {
    // The connection works without these options.
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, PING_INTERVAL);
    let _ = sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL);
    let _ = sockopt::set_tcp_keepcnt(stream, 3);
}

fn boxed(stream: impl Stream + 'static) -> TokioIo<Box<dyn Stream>> {
    TokioIo::new(Box::new(stream))
}

/// Whether a handshake failed because the other process does not support TLS. It then responds with
/// something else, or closes the connection. A rejected certificate is a different error.
fn lacks_tls(error: &io::Error) -> bool {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(error) => matches!(error, rustls::Error::InvalidMessage(_)),
        None => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn service_can_listen_on_the_port_of_an_outgoing_connection() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        // Connections of other programs may share a port, and block it.
        for _ in 0..50 {
            let stream = connect_any(vec![server.local_addr().unwrap()]).await.unwrap();
            if std::net::TcpListener::bind(stream.local_addr().unwrap()).is_ok() {
                return;
            }
        }
        panic!("each connection has blocked its port");
    }

    #[tokio::test]
    async fn unresponsive_address_falls_back_to_the_next_one() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        // A listener ignores connections once its backlog is full.
        let silent = socket.listen(1).unwrap();
        let mut backlog = Vec::new();
        let silent = silent.local_addr().unwrap();
        let connect = || tokio::time::timeout(NEXT_ADDRESS_DELAY, TcpStream::connect(silent));
        while let Ok(Ok(stream)) = connect().await {
            backlog.push(stream);
        }
        let open = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let open = open.local_addr().unwrap();
        let connecting = connect_any(vec![silent, ([127, 0, 0, 1], 1).into(), open]);
        let stream = tokio::time::timeout(Duration::from_secs(30), connecting).await.unwrap();
        assert_eq!(stream.unwrap().peer_addr().unwrap(), open);
    }
}
