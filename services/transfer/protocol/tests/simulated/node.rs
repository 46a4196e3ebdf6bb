//! A node of the simulated network: either a driver of transfers, with a disk whose records survive
//! a crash, or the bottleneck link between the others.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug, Formatter};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol};
use transfer_protocol::{
    Action, Attributes, Chunk, ClientHello, Message, Notification, Packet, Record, Request,
    ServerHello, Timer, Transfer, View, compat,
};

pub(crate) const SERVER: NodeId = NodeId(1);
pub(crate) const BOTTLENECK: NodeId = NodeId(9);
/// The header bytes that the driver adds to a chunk, and those of UDP and IP.
const OVERHEAD: u64 = 30;
const HEADERS: u64 = 30;

/// The conditions of a simulation.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    /// The request of every client.
    pub(crate) action: Action,
    /// The size of every file.
    pub(crate) size: u64,
    /// Whether the server supports only stop-and-wait.
    pub(crate) is_legacy: bool,
    /// All `ClientHello`s before this time are lost.
    pub(crate) hellos_arrive_from: Duration,
    /// The rate of the bottleneck in bytes per second, and the size of its queue in bytes.
    pub(crate) bottleneck: Option<(f64, u64)>,
    /// Whether records of written bytes may be lost, as when the power fails.
    pub(crate) loses_writes: bool,
    /// The changes of the path MTU: the time of each, and the new MTU in bytes.
    pub(crate) mtus: Vec<(Duration, u64)>,
    /// The rate limit that a client requests, in bytes per second.
    pub(crate) rate_limit: Option<u64>,
}

impl Setup {
    pub(crate) fn put(size: u64) -> Self {
        let attributes = Attributes::default();
        let action = Action::Put { name: "a.txt".into(), size, attributes, resume: true };
        let bottleneck = None;
        let mtus = Vec::new();
        let rate_limit = None;
        Self {
            action,
            size,
            is_legacy: false,
            hellos_arrive_from: Duration::ZERO,
            bottleneck,
            loses_writes: false,
            mtus,
            rate_limit,
        }
    }

    fn may_fall_back(&self) -> bool {
        self.is_legacy || !self.hellos_arrive_from.is_zero()
    }

    fn carries(&self, now: Duration, packet: &Packet) -> bool {
        if matches!(packet.message, Message::ClientHello(_)) {
            return self.hellos_arrive_from <= now;
        }
        let Message::Data { chunk, .. } = packet.message else { return true };
        let mtu = self.mtus.iter().rfind(|(from, _)| *from <= now);
        mtu.is_none_or(|(_, mtu)| OVERHEAD + chunk.length <= *mtu)
    }
}

/// A packet with its addresses, so that the bottleneck can forward it.
#[derive(Clone)]
pub(crate) struct Envelope {
    to: NodeId,
    from: NodeId,
    packet: Packet,
}

impl Debug for Envelope {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.packet.message.fmt(f)
    }
}

/// A record of the file that belongs to the transfer with this client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum DiskRecord {
    Record(NodeId, Record),
    /// The file is stored under its final name.
    Stored(NodeId),
    Deleted(NodeId),
}

#[derive(Debug, Default)]
struct File {
    /// Bytes by their position, and where they come from in the sender's file.
    written: BTreeMap<u64, Chunk>,
    progress: u64,
}

impl File {
    fn save(&mut self, record: Record) {
        match record {
            Record::Write { offset, chunk } => _ = self.written.insert(offset, chunk),
            Record::Progress(progress) => self.progress = progress,
        }
    }

    /// Whether every byte of the sender's file is where it belongs.
    pub(crate) fn is_intact(&self, size: u64) -> bool {
        let mut reached = 0;
        for (&offset, chunk) in &self.written {
            if offset <= reached && chunk.start == offset {
                reached = reached.max(offset + chunk.length);
            }
        }
        reached == size
    }
}

#[derive(Debug)]
struct Connection {
    transfer: Transfer,
    /// The client whose file it writes or reads.
    client: NodeId,
    is_receiver: bool,
    is_hashed: bool,
}

#[derive(Debug)]
pub(crate) struct Node {
    id: NodeId,
    setup: Setup,
    /// The connections by their local id, which is also part of their timers.
    connections: BTreeMap<u64, Connection>,
    files: BTreeMap<NodeId, File>,
    stored: Vec<NodeId>,
    last_id: u64,
    /// The queue of the bottleneck, with the departure time of each packet.
    queue: VecDeque<(Duration, Envelope)>,
}

