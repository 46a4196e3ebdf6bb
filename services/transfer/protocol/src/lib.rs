//! Reliable file transfer over datagrams, which may be lost, duplicated, delayed and reordered.
//!
//! A [`Transfer`] is one side of one transfer. After a handshake, the sender keeps a paced window
//! of packets in flight, using QUIC's packet numbers and loss detection (RFC 9000, RFC 9002) and
//! BBR congestion control. With a legacy peer, it uses Lab 1's stop-and-wait protocol instead
//! (`docs/origin.md`).
//!
//! ```text
//! client                                 server
//! ClientHello: put a.txt, 2000 bytes →
//!                                    ←   ServerHello: from offset 0
//! Data 0, Data 1                     →
//!                                    ←   Ack 0..2
//! Fin: the hash of the file          →
//!                                    ←   Stored
//! ```
//!
//! # Guarantees
//!
//! - A file gets its final name only when every byte has arrived and its hash matches the sender's.
//!   The stop-and-wait protocol has no hash, so it checks only the size.
//! - Each side learns how the transfer ended, or fails after an idle timeout.
//! - When either side restarts, the transfer resumes after the bytes that arrived in order.
//! - The transfer continues when the path begins to drop long datagrams, in either direction.
//!
//! # Limits
//!
//! After a power failure, a receiver may have fewer bytes on disk than it has recorded. The hash
//! detects that, and the transfer starts over.
//!
//! # Where the trait does not fit
//!
//! Copying every datagram would halve the throughput, so messages and records hold only references
//! to the file's bytes. The driver moves the bytes themselves: see [`Chunk`]. [`Record::Write`]
//! need not be durable, because the hash is verified at the end.
//!
//! | file | what it contains |
//! |---|---|
//! | `message.rs` | the messages of the windowed protocol |
//! | `compat.rs` | the stop-and-wait protocol |
//! | `sender.rs`, `receiver.rs` | the window, loss detection, acknowledgments |
//! | `bbr.rs` | congestion control |
//! | `reordering.rs` | how long to wait for a packet that was overtaken |
//! | `mtu.rs` | path MTU discovery |

mod bbr;
pub mod compat;
mod message;
mod mtu;
mod ranges;
mod receiver;
mod reordering;
mod sender;

use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol};
use serde::{Deserialize, Serialize};

use self::compat::Delimiter;
pub use self::message::{Action, Attributes, ClientHello, Message, Packet, Page, ServerHello};
use self::mtu::MtuDiscovery;
use self::receiver::Receiver;
use self::sender::Sender;

/// The first timeout of a `ClientHello`. It grows by this much with each retransmission.
const HELLO_TIMEOUT: Duration = Duration::from_millis(100);
const MAX_HELLO_TIMEOUT: Duration = Duration::from_millis(500);
/// After this many `ClientHello`s without a response, a client also tries stop-and-wait.
const HELLOS_BEFORE_FALLBACK: u32 = 4;
/// The idle timeouts after the handshake (RFC 9000, section 10.1).
const CLIENT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const SERVER_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server waits for the message that follows a `ClientHello`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a receiver repeats `SendFrom` while no data arrives.
const SEND_FROM_INTERVAL: Duration = Duration::from_millis(500);

/// A reference to bytes that the driver moves. `start` is their offset in the file for bytes to
/// send, and in the driver's buffer for received bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The position of the first byte.
    pub start: u64,
    /// The number of bytes.
    pub length: u64,
}

/// The timers of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Acknowledges the received packets.
    Ack,
    /// The pacer allows the next packets.
    Pacing,
    /// Detects losses, or retransmits a message.
    Retransmit,
    /// Checks the idle timeout.
    Idle,
}

/// Input from the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// The local file has this many bytes from an earlier transfer. It is the response to
    /// [`Notification::Found`].
    Resume(u64),
    /// The hash of the whole file.
    Hashed(String),
    /// The file is stored under its final name. It is the response to [`Notification::Store`].
    Stored,
    /// The driver has failed, for this reason.
    Fail(String),
    /// The user stops the client, and may resume later.
    Interrupt,
}

/// Output for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// The server has the file that this client wants.
    Found(ServerHello),
    /// Every byte has arrived: the driver must sync the file and rename it.
    Store,
    /// The transfer has succeeded. A server keeps it until [`Self::Closed`].
    Done,
    /// The transfer has failed.
    Failed(String),
    /// A stop-and-wait message had no effect, for this reason.
    Ignored(String),
    /// The received bytes are wrong, or cannot be resumed: delete them.
    Discard,
    /// The driver must send from a new port, so that a legacy server sees a new client.
    ChangePort,
    /// The state of the transfer can be dropped.
    Closed,
}

