//! A process's gRPC services: `OverlayService`, and `OverlayNode` from the original spec
//! (`docs/origin.md`).

mod metrics;
mod query;
mod stand_in;
mod traces;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZero;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use chassis::client::channel::Connector;
use chassis::peers::{Hooks, Peer, Peers};
use chassis::status::{exhausted, invalid, status_with_reason};
use chassis::{
    EffectHandler, Events, HopSpans, Inbox, PendingRequests, Services, Shutdown, log_limited,
    time_left,
};
use overlay_protocol::{
    Event, MAX_TIMEOUT, Message, Notification, OpenRequest, Operation, Overlay, Part, Reason,
    Report, Request, Role, Route, Task, Team, Teams, Topology, View,
};
use proto::compat;
use proto::compat::overlay_node_server::{OverlayNode, OverlayNodeServer};
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_server::{OverlayService, OverlayServiceServer};
use protocol::{Input, NodeId, RequestId};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Response, Status};
use tracing::warn;

pub(crate) use self::metrics::Metrics;
pub(crate) use self::query::Responses;
use self::query::Slot;
pub(crate) use self::stand_in::StandIns;
use crate::{PAYLOAD_LIMIT, work};

/// The maximum size of a message, in bytes: a payload and its metadata.
const MESSAGE_LIMIT: usize = PAYLOAD_LIMIT + (64 << 10);
/// How often a stopping process checks whether its requests have completed.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The part of a gRPC deadline that is reserved for the client's link, which a server can't
/// measure. A client cancels its call at that deadline, and would never see a partial result.
const CLIENT_ROUND_TRIP: Duration = Duration::from_millis(250);
/// How long a rejection is delayed.
const REJECTION_DELAY: Duration = Duration::from_millis(20);
/// When to retry a request that has competed with other clients' uploads.
const UPLOAD_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of delayed rejections. Any others are sent immediately.
const DELAYED_REJECTIONS_LIMIT: usize = 1024;
/// How long the neighbors may take to start before the missing ones are reported.
const START_PERIOD: Duration = Duration::from_secs(5);

type Outcome = Result<Report, Status>;

/// The state that the services of one process share.
#[derive(Clone)]
pub(crate) struct Service {
    pub(crate) me: NodeId,
    pub(crate) topology: Arc<Topology>,
    pub(crate) inbox: Inbox<Overlay>,
    pub(crate) peers: Peers<Overlay>,
    pub(crate) events: Events,
    /// The stop signal. The process finishes its requests before it stops.
    pub(crate) shutdown: Shutdown,
    pub(crate) metrics: Arc<Metrics>,
    /// The default timeout of a request.
    pub(crate) timeout: Duration,
    pub(crate) calls: Arc<Calls>,
    /// Whether each neighbor was last reported as connected. The protocol also marks a neighbor as
    /// down that has not started yet, but such a neighbor has no entry. Only the driver uses this.
    pub(crate) connections: BTreeMap<NodeId, bool>,
    /// The neighbors that the protocol has marked as down.
    pub(crate) down: watch::Sender<BTreeSet<NodeId>>,
    pub(crate) connector: Connector,
    pub(crate) stand_ins: Arc<StandIns>,
    /// Only a worker has them.
    pub(crate) operations: Option<Arc<dyn Operations>>,
}

/// What a worker runs for a query. This is a trait so that the other roles' binaries lack the code.
pub(crate) trait Operations: Send + Sync {
    /// Returns the operation's lines, followed by a summary. Dropping them ends the operation. A
    /// program is also stopped at `end`, so that its standard error can still be reported.
    fn start(&self, name: String, arguments: Vec<String>, end: Option<Instant>) -> Responses;
}

pub(crate) struct Calls {
    pending: PendingRequests<Overlay, Outcome>,
    queries: PendingRequests<Overlay, Result<(Slot, Route), Status>>,
    lists: PendingRequests<Overlay, Vec<OpenRequest>>,
    /// Limits delayed rejections.
    delayed_rejections: Semaphore,
    /// Limits concurrent work.
    workers: Semaphore,
    /// Each call holds a clone until its payload has arrived.
    uploads: Arc<()>,
}

impl Calls {
    pub(crate) fn new(inbox: Inbox<Overlay>) -> Self {
        Self {
            pending: PendingRequests::new(inbox.clone(), Request::Cancel),
            queries: PendingRequests::new(inbox.clone(), Request::EndQuery),
            // There is nothing to cancel, and a second list is ignored.
            lists: PendingRequests::new(inbox, Request::List),
            delayed_rejections: Semaphore::new(DELAYED_REJECTIONS_LIMIT),
            workers: Semaphore::new(thread::available_parallelism().map_or(1, NonZero::get)),
            uploads: Arc::default(),
        }
    }

