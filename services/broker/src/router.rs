//! Where each message goes: between the five sockets, the queue and the outboxes of the peers.
//!
//! Every frame is forwarded. A client of the service port gets one answer for each request, which
//! is an error if a limit is exceeded. Only published messages are ever dropped, for a subscriber
//! with a full outbox, and they are counted.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use chassis::Events;
use serde::Serialize;
use tokio::sync::watch;

use crate::lab::{Lab, Match, Question};
use crate::outbox::Outbox;
use crate::queue::{self, Caller, Effect, Limits, PeerId, Queue, RequestId, kind_of};
use crate::topics::Topics;
use crate::worker::{GCD, IS_PRIME};
use crate::zmtp::{self, error_of, split_envelope};

/// Asks a worker for the word that its requests begin with.
const FIRST_REQUEST: RequestId = 0;
/// A worker of the lab has connected both its sockets this long after the first.
const JOIN_DELAY: Duration = Duration::from_millis(300);

/// A socket of the broker. The first four are those of the original lab.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    /// Clients send lines (REQ), and each is confirmed.
    ClientInputs,
    /// All clients receive every answer, and the lines that no worker receives (SUB).
    ClientOutputs,
    /// Workers receive the lines that begin with their word (SUB).
    WorkerInputs,
    /// Workers publish answers (PUB).
    WorkerOutputs,
    /// Clients send requests (REQ, DEALER) and receive their own answers. Workers (REP) receive
    /// requests. The first one is empty, and the answer is the word that the others begin with.
    Service,
}

impl Port {
    /// The type of our socket for that of a peer.
    pub(crate) fn socket(self, peer: &[u8]) -> Option<&'static str> {
        match (self, peer) {
            (Self::ClientInputs, b"REQ" | b"DEALER") => Some("REP"),
            (Self::ClientOutputs | Self::WorkerInputs, b"SUB" | b"XSUB") => Some("PUB"),
            (Self::WorkerOutputs, b"PUB" | b"XPUB") => Some("SUB"),
            (Self::Service, b"REQ" | b"DEALER") => Some("ROUTER"),
            (Self::Service, b"REP") => Some("DEALER"),
            _ => None,
        }
    }
}

/// What observers see.
#[derive(Debug, Serialize)]
pub(crate) struct View {
    #[serde(flatten)]
    queue: queue::View,
    /// Published messages that were too long, or that a subscriber had no room for.
    dropped: u64,
    /// Open connections.
    connections: usize,
    service_port: u16,
}

/// A received message.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) frames: Vec<Bytes>,
    /// It was too long, so only its first frames were kept.
    pub(crate) is_truncated: bool,
}

/// The reply to a line on `client_inputs`.
#[derive(Debug)]
pub(crate) struct Confirmation {
    pub(crate) envelope: Vec<Bytes>,
    pub(crate) text: String,
    /// A worker has the line, and will publish an answer.
    pub(crate) awaits_answer: bool,
}

#[derive(Debug)]
struct Connection {
    outbox: Outbox,
    is_worker: bool,
    topics: Topics,
    /// Messages dropped since its outbox was last empty.
    dropped: u64,
}

#[derive(Debug)]
pub(crate) struct Router {
    service_port: u16,
    limits: Limits,
    events: Events,
    queue: Queue,
    lab: Lab,
    /// When unanswered requests go to the lab's workers again, because one has joined.
    resend_at: Option<Duration>,
    connections: BTreeMap<(Port, PeerId), Connection>,
    last_peer: PeerId,
    dropped: u64,
    /// Changes with each message on `client_outputs`.
    published: watch::Sender<()>,
}

impl Router {
    pub(crate) fn new(service_port: u16, limits: Limits, events: Events) -> Self {
        Self {
            service_port,
            limits,
            events,
            queue: Queue::new(limits),
            lab: Lab::default(),
            resend_at: None,
            connections: BTreeMap::new(),
            last_peer: 0,
            dropped: 0,
            published: watch::Sender::default(),
        }
    }

