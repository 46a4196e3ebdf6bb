//! The wire protocol of ZeroMQ: [ZMTP 3.1](https://rfc.zeromq.org/spec/37/) without encryption.
//! The broker also accepts [ZMTP 2.0](https://rfc.zeromq.org/spec/15/), which has the same frames
//! but a shorter handshake and no commands.
//!
//! The broker has its own implementation because untrusted peers can reach its ports. The `zeromq`
//! crate accepts frames of any length, so nine bytes can exhaust a process's memory. It also blocks
//! on slow readers, and cannot take over an accepted connection. If a message is too long, or
//! doesn't fit in the memory that all connections share, our implementation skips the message
//! without storing it.
//!
//! Clients and workers on the service port use our implementation too, because the crate has no
//! heartbeats.

pub(crate) mod fuzz;

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use chassis::client::channel::Connector;
use chassis::clock::timeout;
use chassis::server::body_limits::{INCOMPLETE_TIMEOUT, Reservation};
use chassis::telemetry::PeerStatus;
use chassis::{Delivery, Flow, NetworkFaults, excerpt};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, sleep, sleep_until};

/// The highest value that a broker's message size limit can be set to, in bytes.
pub(crate) const MESSAGE_LIMIT: usize = 1 << 30;
/// A message of more bytes than this takes a noticeable time on a slow link.
pub(crate) const LARGE_BYTES: usize = 64 << 10;
/// The bytes that a message may have beyond its limit, for its envelope.
const ENVELOPE_BYTES: usize = 4096;
/// The maximum size of a command.
const COMMAND_LIMIT: usize = 64 << 10;
/// A frame counts as at least this many bytes, because even an empty one needs memory.
const MIN_FRAME_BYTES: usize = size_of::<Bytes>();
/// A peer must complete the handshake within this time.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The default of [`Options::heartbeat_interval`].
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A client disconnects after this many heartbeats without a reply.
pub(crate) const HEARTBEAT_LIVENESS: u32 = 5;
/// The time that an injected loss costs, as with TCP.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

/// The length of the part of the greeting that all versions share. It ends with the major version.
const PREFIX_BYTES: usize = 11;
/// The major version with which a ZMTP 2.0 peer announces itself.
const ZMTP_2: u8 = 1;
/// The socket types, in the order in which ZMTP 2.0 and libzmq number them.
const SOCKET_TYPES: [&str; 11] =
    ["PAIR", "PUB", "SUB", "REQ", "REP", "DEALER", "ROUTER", "PULL", "PUSH", "XPUB", "XSUB"];

const MORE: u8 = 1;
const LONG: u8 = 2;
const COMMAND: u8 = 4;
const SOCKET_TYPE: &[u8] = b"Socket-Type";
/// The READY property in which our worker sends its instance id. The broker responds with its own.
const INSTANCE: &[u8] = b"X-Ensemble-Instance";

/// A message or a command from a peer.
#[derive(Debug, PartialEq)]
pub(crate) enum Received {
    /// The frames of a message.
    Message(Vec<Bytes>),
    /// The first frames of a message that was skipped.
    Truncated(Vec<Bytes>, Limit),
    /// The READY command of the handshake, with the peer's socket type and its instance id.
    Ready(Bytes, Option<String>),
    /// Our own command, with which a worker announces that it is stopping.
    Disconnect,
    /// A heartbeat with its context, which the PONG repeats.
    Ping(Bytes),
    /// Another command, which needs no reply.
    Other,
}

/// The limit that a skipped message has exceeded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Limit {
    /// The size of one message.
    Size,
    /// The memory for the incomplete messages of all connections.
    Memory,
}

/// The size of a message, as its limit counts it.
pub(crate) fn size(frames: &[Bytes]) -> usize {
    frames.iter().map(|frame| frame.len().max(MIN_FRAME_BYTES)).sum()
}

/// Splits a request or a reply into its envelope, which ends with the first empty frame, and its
/// body. A DEALER may send a body alone. Only the body of a truncated message can have no frame.
pub(crate) fn split_envelope(
    mut frames: Vec<Bytes>,
    is_truncated: bool,
) -> (Vec<Bytes>, Vec<Bytes>) {
    let candidates = if is_truncated { &frames[..] } else { &frames[..frames.len() - 1] };
    let end = candidates.iter().position(Bytes::is_empty).map_or(0, |delimiter| delimiter + 1);
    let body = frames.split_off(end);
    (frames, body)
}

