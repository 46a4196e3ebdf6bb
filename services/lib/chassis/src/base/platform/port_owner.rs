//! Finds the process that is using a TCP port, and the user of a socket. Only Linux provides this
//! information. On other systems, the owner is always reported as an unknown listener.

#[cfg(target_os = "linux")]
mod sock_diag;

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::iter::repeat_with;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpStream;

const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
const UDP_TABLES: [&str; 2] = ["/proc/net/udp", "/proc/net/udp6"];
/// The states of a TCP socket, as Linux numbers them. The last two follow the end of its output.
const ESTABLISHED: u8 = 1;
const FIN_WAIT: [u8; 2] = [4, 5];
/// How long to wait for a listener on this machine. The kernel accepts a connection at once, but
/// Windows takes up to two seconds to report that it was refused.
const PROBE_TIMEOUT: Duration = Duration::from_millis(25);

/// Whether a program accepts connections at this address, or on loopback if it is a wildcard.
///
/// Being able to bind the address does not rule that out: macOS and Windows let us bind
/// `127.0.0.1:8080` beside another program's `*:8080`, and we would then take over its traffic.
pub fn has_listener(mut address: SocketAddr) -> bool {
    if address.ip() == Ipv4Addr::UNSPECIFIED {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    } else if address.ip() == Ipv6Addr::UNSPECIFIED {
        address.set_ip(Ipv6Addr::LOCALHOST.into());
    }
    let connected = std::net::TcpStream::connect_timeout(&address, PROBE_TIMEOUT);
    let Ok(mut stream) = connected else { return false };
    // If the kernel happens to choose the same port for our end, the socket connects to itself.
    let is_own_echo = stream.local_addr().is_ok_and(|local| local == address);
    if is_own_echo {
        // Closing with unread data resets the connection, so the port is free again at once.
        let _ = stream.write_all(&[0]);
    }
    !is_own_echo
}

/// The owner of a TCP port. Its `Display` is a suffix for "the port is in use".
#[derive(Debug, PartialEq, Eq)]
pub enum PortOwner {
    /// A listening process, such as `process 4121 (raft-node)`, if it is known.
    Listener(Option<String>),
    /// An outgoing connection from this machine.
    Connection,
}

impl PortOwner {
    /// Finds the owner of a port that is in use.
    pub fn of(port: u16) -> Self {
        let tables = TABLES.map(fs::read_to_string);
        if tables.iter().all(Result::is_err) {
            return Self::Listener(None);
        }
        let lines = tables.iter().flatten().flat_map(|table| table.lines().skip(1));
        match lines.filter_map(|line| listening_inode(line, port)).next() {
            Some(inode) => Self::Listener(socket_owner(inode)),
            None => Self::Connection,
        }
    }
}

impl Display for PortOwner {
    fn fmt(&self, to: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listener(Some(process)) => write!(to, " by {process}"),
            Self::Listener(None) => Ok(()),
            Self::Connection => {
                write!(to, " by a connection on this machine that is open or was just closed")
            }
        }
    }
}

/// Whether the operating system lists the users of all local TCP connections. Linux does, except
/// under WSL, where the connections of the user's own browser come from Windows.
pub fn lists_connections() -> bool {
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    cfg!(target_os = "linux") && !kernel.to_lowercase().contains("microsoft")
}

/// The user at the other end of a connection within this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerUser {
    /// The user of this process, or root.
    Own,
    Other,
    /// The server has not accepted the connection yet. Until then, Linux may list it as root's.
    Pending,
}

impl PeerUser {
    /// Finds the user, unless the connection is closed or comes from another machine.
    pub(crate) fn of(stream: &TcpStream) -> Option<Self> {
        let user = find_user(Transport::Tcp, stream.peer_addr().ok()?, stream.local_addr().ok()?);
        // A peer can send a request and reset the connection, which frees its port for one of our
        // own processes. The socket that we found is the peer's only if we are still connected.
        user.filter(|_| stream.peer_addr().is_ok())
    }

    /// Finds the user who would receive the response to a datagram from `peer` to `local`.
    pub(crate) fn of_datagram(peer: SocketAddr, local: SocketAddr) -> Option<Self> {
        find_user(Transport::Udp, peer, local)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Tcp,
    Udp,
}

/// A socket that can receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Socket {
    user: u32,
    /// 0 if no process has the socket open, in which case `user` means nothing.
    inode: u64,
}

impl Socket {
    /// Whether a socket in this state has an owner. A closed one is listed as root's.
    fn is_open(self, transport: Transport, state: u8) -> bool {
        let is_half_closed = FIN_WAIT.contains(&state) && self.inode != 0;
        transport == Transport::Udp || state == ESTABLISHED || is_half_closed
    }
}