    pub(crate) fn view(&self) -> View {
        let (queue, connections) = (self.queue.view(), self.connections.len());
        View { queue, dropped: self.dropped, connections, service_port: self.service_port }
    }

    pub(crate) fn watch_published(&self) -> watch::Receiver<()> {
        self.published.subscribe()
    }

    /// Adds a peer that has connected.
    pub(crate) fn join(
        &mut self,
        now: Duration,
        port: Port,
        is_worker: bool,
        outbox: Outbox,
    ) -> PeerId {
        if port == Port::WorkerOutputs {
            outbox.push(zmtp::encode(&[], &[zmtp::subscription("")]));
            self.resend_at = Some(now + JOIN_DELAY);
        }
        if is_worker {
            outbox.push(assignment(FIRST_REQUEST, &[Bytes::new()]));
        }
        self.last_peer += 1;
        let connection = Connection { outbox, is_worker, topics: Topics::default(), dropped: 0 };
        self.connections.insert((port, self.last_peer), connection);
        self.last_peer
    }

    /// Removes a peer that is lost.
    pub(crate) fn leave(&mut self, now: Duration, port: Port, peer: PeerId) {
        self.connections.remove(&(port, peer));
        if let Some(kind) = self.queue.leave(now, peer) {
            let kind = String::from_utf8_lossy(&kind);
            self.events.tell(&format!("worker {peer} for {kind} has left"));
        }
        self.send_effects();
    }

    /// Answers all requests with an error, because a REQ socket would wait for ever.
    pub(crate) fn stop(&mut self) {
        self.queue.fail_all("the broker is shutting down; retry later");
        self.send_effects();
    }

    /// Applies the timeouts, and gives requests without a working worker to those of the lab.
    pub(crate) fn tick(&mut self, now: Duration) {
        self.queue.tick(now);
        self.send_effects();
        self.lab.expire(now);
        let resend = self.resend_at.take_if(|time| *time <= now).is_some();
        for kind in [IS_PRIME.kind, GCD.kind].map(str::as_bytes) {
            if self.queue.is_served(kind) || self.lab_workers().next().is_none() {
                continue;
            }
            let open = self.queue.open(kind);
            let open = open.filter_map(|(id, body)| Some((id, Question::of_request(body)?)));
            for (id, question) in open.collect::<Vec<_>>() {
                self.ask_lab(now, question, id, resend);
            }
        }
    }

    /// Whether the next message of a peer may be read. Only clients ever wait.
    pub(crate) fn has_room_for(&self, port: Port, peer: PeerId) -> bool {
        let connection = &self.connections[&(port, peer)];
        let is_client = matches!(port, Port::Service | Port::ClientInputs) && !connection.is_worker;
        let reads = || connection.outbox.bytes() < self.limits.max_queue_bytes / 4;
        !is_client || (self.queue.has_room_for(peer) && reads())
    }

