//! Connections to other processes. No other module creates channels.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::Context as _;
use http::Uri;
use http::uri::Authority;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::transport::channel::ResponseFuture;
use tonic::transport::{self, Endpoint};
use tonic::{Code, ConnectError, Status, TimeoutExpired};
use tower::Service;

use crate::Tls;
use crate::telemetry::span;

/// HTTP/2 flow control window of a stream, in bytes.
const WINDOW: u32 = 1 << 20;
/// A connection with open calls is checked after this time without data.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout of one connection attempt of a lazy channel.
const LAZY_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an address of a name may be silent before the next one is tried too.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(150);
/// The beginning of a status message that generated clients create when the channel is not ready.
/// Such a status has no source.
const NOT_READY: &str = "Service was not ready";
/// The reason of a call that a server answered with something else than HTTP/2.
const NOT_GRPC: &str = "this port does not speak gRPC, or only with TLS; check the address";
/// The reason of a call whose service or method the server does not have.
const NO_SERVICE: &str = "this port belongs to another kind of server; check the address";

type Connecting =
    Pin<Box<dyn Future<Output = Result<transport::Channel, transport::Error>> + Send>>;

/// Connects in clear text, or by mutual TLS with the certificates of this process.
#[derive(Clone, Debug)]
pub struct Connector {
    tls: Option<Tls>,
    /// The host name that each `ip:port` was resolved from.
    names: Arc<Mutex<BTreeMap<String, String>>>,
    /// Which address of a name is tried first.
    first_address: usize,
}

impl Connector {
    /// Uses mutual TLS if there are certificates.
    pub fn new(tls: Option<Tls>) -> Self {
        Self { tls, names: Arc::default(), first_address: 0 }
    }

    /// Begins with another address of a name, because the wrong node may answer at the first one.
    pub(crate) fn starting_at(&self, first_address: usize) -> Self {
        Self { first_address, ..self.clone() }
    }

    /// Expects a certificate for the host `name` at this `ip:port` from now on. Certificates do not
    /// contain the addresses of pods, because these change.
    pub fn expect_host_name(&self, address: &str, name: &str) {
        self.names.lock().expect("no holder panics").insert(address.to_owned(), name.to_owned());
    }

    /// Undoes [`expect_host_name`](Self::expect_host_name).
    pub fn forget(&self, address: &str) {
        self.names.lock().expect("no holder panics").remove(address);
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
        match tokio::time::timeout(deadline, self.open(endpoint)).await {
            Ok(Ok(channel)) => Ok(Channel(channel)),
            Ok(Err(error)) => anyhow::bail!("{address}: {}", root_cause(&error)),
            Err(_) => anyhow::bail!("{address}: no connection within {deadline:?}"),
        }
    }

    /// Every crate that awaits an `async fn` compiles its body again. This one is boxed, because it
    /// contains all of HTTP/2, and the console contains a dozen clients.
    fn open(&self, endpoint: Endpoint) -> Connecting {
        let connector = self.clone();
        Box::pin(async move { endpoint.connect_with_connector(connector).await })
    }

    /// Returns a channel to `http://HOST:PORT` (clear text) or `https://HOST:PORT` (mutual TLS). It
    /// connects when it is first used, and reconnects when necessary. Each call takes `deadline` at
    /// most.
    ///
    /// # Errors
    ///
    /// `url` is malformed, or needs certificates that this process does not have.
    pub fn connect_lazily(&self, url: &str, deadline: Duration) -> anyhow::Result<Channel> {
        let (by_tls, address) = address_of(url)?;
        let tls = self.tls.clone().filter(|_| by_tls);
        anyhow::ensure!(
            tls.is_some() || !by_tls,
            "{url}: mutual TLS needs certificates; set ENSEMBLE_TLS_DIR, or use http://HOST:PORT"
        );
        let connect_timeout = deadline.min(LAZY_CONNECT_TIMEOUT);
        let endpoint = endpoint(address)?.connect_timeout(connect_timeout).timeout(deadline);
        Ok(Channel(endpoint.connect_with_connector_lazy(Self { tls, ..self.clone() })))
    }
}

/// The scheme is always `http` because the connector handles TLS itself.
fn endpoint(address: &str) -> anyhow::Result<Endpoint> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .with_context(|| format!("{address}: not a host and port, such as 127.0.0.1:50051"))?;
    Ok(endpoint
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(2 * WINDOW)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(Duration::from_secs(5)))
}

/// Whether a URL needs TLS.
///
/// # Errors
///
/// `url` is neither `http://HOST:PORT` nor `https://HOST:PORT`.
pub fn needs_tls(url: &str) -> anyhow::Result<bool> {
    Ok(address_of(url)?.0)
}

/// Returns whether a URL needs TLS, and its host and port.
fn address_of(url: &str) -> anyhow::Result<(bool, &str)> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let address = rest.strip_suffix('/').unwrap_or(rest);
    let by_tls = match scheme {
        "http" => Some(false),
        "https" => Some(true),
        _ => None,
    };
    let by_tls = by_tls.filter(|_| is_address(address));
    let wrong = || format!("{url}: use http://HOST:PORT, or https://HOST:PORT for mutual TLS");
    Ok((by_tls.with_context(wrong)?, address))
}

