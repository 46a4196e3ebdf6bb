//! Transfers a file in datagrams, which may be lost, repeated, delayed and reordered.
//!
//! A [`Transfer`] is one end of one transfer. Two ends of ours greet each other, and then send a
//! window of packets at the rate of the path; with an end of the document they speak its
//! stop-and-wait protocol.
//!
//! ```text
//! client                                 server
//! greet: put notes.txt, 2000 bytes   →
//!                                    ←   welcome, from byte 0
//! data 0, data 1                     →
//!                                    ←   ack 0..2
//! whole: the hash of the file        →
//!                                    ←   stored
//! ```
//!
//! # Guarantees
//!
//! - A file gets its name only when every byte has arrived and its hash is that of the sender's
//!   file. The document's protocol has no hash: there the number of bytes decides.
//! - Each end learns how the transfer ended, or gives up after a limited silence.
//! - When either end restarts, the transfer continues after the bytes that arrived in order.
//! - The transfer continues when the path begins to drop long datagrams, in either direction.
//!
//! # Limits
//!
//! A receiver that loses its power may keep less than it remembers. The hash finds that, and the
//! transfer begins again.
//!
//! # Where the trait does not fit
//!
//! A copy of every datagram would take half of the speed, so messages and records name bytes, and
//! the driver moves them: see [`Part`]. [`Record::Write`] need not be durable, only written, since
//! the hash decides in the end.
//!
//! | file | what it contains |
//! |---|---|
//! | `message.rs` | what two ends of ours send |
//! | `document.rs` | stop and wait |
//! | `sender.rs`, `receiver.rs` | the window, loss detection, acknowledgements |
//! | `bbr.rs` | how fast to send |
//! | `path.rs` | how long a datagram may be: path MTU discovery |

mod bbr;
pub mod document;
mod message;
mod path;
mod ranges;
mod receiver;
mod sender;

use std::time::Duration;

use protocol::{Input, NodeId, Outbox, Protocol};
use serde::{Deserialize, Serialize};

use self::document::Style;
pub use self::message::{Action, Attributes, Greeting, Message, Packet, Welcome};
use self::path::Path;
use self::receiver::Receiver;
use self::sender::Sender;

/// The first pause between two greetings. Each is longer by as much.
const GREETING_INTERVAL: Duration = Duration::from_millis(100);
const GREETING_INTERVAL_LIMIT: Duration = Duration::from_millis(500);
/// After so many unanswered greetings a client tries the document's protocol as well.
const GREETING_LIMIT: u32 = 4;
/// How long a transfer that has begun survives a silent peer.
const CLIENT_PATIENCE: Duration = Duration::from_secs(30);
const SERVER_PATIENCE: Duration = Duration::from_secs(10);
/// How long a server waits for the message that follows a greeting.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a receiver asks a silent sender whether it is still there.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Bytes that the driver moves. `at` is their position in the file for bytes to send, and in the
/// driver's buffer for bytes that have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The position of the first byte.
    pub at: u64,
    /// The number of bytes.
    pub length: u64,
}

/// The timers of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Everything that has arrived is acknowledged.
    Ack,
    /// The next burst may leave.
    Send,
    /// Something is lost, or the peer must be asked again.
    Retry,
    /// The peer may have gone.
    Silence,
}

/// Input from the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// The file to write to has so many bytes from an earlier transfer. Answers [`Notification::Found`].
    Resume(u64),
    /// The hash of the whole file.
    Hashed(String),
    /// The file has its name. Answers [`Notification::Store`].
    Stored,
    /// The driver cannot go on.
    Fail(String),
    /// The user stops the client, and may resume later.
    Interrupt,
}

/// Output for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// The server has the file that this client wants.
    Found(Welcome),
    /// Every byte has arrived: give the file its name.
    Store,
    /// The transfer has succeeded. A server keeps it until [`Self::Closed`].
    Done,
    /// The transfer has failed.
    Failed(String),
    /// The received bytes are wrong, or cannot be resumed: delete them.
    Discard,
    /// Send from a new port, so that a server of the document sees a new client.
    ChangePort,
    /// The transfer can be forgotten.
    Closed,
}

/// A write of the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// Bytes that have arrived, and their position in the file.
    Write {
        /// Position in the file.
        to: u64,
        /// Position in the driver's buffer.
        part: Part,
    },
    /// Every byte before this position is written, also after a restart.
    Progress(u64),
}

