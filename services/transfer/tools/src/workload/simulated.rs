//! The transfer protocol in the simulator, for the injected bugs and the lessons. A [`Node`] drives
//! the real [`Transfer`]s, with one file in memory. Every node is a client, and `n1` is also the
//! server.
//!
//! A crash is a power loss: the record of an upload's progress survives it, but its bytes do not.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::time::Duration;

use fault_test::{Model, Outcome};
use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use transfer_protocol::{
    Action, Attributes, ClientHello, Message, Notification, Packet, Record, Request, ServerHello,
    Timer, Transfer, compat,
};

use super::checkers::{MISSING, hash};

pub(crate) const SERVER: NodeId = NodeId(1);
/// The size of every content in the fault test, in bytes.
const SIZE: u64 = 4_000;
/// The time to sync and rename a file.
const STORE_TIME: Duration = Duration::from_millis(30);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// With this header size and this stop-and-wait buffer, both protocols send 1,000 bytes at once.
const OVERHEAD: u64 = 200;
const LEGACY_BUFFER: u64 = 1_008;
/// How often a client repeats its `ClientHello` until it also tries stop-and-wait.
const RETRIES_UNTIL_FALLBACK: usize = 4;

/// The request of a client. An upload has its content.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    Put(Vec<u8>),
    PutByStopAndWait(Vec<u8>),
    Get,
}

/// A packet, and the bytes that it refers to.
#[derive(Clone, Debug)]
pub(crate) struct Datagram {
    /// The port of the client, which is new for each transfer.
    pub(crate) port: u64,
    pub(crate) is_from_client: bool,
    pub(crate) packet: Packet,
    pub(crate) bytes: Vec<u8>,
    /// The position of the bytes in the file. Only observers read it.
    pub(crate) offset: u64,
}

/// A timer of the connection with this id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeTimer {
    Transfer(u64, Timer),
    /// The file is synced and renamed.
    Store(u64),
}

impl Debug for NodeTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transfer(id, timer) => write!(f, "{timer:?}-{id}"),
            Self::Store(id) => write!(f, "Store-{id}"),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum DiskRecord {
    Progress(u64),
    File(Vec<u8>),
}

#[derive(Debug)]
pub(crate) enum Report {
    Outcome(RequestId, Outcome),
    /// The server resumes an upload at this offset.
    Resumed(u64),
    /// The server has stored a content with this hash.
    Stored(String),
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) transfer: Transfer,
    pub(crate) peer: NodeId,
    pub(crate) port: u64,
    /// The request of a client. A server has none.
    pub(crate) request_id: Option<RequestId>,
    pub(crate) is_upload: bool,
    pub(crate) is_stop_and_wait: bool,
    pub(crate) content: Vec<u8>,
    /// The bytes at the beginning that a power loss has taken.
    pub(crate) lost_bytes: u64,
    /// The number of chunks that were written.
    pub(crate) writes: u64,
    is_hashed: bool,
    pub(crate) is_stored: bool,
}

