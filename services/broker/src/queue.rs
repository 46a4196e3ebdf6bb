//! Assigns requests to workers, without any I/O.
//!
//! Clients are served round robin (fair queuing), and each request goes to the least busy worker
//! for its service. When a worker dies or stalls, its requests are retried on other workers, so a
//! request may be processed more than once and must be idempotent. The client still gets exactly
//! one reply, which is either the fastest worker's or an error.

mod sample;
mod slow_link;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::sample::Sample;
use self::sample::{COMPLETED_LIMIT, Completion};
use crate::outbox::MESSAGE_OVERHEAD;
use crate::zmtp::size;

/// A worker prefetches as many requests as it has completed in the last `PREFETCH_PERIOD`. So a
/// fast worker never waits for the next request, and at most one waits behind a slow worker.
const PREFETCH_PERIOD: Duration = Duration::from_millis(10);
/// The maximum number of requests that a worker prefetches.
const PREFETCH_LIMIT: usize = 250;
/// Nothing is prefetched behind a request of this many bytes, which takes a second at 2 Mbit/s.
const BLOCKING_BYTES: usize = 256 << 10;
/// The server stops reading from a client that has this many pending requests.
const CLIENT_LIMIT: usize = 1000;
/// A request fails as a poison message after this many workers died while processing it.
const MAX_WORKER_DEATHS: u8 = 3;
/// Longer service names are truncated to this many bytes.
const MAX_SERVICE_NAME_BYTES: usize = 100;

/// Identifies a connection.
pub(crate) type PeerId = u64;
/// Identifies a request. Ids ascend in order of arrival.
pub(crate) type RequestId = u64;

/// Each field is documented as a setting in `role.rs`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    pub(crate) max_message_bytes: usize,
    pub(crate) max_queue_bytes: usize,
    pub(crate) request_timeout: Duration,
    pub(crate) stall_timeout: Duration,
}

/// The destination of a reply: the client that sent the request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReturnAddress {
    pub(crate) peer: PeerId,
    /// The reply envelope. `None` for a legacy client, whose reply is published.
    pub(crate) envelope: Option<Vec<Bytes>>,
}

/// A message that the broker must send.
#[derive(Debug, PartialEq)]
pub(crate) enum Effect {
    Assign(PeerId, RequestId, Vec<Bytes>),
    Reply(RequestId, ReturnAddress, Vec<Bytes>),
    /// Replies with an error from the broker.
    Fail(RequestId, ReturnAddress, String),
}

#[derive(Debug)]
struct Request {
    return_address: ReturnAddress,
    body: Vec<Bytes>,
    /// The memory that the request needs.
    bytes: usize,
    arrived: Duration,
    /// The time that doesn't count toward its timeout: see `queue/slow_link.rs`.
    transfer_time: Duration,
    worker_deaths: u8,
    /// The number of backup executions, started on idle workers because another one stalled.
    backups: u32,
    /// No further backup starts before this time.
    next_backup: Duration,
}

impl Request {
    fn service(&self) -> &[u8] {
        service_name(&self.body)
    }

    /// Whether a worker has died or stalled while processing it, so that another one gets it.
    fn is_retried(&self) -> bool {
        self.worker_deaths > 0 || self.backups > 0
    }
}

#[derive(Debug, Default)]
struct Worker {
    name: String,
    service: Bytes,
    /// The assigned requests. The worker is processing the first; the rest are prefetched. Other
    /// workers may have completed some of them.
    requests: VecDeque<RequestId>,
    /// When the worker started its current request, plus the time spent on transfers since then.
    started: Duration,
    /// The times of its latest replies.
    replies: VecDeque<Duration>,
    /// The value of [`Queue::turn`] when it last got a request.
    last_turn: u64,
    /// Whether it has spent more than the stall timeout on its current request.
    is_stalled: bool,
    /// The size of the last request that it got.
    last_request_bytes: usize,
    /// The bytes of large messages that have earned it credit since its last reply.
    transferred: usize,
    /// How much longer its timeouts are paused: see `queue/slow_link.rs`.
    credit: Duration,
}

