//! Binds ports, accepts a limited number of connections, and drains them at shutdown.

use std::future::Future;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{Shutdown as Half, shutdown};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use crate::base::clock::Stopwatch;
use crate::base::platform::{self, PeerUser};
use crate::base::shutdown::Shutdown;
use crate::client::channel::keep_alive;
use crate::context::Chassis;
use crate::server::clear_text::{permitted_address, permitted_address_with};
use crate::server::other_users::UserCheck;
use crate::server::overload::{PortKind, Rejections, TOO_MANY_CONNECTIONS};

const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for an address that no interface has. The value exceeds 10 s because Docker
/// then resets its restart backoff. Docker also needs time to restart a host: it does not restart a
/// process that exits before the host is back.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(12);
const ADDRESS_RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Chassis {
    /// Checks an address that leads to this process, such as a port that Docker publishes, as if
    /// the process listened there itself.
    ///
    /// # Errors
    ///
    /// The address is public, and this process accepts clear text.
    pub fn check_published_address(&self, address: SocketAddr) -> anyhow::Result<()> {
        permitted_address(address, self.connector.is_secure()).map(drop)
    }

    /// Listens on a TCP port that speaks a protocol of its own. The returned future accepts
    /// connections until shutdown, at most `ENSEMBLE_CONNECTIONS` at once, and runs `serve` for
    /// each. Further clients and other users get a line with an error. A connection that is still
    /// open after the grace period is closed, and TCP keepalive closes one whose peer is gone.
    ///
    /// `purpose` completes the log line `serving … on 127.0.0.1:5555`.
    ///
    /// # Errors
    ///
    /// The address cannot be used, or is public: the port speaks clear text.
    pub async fn listen_tcp<S, F>(
        &mut self,
        purpose: &'static str,
        address: SocketAddr,
        serve: S,
    ) -> anyhow::Result<impl Future<Output = anyhow::Result<()>> + use<S, F>>
    where
        S: Fn(TcpStream, SocketAddr) -> F,
        F: Future<Output = ()> + Send + 'static,
    {
        let listener = listen(permitted_address(address, false)?, &self.shutdown).await?;
        self.ports.push((purpose, listener.local_addr()?));
        let limit = Arc::new(Semaphore::new(self.common.connections));
        let grace = self.common.grace;
        let users = UserCheck::new(address, self.common.other_users);
        let serve = move |stream: TcpStream, peer| match users.user(&stream) {
            Some(PeerUser::Own) => Ok(serve(stream, peer)),
            // The labs' programs send a message and close at once, and a closed socket has no
            // user. Such a client is heard, but never answered.
            None => {
                let _ = shutdown(&stream, Half::Write);
                Ok(serve(stream, peer))
            }
            Some(PeerUser::Other | PeerUser::Pending) => Err(stream),
        };
        let accepting = accept(listener, PortKind::Raw, limit, self.shutdown.clone(), grace, serve);
        Ok(async {
            accepting.await;
            Ok(())
        })
    }

    /// Listens on the address of the role now, or on a free port if that port is in use. This is
    /// for a role whose address no other process needs to know. Returns whether the address has
    /// changed.
    ///
    /// # Errors
    ///
    /// No port of the host can be used.
    pub async fn listen_on_any_port(&mut self) -> anyhow::Result<bool> {
        let wanted = permitted_address(self.address, self.connector.is_secure())?;
        let listener = match bind(wanted).await {
            Ok(listener) => listener,
            Err(_) => listen((wanted.ip(), 0).into(), &self.shutdown).await?,
        };
        self.address = listener.local_addr()?;
        *self.listener.lock().expect("not poisoned") = Some(listener);
        Ok(self.address != wanted)
    }

    /// Opens a UDP port that speaks a protocol of its own. `purpose` is as for
    /// [`Self::listen_tcp`], and `protection` tells the user how to enable encryption. The role
    /// must apply the returned check to each datagram that starts a session.
    ///
    /// # Errors
    ///
    /// The address cannot be used, or is public and the port is not encrypted.
    pub fn bind_udp(
        &mut self,
        purpose: &'static str,
        address: SocketAddr,
        is_encrypted: bool,
        protection: &str,
    ) -> anyhow::Result<(UdpSocket, UserCheck)> {
        let address = permitted_address_with(address, is_encrypted, protection)?;
        let socket = UdpSocket::bind(address).map_err(|error| listen_error(address, &error))?;
        self.ports.push((purpose, socket.local_addr()?));
        // A client of an encrypted port has the key.
        let users = UserCheck::new(address, self.common.other_users);
        Ok((socket, if is_encrypted { UserCheck::default() } else { users }))
    }
}