impl Node {
    pub(crate) fn new(id: NodeId, setup: Setup, records: Vec<DiskRecord>, seed: u64) -> Self {
        let mut files = BTreeMap::<_, File>::new();
        let mut stored = Vec::new();
        let lost = records.len().checked_sub(1 + (seed % 8) as usize);
        for (index, record) in records.into_iter().enumerate() {
            match record {
                DiskRecord::Record(_, Record::Write { .. })
                    if setup.loses_writes && lost == Some(index) => {}
                DiskRecord::Record(client, record) => files.entry(client).or_default().save(record),
                DiskRecord::Stored(client) => stored.push(client),
                DiskRecord::Deleted(client) => _ = files.remove(&client),
            }
        }
        let connections = BTreeMap::new();
        let queue = VecDeque::new();
        Self { id, setup, connections, files, stored, last_id: seed >> 1, queue }
    }

    /// Starts a client's transfer, also after the previous one has failed.
    fn start_client(&mut self, now: Duration, out: &mut Outbox<Self>) {
        self.last_id += 1;
        let mut action = self.setup.action.clone();
        if let Action::Put { name, resume, .. } = &mut action {
            *resume = !self.setup.is_legacy;
            // A legacy server identifies a client by its port, which is new each time.
            *name = format!("{}.txt", self.last_id);
        }
        let client_hello =
            ClientHello { action, overhead: OVERHEAD, rate_limit: self.setup.rate_limit };
        let handshake_timeout = Duration::from_secs(5);
        let transfer = Transfer::client(
            SERVER,
            self.last_id,
            client_hello,
            self.setup.may_fall_back(),
            handshake_timeout,
        );
        let is_receiver = !matches!(self.setup.action, Action::Put { .. });
        self.open(now, self.id, is_receiver, transfer, out);
    }

    fn open(
        &mut self,
        now: Duration,
        client: NodeId,
        is_receiver: bool,
        transfer: Transfer,
        out: &mut Outbox<Self>,
    ) {
        // A client resumes its own file: the older transfer must not write to it any more.
        self.connections.retain(|_, connection| connection.client != client);
        self.last_id += 1;
        self.connections
            .insert(self.last_id, Connection { transfer, client, is_receiver, is_hashed: false });
        self.drive(now, self.last_id, Input::Start, out);
    }

    /// Passes a packet to its transfer, or starts a new transfer.
    fn receive(&mut self, now: Duration, from: NodeId, packet: Packet, out: &mut Outbox<Self>) {
        let client = if self.id == SERVER { from } else { self.id };
        let known = self.connections.iter().find(|(_, connection)| {
            connection.client == client && connection.transfer.is_addressed_by(&packet)
        });
        let known = known.map(|(local_id, _)| *local_id);
        match (known, packet.message.clone()) {
            (known, Message::Compat(start @ compat::Message::Start { .. }))
                if !known
                    .is_some_and(|it| self.connections[&it].transfer.was_opened_by(&packet)) =>
            {
                self.files.remove(&from);
                let transfer = Transfer::compat_server(from, start, None).expect("a start");
                self.open(now, from, true, transfer, out);
            }
            (Some(local_id), _) => self.drive(now, local_id, Input::Message(from, packet), out),
            (None, Message::ClientHello(client_hello)) if !self.setup.is_legacy => {
                self.last_id += 1;
                let connection_id = self.last_id;
                let size = self.setup.size;
                let progress = self.files.get(&from).map_or(0, |file| file.progress);
                let attributes = Attributes::default();
                let rate_limit = client_hello.rate_limit;
                let server_hello =
                    ServerHello { connection_id, size, attributes, from: progress, rate_limit };
                let is_receiver = matches!(client_hello.action, Action::Put { .. });
                let transfer = Transfer::server(from, packet.id, &client_hello, server_hello);
                self.open(now, from, is_receiver, transfer, out);
            }
            (None, Message::Data { .. } | Message::SendFrom(_) | Message::Fin { .. }) => {
                let packet = Packet { id: packet.id, message: Message::StatelessReset };
                out.send(from, Envelope { to: from, from: self.id, packet });
            }
            (None, _) => (),
        }
    }

    /// Passes an input to a transfer, and performs its effects.
    fn drive(
        &mut self,
        now: Duration,
        local_id: u64,
        input: Input<Transfer>,
        out: &mut Outbox<Self>,
    ) {
        let Some(connection) = self.connections.get_mut(&local_id) else { return };
        let mut effects = Outbox::default();
        connection.transfer.step(now, input, &mut effects);
        let client = connection.client;
        for effect in effects.drain() {
            match effect {
                Effect::Arm(timer, after) => out.arm((local_id, timer), after),
                Effect::Disarm(timer) => out.disarm((local_id, timer)),
                Effect::Persist(record) => {
                    self.files.entry(client).or_default().save(record);
                    out.persist(DiskRecord::Record(client, record));
                }
                Effect::Send(_, packet) if !self.setup.carries(now, &packet) => (),
                Effect::Send(to, mut packet) => {
                    if let Message::Compat(compat::Message::Ack { buffer: Some(buffer), .. }) =
                        &mut packet.message
                        && self.setup.is_legacy
                    {
                        // A client would recognise our server by its buffer size.
                        *buffer = 1_200;
                    }
                    let uses_bottleneck = self.setup.bottleneck.is_some() && self.id != SERVER;
                    let envelope = Envelope { to, from: self.id, packet };
                    out.send(if uses_bottleneck { BOTTLENECK } else { to }, envelope);
                }
                Effect::Notify(notification) => {
                    self.on_notification(now, local_id, client, notification, out)
                }
            }
        }
        self.hash(now, local_id, out);
    }

