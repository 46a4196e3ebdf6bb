//! The transfer protocol in the simulator, for the injected bugs. A [`Node`] drives the real
//! [`Transfer`]s, with one file in memory. Every node is a client, and `n1` is also the server.
//!
//! A crash is a power loss: the record of an upload's progress survives it, but its bytes do not.

use std::collections::BTreeMap;
use std::time::Duration;

use fault_test::{Model, Outcome};
use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use transfer_protocol::{
    Action, Attributes, ClientHello, Message, Notification, Packet, Record, Request, ServerHello,
    Timer, Transfer,
};

use super::checkers::{MISSING, hash};

const SERVER: NodeId = NodeId(1);
/// The size of every content, in bytes.
const SIZE: u64 = 4_000;
/// The time to sync and rename a file.
const STORE_TIME: Duration = Duration::from_millis(30);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// A packet, and the bytes that it refers to.
#[derive(Clone, Debug)]
pub(super) struct Datagram {
    is_from_client: bool,
    pub(super) packet: Packet,
    bytes: Vec<u8>,
}

/// A timer of the connection with this id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeTimer {
    Transfer(u64, Timer),
    /// The file is synced and renamed.
    Store(u64),
}

#[derive(Clone, Debug)]
pub(super) enum DiskRecord {
    Progress(u64),
    File(Vec<u8>),
}

#[derive(Debug)]
pub(super) enum Report {
    Outcome(RequestId, Outcome),
    Event(String),
}

#[derive(Debug)]
pub(super) struct Connection {
    transfer: Transfer,
    peer: NodeId,
    /// The request of a client. A server has none.
    request_id: Option<RequestId>,
    is_upload: bool,
    pub(super) content: Vec<u8>,
    /// The bytes at the beginning that a power loss has taken.
    pub(super) lost_bytes: u64,
    is_hashed: bool,
    is_stored: bool,
}

impl Connection {
    fn new(transfer: Transfer, peer: NodeId, is_upload: bool, content: Vec<u8>) -> Self {
        let (request_id, lost_bytes, is_hashed, is_stored) = (None, 0, false, false);
        Self { transfer, peer, request_id, is_upload, content, lost_bytes, is_hashed, is_stored }
    }
}

#[derive(Debug, Default)]
pub(super) struct Node {
    /// By their local id, which at the server is the connection id.
    connections: BTreeMap<u64, Connection>,
    file: Option<Vec<u8>>,
    /// The progress of the upload that the last crash has interrupted.
    progress: u64,
    last_id: u64,
}

impl Node {
    /// The upload with this connection id, if this node is its server and has not stored it yet.
    pub(super) fn pending_upload(&self, id: u64) -> Option<&Connection> {
        self.connections
            .get(&id)
            .filter(|it| it.request_id.is_none() && it.is_upload && !it.is_stored)
    }

    /// Leaves a gap, because a client counts up when it repeats the handshake.
    fn next_id(&mut self) -> u64 {
        self.last_id += 1_000;
        self.last_id
    }

    /// Starts an upload of `content`, or a download.
    fn request(&mut self, request_id: RequestId, content: Option<Vec<u8>>) -> u64 {
        let (id, name, attributes) = (self.next_id(), "1".to_owned(), Attributes::default());
        let action = match content {
            Some(_) => Action::Put { name, size: SIZE, attributes, resume: false },
            None => Action::Get { name },
        };
        let hello = ClientHello { action, overhead: 0, rate_limit: None };
        let transfer = Transfer::client(SERVER, id, hello, false, HANDSHAKE_TIMEOUT);
        let connection =
            Connection::new(transfer, SERVER, content.is_some(), content.unwrap_or_default());
        self.connections.insert(id, Connection { request_id: Some(request_id), ..connection });
        id
    }

    fn receive(&mut self, now: Duration, from: NodeId, datagram: Datagram, out: &mut Outbox<Self>) {
        let Datagram { is_from_client, packet, bytes } = datagram;
        let known = self.connections.iter().find(|(_, it)| {
            (it.peer, it.request_id.is_none()) == (from, is_from_client)
                && it.transfer.is_addressed_by(&packet)
        });
        let message = match (known, &packet.message) {
            (Some((&id, _)), _) => {
                return self.drive(now, id, Input::Message(from, packet), &bytes, out);
            }
            (None, Message::ClientHello(hello)) => match self.accept(from, packet.id, hello, out) {
                Some(id) => return self.drive(now, id, Input::Start, &[], out),
                None => Message::ConnectionClose(MISSING.to_owned()),
            },
            (None, Message::Data { .. } | Message::SendFrom(_) | Message::Fin { .. })
                if is_from_client =>
            {
                Message::StatelessReset
            }
            (None, _) => return,
        };
        let packet = Packet { id: packet.id, message };
        out.send(from, Datagram { is_from_client: false, packet, bytes: Vec::new() });
    }