/// A write that the driver performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// Bytes that have arrived, and their position in the file.
    Write {
        /// Position in the file.
        offset: u64,
        /// Position in the driver's buffer.
        chunk: Chunk,
    },
    /// Every byte before this position is written. A restarted transfer resumes here.
    Progress(u64),
}

/// The state that observers see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The size of the file in bytes.
    pub size: u64,
    /// Bytes that have arrived.
    pub done: u64,
    /// The part of `done` that the receiver had from an earlier transfer.
    pub resumed_from: u64,
    /// The estimated bandwidth, or the rate limit if it is lower, in bytes per second.
    pub rate: u64,
    /// The congestion window, in bytes.
    pub cwnd: u64,
    /// Bytes in flight.
    pub in_flight: u64,
    /// The smoothed round-trip time, in microseconds.
    pub smoothed_rtt_us: u64,
    /// Packets that were sent.
    pub sent: u64,
    /// Packets that were lost.
    pub lost: u64,
    /// The largest datagram that the path is known to carry, in bytes.
    pub max_datagram_size: u64,
}

/// The outbox, with the peer and the connection id for the packets of this transfer.
struct Output<'a> {
    out: &'a mut Outbox<Transfer>,
    peer: NodeId,
    id: u64,
}

impl Output<'_> {
    fn send(&mut self, message: Message) {
        self.out.send(self.peer, Packet { id: self.id, message });
    }

    fn send_compat(&mut self, message: compat::Message) {
        self.out.send(self.peer, Packet { id: 0, message: Message::Compat(message) });
    }
}

/// The role of this side, with the state of its handshake.
#[derive(Debug)]
enum Role {
    Client {
        client_hello: ClientHello,
        /// Whether to fall back to stop-and-wait if the server does not respond.
        may_fall_back: bool,
        /// The idle timeout after the handshake.
        idle_timeout: Duration,
    },
    Server {
        /// The connection id of the `ClientHello`, which the client may retransmit.
        initial_id: u64,
        server_hello: ServerHello,
        overhead: u64,
    },
    /// Either side of a stop-and-wait transfer, with the message that opened it.
    Compat(compat::Message),
}

#[derive(Debug)]
enum Phase {
    /// The client has sent this many `ClientHello`s.
    Handshake(u32),
    /// The file of a download exists, and the client has not chosen the offset yet.
    Found(ServerHello),
    Sending(Box<Sender>),
    Receiving(Receiver),
    CompatSending(compat::Sender),
    CompatReceiving(compat::Receiver),
    /// The file is stored. `Stored` is repeated for as long as the sender retransmits.
    Stored(View),
}

/// One side of one transfer.
#[derive(Debug)]
pub struct Transfer {
    peer: NodeId,
    id: u64,
    role: Role,
    phase: Phase,
    /// The current idle timeout.
    idle_timeout: Duration,
    last_received_at: Duration,
    /// The lowest offset at which it has started. It starts again after a restart of the server.
    start: Option<u64>,
}

impl Transfer {
    fn new(peer: NodeId, id: u64, role: Role, phase: Phase, idle_timeout: Duration) -> Self {
        Self { peer, id, role, phase, idle_timeout, last_received_at: Duration::ZERO, start: None }
    }

    /// Creates the client side. `id` is a random connection id.
    pub fn client(
        peer: NodeId,
        id: u64,
        client_hello: ClientHello,
        may_fall_back: bool,
        handshake_timeout: Duration,
    ) -> Self {
        let role = Role::Client { client_hello, may_fall_back, idle_timeout: CLIENT_IDLE_TIMEOUT };
        Self::new(peer, id, role, Phase::Handshake(0), handshake_timeout)
    }

    /// Creates a client that uploads a file with Lab 1's messages alone. `rate_limit` is in bytes
    /// per second.
    pub fn compat_client(peer: NodeId, name: String, size: u64, rate_limit: Option<u64>) -> Self {
        let delimiter = Delimiter::Spaced;
        let sender = compat::Sender::new(name.clone(), size, delimiter, rate_limit);
        let role = Role::Compat(compat::Message::Start { seqno: 0, name, size, delimiter });
        Self::new(peer, 0, role, Phase::CompatSending(sender), CLIENT_IDLE_TIMEOUT)
    }

