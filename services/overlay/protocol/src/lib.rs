//! Scatter-gather over a static overlay network of processes A to F. A request enters at any
//! process and is forwarded to the workers. Their answers are combined into one result, which lists
//! the processes that contributed and those that did not.
//!
//! # Guarantees
//!
//! With all [`Additions`]:
//!
//! - A request ends exactly once, within its timeout: it completes, is rejected or expires.
//! - A process has at most `active_limit` active requests for each team, with at most 32 MiB of
//!   large payloads in all. A leader queues up to `queue_limit` more for each team, with at most
//!   128 MiB in all. Further requests are rejected immediately, and so is a request that fails
//!   later for lack of capacity.
//! - A request never visits a process twice.
//! - A failed or slow neighbor affects only its own contribution, and is named as missing.
//!   That neighbor receives requests again as soon as heartbeats work in both directions.
//! - A slow or long link is not a failure. From 10 Mbit/s and up to a round trip of 200 ms, a large
//!   request delays a small one by at most a second.
//!
//! # Limits
//!
//! Nothing is durable: a process that crashes loses its active requests, and clients see a broken
//! connection. A duplicate message may cause work to be done twice, which doesn't change the
//! result. A neighbor is considered alive until the link to it breaks or the neighbor has been
//! silent for `failure_timeout`. If a payload is so short that a process's part is empty, that
//! process gets no request. If a team had two leaders, its workers would get the request from both.
//!
//! # Files
//!
//! | file | what it contains |
//! |---|---|
//! | `leader_queue.rs` | the spec's algorithm; start here |
//! | `additions.rs`, `additions/` | what Ensemble adds to it, one file for each addition |
//! | `lib.rs` | a process's state, and which function handles each input |
//! | `topology.rs`, `message.rs`, `work.rs`, `view.rs` | the data types |
//! | `compact.rs` | how they are kept short on the wire |

mod additions;
mod compact;
mod leader_queue;
mod message;
mod topology;
mod view;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::{Input, LinkReport, NodeId, Outbox, Protocol, RequestId};
use rand::Rng as _;
use rand::rngs::StdRng;

pub use self::additions::Additions;
use self::additions::heartbeats::Liveness;
use self::additions::pieces::Transfers;
use self::additions::queries::OpenQuery;
pub use self::additions::queries::{QUERY_LIMIT, Query, Route};
use self::leader_queue::{ActiveRequest, NewRequest, Subrequest};
pub use self::message::{Forwarded, Message};
pub use self::topology::{ProcessInfo, Role, Topology};
pub use self::view::{OpenRequest, Totals, View};
pub use self::work::{
    Detour, MAX_TIMEOUT, Missing, Operation, PAYLOAD_LIMIT, Part, Range, Reason, Report,
    SubtreeHash, Task, Team, Teams, Visit, WordCount, WorkResult,
};

/// The configuration of a process.
#[derive(Clone, Debug)]
pub struct Config {
    /// This process in the topology.
    pub me: NodeId,
    /// The maximum number of active requests for each team.
    pub active_limit: usize,
    /// The maximum number of requests that a leader queues for each team.
    pub queue_limit: usize,
    /// Interval between two heartbeats to each neighbor.
    pub heartbeat: Duration,
    /// Time without messages after which a neighbor counts as down.
    pub failure_timeout: Duration,
    /// What runs on top of the spec's algorithm.
    pub additions: Additions,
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
    /// Asks for a slot and a route for a query. The answer is [`Notification::Routed`].
    Query(RequestId, Query),
    /// How many lines of a query have passed, and which teams it is still waiting for.
    QueryProgress(RequestId, (u64, Teams)),
    /// Frees a query's slot, or its place in the queue.
    EndQuery(RequestId),
    /// Asks for [`Notification::Listed`].
    List(RequestId),
}

/// A notification for a local caller.
#[derive(Debug)]
pub enum Notification {
    /// The result of a request.
    Completed(RequestId, Report),
    /// The request was rejected for lack of capacity. Retry after this time.
    Rejected(RequestId, Duration),
    /// The request had no time left when it arrived.
    Expired(RequestId),
    /// Process this part, and return the result with [`Request::WorkDone`].
    Work(RequestId, Operation, Part),
    /// A query may start. Without a route, it was rejected because the queue is full.
    Routed(RequestId, Option<Route>),
    /// The open requests, which are too many for the view.
    Listed(RequestId, Vec<OpenRequest>),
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

/// What the additions know about a neighbor.
#[derive(Debug, Default)]
struct Neighbor {
    liveness: Liveness,
    /// The round trip in the host's latest report.
    round_trip: Option<Duration>,
    transfers: Transfers,
}

/// A process of the overlay.
#[derive(Debug)]
pub struct Overlay {
    config: Config,
    topology: Topology,
    neighbors: BTreeMap<NodeId, Neighbor>,
    queue: VecDeque<NewRequest>,
    active: BTreeMap<RequestId, ActiveRequest>,
    /// The running and queued queries, in the order of their arrival.
    queries: Vec<OpenQuery>,
    /// The size of the active requests' large payloads.
    active_bytes: usize,
    /// The request of each caller, to detect duplicates and to find cancelled requests.
    callers: BTreeMap<Caller, RequestId>,
    /// The active request that each unanswered subrequest belongs to.
    subrequest_owners: BTreeMap<RequestId, RequestId>,
    last_request_id: u64,
    /// The request that arrived last.
    newest_request: Option<RequestId>,
    /// The neighbors that the last step left out of a request.
    skipped: Vec<(RequestId, Missing)>,
    is_leaving: bool,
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

