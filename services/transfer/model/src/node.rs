//! A simulated node, which drives one real [`Transfer`] for each connection.

pub(crate) mod path;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol};
use transfer_protocol::{
    self as transfer, Action, Attributes, Chunk, ClientHello, Message, Notification, Packet,
    ServerHello, Transfer, View, compat,
};

use self::path::Path;
use crate::SERVER;
use crate::disk::{Content, Disk, JobId, Record};

/// The time to sync and rename a file.
const STORE_TIME: Duration = Duration::from_millis(30);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// With this buffer, stop-and-wait sends 1,000 bytes at once.
const LEGACY_BUFFER: u64 = 1_008;
/// Why the server rejects a download.
const MISSING: &str = "missing";

#[derive(Debug)]
pub enum Request {
    Begin(Job),
    SetMtu(u64),
}

/// An upload or a download. Its id is also the name of its partial file.
#[derive(Clone, Copy, Debug)]
pub struct Job {
    pub(crate) id: JobId,
    pub(crate) kind: Kind,
    pub(crate) is_retry: bool,
}

/// An upload has its size in bytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Put(u64),
    PutByStopAndWait(u64),
    Get,
}

#[derive(Clone)]
pub struct Datagram {
    /// The port of the client, which is new for each attempt.
    pub(crate) port: u64,
    pub(crate) is_from_client: bool,
    pub(crate) packet: Packet,
    /// The upload that the bytes of its chunk come from.
    origin: Option<JobId>,
}

impl Datagram {
    /// Its bytes, as a part of the sender's file.
    pub(crate) fn chunk(&self) -> Option<Chunk> {
        let (Message::Data { chunk, .. } | Message::Compat(compat::Message::Data { chunk, .. })) =
            self.packet.message
        else {
            return None;
        };
        Some(chunk)
    }
}

impl Debug for Datagram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.packet.message.fmt(f)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A timer of the connection with this id.
    Transfer(u64, transfer::Timer),
    /// The file of this connection is synced and renamed.
    Store(u64),
    /// A datagram has passed the bottleneck.
    Bottleneck,
}

impl Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transfer(id, timer) => write!(f, "{timer:?}-{id}"),
            Self::Store(id) => write!(f, "Store-{id}"),
            Self::Bottleneck => f.write_str("Bottleneck"),
        }
    }
}

#[derive(Debug)]
pub enum Report {
    /// A client has ended an attempt.
    Ended(JobId, Outcome),
    /// The server has stored a copy of this upload, or a damaged file if there is none.
    Stored(Option<JobId>),
    /// The protocol has discarded a partial file.
    Discarded,
}

#[derive(Debug)]
pub enum Outcome {
    Uploaded,
    /// The client has a copy of this upload, or a damaged file if there is none.
    Downloaded(Option<JobId>),
    Missing,
    Failed(String),
}

/// One side of one attempt.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) transfer: Transfer,
    pub(crate) peer: NodeId,
    pub(crate) port: u64,
    pub(crate) job: JobId,
    pub(crate) is_client: bool,
    /// The file to send. A receiver writes to the partial file of its job.
    pub(crate) source: Option<Content>,
    pub(crate) size: u64,
    /// The number of chunks that were written.
    pub(crate) writes: u64,
    is_hashed: bool,
    pub(crate) is_stored: bool,
}

impl Connection {
    /// A server's side that receives.
    fn new(transfer: Transfer, peer: NodeId, port: u64, job: JobId, size: u64) -> Self {
        Self {
            transfer,
            peer,
            port,
            job,
            is_client: false,
            source: None,
            size,
            writes: 0,
            is_hashed: false,
            is_stored: false,
        }
    }

    fn datagram(&self, mut packet: Packet) -> Datagram {
        if let Message::Compat(compat::Message::Ack { buffer: Some(buffer), .. }) =
            &mut packet.message
        {
            *buffer = LEGACY_BUFFER;
        }
        let mut datagram =
            Datagram { port: self.port, is_from_client: self.is_client, packet, origin: None };
        if let (Some(source), Some(chunk)) = (&self.source, datagram.chunk()) {
            let is_inside = chunk.start + chunk.length <= source.size;
            datagram.origin = source.origin(chunk.start).filter(|_| is_inside);
        }
        datagram
    }
}

