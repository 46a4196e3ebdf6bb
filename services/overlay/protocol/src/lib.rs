//! The leader queue of processes A to F: a request enters at any process, is forwarded to the
//! workers, and returns as one result that names the processes that did and did not contribute.
//!
//! # Guarantees
//!
//! - A request is answered, rejected or expired exactly once, within its time limit.
//! - A process has at most `active_limit` active requests. A leader queues at most `queue_limit`
//!   more, with 256 MiB of payloads, in order of arrival. Further requests are rejected
//!   immediately.
//! - A request never visits a process twice.
//! - A lost, slow or busy neighbour affects only its own contribution, and is named as missing. It
//!   receives requests again as soon as heartbeats work in both directions.
//!
//! # Limits
//!
//! Nothing is durable: a crash loses the active requests of a process, and clients notice the
//! broken connection. A duplicate message may cause the same work twice, which does not change the
//! result. A neighbour counts as alive until its link breaks or it has been silent for `patience`.
//! Processes with an empty part of a short payload are not asked. A worker with two leaders of its
//! team would be asked by both.
//!
//! The assignment is the *2-Host Distributed Leader-Queue System*. Its hops are the processes that
//! a request has passed.

mod topology;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug};
use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

pub use self::topology::{Place, Plan, Role, Topology};
pub use self::work::{
    Detour, Missing, Operation, Part, Piece, Product, Range, Reason, Report, Task, Team, Teams,
    Visit, WordCount,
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
    /// The limit of active requests.
    pub active_limit: usize,
    /// The limit of queued requests at a leader.
    pub queue_limit: usize,
    /// Interval between two heartbeats to each neighbour.
    pub heartbeat: Duration,
    /// Time without messages after which a neighbour counts as lost.
    pub patience: Duration,
}

/// A message between neighbours.
#[derive(Clone, Serialize, Deserialize)]
pub enum Message {
    /// Requests work.
    Question {
        /// Identifies the request.
        request_id: RequestId,
        /// The work.
        task: Task,
        /// The processes that it has passed, the sender last.
        hops: Vec<NodeId>,
    },
    /// Answers a question.
    Answer {
        /// The ticket of the question.
        request_id: RequestId,
        /// The result, or why there is none.
        outcome: Result<Report, Reason>,
    },
    /// Cancels a request.
    Cancel(RequestId),
    /// A heartbeat.
    Heartbeat {
        /// Whether the sender has recently received messages from the receiver. This detects links
        /// that work in only one direction.
        hears_you: bool,
    },
    /// The final heartbeat of a process that stops. It still answers earlier requests.
    Leaving,
}

/// Omits the names of fields, to keep traces short.
impl Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Question { request_id, task, hops } => {
                write!(f, "Question({request_id:?}, {task:?}, {hops:?})")
            }
            Self::Answer { request_id, outcome } => {
                write!(f, "Answer({request_id:?}, {outcome:?})")
            }
            Self::Cancel(request_id) => write!(f, "Cancel({request_id:?})"),
            Self::Heartbeat { hears_you } => write!(f, "Heartbeat {{ hears_you: {hears_you} }}"),
            Self::Leaving => f.write_str("Leaving"),
        }
    }
}

/// The timers of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Send heartbeats and check those of the neighbours.
    Heartbeat,
    /// The time limit of a request has passed.
    Expire(RequestId),
}

/// A request of a local caller, with a ticket that the caller chose.
#[derive(Debug)]
pub enum Request {
    /// Forwards a task that has passed these processes.
    Forward(RequestId, Task, Vec<NodeId>),
    /// Cancels the request with this ticket.
    Cancel(RequestId),
    /// Notifies the neighbours that this process stops, so that they send no more requests.
    Leave,
    /// The result of the work in [`Notification::Work`].
    Worked(RequestId, Product),
}

/// A notification for a local caller.
#[derive(Debug)]
pub enum Notification {
    /// The result of a request.
    Answered(RequestId, Report),
    /// The request was rejected because of a limit. Retry after this time.
    Refused(RequestId, Duration),
    /// The request expired before any work was done.
    Expired(RequestId),
    /// Process this part, and return the result with [`Request::Worked`].
    Work(RequestId, Operation, Part),
    /// An event for observers.
    Event(Event),
}

