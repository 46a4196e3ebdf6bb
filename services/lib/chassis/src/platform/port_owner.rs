//! Finds the process that uses a TCP port. Only Linux lists it, in `/proc`. On other systems the
//! owner is always an unknown listener.

use std::fmt::{self, Display, Formatter};
use std::fs;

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
    fn listening_socket_is_found_in_the_tcp_table() {
        let line = "   0: 0100007F:C383 00000000:0000 0A 00000000:00000000 00:00000000 00000000  \
                    1000        0 41234 1 0000000000000000 100 0 0 10 0";
        assert_eq!(listening_inode(line, 50051), Some("41234"));
        assert_eq!(listening_inode(line, 50052), None);
        assert_eq!(listening_inode(&line.replace(" 0A ", " 01 "), 50051), None);
        assert_eq!(listening_inode("", 50051), None);
    }
}