#[derive(Debug)]
pub struct Node {
    /// The connections by local id. On the server, this is the connection id.
    pub(crate) connections: BTreeMap<u64, Connection>,
    pub(crate) disk: Disk,
    pub(crate) path: Path,
    /// The job that the node begins when it starts.
    pub(crate) first_job: Option<Job>,
    /// The port of this client's last successful transfer.
    pub(crate) succeeded: Option<u64>,
    /// Bytes per second.
    rate_limit: Option<u64>,
    last_id: u64,
    now: Duration,
}

impl Node {
    /// Creates a node whose connection ids are greater than `last_id`.
    pub(crate) fn new(disk: Disk, path: Path, rate_limit: Option<u64>, last_id: u64) -> Self {
        Self {
            connections: BTreeMap::new(),
            disk,
            path,
            first_job: None,
            succeeded: None,
            rate_limit,
            last_id,
            now: Duration::ZERO,
        }
    }

    /// The bytes that the server has received but not yet stored for this connection's upload.
    pub(crate) fn pending_upload(&self, id: u64) -> Option<&Content> {
        let connection = self.connections.get(&id)?;
        let is_upload = !connection.is_client && connection.source.is_none();
        self.content(connection).filter(|_| is_upload && !connection.is_stored)
    }

    fn content<'a>(&'a self, connection: &'a Connection) -> Option<&'a Content> {
        let partial = || Some(&self.disk.partials.get(&connection.job)?.content);
        connection.source.as_ref().or_else(partial)
    }

    /// Leaves a gap, because a client counts up when it repeats the handshake.
    fn next_id(&mut self) -> u64 {
        self.last_id += 1_000;
        self.last_id
    }

    fn save(&mut self, record: Record, out: &mut Outbox<Self>) {
        self.disk.apply(record.clone());
        out.persist(record);
    }

    /// Returns the offset at which the partial file of a job continues.
    fn open_partial(&mut self, job: JobId, size: u64, resume: bool, out: &mut Outbox<Self>) -> u64 {
        match self.disk.partials.get(&job) {
            Some(partial) if resume && partial.content.size == size => partial.progress,
            Some(_) | None => {
                self.save(Record::Create(job, size), out);
                0
            }
        }
    }

    /// Opens the client's side of a transfer.
    fn begin(&mut self, job: Job, out: &mut Outbox<Self>) {
        let id = self.next_id();
        let name = job.id.0.to_string();
        let windowed = |action| {
            let overhead = self.path.overhead;
            let hello = ClientHello { action, overhead, rate_limit: self.rate_limit };
            Transfer::client(SERVER, id, hello, false, HANDSHAKE_TIMEOUT)
        };
        let (transfer, upload_size) = match job.kind {
            Kind::Put(size) => {
                let attributes = Attributes::default();
                let resume = job.is_retry;
                (
                    windowed(Action::Put { name, size, attributes, resume, compare: false }),
                    Some(size),
                )
            }
            Kind::PutByStopAndWait(size) => {
                (Transfer::compat_client(SERVER, name, size, self.rate_limit), Some(size))
            }
            Kind::Get => (windowed(Action::Get { name, page: None }), None),
        };
        let source = upload_size.map(|size| Content::of_upload(job.id, size));
        let connection = Connection::new(transfer, SERVER, id, job.id, upload_size.unwrap_or(0));
        self.connections.insert(id, Connection { is_client: true, source, ..connection });
        self.drive(id, Input::Start, None, out);
    }