/// An event for observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A neighbour no longer sends heartbeats.
    Lost(NodeId),
    /// A neighbour is available again.
    Found(NodeId),
    /// A neighbour is stopping and receives no more requests.
    Left(NodeId),
    /// The queue is full. Reported again only after it was half empty.
    Full,
}

/// The state that observers see.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct View {
    /// Its name.
    pub id: String,
    /// `leader`, `team_leader` or `worker`.
    pub role: &'static str,
    /// `green` or `pink`.
    pub team: &'static str,
    /// Active requests.
    pub active: usize,
    /// The limit of active requests.
    pub active_limit: usize,
    /// Queued requests.
    pub queued: usize,
    /// The limit of queued requests.
    pub queue_limit: usize,
    /// Time since the oldest queued request arrived, as of the latest step.
    pub oldest_wait: Duration,
    /// Statistics since the start.
    pub totals: Totals,
    /// The neighbours by name, and whether each is alive.
    pub neighbours: Vec<(String, bool)>,
}

/// Statistics since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Requests answered.
    pub answered: u64,
    /// Requests rejected because of a limit.
    pub refused: u64,
    /// Requests that expired in the queue.
    pub expired: u64,
    /// Requests cancelled by their callers.
    pub cancelled: u64,
    /// Processes that were missing in results.
    pub missing: u64,
    /// Invalid, duplicate or late messages.
    pub ignored: u64,
    /// Sum of the times from request to response.
    pub total: Duration,
    /// Sum of the times in the queue.
    pub queued: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Caller {
    Local(RequestId),
    Peer(NodeId, RequestId),
}

/// A queued request.
#[derive(Debug)]
struct Waiting {
    request_id: RequestId,
    caller: Caller,
    task: Task,
    hops: Vec<NodeId>,
    arrived: Duration,
    expires: Duration,
}

/// An active request.
#[derive(Debug)]
struct Flight {
    caller: Caller,
    operation: Operation,
    arrived: Duration,
    queued: Duration,
    asked_by: Option<NodeId>,
    asked: Vec<Asked>,
    /// The number of results that are still missing, including our own.
    pending: usize,
    /// The part that this process works on.
    own: Option<Range>,
    /// Our own result, and the initially missing processes and detours.
    report: Report,
}

/// A request to a neighbour and its outcome.
#[derive(Debug)]
struct Asked {
    peer: NodeId,
    request_id: RequestId,
    range: Range,
    outcome: Option<Result<Report, Reason>>,
}

#[derive(Clone, Copy, Debug)]
struct Neighbour {
    heard: Duration,
    availability: Availability,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Availability {
    /// It accepts requests.
    Alive,
    /// It accepts no more requests but still answers earlier ones.
    Leaving,
    /// It is not expected to answer.
    Lost,
}

/// A process of the overlay.
#[derive(Debug)]
pub struct Overlay {
    config: Config,
    topology: Topology,
    neighbours: BTreeMap<NodeId, Neighbour>,
    waiting: VecDeque<Waiting>,
    flights: BTreeMap<RequestId, Flight>,
    /// The request of each caller, to detect duplicates and to find cancelled requests.
    callers: BTreeMap<Caller, RequestId>,
    /// The active request that each request to a neighbour belongs to.
    questions: BTreeMap<RequestId, RequestId>,
    next: u64,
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
            Input::Message(from, _) if !self.neighbours.contains_key(&from) => {
                self.totals.ignored += 1;
            }
            Input::Message(from, message) => self.receive(from, message, out),
            Input::Unreachable(peer) => self.mark_lost(peer, out),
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
            Input::Request(Request::Worked(request_id, product)) => {
                self.worked(request_id, product, out)
            }
        }
        self.start_queued(out);
        self.assert_invariants();
    }

    fn view(&self) -> View {
        let place = self.topology.place(self.config.me);
        View {
            id: place.name.clone(),
            role: place.role.name(),
            team: place.team.name(),
            active: self.flights.len(),
            active_limit: self.config.active_limit,
            queued: self.waiting.len(),
            queue_limit: self.queue_limit(),
            oldest_wait: self.waiting.front().map_or(Duration::ZERO, |w| self.now - w.arrived),
            totals: self.totals,
            neighbours: (place.neighbours.iter())
                .map(|id| (self.topology.place(*id).name.clone(), self.is_alive(*id)))
                .collect(),
        }
    }
}

