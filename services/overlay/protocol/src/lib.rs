//! Scatter-gather over a static overlay network of processes A to F. A request enters at any
//! process and is forwarded to the workers. Their answers are combined into one result, which lists
//! the processes that contributed and those that did not.
//!
//! # Guarantees
//!
//! - A request ends exactly once, within its timeout: it completes, is rejected or expires.
//! - A process has at most `active_limit` active requests. A leader queues up to `queue_limit` more
//!   in order of arrival, with at most 256 MiB of payloads in total. Further requests are rejected
//!   immediately.
//! - A request never visits a process twice.
//! - A failed, slow or busy neighbor affects only its own contribution, and is named as missing.
//!   That neighbor receives requests again as soon as heartbeats work in both directions.
//!
//! # Limits
//!
//! Nothing is durable: a process that crashes loses its active requests, and clients see a broken
//! connection. A duplicate message may cause work to be done twice, which doesn't change the
//! result. A neighbor is considered alive until the link to it breaks or the neighbor has been
//! silent for `failure_timeout`. If a payload is so short that a process's part is empty, that
//! process gets no request. If a team had two leaders, its workers would get the request from both.
//!
//! The design comes from the *2-Host Distributed Leader-Queue System* spec (`docs/origin.md`). A
//! request's *hops* are the processes that it has visited.

mod message;
mod topology;
mod view;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;

pub use self::message::Message;
pub use self::topology::{Plan, ProcessInfo, Role, Target, Topology};
pub use self::view::{Totals, View};
pub use self::work::{
    Detour, Missing, Operation, PAYLOAD_LIMIT, Part, Range, Reason, Report, SubtreeHash, Task,
    Team, Teams, Visit, WordCount, WorkResult,
};
use protocol::{Input, NodeId, Outbox, Protocol, RequestId};

/// Rejecting a request costs half as much as serving it, so early retries would slow down other
/// clients.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Limits the queued payloads, in bytes.
const QUEUE_BYTES_LIMIT: usize = 256 << 20;

/// The configuration of a process.
#[derive(Clone, Debug)]
pub struct Config {
    /// This process in the topology.
    pub me: NodeId,
    /// The maximum number of active requests.
    pub active_limit: usize,
    /// The maximum number of requests that a leader queues.
    pub queue_limit: usize,
    /// Interval between two heartbeats to each neighbor.
    pub heartbeat: Duration,
    /// Time without messages after which a neighbor counts as down.
    pub failure_timeout: Duration,
}

/// The timers of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Send heartbeats and check those of the neighbors.
    Heartbeat,
    /// The deadline of a request has passed.
    Expire(RequestId),
}

/// A request from a local caller, identified by an id that the caller chose.
#[derive(Debug)]
pub enum Request {
    /// Forwards a task. The last field lists its hops.
    Forward(RequestId, Task, Vec<NodeId>),
    /// Cancels the request with this id.
    Cancel(RequestId),
    /// Tells the neighbors that this process is shutting down, so that they stop sending requests.
    Leave,
    /// The result of the work in [`Notification::Work`].
    WorkDone(RequestId, WorkResult),
}

/// A notification for a local caller.
#[derive(Debug)]
pub enum Notification {
    /// The result of a request.
    Completed(RequestId, Report),
    /// The request was rejected because of a limit. Retry after this time.
    Rejected(RequestId, Duration),
    /// The request expired before any work was done.
    Expired(RequestId),
    /// Process this part, and return the result with [`Request::WorkDone`].
    Work(RequestId, Operation, Part),
    /// An event for observers.
    Event(Event),
}

/// An event for observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A neighbor no longer sends heartbeats.
    Down(NodeId),
    /// A neighbor is available again.
    Up(NodeId),
    /// A neighbor is stopping and receives no more requests.
    Left(NodeId),
    /// The queue is full. This is reported again only after the queue has drained to half.
    Full,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Caller {
    Local(RequestId),
    Peer(NodeId, RequestId),
}

/// A queued request.
#[derive(Debug)]
struct QueuedRequest {
    request_id: RequestId,
    caller: Caller,
    task: Task,
    hops: Vec<NodeId>,
    arrived: Duration,
    expires: Duration,
}