    /// Adds the server's side of a transfer, unless the file to download is missing.
    fn accept(
        &mut self,
        client: NodeId,
        initial_id: u64,
        hello: &ClientHello,
        out: &mut Outbox<Self>,
    ) -> Option<u64> {
        let (is_upload, content, from) = match hello.action {
            Action::Put { resume: false, .. } => (true, vec![0; SIZE as usize], 0),
            Action::Put { .. } => {
                (true, vec![0; SIZE as usize], std::mem::take(&mut self.progress))
            }
            Action::Get { .. } => (false, self.file.clone()?, 0),
        };
        if from > 0 {
            out.notify(Report::Event(format!("resumes file 1 at byte {from}")));
        }
        let (connection_id, attributes) = (self.next_id(), Attributes::default());
        let response =
            ServerHello { connection_id, size: SIZE, attributes, from, rate_limit: None };
        let transfer = Transfer::server(client, initial_id, hello, response);
        let connection = Connection::new(transfer, client, is_upload, content);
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
        let (mut effects, mut notifications) = (Outbox::default(), Vec::new());
        connection.transfer.step(now, input, &mut effects);
        let is_from_client = connection.request_id.is_some();
        for effect in effects.drain() {
            match effect {
                Effect::Arm(timer, after) => out.arm(NodeTimer::Transfer(id, timer), after),
                Effect::Disarm(timer) => out.disarm(NodeTimer::Transfer(id, timer)),
                Effect::Persist(Record::Write { offset, chunk }) => {
                    let bytes = &bytes[chunk.start as usize..][..chunk.length as usize];
                    connection.content[offset as usize..][..bytes.len()].copy_from_slice(bytes);
                }
                Effect::Persist(Record::Progress(_)) if is_from_client => (),
                Effect::Persist(Record::Progress(at)) => out.persist(DiskRecord::Progress(at)),
                Effect::Send(to, mut packet) => {
                    let mut bytes = Vec::new();
                    if let Message::Data { chunk, .. } = &mut packet.message {
                        let start = std::mem::take(&mut chunk.start) as usize;
                        bytes.extend(&connection.content[start..][..chunk.length as usize]);
                    }
                    out.send(to, Datagram { is_from_client, packet, bytes });
                }
                Effect::Notify(notification) => notifications.push(notification),
            }
        }
        let is_hashable = connection.transfer.hashable_length() == Some(SIZE);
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
            (Notification::Found(_), _) => {
                connection.content = vec![0; SIZE as usize];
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
        out.notify(Report::Outcome(self.connections.remove(&id)?.request_id?, outcome));
        None
    }

    fn store(&mut self, now: Duration, id: u64, out: &mut Outbox<Self>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.is_stored = true;
        self.file = Some(connection.content.clone());
        out.persist(DiskRecord::File(connection.content.clone()));
        let hash = hash(&connection.content);
        out.notify(Report::Event(format!("stores file 1 with the hash {hash}")));
        self.drive(now, id, Input::Request(Request::Stored), &[], out);
    }
}

impl Protocol for Node {
    type Message = Datagram;
    type Timer = NodeTimer;
    /// The content to upload, or `None` for a download.
    type Request = (RequestId, Option<Vec<u8>>);
    type Notification = Report;
    type Record = DiskRecord;
    type View = ();

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Request((request_id, content)) => {
                let id = self.request(request_id, content);
                self.drive(now, id, Input::Start, &[], out);
            }
            Input::Message(from, datagram) => self.receive(now, from, datagram, out),
            Input::Timeout(NodeTimer::Transfer(id, timer)) => {
                self.drive(now, id, Input::Timeout(timer), &[], out);
            }
            Input::Timeout(NodeTimer::Store(id)) => self.store(now, id, out),
            Input::Start | Input::Unreachable(_) => (),
        }
    }

    fn view(&self) {}
}

/// Clients that replace and download one file.
#[derive(Default)]
pub(super) struct OneFile;

impl Model for OneFile {
    type Protocol = Node;

    const NODES: u64 = 2;
    const CRASH_INTERVAL: Duration = Duration::from_millis(400);
    const FAULT_TIME: Duration = Duration::from_secs(1);
    const HEALED_TIME: Duration = Duration::from_millis(200);

    fn node(_: NodeId, records: Vec<DiskRecord>, seed: u64) -> Node {
        let mut node = Node { last_id: seed >> 1, ..Node::default() };
        for record in records {
            match record {
                DiskRecord::Progress(progress) => node.progress = progress,
                DiskRecord::File(content) => (node.file, node.progress) = (Some(content), 0),
            }
        }
        node
    }

    fn request(
        &mut self,
        request_id: RequestId,
        random: &mut StdRng,
    ) -> (&'static str, Value, (RequestId, Option<Vec<u8>>)) {
        if random.random() {
            return ("get", json!({ "file": 1 }), (request_id, None));
        }
        let content = random.random::<u64>().to_le_bytes().repeat(SIZE as usize / 8);
        ("put", json!({ "file": 1, "hash": hash(&content) }), (request_id, Some(content)))
    }

    fn outcome(report: &Report) -> Option<(RequestId, Outcome)> {
        let Report::Outcome(request_id, outcome) = report else { return None };
        Some((*request_id, outcome.clone()))
    }

    fn describe_notification(node: NodeId, report: &Report) -> Option<String> {
        let Report::Event(text) = report else { return None };
        Some(format!("{node} {text}"))
    }
}
