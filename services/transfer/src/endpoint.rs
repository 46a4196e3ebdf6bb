//! Runs the transfers of one socket in a loop: receive, fire timers, wait. A thread of its own does
//! this without an async runtime, because a wake-up between threads takes as long as sending 60 kB.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use protocol::{Input, NodeId};
use transfer_protocol::{Message, Packet, Request};

use crate::end::{Content, End, Shared};
use crate::socket::{Peer, Socket};
use crate::wire::{self, Cipher, Side};

/// The driver knows peers by their address.
pub(crate) const PEER: NodeId = NodeId(0);
/// Files that are being stored, whose results wait.
const STORE_LIMIT: usize = 1024;
/// The bytes of an unreadable datagram that the log shows.
const SHOWN_LIMIT: usize = 40;

/// A packet that belongs to no transfer.
#[derive(Clone)]
pub(crate) struct Stranger {
    pub(crate) peer: Peer,
    pub(crate) packet: Packet,
    /// Whether it was sealed, if this endpoint has a key.
    pub(crate) is_trusted: bool,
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
        // Fails only when earlier calls have not been noticed yet.
        let _ = self.0.send(&[0]);
    }
}

type Stored = (u64, Result<(), String>);

pub(crate) struct Endpoint {
    pub(crate) shared: Shared,
    pub(crate) ends: BTreeMap<u64, End>,
    pub(crate) strangers: Vec<Stranger>,
    /// Datagrams that could not be read: their sender and their first bytes.
    pub(crate) dropped: Vec<(SocketAddr, Vec<u8>)>,
    started: Instant,
    pub(crate) waker: Waker,
    stored: (mpsc::SyncSender<Stored>, mpsc::Receiver<Stored>),
}

impl Endpoint {
    pub(crate) fn new(socket: UdpSocket, key: Option<String>, side: Side) -> io::Result<Self> {
        let (socket, notifications) = (Socket::new(socket)?, Vec::new());
        Ok(Self {
            shared: Shared { socket, key, side, notifications, block: Vec::new() },
            ends: BTreeMap::new(),
            strangers: Vec::new(),
            dropped: Vec::new(),
            started: Instant::now(),
            waker: Waker::new()?,
            stored: mpsc::sync_channel(STORE_LIMIT),
        })
    }

    /// The time since the start.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Does what is due, or waits for at most `patience`. The caller takes the notices, the
    /// strangers and the dropped datagrams.
    pub(crate) fn turn(&mut self, patience: Duration) -> io::Result<()> {
        let is_busy = self.receive()?;
        while let Ok((number, result)) = self.stored.1.try_recv() {
            self.request(number, result.map_or_else(Request::Fail, |()| Request::Stored));
        }
        let now = self.now();
        let advance = |end: &mut End| end.advance(now, &mut self.shared);
        let next = self.ends.values_mut().map(advance).min().unwrap_or(Duration::MAX);
        if !is_busy && self.shared.notifications.is_empty() && self.strangers.is_empty() {
            let wait = next.saturating_sub(self.now()).min(patience);
            if !wait.is_zero() {
                self.shared.socket.wait_for_input(wait, &self.waker.0)?;
            }
        }
        Ok(())
    }

    /// Passes on what has arrived. Returns whether there was anything.
    fn receive(&mut self) -> io::Result<bool> {
        let count = self.shared.socket.receive()?;
        let now = self.now();
        let mut received = std::mem::take(&mut self.shared.socket.received);
        for buffer in &mut received[..count] {
            for start in (0..buffer.length).step_by(buffer.stride) {
                let datagram = start..(start + buffer.stride).min(buffer.length);
                let (peer, datagram) = (buffer.peer, &mut buffer.bytes[datagram]);
                let Some((packet, is_trusted)) = self.open(datagram, start) else {
                    let shown = &datagram[..datagram.len().min(SHOWN_LIMIT)];
                    self.dropped.push((peer.address, shown.to_vec()));
                    continue;
                };
                match find(&mut self.ends, peer, &packet).filter(|_| is_trusted) {
                    None => self.strangers.push(Stranger { peer, packet, is_trusted }),
                    Some(end) => {
                        end.is_confirmed = end.is_confirmed || !end.transfer.was_opened_by(&packet);
                        let input = Input::Message(PEER, packet);
                        end.step(now, input, &buffer.bytes, &mut self.shared);
                    }
                }
            }
            for end in self.ends.values_mut() {
                end.finish_buffer(now, &buffer.bytes, &mut self.shared);
            }
        }
        self.shared.socket.received = received;
        Ok(count > 0)
    }

    /// Opens and decodes the datagram that begins at `start` in its buffer.
    fn open(&mut self, datagram: &mut [u8], start: usize) -> Option<(Packet, bool)> {
        let Some(id) = wire::sealed_id(datagram) else {
            let packet = wire::decode(datagram, start)?;
            return Some((packet, self.shared.key.is_none()));
        };
        let key = self.shared.key.as_ref()?;
        let ciphers = self.ends.values_mut().filter_map(|end| end.cipher.as_mut());
        let content = match ciphers.into_iter().find(|cipher| cipher.id == id) {
            Some(cipher) => cipher.open(datagram),
            None => Cipher::new(key, id, self.shared.side).open(datagram),
        };
        Some((wire::decode(content?, start + wire::SEAL_HEADER)?, true))
    }

    /// Adds a transfer and starts it.
    pub(crate) fn start(&mut self, number: u64, end: End) {
        let now = self.now();
        let end = self.ends.entry(number).insert_entry(end).into_mut();
        end.step(now, Input::Start, &[], &mut self.shared);
    }

    /// Passes a request to a transfer, if it still exists.
    pub(crate) fn request(&mut self, number: u64, request: Request) {
        let now = self.now();
        if let Some(end) = self.ends.get_mut(&number) {
            end.step(now, Input::Request(request), &[], &mut self.shared);
        }
    }

    /// Answers a packet that belongs to no transfer.
    pub(crate) fn answer(&mut self, stranger: &Stranger, message: Message) {
        let packet = Packet { id: stranger.packet.id, message };
        let key = self.shared.key.as_ref().filter(|_| stranger.is_trusted);
        let mut cipher = key.map(|key| Cipher::new(key, packet.id, self.shared.side));
        let datagram = wire::seal(cipher.as_mut(), wire::encode(&packet));
        self.shared.socket.send(stranger.peer, &datagram, datagram.len());
    }

    /// Gives a file its name, which takes as long as the disk needs. Then the transfer receives the
    /// result.
    pub(crate) fn store(&mut self, number: u64) {
        let Some(end) = self.ends.get_mut(&number) else { return };
        if matches!(end.content, Content::List(..)) {
            return self.request(number, Request::Stored);
        }
        let Content::Partial(partial) = std::mem::replace(&mut end.content, Content::None) else {
            return;
        };
        let (sender, waker) = (self.stored.0.clone(), self.waker.clone());
        thread::spawn(move || {
            let stored = partial.store().map_err(|error| error.to_string());
            // Fails only when the endpoint has gone.
            let _ = sender.send((number, stored));
            waker.wake();
        });
    }
}

fn find<'a>(ends: &'a mut BTreeMap<u64, End>, peer: Peer, packet: &Packet) -> Option<&'a mut End> {
    let is_it =
        |end: &End| end.peer.address == peer.address && end.transfer.is_addressed_by(packet);
    let number = match ends.get(&packet.id).is_some_and(is_it) {
        true => packet.id,
        false => *ends.iter().find(|(_, end)| is_it(end))?.0,
    };
    ends.get_mut(&number)
}