impl Worker {
    /// Whether the worker has sent at least as many recent replies as it has requests.
    fn has_room(&self, now: Duration) -> bool {
        let Some(prefetched) = self.requests.len().checked_sub(1) else { return true };
        if BLOCKING_BYTES <= self.last_request_bytes {
            return false;
        }
        self.replies.iter().nth_back(prefetched).is_some_and(|&time| now < time + PREFETCH_PERIOD)
    }
}

/// The pending requests of one client.
#[derive(Debug, Default)]
struct Backlog {
    requests: BTreeSet<RequestId>,
    bytes: usize,
}

/// The requests of one service that are not assigned to a worker.
#[derive(Debug, Default)]
struct ServiceQueue {
    requests: BTreeSet<(PeerId, RequestId)>,
    last_client: PeerId,
}

impl ServiceQueue {
    /// Takes the oldest request of the next client, round robin.
    fn pop(&mut self) -> Option<RequestId> {
        let next = self.requests.range((self.last_client + 1, 0)..).next();
        let (client, id) = *next.or(self.requests.first())?;
        self.requests.remove(&(client, id));
        self.last_client = client;
        Some(id)
    }
}

/// The state that the queue reports to the console, the metrics and the checks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// The number of workers of each service.
    pub workers: BTreeMap<String, usize>,
    /// Workers that make no progress.
    pub stalled_workers: usize,
    /// Requests received since the start.
    pub received: u64,
    /// Requests that got the reply of a worker.
    pub succeeded: u64,
    /// Requests that got an error from the broker.
    pub failed: u64,
    /// Requests that were reassigned from a dead or stalled worker.
    pub retried: u64,
    /// Requests that wait for a worker.
    pub waiting: usize,
    /// Requests that are assigned to a worker.
    pub assigned: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    limits: Limits,
    /// Boxed, because removing the oldest entry shifts all the others in its tree node.
    requests: BTreeMap<RequestId, Box<Request>>,
    /// The memory that all requests need.
    bytes: usize,
    backlogs: BTreeMap<PeerId, Backlog>,
    waiting: BTreeMap<Bytes, ServiceQueue>,
    workers: BTreeMap<PeerId, Worker>,
    /// Counts the assignments.
    turn: u64,
    last_tick: Duration,
    view: View,
    /// The latest completions, so that the console also sees requests that end between two views.
    completed: VecDeque<Completion>,
    /// Messages that the owner of the queue must take and send, in order.
    pub(crate) effects: Vec<Effect>,
    /// Events that the owner of the queue must take and publish.
    pub(crate) events: Vec<String>,
}

/// Returns the service name of a request, which is its first word.
pub(crate) fn service_name(body: &[Bytes]) -> &[u8] {
    let Some(line) = body.first() else { return &[] };
    let word =
        line.iter().take(MAX_SERVICE_NAME_BYTES).take_while(|byte| !byte.is_ascii_whitespace());
    &line[..word.count()]
}

impl Queue {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Adds a request. A full queue rejects requests of the client with the largest backlog.
    pub(crate) fn request(
        &mut self,
        now: Duration,
        return_address: ReturnAddress,
        body: Vec<Bytes>,
    ) -> RequestId {
        self.view.received += 1;
        let id = self.view.received;
        let service = Bytes::copy_from_slice(service_name(&body));
        let bytes =
            size(&body) + return_address.envelope.as_deref().map_or(0, size) + MESSAGE_OVERHEAD;
        let backlog = self.backlogs.entry(return_address.peer).or_default();
        backlog.requests.insert(id);
        backlog.bytes += bytes;
        self.bytes += bytes;
        let waiting = match self.waiting.get_mut(&service) {
            Some(waiting) => waiting,
            None => self.waiting.entry(service.clone()).or_default(),
        };
        waiting.requests.insert((return_address.peer, id));
        let request = Request {
            return_address,
            body,
            bytes,
            arrived: now,
            transfer_time: Duration::ZERO,
            worker_deaths: 0,
            backups: 0,
            next_backup: now,
        };
        self.requests.insert(id, Box::new(request));
        while self.bytes > self.limits.max_queue_bytes {
            let largest = self.backlogs.values().max_by_key(|backlog| backlog.bytes);
            let newest =
                *largest.and_then(|backlog| backlog.requests.last()).expect("the queue is full");
            let limit = self.limits.max_queue_bytes;
            let reason =
                anyhow!("the broker is full (BROKER_MAX_QUEUE_BYTES={limit}); retry later");
            self.finish(newest, Err(reason));
        }
        self.assign(now, &service);
        id
    }