    /// Rejects a request that ran out of time while other payloads were arriving. They may have
    /// filled the link, and the protocol doesn't know about them yet.
    fn blame_uploads(&self, report: Report) -> Outcome {
        let has_timed_out = report.missing.iter().any(|missing| missing.reason == Reason::TimedOut);
        if has_timed_out && 1 < Arc::strong_count(&self.uploads) {
            return Err(overloaded(UPLOAD_RETRY_DELAY));
        }
        Ok(report)
    }
}

impl Service {
    /// Returns the compat service, `OverlayService`, and the service for peers.
    pub(crate) fn services(&self) -> Services {
        let compat_server =
            OverlayNodeServer::new(self.clone()).max_decoding_message_size(MESSAGE_LIMIT);
        let server =
            OverlayServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_LIMIT);
        let calls = self.calls.clone();
        let note_arrival = move |mut request: tonic::Request<()>| {
            let arrival = Arrival { at: Instant::now(), _upload: calls.uploads.clone() };
            request.extensions_mut().insert(arrival);
            Ok(request)
        };
        Services::default()
            .with(InterceptedService::new(compat_server, note_arrival.clone()))
            .with(InterceptedService::new(server, note_arrival))
            .with(self.peers.service())
    }

    fn name(&self, id: NodeId) -> &str {
        &self.topology.process(id).name
    }

    /// Returns what is left of a call's gRPC deadline or of the timeout in its message, whichever
    /// is shorter. A payload takes seconds on a slow link, and the client is waiting all along.
    fn remaining_time<T>(&self, call: &tonic::Request<T>, timeout: Option<Duration>) -> Duration {
        let upload = call.extensions().get().map(|Arrival { at, .. }| at.elapsed());
        let call_timeout =
            time_left(call.metadata()).map(|left| left - CLIENT_ROUND_TRIP.min(left / 3));
        let timeout = timeout.into_iter().chain(call_timeout).min();
        timeout.map_or(self.timeout, |timeout| timeout.saturating_sub(upload.unwrap_or_default()))
    }

    /// Sends a request to the protocol and waits for its outcome.
    async fn submit(&self, mut task: Task, hops: Vec<NodeId>) -> Outcome {
        if self.shutdown.is_requested() {
            return Err(stopping());
        }
        if task.part.bytes.len() > PAYLOAD_LIMIT {
            let length = task.part.bytes.len();
            return Err(invalid(
                "payload",
                format!("must be at most {PAYLOAD_LIMIT} bytes long, but is {length}"),
            ));
        }
        if task.timeout.is_zero() {
            return Err(Status::deadline_exceeded(
                "the deadline had passed before the request arrived",
            ));
        }
        task.timeout = task.timeout.min(MAX_TIMEOUT);
        let bytes = task.part.bytes.len();
        let arrived = SystemTime::now();
        let pending =
            self.calls.pending.call(|request_id| Request::Forward(request_id, task, hops));
        let outcome = pending.await.unwrap_or_else(|| Err(stopping()));
        match &outcome {
            Ok(report) => {
                let visited = || report.visits.iter().map(|visit| self.name(visit.process));
                log_limited!(
                    INFO,
                    "client requests",
                    "answered a client's {bytes}-byte request, which visited {}",
                    visited().collect::<Vec<_>>().join(", ")
                );
                let queued = report.visits.first().map(|visit| visit.queued);
                self.trace_queue(arrived, queued.unwrap_or_default());
                self.trace_report(report);
                self.metrics.count_response(report);
            }
            Err(status) => {
                let reason = status.message();
                log_limited!(INFO, "failed requests", "could not answer a request: {reason}");
                self.delay_rejection(status).await;
            }
        }
        outcome
    }

    /// Reports the neighbors that are still missing when all of them should have started.
    pub(crate) async fn report_missing_neighbors(self) {
        tokio::time::sleep(START_PERIOD).await;
        let Ok(view) = self.view().await else { return };
        for (name, _) in view.neighbors.iter().filter(|(_, is_alive)| !is_alive) {
            let error = self.peers.find_node(name).and_then(|node| self.peers.dial_error(node));
            let reason = error.map(|error| format!(": {error}")).unwrap_or_default();
            self.publish(&format!("has no connection to {name}, and keeps trying{reason}"));
        }
    }

    /// Publishes an event about a neighbor. A stopping process expects to lose its neighbors.
    fn publish(&self, event: &str) {
        if !self.shutdown.is_requested() {
            self.events.publish(event);
        }
    }

    fn report_connected(&mut self, neighbor: NodeId) {
        if self.connections.insert(neighbor, true) != Some(true) {
            self.publish(&format!("connected to {}", self.name(neighbor)));
        }
    }

    /// Records that a neighbor is gone. Returns whether it was connected.
    fn disconnect(&mut self, neighbor: NodeId) -> bool {
        self.connections.get_mut(&neighbor).is_some_and(std::mem::take)
    }

    /// Delays a rejection, so that a client that retries immediately slows only itself down.
    async fn delay_rejection(&self, status: &Status) {
        if status.code() != Code::ResourceExhausted {
            return;
        }
        let Ok(_permit) = self.calls.delayed_rejections.try_acquire() else { return };
        let mut shutdown = self.shutdown.clone();
        tokio::select! {
            () = tokio::time::sleep(REJECTION_DELAY) => (),
            () = shutdown.requested() => (),
        }
    }

    /// Returns the requested teams if this process serves them.
    fn teams(&self, wanted: Option<Team>) -> Result<Teams, Status> {
        match wanted {
            None => Ok(self.topology.served_by_default(self.me)),
            Some(team) if self.topology.serves(self.me, team) => Ok(team.into()),
            Some(team) => {
                let reason =
                    format!("{} does not serve the {} team", self.name(self.me), team.name());
                Err(invalid("team", reason))
            }
        }
    }

    async fn view(&self) -> Result<View, Status> {
        self.inbox.view().await.ok_or_else(stopping)
    }

    /// Waits for a stop signal and finishes the open requests, for at most `grace`. Then closes the
    /// links and stops the process.
    pub(crate) async fn drain(self, grace: Duration, process: Shutdown) {
        self.shutdown.clone().requested().await;
        let finished = async {
            self.inbox.put(Input::Request(Request::Leave)).await;
            while self.calls.lists.call(Request::List).await.is_some_and(|open| !open.is_empty()) {
                tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
            }
            // When the next view arrives, the last responses have been sent.
            self.inbox.view().await;
        };
        if tokio::time::timeout(grace, finished).await.is_err() {
            warn!(?grace, "stopped at the shutdown deadline with requests in progress");
        }
        self.peers.close().await;
        process.request();
    }

    /// Processes a part on another thread, so that the protocol can continue.
    fn work(&self, request_id: RequestId, operation: Operation, part: Part) {
        let inbox = self.inbox.clone();
        let calls = self.calls.clone();
        tokio::spawn(async move {
            // There is one permit per processor. A request may expire while it waits for one.
            let _permit = calls.workers.acquire().await;
            let working = tokio::task::spawn_blocking(move || work::work(operation, &part));
            match working.await {
                Ok(result) => {
                    inbox.put(Input::Request(Request::WorkDone(request_id, result))).await;
                }
                // The request expires and reports this part as timed out.
                Err(error) => warn!(%error, "could not process a part"),
            }
        });
    }
}