    /// Sets the client's idle timeout for the time after the handshake.
    pub fn set_idle_timeout(&mut self, timeout: Duration) {
        if let Role::Client { idle_timeout, .. } = &mut self.role {
            *idle_timeout = timeout;
        }
    }

    /// Creates the server side for an accepted `ClientHello` with this connection id.
    pub fn server(
        peer: NodeId,
        initial_id: u64,
        client_hello: &ClientHello,
        server_hello: ServerHello,
    ) -> Self {
        let phase = match client_hello.action {
            Action::Put { .. } => {
                Phase::Receiving(Receiver::new(server_hello.size, server_hello.from))
            }
            Action::Get { .. } => Phase::Found(server_hello.clone()),
        };
        let id = server_hello.connection_id;
        let start = Some(server_hello.from);
        let role = Role::Server { initial_id, server_hello, overhead: client_hello.overhead };
        Self { start, ..Self::new(peer, id, role, phase, HANDSHAKE_TIMEOUT) }
    }

    /// Creates the server side for the start message of a legacy client. `rate_limit` is in bytes
    /// per second.
    pub fn compat_server(
        peer: NodeId,
        start: compat::Message,
        rate_limit: Option<u64>,
    ) -> Option<Self> {
        let compat::Message::Start { seqno, size, delimiter, .. } = start else { return None };
        let receiver = compat::Receiver::new(seqno, size, delimiter, rate_limit);
        let phase = Phase::CompatReceiving(receiver);
        Some(Self::new(peer, 0, Role::Compat(start), phase, compat::IDLE_TIMEOUT))
    }

    /// Whether this transfer uses the stop-and-wait protocol, which has no hash and no attributes.
    pub fn is_stop_and_wait(&self) -> bool {
        matches!(self.phase, Phase::CompatSending(_) | Phase::CompatReceiving(_))
    }

    /// Whether this packet is a retransmission of the one that opened this server side.
    pub fn was_opened_by(&self, packet: &Packet) -> bool {
        match (&self.role, &packet.message) {
            (Role::Server { initial_id, .. }, Message::ClientHello(_)) => *initial_id == packet.id,
            // After the last byte, the same message announces new content of the same size.
            (Role::Compat(start), Message::Compat(message)) => {
                let view = self.view();
                start == message && (view.done < view.size || view.size == 0)
            }
            _ => false,
        }
    }

    /// Whether a packet belongs to this transfer, and not to one before a restart.
    pub fn is_addressed_by(&self, packet: &Packet) -> bool {
        match (&self.role, &packet.message) {
            (Role::Server { .. }, Message::Compat(_)) => false,
            (_, Message::Compat(message)) => !message.is_start() || self.was_opened_by(packet),
            (Role::Compat(_), _) => false,
            _ => packet.id == self.id || self.was_opened_by(packet),
        }
    }

    /// The state that observers see.
    pub fn view(&self) -> View {
        let view = match &self.phase {
            Phase::Sending(sender) => sender.view(),
            Phase::Receiving(receiver) => receiver.view(),
            Phase::CompatSending(sender) => sender.view(),
            Phase::CompatReceiving(receiver) => receiver.view(),
            Phase::Stored(view) => view.clone(),
            Phase::Handshake(_) | Phase::Found(_) => View::default(),
        };
        View { resumed_from: self.start.unwrap_or(0).min(view.done), ..view }
    }

    /// Returns the offset up to which the driver can hash its file, if the transfer needs a hash.
    pub fn hashable_length(&self) -> Option<u64> {
        if let Phase::Sending(sender) = &self.phase {
            return Some(sender.hashable_length());
        }
        if let Phase::Receiving(receiver) = &self.phase {
            return Some(receiver.contiguous_length());
        }
        None
    }

    /// Sends the first message of this side. A server repeats it when the `ClientHello` arrives
    /// again.
    fn open(&mut self, output: &mut Output<'_>) {
        output.out.arm(Timer::Idle, self.idle_timeout);
        match (&self.role, &self.phase) {
            (Role::Client { .. }, _) => self.send_client_hello(output),
            (Role::Server { initial_id, server_hello, .. }, _) => {
                output.id = *initial_id;
                output.send(Message::ServerHello(server_hello.clone()));
            }
            (Role::Compat(_), Phase::CompatReceiving(receiver)) => receiver.start(output),
            (Role::Compat(_), Phase::CompatSending(sender)) => sender.send(output),
            (Role::Compat(_), _) => (),
        }
    }