    /// Replies with an error instead of adding the request.
    pub(crate) fn reject(&mut self, return_address: ReturnAddress, reason: &anyhow::Error) {
        self.view.received += 1;
        self.view.failed += 1;
        self.effects.push(Effect::Fail(self.view.received, return_address, format!("{reason:#}")));
    }

    /// Adds a worker. `ready` is its first reply: its service name, and optionally its own name.
    pub(crate) fn join(&mut self, now: Duration, peer: PeerId, ready: Bytes) {
        let service = Bytes::copy_from_slice(service_name(std::slice::from_ref(&ready)));
        let name = match String::from_utf8_lossy(&ready).split_whitespace().nth(1) {
            Some(name) => format!("{name:.100}"),
            None => peer.to_string(),
        };
        self.events.push(format!("adds worker {name} for {}", String::from_utf8_lossy(&service)));
        let worker = Worker { name, service: service.clone(), ..Worker::default() };
        self.workers.entry(peer).or_insert(worker);
        self.assign(now, &service);
    }

    /// Removes a peer. If it was a worker, requeues its requests.
    pub(crate) fn leave(&mut self, now: Duration, peer: PeerId) {
        let Some(Worker { name, service, requests, .. }) = self.workers.remove(&peer) else {
            return;
        };
        self.events.push(match requests.front() {
            Some(id) => format!("has lost worker {name}, which was processing request {id}"),
            None => format!("has lost worker {name}, which was idle"),
        });
        if let Some(&id) = requests.front()
            && let Some(request) = self.requests.get_mut(&id)
        {
            request.worker_deaths += 1;
            if request.worker_deaths >= MAX_WORKER_DEATHS {
                self.finish(id, Err(anyhow!("several workers died while processing this request")));
            }
        }
        requests.into_iter().for_each(|id| self.requeue(id));
        self.assign(now, &service);
    }

    /// Handles a worker's reply to its current request. An error explains why the reply is
    /// unusable.
    pub(crate) fn on_reply(
        &mut self,
        now: Duration,
        peer: PeerId,
        id: RequestId,
        reply: anyhow::Result<Vec<Bytes>>,
    ) {
        let Some(worker) = self.workers.get_mut(&peer) else { return };
        if worker.requests.front() != Some(&id) {
            return;
        }
        worker.requests.pop_front();
        if let Some(request) = self.requests.get(&id) {
            if self.completed.len() == COMPLETED_LIMIT {
                self.completed.pop_front();
            }
            let client = request.return_address.peer;
            self.completed.push_back(Completion { id, client, worker: peer });
        } else if worker.is_stalled {
            self.events.push(format!("drops the late reply of {} to request {id}", worker.name));
        }
        worker.started = now;
        worker.is_stalled = false;
        worker.transferred = 0;
        if worker.replies.len() == PREFETCH_LIMIT {
            worker.replies.pop_front();
        }
        worker.replies.push_back(now);
        let service = worker.service.clone();
        self.finish(id, reply);
        self.assign(now, &service);
    }

    /// Sends the reply to a request, unless it already has one.
    pub(crate) fn finish(&mut self, id: RequestId, reply: anyhow::Result<Vec<Bytes>>) {
        let Some(request) = self.requests.remove(&id) else { return };
        let Request { return_address, body, bytes, .. } = *request;
        if let Some(waiting) = self.waiting.get_mut(service_name(&body)) {
            waiting.requests.remove(&(return_address.peer, id));
        }
        self.bytes -= bytes;
        let backlog = self.backlogs.get_mut(&return_address.peer).expect("it has this request");
        backlog.requests.remove(&id);
        backlog.bytes -= bytes;
        if backlog.requests.is_empty() {
            self.backlogs.remove(&return_address.peer);
        }
        self.view.succeeded += u64::from(reply.is_ok());
        self.view.failed += u64::from(reply.is_err());
        self.effects.push(match reply {
            Ok(frames) => Effect::Reply(id, return_address, frames),
            Err(reason) => Effect::Fail(id, return_address, format!("{reason:#}")),
        });
    }