/// Returns the reason if this body is an error reply from the broker or a worker.
pub(crate) fn error_of(body: &[Bytes]) -> Option<&str> {
    let [text] = body else { return None };
    str::from_utf8(text.strip_prefix(b"error: ")?).ok()
}

/// Splits received bytes into messages and commands.
#[derive(Debug, Default)]
struct Decoder {
    /// The maximum size of a message.
    limit: usize,
    /// The complete frames of an incomplete message.
    frames: Vec<Bytes>,
    /// The size of that message so far, with skipped frames.
    size: usize,
    /// The limit that the message has exceeded, so that its other frames are skipped.
    exceeded: Option<Limit>,
    /// The memory for that message. Only a server limits it.
    reservation: Option<Reservation>,
    partial: Option<PartialFrame>,
}

#[derive(Debug)]
struct PartialFrame {
    flags: u8,
    missing: usize,
    /// `None` if the frame is skipped. It grows as bytes arrive, because the length is untrusted.
    body: Option<Vec<u8>>,
}

impl Decoder {
    /// Takes the next message or command from the input, if it is complete.
    fn next(&mut self, input: &mut BytesMut) -> io::Result<Option<Received>> {
        loop {
            if self.partial.is_none() {
                self.partial = self.header(input)?;
            }
            let Some(mut frame) = self.partial.take() else { return Ok(None) };
            let arrived = frame.missing.min(input.len());
            if frame.flags & COMMAND == 0
                && frame.body.is_some()
                && !self.reserve(self.size - frame.missing + arrived)
            {
                self.exceeded = Some(Limit::Memory);
                frame.body = None;
            }
            if let Some(body) = &mut frame.body {
                body.extend_from_slice(&input[..arrived]);
            }
            input.advance(arrived);
            frame.missing -= arrived;
            if frame.missing > 0 {
                self.partial = Some(frame);
                return Ok(None);
            }
            let body = frame.body.map(|body| Bytes::from(body.into_boxed_slice()));
            if frame.flags & COMMAND != 0 {
                return command(body.unwrap_or_default()).map(Some);
            }
            self.frames.extend(body);
            if frame.flags & MORE == 0 {
                let frames = std::mem::take(&mut self.frames);
                self.size = 0;
                self.reservation.iter_mut().for_each(Reservation::release);
                return Ok(Some(match self.exceeded.take() {
                    None => Received::Message(frames),
                    Some(limit) => Received::Truncated(frames, limit),
                }));
            }
        }
    }

    /// Takes the header of a frame from the input, if it is complete.
    fn header(&mut self, input: &mut BytesMut) -> io::Result<Option<PartialFrame>> {
        let header = match input.first() {
            Some(flags) if flags & LONG != 0 => 9,
            _ => 2,
        };
        let Some((&flags, length)) = input.get(..header).and_then(<[u8]>::split_first) else {
            return Ok(None);
        };
        let length = length.iter().fold(0, |sum: u64, &byte| (sum << 8) | u64::from(byte));
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        input.advance(header);
        let is_command = flags & COMMAND != 0;
        if is_command && length > COMMAND_LIMIT {
            return Err(violation("the peer sent a ZMTP command that is too long"));
        }
        if !is_command {
            self.size = self.size.saturating_add(length.max(MIN_FRAME_BYTES));
        }
        if self.limit < self.size {
            self.exceeded = Some(Limit::Size);
        }
        let is_kept = is_command || self.exceeded.is_none();
        let body = is_kept.then(|| Vec::with_capacity(length.min(input.len())));
        Ok(Some(PartialFrame { flags, missing: length, body }))
    }

    /// Reserves memory for as much of the message as has arrived.
    fn reserve(&mut self, bytes: usize) -> bool {
        self.reservation.as_mut().is_none_or(|reservation| reservation.grow_to(bytes))
    }
}

/// Returns the error for a protocol violation.
pub(crate) fn violation(what: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.into())
}