    /// Sends the next `ClientHello`, and after a few of them also a stop-and-wait start message.
    fn send_client_hello(&mut self, output: &mut Output<'_>) {
        let (Role::Client { client_hello, may_fall_back, .. }, Phase::Handshake(sent)) =
            (&self.role, &mut self.phase)
        else {
            return;
        };
        *sent += 1;
        output.send(Message::ClientHello(client_hello.clone()));
        if let Action::Put { name, size, .. } = &client_hello.action
            && *may_fall_back
            && *sent > HELLOS_BEFORE_FALLBACK
        {
            let delimiter = Delimiter::of_attempt(*sent - HELLOS_BEFORE_FALLBACK);
            let name = name.clone();
            let size = *size;
            output.send_compat(compat::Message::Start { seqno: 0, name, size, delimiter });
        }
        output.out.arm(Timer::Retransmit, (HELLO_TIMEOUT * *sent).min(MAX_HELLO_TIMEOUT));
    }

    /// Falls back to stop-and-wait, because a legacy server has acknowledged a start message.
    fn fall_back(&mut self, now: Duration, ack: compat::Message, output: &mut Output<'_>) {
        let (Role::Client { client_hello, may_fall_back: true, .. }, &Phase::Handshake(sent)) =
            (&self.role, &self.phase)
        else {
            return;
        };
        let (Action::Put { name, size, resume, .. }, true) =
            (&client_hello.action, sent > HELLOS_BEFORE_FALLBACK)
        else {
            return;
        };
        let compat::Message::Ack { next: 1, buffer, delimiter } = ack else { return };
        if buffer == Some(compat::NATIVE_BUFFER) {
            return;
        }
        if *resume {
            let reason = "a legacy server cannot resume a transfer; try again without --resume";
            return output.out.notify(Notification::Failed(reason.to_owned()));
        }
        let tried = match delimiter {
            Delimiter::Spaced => delimiter,
            Delimiter::Bare => Delimiter::of_attempt(sent - HELLOS_BEFORE_FALLBACK),
        };
        let mut sender = compat::Sender::new(name.clone(), *size, tried, client_hello.rate_limit);
        sender.on_ack(now, 1, buffer, delimiter, output);
        self.phase = Phase::CompatSending(sender);
        self.idle_timeout = CLIENT_IDLE_TIMEOUT;
    }

    /// Repeats the handshake to resume the transfer with a server that has lost its state.
    fn restart_handshake(&mut self, output: &mut Output<'_>) {
        let Role::Client { client_hello, may_fall_back, .. } = &mut self.role else { return };
        if let Action::Put { resume, compare, .. } = &mut client_hello.action {
            *resume = true;
            // The server may have just found that its file differs.
            *compare = false;
        }
        *may_fall_back = false;
        self.id = self.id.wrapping_add(1);
        output.id = self.id;
        self.phase = Phase::Handshake(0);
        self.send_client_hello(output);
    }

    /// Handles a message from the peer. A sender succeeds only on `Stored`, not on an `Ack`.
    fn receive(&mut self, now: Duration, message: Message, output: &mut Output<'_>) {
        self.last_received_at = now;
        if self.idle_timeout == HANDSHAKE_TIMEOUT
            && matches!(self.role, Role::Server { .. })
            && !matches!(message, Message::ClientHello(_))
        {
            self.idle_timeout = SERVER_IDLE_TIMEOUT;
        }
        match (&mut self.phase, message) {
            (_, Message::ClientHello(_)) => self.open(output),
            (Phase::Handshake(_), Message::ServerHello(server_hello)) => {
                self.on_server_hello(now, server_hello, output)
            }
            (Phase::Handshake(_), Message::Compat(ack)) => self.fall_back(now, ack, output),
            (Phase::Found(server_hello), Message::SendFrom(from)) => {
                let Role::Server { overhead, .. } = self.role else { return };
                let mtu = MtuDiscovery::new(overhead);
                let mut sender =
                    Sender::new(now, from..server_hello.size, mtu, server_hello.rate_limit);
                sender.transmit(now, output);
                self.phase = Phase::Sending(sender.into());
            }
            (Phase::Sending(sender), Message::Ack { ranges }) => {
                sender.on_ack_received(now, &ranges, output);
            }
            (
                Phase::Receiving(receiver),
                Message::Data { packet_number, least_unacked, offset, chunk },
            ) => {
                receiver.receive(packet_number, least_unacked, offset, chunk, output);
            }
            (Phase::Receiving(receiver), Message::Progress(view)) => receiver.sender = view,
            (Phase::Receiving(receiver), Message::Fin { hash }) => {
                // Storing may take longer than the sender's idle timeout.
                output.send(Message::Ack { ranges: Vec::new() });
                if receiver.expected.is_none() {
                    receiver.expected = hash;
                    self.verify(output);
                }
            }
            (Phase::Sending(_), Message::Stored) => {
                output.out.notify(Notification::Done);
                output.out.notify(Notification::Closed);
            }
            (Phase::Stored(_), Message::Data { .. } | Message::Fin { .. }) => {
                output.send(Message::Stored);
            }
            (_, Message::StatelessReset) => self.restart_handshake(output),
            (phase, Message::ConnectionClose(reason)) => {
                if matches!(phase, Phase::Receiving(_)) {
                    output.out.notify(Notification::Discard);
                }
                output.out.notify(Notification::Failed(reason));
            }
            (_, Message::Interrupted) => {
                output.out.notify(Notification::Failed("the client was interrupted".to_owned()));
            }
            (phase, Message::Compat(message)) => phase.receive_compat(now, message, output),
            // A late or duplicate message.
            _ => (),
        }
    }