    /// Fails all pending requests.
    pub(crate) fn fail_all(&mut self, reason: &str) {
        while let Some(&id) = self.requests.keys().next() {
            self.finish(id, Err(anyhow!("{reason}")));
        }
    }

    /// Fails expired requests, and detects stalled workers. Call it several times per second.
    pub(crate) fn tick(&mut self, now: Duration) {
        let Limits { request_timeout, stall_timeout, .. } = self.limits;
        self.pause_timeouts_for_transfers(now);
        let expired = self
            .requests
            .iter()
            .take_while(|(_, request)| now >= request.arrived + request_timeout)
            .filter(|(_, request)| {
                now >= request.arrived + request_timeout + request.transfer_time
            });
        for id in expired.map(|(&id, _)| id).collect::<Vec<_>>() {
            let reason = self.explain_timeout(id);
            self.finish(id, Err(reason));
        }
        self.waiting.retain(|_, waiting| !waiting.requests.is_empty());
        let mut prefetched = Vec::new();
        let mut services = BTreeSet::new();
        for worker in self.workers.values_mut() {
            if !worker.requests.is_empty() && now >= worker.started + stall_timeout {
                if !worker.is_stalled {
                    self.events.push(format!(
                        "marks {} as stalled; the next idle worker gets request {} too",
                        worker.name, worker.requests[0]
                    ));
                    prefetched.extend(worker.requests.iter().skip(1).copied());
                }
                worker.is_stalled = true;
                services.insert(worker.service.clone());
            }
        }
        prefetched.into_iter().for_each(|id| self.requeue(id));
        services.iter().for_each(|service| self.assign(now, service));
    }

    /// Requeues a request, unless it is complete or another worker will process it.
    fn requeue(&mut self, id: RequestId) {
        let Some(request) = self.requests.get(&id) else { return };
        let will_process = |worker: &Worker| {
            if worker.is_stalled {
                worker.requests.front() == Some(&id)
            } else {
                worker.requests.contains(&id)
            }
        };
        if !self.workers.values().any(will_process) {
            let waiting =
                self.waiting.entry(Bytes::copy_from_slice(request.service())).or_default();
            self.view.retried +=
                u64::from(waiting.requests.insert((request.return_address.peer, id)));
        }
    }

    /// Assigns waiting requests to the least busy workers. Equally busy ones take turns.
    fn assign(&mut self, now: Duration, service: &Bytes) {
        loop {
            let workers = self.workers.iter().filter(|(_, worker)| worker.service == service);
            let available = workers.filter(|(_, worker)| worker.has_room(now));
            let least_busy =
                available.min_by_key(|(_, worker)| (worker.requests.len(), worker.last_turn));
            let Some((&peer, worker)) = least_busy else { return };
            let is_idle = worker.requests.is_empty();
            let id = match self.waiting.get_mut(service).and_then(ServiceQueue::pop) {
                None if is_idle => self.start_backup(now, service),
                id => id,
            };
            let Some(id) = id else { return };
            let worker = self.workers.get_mut(&peer).expect("it was just found");
            if is_idle {
                worker.started = now;
                worker.credit = Duration::ZERO;
            }
            worker.requests.push_back(id);
            self.turn += 1;
            worker.last_turn = self.turn;
            let request = &self.requests[&id];
            worker.last_request_bytes = request.bytes;
            if request.is_retried() {
                self.events.push(format!("retries request {id} on worker {}", worker.name));
            }
            self.effects.push(Effect::Assign(peer, id, request.body.clone()));
        }
    }

    /// Returns a stalled worker's request for a backup execution. A long job looks like a stall, so
    /// backups use only idle workers, and the interval between them doubles.
    fn start_backup(&mut self, now: Duration, service: &Bytes) -> Option<RequestId> {
        let stalled =
            self.workers.values().filter(|worker| worker.is_stalled && worker.service == service);
        let is_due = |id: &RequestId| {
            self.requests.get(id).is_some_and(|request| request.next_backup <= now)
        };
        let id =
            stalled.filter_map(|worker| worker.requests.front().copied()).filter(is_due).min()?;
        let request = self.requests.get_mut(&id)?;
        request.backups += 1;
        request.next_backup = now + self.limits.stall_timeout * (1 << request.backups.min(16));
        self.view.retried += 1;
        Some(id)
    }