/// Accepts links only from neighbors, and finds the stand-ins among them.
pub(crate) struct Neighbors {
    pub(crate) me: NodeId,
    pub(crate) topology: Arc<Topology>,
    pub(crate) connector: Connector,
    pub(crate) stand_ins: Arc<StandIns>,
}

#[tonic::async_trait]
impl Hooks for Neighbors {
    async fn verify(&self, peer: &Peer) -> Result<(), Status> {
        if self.topology.process(self.me).neighbors.contains(&peer.id) {
            return Ok(());
        }
        let message = format!("{} is not a neighbor of this process", peer.name);
        let code = Code::FailedPrecondition;
        Err(status_with_reason("ensemble.overlay", code, "NOT_A_NEIGHBOR", message, []))
    }

    fn adopt_foreign_server(&self, peer: &Peer) -> bool {
        self.topology.process(peer.id).role == Role::Worker
            && self.stand_ins.add(peer.id, &peer.address, &self.connector)
    }
}

impl EffectHandler<Overlay> for Service {
    fn receive(&mut self, from: NodeId, message: &mut Message) -> bool {
        if let Err(problem) = wire::check(message, &self.topology) {
            warn!(from = self.name(from), problem, "ignored an invalid message");
            return false;
        }
        // After a restart, a neighbor's first heartbeat says that it hasn't heard this process yet.
        let is_one_way = matches!(message, Message::Heartbeat { two_way: false });
        if !is_one_way && !self.connections.contains_key(&from) {
            self.report_connected(from);
        }
        true
    }