    fn on_notification(
        &mut self,
        now: Duration,
        local_id: u64,
        client: NodeId,
        notification: Notification,
        out: &mut Outbox<Self>,
    ) {
        match &notification {
            Notification::Found(_) => {
                let progress = self.files.get(&client).map_or(0, |file| file.progress);
                self.drive(now, local_id, Input::Request(Request::Resume(progress)), out);
            }
            Notification::Store => {
                let file = self.files.entry(client).or_default();
                assert!(file.is_intact(self.setup.size), "{client}: {file:?}");
                out.persist(DiskRecord::Stored(client));
                self.stored.push(client);
                self.drive(now, local_id, Input::Request(Request::Stored), out);
            }
            Notification::Discard => {
                self.files.remove(&client);
                out.persist(DiskRecord::Deleted(client));
            }
            Notification::Failed(_) | Notification::Closed => {
                _ = self.connections.remove(&local_id)
            }
            Notification::Done | Notification::ChangePort => (),
        }
        let is_failed = matches!(notification, Notification::Failed(_));
        out.notify(notification);
        if is_failed && self.id != SERVER {
            self.start_client(now, out);
        }
    }

    /// Computes the hash as soon as the last byte can be read.
    fn hash(&mut self, now: Duration, local_id: u64, out: &mut Outbox<Self>) {
        let Some(connection) = self.connections.get_mut(&local_id) else { return };
        match connection.transfer.hashable_length() {
            None => connection.is_hashed = false,
            Some(reached) if reached == self.setup.size && !connection.is_hashed => {
                connection.is_hashed = true;
                let file = self.files.entry(connection.client).or_default();
                let is_right = !connection.is_receiver || file.is_intact(self.setup.size);
                let hash = Request::Hashed(if is_right { "right" } else { "wrong" }.into());
                self.drive(now, local_id, Input::Request(hash), out);
            }
            Some(_) => (),
        }
    }

    /// Delays a packet by its serialization time, and drops it when the queue is full.
    fn forward(&mut self, now: Duration, envelope: Envelope, out: &mut Outbox<Self>) {
        let (rate, queue_size) =
            self.setup.bottleneck.expect("only the bottleneck forwards packets");
        let mut length = HEADERS;
        if let Message::Data { chunk, .. } = &envelope.packet.message {
            length += OVERHEAD + chunk.length;
        }
        let idle_at = self.queue.back().map_or(now, |(at, _)| *at);
        if (idle_at - now).as_secs_f64() * rate < queue_size as f64 {
            let at = idle_at + Duration::from_secs_f64(length as f64 / rate);
            self.queue.push_back((at, envelope));
            out.arm((0, Timer::Pacing), self.queue[0].0 - now);
        }
    }
}

impl Protocol for Node {
    type Message = Envelope;
    type Timer = (u64, Timer);
    type Request = ();
    type Notification = Notification;
    type Record = DiskRecord;
    type View = Vec<View>;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Start if [SERVER, BOTTLENECK].contains(&self.id) => (),
            Input::Start if self.stored.contains(&self.id) => out.notify(Notification::Done),
            Input::Start => self.start_client(now, out),
            Input::Message(_, envelope) if envelope.to != self.id => {
                self.forward(now, envelope, out)
            }
            Input::Message(_, Envelope { from, packet, .. }) => {
                self.receive(now, from, packet, out)
            }
            Input::Timeout((0, _)) => {
                while let Some((_, envelope)) = self.queue.pop_front_if(|(at, _)| *at <= now) {
                    out.send(envelope.to, envelope);
                }
                if let Some((at, _)) = self.queue.front() {
                    out.arm((0, Timer::Pacing), *at - now);
                }
            }
            Input::Timeout((local_id, timer)) => {
                self.drive(now, local_id, Input::Timeout(timer), out)
            }
            Input::Request(()) | Input::Unreachable(_) | Input::Transferring(_) => (),
        }
    }

    fn view(&self) -> Vec<View> {
        self.connections.values().map(|connection| connection.transfer.view()).collect()
    }
}