    /// A request that has only waited behind others is a sign of overload, not of a missing worker.
    fn explain_timeout(&self, id: RequestId) -> anyhow::Error {
        let request = &self.requests[&id];
        let key = (request.return_address.peer, id);
        let queue = self.waiting.get(request.service());
        let is_waiting = queue.is_some_and(|queue| queue.requests.contains(&key));
        let service = String::from_utf8_lossy(request.service());
        let within =
            format!("within BROKER_REQUEST_TIMEOUT_MS={}", self.limits.request_timeout.as_millis());
        if is_waiting && self.has_healthy_worker(request.service()) {
            anyhow!("the workers for {service:?} are too busy to reply {within}; retry later")
        } else {
            anyhow!("no worker for {service:?} replied {within}; check that one is running")
        }
    }

    /// Whether a client is within its share of the queue.
    pub(crate) fn has_room_for(&self, client: PeerId) -> bool {
        self.backlogs.get(&client).is_none_or(|backlog| {
            backlog.requests.len() < CLIENT_LIMIT && backlog.bytes < self.limits.max_queue_bytes / 4
        })
    }

    /// Whether a request has no reply yet.
    pub(crate) fn is_pending(&self, id: RequestId) -> bool {
        self.requests.contains_key(&id)
    }

    /// Whether a worker of this service is connected.
    pub(crate) fn has_worker(&self, service: &[u8]) -> bool {
        self.workers.values().any(|worker| worker.service == service)
    }

    /// Whether a worker of this service is connected and makes progress.
    pub(crate) fn has_healthy_worker(&self, service: &[u8]) -> bool {
        self.workers.values().any(|worker| worker.service == service && !worker.is_stalled)
    }

    /// Whether a worker makes progress on its requests, or `None` if it has none.
    pub(crate) fn makes_progress(&self, worker: PeerId) -> Option<bool> {
        let worker = self.workers.get(&worker).filter(|worker| !worker.requests.is_empty())?;
        Some(!worker.is_stalled)
    }

    /// Returns the pending requests of this service.
    pub(crate) fn pending(&self, service: &[u8]) -> impl Iterator<Item = (RequestId, &[Bytes])> {
        let requests =
            self.requests.iter().filter(move |(_, request)| request.service() == service);
        requests.map(|(&id, request)| (id, &request.body[..]))
    }

    /// A service that has requests, but no worker that makes progress.
    pub(crate) fn service_without_worker(&self) -> Option<String> {
        let mut services = self.waiting.iter().filter(|(_, queue)| !queue.requests.is_empty());
        let (service, _) = services.find(|(service, _)| !self.has_healthy_worker(service))?;
        Some(service.escape_ascii().to_string())
    }