    /// Forwards a message. Returns the confirmation that a client of the lab expects.
    ///
    /// # Errors
    ///
    /// The peer must be disconnected.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        port: Port,
        peer: PeerId,
        Message { frames, is_truncated }: Message,
    ) -> io::Result<Option<Confirmation>> {
        let (envelope, body) = match port {
            Port::Service | Port::ClientInputs => split_envelope(frames, is_truncated),
            Port::ClientOutputs | Port::WorkerInputs | Port::WorkerOutputs => (Vec::new(), frames),
        };
        let limit = self.limits.max_message_bytes;
        let fits = !is_truncated && zmtp::size(&body) <= limit;
        let body = |what: &str| match fits {
            true => Ok(body),
            false => Err(format!(
                "the {what} is longer than BROKER_MAX_MESSAGE_BYTES={limit}; shorten it, or raise \
                 that setting of the broker"
            )),
        };
        let mut confirmation = None;
        match port {
            Port::ClientInputs => {
                confirmation = Some(self.on_line(now, peer, envelope, body("request")));
            }
            Port::ClientOutputs | Port::WorkerInputs => {
                self.on_subscription(now, port, peer, body("topic")).map_err(zmtp::violation)?;
            }
            Port::WorkerOutputs => self.on_lab_answer(body("message of a worker")),
            Port::Service if self.connections[&(port, peer)].is_worker => {
                self.on_answer(now, peer, &envelope, body("reply"));
            }
            Port::Service => {
                self.on_request(now, Caller { peer, envelope: Some(envelope) }, body("request"));
            }
        }
        self.send_effects();
        Ok(confirmation)
    }

    fn on_request(&mut self, now: Duration, caller: Caller, body: Result<Vec<Bytes>, String>) {
        let body = match body {
            Ok(body) => body,
            Err(reason) => return self.queue.reject(caller, reason),
        };
        let is_served = self.queue.is_served(&kind_of(&body));
        let question = if is_served { None } else { Question::of_request(&body) };
        let id = self.queue.request(now, caller, body);
        if let Some(question) = question {
            self.ask_lab(now, question, id, false);
        }
    }

    fn on_answer(
        &mut self,
        now: Duration,
        worker: PeerId,
        envelope: &[Bytes],
        body: Result<Vec<Bytes>, String>,
    ) {
        let id = envelope.first().and_then(|id| id.as_ref().try_into().ok());
        match (id.map(RequestId::from_be_bytes), body) {
            (Some(FIRST_REQUEST), Ok(body)) => {
                let kind = kind_of(&body);
                let name = String::from_utf8_lossy(&kind);
                self.events.tell(&format!("worker {worker} for {name} has joined"));
                self.queue.join(now, worker, kind);
            }
            (Some(FIRST_REQUEST), Err(reason)) => tracing::warn!(worker, reason, "cannot join"),
            (Some(id), body) => self.queue.answer(now, worker, id, body),
            (None, _) => tracing::warn!(worker, "dropped a reply without a request id"),
        }
    }

    /// Forwards a line of a lab client, which reads one message for it: the answer, an error, or
    /// the line itself if no worker receives it.
    fn on_line(
        &mut self,
        now: Duration,
        peer: PeerId,
        envelope: Vec<Bytes>,
        body: Result<Vec<Bytes>, String>,
    ) -> Confirmation {
        let caller = Caller { peer, envelope: None };
        let forwarded = body.and_then(|body| {
            let (question, kind) = (Question::of_request(&body), kind_of(&body));
            let body = question.as_ref().map_or(body, Question::frames);
            let has_lab_worker = self.publish(Port::WorkerInputs, &body);
            let has_worker = self.queue.has_worker(&kind);
            let id = has_worker.then(|| self.queue.request(now, caller.clone(), body.clone()));
            match &question {
                Some(question) if has_lab_worker => _ = self.lab.ask(now, question.clone(), id),
                _ if has_lab_worker || has_worker => (),
                Some(_) => {
                    let kind = String::from_utf8_lossy(&kind);
                    return Err(format!("no worker for {kind} is connected; start one"));
                }
                None => _ = self.publish(Port::ClientOutputs, &body),
            }
            Ok(question.is_some())
        });
        match forwarded {
            Ok(awaits_answer) => Confirmation { envelope, text: "ok".to_owned(), awaits_answer },
            Err(reason) => {
                let text = format!("error: {reason}");
                self.queue.reject(caller, reason);
                Confirmation { envelope, text, awaits_answer: false }
            }
        }
    }

    fn on_lab_answer(&mut self, body: Result<Vec<Bytes>, String>) {
        let body = body.unwrap_or_else(|reason| {
            self.dropped += 1;
            self.events.tell(&reason);
            error(&reason)
        });
        match self.lab.answer(&body, |id| self.queue.is_open(id)) {
            Match::Request(id) => self.queue.finish(id, Ok(body)),
            Match::Publish => _ = self.publish(Port::ClientOutputs, &body),
            Match::Duplicate => (),
        }
    }

    fn on_subscription(
        &mut self,
        now: Duration,
        port: Port,
        peer: PeerId,
        body: Result<Vec<Bytes>, String>,
    ) -> Result<(), String> {
        let topics = &mut self.connections.get_mut(&(port, peer)).expect("it has joined").topics;
        topics.apply(&body?[0]);
        if port == Port::WorkerInputs {
            self.resend_at = Some(now + JOIN_DELAY);
        }
        match self.limits.max_queue_bytes {
            limit if topics.bytes() <= limit => Ok(()),
            limit => Err(format!("its topics exceed BROKER_MAX_QUEUE_BYTES={limit}")),
        }
    }

    fn lab_workers(&self) -> impl Iterator<Item = &Connection> {
        let all = (Port::WorkerInputs, 0)..=(Port::WorkerInputs, PeerId::MAX);
        self.connections.range(all).map(|(_, connection)| connection)
    }

    /// Sends a request of the queue to the lab's workers: once, unless `resend` is set.
    fn ask_lab(&mut self, now: Duration, question: Question, id: RequestId, resend: bool) {
        let frames = question.frames();
        let has_worker = self.lab_workers().any(|worker| worker.topics.matches(&frames[0]));
        if has_worker && (self.lab.ask(now, question, Some(id)) || resend) {
            self.publish(Port::WorkerInputs, &frames);
        }
    }

    fn send_effects(&mut self) {
        for effect in std::mem::take(&mut self.queue.effects) {
            match effect {
                Effect::Assign(worker, id, body) => {
                    if let Some(connection) = self.connections.get(&(Port::Service, worker)) {
                        connection.outbox.push(assignment(id, &body));
                    }
                }
                // The workers of the lab ignore malformed lines.
                Effect::Answer(Caller { envelope: None, .. }, body)
                    if error_of(&body).is_some() => {}
                Effect::Answer(caller, body) => self.reply(caller, &body),
                Effect::Fail(caller, reason) => self.reply(caller, &error(&reason)),
            }
        }
    }

    fn reply(&mut self, caller: Caller, body: &[Bytes]) {
        let Some(envelope) = caller.envelope else {
            self.publish(Port::ClientOutputs, body);
            return;
        };
        let Some(client) = self.connections.get(&(Port::Service, caller.peer)) else { return };
        let limit = self.limits.max_queue_bytes;
        if client.outbox.bytes() < limit {
            return client.outbox.push(zmtp::encode(&envelope, body));
        }
        // These errors are bounded, because no further request of this client is read.
        let reason = format!(
            "the reply was dropped, because unread replies exceed BROKER_MAX_QUEUE_BYTES={limit}"
        );
        client.outbox.push(zmtp::encode(&envelope, &error(&reason)));
    }

    /// Sends a message to the subscribers of its first frame. Returns whether there are any.
    fn publish(&mut self, port: Port, body: &[Bytes]) -> bool {
        let (mut encoded, limit) = (None, self.limits.max_queue_bytes);
        let all = self.connections.range_mut((port, 0)..=(port, PeerId::MAX));
        for ((_, peer), subscriber) in all.filter(|(_, it)| it.topics.matches(&body[0])) {
            let encoded = encoded.get_or_insert_with(|| zmtp::encode(&[], body));
            let queued = subscriber.outbox.bytes();
            if queued >= limit {
                if subscriber.dropped == 0 {
                    self.events.tell(&format!(
                        "dropping messages for subscriber {peer}: its unread messages exceed \
                         BROKER_MAX_QUEUE_BYTES={limit}"
                    ));
                }
                subscriber.dropped += 1;
                self.dropped += 1;
                continue;
            }
            if queued == 0 && subscriber.dropped > 0 {
                let dropped = std::mem::take(&mut subscriber.dropped);
                self.events.tell(&format!("subscriber {peer} has caught up; it lost {dropped}"));
            }
            subscriber.outbox.push(encoded.clone());
        }
        if port == Port::ClientOutputs {
            self.published.send_replace(());
        }
        encoded.is_some()
    }
}

/// Encodes a request for a worker. Its REP socket returns the id with the reply.
fn assignment(id: RequestId, body: &[Bytes]) -> Bytes {
    zmtp::encode(&[Bytes::copy_from_slice(&id.to_be_bytes()), Bytes::new()], body)
}

fn error(reason: &str) -> Vec<Bytes> {
    vec![format!("error: {reason}").into()]
}
