//! Routes messages between the five sockets, the queue and the peers' outboxes.
//!
//! All frames of a multipart message are forwarded. A client on the service port gets one reply per
//! request, which is an error if a limit was exceeded. Only published messages are ever dropped.
//! That happens when a subscriber reaches its high-water mark, and the broker counts the dropped
//! messages.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use chassis::telemetry::{RequestRate, Requests, SentRequest, ServedRequest, Telemetry};
use chassis::{Events, advice, excerpt, log_limited};
use serde::Serialize;
use tokio::sync::watch;

use crate::compat::{CompatRequest, Correlator, Route};
use crate::outbox::Outbox;
use crate::queue::{self, Effect, Limits, PeerId, Queue, RequestId, ReturnAddress, service_name};
use crate::reachability::KnownWorkers;
use crate::topics::Topics;
use crate::traces::{self, ACCEPTS_CONTEXT, ERROR_REPLY, Measurements, PROTOCOL};
use crate::worker::{GCD, IS_PRIME};
use crate::zmtp::{self, split_envelope};

/// The error that a stopping broker returns for its pending requests.
pub const SHUTTING_DOWN: &str = "the broker is shutting down; retry later";
/// The id of the empty request to which a new worker replies with its service name. That reply does
/// the job of READY in the Majordomo protocol.
const READY_REQUEST: RequestId = 0;
/// The time for a legacy worker to connect its second socket (ZeroMQ's "slow joiner" problem).
const JOIN_DELAY: Duration = Duration::from_millis(300);
/// The maximum number of clients that a view lists.
const CLIENTS_LIMIT: usize = 12;
/// The maximum number of skipped workers that a trace shows.
const SKIPPED_LIMIT: usize = 4;

/// A socket of the broker. The first four are the compat sockets (`docs/origin.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Port {
    /// Clients send lines (REQ), and each is acknowledged.
    ClientInputs,
    /// All clients receive every reply, and the lines that no worker receives (SUB).
    ClientOutputs,
    /// Workers receive the lines that begin with their service name (SUB).
    WorkerInputs,
    /// Workers publish replies (PUB).
    WorkerOutputs,
    /// Clients send requests (REQ, DEALER) and receive their own replies. Workers (REP) receive
    /// requests. The first one is empty, and its reply is the worker's service name.
    Service,
}

impl Port {
    /// What the port serves, for the log. The first four names are those of Lab 3.
    pub(crate) fn purpose(self) -> &'static str {
        match self {
            Self::ClientInputs => "client_inputs",
            Self::ClientOutputs => "client_outputs",
            Self::WorkerInputs => "worker_inputs",
            Self::WorkerOutputs => "worker_outputs",
            Self::Service => "requests and replies",
        }
    }

    /// Returns the broker's socket type that matches the peer's, or `None` if this port rejects the
    /// peer's type.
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

/// The state that the broker reports to the console, the metrics and the checks.
#[derive(Debug, Serialize)]
pub(crate) struct View {
    #[serde(flatten)]
    queue: queue::View,
    /// Published messages that were too long, or that a subscriber had no room for.
    dropped: u64,
    /// Open connections.
    connections: usize,
    /// The number of open connections of each socket that has one.
    sockets: BTreeMap<Port, usize>,
    /// Some of the connections that send requests to the service port.
    clients: Vec<PeerId>,
    sample: queue::Sample,
    service_port: u16,
}

/// The acknowledgement of a line on `client_inputs`.
#[derive(Debug)]
pub(crate) struct Ack {
    pub(crate) envelope: Vec<Bytes>,
    pub(crate) text: String,
    /// Whether a worker has received the line and will publish a reply.
    pub(crate) awaits_reply: bool,
}

#[derive(Debug, Default)]
struct Connection {
    /// The peer's instance id, or else its address.
    name: String,
    outbox: Outbox,
    is_worker: bool,
    topics: Topics,
    /// Messages dropped since its outbox was last empty.
    dropped: u64,
    /// How often a client sends requests, which decides how many of them are traced.
    rate: RequestRate,
    /// Whether a worker has asked for trace contexts.
    accepts_context: bool,
    /// How often a worker has promised to send a heartbeat while it is idle.
    heartbeat_interval: Option<Duration>,
    /// The time of a worker's last reply or heartbeat.
    last_heard: Duration,
    /// The spans of the traced requests to which a worker has not replied yet.
    traced: BTreeMap<RequestId, SentRequest>,
}

