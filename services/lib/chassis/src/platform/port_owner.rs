//! Finds the process that uses a TCP port. Only Linux lists it, in `/proc`. On other systems the
//! owner is always an unknown listener.

use std::fmt::{self, Display, Formatter};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

use tokio::net::TcpStream;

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
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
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
                write!(to, " by a connection of this machine that is open or was just closed")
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

/// The user at the other end of a TCP connection within this machine.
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
    pub(crate) async fn of(stream: &TcpStream) -> Option<Self> {
        let peer = stream.peer_addr().ok()?;
        let port = stream.local_addr().ok()?.port();
        tokio::task::spawn_blocking(move || find_user(peer, port)).await.ok()?
    }
}

/// Finds the user of the socket at `peer` that is connected to a local `port`. Blocks for some
/// milliseconds.
fn find_user(peer: SocketAddr, port: u16) -> Option<PeerUser> {
    let mut places = Vec::new();
    match peer.ip() {
        // Java, for example, connects to IPv4 addresses with sockets of IPv6.
        IpAddr::V4(ip) => places.extend([
            ("/proc/net/tcp", peer),
            ("/proc/net/tcp6", (ip.to_ipv6_mapped(), peer.port()).into()),
        ]),
        IpAddr::V6(_) => places.push(("/proc/net/tcp6", peer)),
    }
    let find = |(table, peer): &(&str, SocketAddr)| {
        let mut lines = BufReader::new(fs::File::open(table).ok()?).lines().map_while(Result::ok);
        let peer = hexadecimal(*peer);
        lines.find_map(|line| connected_user(&line, &peer, port))
    };
    // A table that changes while it is read may skip a line.
    places.iter().cycle().take(3 * places.len()).find_map(find)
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

/// Returns the user from a line of `/proc/net/tcp` if it is the peer's end of this connection.
fn connected_user(line: &str, peer: &str, port: u16) -> Option<PeerUser> {
    let mut columns = line.split_whitespace();
    columns.nth(1).filter(|local| *local == peer)?;
    columns.next().filter(|remote| remote.ends_with(&format!(":{port:04X}")))?;
    // Only an established connection has an owner: a closed one is listed as root's.
    columns.next().filter(|state| *state == "01")?;
    let user = columns.nth(3)?.parse().ok()?;
    let inode = columns.nth(1)?;
    Some(if inode == "0" {
        PeerUser::Pending
    } else if user == 0 || super::is_own_user(user) {
        PeerUser::Own
    } else {
        PeerUser::Other
    })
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
    let pid =
        entries.filter_map(|it| it.file_name().to_str()?.parse::<u32>().ok()).find(has_socket)?;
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

    #[test]
    fn user_is_found_only_for_the_open_connection_of_this_client() {
        let line = "   3: 0100007F:C383 0100007F:1F90 01 00000000:00000000 00:00000000 00000000  \
                    61999        0 41234 1 0000000000000000 100 0 0 10 0";
        let client = |address: &str| hexadecimal(address.parse().expect("an address"));
        assert_eq!(connected_user(line, &client("127.0.0.1:50051"), 8080), Some(PeerUser::Other));
        let unaccepted = line.replace("61999        0 41234", "0        0 0");
        let user = connected_user(&unaccepted, &client("127.0.0.1:50051"), 8080);
        assert_eq!(user, Some(PeerUser::Pending));
        assert_eq!(connected_user(line, &client("127.0.0.2:50051"), 8080), None);
        assert_eq!(connected_user(line, &client("127.0.0.1:50051"), 8081), None);
        let closed = line.replace(" 01 ", " 05 ");
        assert_eq!(connected_user(&closed, &client("127.0.0.1:50051"), 8080), None);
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