impl Connection {
    fn new(transfer: Transfer, peer: NodeId, port: u64, is_upload: bool, content: Vec<u8>) -> Self {
        Self {
            is_stop_and_wait: transfer.is_stop_and_wait(),
            transfer,
            peer,
            port,
            request_id: None,
            is_upload,
            content,
            lost_bytes: 0,
            writes: 0,
            is_hashed: false,
            is_stored: false,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Node {
    /// By their local id, which at the server is the connection id.
    pub(crate) connections: BTreeMap<u64, Connection>,
    /// The request that the node makes when it starts.
    pub(crate) first_request: Option<(RequestId, Job)>,
    /// The port of the last transfer of this client that has succeeded.
    pub(crate) succeeded: Option<u64>,
    pub(crate) file: Option<Vec<u8>>,
    /// The progress of the upload that the last crash has interrupted.
    progress: u64,
    last_id: u64,
}

impl Node {
    /// Creates a node from its disk. Its connection ids are greater than `last_id`.
    pub(crate) fn new(records: Vec<DiskRecord>, last_id: u64) -> Self {
        let mut node = Self { last_id, ..Self::default() };
        for record in records {
            match record {
                DiskRecord::Progress(progress) => node.progress = progress,
                DiskRecord::File(content) => {
                    node.file = Some(content);
                    node.progress = 0;
                }
            }
        }
        node
    }

    /// The upload with this connection id, if this node is its server and has not stored it yet.
    pub(crate) fn pending_upload(&self, id: u64) -> Option<&Connection> {
        self.connections
            .get(&id)
            .filter(|it| it.request_id.is_none() && it.is_upload && !it.is_stored)
    }

    /// Leaves a gap, because a client counts up when it repeats the handshake.
    fn next_id(&mut self) -> u64 {
        self.last_id += 1_000;
        self.last_id
    }

    /// Starts an upload or a download.
    fn request(&mut self, now: Duration, request_id: RequestId, job: Job, out: &mut Outbox<Self>) {
        let id = self.next_id();
        let name = "1".to_owned();
        let attributes = Attributes::default();
        let is_stop_and_wait = matches!(job, Job::PutByStopAndWait(_));
        let (action, is_upload, content) = match job {
            Job::Put(content) | Job::PutByStopAndWait(content) => {
                let size = content.len() as u64;
                (Action::Put { name, size, attributes, resume: false }, true, content)
            }
            Job::Get => (Action::Get { name }, false, Vec::new()),
        };
        let hello = ClientHello { action, overhead: OVERHEAD, rate_limit: None };
        let transfer = Transfer::client(SERVER, id, hello, is_stop_and_wait, HANDSHAKE_TIMEOUT);
        let connection = Connection::new(transfer, SERVER, id, is_upload, content);
        let request_id = Some(request_id);
        self.connections.insert(id, Connection { request_id, is_stop_and_wait, ..connection });
        self.drive(now, id, Input::Start, &[], out);
        // The client falls back at once, so that the two protocols can be compared.
        for _ in (0..RETRIES_UNTIL_FALLBACK).filter(|_| is_stop_and_wait) {
            self.drive(now, id, Input::Timeout(Timer::Retransmit), &[], out);
        }
    }

    /// The id of the connection that a datagram belongs to.
    fn connection_of(&self, from: NodeId, datagram: &Datagram) -> Option<u64> {
        let Datagram { port, is_from_client, ref packet, .. } = *datagram;
        let known = self.connections.iter().find(|(_, it)| {
            (it.peer, it.port, it.request_id.is_none()) == (from, port, is_from_client)
                && it.transfer.is_addressed_by(packet)
        });
        known.map(|(id, _)| *id)
    }

    fn receive(&mut self, now: Duration, from: NodeId, datagram: Datagram, out: &mut Outbox<Self>) {
        let known = self.connection_of(from, &datagram);
        let Datagram { port, is_from_client, packet, bytes, .. } = datagram;
        let message = match (known, &packet.message) {
            (Some(id), _) => return self.drive(now, id, Input::Message(from, packet), &bytes, out),
            (None, Message::ClientHello(_) | Message::Compat(compat::Message::Start { .. })) => {
                match self.accept(from, port, &packet, out) {
                    Some(id) => return self.drive(now, id, Input::Start, &[], out),
                    None => Message::ConnectionClose(MISSING.to_owned()),
                }
            }
            (None, Message::Data { .. } | Message::SendFrom(_) | Message::Fin { .. })
                if is_from_client =>
            {
                Message::StatelessReset
            }
            (None, _) => return,
        };
        let packet = Packet { id: packet.id, message };
        let bytes = Vec::new();
        out.send(from, Datagram { port, is_from_client: false, packet, bytes, offset: 0 });
    }

    /// Adds the server's side of a transfer, unless the file to download is missing.
    fn accept(
        &mut self,
        client: NodeId,
        port: u64,
        packet: &Packet,
        out: &mut Outbox<Self>,
    ) -> Option<u64> {
        let connection_id = self.next_id();
        if let Message::Compat(start @ compat::Message::Start { size, .. }) = &packet.message {
            let transfer = Transfer::compat_server(client, start.clone(), None)?;
            let connection = Connection::new(transfer, client, port, true, vec![0; *size as usize]);
            self.connections.insert(connection_id, connection);
            return Some(connection_id);
        }
        let Message::ClientHello(hello) = &packet.message else { return None };
        let (is_upload, content, from) = match hello.action {
            Action::Put { size, resume: false, .. } => (true, vec![0; size as usize], 0),
            Action::Put { size, .. } => {
                (true, vec![0; size as usize], std::mem::take(&mut self.progress).min(size))
            }
            Action::Get { .. } => (false, self.file.clone()?, 0),
        };
        if from > 0 {
            out.notify(Report::Resumed(from));
        }
        let size = content.len() as u64;
        let attributes = Attributes::default();
        let response = ServerHello { connection_id, size, attributes, from, rate_limit: None };
        let transfer = Transfer::server(client, packet.id, hello, response);
        let connection = Connection::new(transfer, client, port, is_upload, content);
        self.connections.insert(connection_id, Connection { lost_bytes: from, ..connection });
        Some(connection_id)
    }

    /// Passes an input to a transfer, and performs its effects. The input may refer to `bytes`.
    fn drive(
        &mut self,
        now: Duration,
        id: u64,
        input: Input<Transfer>,
        bytes: &[u8],
        out: &mut Outbox<Self>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut effects = Outbox::default();
        let mut notifications = Vec::new();
        connection.transfer.step(now, input, &mut effects);
        let port = connection.port;
        let is_from_client = connection.request_id.is_some();
        for effect in effects.drain() {
            match effect {
                Effect::Arm(timer, after) => out.arm(NodeTimer::Transfer(id, timer), after),
                Effect::Disarm(timer) => out.disarm(NodeTimer::Transfer(id, timer)),
                Effect::Persist(Record::Write { offset, chunk }) => {
                    let bytes = &bytes[chunk.start as usize..][..chunk.length as usize];
                    connection.content[offset as usize..][..bytes.len()].copy_from_slice(bytes);
                    connection.writes += 1;
                }
                Effect::Persist(Record::Progress(_)) if is_from_client => (),
                Effect::Persist(Record::Progress(at)) => out.persist(DiskRecord::Progress(at)),
                Effect::Send(_, Packet { message: Message::ClientHello(_), .. })
                    if connection.is_stop_and_wait => {}
                Effect::Send(to, mut packet) => {
                    // A client falls back only if the buffer size is not that of our own server.
                    if let Message::Compat(compat::Message::Ack { buffer: Some(buffer), .. }) =
                        &mut packet.message
                    {
                        *buffer = LEGACY_BUFFER;
                    }
                    let mut offset = 0;
                    let mut bytes = Vec::new();
                    if let Message::Data { chunk, .. }
                    | Message::Compat(compat::Message::Data { chunk, .. }) = &mut packet.message
                    {
                        offset = std::mem::take(&mut chunk.start);
                        bytes.extend(
                            &connection.content[offset as usize..][..chunk.length as usize],
                        );
                    }
                    out.send(to, Datagram { port, is_from_client, packet, bytes, offset });
                }
                Effect::Notify(notification) => notifications.push(notification),
            }
        }
        let is_hashable =
            connection.transfer.hashable_length() == Some(connection.content.len() as u64);
        if !std::mem::replace(&mut connection.is_hashed, is_hashable) && is_hashable {
            let hashed = Request::Hashed(hash(&connection.content));
            self.drive(now, id, Input::Request(hashed), &[], out);
        }
        for notification in notifications {
            if let Some(request) = self.on_notification(id, notification, out) {
                self.drive(now, id, Input::Request(request), &[], out);
            }
        }
    }

    /// Returns the response that the transfer waits for.
    fn on_notification(
        &mut self,
        id: u64,
        notification: Notification,
        out: &mut Outbox<Self>,
    ) -> Option<Request> {
        let connection = self.connections.get_mut(&id)?;
        let outcome = match (notification, connection.request_id) {
            (Notification::Found(server_hello), _) => {
                connection.content = vec![0; server_hello.size as usize];
                return Some(Request::Resume(0));
            }
            (Notification::Store, Some(_)) => return Some(Request::Stored),
            (Notification::Store, None) => {
                out.arm(NodeTimer::Store(id), STORE_TIME);
                return None;
            }
            (Notification::Done, None) | (Notification::Discard | Notification::ChangePort, _) => {
                return None;
            }
            (Notification::Done, _) if connection.is_upload => Outcome::Succeeded("stored".into()),
            (Notification::Done, _) => Outcome::Succeeded(hash(&connection.content).into()),
            (Notification::Failed(why), _) if why == MISSING => Outcome::Succeeded(MISSING.into()),
            (Notification::Failed(why), _) => Outcome::Unknown(why),
            (Notification::Closed, _) => Outcome::Unknown("closed".to_owned()),
        };
        for timer in [Timer::Ack, Timer::Pacing, Timer::Retransmit, Timer::Idle] {
            out.disarm(NodeTimer::Transfer(id, timer));
        }
        let request_id = self.connections.remove(&id)?.request_id?;
        if matches!(outcome, Outcome::Succeeded(_)) {
            self.succeeded = Some(id);
        }
        out.notify(Report::Outcome(request_id, outcome));
        None
    }

    fn store(&mut self, now: Duration, id: u64, out: &mut Outbox<Self>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.is_stored = true;
        self.file = Some(connection.content.clone());
        out.persist(DiskRecord::File(connection.content.clone()));
        out.notify(Report::Stored(hash(&connection.content)));
        self.drive(now, id, Input::Request(Request::Stored), &[], out);
    }
}

impl Protocol for Node {
    type Message = Datagram;
    type Timer = NodeTimer;
    type Request = (RequestId, Job);
    type Notification = Report;
    type Record = DiskRecord;
    type View = ();

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Start => {
                if let Some((request_id, job)) = self.first_request.take() {
                    self.request(now, request_id, job, out);
                }
            }
            Input::Request((request_id, job)) => self.request(now, request_id, job, out),
            Input::Message(from, datagram) => self.receive(now, from, datagram, out),
            Input::Timeout(NodeTimer::Transfer(id, timer)) => {
                self.drive(now, id, Input::Timeout(timer), &[], out);
            }
            Input::Timeout(NodeTimer::Store(id)) => self.store(now, id, out),
            Input::Unreachable(_) | Input::Transferring(_) => (),
        }
    }

    fn view(&self) {}
}

/// Clients that replace and download one file.
#[derive(Default)]
pub(crate) struct OneFile;

impl Model for OneFile {
    type Protocol = Node;

    const NODES: u64 = 2;
    const CRASH_INTERVAL: Duration = Duration::from_millis(400);
    const FAULT_TIME: Duration = Duration::from_secs(1);
    const HEALED_TIME: Duration = Duration::from_millis(200);

    fn node(_: NodeId, records: Vec<DiskRecord>, seed: u64) -> Node {
        Node::new(records, seed >> 1)
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, (RequestId, Job)) {
        if random.random() {
            return ("get", json!({ "file": 1 }), (request_id, Job::Get));
        }
        let content = random.random::<u64>().to_le_bytes().repeat(SIZE as usize / 8);
        ("put", json!({ "file": 1, "hash": hash(&content) }), (request_id, Job::Put(content)))
    }

    fn outcome(report: &Report) -> Option<(RequestId, Outcome)> {
        let Report::Outcome(request_id, outcome) = report else { return None };
        Some((*request_id, outcome.clone()))
    }

    fn describe_notification(node: NodeId, report: &Report) -> Option<String> {
        match report {
            Report::Outcome(..) => None,
            Report::Resumed(from) => Some(format!("{node} resumes file 1 at byte {from}")),
            Report::Stored(hash) => Some(format!("{node} stores file 1 with the hash {hash}")),
        }
    }
}