impl Connection {
    fn is_client(&self, port: Port) -> bool {
        matches!(port, Port::Service | Port::ClientInputs) && !self.is_worker
    }
}

#[derive(Debug)]
pub(crate) struct Router {
    service_port: u16,
    limits: Limits,
    events: Events,
    /// A stopping broker closes all connections, which is not worth an event for each worker.
    is_stopping: bool,
    queue: Queue,
    measurements: Measurements,
    known_workers: KnownWorkers,
    correlator: Correlator,
    /// When pending requests are resent to the legacy workers, because one has joined.
    resend_at: Option<Duration>,
    connections: BTreeMap<(Port, PeerId), Connection>,
    last_peer: PeerId,
    dropped: u64,
    /// Changes with each message on `client_outputs`.
    published: watch::Sender<()>,
}

impl Router {
    pub(crate) fn new(
        service_port: u16,
        limits: Limits,
        events: Events,
        telemetry: &Arc<Telemetry>,
    ) -> Self {
        Self {
            service_port,
            limits,
            events,
            is_stopping: false,
            queue: Queue::new(limits),
            measurements: Measurements::new(Requests::new(telemetry, PROTOCOL)),
            known_workers: KnownWorkers::new(telemetry.reachability()),
            correlator: Correlator::default(),
            resend_at: None,
            connections: BTreeMap::new(),
            last_peer: 0,
            dropped: 0,
            published: watch::Sender::default(),
        }
    }

    /// Describes what the broker is waiting for, and what the user can do about it.
    pub(crate) fn waiting(&self) -> Option<String> {
        let service = self.queue.service_without_worker()?;
        // As a target, `broker` alone would mean only this process.
        let remedy = match &*service {
            "isprime" => advice::start("broker:all", "broker-prime"),
            "gcd" => advice::start("broker:all", "broker-gcd"),
            _ => "connect your own worker for that service".to_owned(),
        };
        Some(format!("waits for a worker for {service}; {remedy}"))
    }

    pub(crate) fn view(&self) -> View {
        let mut sockets = BTreeMap::new();
        let mut clients = Vec::new();
        for (&(port, peer), connection) in &self.connections {
            *sockets.entry(port).or_default() += 1;
            if port == Port::Service && !connection.is_worker && clients.len() < CLIENTS_LIMIT {
                clients.push(peer);
            }
        }
        View {
            queue: self.queue.view(),
            dropped: self.dropped,
            connections: self.connections.len(),
            sockets,
            clients,
            sample: self.queue.sample(),
            service_port: self.service_port,
        }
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
        name: String,
        outbox: Outbox,
    ) -> PeerId {
        if port == Port::WorkerOutputs {
            outbox.push(zmtp::encode(&[], &[zmtp::subscription("")]));
            self.resend_at = Some(now + JOIN_DELAY);
        }
        if is_worker {
            outbox.push(assignment(READY_REQUEST, None, &[Bytes::new()]));
        }
        self.last_peer += 1;
        let connection = Connection { name, outbox, is_worker, ..Connection::default() };
        self.connections.insert((port, self.last_peer), connection);
        self.last_peer
    }

    /// Removes a disconnected peer. A worker that `has_vanished` is reported as unreachable.
    pub(crate) fn leave(&mut self, now: Duration, port: Port, peer: PeerId, has_vanished: bool) {
        let Connection { name, is_worker, traced, .. } =
            self.connections.remove(&(port, peer)).expect("it has joined");
        for attempt in traced.into_values() {
            attempt.fail("UNAVAILABLE", &format!("the connection to {name} was closed"));
        }
        if is_worker && !has_vanished {
            self.known_workers.forget(peer);
        }
        self.queue.leave(now, peer);
        self.send_effects();
    }

    /// Fails all pending requests, because a REQ socket would wait forever.
    pub(crate) fn stop(&mut self) {
        self.is_stopping = true;
        self.queue.fail_all(SHUTTING_DOWN);
        self.send_effects();
    }