impl Overlay {
    /// Creates the state of a new process. RequestIds start at a random number, so that responses to
    /// an earlier incarnation are ignored.
    ///
    /// # Panics
    ///
    /// The process or one of its neighbours is not in the topology.
    pub fn new(config: Config, topology: Topology, random: &mut StdRng) -> Self {
        let presumed = Neighbour { heard: Duration::ZERO, availability: Availability::Alive };
        let neighbours = topology.place(config.me).neighbours.iter();
        let neighbours = neighbours.map(|&id| (id, presumed)).collect::<BTreeMap<_, _>>();
        assert!(neighbours.keys().all(|id| topology.places.contains_key(id)), "known neighbours");
        Self {
            config,
            topology,
            neighbours,
            waiting: VecDeque::new(),
            flights: BTreeMap::new(),
            callers: BTreeMap::new(),
            questions: BTreeMap::new(),
            next: random.random(),
            leaving: false,
            was_full: false,
            totals: Totals::default(),
            now: Duration::ZERO,
        }
    }

    fn role(&self) -> Role {
        self.topology.place(self.config.me).role
    }

    fn queue_limit(&self) -> usize {
        if self.role() == Role::Leader { self.config.queue_limit } else { 0 }
    }

    fn is_alive(&self, peer: NodeId) -> bool {
        self.neighbours.get(&peer).is_some_and(|known| known.availability == Availability::Alive)
    }

    fn request_id(&mut self) -> RequestId {
        self.next = self.next.wrapping_add(1);
        RequestId(self.next)
    }

    // Heartbeats.

    fn check_heartbeats(&mut self, out: &mut Outbox<Self>) {
        out.arm(Timer::Heartbeat, self.config.heartbeat);
        let oldest = self.heartbeat_deadline();
        let silent = self.neighbours.iter().filter(|(_, neighbour)| neighbour.heard < oldest);
        for peer in silent.map(|(&id, _)| id).collect::<Vec<_>>() {
            self.mark_lost(peer, out);
        }
        self.send_heartbeats(out);
    }

    fn send_heartbeats(&self, out: &mut Outbox<Self>) {
        self.neighbours.keys().for_each(|&peer| self.send_heartbeat(peer, out));
    }

    fn send_heartbeat(&self, peer: NodeId, out: &mut Outbox<Self>) {
        let Some(neighbour) = self.neighbours.get(&peer) else { return };
        let message = match self.leaving {
            true => Message::Leaving,
            false => Message::Heartbeat { hears_you: neighbour.heard >= self.heartbeat_deadline() },
        };
        out.send(peer, message);
    }

    /// Returns the time after which a neighbour must have sent a message to count as alive.
    fn heartbeat_deadline(&self) -> Duration {
        self.now.saturating_sub(self.config.patience)
    }

    fn receive(&mut self, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        let neighbour = self.neighbours.get_mut(&from).expect("the sender is a neighbour");
        neighbour.heard = self.now;
        match message {
            Message::Heartbeat { hears_you: true }
                if neighbour.availability == Availability::Alive => {}
            Message::Heartbeat { hears_you: true } => {
                neighbour.availability = Availability::Alive;
                out.notify(Notification::Event(Event::Found(from)));
                // It may still count this process as lost.
                self.send_heartbeat(from, out);
            }
            Message::Leaving if neighbour.availability == Availability::Alive => {
                neighbour.availability = Availability::Leaving;
                out.notify(Notification::Event(Event::Left(from)));
            }
            Message::Leaving => (),
            Message::Heartbeat { hears_you: false } => self.mark_lost(from, out),
            Message::Question { request_id, task, hops } => {
                self.admit(Caller::Peer(from, request_id), task, hops, out);
            }
            Message::Answer { request_id, outcome } => {
                self.answered(from, request_id, outcome, out)
            }
            Message::Cancel(request_id) => self.cancel(Caller::Peer(from, request_id), out),
        }
    }