/// The state that observers see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct View {
    /// The bytes of the file.
    pub size: u64,
    /// Bytes that have arrived.
    pub done: u64,
    /// Measured bandwidth, or the limit if it is lower, in bytes per second.
    pub rate: u64,
    /// The most bytes in flight.
    pub window: u64,
    /// Bytes in flight.
    pub in_flight: u64,
    /// Smoothed round trip, in microseconds.
    pub round_trip_us: u64,
    /// Packets that were sent.
    pub sent: u64,
    /// Packets that were lost.
    pub lost: u64,
    /// The longest datagram that the path is known to carry, in bytes.
    pub datagram: u64,
}

/// Where a message goes: the outbox, with the address written on everything.
struct Port<'a> {
    out: &'a mut Outbox<Transfer>,
    peer: NodeId,
    id: u64,
}

impl Port<'_> {
    fn send(&mut self, message: Message) {
        self.out.send(self.peer, Packet { id: self.id, message });
    }

    fn send_document(&mut self, message: document::Message) {
        self.out.send(self.peer, Packet { id: 0, message: Message::Document(message) });
    }
}

/// How this end began.
#[derive(Debug)]
enum Side {
    Client {
        greeting: Greeting,
        /// Whether to speak the document's protocol with a server that does not answer.
        may_fall_back: bool,
        /// The longest silence of a server that has answered.
        silence_timeout: Duration,
    },
    Server {
        /// The id of the greeting, which the client may repeat.
        greeting: u64,
        welcome: Welcome,
        overhead: u64,
    },
    /// A server of the document, with the message that opened the transfer.
    Document(document::Message),
}

#[derive(Debug)]
enum Phase {
    /// A client has sent so many greetings.
    Greeting(u32),
    /// The client must say where to begin.
    Found(Welcome),
    Sending(Box<Sender>),
    Receiving(Receiver),
    SendingToDocument(document::Sender),
    ReceivingFromDocument(document::Receiver),
    /// The file has its name. The answer is repeated until the client is silent.
    Stored(View),
}

/// One end of one transfer.
#[derive(Debug)]
pub struct Transfer {
    peer: NodeId,
    id: u64,
    side: Side,
    phase: Phase,
    /// The longest silence of the peer.
    patience: Duration,
    heard_at: Duration,
}

impl Transfer {
    /// The end of a client. `id` is random, and `patience` limits the time until the first answer.
    pub fn client(
        peer: NodeId,
        id: u64,
        greeting: Greeting,
        may_fall_back: bool,
        patience: Duration,
    ) -> Self {
        let side = Side::Client { greeting, may_fall_back, silence_timeout: CLIENT_PATIENCE };
        let phase = Phase::Greeting(0);
        Self { peer, id, side, phase, patience, heard_at: Duration::ZERO }
    }

    /// Makes a client give up when its server is silent for so long during the transfer.
    pub fn set_silence_timeout(&mut self, timeout: Duration) {
        if let Side::Client { silence_timeout, .. } = &mut self.side {
            *silence_timeout = timeout;
        }
    }

    /// The end of a server that agrees to the greeting with this id.
    pub fn server(peer: NodeId, greeting_id: u64, greeting: &Greeting, welcome: Welcome) -> Self {
        let phase = match greeting.action {
            Action::Put { .. } => Phase::Receiving(Receiver::new(welcome.size, welcome.from)),
            Action::Get { .. } => Phase::Found(welcome.clone()),
        };
        let id = welcome.session;
        let side = Side::Server { greeting: greeting_id, welcome, overhead: greeting.overhead };
        Self { peer, id, side, phase, patience: HANDSHAKE_TIMEOUT, heard_at: Duration::ZERO }
    }

    /// The end of a server that a client of the document has sent this start message. `limit` is
    /// the most bytes per second.
    pub fn document_server(
        peer: NodeId,
        start: document::Message,
        limit: Option<u64>,
    ) -> Option<Self> {
        let document::Message::Start { seqno, size, style, .. } = start else { return None };
        let receiver = document::Receiver::new(seqno, size, style, limit);
        let phase = Phase::ReceivingFromDocument(receiver);
        let (side, patience) = (Side::Document(start), document::SILENCE_LIMIT);
        Some(Self { peer, id: 0, side, phase, patience, heard_at: Duration::ZERO })
    }

    /// Whether this end speaks the document's protocol, which has no hash and no attributes.
    pub fn is_stop_and_wait(&self) -> bool {
        matches!(self.phase, Phase::SendingToDocument(_) | Phase::ReceivingFromDocument(_))
    }