/// Takes a string that begins with its length in `N` bytes.
fn take<const N: usize>(input: &mut Bytes) -> io::Result<Bytes> {
    let too_short = || violation("the peer sent a truncated ZMTP command");
    let length = input.get(..N).ok_or_else(too_short)?;
    let length = length.iter().fold(0, |sum: usize, &byte| (sum << 8) | usize::from(byte));
    input.advance(N);
    if length > input.len() { Err(too_short()) } else { Ok(input.split_to(length)) }
}

fn command(mut body: Bytes) -> io::Result<Received> {
    match &*take::<1>(&mut body)? {
        b"READY" => {
            let mut socket = Bytes::new();
            let mut instance = None;
            while !body.is_empty() {
                let name = take::<1>(&mut body)?;
                let value = take::<4>(&mut body)?;
                if name.eq_ignore_ascii_case(SOCKET_TYPE) {
                    socket = value;
                } else if name.eq_ignore_ascii_case(INSTANCE) {
                    instance = Some(excerpt(value));
                }
            }
            Ok(Received::Ready(socket, instance))
        }
        b"DISCONNECT" => Ok(Received::Disconnect),
        // The first two bytes are the TTL. The context of at most 16 bytes follows.
        b"PING" if body.len() >= 2 => Ok(Received::Ping(body.slice(2..body.len().min(18)))),
        // Converts both commands to their ZMTP 3.0 form: a message that begins with 1 or 0.
        b"SUBSCRIBE" => Ok(Received::Message(vec![[&[1], &*body].concat().into()])),
        b"CANCEL" => Ok(Received::Message(vec![[&[0], &*body].concat().into()])),
        _ => Ok(Received::Other),
    }
}

fn write_frame(output: &mut Vec<u8>, flags: u8, body: &[u8]) {
    match u8::try_from(body.len()) {
        Ok(length) => output.extend([flags, length]),
        Err(_) => {
            output.push(flags | LONG);
            output.extend((body.len() as u64).to_be_bytes());
        }
    }
    output.extend(body);
}

/// Encodes a message.
pub(crate) fn encode(envelope: &[Bytes], body: &[Bytes]) -> Bytes {
    let frames = envelope.iter().chain(body);
    let count = envelope.len() + body.len();
    // With any spare capacity, the conversion to `Bytes` would allocate again.
    let encoded_size = |frame: &Bytes| frame.len() + if frame.len() < 256 { 2 } else { 9 };
    let mut output = Vec::with_capacity(frames.clone().map(encoded_size).sum());
    for (position, frame) in (1..).zip(frames) {
        write_frame(&mut output, if position < count { MORE } else { 0 }, frame);
    }
    output.into()
}

/// Encodes the reply to a PING.
pub(crate) fn pong(context: &[u8]) -> Bytes {
    encode_command("PONG", context)
}

/// The frame that subscribes to a topic.
pub(crate) fn subscription(topic: &str) -> Bytes {
    [&[1], topic.as_bytes()].concat().into()
}

fn encode_command(name: &str, body: &[u8]) -> Bytes {
    let mut output = Vec::new();
    write_frame(&mut output, COMMAND, &[&[name.len() as u8], name.as_bytes(), body].concat());
    output.into()
}

fn encode_ready(socket: &str, instance: Option<&str>) -> Bytes {
    let mut body = Vec::new();
    for (name, value) in [(SOCKET_TYPE, Some(socket)), (INSTANCE, instance)] {
        let Some(value) = value else { continue };
        body.push(name.len() as u8);
        body.extend(name);
        body.extend((value.len() as u32).to_be_bytes());
        body.extend(value.as_bytes());
    }
    encode_command("READY", &body)
}

/// Returns the 64 bytes that ZMTP calls the greeting: version 3.1, security mechanism NULL.
fn greeting() -> [u8; 64] {
    let mut greeting = [0; 64];
    greeting[0] = 0xff;
    greeting[9] = 0x7f;
    greeting[10] = 3;
    greeting[11] = 1;
    greeting[12..16].copy_from_slice(b"NULL");
    greeting
}

/// The properties of a peer, from its handshake.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// The type of its socket, such as `REQ`.
    socket: Bytes,
    /// Whether it replies to heartbeats, which ZMTP 3.1 added.
    pub(crate) has_heartbeats: bool,
    /// Its instance id, if it is our broker or one of our workers.
    pub(crate) instance: Option<String>,
}