    /// Marks a neighbour as lost, and all requests to it as failed.
    fn mark_lost(&mut self, peer: NodeId, out: &mut Outbox<Self>) {
        let Some(neighbour) = self.neighbours.get_mut(&peer) else {
            self.totals.ignored += 1;
            return;
        };
        if neighbour.availability == Availability::Lost {
            return;
        }
        neighbour.availability = Availability::Lost;
        out.notify(Notification::Event(Event::Lost(peer)));
        let asked: Vec<_> = self
            .flights
            .values()
            .flat_map(|flight| &flight.asked)
            .filter(|asked| asked.peer == peer && asked.outcome.is_none())
            .map(|asked| asked.request_id)
            .collect();
        for request_id in asked {
            // The neighbour may be alive, with only its responses lost.
            out.send(peer, Message::Cancel(request_id));
            self.answered(peer, request_id, Err(Reason::Unreachable), out);
        }
    }

    // Incoming requests.

    fn admit(&mut self, caller: Caller, task: Task, hops: Vec<NodeId>, out: &mut Outbox<Self>) {
        if self.callers.contains_key(&caller) {
            // This request is a duplicate.
            self.totals.ignored += 1;
            return;
        }
        if hops.contains(&self.config.me) {
            let part = (task.operation != Operation::Process).then(|| task.part.range());
            let missing = Missing { process: self.config.me, reason: Reason::Visited, part };
            self.totals.answered += 1;
            self.totals.missing += 1;
            let report = Report { missing: vec![missing], ..Report::default() };
            self.reply(caller, Ok(report), out);
            return;
        }
        if task.budget.is_zero() {
            self.totals.expired += 1;
            self.reply(caller, Err(Reason::Late), out);
            return;
        }
        let request_id = self.request_id();
        let arrived = self.now;
        let expires = arrived.saturating_add(reserve_response_time(task.budget));
        let waiting = Waiting { request_id, caller, task, hops, arrived, expires };
        if self.flights.len() < self.config.active_limit {
            out.arm(Timer::Expire(request_id), expires - arrived);
            self.callers.insert(caller, request_id);
            self.begin(waiting, out);
        } else if self.waiting.len() < self.queue_limit() && self.fits_in_queue(&waiting) {
            out.arm(Timer::Expire(request_id), expires - arrived);
            self.callers.insert(caller, request_id);
            self.waiting.push_back(waiting);
            if self.waiting.len() == self.queue_limit() && !self.was_full {
                self.was_full = true;
                out.notify(Notification::Event(Event::Full));
            }
        } else {
            self.totals.refused += 1;
            self.reply(caller, Err(Reason::Busy), out);
        }
    }

    fn fits_in_queue(&self, waiting: &Waiting) -> bool {
        let bytes = |waiting: &Waiting| waiting.task.part.bytes.len();
        let held: usize = self.waiting.iter().map(bytes).sum();
        held == 0 || held + bytes(waiting) <= QUEUE_BYTES_LIMIT
    }

    fn begin(&mut self, waiting: Waiting, out: &mut Outbox<Self>) {
        let mut flight = Flight {
            caller: waiting.caller,
            operation: waiting.task.operation,
            arrived: waiting.arrived,
            queued: self.now - waiting.arrived,
            asked_by: waiting.hops.last().copied(),
            asked: Vec::new(),
            pending: 0,
            own: None,
            report: Report::default(),
        };
        let request_id = waiting.request_id;
        if self.role() != Role::Worker {
            self.ask(waiting, &mut flight, out);
        } else {
            flight.own = Some(waiting.task.part.range());
            if waiting.task.operation != Operation::Process {
                flight.pending = 1;
                out.notify(Notification::Work(
                    request_id,
                    waiting.task.operation,
                    waiting.task.part,
                ));
            }
        }
        self.flights.insert(request_id, flight);
        self.respond_if_complete(request_id, out);
    }

    /// Splits a task among the neighbours that serve it.
    fn ask(&mut self, waiting: Waiting, flight: &mut Flight, out: &mut Outbox<Self>) {
        let Waiting { request_id, task, mut hops, expires, .. } = waiting;
        let alive = |id| self.is_alive(id);
        let plan = self.topology.plan(self.config.me, task.teams, &hops, task.detour, alive);
        flight.report.missing = plan.missing;
        flight.report.detours = plan.detours;
        hops.push(self.config.me);
        let weights: Vec<_> = plan.asks.iter().map(|&(_, _, workers)| workers).collect();
        let parts = task.part.split(task.operation, &weights);
        for ((peer, teams, _), part) in plan.asks.into_iter().zip(parts) {
            if part.bytes.is_empty() && !task.part.bytes.is_empty() {
                continue;
            }
            let question = self.request_id();
            self.questions.insert(question, request_id);
            let range = part.range();
            flight.asked.push(Asked { peer, request_id: question, range, outcome: None });
            let task = Task { teams, part, budget: expires - self.now, ..task };
            out.send(peer, Message::Question { request_id: question, task, hops: hops.clone() });
        }
        flight.pending = flight.asked.len();
        if flight.asked.is_empty() && task.operation != Operation::Process {
            self.report_missing_part(&mut flight.report, task.part.range());
        }
    }