    /// Applies the timeouts, and sends requests without a healthy worker to the legacy workers.
    pub(crate) fn tick(&mut self, now: Duration) {
        self.queue.tick(now);
        self.send_effects();
        self.report_workers(now);
        self.correlator.expire(now);
        let resend = self.resend_at.take_if(|time| *time <= now).is_some();
        for service in [IS_PRIME.service, GCD.service].map(str::as_bytes) {
            if self.queue.has_healthy_worker(service) || self.legacy_workers().next().is_none() {
                continue;
            }
            let pending = self.queue.pending(service);
            let pending =
                pending.filter_map(|(id, body)| Some((id, CompatRequest::from_request(body)?)));
            for (id, request) in pending.collect::<Vec<_>>() {
                self.send_to_legacy_workers(now, request, id, resend);
            }
        }
    }

    /// Reports which workers respond, and fails the attempts that have ended in a stall.
    fn report_workers(&mut self, now: Duration) {
        self.known_workers.update(now, |peer| {
            let worker = self.connections.get(&(Port::Service, peer))?;
            let is_on_time =
                |interval| now < worker.last_heard + interval + self.limits.stall_timeout;
            // A busy worker sends no heartbeats.
            Some(
                self.queue
                    .makes_progress(peer)
                    .unwrap_or(worker.heartbeat_interval.is_none_or(is_on_time)),
            )
        });
        for (&(_, peer), Connection { name, traced, .. }) in &mut self.connections {
            if !traced.is_empty() && self.queue.makes_progress(peer) == Some(false) {
                // A long job looks like a stall, and can succeed while its request is pending.
                for (_, attempt) in traced.extract_if(.., |&id, _| !self.queue.is_pending(id)) {
                    attempt.fail("DEADLINE_EXCEEDED", &format!("{name} did not reply in time"));
                }
            }
        }
    }

    pub(crate) fn on_heartbeat(&mut self, now: Duration, port: Port, peer: PeerId) {
        self.connections.get_mut(&(port, peer)).expect("it has joined").last_heard = now;
    }

    /// See [`Queue::on_transfer`].
    pub(crate) fn on_transfer(&mut self, peer: PeerId, bytes: usize) {
        self.queue.on_transfer(peer, bytes);
    }

    /// Whether the next message of a peer may be read. Only clients ever wait.
    pub(crate) fn has_room_for(&self, port: Port, peer: PeerId) -> bool {
        let connection = &self.connections[&(port, peer)];
        let reads_replies = || connection.outbox.bytes() < self.limits.max_queue_bytes / 4;
        !connection.is_client(port) || (self.queue.has_room_for(peer) && reads_replies())
    }

    /// Forwards a message. If it has `exceeded` a limit, only its first frames were kept. Returns
    /// the acknowledgement that a legacy client expects.
    ///
    /// # Errors
    ///
    /// A subscription exceeds a limit. The caller must then disconnect the peer.
    pub(crate) fn receive(
        &mut self,
        now: Duration,
        port: Port,
        peer: PeerId,
        frames: Vec<Bytes>,
        exceeded: Option<zmtp::Limit>,
    ) -> io::Result<Option<Ack>> {
        let (envelope, body) = match port {
            Port::Service | Port::ClientInputs => split_envelope(frames, exceeded.is_some()),
            Port::ClientOutputs | Port::WorkerInputs | Port::WorkerOutputs => (Vec::new(), frames),
        };
        let limit = self.limits.max_message_bytes;
        let exceeded = exceeded.or((limit < zmtp::size(&body)).then_some(zmtp::Limit::Size));
        let body = |what: &str| match exceeded {
            None => Ok(body),
            Some(zmtp::Limit::Memory) => Err(anyhow!(
                "the broker has no memory for the {what}, because too many large messages are \
                 arriving; retry soon"
            )),
            Some(zmtp::Limit::Size) => Err(anyhow!(
                "the {what} is longer than BROKER_MAX_MESSAGE_BYTES={limit}; shorten it, or raise \
                 that setting of the broker"
            )),
        };
        let mut ack = None;
        match port {
            Port::ClientInputs => {
                let body = body("request");
                let request = self.measure(port, peer, &envelope, &body);
                ack = Some(self.on_line(now, peer, envelope, body, request));
            }
            Port::ClientOutputs | Port::WorkerInputs => {
                let subscribed = self.on_subscription(now, port, peer, body("topic"));
                subscribed.map_err(|reason| zmtp::violation(format!("{reason:#}")))?;
            }
            Port::WorkerOutputs => self.on_legacy_reply(body("worker's message")),
            Port::Service if self.connections[&(port, peer)].is_worker => {
                self.on_reply(now, peer, &envelope, body("reply"));
            }
            Port::Service => {
                let body = body("request");
                let request = self.measure(port, peer, &envelope, &body);
                let return_address = ReturnAddress { peer, envelope: Some(envelope) };
                self.on_request(now, return_address, body, request);
            }
        }
        self.send_effects();
        Ok(ack)
    }