impl Peer {
    /// Whether its socket has this type.
    pub(crate) fn is(&self, socket: &str) -> bool {
        self.socket == socket
    }
}

/// The receiving half of a connection.
#[derive(Debug)]
pub(crate) struct Input {
    stream: OwnedReadHalf,
    bytes: BytesMut,
    decoder: Decoder,
    network: NetworkFaults,
    /// Whether an injected fault still holds back the bytes that were read last.
    is_in_transit: bool,
    /// The end of their injected delay, which must not begin again after each heartbeat.
    delayed_until: Option<Instant>,
}

impl Input {
    /// Sends the first bytes of our handshake.
    async fn open(
        stream: TcpStream,
        handshake: &[u8],
        network: NetworkFaults,
    ) -> io::Result<(Self, OwnedWriteHalf)> {
        stream.set_nodelay(true)?;
        let (stream, mut output) = stream.into_split();
        network.transmit(Flow::Outgoing).await;
        let bytes = BytesMut::new();
        let decoder = Decoder::default();
        let input =
            Self { stream, bytes, decoder, network, is_in_transit: false, delayed_until: None };
        output.write_all(handshake).await?;
        Ok((input, output))
    }

    /// Waits for the next message or command. Calls `on_transfer` with the size of each part of a
    /// large message that arrives meanwhile.
    pub(crate) async fn receive(
        &mut self,
        mut on_transfer: impl FnMut(usize),
    ) -> io::Result<Received> {
        loop {
            if let Some(received) = self.decode()? {
                return Ok(received);
            }
            self.read().await?;
            if LARGE_BYTES < self.decoder.size {
                on_transfer(self.bytes.len());
            }
        }
    }

    fn decode(&mut self) -> io::Result<Option<Received>> {
        if self.is_in_transit { Ok(None) } else { self.decoder.next(&mut self.bytes) }
    }

    /// Waits for more bytes. Cancelling it loses none.
    async fn read(&mut self) -> io::Result<()> {
        if !self.is_in_transit {
            // Only a peer with long frames gets a large buffer.
            let missing = self.decoder.partial.as_ref().map_or(0, |frame| frame.missing);
            self.bytes.reserve(missing.clamp(4 << 10, 64 << 10));
            let reading = self.stream.read_buf(&mut self.bytes);
            let count = if self.decoder.reservation.is_some() && 0 < self.decoder.size {
                let read = timeout(INCOMPLETE_TIMEOUT, reading).await;
                read.map_err(|_| violation("the rest of a message did not arrive in time"))??
            } else {
                reading.await?
            };
            if count == 0 {
                let reason = "the peer closed the connection";
                return Err(io::Error::new(ErrorKind::UnexpectedEof, reason));
            }
            self.is_in_transit = true;
        }
        while self.delayed_until.is_none() {
            match self.network.datagram(Flow::Incoming) {
                Delivery::Deliver => break,
                Delivery::Delay(delay) => self.delayed_until = Some(Instant::now() + delay),
                Delivery::Drop => sleep(RETRANSMISSION_TIMEOUT).await,
            }
        }
        if let Some(end) = self.delayed_until {
            sleep_until(end).await;
        }
        self.is_in_transit = false;
        self.delayed_until = None;
        Ok(())
    }

    /// Waits until the first `count` bytes of the peer's greeting have arrived.
    async fn read_greeting(&mut self, count: usize) -> io::Result<&[u8]> {
        loop {
            // A server with too many connections sends a line of text instead.
            if let Some(reason) = self.bytes.strip_prefix(b"error: ") {
                let reason = reason.trim_ascii().escape_ascii().to_string();
                return Err(violation(format!("{reason:.160}")));
            }
            let has_signature = self.bytes.first().is_none_or(|&byte| byte == 0xff)
                && self.bytes.get(9).is_none_or(|&byte| byte == 0x7f);
            if !has_signature {
                return Err(violation("the peer does not use ZeroMQ, or only knows ZMTP 1.0"));
            }
            if count <= self.bytes.len() {
                return Ok(&self.bytes[..count]);
            }
            self.read().await?;
        }
    }

    /// Waits for the major version in the peer's greeting.
    async fn read_version(&mut self) -> io::Result<u8> {
        Ok(self.read_greeting(PREFIX_BYTES).await?[PREFIX_BYTES - 1])
    }