/// Binds the port. Waits for a missing address because the network of a host may return, and a
/// restart by Docker would take longer due to its backoff.
pub(super) async fn listen(
    address: SocketAddr,
    shutdown: &Shutdown,
) -> anyhow::Result<TcpListener> {
    let started = Instant::now();
    loop {
        let error = match bind(address).await {
            Ok(listener) => return Ok(listener),
            Err(error) => error,
        };
        let absent = error.kind() == io::ErrorKind::AddrNotAvailable;
        if !absent || started.elapsed() >= ADDRESS_TIMEOUT || shutdown.is_requested() {
            return Err(listen_error(address, &error));
        }
        if started.elapsed() < ADDRESS_RETRY_INTERVAL {
            warn!(
                %address, timeout = ?ADDRESS_TIMEOUT,
                "waiting for a network interface to get this address"
            );
        }
        tokio::time::sleep(ADDRESS_RETRY_INTERVAL).await;
    }
}

/// Binds a port, unless that would take over the traffic of another program.
async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if !platform::BIND_DETECTS_OVERLAP && address.port() != 0 && platform::has_listener(address) {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(platform::CAN_REUSE_ADDRESS)?;
    socket.bind(address)?;
    // The kernel lowers this to its own limit. Beyond Tokio's 128, it would drop clients silently.
    socket.listen(u16::MAX.into())
}

/// Returns an error when no interface has had the process's address for a while. This happens when
/// the host's network was replaced, and only a restart joins the new one.
pub(super) async fn watch_address(address: SocketAddr) -> anyhow::Error {
    let mut interval = tokio::time::interval(ADDRESS_CHECK_INTERVAL);
    let mut last_seen = Stopwatch::start();
    loop {
        interval.tick().await;
        if address.ip().is_loopback() || address.ip().is_unspecified() {
            std::future::pending::<()>().await;
        }
        match UdpSocket::bind((address.ip(), 0)) {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => (),
            Ok(_) | Err(_) => last_seen = Stopwatch::start(),
        }
        if last_seen.elapsed() >= ADDRESS_TIMEOUT {
            return anyhow::anyhow!(
                "no interface has the address {} anymore, because its host was restarted; exiting \
                 so that the process can restart on the new network",
                address.ip()
            );
        }
    }
}

/// Accepts connections until shutdown, then drains them for at most `grace`. `serve` hands the
/// connection back if its client is another user.
pub(super) async fn accept<F>(
    listener: TcpListener,
    kind: PortKind,
    limit: Arc<Semaphore>,
    mut shutdown: Shutdown,
    grace: Duration,
    serve: impl Fn(TcpStream, SocketAddr) -> Result<F, TcpStream>,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    let mut rejections = Rejections::default();
    loop {
        tokio::select! {
            biased;
            () = shutdown.requested() => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => (),
            accepted = listener.accept() => match accepted {
                Ok((stream, mut peer)) => {
                    // A port on `[::]` sees the IPv4 client 10.0.0.1 as ::ffff:10.0.0.1.
                    peer.set_ip(peer.ip().to_canonical());
                    let Ok(permit) = limit.clone().try_acquire_owned() else {
                        rejections.reject(stream, kind, TOO_MANY_CONNECTIONS);
                        continue;
                    };
                    keep_alive(&stream);
                    match serve(stream, peer) {
                        Ok(connection) => drop(connections.spawn(async move {
                            connection.await;
                            drop(permit);
                        })),
                        Err(stream) => rejections.reject(stream, kind, UserCheck::REFUSAL),
                    }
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
    debug!(connections = connections.len(), "draining");
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(grace, drained).await.is_err() {
        warn!(
            connections = connections.len(),
            ?grace,
            "closing the connections that are still open at the shutdown deadline"
        );
    }
}

/// Adds the remedy to an error of `bind`.
fn listen_error(address: SocketAddr, error: &io::Error) -> anyhow::Error {
    let reserved = format!("{}; choose another port", platform::RESERVED_PORTS);
    let remedies = [
        (
            io::ErrorKind::AddrInUse,
            "another process uses this port; stop it, or choose another port",
        ),
        (io::ErrorKind::AddrNotAvailable, "no network interface on this machine has this address"),
        (io::ErrorKind::PermissionDenied, reserved.as_str()),
    ];
    let remedy = remedies.iter().find(|(kind, _)| *kind == error.kind());
    let remedy = remedy.map_or("choose another address with ENSEMBLE_LISTEN", |(_, remedy)| remedy);
    anyhow::anyhow!("cannot listen on {address}: {error}; {remedy}")
}