    /// Completes the handshake on the client side.
    fn on_server_hello(
        &mut self,
        now: Duration,
        server_hello: ServerHello,
        output: &mut Output<'_>,
    ) {
        let Role::Client { client_hello, idle_timeout, .. } = &self.role else { return };
        self.id = server_hello.connection_id;
        self.idle_timeout = *idle_timeout;
        output.id = self.id;
        self.phase = match client_hello.action {
            Action::Put { size, .. } => {
                let mtu = MtuDiscovery::new(client_hello.overhead);
                let rate_limit =
                    client_hello.rate_limit.into_iter().chain(server_hello.rate_limit).min();
                let mut sender = Sender::new(now, server_hello.from..size, mtu, rate_limit);
                sender.transmit(now, output);
                self.record_start(server_hello.from);
                Phase::Sending(sender.into())
            }
            Action::Get { .. } => {
                output.out.notify(Notification::Found(server_hello.clone()));
                Phase::Found(server_hello)
            }
        };
    }

    fn record_start(&mut self, offset: u64) {
        self.start = Some(self.start.map_or(offset, |start| start.min(offset)));
    }

    /// Handles input from the driver. `Stored` is sent only when the driver has stored the file.
    fn on_request(&mut self, request: Request, output: &mut Output<'_>) {
        match (&mut self.phase, request) {
            (Phase::Found(server_hello), Request::Resume(progress)) => {
                let receiver = Receiver::new(server_hello.size, progress);
                output.send(Message::SendFrom(receiver.from));
                output.out.arm(Timer::Retransmit, SEND_FROM_INTERVAL);
                self.phase = Phase::Receiving(receiver);
                self.record_start(progress);
            }
            (Phase::Sending(sender), Request::Hashed(hash)) => {
                sender.hash = Some(hash);
                sender.send_fin(output);
            }
            (Phase::Receiving(receiver), Request::Hashed(hash)) => {
                receiver.hash = Some(hash);
                self.verify(output);
            }
            (Phase::Receiving(_), Request::Stored) => {
                output.send(Message::Stored);
                self.linger(output);
            }
            (Phase::CompatReceiving(receiver), Request::Stored) => {
                receiver.store(output);
                self.linger(output);
            }
            (_, Request::Fail(reason)) => {
                // A legacy peer may mistake any response for an acknowledgment.
                if !self.is_stop_and_wait() {
                    output.send(Message::ConnectionClose(reason.clone()));
                }
                output.out.notify(Notification::Discard);
                output.out.notify(Notification::Failed(reason));
            }
            (Phase::CompatSending(_), Request::Interrupt) => (),
            (_, Request::Interrupt) => output.send(Message::Interrupted),
            (_, Request::Resume(_) | Request::Hashed(_) | Request::Stored) => (),
        }
    }

    /// Keeps a finished transfer for a peer that has missed the last message.
    fn linger(&mut self, output: &mut Output<'_>) {
        output.out.notify(Notification::Done);
        if let Phase::Receiving(receiver) = &self.phase {
            self.phase = Phase::Stored(receiver.view());
        }
        self.idle_timeout = compat::LINGER;
        output.out.arm(Timer::Idle, self.idle_timeout);
    }