    const USES_HINTS: bool = true;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        self.skipped.clear();
        match input {
            Input::Start | Input::Timeout(Timer::Heartbeat) => self.check_heartbeats(out),
            Input::Message(peer, _) | Input::Unreachable(peer) | Input::Transferring(peer)
                if !self.neighbors.contains_key(&peer) =>
            {
                self.totals.ignored += 1;
            }
            Input::Message(from, message) => self.receive(from, message, out),
            Input::Unreachable(peer) => self.on_unreachable(peer, out),
            // Heartbeats are waiting behind a message that is making progress.
            Input::Transferring(peer) => self.hear(peer),
            Input::Synced(_) => (),
            Input::Timeout(Timer::Expire(id)) => self.expire(id, out),
            Input::Request(Request::Forward(id, task, hops)) => {
                self.on_request(Caller::Local(id), task, hops, out);
            }
            Input::Request(Request::Cancel(id)) => self.cancel(Caller::Local(id), out),
            Input::Request(Request::Leave) => self.leave(out),
            Input::Request(Request::WorkDone(id, result)) => self.on_work_done(id, result, out),
            Input::Request(Request::Query(id, query)) => self.admit_query(id, query, out),
            Input::Request(Request::QueryProgress(id, progress)) => {
                self.on_query_progress(id, progress, out);
            }
            Input::Request(Request::EndQuery(id)) => self.end_query(id, out),
            Input::Request(Request::List(id)) => {
                out.notify(Notification::Listed(id, self.open_requests()));
            }
        }
        self.start_queued(out);
        self.report_full_queue(out);
        self.assert_invariants();
    }

    fn on_resume(&mut self, duration: Duration) {
        for neighbor in self.neighbors.values_mut() {
            neighbor.liveness.last_heard += duration;
        }
    }

    fn set_links(&mut self, report: &LinkReport) {
        for (peer, neighbor) in &mut self.neighbors {
            neighbor.round_trip = report.round_trips.get(peer).copied();
        }
    }

