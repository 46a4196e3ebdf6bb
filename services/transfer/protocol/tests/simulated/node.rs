//! A node of the simulated network: the driver of its transfers, with a disk whose records survive
//! a crash, or a line of limited bandwidth between the others.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug, Formatter};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol};
use transfer_protocol::{
    Action, Attributes, Greeting, Message, Notification, Packet, Part, Record, Request, Timer,
    Transfer, View, Welcome, document,
};

pub(crate) const SERVER: NodeId = NodeId(1);
pub(crate) const LINE: NodeId = NodeId(9);
/// The bytes that the driver adds to a part of the file, and those of UDP and IP.
const OVERHEAD: u64 = 30;
const HEADERS: u64 = 30;

/// The conditions of a simulation.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The request of every client.
    pub(crate) action: Action,
    /// The bytes of every file.
    pub(crate) size: u64,
    /// Whether the server speaks the document's protocol alone.
    pub(crate) is_document: bool,
    /// Bytes per second from each client to the server, and the most that wait for them.
    pub(crate) line: Option<(f64, u64)>,
    /// Whether records of written bytes may be lost, as when the power fails.
    pub(crate) loses_writes: bool,
    /// From each time on, the path drops datagrams of more bytes.
    pub(crate) mtus: Vec<(Duration, u64)>,
    /// The most bytes per second that a client asks for.
    pub(crate) limit: Option<u64>,
}

impl Plan {
    pub(crate) fn put(size: u64) -> Self {
        let attributes = Attributes::default();
        let action = Action::Put { name: "a.txt".into(), size, attributes, resume: true };
        let (line, mtus, limit) = (None, Vec::new(), None);
        Self { action, size, is_document: false, line, loses_writes: false, mtus, limit }
    }

    fn carries(&self, now: Duration, packet: &Packet) -> bool {
        let Message::Data { part, .. } = packet.message else { return true };
        let mtu = self.mtus.iter().rfind(|(from, _)| *from <= now);
        mtu.is_none_or(|(_, mtu)| OVERHEAD + part.length <= *mtu)
    }
}

/// A packet that may pass through the line.
#[derive(Clone)]
pub(crate) struct Mail {
    to: NodeId,
    from: NodeId,
    packet: Packet,
}

impl Debug for Mail {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.packet.message.fmt(f)
    }
}

/// A record of the file that belongs to the transfer with this client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Saved {
    Record(NodeId, Record),
    /// The file has its name.
    Stored(NodeId),
    Deleted(NodeId),
}

#[derive(Debug, Default)]
struct File {
    /// Bytes by their position, and where they come from in the sender's file.
    written: BTreeMap<u64, Part>,
    progress: u64,
}

impl File {
    fn save(&mut self, record: Record) {
        match record {
            Record::Write { to, part } => _ = self.written.insert(to, part),
            Record::Progress(progress) => self.progress = progress,
        }
    }

    /// Whether every byte of the sender's file is where it belongs.
    pub(crate) fn is_whole(&self, size: u64) -> bool {
        let mut reached = 0;
        for (&to, part) in &self.written {
            if to <= reached && part.at == to {
                reached = reached.max(to + part.length);
            }
        }
        reached == size
    }
}

#[derive(Debug)]
struct End {
    transfer: Transfer,
    /// The client whose file it writes or reads.
    client: NodeId,
    writes: bool,
    is_hashed: bool,
}

#[derive(Debug)]
pub(crate) struct Node {
    id: NodeId,
    plan: Plan,
    /// By their timers' number.
    ends: BTreeMap<u64, End>,
    files: BTreeMap<NodeId, File>,
    stored: Vec<NodeId>,
    next: u64,
    /// Mail on the line, and when it arrives.
    queue: VecDeque<(Duration, Mail)>,
}