    /// Passes a datagram to its transfer, or opens a new one. An unknown windowed connection is
    /// reset, and unknown stop-and-wait data is ignored.
    fn receive(&mut self, from: NodeId, datagram: Datagram, out: &mut Outbox<Self>) {
        let Datagram { port, is_from_client, packet, origin } = datagram;
        let known = self.connections.iter().find(|(_, connection)| {
            (connection.peer, connection.port, connection.is_client)
                == (from, port, !is_from_client)
                && connection.transfer.is_addressed_by(&packet)
        });
        let message = match (known, &packet.message) {
            (Some((&id, _)), _) => {
                return self.drive(id, Input::Message(from, packet), origin, out);
            }
            (None, Message::ClientHello(_) | Message::Compat(compat::Message::Start { .. })) => {
                let id = self.next_id();
                if let Some(new) = self.accept(id, from, port, &packet, out) {
                    // An older connection must not write to the same partial file.
                    self.connections.retain(|_, old| old.is_client || old.job != new.job);
                    self.connections.insert(id, new);
                    return self.drive(id, Input::Start, None, out);
                }
                Message::ConnectionClose(MISSING.to_owned())
            }
            (None, Message::Data { .. } | Message::SendFrom(_) | Message::Fin { .. })
                if is_from_client =>
            {
                Message::StatelessReset
            }
            (None, _) => return,
        };
        let packet = Packet { id: packet.id, message };
        out.send(from, Datagram { port, is_from_client: false, packet, origin: None });
    }

    /// Returns the server's side of a transfer, unless the file to download is missing.
    fn accept(
        &mut self,
        connection_id: u64,
        client: NodeId,
        port: u64,
        packet: &Packet,
        out: &mut Outbox<Self>,
    ) -> Option<Connection> {
        if let Message::Compat(start @ compat::Message::Start { name, size, .. }) = &packet.message
        {
            let job = JobId(name.parse().ok()?);
            self.open_partial(job, *size, false, out);
            let transfer = Transfer::compat_server(client, start.clone(), None)?;
            return Some(Connection::new(transfer, client, port, job, *size));
        }
        let Message::ClientHello(hello) = &packet.message else { return None };
        let (Action::Put { name, .. } | Action::Get { name, .. }) = &hello.action;
        let job = JobId(name.parse().ok()?);
        let (size, from, source) = match hello.action {
            Action::Put { size, resume, .. } => {
                (size, self.open_partial(job, size, resume, out), None)
            }
            Action::Get { .. } => (self.disk.file.as_ref()?.size, 0, self.disk.file.clone()),
        };
        let attributes = Attributes::default();
        let rate_limit = hello.rate_limit;
        let response = ServerHello { connection_id, size, attributes, from, rate_limit };
        let transfer = Transfer::server(client, packet.id, hello, response);
        Some(Connection { source, ..Connection::new(transfer, client, port, job, size) })
    }

    /// Passes an input to a transfer and performs its effects. `origin` is its bytes' upload.
    fn drive(
        &mut self,
        id: u64,
        input: Input<Transfer>,
        origin: Option<JobId>,
        out: &mut Outbox<Self>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut effects = Outbox::default();
        let mut notifications = Vec::new();
        connection.transfer.step(self.now, input, &mut effects);
        for effect in effects.drain() {
            match effect {
                Effect::Arm(timer, after) => out.arm(Timer::Transfer(id, timer), after),
                Effect::Disarm(timer) => out.disarm(Timer::Transfer(id, timer)),
                Effect::Write(_) => unreachable!("a transfer writes nothing in the background"),
                Effect::Persist(record) => {
                    let record = match record {
                        transfer::Record::Write { offset, chunk } => {
                            connection.writes += 1;
                            let origin = origin.filter(|_| chunk.start == offset);
                            Record::Write(connection.job, offset..offset + chunk.length, origin)
                        }
                        transfer::Record::Progress(at) => Record::Progress(connection.job, at),
                    };
                    self.disk.apply(record.clone());
                    out.persist(record);
                }
                Effect::Send(to, packet) => {
                    let datagram = connection.datagram(packet);
                    if self.path.carries(&datagram) {
                        out.send(to, datagram);
                    }
                }
                Effect::Notify(notification) => notifications.push(notification),
            }
        }
        // The hash is computed as soon as the last byte can be read.
        let was_hashed = connection.is_hashed;
        connection.is_hashed = connection.transfer.hashable_length() == Some(connection.size);
        if connection.is_hashed
            && !was_hashed
            && let Some(hash) = self.content(&self.connections[&id]).map(Content::hash)
        {
            self.drive(id, Input::Request(transfer::Request::Hashed(hash)), None, out);
        }
        for notification in notifications {
            if let Some(request) = self.on_notification(id, notification, out) {
                self.drive(id, Input::Request(request), None, out);
            }
        }
    }