/// An active request.
#[derive(Debug)]
struct ActiveRequest {
    caller: Caller,
    operation: Operation,
    arrived: Duration,
    queued: Duration,
    parent: Option<NodeId>,
    subrequests: Vec<Subrequest>,
    /// The number of outstanding results, including the local one.
    pending: usize,
    /// The part that this process works on.
    local_part: Option<Range>,
    /// The local result, the detours, and the processes that were missing from the start.
    report: Report,
}

/// A subrequest: the part of a request that was forwarded to one neighbor.
#[derive(Debug)]
struct Subrequest {
    peer: NodeId,
    request_id: RequestId,
    range: Range,
    outcome: Option<Result<Report, Reason>>,
}

#[derive(Clone, Copy, Debug)]
struct Neighbor {
    last_heard: Duration,
    availability: Availability,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Availability {
    /// It accepts requests.
    Alive,
    /// It accepts no more requests but still completes earlier ones.
    Leaving,
    /// It has failed or is unreachable.
    Down,
}

/// A process of the overlay.
#[derive(Debug)]
pub struct Overlay {
    config: Config,
    topology: Topology,
    neighbors: BTreeMap<NodeId, Neighbor>,
    queue: VecDeque<QueuedRequest>,
    active_requests: BTreeMap<RequestId, ActiveRequest>,
    /// The request of each caller, to detect duplicates and to find cancelled requests.
    callers: BTreeMap<Caller, RequestId>,
    /// The active request that each subrequest belongs to.
    subrequest_owners: BTreeMap<RequestId, RequestId>,
    last_request_id: u64,
    leaving: bool,
    /// Whether the queue has been full and is still more than half full.
    was_full: bool,
    totals: Totals,
    now: Duration,
}

impl Protocol for Overlay {
    type Message = Message;
    type Timer = Timer;
    type Request = Request;
    type Notification = Notification;
    type Record = std::convert::Infallible;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        match input {
            Input::Start => self.check_heartbeats(out),
            Input::Message(from, _) if !self.neighbors.contains_key(&from) => {
                self.totals.ignored += 1;
            }
            Input::Message(from, message) => self.receive(from, message, out),
            Input::Unreachable(peer) => self.mark_down(peer, out),
            // Every request has a deadline, no matter how slow the link is.
            Input::Transferring(_) | Input::Synced(_) => (),
            Input::Timeout(Timer::Heartbeat) => self.check_heartbeats(out),
            Input::Timeout(Timer::Expire(request_id)) => self.expire(request_id, out),
            Input::Request(Request::Forward(request_id, task, hops)) => {
                self.admit(Caller::Local(request_id), task, hops, out);
            }
            Input::Request(Request::Cancel(request_id)) => {
                self.cancel(Caller::Local(request_id), out)
            }
            Input::Request(Request::Leave) => {
                self.leaving = true;
                self.send_heartbeats(out);
            }
            Input::Request(Request::WorkDone(request_id, result)) => {
                self.on_work_done(request_id, result, out)
            }
        }
        self.start_queued(out);
        self.assert_invariants();
    }

    fn on_resume(&mut self, duration: Duration) {
        for neighbor in self.neighbors.values_mut() {
            neighbor.last_heard += duration;
        }
    }

    fn view(&self) -> View {
        let info = self.topology.process(self.config.me);
        View {
            id: info.name.clone(),
            role: info.role,
            team: info.team.name().into(),
            host: info.host,
            active: self.active_requests.len(),
            active_limit: self.config.active_limit,
            queued: self.queue.len(),
            queue_limit: self.queue_limit(),
            oldest_wait: self
                .queue
                .front()
                .map_or(Duration::ZERO, |oldest| self.now - oldest.arrived),
            totals: self.totals,
            neighbors: (info.neighbors.iter())
                .map(|id| (self.topology.process(*id).name.clone(), self.is_alive(*id)))
                .collect(),
        }
    }
}

impl Overlay {
    /// Creates the state of a new process. Request ids start at a random number, so that responses
    /// to an earlier incarnation are ignored.
    ///
    /// # Panics
    ///
    /// The process or one of its neighbors is not in the topology.
    pub fn new(config: Config, topology: Topology, random: &mut StdRng) -> Self {
        let initial = Neighbor { last_heard: Duration::ZERO, availability: Availability::Alive };
        let neighbors = topology.process(config.me).neighbors.iter();
        let neighbors = neighbors.map(|&id| (id, initial)).collect::<BTreeMap<_, _>>();
        assert!(
            neighbors.keys().all(|id| topology.processes.contains_key(id)),
            "every neighbor must be in the topology"
        );
        Self {
            config,
            topology,
            neighbors,
            queue: VecDeque::new(),
            active_requests: BTreeMap::new(),
            callers: BTreeMap::new(),
            subrequest_owners: BTreeMap::new(),
            last_request_id: random.random(),
            leaving: false,
            was_full: false,
            totals: Totals::default(),
            now: Duration::ZERO,
        }
    }