    /// Reports a part as missing if no neighbour can process it. The reason is a missing neighbour,
    /// or this process if it has no suitable neighbours.
    fn report_missing_part(&self, report: &mut Report, part: Range) {
        if let Some(missing) = report.missing.first_mut() {
            missing.part = Some(part);
        } else {
            let (process, part) = (self.config.me, Some(part));
            report.missing.push(Missing { process, reason: Reason::Unreachable, part });
        }
    }

    // Responses.

    fn answered(
        &mut self,
        from: NodeId,
        question: RequestId,
        outcome: Result<Report, Reason>,
        out: &mut Outbox<Self>,
    ) {
        let flight = self.questions.get(&question).copied();
        let flight =
            flight.and_then(|request_id| Some((request_id, self.flights.get_mut(&request_id)?)));
        let asked = flight.and_then(|(request_id, flight)| {
            let asked = flight.asked.iter_mut().find(|asked| asked.request_id == question)?;
            (asked.peer == from).then_some((request_id, asked, &mut flight.pending))
        });
        let Some((request_id, asked, pending)) = asked else {
            // The response is late, duplicate, or from the wrong neighbour.
            self.totals.ignored += 1;
            return;
        };
        asked.outcome = Some(outcome);
        *pending -= 1;
        self.questions.remove(&question);
        self.respond_if_complete(request_id, out);
    }

    fn worked(&mut self, request_id: RequestId, product: Product, out: &mut Outbox<Self>) {
        let Some(flight) = self.flights.get_mut(&request_id) else {
            // The request was cancelled or has expired.
            self.totals.ignored += 1;
            return;
        };
        assert_eq!(flight.pending, 1, "a worker waits for its own work alone");
        flight.pending = 0;
        flight.report.produce(product);
        self.respond_if_complete(request_id, out);
    }

    fn respond_if_complete(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        if self.flights.get(&request_id).is_some_and(|flight| flight.pending == 0) {
            let flight = self.flights.remove(&request_id).expect("it is there");
            out.disarm(Timer::Expire(request_id));
            self.callers.remove(&flight.caller);
            let caller = flight.caller;
            self.totals.answered += 1;
            self.totals.total += self.now - flight.arrived;
            self.totals.queued += flight.queued;
            let report = self.report(flight);
            self.totals.missing += report.missing.len() as u64;
            self.reply(caller, Ok(report), out);
        }
    }

    /// Starts queued requests in order while the limit allows it.
    fn start_queued(&mut self, out: &mut Outbox<Self>) {
        while self.flights.len() < self.config.active_limit {
            let Some(waiting) = self.waiting.pop_front() else { break };
            if self.now < waiting.expires {
                self.begin(waiting, out);
            } else {
                // The timer is late because the process was paused.
                out.disarm(Timer::Expire(waiting.request_id));
                self.reject_expired(waiting, out);
            }
        }
        self.was_full &= self.waiting.len() > self.queue_limit() / 2;
    }

    /// Combines the results in the order of the neighbours.
    fn report(&self, flight: Flight) -> Report {
        let place = self.topology.place(self.config.me);
        let mut report = flight.report;
        if place.role != Role::Worker || flight.own.is_some() {
            report.visits.push(Visit {
                process: self.config.me,
                asked_by: flight.asked_by,
                queued: flight.queued,
                total: self.now - flight.arrived,
                part: flight.own,
            });
        }
        if flight.operation == Operation::Process && place.role != Role::Worker {
            report.text = format!("{}|", place.name);
        }
        for asked in flight.asked {
            match asked.outcome.unwrap_or(Err(Reason::Late)) {
                Ok(answer) => report.merge(answer),
                Err(reason) => {
                    let split = flight.operation != Operation::Process;
                    let part = split.then_some(asked.range);
                    report.missing.push(Missing { process: asked.peer, reason, part });
                }
            }
        }
        if flight.operation == Operation::Process && place.role != Role::Leader {
            let text = format!("{}-processed", place.name);
            report.merge(Report { text, ..Report::default() });
        }
        report
    }