    /// Returns the response that the transfer waits for.
    fn on_notification(
        &mut self,
        id: u64,
        notification: Notification,
        out: &mut Outbox<Self>,
    ) -> Option<transfer::Request> {
        let connection = self.connections.get_mut(&id)?;
        let Connection { job, is_client, .. } = *connection;
        let outcome = match notification {
            Notification::Found(ServerHello { size, .. }) => {
                connection.size = size;
                return Some(transfer::Request::Resume(self.open_partial(job, size, true, out)));
            }
            Notification::Store if is_client => return Some(transfer::Request::Stored),
            Notification::Store => {
                out.arm(Timer::Store(id), STORE_TIME);
                return None;
            }
            Notification::Discard => {
                self.save(Record::Delete(job), out);
                out.notify(Report::Discarded);
                return None;
            }
            Notification::ChangePort | Notification::Ignored(_) => return None,
            // The server lingers, in case its last message is lost.
            Notification::Done if !is_client => return None,
            Notification::Done if connection.source.is_some() => Outcome::Uploaded,
            Notification::Done => {
                Outcome::Downloaded(self.content(&self.connections[&id]).and_then(Content::upload))
            }
            Notification::Failed(reason) if reason == MISSING => Outcome::Missing,
            Notification::Failed(reason) => Outcome::Failed(reason),
            Notification::Closed => Outcome::Failed("closed".to_owned()),
        };
        use transfer::Timer::{Ack, Idle, Pacing, Retransmit};
        for timer in [Ack, Pacing, Retransmit, Idle] {
            out.disarm(Timer::Transfer(id, timer));
        }
        self.connections.remove(&id);
        if is_client {
            if !matches!(outcome, Outcome::Failed(_)) {
                self.succeeded = Some(id);
            }
            out.notify(Report::Ended(job, outcome));
        }
        None
    }

    fn store(&mut self, id: u64, out: &mut Outbox<Self>) {
        let Some(content) = self.pending_upload(id).cloned() else { return };
        let connection = self.connections.get_mut(&id).expect("its upload is pending");
        connection.is_stored = true;
        let job = connection.job;
        let upload = content.upload();
        self.save(Record::Store(content), out);
        self.save(Record::Delete(job), out);
        out.notify(Report::Stored(upload));
        self.drive(id, Input::Request(transfer::Request::Stored), None, out);
    }
}

impl Protocol for Node {
    type Message = Datagram;
    type Timer = Timer;
    type Request = Request;
    type Notification = Report;
    type Record = Record;
    type View = Vec<View>;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        match (input, &mut self.path.bottleneck) {
            (Input::Start, _) => self.first_job.into_iter().for_each(|job| self.begin(job, out)),
            (Input::Request(Request::Begin(job)), _) => self.begin(job, out),
            (Input::Request(Request::SetMtu(mtu)), _) => self.path.mtu = Some(mtu),
            (Input::Message(from, datagram), None) => self.receive(from, datagram, out),
            (Input::Message(from, datagram), Some(link)) => link.push(now, from, datagram),
            (Input::Timeout(Timer::Bottleneck), link) => {
                if let Some((from, datagram)) = link.as_mut().and_then(|link| link.pop()) {
                    self.receive(from, datagram, out);
                }
            }
            (Input::Timeout(Timer::Transfer(id, timer)), _) => {
                self.drive(id, Input::Timeout(timer), None, out);
            }
            (Input::Timeout(Timer::Store(id)), _) => self.store(id, out),
            (Input::Unreachable(_) | Input::Transferring(_) | Input::Synced(_), _) => (),
        }
        if let Some(wait) = self.path.bottleneck.as_ref().and_then(|link| link.wait(now)) {
            out.arm(Timer::Bottleneck, wait);
        }
    }

    fn view(&self) -> Vec<View> {
        self.connections.values().map(|connection| connection.transfer.view()).collect()
    }
}