    /// Whether this message opened this end of a server, so that its client repeats it.
    pub fn was_opened_by(&self, packet: &Packet) -> bool {
        match (&self.side, &packet.message) {
            (Side::Server { greeting, .. }, Message::Greet(_)) => *greeting == packet.id,
            // After the last byte, the same message announces new content of the same size.
            (Side::Document(start), Message::Document(message)) => {
                let view = self.view();
                start == message && (view.done < view.size || view.size == 0)
            }
            _ => false,
        }
    }

    /// Whether a packet belongs to this transfer, and not to one before a restart.
    pub fn is_addressed_by(&self, packet: &Packet) -> bool {
        match (&self.side, &packet.message) {
            (Side::Server { .. }, Message::Document(_)) => false,
            (_, Message::Document(message)) => !message.is_start() || self.was_opened_by(packet),
            (Side::Document(_), _) => false,
            _ => packet.id == self.id || self.was_opened_by(packet),
        }
    }

    /// The state that observers see.
    pub fn view(&self) -> View {
        match &self.phase {
            Phase::Sending(sender) => sender.view(),
            Phase::Receiving(receiver) => receiver.view(),
            Phase::SendingToDocument(sender) => sender.view(),
            Phase::ReceivingFromDocument(receiver) => receiver.view(),
            Phase::Stored(view) => view.clone(),
            Phase::Greeting(_) | Phase::Found(_) => View::default(),
        }
    }

    /// How far the driver can compute the hash of its file, if the transfer needs one.
    pub fn reached(&self) -> Option<u64> {
        if let Phase::Sending(sender) = &self.phase {
            return Some(sender.reached());
        }
        if let Phase::Receiving(receiver) = &self.phase {
            return Some(receiver.reached());
        }
        None
    }

    fn open(&mut self, port: &mut Port<'_>) {
        port.out.arm(Timer::Silence, self.patience);
        match (&self.side, &self.phase) {
            (Side::Client { .. }, _) => self.greet(port),
            (Side::Server { greeting, welcome, .. }, _) => {
                port.id = *greeting;
                port.send(Message::Welcome(welcome.clone()));
            }
            (Side::Document(_), Phase::ReceivingFromDocument(receiver)) => receiver.start(port),
            (Side::Document(_), _) => (),
        }
    }

    /// Sends the next greeting, and after some of them the document's start message too.
    fn greet(&mut self, port: &mut Port<'_>) {
        let (Side::Client { greeting, may_fall_back, .. }, Phase::Greeting(sent)) =
            (&self.side, &mut self.phase)
        else {
            return;
        };
        *sent += 1;
        port.send(Message::Greet(greeting.clone()));
        if let Action::Put { name, size, .. } = &greeting.action
            && *may_fall_back
            && *sent > GREETING_LIMIT
        {
            let style = Style::of_attempt(*sent - GREETING_LIMIT);
            let (name, size) = (name.clone(), *size);
            port.send_document(document::Message::Start { seqno: 0, name, size, style });
        }
        port.out.arm(Timer::Retry, (GREETING_INTERVAL * *sent).min(GREETING_INTERVAL_LIMIT));
    }

    /// A server of the document has answered a start message.
    fn fall_back(&mut self, now: Duration, ack: document::Message, port: &mut Port<'_>) {
        let (Side::Client { greeting, may_fall_back: true, .. }, &Phase::Greeting(sent)) =
            (&self.side, &self.phase)
        else {
            return;
        };
        let (Action::Put { name, size, resume, .. }, true) =
            (&greeting.action, sent > GREETING_LIMIT)
        else {
            return;
        };
        let document::Message::Ack { next: 1, buffer, style } = ack else { return };
        if *resume {
            let reason = "this server speaks the protocol of Lab 1: leave out --resume";
            return port.out.notify(Notification::Failed(reason.to_owned()));
        }
        let mut sender = document::Sender::new(name.clone(), *size, style, greeting.limit);
        if style == Style::Bare && Style::of_attempt(sent - GREETING_LIMIT) == Style::Spaced {
            // This server has taken our spaces for a part of the name, so we start again.
            port.out.notify(Notification::ChangePort);
            port.out.arm(Timer::Retry, GREETING_INTERVAL);
        } else {
            sender.acknowledge(now, 1, buffer, port);
        }
        self.phase = Phase::SendingToDocument(sender);
        self.patience = CLIENT_PATIENCE;
    }

    /// Asks a server that has forgotten the transfer to continue it.
    fn greet_again(&mut self, port: &mut Port<'_>) {
        let Side::Client { greeting, may_fall_back, .. } = &mut self.side else { return };
        if let Action::Put { resume, .. } = &mut greeting.action {
            *resume = true;
        }
        *may_fall_back = false;
        self.id = self.id.wrapping_add(1);
        port.id = self.id;
        self.phase = Phase::Greeting(0);
        self.greet(port);
    }

