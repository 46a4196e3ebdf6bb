//! Asks Linux about one socket, as `ss` does. See sock_diag(7) for the messages.
//!
//! The alternative, reading `/proc/net/tcp`, walks the kernel's whole connection table, which takes
//! about 10 ms. On a busy machine, health checks alone would arrive faster than a server could look
//! up their sockets that way.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Mutex;

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};

use super::{Socket, Transport};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_UDP: u8 = 17;
const LOOPBACK_INTERFACE: u32 = 1;
/// The size of `nlmsghdr` and `inet_diag_req_v2`, in bytes.
const REQUEST_SIZE: u32 = 72;
/// The size of `nlmsghdr` and `inet_diag_msg`, in bytes, and the offsets of the fields that we use.
const RESPONSE_SIZE: usize = 88;
const TYPE: usize = 4;
const STATE: usize = 17;
const USER: usize = 80;
const INODE: usize = 84;

/// The socket for lookups, which would cost more to open than to use, and whether one has succeeded
/// for each transport. The kernel reports a missing socket and missing support in the same way, and
/// clients must not be able to force the slow path by resetting connections.
static KERNEL: Mutex<Option<(OwnedFd, [bool; 2])>> = Mutex::new(None);

/// Returns the socket to which the kernel delivers what `local` sends to `peer`, or `None` if that
/// socket is closed.
///
/// # Errors
///
/// The kernel may lack this interface.
pub(super) fn find(
    transport: Transport,
    peer: SocketAddr,
    local: SocketAddr,
) -> io::Result<Option<Socket>> {
    let mut kernel = KERNEL.lock().expect("not poisoned");
    let (kernel, is_supported) = match &mut *kernel {
        Some(kernel) => kernel,
        None => {
            let family = AddressFamily::NETLINK;
            let protocol = Some(netlink::SOCK_DIAG);
            let socket = socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
            kernel.insert((socket, [false; 2]))
        }
    };
    let is_supported = &mut is_supported[transport as usize];
    send(&kernel, &request(transport, peer, local), SendFlags::empty())?;
    let mut response = [0; RESPONSE_SIZE];
    // The kernel has responded by the time that `send` returns.
    let (size, _) = recv(&kernel, &mut response, RecvFlags::DONTWAIT)?;
    if size < RESPONSE_SIZE || !response[TYPE..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
        return if *is_supported { Ok(None) } else { Err(io::ErrorKind::Unsupported.into()) };
    }
    *is_supported = true;
    let number = |at: usize| u32::from_ne_bytes(*response[at..].first_chunk().expect("4 bytes"));
    let socket = Socket { user: number(USER), inode: number(INODE).into() };
    Ok(socket.is_open(transport, response[STATE]).then_some(socket))
}

fn request(transport: Transport, peer: SocketAddr, local: SocketAddr) -> Vec<u8> {
    // For UDP, the kernel expects the socket's own address second.
    let (protocol, addresses) = match transport {
        Transport::Tcp => (IPPROTO_TCP, [peer, local]),
        Transport::Udp => (IPPROTO_UDP, [local, peer]),
    };
    let is_ipv4 = peer.ip().to_canonical().is_ipv4();
    let family = if is_ipv4 { AddressFamily::INET } else { AddressFamily::INET6 };
    let mut request = Vec::new();
    request.extend(REQUEST_SIZE.to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.extend([0; 8]); // No sequence number and no sender.
    request.extend([family.as_raw() as u8, protocol, 0, 0]);
    request.extend([0xff; 4]); // Any state.
    request.extend(addresses.iter().flat_map(|address| address.port().to_be_bytes()));
    for address in addresses {
        match address.ip().to_canonical() {
            IpAddr::V4(ip) => request.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => request.extend(ip.octets()),
        }
    }
    request.extend(LOOPBACK_INTERFACE.to_ne_bytes());
    request.extend([0xff; 8]); // Any cookie.
    request
}