    /// Waits for the greeting and the READY command of a ZMTP 3 peer.
    async fn read_handshake(&mut self) -> io::Result<Peer> {
        if self.read_version().await? < 3 {
            return Err(violation("the peer's ZMTP version is too old; use ZeroMQ 4 or later"));
        }
        let peer_greeting = self.read_greeting(greeting().len()).await?;
        if peer_greeting[12..17] != *b"NULL\0" {
            return Err(violation("the peer wants a ZMTP security mechanism; turn it off"));
        }
        let has_heartbeats = peer_greeting[10..12] >= [3, 1][..];
        self.bytes.advance(greeting().len());
        let Received::Ready(socket, instance) = self.receive(|_| ()).await? else {
            return Err(violation("the peer does not accept this socket type"));
        };
        Ok(Peer { socket, instance, has_heartbeats })
    }

    /// Waits for the socket type in the greeting of a ZMTP 2.0 peer.
    async fn read_zmtp_2_handshake(&mut self) -> io::Result<Peer> {
        let number = self.read_greeting(PREFIX_BYTES + 1).await?[PREFIX_BYTES];
        let socket = SOCKET_TYPES.get(usize::from(number)).copied().unwrap_or("unknown");
        self.bytes.advance(PREFIX_BYTES + 1);
        Ok(Peer { socket: socket.into(), instance: None, has_heartbeats: false })
    }
}

/// Performs the server's side of the handshake. `socket` maps the client's socket type to the
/// server's, or returns `None` to reject the client. Messages longer than about `limit` bytes are
/// truncated, and so are those for which `reservation` cannot grow.
///
/// Every failure is a [`violation`], except that of a port probe, which sends nothing and closes.
pub(crate) async fn accept(
    stream: TcpStream,
    limit: usize,
    reservation: Reservation,
    socket: impl Fn(&[u8]) -> Option<&'static str>,
    instance: &str,
    network: NetworkFaults,
) -> io::Result<(Peer, Input, OwnedWriteHalf)> {
    // The rest of our greeting depends on the peer's version.
    let greeting = greeting();
    let (prefix, rest) = greeting.split_at(PREFIX_BYTES);
    let mut is_probe = true;
    let accepting = async {
        let (mut input, mut output) = Input::open(stream, prefix, network).await?;
        input.read().await?;
        is_probe = false;
        let is_zmtp_2 = input.read_version().await? == ZMTP_2;
        let peer = if is_zmtp_2 {
            input.read_zmtp_2_handshake().await?
        } else {
            output.write_all(rest).await?;
            input.read_handshake().await?
        };
        let Some(socket) = socket(&peer.socket) else {
            if !is_zmtp_2 {
                // The peer may have gone.
                let _ = output.write_all(&encode_command("ERROR", b"\x11wrong socket type")).await;
            }
            let name = excerpt(&peer.socket);
            return Err(violation(format!("this port does not accept {name} sockets")));
        };
        if is_zmtp_2 {
            let number = SOCKET_TYPES.iter().position(|&name| name == socket);
            // An identity frame follows each side's socket type. Ours is empty, and the peer may
            // send its own only after it has our socket type.
            output.write_all(&[number.expect("our socket types are listed") as u8, 0, 0]).await?;
            input.receive(|_| ()).await?;
        } else {
            let instance = peer.instance.is_some().then_some(instance);
            output.write_all(&encode_ready(socket, instance)).await?;
        }
        input.decoder.limit = limit + ENVELOPE_BYTES;
        input.decoder.reservation = Some(reservation);
        Ok((peer, input, output))
    };
    match timeout(HANDSHAKE_TIMEOUT, accepting).await {
        Ok(Err(error)) if !is_probe => {
            Err(violation(format!("the ZMTP handshake failed: {error}")))
        }
        Ok(accepted) => accepted,
        Err(_) => Err(violation("the peer did not complete the ZMTP handshake in time")),
    }
}

/// The settings of a [`Connection`].
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// A heartbeat (PING) is sent when nothing was received for this time.
    pub(crate) heartbeat_interval: Duration,
    pub(crate) network: NetworkFaults,
    /// The instance id to send in the handshake.
    pub(crate) instance: Option<String>,
    pub(crate) connector: Connector,
}