    fn receive(&mut self, now: Duration, message: Message, port: &mut Port<'_>) {
        self.heard_at = now;
        if self.patience == HANDSHAKE_TIMEOUT
            && matches!(self.side, Side::Server { .. })
            && !matches!(message, Message::Greet(_))
        {
            self.patience = SERVER_PATIENCE;
        }
        match (&mut self.phase, message) {
            (_, Message::Greet(_)) => self.open(port),
            (Phase::Greeting(_), Message::Welcome(welcome)) => self.enter(now, welcome, port),
            (Phase::Greeting(_), Message::Document(ack)) => self.fall_back(now, ack, port),
            (Phase::Found(welcome), Message::Begin(from)) => {
                let Side::Server { overhead, .. } = self.side else { return };
                let path = Path::new(overhead);
                let mut sender = Sender::new(now, from..welcome.size, path, welcome.limit);
                sender.transmit(now, port);
                self.phase = Phase::Sending(sender.into());
            }
            (Phase::Sending(sender), Message::Ack { ranges }) => {
                sender.acknowledge(now, &ranges, port);
            }
            (Phase::Receiving(receiver), Message::Data { number, least, to, part }) => {
                receiver.receive((number, least), to, part, port);
            }
            (Phase::Receiving(receiver), Message::Progress(view)) => receiver.sender = view,
            (Phase::Receiving(receiver), Message::Whole { hash }) => {
                // Storing may take longer than the sender's patience.
                port.send(Message::Ack { ranges: Vec::new() });
                if receiver.expected.is_none() {
                    receiver.expected = hash;
                    self.verify(port);
                }
            }
            (Phase::Sending(_), Message::Stored) => {
                port.out.notify(Notification::Done);
                port.out.notify(Notification::Closed);
            }
            (Phase::Stored(_), Message::Data { .. } | Message::Whole { .. }) => {
                port.send(Message::Stored);
            }
            (_, Message::Unknown) => self.greet_again(port),
            (phase, Message::Refused(reason)) => {
                if matches!(phase, Phase::Receiving(_)) {
                    port.out.notify(Notification::Discard);
                }
                port.out.notify(Notification::Failed(reason));
            }
            (_, Message::Interrupted) => {
                port.out.notify(Notification::Failed("the client was interrupted".to_owned()));
            }
            (phase, Message::Document(message)) => phase.receive_document(now, message, port),
            // Late or repeated.
            _ => (),
        }
    }

    /// The server agrees.
    fn enter(&mut self, now: Duration, welcome: Welcome, port: &mut Port<'_>) {
        let Side::Client { greeting, silence_timeout, .. } = &self.side else { return };
        (self.id, self.patience) = (welcome.session, *silence_timeout);
        port.id = self.id;
        self.phase = match greeting.action {
            Action::Put { size, .. } => {
                let path = Path::new(greeting.overhead);
                let limit = greeting.limit.into_iter().chain(welcome.limit).min();
                let mut sender = Sender::new(now, welcome.from..size, path, limit);
                sender.transmit(now, port);
                Phase::Sending(sender.into())
            }
            Action::Get { .. } => {
                port.out.notify(Notification::Found(welcome.clone()));
                Phase::Found(welcome)
            }
        };
    }

    fn handle(&mut self, request: Request, port: &mut Port<'_>) {
        match (&mut self.phase, request) {
            (Phase::Found(welcome), Request::Resume(progress)) => {
                let receiver = Receiver::new(welcome.size, progress);
                port.send(Message::Begin(receiver.from));
                port.out.arm(Timer::Retry, ASK_INTERVAL);
                self.phase = Phase::Receiving(receiver);
            }
            (Phase::Sending(sender), Request::Hashed(hash)) => {
                sender.hash = Some(hash);
                sender.finish(port);
            }
            (Phase::Receiving(receiver), Request::Hashed(hash)) => {
                receiver.hash = Some(hash);
                self.verify(port);
            }
            (Phase::Receiving(_), Request::Stored) => {
                port.send(Message::Stored);
                self.linger(port);
            }
            (Phase::ReceivingFromDocument(receiver), Request::Stored) => {
                receiver.store(port);
                self.linger(port);
            }
            (_, Request::Fail(reason)) => {
                // A peer of the document may take any answer for an acknowledgement.
                if !self.is_stop_and_wait() {
                    port.send(Message::Refused(reason.clone()));
                }
                port.out.notify(Notification::Discard);
                port.out.notify(Notification::Failed(reason));
            }
            (Phase::SendingToDocument(_), Request::Interrupt) => (),
            (_, Request::Interrupt) => port.send(Message::Interrupted),
            (_, Request::Resume(_) | Request::Hashed(_) | Request::Stored) => (),
        }
    }