    fn view(&self) -> View {
        let info = self.topology.process(self.config.me);
        View {
            id: info.name.clone(),
            role: info.role,
            team: info.team.name().into(),
            host: info.host,
            active: self.active_load().highest(),
            active_limit: self.config.active_limit,
            queued: self.queued_load().highest(),
            queue_limit: self.queue_limit(),
            oldest_wait: self
                .queue
                .front()
                .map_or(Duration::ZERO, |oldest| self.now - oldest.arrived),
            totals: self.totals,
            neighbors: (info.neighbors.iter())
                .map(|id| (self.topology.process(*id).name.clone(), self.is_alive(*id)))
                .collect(),
            queries: self.open_queries().filter(|query| !query.is_queued).collect(),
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
        let neighbors = topology.process(config.me).neighbors.iter();
        let neighbors: BTreeMap<_, _> = neighbors.map(|&id| (id, Neighbor::default())).collect();
        assert!(
            neighbors.keys().all(|id| topology.processes.contains_key(id)),
            "every neighbor must be in the topology"
        );
        Self {
            config,
            topology,
            neighbors,
            queue: VecDeque::new(),
            active: BTreeMap::new(),
            queries: Vec::new(),
            active_bytes: 0,
            callers: BTreeMap::new(),
            subrequest_owners: BTreeMap::new(),
            last_request_id: random.random(),
            newest_request: None,
            skipped: Vec::new(),
            is_leaving: false,
            was_full: false,
            totals: Totals::default(),
            now: Duration::ZERO,
        }
    }

    /// Returns the active request that a subrequest is a part of.
    pub fn owner(&self, subrequest: RequestId) -> Option<RequestId> {
        self.subrequest_owners.get(&subrequest).copied()
    }

    /// Returns the id that this process gave to the request that arrived last.
    pub fn newest_request(&self) -> Option<RequestId> {
        self.newest_request
    }

    /// Returns the neighbors that the last step did not forward a request to, with that request.
    pub fn skipped(&self) -> &[(RequestId, Missing)] {
        &self.skipped
    }

    fn receive(&mut self, from: NodeId, message: Message, out: &mut Outbox<Self>) {
        self.hear(from);
        match message {
            Message::Request(request) if !request.is_in_bounds() => self.totals.ignored += 1,
            Message::Request(request) => self.on_forwarded(from, request, out),
            Message::Response { request_id, outcome } => {
                self.on_response(from, request_id, outcome, out);
            }
            Message::Cancel(id) => {
                self.discard_pieces(from, id);
                self.cancel(Caller::Peer(from, id), out);
            }
            Message::Heartbeat { two_way } => {
                self.on_heartbeat(from, two_way, out);
                // If all pieces in flight were lost, no acknowledgment will trigger the next one.
                self.send_pieces(from, out);
            }
            Message::Leaving => self.on_leaving(from, out),
            Message::Piece { request_id, offset, bytes } => {
                self.on_piece(from, (request_id, offset), bytes, out);
            }
            Message::PieceReceived { request_id, offset } => {
                self.on_piece_received(from, (request_id, offset), out);
            }
        }
    }

    /// Takes on a neighbor's request, whose payload has arrived.
    fn accept(&mut self, from: NodeId, request: Forwarded, out: &mut Outbox<Self>) {
        let Forwarded { id, task, hops, .. } = request;
        self.on_request(Caller::Peer(from, id), task, hops, out);
    }

    /// Passes a request to the algorithm, unless it is a duplicate or has no time left.
    fn on_request(
        &mut self,
        caller: Caller,
        task: Task,
        hops: Vec<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        if self.callers.contains_key(&caller) {
            self.totals.ignored += 1;
        } else if task.timeout.is_zero() && self.config.additions.deadlines {
            self.respond(caller, Err(Reason::TimedOut), out);
        } else {
            let id = self.next_request_id();
            self.newest_request = Some(id);
            self.admit(NewRequest { id, caller, task, hops, arrived: self.now }, out);
        }
    }

    /// Counts a request's outcome, and sends it to a neighbor or to a local client.
    fn respond(&mut self, to: Caller, outcome: Result<Report, Reason>, out: &mut Outbox<Self>) {
        let is_overload = outcome.as_ref().is_ok_and(Report::lacks_capacity);
        let outcome = if is_overload { Err(Reason::Busy) } else { outcome };
        self.totals.count(&outcome);
        match (to, outcome) {
            (Caller::Peer(peer, request_id), outcome) => {
                out.send(peer, Message::Response { request_id, outcome });
            }
            (Caller::Local(id), Ok(report)) => out.notify(Notification::Completed(id, report)),
            (Caller::Local(id), Err(Reason::Busy)) => {
                out.notify(Notification::Rejected(id, self.retry_after()));
            }
            (Caller::Local(id), Err(_)) => out.notify(Notification::Expired(id)),
        }
    }

    /// Finds a subrequest that is waiting for this neighbor, with its request's id and operation.
    fn unanswered(
        &mut self,
        peer: NodeId,
        id: RequestId,
    ) -> Option<(RequestId, Operation, &mut Subrequest)> {
        let owner = self.owner(id)?;
        let active = self.active.get_mut(&owner)?;
        let subrequest = active.subrequests.iter_mut().find(|sent| sent.id == id)?;
        (subrequest.peer == peer).then_some((owner, active.operation, subrequest))
    }

    fn unanswered_by(&self, peer: NodeId) -> Vec<RequestId> {
        let unanswered = self.active.values().flat_map(ActiveRequest::unanswered);
        unanswered.filter(|sent| sent.peer == peer).map(|sent| sent.id).collect()
    }

    fn neighbor(&mut self, peer: NodeId) -> &mut Neighbor {
        self.neighbors.get_mut(&peer).expect("the process is a neighbor")
    }

    fn role(&self) -> Role {
        self.topology.process(self.config.me).role
    }

    fn queue_limit(&self) -> usize {
        if self.role() == Role::Leader { self.config.queue_limit } else { 0 }
    }

    fn next_request_id(&mut self) -> RequestId {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        RequestId(self.last_request_id)
    }

    fn assert_invariants(&self) {
        let active = self.active.len();
        let queued = self.queue.len();
        let limit = self.config.active_limit;
        assert!(
            active <= limit || self.active_load().highest() <= limit,
            "active requests exceed the limit"
        );
        assert!(
            queued <= self.queue_limit() || self.queued_load().highest() <= self.queue_limit(),
            "queued requests exceed the limit"
        );
        assert!(self.next_in_queue().is_none(), "requests are queued only at a limit");
        assert_eq!(self.callers.len(), active + queued, "each request has a caller");
        assert!(active > 0 || self.active_bytes == 0, "a request that ends frees its memory");
        assert!(
            active > 0 || self.subrequest_owners.is_empty(),
            "each subrequest belongs to a request"
        );
    }
}