/// A connection to another process. Clones share it. Every call carries the current span.
#[derive(Clone, Debug)]
pub struct Channel(transport::Channel);

impl Channel {
    pub(crate) fn into_inner(self) -> transport::Channel {
        self.0
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = transport::Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> ResponseFuture {
        span::inject_context(request.headers_mut());
        self.0.call(request)
    }
}

/// Returns the innermost error, because tonic's outermost one says only `transport error`.
fn root_cause(mut error: &(dyn std::error::Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    match error.downcast_ref::<h2::Error>() {
        // This side has closed the connection, because it cannot parse what it received.
        Some(error) if error.is_go_away() && error.is_library() => NOT_GRPC.to_owned(),
        _ => error.to_string(),
    }
}

/// Why a call ended without a response from the other process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// There was no connection, so the request was not sent.
    Unsent,
    /// The connection broke before the response arrived, so the request may have taken effect.
    Broken,
    /// The timeout of the call expired.
    Late,
}

/// Returns why a call got no response, or `None` if the other process returned this status.
pub fn loss(status: &Status) -> Option<Loss> {
    // Only a status that was created in this process has a source.
    let Some(source) = std::error::Error::source(status) else {
        return status.message().starts_with(NOT_READY).then_some(Loss::Unsent);
    };
    let mut next = Some(source);
    while let Some(error) = next {
        // hyper cancels only requests that were not sent yet.
        let waited = error.downcast_ref().is_some_and(hyper::Error::is_canceled);
        if waited || error.is::<ConnectError>() {
            return Some(Loss::Unsent);
        }
        if error.is::<TimeoutExpired>() {
            return Some(Loss::Late);
        }
        next = error.source();
    }
    Some(Loss::Broken)
}

/// Returns the reason of a failed call: the root cause if it failed in this process, otherwise the
/// message of the status.
pub fn reason(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(error) => root_cause(error),
        // Each gRPC library has its own words for it, and some have none.
        None if status.code() == Code::Unimplemented => NO_SERVICE.to_owned(),
        None => status.message().to_owned(),
    }
}

/// Describes an error with its causes like `{:#}`, but a failed call by its [`reason`].
pub fn describe(error: &anyhow::Error) -> String {
    let mut causes = Vec::new();
    for cause in error.chain() {
        if let Some(status) = cause.downcast_ref::<Status>() {
            causes.push(reason(status));
            break;
        }
        causes.push(cause.to_string());
    }
    causes.join(": ")
}

/// Whether this is `HOST:PORT`, such as `127.0.0.1:50051`.
pub fn is_address(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| {
        let port = port.parse::<u16>().is_ok_and(|port| port > 0);
        port && !host.is_empty() && !host.contains(['/', ' ', '@'])
    })
}

/// Whether a host, with or without a port, is loopback.
pub fn is_loopback(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// A clear text or TLS stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            let port = uri.port_u16().unwrap_or(80);
            let stream = connect_tcp(host, port, connector.first_address).await?;
            let Some(tls) = &connector.tls else { return Ok(boxed(stream)) };
            let address = uri.authority().map_or("", Authority::as_str);
            let name = connector.names.lock().expect("no holder panics").get(address).cloned();
            let name = ServerName::try_from(name.unwrap_or_else(|| host.to_owned()));
            let name = name.map_err(io::Error::other)?;
            match TlsConnector::from(tls.client()).connect(name, stream).await {
                Ok(stream) => Ok(boxed(stream)),
                Err(error) if tls.optional && lacks_tls(&error) => {
                    Ok(boxed(connect_tcp(host, port, connector.first_address).await?))
                }
                Err(error) => Err(error),
            }
        })
    }
}

/// Resolves the name for each connection, because its addresses may change.
async fn connect_tcp(host: &str, port: u16, first_address: usize) -> io::Result<TcpStream> {
    let mut addresses = lookup_host((host, port)).await?.collect::<Vec<_>>();
    let first = first_address.checked_rem(addresses.len()).unwrap_or(0);
    addresses.rotate_left(first);
    let stream = connect_any(addresses).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns the first connection that succeeds. The attempts overlap, so that a silent address does
/// not use up the deadline (Happy Eyeballs, RFC 8305).
async fn connect_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let (mut addresses, mut attempts) = (addresses.into_iter(), JoinSet::new());
    let mut error = io::Error::other("the name has no address");
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        tokio::select! {
            ended = attempts.join_next() => match ended {
                Some(ended) => match ended? {
                    Ok(stream) => return Ok(stream),
                    Err(failure) => error = failure,
                },
                None => return Err(error),
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if addresses.len() > 0 => (),
        }
    }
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
    async fn silent_address_does_not_hide_the_next_one() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        // A listener ignores connections once its backlog is full.
        let (silent, mut backlog) = (socket.listen(1).unwrap(), Vec::new());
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

    #[test]
    fn only_loopback_hosts_are_accepted() {
        for host in ["localhost", "localhost:8080", "127.0.0.1:8080", "[::1]:8080", "127.3.2.1"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["", "evil.example:8080", "127.0.0.1.evil.example", "10.0.0.1", "[::2]:1"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