    /// Keeps a finished transfer for a peer that has missed the last message.
    fn linger(&mut self, port: &mut Port<'_>) {
        port.out.notify(Notification::Done);
        if let Phase::Receiving(receiver) = &self.phase {
            self.phase = Phase::Stored(receiver.view());
        }
        self.patience = document::LINGER;
        port.out.arm(Timer::Silence, self.patience);
    }

    /// Stores the file if the hashes are equal. Begins again if earlier bytes may be wrong.
    fn verify(&mut self, port: &mut Port<'_>) {
        let Phase::Receiving(receiver) = &self.phase else { return };
        match receiver.is_whole() {
            None => (),
            Some(true) => port.out.notify(Notification::Store),
            Some(false) if receiver.from == 0 => {
                let reason = "the file has changed while it was sent: send it again".to_owned();
                self.handle(Request::Fail(reason), port);
            }
            Some(false) => {
                port.out.notify(Notification::Discard);
                match self.side {
                    Side::Client { .. } => self.greet_again(port),
                    Side::Server { .. } | Side::Document(_) => {
                        port.send(Message::Unknown);
                        port.out.notify(Notification::Closed);
                    }
                }
            }
        }
    }

    /// Gives up when the peer has been silent for too long.
    fn check_silence(&mut self, now: Duration, port: &mut Port<'_>) {
        let left = (self.heard_at + self.patience).saturating_sub(now);
        if !left.is_zero() {
            return port.out.arm(Timer::Silence, left);
        }
        match (&self.phase, &self.side) {
            (Phase::Stored(_), _) => port.out.notify(Notification::Closed),
            (Phase::ReceivingFromDocument(receiver), _) if receiver.is_stored => {
                port.out.notify(Notification::Closed);
            }
            // The client has left, and its last message was lost.
            (Phase::Sending(sender), Side::Server { .. }) if sender.has_arrived() => {
                port.out.notify(Notification::Done);
                port.out.notify(Notification::Closed);
            }
            _ => {
                let seconds = self.patience.as_secs_f32();
                port.out.notify(Notification::Failed(format!("no answer for {seconds} s")));
            }
        }
    }
}

impl Phase {
    fn receive_document(&mut self, now: Duration, message: document::Message, port: &mut Port<'_>) {
        use document::Message::{Ack, Data, Start};
        match (self, message) {
            (Self::SendingToDocument(sender), Ack { next, buffer, .. }) => {
                sender.acknowledge(now, next, buffer, port);
            }
            (Self::ReceivingFromDocument(receiver), Start { .. }) => receiver.start(port),
            (Self::ReceivingFromDocument(receiver), Data { seqno, part, .. }) => {
                receiver.receive(now, seqno, part, port);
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
        let port = &mut Port { out, peer: self.peer, id: self.id };
        match (input, &mut self.phase) {
            (Input::Start, _) => {
                self.heard_at = now;
                self.open(port);
            }
            (Input::Message(_, packet), _) => {
                if self.is_addressed_by(&packet) {
                    self.receive(now, packet.message, port);
                }
            }
            (Input::Request(request), _) => self.handle(request, port),
            (Input::Timeout(Timer::Silence), _) => self.check_silence(now, port),
            (Input::Timeout(Timer::Retry), Phase::Greeting(_)) => self.greet(port),
            (Input::Timeout(Timer::Retry), Phase::Sending(sender)) => sender.retry(now, port),
            (Input::Timeout(Timer::Retry), Phase::SendingToDocument(sender)) => sender.retry(port),
            (Input::Timeout(Timer::Retry), Phase::Receiving(receiver)) => {
                if self.heard_at + ASK_INTERVAL <= now {
                    port.send(Message::Begin(receiver.from));
                }
                port.out.arm(Timer::Retry, ASK_INTERVAL);
            }
            (Input::Timeout(Timer::Send), Phase::Sending(sender)) => sender.transmit(now, port),
            (Input::Timeout(Timer::Ack), Phase::Receiving(receiver)) => receiver.acknowledge(port),
            (Input::Timeout(Timer::Send), Phase::SendingToDocument(sender)) => sender.send(port),
            (Input::Timeout(Timer::Ack), Phase::ReceivingFromDocument(receiver)) => {
                receiver.acknowledge(port);
            }
            (Input::Timeout(_) | Input::Unreachable(_), _) => (),
        }
    }

    fn view(&self) -> View {
        Self::view(self)
    }
}