/// A connection to a server.
#[derive(Debug)]
pub struct Connection {
    pub(crate) peer: Peer,
    input: Input,
    output: OwnedWriteHalf,
    heartbeat_interval: Duration,
    /// Reports whether the server answers heartbeats.
    pub(crate) status: PeerStatus,
    /// Whether a message may have been written only in part.
    is_sending: bool,
}

impl Connection {
    /// Connects with a socket of this type, such as `REQ`.
    ///
    /// # Errors
    ///
    /// The server is unreachable, or rejects the handshake.
    pub async fn open(address: &str, socket: &str) -> io::Result<Self> {
        let options = Options {
            heartbeat_interval: HEARTBEAT_INTERVAL,
            network: NetworkFaults::default(),
            instance: None,
            connector: Connector::new(None),
        };
        Self::open_with(address, socket, options).await
    }

    /// Like [`Connection::open`], but with custom options.
    pub(crate) async fn open_with(
        address: &str,
        socket: &str,
        Options { heartbeat_interval, network, instance, connector }: Options,
    ) -> io::Result<Self> {
        let opening = async {
            // TCP keepalive covers servers that are too old for heartbeats.
            let stream = connector.connect_tcp(address).await?;
            let mut handshake = greeting().to_vec();
            handshake.extend_from_slice(&encode_ready(socket, instance.as_deref()));
            let (mut input, output) = Input::open(stream, &handshake, network).await?;
            let peer = input.read_handshake().await?;
            input.decoder.limit = MESSAGE_LIMIT + ENVELOPE_BYTES;
            if socket == "REQ" && !peer.is("ROUTER") && !peer.is("REP") {
                let peer_socket = String::from_utf8_lossy(&peer.socket);
                return Err(violation(format!("{socket} cannot connect to {peer_socket}")));
            }
            let status = PeerStatus::default();
            Ok(Self { peer, input, output, heartbeat_interval, status, is_sending: false })
        };
        timeout(HANDSHAKE_TIMEOUT, opening).await?
    }

    /// Waits for the next message. Sends heartbeats and replies to them meanwhile.
    ///
    /// # Errors
    ///
    /// The connection is lost.
    pub async fn receive(&mut self) -> io::Result<Vec<Bytes>> {
        let mut heartbeats = 0;
        loop {
            match self.input.decode()? {
                Some(Received::Message(frames)) => return Ok(frames),
                Some(Received::Truncated(..)) => {
                    return Err(violation("the message is too long"));
                }
                Some(Received::Ping(context)) => self.output.write_all(&pong(&context)).await?,
                Some(Received::Ready(..) | Received::Disconnect | Received::Other) => (),
                None => match timeout(self.heartbeat_interval, self.input.read()).await {
                    Ok(read) => heartbeats = read.map(|()| 0)?,
                    Err(_) if !self.peer.has_heartbeats => (),
                    Err(elapsed) if heartbeats == HEARTBEAT_LIVENESS => return Err(elapsed.into()),
                    Err(_) => heartbeats += self.ping().await.map(|()| 1)?,
                },
            }
            // The reply to the latest heartbeat may still be on its way.
            self.status.set_reachable(heartbeats <= 1);
        }
    }

    async fn ping(&mut self) -> io::Result<()> {
        // Waiting for the end of a partition would keep the connection from timing out.
        if self.input.network.datagram(Flow::Outgoing) == Delivery::Drop {
            return Ok(());
        }
        // The TTL is zero: the server need not expect further heartbeats.
        self.output.write_all(&encode_command("PING", &[0, 0])).await
    }

    /// Sends a message. Waits while the server applies backpressure.
    ///
    /// # Errors
    ///
    /// The connection is lost.
    pub async fn send(&mut self, envelope: &[Bytes], body: &[Bytes]) -> io::Result<()> {
        self.input.network.transmit(Flow::Outgoing).await;
        self.is_sending = true;
        self.output.write_all(&encode(envelope, body)).await?;
        self.is_sending = false;
        Ok(())
    }