    /// Returns the active request that a subrequest is a part of.
    pub fn owner(&self, subrequest: RequestId) -> Option<RequestId> {
        self.subrequest_owners.get(&subrequest).copied()
    }

    fn role(&self) -> Role {
        self.topology.process(self.config.me).role
    }

    fn queue_limit(&self) -> usize {
        if self.role() == Role::Leader { self.config.queue_limit } else { 0 }
    }

    fn is_alive(&self, peer: NodeId) -> bool {
        self.neighbors.get(&peer).is_some_and(|known| known.availability == Availability::Alive)
    }

    fn next_request_id(&mut self) -> RequestId {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        RequestId(self.last_request_id)
    }

    // Heartbeats.

    /// Marks neighbors that have been silent for too long as down, and sends heartbeats to all
    /// neighbors.
    fn check_heartbeats(&mut self, out: &mut Outbox<Self>) {
        out.arm(Timer::Heartbeat, self.config.heartbeat);
        let cutoff = self.heartbeat_deadline();
        let silent = self.neighbors.iter().filter(|(_, neighbor)| neighbor.last_heard < cutoff);
        for peer in silent.map(|(&id, _)| id).collect::<Vec<_>>() {
            self.mark_down(peer, out);
        }
        self.send_heartbeats(out);
    }

    fn send_heartbeats(&self, out: &mut Outbox<Self>) {
        self.neighbors.keys().for_each(|&peer| self.send_heartbeat(peer, out));
    }

    fn send_heartbeat(&self, peer: NodeId, out: &mut Outbox<Self>) {
        let Some(neighbor) = self.neighbors.get(&peer) else { return };
        let message = if self.leaving {
            Message::Leaving
        } else {
            Message::Heartbeat { two_way: neighbor.last_heard >= self.heartbeat_deadline() }
        };
        out.send(peer, message);
    }

    /// Returns the cutoff time: a neighbor that was last heard before it counts as down.
    fn heartbeat_deadline(&self) -> Duration {
        self.now.saturating_sub(self.config.failure_timeout)
    }

    /// Handles a neighbor's message. Only a two-way heartbeat marks the neighbor as alive again.
    fn receive(&mut self, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        let neighbor = self.neighbors.get_mut(&from).expect("the sender is a neighbor");
        neighbor.last_heard = self.now;
        match message {
            Message::Heartbeat { two_way: true }
                if neighbor.availability == Availability::Alive => {}
            Message::Heartbeat { two_way: true } => {
                neighbor.availability = Availability::Alive;
                out.notify(Notification::Event(Event::Up(from)));
                // The neighbor may still count this process as down.
                self.send_heartbeat(from, out);
            }
            Message::Leaving if neighbor.availability == Availability::Alive => {
                neighbor.availability = Availability::Leaving;
                out.notify(Notification::Event(Event::Left(from)));
            }
            Message::Leaving => (),
            Message::Heartbeat { two_way: false } => self.mark_down(from, out),
            Message::Request { task, .. } if !task.part.is_in_bounds() => self.totals.ignored += 1,
            Message::Request { request_id, task, hops } => {
                self.admit(Caller::Peer(from, request_id), task, hops, out);
            }
            Message::Response { request_id, outcome } => {
                self.on_response(from, request_id, outcome, out)
            }
            Message::Cancel(request_id) => self.cancel(Caller::Peer(from, request_id), out),
        }
    }

    /// Marks a neighbor as down, and all requests to it as failed.
    fn mark_down(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let Some(neighbor) = self.neighbors.get_mut(&peer) else {
            self.totals.ignored += 1;
            return;
        };
        if neighbor.availability == Availability::Down {
            return;
        }
        neighbor.availability = Availability::Down;
        out.notify(Notification::Event(Event::Down(peer)));
        let unfinished: Vec<_> = self
            .active_requests
            .values()
            .flat_map(|active| &active.subrequests)
            .filter(|subrequest| subrequest.peer == peer && subrequest.outcome.is_none())
            .map(|subrequest| subrequest.request_id)
            .collect();
        for request_id in unfinished {
            // The neighbor may be alive, with only its responses lost.
            out.send(peer, Message::Cancel(request_id));
            self.on_response(peer, request_id, Err(Reason::Unreachable), out);
        }
    }

