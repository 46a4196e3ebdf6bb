//! A UDP socket that sends and receives many datagrams with one call (`quinn-udp`).

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_send_buffer_size};

/// The maximum size of a datagram, and of all datagrams that one call sends.
pub(crate) const MAX_UDP_PAYLOAD: usize = 65_507;
/// The number of buffers that one call fills. Each holds many datagrams.
const BUFFERS: usize = 16;
/// Room for bursts that arrive while this process waits for the CPU. The system may grant less.
const SOCKET_BUFFER: usize = 4 << 20;
/// A datagram that cannot be sent within this time is lost.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

/// Where a datagram came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// The local address that the peer sends to. A machine may have several.
    pub(crate) local: Option<IpAddr>,
}

/// Datagrams of one peer, of `stride` bytes each; the last may be shorter.
pub(crate) struct Received {
    pub(crate) peer: Peer,
    pub(crate) bytes: Vec<u8>,
    pub(crate) length: usize,
    pub(crate) stride: usize,
}

pub(crate) struct Socket {
    socket: UdpSocket,
    /// `None` if the system lacks the socket options, as Wine does. Each datagram then needs a
    /// call.
    state: Option<UdpSocketState>,
    pub(crate) received: Vec<Received>,
}

impl Socket {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let state = UdpSocketState::new((&socket).into()).ok();
        // The transfer also works with smaller buffers.
        let _ = set_socket_recv_buffer_size(&socket, SOCKET_BUFFER);
        let _ = set_socket_send_buffer_size(&socket, SOCKET_BUFFER);
        let peer = Peer { address: socket.local_addr()?, local: None };
        let empty = || Received { peer, bytes: vec![0; 1 << 16], length: 0, stride: 1 };
        Ok(Self { socket, state, received: std::iter::repeat_with(empty).take(BUFFERS).collect() })
    }

    /// Sends datagrams of `stride` bytes each; the last may be shorter. They may be lost.
    pub(crate) fn send(&mut self, peer: Peer, mut datagrams: &[u8], stride: usize) {
        let Some(state) = &self.state else {
            for datagram in datagrams.chunks(stride) {
                // The protocol notices a loss.
                let _ = self.socket.send_to(datagram, peer.address);
            }
            return;
        };
        let mut has_lost_offload = false;
        while !datagrams.is_empty() {
            // This number drops to 1 after an error if the system cannot send several at once.
            let segments = state.max_gso_segments();
            let length = datagrams.len().min(segments * stride);
            let transmit = Transmit {
                destination: peer.address,
                ecn: None,
                contents: &datagrams[..length],
                segment_size: Some(stride),
                src_ip: peer.local,
            };
            match state.try_send((&self.socket).into(), &transmit) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    if !matches!(self.wait(PollFlags::OUT, SEND_TIMEOUT, None), Ok(true)) {
                        return;
                    }
                }
                Err(_) if state.max_gso_segments() < segments => has_lost_offload = true,
                // A single datagram fails too, so the cause was its length and not the offload. A
                // new state enables the offload again, or one path with a small MTU would slow all
                // transfers from now on.
                Err(_) if has_lost_offload => {
                    self.state = UdpSocketState::new((&self.socket).into()).ok();
                    return;
                }
                // A full queue or a firewall: the datagrams are lost, and the protocol notices.
                Ok(()) | Err(_) => datagrams = &datagrams[length..],
            }
        }
    }

    /// Fills the first entries of `received` with what has arrived, and returns their number.
    pub(crate) fn receive(&mut self) -> io::Result<usize> {
        let mut meta = [RecvMeta::default(); BUFFERS];
        let buffers = self.received.iter_mut().map(|it| IoSliceMut::new(&mut it.bytes));
        let mut buffers = buffers.collect::<Vec<_>>();
        let received = match &self.state {
            Some(state) => state.recv((&self.socket).into(), &mut buffers, &mut meta),
            None => self.socket.recv_from(&mut buffers[0]).map(|(length, address)| {
                (meta[0].addr, meta[0].len, meta[0].stride) = (address, length, length);
                1
            }),
        };
        let count = match received {
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            // Windows reports here that an earlier datagram went to a closed port.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => 0,
            Err(error) => return Err(error),
        };
        for (received, meta) in self.received.iter_mut().zip(&meta[..count]) {
            received.peer = Peer { address: meta.addr, local: meta.dst_ip };
            // An empty datagram has no stride.
            (received.length, received.stride) = (meta.len, meta.stride.max(1));
        }
        Ok(count)
    }

    /// Waits until something arrives at this socket or at `wake`.
    pub(crate) fn wait_for_input(&self, timeout: Duration, wake: &UdpSocket) -> io::Result<()> {
        if self.wait(PollFlags::IN, timeout, Some(wake))? {
            // A second wake-up only makes the next wait return early.
            let _ = wake.recv(&mut [0]);
        }
        Ok(())
    }

    /// Returns whether `wake` became ready, or this socket if `wake` is `None`.
    fn wait(
        &self,
        flags: PollFlags,
        timeout: Duration,
        wake: Option<&UdpSocket>,
    ) -> io::Result<bool> {
        let mut descriptors = vec![PollFd::new(&self.socket, flags)];
        descriptors.extend(wake.map(|wake| PollFd::new(wake, PollFlags::IN)));
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        match poll(&mut descriptors, Some(&timeout)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => (),
            Err(error) => return Err(error.into()),
        }
        Ok(descriptors.last().is_some_and(|it| !it.revents().is_empty()))
    }
}
