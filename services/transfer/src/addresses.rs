//! A server's addresses. A host name may resolve to several addresses, and the server might be
//! listening on only one of them.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use transfer_protocol::{Message, Packet};

use crate::wire;

/// The interval between pings to an address, and how long it has before it counts as silent.
const PING_INTERVAL: Duration = Duration::from_millis(200);
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// The addresses of one server. Clones share which address has responded.
#[derive(Clone, Debug)]
pub struct Addresses(Arc<Mutex<Vec<SocketAddr>>>);

/// The result of a ping.
#[derive(Debug)]
pub(crate) enum Reachability {
    /// A `transfer-server` responds, whatever its key.
    Responds,
    /// A firewall drops the datagrams, or a legacy server ignores them.
    Silent,
    /// The operating system reports an error, such as a closed port.
    Unreachable(io::Error),
}

impl Addresses {
    /// Resolves `HOST:PORT` to all its addresses, blocking the thread.
    ///
    /// # Errors
    ///
    /// The name is unknown.
    pub fn resolve(name: &str) -> anyhow::Result<Self> {
        let found = name.to_socket_addrs();
        Ok(found.with_context(|| format!("cannot resolve '{name}' as HOST:PORT"))?.collect())
    }

    pub(crate) fn all(&self) -> Vec<SocketAddr> {
        self.0.lock().expect("not poisoned").clone()
    }

    /// Returns the addresses to try: one that responds, else the silent ones, else all, because the
    /// server may be starting.
    pub fn candidates(&self) -> Vec<SocketAddr> {
        let all = self.all();
        if all.len() == 1 {
            return all;
        }
        let results = ping(&all, 1);
        let matching = |predicate: fn(&Reachability) -> bool| {
            let found = all.iter().zip(&results).filter(|(_, result)| predicate(result));
            Some(found.map(|(address, _)| *address).collect::<Vec<_>>())
                .filter(|addresses| !addresses.is_empty())
        };
        matching(|result| matches!(result, Reachability::Responds))
            .or_else(|| matching(|result| matches!(result, Reachability::Silent)))
            .unwrap_or(all)
    }

    /// Uses only this address from now on.
    pub(crate) fn choose(&self, address: SocketAddr) {
        *self.0.lock().expect("not poisoned") = vec![address];
    }

    /// Pings all addresses, to explain a timeout.
    pub(crate) fn diagnose(&self) -> Vec<(SocketAddr, Reachability)> {
        let all = self.all();
        let results = ping(&all, 0);
        all.into_iter().zip(results).collect()
    }
}

impl FromIterator<SocketAddr> for Addresses {
    fn from_iter<I: IntoIterator<Item = SocketAddr>>(addresses: I) -> Self {
        let mut addresses = addresses.into_iter().collect::<Vec<_>>();
        addresses.dedup();
        Self(Arc::new(Mutex::new(addresses)))
    }
}

impl From<SocketAddr> for Addresses {
    fn from(address: SocketAddr) -> Self {
        Self::from_iter([address])
    }
}

/// Binds a socket that can send to this address.
///
/// # Errors
///
/// The operating system has no socket for it.
pub fn bind_for(address: SocketAddr) -> io::Result<UdpSocket> {
    UdpSocket::bind(match (address.is_ipv4(), address.ip().is_loopback()) {
        (true, true) => "127.0.0.1:0",
        (true, false) => "0.0.0.0:0",
        (false, true) => "[::1]:0",
        (false, false) => "[::]:0",
    })
}

/// Pings until one address responds, or at most `silent_limit` are still silent.
fn ping(addresses: &[SocketAddr], silent_limit: usize) -> Vec<Reachability> {
    let timeout = PING_INTERVAL / addresses.len().max(1) as u32;
    // Only a connected socket learns of ICMP errors.
    let connect = |address: &SocketAddr| {
        let socket = bind_for(*address)?;
        socket.connect(address)?;
        socket.set_read_timeout(Some(timeout)).map(|()| socket)
    };
    let open = |address| match connect(address) {
        Ok(socket) => (Some(socket), Reachability::Silent),
        Err(error) => (None, Reachability::Unreachable(error)),
    };
    let mut pings = addresses.iter().map(open).collect::<Vec<_>>();
    let deadline = Instant::now() + PING_TIMEOUT;
    'rounds: while Instant::now() < deadline {
        for at in 0..pings.len() {
            if pings.iter().filter(|(socket, _)| socket.is_some()).count() <= silent_limit {
                break 'rounds;
            }
            let Some(socket) = &pings[at].0 else { continue };
            // A server responds to an unknown connection id with a stateless reset.
            let ping =
                wire::encode(&Packet { id: chassis::seed(), message: Message::SendFrom(0) }, None);
            match socket.send(&ping).and_then(|_| socket.recv(&mut [0; 2_048])) {
                Ok(_) => {
                    pings[at].1 = Reachability::Responds;
                    break 'rounds;
                }
                Err(error) if is_timeout(&error) => (),
                Err(error) => pings[at] = (None, Reachability::Unreachable(error)),
            }
        }
    }
    pings.into_iter().map(|(_, result)| result).collect()
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}