    // Incoming requests.

    /// Starts a new request if the limit allows it. Otherwise the request is queued or rejected.
    fn admit(&mut self, caller: Caller, task: Task, hops: Vec<NodeId>, out: &mut Outbox<Self>) {
        if self.callers.contains_key(&caller) {
            // This request is a duplicate.
            self.totals.ignored += 1;
            return;
        }
        if hops.contains(&self.config.me) {
            let part = (task.operation != Operation::Process).then(|| task.part.range());
            let missing = Missing { process: self.config.me, reason: Reason::Visited, part };
            self.totals.completed += 1;
            self.totals.missing += 1;
            let report = Report { missing: vec![missing], ..Report::default() };
            self.reply(caller, Ok(report), out);
            return;
        }
        if task.timeout.is_zero() {
            self.totals.expired += 1;
            self.reply(caller, Err(Reason::TimedOut), out);
            return;
        }
        let request_id = self.next_request_id();
        let arrived = self.now;
        let expires = arrived.saturating_add(reserve_response_time(task.timeout));
        let request = QueuedRequest { request_id, caller, task, hops, arrived, expires };
        if self.active_requests.len() < self.config.active_limit {
            out.arm(Timer::Expire(request_id), expires - arrived);
            self.callers.insert(caller, request_id);
            self.start(request, out);
        } else if self.queue.len() < self.queue_limit() && self.fits_in_queue(&request) {
            out.arm(Timer::Expire(request_id), expires - arrived);
            self.callers.insert(caller, request_id);
            self.queue.push_back(request);
            if self.queue.len() == self.queue_limit() && !self.was_full {
                self.was_full = true;
                out.notify(Notification::Event(Event::Full));
            }
        } else {
            self.totals.rejected += 1;
            self.reply(caller, Err(Reason::Busy), out);
        }
    }

    fn fits_in_queue(&self, request: &QueuedRequest) -> bool {
        let bytes = |request: &QueuedRequest| request.task.part.bytes.len();
        let queued_bytes: usize = self.queue.iter().map(bytes).sum();
        queued_bytes == 0 || queued_bytes + bytes(request) <= QUEUE_BYTES_LIMIT
    }

    /// Makes a request active: a worker processes its part, and any other process scatters it.
    fn start(&mut self, request: QueuedRequest, out: &mut Outbox<Self>) {
        let mut active = ActiveRequest {
            caller: request.caller,
            operation: request.task.operation,
            arrived: request.arrived,
            queued: self.now - request.arrived,
            parent: request.hops.last().copied(),
            subrequests: Vec::new(),
            pending: 0,
            local_part: None,
            report: Report::default(),
        };
        let request_id = request.request_id;
        if self.role() != Role::Worker {
            self.scatter(request, &mut active, out);
        } else {
            active.local_part = Some(request.task.part.range());
            if request.task.operation != Operation::Process {
                active.pending = 1;
                out.notify(Notification::Work(
                    request_id,
                    request.task.operation,
                    request.task.part,
                ));
            }
        }
        self.active_requests.insert(request_id, active);
        self.respond_if_complete(request_id, out);
    }

    /// Splits a task among the neighbors that serve it.
    fn scatter(
        &mut self,
        request: QueuedRequest,
        active: &mut ActiveRequest,
        out: &mut Outbox<Self>,
    ) {
        let QueuedRequest { request_id, task, mut hops, expires, .. } = request;
        let alive = |id| self.is_alive(id);
        let plan = self.topology.plan(self.config.me, task.teams, &hops, task.detour, alive);
        active.report.missing = plan.missing;
        active.report.detours = plan.detours;
        hops.push(self.config.me);
        let weights: Vec<_> = plan.targets.iter().map(|target| target.workers).collect();
        let parts = task.part.split(task.operation, &weights);
        for (Target { peer, teams, .. }, part) in plan.targets.into_iter().zip(parts) {
            if part.bytes.is_empty() && !task.part.bytes.is_empty() {
                continue;
            }
            let subrequest_id = self.next_request_id();
            self.subrequest_owners.insert(subrequest_id, request_id);
            let range = part.range();
            active.subrequests.push(Subrequest {
                peer,
                request_id: subrequest_id,
                range,
                outcome: None,
            });
            let task = Task { teams, part, timeout: expires - self.now, ..task };
            out.send(
                peer,
                Message::Request { request_id: subrequest_id, task, hops: hops.clone() },
            );
        }
        active.pending = active.subrequests.len();
        if active.subrequests.is_empty() && task.operation != Operation::Process {
            self.report_missing_part(&mut active.report, task.part.range());
        }
    }