    /// Tells our own broker that this worker is stopping, so that it doesn't look like a crash.
    pub(crate) async fn disconnect(mut self) -> io::Result<()> {
        if self.peer.instance.is_none() || self.is_sending {
            return Ok(());
        }
        self.output.write_all(&encode_command("DISCONNECT", &[])).await?;
        // Closing with unread input would reset the connection, and could destroy the command.
        tokio::io::copy(&mut self.input.stream, &mut tokio::io::sink()).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 1000;

    /// Decodes the bytes one by one, as a slow network delivers them.
    fn decode_all(bytes: &[u8]) -> io::Result<Vec<Received>> {
        let mut decoder = Decoder { limit: LIMIT, ..Decoder::default() };
        let mut input = BytesMut::new();
        let mut received = Vec::new();
        for byte in bytes {
            input.extend([byte]);
            received.extend(decoder.next(&mut input)?);
        }
        Ok(received)
    }

    fn decode(bytes: &[u8]) -> io::Result<Option<Received>> {
        Ok(decode_all(bytes)?.pop())
    }

    #[test]
    fn messages_are_decoded_as_they_were_written() {
        let first = vec!["id".into(), Bytes::new(), vec![7; 300].into(), Bytes::new()];
        let bytes = [encode(&first[..2], &first[2..]), encode(&[], &["next".into()])].concat();
        let expected = [Received::Message(first), Received::Message(vec!["next".into()])];
        assert_eq!(decode_all(&bytes).unwrap(), expected);
    }

    #[test]
    fn long_message_is_truncated_and_the_next_one_is_intact() {
        let envelope = vec!["id".into(), Bytes::new()];
        let long = encode(&envelope, &[vec![7; LIMIT].into(), "tail".into()]);
        let bytes = [long, encode(&[], &["next".into()])].concat();
        let expected =
            [Received::Truncated(envelope, Limit::Size), Received::Message(vec!["next".into()])];
        assert_eq!(decode_all(&bytes).unwrap(), expected);
        // Empty frames count too.
        let empty = decode(&encode(&[], &vec![Bytes::new(); LIMIT])).unwrap();
        assert!(matches!(empty, Some(Received::Truncated(..))));
        let header = |flags: u8| [&[flags][..], &u64::MAX.to_be_bytes()].concat();
        assert_eq!(decode(&header(LONG)).unwrap(), None);
        assert!(decode(&header(LONG | COMMAND)).is_err());
    }

    #[test]
    fn incomplete_messages_of_all_connections_share_a_limit() {
        let pool = chassis::server::body_limits::BufferPool::new(300_000);
        let decoder = || {
            let reservation = Some(pool.reservation());
            Decoder { limit: 1 << 20, reservation, ..Decoder::default() }
        };
        let envelope = vec![Bytes::from("id")];
        let body = vec![Bytes::from(vec![0; 200_000])];
        let message = encode(&envelope, &body);
        let next = |decoder: &mut Decoder, bytes: &[u8]| decoder.next(&mut bytes.into()).unwrap();
        let mut first = decoder();
        let mut second = decoder();
        let (start, rest) = message.split_at(190_000);
        assert_eq!(next(&mut first, start), None);
        let rejected = Received::Truncated(envelope.clone(), Limit::Memory);
        assert_eq!(next(&mut second, &message), Some(rejected));
        let whole = Some(Received::Message([envelope, body].concat()));
        assert_eq!(next(&mut first, rest), whole);
        assert_eq!(next(&mut second, &message), whole);
    }

    #[test]
    fn commands_are_decoded_and_malformed_ones_rejected() {
        let bytes = encode_ready("REP", Some("a"));
        assert_eq!(decode(&bytes).unwrap(), Some(Received::Ready("REP".into(), Some("a".into()))));
        for (name, body, expected) in [
            ("PING", &b"\0\x07id"[..], Received::Ping("id".into())),
            ("SUBSCRIBE", b"gcd", Received::Message(vec!["\x01gcd".into()])),
            ("CANCEL", b"gcd", Received::Message(vec!["\0gcd".into()])),
            ("PONG", b"", Received::Other),
        ] {
            assert_eq!(decode(&encode_command(name, body)).unwrap(), Some(expected), "{name}");
        }
        for body in [&b""[..], b"\x05REA", b"\x05READY\x0b", b"\x05READY\x01a\xff\xff\xff\xff"] {
            let mut bytes = Vec::new();
            write_frame(&mut bytes, COMMAND, body);
            assert!(decode(&bytes).is_err(), "{body:?}");
        }
    }
}
