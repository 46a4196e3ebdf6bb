//! An endpoint is one UDP socket and its connections. It runs a loop that receives datagrams, fires
//! timers and waits. The loop has its own thread and no async runtime, because waking another
//! thread takes as long as sending 60 kB.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use chassis::clock::Stopwatch;
use protocol::{Input, NodeId};
use transfer_protocol::{Message, Packet, Request};

use crate::client::exchange::Exchange;
use crate::connection::{Connection, Shared};
use crate::content::Content;
use crate::socket::{Peer, Socket};
use crate::wire::{self, Cipher, Side};

/// The node id of every peer, because the driver identifies peers by their address.
pub(crate) const PEER: NodeId = NodeId(0);
/// The capacity of the channel for the results of [`Endpoint::store`].
const MAX_STORE_RESULTS: usize = 1024;
/// The bytes of an unreadable datagram that the log shows.
const MAX_LOGGED_BYTES: usize = 40;

/// A packet that belongs to no connection. It may be an attempt to open one.
#[derive(Clone)]
pub(crate) struct Incoming {
    pub(crate) peer: Peer,
    pub(crate) packet: Packet,
    /// Whether it was sealed with this endpoint's key. Always true without a key.
    pub(crate) is_authenticated: bool,
    /// The trace context of a `ClientHello`.
    pub(crate) traceparent: Option<String>,
}

/// Interrupts the wait of an endpoint: a socket that is connected to itself. Not a pipe, because
/// Windows cannot wait for a pipe and a socket at once.
#[derive(Clone, Debug)]
pub(crate) struct Waker(Arc<UdpSocket>);

impl Waker {
    fn new() -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(socket.local_addr()?)?;
        socket.set_nonblocking(true)?;
        Ok(Self(Arc::new(socket)))
    }

    pub(crate) fn wake(&self) {
        // Fails only if the buffer is full, so a wake-up is already pending.
        let _ = self.0.send(&[0]);
    }
}

type StoreResult = (u64, io::Result<()>);

pub(crate) struct Endpoint {
    pub(crate) shared: Shared,
    pub(crate) connections: BTreeMap<u64, Connection>,
    pub(crate) incoming: Vec<Incoming>,
    /// Datagrams that could not be read: their sender and their first bytes.
    pub(crate) dropped: Vec<(SocketAddr, Vec<u8>)>,
    started: Stopwatch,
    pub(crate) waker: Waker,
    stored_sender: mpsc::SyncSender<StoreResult>,
    stored_receiver: mpsc::Receiver<StoreResult>,
}

impl Endpoint {
    pub(crate) fn new(socket: UdpSocket, key: Option<String>, side: Side) -> io::Result<Self> {
        let socket = Socket::new(socket)?;
        let notifications = Vec::new();
        let exchange = Exchange::default();
        let (stored_sender, stored_receiver) = mpsc::sync_channel(MAX_STORE_RESULTS);
        Ok(Self {
            shared: Shared { socket, key, side, notifications, exchange, block: Box::default() },
            connections: BTreeMap::new(),
            incoming: Vec::new(),
            dropped: Vec::new(),
            started: Stopwatch::start(),
            waker: Waker::new()?,
            stored_sender,
            stored_receiver,
        })
    }

    /// The time since the start.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Does the work that is due, or waits for at most `timeout`. The caller must then take the
    /// notifications, the incoming packets and the dropped datagrams.
    pub(crate) fn poll(&mut self, timeout: Duration) -> io::Result<()> {
        let is_busy = self.receive()?;
        while let Ok((local_id, result)) = self.stored_receiver.try_recv() {
            let failed = |error: io::Error| Request::Fail(error.to_string());
            self.request(local_id, result.map_or_else(failed, |()| Request::Stored));
        }
        let now = self.now();
        let advance = |connection: &mut Connection| connection.advance(now, &mut self.shared);
        let next = self.connections.values_mut().map(advance).min().unwrap_or(Duration::MAX);
        if !is_busy && self.shared.notifications.is_empty() && self.incoming.is_empty() {
            let wait = next.saturating_sub(self.now()).min(timeout);
            if !wait.is_zero() {
                self.shared.socket.wait_for_input(wait, &self.waker.0)?;
            }
        }
        Ok(())
    }