    /// Starts to measure a request. If all workers of its service are down, its trace names them.
    fn measure(
        &self,
        port: Port,
        client: PeerId,
        envelope: &[Bytes],
        body: &anyhow::Result<Vec<Bytes>>,
    ) -> ServedRequest {
        let rate = &self.connections[&(port, client)].rate;
        let body = body.as_deref().unwrap_or_default();
        let served = self.measurements.start(envelope, body, rate);
        if served.context().is_sampled() && !self.queue.has_healthy_worker(service_name(body)) {
            for name in self.known_workers.names(service_name(body)).take(SKIPPED_LIMIT) {
                let reason = format!("skipped {name}, which is disconnected or stalled");
                traces::start_attempt(served.context(), body, name).fail("UNAVAILABLE", &reason);
            }
        }
        served
    }

    fn on_request(
        &mut self,
        now: Duration,
        return_address: ReturnAddress,
        body: anyhow::Result<Vec<Bytes>>,
        served: ServedRequest,
    ) {
        let body = match body {
            Ok(body) => body,
            Err(reason) => {
                served.fail("RESOURCE_EXHAUSTED", &reason);
                return self.queue.reject(return_address, &reason);
            }
        };
        let has_healthy_worker = self.queue.has_healthy_worker(service_name(&body));
        let request = if has_healthy_worker { None } else { CompatRequest::from_request(&body) };
        let id = self.queue.request(now, return_address, body);
        self.measurements.keep(id, served);
        if let Some(request) = request {
            self.send_to_legacy_workers(now, request, id, false);
        }
    }

    fn on_reply(
        &mut self,
        now: Duration,
        worker: PeerId,
        envelope: &[Bytes],
        body: anyhow::Result<Vec<Bytes>>,
    ) {
        let id = envelope.first().and_then(|id| id.as_ref().try_into().ok());
        let connection = self.connections.get_mut(&(Port::Service, worker)).expect("it has joined");
        connection.last_heard = now;
        match (id.map(RequestId::from_be_bytes), body) {
            (Some(READY_REQUEST), Ok(body)) => {
                connection.accepts_context =
                    body.get(1).is_some_and(|frame| frame == ACCEPTS_CONTEXT);
                let heartbeat_ms = body.get(2).and_then(|ms| str::from_utf8(ms).ok()?.parse().ok());
                connection.heartbeat_interval = heartbeat_ms.map(Duration::from_millis);
                self.known_workers.add(now, &connection.name, worker, service_name(&body));
                self.queue.join(now, worker, body.into_iter().next().unwrap_or_default());
            }
            (Some(READY_REQUEST), Err(reason)) => {
                tracing::warn!(worker, %reason, "cannot register the worker")
            }
            (Some(id), body) => {
                if let Some(sent) = connection.traced.remove(&id) {
                    match body.as_deref().map(traces::error_status) {
                        Ok(None) => sent.succeed(),
                        Ok(Some(status)) => sent.fail(status, ERROR_REPLY),
                        Err(reason) => sent.fail("RESOURCE_EXHAUSTED", &reason.to_string()),
                    }
                }
                self.queue.on_reply(now, worker, id, body);
            }
            (None, _) => tracing::warn!(worker, "dropped a reply without a request id"),
        }
    }