impl Node {
    pub(crate) fn new(id: NodeId, plan: Plan, records: Vec<Saved>, seed: u64) -> Self {
        let mut files = BTreeMap::<_, File>::new();
        let mut stored = Vec::new();
        let lost = records.len().checked_sub(1 + (seed % 8) as usize);
        for (index, record) in records.into_iter().enumerate() {
            match record {
                Saved::Record(_, Record::Write { .. })
                    if plan.loses_writes && lost == Some(index) => {}
                Saved::Record(client, record) => files.entry(client).or_default().save(record),
                Saved::Stored(client) => stored.push(client),
                Saved::Deleted(client) => _ = files.remove(&client),
            }
        }
        let (ends, queue) = (BTreeMap::new(), VecDeque::new());
        Self { id, plan, ends, files, stored, next: seed >> 1, queue }
    }

    /// A new transfer of a client, after the last one has failed too.
    fn begin(&mut self, now: Duration, out: &mut Outbox<Self>) {
        self.next += 1;
        let mut action = self.plan.action.clone();
        if let Action::Put { name, resume, .. } = &mut action {
            *resume = !self.plan.is_document;
            // The document's server knows a client by its port, which is new each time.
            *name = format!("{}.txt", self.next);
        }
        let greeting = Greeting { action, overhead: OVERHEAD, limit: self.plan.limit };
        let patience = Duration::from_secs(5);
        let transfer =
            Transfer::client(SERVER, self.next, greeting, self.plan.is_document, patience);
        let writes = !matches!(self.plan.action, Action::Put { .. });
        self.open(now, self.id, writes, transfer, out);
    }

    fn open(
        &mut self,
        now: Duration,
        client: NodeId,
        writes: bool,
        transfer: Transfer,
        out: &mut Outbox<Self>,
    ) {
        // A client resumes its own file: the older transfer must not write to it any more.
        self.ends.retain(|_, end| end.client != client);
        self.next += 1;
        self.ends.insert(self.next, End { transfer, client, writes, is_hashed: false });
        self.drive(now, self.next, Input::Start, out);
    }

    /// A server finds the transfer of a packet, or starts one.
    fn receive(&mut self, now: Duration, from: NodeId, packet: Packet, out: &mut Outbox<Self>) {
        let client = if self.id == SERVER { from } else { self.id };
        let known = self
            .ends
            .iter()
            .find(|(_, end)| end.client == client && end.transfer.is_addressed_by(&packet));
        let known = known.map(|(number, _)| *number);
        match (known, packet.message.clone()) {
            (known, Message::Document(start @ document::Message::Start { .. }))
                if !known.is_some_and(|it| self.ends[&it].transfer.was_opened_by(&packet)) =>
            {
                self.files.remove(&from);
                let transfer = Transfer::document_server(from, start, None).expect("a start");
                self.open(now, from, true, transfer, out);
            }
            (Some(number), _) => self.drive(now, number, Input::Message(from, packet), out),
            (None, Message::Greet(greeting)) if !self.plan.is_document => {
                self.next += 1;
                let (session, size) = (self.next, self.plan.size);
                let progress = self.files.get(&from).map_or(0, |file| file.progress);
                let (attributes, limit) = (Attributes::default(), greeting.limit);
                let welcome = Welcome { session, size, attributes, from: progress, limit };
                let writes = matches!(greeting.action, Action::Put { .. });
                let transfer = Transfer::server(from, packet.id, &greeting, welcome);
                self.open(now, from, writes, transfer, out);
            }
            (None, Message::Data { .. } | Message::Begin(_) | Message::Whole { .. }) => {
                let packet = Packet { id: packet.id, message: Message::Unknown };
                out.send(from, Mail { to: from, from: self.id, packet });
            }
            (None, _) => (),
        }
    }

    /// Passes an input to a transfer, and performs its effects.
    fn drive(
        &mut self,
        now: Duration,
        number: u64,
        input: Input<Transfer>,
        out: &mut Outbox<Self>,
    ) {
        let Some(end) = self.ends.get_mut(&number) else { return };
        let mut effects = Outbox::default();
        end.transfer.step(now, input, &mut effects);
        let client = end.client;
        for effect in effects.drain() {
            match effect {
                Effect::Arm(timer, after) => out.arm((number, timer), after),
                Effect::Disarm(timer) => out.disarm((number, timer)),
                Effect::Persist(record) => {
                    self.files.entry(client).or_default().save(record);
                    out.persist(Saved::Record(client, record));
                }
                Effect::Send(_, packet) if !self.plan.carries(now, &packet) => (),
                Effect::Send(to, packet) => {
                    let is_slow = self.plan.line.is_some() && self.id != SERVER;
                    let mail = Mail { to, from: self.id, packet };
                    out.send(if is_slow { LINE } else { to }, mail);
                }
                Effect::Notify(notification) => {
                    self.notification(now, number, client, notification, out)
                }
            }
        }
        self.hash(now, number, out);
    }