    pub(crate) fn view(&self) -> View {
        let mut view = self.view.clone();
        view.waiting = self.waiting.values().map(|waiting| waiting.requests.len()).sum();
        view.assigned = self.requests.len() - view.waiting;
        for worker in self.workers.values() {
            *view.workers.entry(String::from_utf8_lossy(&worker.service).into()).or_default() += 1;
            view.stalled_workers += usize::from(worker.is_stalled);
        }
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;
    const LIMITS: Limits = Limits {
        max_message_bytes: 1 << 16,
        max_queue_bytes: 1 << 20,
        request_timeout: Duration::from_secs(30),
        stall_timeout: Duration::from_secs(3),
    };
    const STALL: Duration = LIMITS.stall_timeout;

    fn client(peer: PeerId) -> ReturnAddress {
        ReturnAddress { peer, envelope: Some(vec![Bytes::new()]) }
    }

    fn frames(text: &'static str) -> Vec<Bytes> {
        vec![text.into()]
    }

    /// A queue with workers for `gcd`, numbered from 1.
    fn with_workers(count: PeerId) -> Queue {
        let mut queue = Queue::new(LIMITS);
        (1..=count).for_each(|worker| queue.join(START, worker, "gcd".into()));
        queue
    }

    /// Takes all effects, and returns the assignments among them.
    fn take_assignments(queue: &mut Queue) -> Vec<(PeerId, RequestId)> {
        let assignments = queue.effects.drain(..).filter_map(|effect| match effect {
            Effect::Assign(worker, id, _) => Some((worker, id)),
            Effect::Reply(..) | Effect::Fail(..) => None,
        });
        assignments.collect()
    }

    #[test]
    fn requests_go_to_the_least_busy_worker_of_their_service() {
        let mut queue = Queue::new(LIMITS);
        queue.request(START, client(9), frames("gcd 1 2"));
        for (worker, service) in [(1, "isprime"), (2, "gcd"), (3, "isprime")] {
            queue.join(START, worker, service.into());
        }
        for _ in 0..2 {
            queue.request(START, client(9), frames("isprime 7"));
        }
        assert_eq!(take_assignments(&mut queue), [(2, 1), (1, 2), (3, 3)]);
        // Only the first reply of the assigned worker counts.
        for (worker, text) in [(8, "no"), (3, "no"), (1, "7 is prime"), (1, "twice")] {
            queue.on_reply(START, worker, 2, Ok(frames(text)));
        }
        assert_eq!(queue.effects, [Effect::Reply(2, client(9), frames("7 is prime"))]);
    }

    #[test]
    fn idle_workers_take_turns() {
        let mut queue = with_workers(3);
        for worker in [1, 2, 3, 1] {
            let id = queue.request(START, client(9), frames("gcd 4 6"));
            assert_eq!(take_assignments(&mut queue), [(worker, id)]);
            queue.on_reply(START, worker, id, Ok(frames("2")));
        }
    }

    #[test]
    fn requests_of_a_dead_worker_are_retried_on_others() {
        let mut queue = with_workers(1);
        queue.request(START, client(9), frames("gcd poison"));
        queue.request(START, client(9), frames("gcd 4 6"));
        for worker in 2..5 {
            queue.leave(START, worker - 1);
            queue.join(START, worker, "gcd".into());
        }
        let error =
            Effect::Fail(1, client(9), "several workers died while processing this request".into());
        assert!(queue.effects.contains(&error), "{queue:?}");
        assert_eq!(take_assignments(&mut queue), [(1, 1), (2, 1), (3, 1), (4, 2)]);
        let View { waiting, assigned, failed, retried, .. } = queue.view();
        assert_eq!((waiting, assigned, failed, retried), (0, 1, 1, 2));
    }

    #[test]
    fn idle_worker_completes_all_requests_of_a_stalled_one_once() {
        let mut queue = with_workers(1);
        for _ in 0..3 {
            queue.request(START, client(9), frames("gcd 4 6"));
        }
        assert_eq!(take_assignments(&mut queue), [(1, 1)], "a new worker prefetches nothing");
        queue.on_reply(START, 1, 1, Ok(frames("2")));
        assert_eq!(take_assignments(&mut queue), [(1, 2), (1, 3)], "a fast one does");
        queue.join(START, 2, "gcd".into());
        queue.tick(STALL - Duration::from_millis(1));
        assert_eq!(queue.effects, []);
        queue.tick(STALL);
        assert_eq!(take_assignments(&mut queue), [(2, 3)]);
        queue.on_reply(STALL, 2, 3, Ok(frames("2")));
        assert_eq!(take_assignments(&mut queue), [(2, 2)]);
        queue.on_reply(STALL, 2, 2, Ok(frames("2")));
        queue.on_reply(STALL, 1, 2, Ok(frames("late")));
        assert_eq!(queue.effects, [Effect::Reply(2, client(9), frames("2"))]);
    }

    #[test]
    fn takeover_is_reported_with_the_names_of_the_workers() {
        let mut queue = Queue::new(LIMITS);
        queue.join(START, 1, "gcd first".into());
        queue.join(START, 2, "gcd".into());
        queue.request(START, client(9), frames("gcd 4 6"));
        queue.leave(START, 1);
        let lost = "has lost worker first, which was processing request 1";
        assert_eq!(queue.events[2..], [lost, "retries request 1 on worker 2"]);
    }

    #[test]
    fn long_job_occupies_few_workers() {
        let mut queue = with_workers(10);
        queue.request(START, client(9), frames("gcd long"));
        (0..30).for_each(|second| queue.tick(Duration::from_secs(second)));
        assert_eq!(take_assignments(&mut queue).len(), 4, "after 0, 3, 9 and 21 s");
    }

    /// Moves this many bytes in each second. Returns the seconds until the worker counts as
    /// stalled, and until its request fails.
    fn timeouts_during_transfer(bytes_in: fn(u64) -> usize) -> (u64, u64) {
        let mut queue = Queue::new(Limits { max_message_bytes: 10_000_000, ..LIMITS });
        queue.join(START, 1, "gcd".into());
        queue.request(START, client(9), frames("gcd large"));
        let mut views = (1..1000).map(|second| {
            queue.on_transfer(1, bytes_in(second));
            queue.tick(Duration::from_secs(second));
            (second, queue.view())
        });
        let (stalled, _) = views.find(|(_, view)| view.stalled_workers == 1).unwrap();
        let (failed, _) = views.find(|(_, view)| view.failed == 1).unwrap();
        (stalled, failed)
    }

    #[test]
    fn timeouts_are_paused_while_a_large_message_moves_but_not_forever() {
        let after = |last_second: u64| {
            let paused = last_second - 1 + slow_link::MAX_CREDIT.as_secs();
            (paused + 3, paused + 30)
        };
        let interrupted = |second| if second <= 40 { 250_000 } else { 0 };
        assert_eq!(timeouts_during_transfer(interrupted), after(40));
        assert_eq!(timeouts_during_transfer(|_| 250_000), after(80), "an endless reply");
        assert_eq!(timeouts_during_transfer(|_| 100), (4, 31), "a trickle");
    }

    #[test]
    fn nothing_is_prefetched_behind_a_large_request() {
        let mut queue = with_workers(1);
        queue.request(START, client(9), frames("gcd 4 6"));
        queue.request(START, client(9), vec!["gcd".into(), vec![0; BLOCKING_BYTES].into()]);
        queue.request(START, client(9), frames("gcd 4 6"));
        queue.on_reply(START, 1, 1, Ok(frames("2")));
        assert_eq!(take_assignments(&mut queue), [(1, 1), (1, 2)]);
    }

    #[test]
    fn requests_without_a_worker_fail_after_the_deadline() {
        let mut queue = Queue::new(LIMITS);
        queue.request(START, client(9), frames("gcd 4 6"));
        queue.tick(LIMITS.request_timeout - Duration::from_millis(1));
        assert_eq!(queue.effects, []);
        queue.tick(LIMITS.request_timeout);
        assert!(queue.waiting.is_empty(), "clients can invent any number of service names");
        queue.join(LIMITS.request_timeout, 1, "gcd".into());
        let [Effect::Fail(_, _, reason)] = &queue.effects[..] else { panic!("{queue:?}") };
        assert!(reason.contains("BROKER_REQUEST_TIMEOUT_MS=30000"), "{reason}");
    }

    #[test]
    fn request_that_expires_behind_others_is_rejected_as_overload() {
        let mut queue = with_workers(1);
        for _ in 0..4 {
            queue.request(START, client(9), frames("gcd 4 6"));
        }
        queue.on_reply(LIMITS.request_timeout, 1, 1, Ok(frames("2")));
        queue.tick(LIMITS.request_timeout);
        let is_overload = queue.effects.iter().filter_map(|effect| match effect {
            Effect::Fail(_, _, reason) => Some(reason.contains("too busy")),
            Effect::Assign(..) | Effect::Reply(..) => None,
        });
        // The worker has two of the requests.
        assert_eq!(is_overload.collect::<Vec<_>>(), [false, false, true]);
    }

    #[test]
    fn flooding_client_neither_delays_nor_displaces_another() {
        let mut queue = with_workers(1);
        while queue.view.failed == 0 {
            queue.request(START, client(8), frames("gcd 4 6"));
        }
        assert!(!queue.has_room_for(8) && queue.has_room_for(9));
        queue.effects.clear();
        let id = queue.request(START, client(9), frames("gcd 4 6"));
        let [Effect::Fail(_, return_address, reason)] = &queue.effects[..] else {
            panic!("{queue:?}")
        };
        assert!(return_address.peer == 8 && reason.contains("BROKER_MAX_QUEUE_BYTES"), "{reason}");
        queue.on_reply(START, 1, 1, Ok(frames("2")));
        assert_eq!(take_assignments(&mut queue)[0], (1, id));
    }
}