/// Finds the user of the socket at `peer` that receives from `local`.
fn find_user(transport: Transport, peer: SocketAddr, local: SocketAddr) -> Option<PeerUser> {
    let read = || {
        #[cfg(target_os = "linux")]
        if let Ok(socket) = sock_diag::find(transport, peer, local) {
            return socket.into_iter().collect();
        }
        // Sandboxes such as gVisor have only the tables.
        let tables = if transport == Transport::Tcp { TABLES } else { UDP_TABLES };
        let tables = tables.iter().filter_map(|table| fs::File::open(table).ok());
        let lines = tables.flat_map(|table| BufReader::new(table).lines().map_while(Result::ok));
        connected_sockets(transport, lines, peer, local)
    };
    // A table that changes while it is read may skip a line.
    let find = || repeat_with(read).take(3).find(|sockets| !sockets.is_empty());
    let mut sockets = find()?;
    // The user and the inode are not read atomically, so any socket can look like root's at the
    // moment when it is accepted or closed.
    if sockets.iter().any(|socket| socket.user == 0) {
        sockets.extend(find()?);
    }
    Some(connected_user(&sockets))
}

/// Returns the open sockets at `peer` that receive from `local`. Both addresses and both ports must
/// match, because connections to different destinations can share a source port.
fn connected_sockets(
    transport: Transport,
    lines: impl Iterator<Item = String>,
    peer: SocketAddr,
    local: SocketAddr,
) -> BTreeSet<Socket> {
    let mut from = spellings(peer);
    let mut to = spellings(local);
    if transport == Transport::Udp {
        // It need not have an address of its own, or be connected.
        for any in [Ipv4Addr::UNSPECIFIED.into(), IpAddr::from(Ipv6Addr::UNSPECIFIED)] {
            from.insert(hexadecimal((any, peer.port()).into()));
            to.insert(hexadecimal((any, 0).into()));
        }
    }
    let parse = |line: String| {
        let mut columns = line.split_whitespace();
        columns.nth(1).filter(|column| from.contains(*column))?;
        columns.next().filter(|column| to.contains(*column))?;
        let state = u8::from_str_radix(columns.next()?, 16).ok()?;
        let user = columns.nth(3)?.parse().ok()?;
        let inode = columns.nth(1)?.parse().ok()?;
        Some(Socket { user, inode }).filter(|socket| socket.is_open(transport, state))
    };
    lines.filter_map(parse).collect()
}

/// Returns the user of the matching sockets. Several can match if they are bound to different
/// interfaces, and then we cannot tell which of them is the peer.
fn connected_user(sockets: &BTreeSet<Socket>) -> PeerUser {
    let is_own = |socket: &Socket| socket.user == 0 || super::is_own_user(socket.user);
    if sockets.iter().any(|socket| socket.inode == 0) {
        PeerUser::Pending
    } else if sockets.len() == 1 && sockets.iter().all(is_own) {
        PeerUser::Own
    } else {
        PeerUser::Other
    }
}

/// Returns the ways in which the tables may list an address. Either end of an IPv4 connection can
/// be an IPv6 socket, as in Java.
fn spellings(address: SocketAddr) -> BTreeSet<String> {
    let canonical = address.ip().to_canonical();
    let mapped = match canonical {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().into(),
        IpAddr::V6(_) => canonical,
    };
    [canonical, mapped].map(|ip| hexadecimal((ip, address.port()).into())).into()
}

/// Formats an address as `/proc/net/tcp` does.
fn hexadecimal(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words =
        octets.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", words.collect::<String>(), address.port())
}

/// Returns the process that has opened a socket, such as `process 4121 (raft-node)`.
fn socket_owner(inode: &str) -> Option<String> {
    let socket = format!("socket:[{inode}]");
    let has_socket = |pid: &u32| {
        let mut descriptors =
            fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        descriptors
            .any(|entry| fs::read_link(entry.path()).is_ok_and(|to| to.as_os_str() == &*socket))
    };
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let pid = entries
        .filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok())
        .find(has_socket)?;
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Some(format!("process {pid} ({})", name.trim()))
}