    /// Passes the received datagrams to their connections. Returns whether there were any.
    fn receive(&mut self) -> io::Result<bool> {
        let count = self.shared.socket.receive()?;
        let now = self.now();
        let mut received = std::mem::take(&mut self.shared.socket.received);
        for buffer in &mut received[..count] {
            for start in (0..buffer.length).step_by(buffer.stride) {
                let datagram = start..(start + buffer.stride).min(buffer.length);
                let peer = buffer.peer;
                let datagram = &mut buffer.bytes[datagram];
                let incoming = self.open(peer, datagram, start);
                let shown =
                    || (peer.address, datagram[..datagram.len().min(MAX_LOGGED_BYTES)].to_vec());
                if self.shared.side == Side::Client && !wire::is_windowed(datagram) {
                    self.shared.exchange.response = Some(shown());
                }
                let Some(incoming) = incoming else {
                    self.dropped.push(shown());
                    continue;
                };
                let connection = find(&mut self.connections, peer, &incoming.packet);
                match connection.filter(|_| incoming.is_authenticated) {
                    None => self.incoming.push(incoming),
                    Some(connection) => {
                        let packet = incoming.packet;
                        connection.is_address_validated = connection.is_address_validated
                            || !connection.transfer.was_opened_by(&packet);
                        let input = Input::Message(PEER, packet);
                        connection.step(now, input, &buffer.bytes, &mut self.shared);
                    }
                }
            }
            for connection in self.connections.values_mut() {
                connection.finish_buffer(now, &buffer.bytes, &mut self.shared);
            }
        }
        self.shared.socket.received = received;
        Ok(count > 0)
    }

    /// Opens and decodes the datagram that begins at `start` in its buffer.
    fn open(&mut self, peer: Peer, datagram: &mut [u8], start: usize) -> Option<Incoming> {
        let decode = |content: &[u8], start, is_authenticated: bool| {
            let packet = wire::decode(content, start)?;
            // A sampled context bypasses the limit on traces, so a stranger's context is ignored.
            let traceparent = wire::traceparent(content, &packet).filter(|_| is_authenticated);
            Some(Incoming { peer, packet, is_authenticated, traceparent })
        };
        let Some(id) = wire::sealed_id(datagram) else {
            return decode(datagram, start, self.shared.key.is_none());
        };
        let key = self.shared.key.as_ref()?;
        let mut ciphers =
            self.connections.values_mut().filter_map(|connection| connection.cipher.as_mut());
        let content = match ciphers.find(|cipher| cipher.id == id) {
            Some(cipher) => cipher.open(datagram),
            None => Cipher::new(key, id, self.shared.side).open(datagram),
        };
        decode(content?, start + wire::SEAL_HEADER, true)
    }

    /// Adds a transfer and starts it.
    pub(crate) fn start(&mut self, mut connection: Connection) -> &mut Connection {
        connection.step(self.now(), Input::Start, &[], &mut self.shared);
        self.connections.entry(connection.local_id).insert_entry(connection).into_mut()
    }

    /// Passes a request to a transfer, if it still exists.
    pub(crate) fn request(&mut self, local_id: u64, request: Request) {
        let now = self.now();
        if let Some(connection) = self.connections.get_mut(&local_id) {
            connection.has_failed_locally |= matches!(request, Request::Fail(_));
            connection.step(now, Input::Request(request), &[], &mut self.shared);
        }
    }

    /// Responds to a packet that belongs to no connection.
    pub(crate) fn respond(&mut self, incoming: &Incoming, message: Message) {
        let packet = Packet { id: incoming.packet.id, message };
        let key = self.shared.key.as_ref().filter(|_| incoming.is_authenticated);
        let mut cipher = key.map(|key| Cipher::new(key, packet.id, self.shared.side));
        let datagram = wire::seal(cipher.as_mut(), wire::encode(&packet, None));
        self.shared.socket.send(incoming.peer, &datagram, datagram.len());
    }

    /// Syncs and renames a received file in another thread, and then passes the result to its
    /// transfer.
    pub(crate) fn store(&mut self, local_id: u64) {
        let Some(connection) = self.connections.get_mut(&local_id) else { return };
        if matches!(connection.content, Content::Memory(_)) {
            return self.request(local_id, Request::Stored);
        }
        let Content::Partial(partial) = std::mem::replace(&mut connection.content, Content::None)
        else {
            return;
        };
        let sender = self.stored_sender.clone();
        let waker = self.waker.clone();
        thread::spawn(move || {
            // Fails only when the endpoint has gone.
            let _ = sender.send((local_id, partial.store()));
            waker.wake();
        });
    }
}

fn find<'a>(
    connections: &'a mut BTreeMap<u64, Connection>,
    peer: Peer,
    packet: &Packet,
) -> Option<&'a mut Connection> {
    let is_match = |connection: &Connection| {
        connection.peer.address == peer.address && connection.transfer.is_addressed_by(packet)
    };
    let local_id = if connections.get(&packet.id).is_some_and(is_match) {
        packet.id
    } else {
        *connections.iter().find(|(_, connection)| is_match(connection))?.0
    };
    connections.get_mut(&local_id)
}