    /// Stores the file if the hashes are equal. Otherwise a resumed transfer starts over, and any
    /// other fails.
    fn verify(&mut self, output: &mut Output<'_>) {
        let Phase::Receiving(receiver) = &self.phase else { return };
        match receiver.hashes_match() {
            None => (),
            Some(true) => output.out.notify(Notification::Store),
            Some(false) if receiver.from == 0 => {
                let reason = "the file changed while it was sent; send it again".to_owned();
                self.on_request(Request::Fail(reason), output);
            }
            Some(false) => {
                output.out.notify(Notification::Discard);
                match self.role {
                    Role::Client { .. } => self.restart_handshake(output),
                    Role::Server { .. } | Role::Compat(_) => {
                        output.send(Message::StatelessReset);
                        output.out.notify(Notification::Closed);
                    }
                }
            }
        }
    }

    /// Ends the transfer if the idle timeout has expired.
    fn check_idle_timeout(&mut self, now: Duration, output: &mut Output<'_>) {
        let remaining = (self.last_received_at + self.idle_timeout).saturating_sub(now);
        if !remaining.is_zero() {
            return output.out.arm(Timer::Idle, remaining);
        }
        match (&self.phase, &self.role) {
            (Phase::Stored(_), _) => output.out.notify(Notification::Closed),
            (Phase::CompatReceiving(receiver), _) if receiver.is_stored => {
                output.out.notify(Notification::Closed);
            }
            // The client has left, and its last message was lost.
            (Phase::Sending(sender), Role::Server { .. }) if sender.is_fully_acked() => {
                output.out.notify(Notification::Done);
                output.out.notify(Notification::Closed);
            }
            _ => {
                let seconds = self.idle_timeout.as_secs_f32();
                output.out.notify(Notification::Failed(format!("no response for {seconds} s")));
            }
        }
    }
}

impl Phase {
    fn receive_compat(&mut self, now: Duration, message: compat::Message, output: &mut Output<'_>) {
        use compat::Message::{Ack, Data, Start};
        match (self, message) {
            (Self::CompatSending(sender), Ack { next, buffer, delimiter }) => {
                sender.on_ack(now, next, buffer, delimiter, output);
            }
            (Self::CompatReceiving(receiver), Start { .. }) => receiver.start(output),
            (Self::CompatReceiving(receiver), Data { seqno, chunk, .. }) => {
                receiver.receive(now, seqno, chunk, output);
            }
            (Self::CompatReceiving(_), ack @ Ack { .. }) => {
                let reason = format!("only a server sends `{}`", ack.header());
                output.out.notify(Notification::Ignored(reason));
            }
            _ => (),
        }
    }
}

impl Protocol for Transfer {
    type Message = Packet;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = Record;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        let output = &mut Output { out, peer: self.peer, id: self.id };
        match (input, &mut self.phase) {
            (Input::Start, _) => {
                self.last_received_at = now;
                self.open(output);
            }
            (Input::Message(_, packet), _) => {
                if self.is_addressed_by(&packet) {
                    self.receive(now, packet.message, output);
                }
            }
            (Input::Request(request), _) => self.on_request(request, output),
            (Input::Timeout(Timer::Idle), _) => self.check_idle_timeout(now, output),
            (Input::Timeout(Timer::Retransmit), Phase::Handshake(_)) => {
                self.send_client_hello(output)
            }
            (Input::Timeout(Timer::Retransmit), Phase::Sending(sender)) => {
                sender.on_loss_detection_timeout(now, output)
            }
            (Input::Timeout(Timer::Retransmit), Phase::CompatSending(sender)) => {
                sender.on_timeout(output)
            }
            (Input::Timeout(Timer::Retransmit), Phase::Receiving(receiver)) => {
                if self.last_received_at + SEND_FROM_INTERVAL <= now {
                    output.send(Message::SendFrom(receiver.from));
                }
                output.out.arm(Timer::Retransmit, SEND_FROM_INTERVAL);
            }
            (Input::Timeout(Timer::Pacing), Phase::Sending(sender)) => sender.transmit(now, output),
            (Input::Timeout(Timer::Ack), Phase::Receiving(receiver)) => {
                receiver.acknowledge(output)
            }
            (Input::Timeout(Timer::Pacing), Phase::CompatSending(sender)) => sender.send(output),
            (Input::Timeout(Timer::Ack), Phase::CompatReceiving(receiver)) => {
                receiver.acknowledge(output);
            }
            (
                Input::Timeout(_)
                | Input::Unreachable(_)
                | Input::Transferring(_)
                | Input::Synced(_),
                _,
            ) => (),
        }
    }

    fn view(&self) -> View {
        Self::view(self)
    }
}