    fn notification(
        &mut self,
        now: Duration,
        number: u64,
        client: NodeId,
        notification: Notification,
        out: &mut Outbox<Self>,
    ) {
        match &notification {
            Notification::Found(_) => {
                let progress = self.files.get(&client).map_or(0, |file| file.progress);
                self.drive(now, number, Input::Request(Request::Resume(progress)), out);
            }
            Notification::Store => {
                let file = self.files.entry(client).or_default();
                assert!(file.is_whole(self.plan.size), "{client}: {file:?}");
                out.persist(Saved::Stored(client));
                self.stored.push(client);
                self.drive(now, number, Input::Request(Request::Stored), out);
            }
            Notification::Discard => {
                self.files.remove(&client);
                out.persist(Saved::Deleted(client));
            }
            Notification::Failed(_) | Notification::Closed => _ = self.ends.remove(&number),
            Notification::Done | Notification::ChangePort => (),
        }
        let is_failed = matches!(notification, Notification::Failed(_));
        out.notify(notification);
        if is_failed && self.id != SERVER {
            self.begin(now, out);
        }
    }

    /// Computes the hash as soon as the last byte can be read.
    fn hash(&mut self, now: Duration, number: u64, out: &mut Outbox<Self>) {
        let Some(end) = self.ends.get_mut(&number) else { return };
        match end.transfer.reached() {
            None => end.is_hashed = false,
            Some(reached) if reached == self.plan.size && !end.is_hashed => {
                end.is_hashed = true;
                let file = self.files.entry(end.client).or_default();
                let is_right = !end.writes || file.is_whole(self.plan.size);
                let hash = Request::Hashed(if is_right { "right" } else { "wrong" }.into());
                self.drive(now, number, Input::Request(hash), out);
            }
            Some(_) => (),
        }
    }

    /// Delays mail by its length, and drops it when too much is waiting.
    fn forward(&mut self, now: Duration, mail: Mail, out: &mut Outbox<Self>) {
        let (rate, limit) = self.plan.line.expect("only a line is sent the mail of others");
        let mut length = HEADERS;
        if let Message::Data { part, .. } = &mail.packet.message {
            length += OVERHEAD + part.length;
        }
        let free = self.queue.back().map_or(now, |(at, _)| *at);
        if (free - now).as_secs_f64() * rate < limit as f64 {
            let at = free + Duration::from_secs_f64(length as f64 / rate);
            self.queue.push_back((at, mail));
            out.arm((0, Timer::Send), self.queue[0].0 - now);
        }
    }
}

impl Protocol for Node {
    type Message = Mail;
    type Timer = (u64, Timer);
    type Request = ();
    type Notification = Notification;
    type Record = Saved;
    type View = Vec<View>;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        match input {
            Input::Start if [SERVER, LINE].contains(&self.id) => (),
            Input::Start if self.stored.contains(&self.id) => out.notify(Notification::Done),
            Input::Start => self.begin(now, out),
            Input::Message(_, mail) if mail.to != self.id => self.forward(now, mail, out),
            Input::Message(_, Mail { from, packet, .. }) => self.receive(now, from, packet, out),
            Input::Timeout((0, _)) => {
                while let Some((_, mail)) = self.queue.pop_front_if(|(at, _)| *at <= now) {
                    out.send(mail.to, mail);
                }
                if let Some((at, _)) = self.queue.front() {
                    out.arm((0, Timer::Send), *at - now);
                }
            }
            Input::Timeout((number, timer)) => self.drive(now, number, Input::Timeout(timer), out),
            Input::Request(()) | Input::Unreachable(_) => (),
        }
    }

    fn view(&self) -> Vec<View> {
        self.ends.values().map(|end| end.transfer.view()).collect()
    }
}