    fn reply(&mut self, to: Caller, outcome: Result<Report, Reason>, out: &mut Outbox<Self>) {
        match (to, outcome) {
            (Caller::Peer(peer, request_id), outcome) => {
                out.send(peer, Message::Answer { request_id, outcome });
            }
            (Caller::Local(request_id), Ok(report)) => {
                out.notify(Notification::Answered(request_id, report))
            }
            (Caller::Local(request_id), Err(Reason::Busy)) => {
                out.notify(Notification::Refused(request_id, self.retry_after()));
            }
            (
                Caller::Local(request_id),
                Err(Reason::Late | Reason::Unreachable | Reason::Visited),
            ) => out.notify(Notification::Expired(request_id)),
        }
    }

    /// Estimates the time to process half of all current requests.
    fn retry_after(&self) -> Duration {
        let answered = u32::try_from(self.totals.answered).unwrap_or(u32::MAX).max(1);
        let in_hand = self.totals.total.saturating_sub(self.totals.queued) / answered;
        let ahead = self.flights.len() + self.waiting.len();
        let rounds = ahead.div_ceil(2 * self.config.active_limit.max(1));
        let after = in_hand * u32::try_from(rounds).unwrap_or(u32::MAX);
        after.clamp(MIN_RETRY_DELAY, MAX_RETRY_DELAY)
    }

    // Expired and cancelled requests.

    /// Ends an expired request: a queued one fails, and an active one returns its partial result.
    fn expire(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        if let Some(flight) = self.flights.get_mut(&request_id) {
            if flight.own.is_some() {
                // Our own result is late, so this process counts as missing.
                let (process, part) = (self.config.me, flight.own.take());
                flight.report.missing.push(Missing { process, reason: Reason::Late, part });
            }
            flight.pending = 0;
            self.cancel_pending(request_id, out);
            self.respond_if_complete(request_id, out);
        } else if let Some(index) = self.waiting.iter().position(|w| w.request_id == request_id) {
            let waiting = self.waiting.remove(index).expect("it is there");
            self.reject_expired(waiting, out);
        }
    }

    fn reject_expired(&mut self, waiting: Waiting, out: &mut Outbox<Self>) {
        self.callers.remove(&waiting.caller);
        self.totals.expired += 1;
        self.reply(waiting.caller, Err(Reason::Late), out);
    }

    fn cancel(&mut self, caller: Caller, out: &mut Outbox<Self>) {
        let Some(request_id) = self.callers.remove(&caller) else {
            // The request was already answered.
            self.totals.ignored += 1;
            return;
        };
        self.totals.cancelled += 1;
        out.disarm(Timer::Expire(request_id));
        self.waiting.retain(|waiting| waiting.request_id != request_id);
        self.cancel_pending(request_id, out);
        self.flights.remove(&request_id);
    }

    /// Cancels all pending requests to neighbours.
    fn cancel_pending(&mut self, request_id: RequestId, out: &mut Outbox<Self>) {
        let Some(flight) = self.flights.get(&request_id) else { return };
        for asked in flight.asked.iter().filter(|asked| asked.outcome.is_none()) {
            self.questions.remove(&asked.request_id);
            out.send(asked.peer, Message::Cancel(asked.request_id));
        }
    }

    fn assert_invariants(&self) {
        let (active, queued) = (self.flights.len(), self.waiting.len());
        assert!(active <= self.config.active_limit, "active requests exceed the limit");
        assert!(queued <= self.queue_limit(), "queued requests exceed the limit");
        assert!(
            queued == 0 || active == self.config.active_limit,
            "requests are queued only at the limit"
        );
        assert_eq!(self.callers.len(), active + queued, "each request has a caller");
        assert!(active > 0 || self.questions.is_empty(), "each question belongs to a request");
    }
}

/// Reserves some time, so that the response arrives within the budget.
fn reserve_response_time(budget: Duration) -> Duration {
    budget - (budget / 10).min(Duration::from_millis(25))
}