    /// Forwards a line of a legacy client. The client then expects exactly one message: the reply,
    /// an error, or the line itself if no worker receives it.
    fn on_line(
        &mut self,
        now: Duration,
        peer: PeerId,
        envelope: Vec<Bytes>,
        body: anyhow::Result<Vec<Bytes>>,
        served: ServedRequest,
    ) -> Ack {
        let return_address = ReturnAddress { peer, envelope: None };
        let error_status = if body.is_ok() { "UNAVAILABLE" } else { "RESOURCE_EXHAUSTED" };
        let forwarded = body.and_then(|body| {
            let request = CompatRequest::from_request(&body);
            let service = service_name(&body).to_vec();
            let body = request.as_ref().map_or(body, CompatRequest::frames);
            let has_legacy_worker = self.publish(Port::WorkerInputs, &body);
            if has_legacy_worker {
                log_limited!(INFO, "lines", "passed a line from client_inputs to worker_inputs");
                traces::record_publication(served.context());
            }
            let has_worker = self.queue.has_worker(&service);
            let id =
                has_worker.then(|| self.queue.request(now, return_address.clone(), body.clone()));
            match &request {
                Some(request) if has_legacy_worker => {
                    _ = self.correlator.record(now, request.clone(), id);
                }
                _ if has_legacy_worker || has_worker => (),
                Some(_) => {
                    let service = String::from_utf8_lossy(&service);
                    bail!("no worker for {service} is connected; start one");
                }
                None => _ = self.publish(Port::ClientOutputs, &body),
            }
            Ok((request.is_some(), id))
        });
        match forwarded {
            Ok((awaits_reply, id)) => {
                match id {
                    Some(id) => self.measurements.keep(id, served),
                    // The broker does not keep this line, so its work ends here.
                    None => served.succeed(),
                }
                Ack { envelope, text: "ok".to_owned(), awaits_reply }
            }
            Err(reason) => {
                served.fail(error_status, &reason);
                let text = format!("error: {reason:#}");
                self.queue.reject(return_address, &reason);
                Ack { envelope, text, awaits_reply: false }
            }
        }
    }

    fn on_legacy_reply(&mut self, body: anyhow::Result<Vec<Bytes>>) {
        let body = body.unwrap_or_else(|reason| {
            let reason = format!("{reason:#}");
            self.dropped += 1;
            self.events.publish(&format!("answered a request with an error: {reason}"));
            error_reply(&reason)
        });
        match self.correlator.route(&body, |id| self.queue.is_pending(id)) {
            Route::Request(id) => self.queue.finish(id, Ok(body)),
            Route::Publish => {
                log_limited!(
                    INFO,
                    "replies",
                    "passed a reply from worker_outputs to client_outputs"
                );
                self.publish(Port::ClientOutputs, &body);
            }
            Route::Duplicate => (),
        }
    }

    fn on_subscription(
        &mut self,
        now: Duration,
        port: Port,
        peer: PeerId,
        body: anyhow::Result<Vec<Bytes>>,
    ) -> anyhow::Result<()> {
        let topics = &mut self.connections.get_mut(&(port, peer)).expect("it has joined").topics;
        let message = &body?[0];
        topics.apply(message);
        let is_cancellation = message.starts_with(&[0]);
        if port == Port::WorkerInputs && !is_cancellation {
            self.resend_at = Some(now + JOIN_DELAY);
        }
        match self.limits.max_queue_bytes {
            limit if topics.bytes() <= limit => Ok(()),
            limit => Err(anyhow!("the subscriber's topics exceed BROKER_MAX_QUEUE_BYTES={limit}")),
        }
    }

    fn legacy_workers(&self) -> impl Iterator<Item = &Connection> {
        let all = (Port::WorkerInputs, 0)..=(Port::WorkerInputs, PeerId::MAX);
        self.connections.range(all).map(|(_, connection)| connection)
    }