/// Returns the socket's inode from a line of `/proc/net/tcp` if it listens on this port.
fn listening_inode(line: &str, port: u16) -> Option<&str> {
    let mut columns = line.split_whitespace();
    let local = columns.nth(1)?;
    let state = columns.nth(1)?;
    let inode = columns.nth(5)?;
    let (_, hexadecimal) = local.rsplit_once(':')?;
    let listens = state == "0A" && u16::from_str_radix(hexadecimal, 16) == Ok(port);
    listens.then_some(inode)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: &str = "127.0.0.1:40000";
    const SERVER: &str = "127.0.0.1:8080";
    const NEIGHBOR: u32 = 61999;

    fn line(from: &str, to: &str, user: u32, inode: u64) -> String {
        let [from, to] = [from, to].map(|address| hexadecimal(address.parse().unwrap()));
        format!("3: {from} {to} 01 00000000:00000000 00:00000000 00000000 {user} 0 {inode} 1")
    }

    fn user(lines: &[&str]) -> PeerUser {
        let lines = lines.iter().map(|line| (*line).to_owned());
        let [client, server] = [CLIENT, SERVER].map(|address| address.parse().unwrap());
        connected_user(&connected_sockets(Transport::Tcp, lines, client, server))
    }

    #[test]
    fn user_is_trusted_only_if_the_whole_connection_matches() {
        let own = line(CLIENT, SERVER, 0, 1);
        let mapped = line("[::ffff:127.0.0.1]:40000", "[::ffff:127.0.0.1]:8080", 0, 1);
        assert_eq!([user(&[&own]), user(&[&own, &own]), user(&[&mapped])], [PeerUser::Own; 3]);
        for decoy in [
            line(CLIENT, "127.0.0.2:8080", 0, 1),
            line(CLIENT, "127.0.0.1:8081", 0, 1),
            line("127.0.0.2:40000", SERVER, 0, 1),
            line(CLIENT, SERVER, NEIGHBOR, 1),
            own.replace(" 01 ", " 06 "),
        ] {
            assert_eq!(user(&[&decoy]), PeerUser::Other, "{decoy}");
        }
    }

    #[test]
    fn ambiguous_or_unaccepted_connection_is_not_trusted() {
        let own = line(CLIENT, SERVER, 0, 1);
        assert_eq!(user(&[&own, &line(CLIENT, SERVER, NEIGHBOR, 2)]), PeerUser::Other);
        assert_eq!(user(&[&line(CLIENT, SERVER, 0, 0)]), PeerUser::Pending);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn kernel_names_the_user_of_exactly_this_open_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = std::net::TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        let find_user = |peer, local| find_user(Transport::Tcp, peer, local);
        assert_eq!(find_user(client, server), Some(PeerUser::Own));
        assert_eq!(find_user(client, ([127, 0, 0, 2], server.port()).into()), None);
        // Without a matching connection, the kernel returns the listener.
        assert_eq!(find_user(server, ([127, 0, 0, 2], client.port()).into()), None);
        // It can still read the response, as `nc -N` does.
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(find_user(client, server), Some(PeerUser::Own));
        drop(stream);
        assert_ne!(find_user(client, server), Some(PeerUser::Own));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn kernel_and_tables_both_find_the_sender_of_a_datagram() {
        let server = SERVER.parse().unwrap();
        for (address, is_connected) in [("0.0.0.0:0", false), ("127.0.0.1:0", true)] {
            let socket = std::net::UdpSocket::bind(address).unwrap();
            if is_connected {
                socket.connect(server).unwrap();
            }
            let client = (Ipv4Addr::LOCALHOST, socket.local_addr().unwrap().port()).into();
            assert_eq!(PeerUser::of_datagram(client, server), Some(PeerUser::Own));
            let listed = |_| {
                let table = fs::read_to_string(UDP_TABLES[0]).unwrap();
                connected_sockets(Transport::Udp, table.lines().map(str::to_owned), client, server)
            };
            assert_eq!((0..3).flat_map(listed).collect::<BTreeSet<_>>().len(), 1, "{address}");
        }
    }

    #[test]
    fn probe_finds_a_listener_on_an_overlapping_address() {
        let loopback = Ipv4Addr::LOCALHOST;
        let wildcard = Ipv4Addr::UNSPECIFIED;
        for (theirs, ours) in [(wildcard, loopback), (loopback, wildcard)] {
            let listener = std::net::TcpListener::bind((theirs, 0)).unwrap();
            let port = listener.local_addr().unwrap().port();
            assert!(has_listener((ours, port).into()), "{ours} beside {theirs}");
        }
        assert!(!has_listener(testing::process::free_address().parse().unwrap()));
    }

    #[test]
    fn listening_socket_is_found_in_the_tcp_table() {
        let line = "   0: 0100007F:C383 00000000:0000 0A 00000000:00000000 00:00000000 00000000  \
                    1000        0 41234 1 0000000000000000 100 0 0 10 0";
        assert_eq!(listening_inode(line, 50051), Some("41234"));
        assert_eq!(listening_inode(line, 50052), None);
        assert_eq!(listening_inode(&line.replace(" 0A ", " 01 "), 50051), None);
        assert_eq!(listening_inode("", 50051), None);
    }
}