    /// Reports a part as missing if no neighbor can process it. The part is attributed to the
    /// first missing neighbor, or else to this process.
    fn report_missing_part(&self, report: &mut Report, part: Range) {
        if let Some(missing) = report.missing.first_mut() {
            missing.part = Some(part);
        } else {
            let process = self.config.me;
            let part = Some(part);
            report.missing.push(Missing { process, reason: Reason::Unreachable, part });
        }
    }

    // Responses.

    /// Records the outcome of a subrequest, if it has none yet.
    fn on_response(
        &mut self,
        from: NodeId,
        subrequest_id: RequestId,
        outcome: Result<Report, Reason>,
        out: &mut Outbox<Self>,
    ) {
        let active = self.subrequest_owners.get(&subrequest_id).copied();
        let active = active
            .and_then(|request_id| Some((request_id, self.active_requests.get_mut(&request_id)?)));
        let subrequest = active.and_then(|(request_id, active)| {
            let subrequest =
                active.subrequests.iter_mut().find(|sent| sent.request_id == subrequest_id)?;
            (subrequest.peer == from).then_some((request_id, subrequest, &mut active.pending))
        });
        let Some((request_id, subrequest, pending)) = subrequest else {
            // The response is late, duplicate, or from the wrong neighbor.
            self.totals.ignored += 1;
            return;
        };
        subrequest.outcome = Some(outcome);
        *pending -= 1;
        self.subrequest_owners.remove(&subrequest_id);
        self.respond_if_complete(request_id, out);
    }

    /// Responds with the result of the local work, unless its request has ended.
    fn on_work_done(&mut self, request_id: RequestId, result: WorkResult, out: &mut Outbox<Self>) {
        let Some(active) = self.active_requests.get_mut(&request_id) else {
            // The request was cancelled or has expired.
            self.totals.ignored += 1;
            return;
        };
        assert_eq!(active.pending, 1, "a worker waits only for its own work");
        active.pending = 0;
        active.report.add_result(result);
        self.respond_if_complete(request_id, out);
    }

    /// Gathers the results of a request and responds, once none is outstanding.
    fn respond_if_complete(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        if self.active_requests.get(&request_id).is_some_and(|active| active.pending == 0) {
            let active = self.active_requests.remove(&request_id).expect("it was just found");
            out.disarm(Timer::Expire(request_id));
            self.callers.remove(&active.caller);
            let caller = active.caller;
            self.totals.completed += 1;
            self.totals.total += self.now - active.arrived;
            self.totals.queued += active.queued;
            let report = self.gather(active);
            self.totals.missing += report.missing.len() as u64;
            self.reply(caller, Ok(report), out);
        }
    }

    /// Starts queued requests in order while the limit allows it.
    fn start_queued(&mut self, out: &mut Outbox<Self>) {
        while self.active_requests.len() < self.config.active_limit {
            let Some(request) = self.queue.pop_front() else { break };
            if self.now < request.expires {
                self.start(request, out);
            } else {
                // The timer is late because the process was paused.
                out.disarm(Timer::Expire(request.request_id));
                self.reject_expired(request, out);
            }
        }
        self.was_full &= self.queue.len() > self.queue_limit() / 2;
    }

    /// Combines the results in the order of the neighbors.
    fn gather(&self, active: ActiveRequest) -> Report {
        let info = self.topology.process(self.config.me);
        let mut report = active.report;
        if info.role != Role::Worker || active.local_part.is_some() {
            report.visits.push(Visit {
                process: self.config.me,
                parent: active.parent,
                queued: active.queued,
                total: self.now - active.arrived,
                part: active.local_part,
            });
        }
        if active.operation == Operation::Process && info.role != Role::Worker {
            report.text = format!("{}|", info.name);
        }
        for subrequest in active.subrequests {
            match subrequest.outcome.unwrap_or(Err(Reason::TimedOut)) {
                Ok(response) => report.merge(response),
                Err(reason) => {
                    let is_split = active.operation != Operation::Process;
                    let part = is_split.then_some(subrequest.range);
                    report.missing.push(Missing { process: subrequest.peer, reason, part });
                }
            }
        }
        if active.operation == Operation::Process && info.role != Role::Leader {
            let text = format!("{}-processed", info.name);
            report.merge(Report { text, ..Report::default() });
        }
        report
    }