    fn notify(&mut self, notification: Notification) {
        match notification {
            Notification::Completed(request_id, report) => {
                self.calls.pending.complete(request_id, self.calls.blame_uploads(report))
            }
            Notification::Rejected(request_id, after) => {
                self.calls.pending.complete(request_id, Err(overloaded(after)));
            }
            Notification::Expired(request_id) => {
                let status =
                    Status::deadline_exceeded("the deadline passed before any work was done");
                self.calls.pending.complete(request_id, Err(status));
            }
            Notification::Work(request_id, operation, part) => {
                self.work(request_id, operation, part)
            }
            Notification::Routed(id, route) => {
                let admitted = route.map(|route| (Slot { id, inbox: self.inbox.clone() }, route));
                self.calls.queries.complete(id, admitted.ok_or(overloaded(query::RETRY_DELAY)));
            }
            Notification::Listed(id, requests) => self.calls.lists.complete(id, requests),
            Notification::Event(Event::Down(id)) => {
                self.down.send_modify(|down| _ = down.insert(id));
                if self.disconnect(id) {
                    self.publish(&format!("lost the connection to {}", self.name(id)));
                }
            }
            Notification::Event(Event::Up(id)) => {
                self.down.send_modify(|down| _ = down.remove(&id));
                self.report_connected(id);
            }
            Notification::Event(Event::Left(id)) => {
                self.disconnect(id);
                self.publish(&format!("learned that {} is leaving", self.name(id)));
            }
            Notification::Event(Event::Full) => self.events.publish("has a full queue"),
        }
    }

    async fn persist(&mut self, _: Vec<std::convert::Infallible>) -> anyhow::Result<()> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message, spans: HopSpans) {
        if let Message::Request(_) = message {
            log_limited!(INFO, "forwarded requests", "forwarded a request to {}", self.name(to));
        }
        if let Message::Response { outcome, .. } = &message {
            log_limited!(INFO, "responses", "responded to a request from {}", self.name(to));
            if let Ok(report) = outcome {
                self.trace_report(report);
            }
        }
        let Some(message) = self.send_to_stand_in(to, message) else { return };
        if !self.peers.send(to, &message, &spans) {
            self.metrics.count_lost(self.name(to));
        }
    }
}

/// When a call's headers arrived.
#[derive(Clone)]
struct Arrival {
    at: Instant,
    _upload: Arc<()>,
}

fn overloaded(after: Duration) -> Status {
    exhausted(format!("too many requests are waiting; retry in {after:?}"), after)
}

fn stopping() -> Status {
    Status::unavailable("this process is stopping; try another one")
}

#[tonic::async_trait]
impl OverlayNode for Service {
    async fn forward(
        &self,
        request: tonic::Request<compat::Request>,
    ) -> Result<Response<compat::Response>, Status> {
        let timeout = self.remaining_time(&request, None);
        let compat::Request { payload, hops } = request.into_inner();
        let hops = wire::hops(&hops, &self.topology)?;
        let task = Task {
            operation: Operation::Process,
            teams: self.teams(None)?,
            // The compat response has no field for a detour.
            detour: false,
            part: Part::whole(payload.into()),
            timeout,
        };
        let report = self.submit(task, hops).await?;
        let hops = report.visits.iter().map(|visit| self.name(visit.process).to_owned()).collect();
        Ok(Response::new(compat::Response { result: report.text, hops }))
    }

    async fn get_metrics(
        &self,
        _: tonic::Request<compat::MetricsRequest>,
    ) -> Result<Response<compat::MetricsResponse>, Status> {
        let view = self.view().await?;
        let number = |value: usize| i32::try_from(value).unwrap_or(i32::MAX);
        let mean = metrics::mean(view.totals.total, view.totals.completed);
        Ok(Response::new(compat::MetricsResponse {
            active_requests: number(view.active),
            max_capacity: number(view.active_limit),
            is_healthy: !self.shutdown.is_requested(),
            queue_size: number(view.queued),
            avg_processing_time_ms: mean.as_secs_f32() * 1e3,
            process_id: view.id,
            role: view.role.name().into(),
            team: view.team.to_string(),
        }))
    }
}

#[tonic::async_trait]
impl OverlayService for Service {
    type QueryStream = Responses;

    async fn query(
        &self,
        request: tonic::Request<pb::QueryRequest>,
    ) -> Result<Response<Responses>, Status> {
        self.start_query(request).await.map(Response::new)
    }

    async fn forward(
        &self,
        request: tonic::Request<pb::ForwardRequest>,
    ) -> Result<Response<pb::ForwardResponse>, Status> {
        let requested = request.get_ref().timeout_ms.map(|ms| Duration::from_millis(u64::from(ms)));
        let timeout = self.remaining_time(&request, requested);
        let request = request.into_inner();
        let hops = wire::hops(&request.hops, &self.topology)?;
        let operation = wire::operation(request.operation)?;
        let total = request.payload.len() as u64;
        let teams = self.teams(wire::team(request.team)?)?;
        let task =
            Task { operation, teams, detour: true, part: Part::whole(request.payload), timeout };
        let report = self.submit(task, hops).await?;
        Ok(Response::new(wire::response(operation, total, report, &self.topology)))
    }

    async fn get_metrics(
        &self,
        _: tonic::Request<pb::GetMetricsRequest>,
    ) -> Result<Response<pb::GetMetricsResponse>, Status> {
        let requests = self.calls.lists.call(Request::List).await.ok_or_else(stopping)?;
        Ok(Response::new(metrics::response(self.view().await?, requests)))
    }
}