    /// Sends a request of the queue to the legacy workers: once, unless `resend` is set.
    fn send_to_legacy_workers(
        &mut self,
        now: Duration,
        request: CompatRequest,
        id: RequestId,
        resend: bool,
    ) {
        let frames = request.frames();
        let has_worker = self.legacy_workers().any(|worker| worker.topics.matches(&frames[0]));
        if has_worker && (self.correlator.record(now, request, Some(id)) || resend) {
            self.publish(Port::WorkerInputs, &frames);
            if let Some(span) = self.measurements.span(id) {
                traces::record_publication(span);
            }
        }
    }

    fn send_effects(&mut self) {
        if self.is_stopping {
            self.queue.events.clear();
        }
        self.queue.events.drain(..).for_each(|event| self.events.publish(&event));
        let mut effects = std::mem::take(&mut self.queue.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Assign(worker, id, body) => self.assign(worker, id, &body),
                Effect::Reply(id, return_address, body) => {
                    let error = traces::error_status(&body);
                    self.measurements.end(id, error.map(|status| (status, ERROR_REPLY)));
                    // Legacy workers ignore malformed lines, so their clients expect no error.
                    if error.is_none() || return_address.envelope.is_some() {
                        self.reply(return_address, &body);
                    }
                }
                Effect::Fail(id, return_address, reason) => {
                    self.measurements.end(id, Some(("UNAVAILABLE", &reason)));
                    self.reply(return_address, &error_reply(&reason));
                }
            }
        }
        // Keeps the vector's memory for the next message.
        self.queue.effects = effects;
    }

    /// Sends a request to a worker. Each attempt of a traced request has its own span.
    fn assign(&mut self, worker: PeerId, id: RequestId, body: &[Bytes]) {
        let Some(connection) = self.connections.get_mut(&(Port::Service, worker)) else { return };
        let mut context = None;
        let _entered = self.measurements.span(id).map(|span| {
            let sent = traces::start_attempt(span, body, &connection.name);
            context = sent.span().to_text().filter(|_| connection.accepts_context);
            connection.traced.insert(id, sent);
            span.enter()
        });
        log_limited!(
            INFO,
            "requests",
            "passed request {id} to a worker for {}",
            excerpt(service_name(body))
        );
        connection.outbox.push(assignment(id, context, body));
    }

    fn reply(&mut self, return_address: ReturnAddress, body: &[Bytes]) {
        let Some(envelope) = return_address.envelope else {
            self.publish(Port::ClientOutputs, body);
            return;
        };
        let Some(client) = self.connections.get(&(Port::Service, return_address.peer)) else {
            return;
        };
        let limit = self.limits.max_queue_bytes;
        if client.outbox.bytes() < limit {
            return client.outbox.push(zmtp::encode(&envelope, body));
        }
        // The number of these errors is bounded, because no further request of this client is read.
        let reason = format!(
            "the reply was dropped, because unread replies exceed BROKER_MAX_QUEUE_BYTES={limit}"
        );
        client.outbox.push(zmtp::encode(&envelope, &error_reply(&reason)));
    }

    /// Sends a message to the subscribers of its first frame. Returns whether there are any.
    fn publish(&mut self, port: Port, body: &[Bytes]) -> bool {
        let mut encoded = None;
        let limit = self.limits.max_queue_bytes;
        let all = self.connections.range_mut((port, 0)..=(port, PeerId::MAX));
        let subscribers = all.filter(|(_, subscriber)| subscriber.topics.matches(&body[0]));
        for ((_, peer), subscriber) in subscribers {
            let encoded = encoded.get_or_insert_with(|| zmtp::encode(&[], body));
            let queued = subscriber.outbox.bytes();
            if queued >= limit {
                if subscriber.dropped == 0 {
                    self.events.publish(&format!(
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
                self.events.publish(&format!(
                    "subscriber {peer} caught up, but missed {dropped} messages"
                ));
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
fn assignment(id: RequestId, context: Option<String>, body: &[Bytes]) -> Bytes {
    let id = Bytes::copy_from_slice(&id.to_be_bytes());
    match context {
        None => zmtp::encode(&[id, Bytes::new()], body),
        Some(context) => zmtp::encode(&[id, context.into(), Bytes::new()], body),
    }
}

fn error_reply(reason: &str) -> Vec<Bytes> {
    vec![format!("error: {reason}").into()]
}