    fn reply(&mut self, to: Caller, outcome: Result<Report, Reason>, out: &mut Outbox<Self>) {
        match (to, outcome) {
            (Caller::Peer(peer, request_id), outcome) => {
                out.send(peer, Message::Response { request_id, outcome });
            }
            (Caller::Local(request_id), Ok(report)) => {
                out.notify(Notification::Completed(request_id, report))
            }
            (Caller::Local(request_id), Err(Reason::Busy)) => {
                out.notify(Notification::Rejected(request_id, self.retry_after()));
            }
            (
                Caller::Local(request_id),
                Err(Reason::TimedOut | Reason::Unreachable | Reason::Visited),
            ) => out.notify(Notification::Expired(request_id)),
        }
    }

    /// Estimates the time to process half of all current requests.
    fn retry_after(&self) -> Duration {
        let completed = u32::try_from(self.totals.completed).unwrap_or(u32::MAX).max(1);
        let service_time = self.totals.total.saturating_sub(self.totals.queued) / completed;
        let ahead = self.active_requests.len() + self.queue.len();
        let rounds = ahead.div_ceil(2 * self.config.active_limit.max(1));
        let after = service_time * u32::try_from(rounds).unwrap_or(u32::MAX);
        after.clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY)
    }

    // Expired and cancelled requests.

    /// Handles a deadline: a queued request fails, and an active one returns its partial result.
    fn expire(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        if let Some(active) = self.active_requests.get_mut(&request_id) {
            if active.local_part.is_some() {
                // The local work has timed out, so this process counts as missing.
                let process = self.config.me;
                let part = active.local_part.take();
                active.report.missing.push(Missing { process, reason: Reason::TimedOut, part });
            }
            active.pending = 0;
            self.cancel_pending(request_id, out);
            self.respond_if_complete(request_id, out);
        } else if let Some(index) =
            self.queue.iter().position(|queued| queued.request_id == request_id)
        {
            let request = self.queue.remove(index).expect("it was just found");
            self.reject_expired(request, out);
        }
    }

    fn reject_expired(&mut self, request: QueuedRequest, out: &mut Outbox<Self>) {
        self.callers.remove(&request.caller);
        self.totals.expired += 1;
        self.reply(request.caller, Err(Reason::TimedOut), out);
    }

    /// Drops a request whose caller has stopped waiting, and cancels its subrequests.
    fn cancel(&mut self, caller: Caller, out: &mut Outbox<Self>) {
        let Some(request_id) = self.callers.remove(&caller) else {
            // The request has already completed.
            self.totals.ignored += 1;
            return;
        };
        self.totals.cancelled += 1;
        out.disarm(Timer::Expire(request_id));
        self.queue.retain(|request| request.request_id != request_id);
        self.cancel_pending(request_id, out);
        self.active_requests.remove(&request_id);
    }

    /// Cancels all pending requests to neighbors.
    fn cancel_pending(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let Some(active) = self.active_requests.get(&request_id) else { return };
        for subrequest in active.subrequests.iter().filter(|sent| sent.outcome.is_none()) {
            self.subrequest_owners.remove(&subrequest.request_id);
            out.send(subrequest.peer, Message::Cancel(subrequest.request_id));
        }
    }

    fn assert_invariants(&self) {
        let active = self.active_requests.len();
        let queued = self.queue.len();
        assert!(active <= self.config.active_limit, "active requests exceed the limit");
        assert!(queued <= self.queue_limit(), "queued requests exceed the limit");
        assert!(
            queued == 0 || active == self.config.active_limit,
            "requests are queued only at the limit"
        );
        assert_eq!(self.callers.len(), active + queued, "each request has a caller");
        assert!(
            active > 0 || self.subrequest_owners.is_empty(),
            "each subrequest belongs to a request"
        );
    }
}

/// Returns the timeout minus a margin, so that the response arrives in time.
fn reserve_response_time(timeout: Duration) -> Duration {
    timeout - (timeout / 10).min(Duration::from_millis(25))
}
