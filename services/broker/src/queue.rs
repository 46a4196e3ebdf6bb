//! Which worker does which request, without any I/O.
//!
//! Clients take turns, and a request goes to the worker of its kind that has the fewest. When a
//! worker dies or stalls, others do its requests. So a request may be done more than once, and must
//! be safe to repeat. It has exactly one answer: that of the fastest worker, or an error.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

use crate::outbox::MESSAGE_OVERHEAD;
use crate::zmtp::size;

/// A worker gets as many requests in advance as it has answered in this time. So a fast worker
/// never waits for the next request, and no request waits behind a slow one.
const PREFETCH_PERIOD: Duration = Duration::from_millis(10);
/// The most requests that a worker gets in advance.
const PREFETCH_LIMIT: usize = 250;
/// The server stops reading from a client that has this many requests without an answer.
const CLIENT_LIMIT: usize = 1000;
/// A request is given up after so many workers died while they did it.
const DEATHS_LIMIT: u8 = 3;
/// Only so many bytes of a first word count.
const KIND_LIMIT: usize = 100;

/// The number of a connection.
pub(crate) type PeerId = u64;
/// The number of a request, in order of arrival.
pub(crate) type RequestId = u64;

/// The settings of the same names in `role.rs`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) max_message_bytes: usize,
    pub(crate) max_queue_bytes: usize,
    pub(crate) request_timeout: Duration,
    pub(crate) stall_timeout: Duration,
}

impl Limits {
    /// For simulations, which reach none of them by accident.
    pub(crate) const SIMULATED: Self = Self {
        max_message_bytes: 1 << 16,
        max_queue_bytes: 1 << 20,
        request_timeout: Duration::from_secs(30),
        stall_timeout: Duration::from_secs(3),
    };
}

/// The client that sent a request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Caller {
    pub(crate) peer: PeerId,
    /// The frames that the answer begins with. `None` for a client of the lab, whose answer is
    /// published.
    pub(crate) envelope: Option<Vec<Bytes>>,
}

/// What the broker must send.
#[derive(Debug, PartialEq)]
pub(crate) enum Effect {
    Assign(PeerId, RequestId, Vec<Bytes>),
    Answer(Caller, Vec<Bytes>),
    /// Answers with an error of the broker.
    Fail(Caller, String),
}

#[derive(Debug)]
struct Request {
    caller: Caller,
    kind: Bytes,
    body: Vec<Bytes>,
    /// The memory that it needs.
    bytes: usize,
    arrived: Duration,
    deaths: u8,
    /// Idle workers that got it because another worker stalled.
    backups: u32,
    /// No further backup starts before this time.
    next_backup: Duration,
}

#[derive(Debug, Default)]
struct Worker {
    kind: Bytes,
    /// It does the first one. Other workers may have answered some of them.
    requests: VecDeque<RequestId>,
    /// When it began the first one.
    began: Duration,
    /// The times of its last answers.
    answers: VecDeque<Duration>,
    /// It has spent more than the stall timeout on its first request.
    is_stalled: bool,
}

impl Worker {
    fn has_room(&self, now: Duration) -> bool {
        let old = self.answers.partition_point(|&time| time + PREFETCH_PERIOD <= now);
        self.requests.len() <= self.answers.len() - old
    }
}

/// The requests of one client that have no answer.
#[derive(Debug, Default)]
struct Backlog {
    requests: BTreeSet<RequestId>,
    bytes: usize,
}

/// The requests of one kind that have no worker.
#[derive(Debug, Default)]
struct Waiting {
    requests: BTreeSet<(PeerId, RequestId)>,
    last_client: PeerId,
}

impl Waiting {
    /// Takes the oldest request of the next client, round robin.
    fn pop(&mut self) -> Option<RequestId> {
        let next = self.requests.range((self.last_client + 1, 0)..).next();
        let (client, id) = *next.or(self.requests.first())?;
        self.requests.remove(&(client, id));
        self.last_client = client;
        Some(id)
    }
}

/// What observers see.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct View {
    /// The number of workers of each kind.
    pub(crate) workers: BTreeMap<String, usize>,
    /// Workers that make no progress.
    pub(crate) stalled_workers: usize,
    /// Requests since the start.
    pub(crate) received: u64,
    /// Those that a worker has answered.
    pub(crate) answered: u64,
    /// Those that were answered with an error of the broker.
    pub(crate) failed: u64,
    /// Those that were taken from a dead or stalled worker.
    pub(crate) retried: u64,
    /// Those that wait for a worker.
    pub(crate) waiting: usize,
    /// Those that a worker has.
    pub(crate) assigned: usize,
}

#[derive(Debug)]
pub(crate) struct Queue {
    limits: Limits,
    requests: BTreeMap<RequestId, Request>,
    /// The memory that all requests need.
    bytes: usize,
    backlogs: BTreeMap<PeerId, Backlog>,
    waiting: BTreeMap<Bytes, Waiting>,
    workers: BTreeMap<PeerId, Worker>,
    view: View,
    /// What the caller must take and send, in order.
    pub(crate) effects: Vec<Effect>,
}

/// The first word of a request says which workers can do it.
pub(crate) fn kind_of(body: &[Bytes]) -> Bytes {
    let line = body.first().cloned().unwrap_or_default();
    let word = line.iter().take(KIND_LIMIT).take_while(|byte| !byte.is_ascii_whitespace());
    line.slice(..word.count())
}

impl Queue {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            requests: BTreeMap::new(),
            bytes: 0,
            backlogs: BTreeMap::new(),
            waiting: BTreeMap::new(),
            workers: BTreeMap::new(),
            view: View::default(),
            effects: Vec::new(),
        }
    }

    /// Adds a request. A full queue rejects requests of the client with the largest backlog.
    pub(crate) fn request(&mut self, now: Duration, caller: Caller, body: Vec<Bytes>) -> RequestId {
        self.view.received += 1;
        let (id, kind) = (self.view.received, kind_of(&body));
        let bytes = size(&body) + caller.envelope.as_deref().map_or(0, size) + MESSAGE_OVERHEAD;
        let backlog = self.backlogs.entry(caller.peer).or_default();
        backlog.requests.insert(id);
        backlog.bytes += bytes;
        self.bytes += bytes;
        self.waiting.entry(kind.clone()).or_default().requests.insert((caller.peer, id));
        let request = Request {
            caller,
            kind: kind.clone(),
            body,
            bytes,
            arrived: now,
            deaths: 0,
            backups: 0,
            next_backup: now,
        };
        self.requests.insert(id, request);
        while self.bytes > self.limits.max_queue_bytes {
            let largest = self.backlogs.values().max_by_key(|backlog| backlog.bytes);
            let newest = *largest.and_then(|it| it.requests.last()).expect("the queue is full");
            let limit = self.limits.max_queue_bytes;
            let reason =
                format!("the broker is full (BROKER_MAX_QUEUE_BYTES={limit}); retry later");
            self.finish(newest, Err(reason));
        }
        self.assign(now, &kind);
        id
    }

    /// Answers a request with an error instead of adding it.
    pub(crate) fn reject(&mut self, caller: Caller, reason: String) {
        self.view.received += 1;
        self.view.failed += 1;
        self.effects.push(Effect::Fail(caller, reason));
    }

    pub(crate) fn join(&mut self, now: Duration, worker: PeerId, kind: Bytes) {
        self.workers.entry(worker).or_insert(Worker { kind: kind.clone(), ..Worker::default() });
        self.assign(now, &kind);
    }

    /// A peer is lost. If it was a worker, others do its requests, and its kind is returned.
    pub(crate) fn leave(&mut self, now: Duration, peer: PeerId) -> Option<Bytes> {
        let Worker { kind, requests, .. } = self.workers.remove(&peer)?;
        if let Some(&id) = requests.front()
            && let Some(request) = self.requests.get_mut(&id)
        {
            request.deaths += 1;
            if request.deaths >= DEATHS_LIMIT {
                self.finish(id, Err("several workers died of this request".to_owned()));
            }
        }
        requests.into_iter().for_each(|id| self.requeue(id));
        self.assign(now, &kind);
        Some(kind)
    }

    /// A worker has answered its first request. An error says why the answer is unusable.
    pub(crate) fn answer(
        &mut self,
        now: Duration,
        peer: PeerId,
        id: RequestId,
        answer: Result<Vec<Bytes>, String>,
    ) {
        let Some(worker) = self.workers.get_mut(&peer) else { return };
        if worker.requests.front() != Some(&id) {
            return;
        }
        worker.requests.pop_front();
        (worker.began, worker.is_stalled) = (now, false);
        if worker.answers.len() == PREFETCH_LIMIT {
            worker.answers.pop_front();
        }
        worker.answers.push_back(now);
        let kind = worker.kind.clone();
        self.finish(id, answer);
        self.assign(now, &kind);
    }

    /// Answers a request, unless it has an answer.
    pub(crate) fn finish(&mut self, id: RequestId, answer: Result<Vec<Bytes>, String>) {
        let Some(Request { caller, kind, bytes, .. }) = self.requests.remove(&id) else { return };
        if let Some(waiting) = self.waiting.get_mut(&kind) {
            waiting.requests.remove(&(caller.peer, id));
        }
        self.bytes -= bytes;
        let backlog = self.backlogs.get_mut(&caller.peer).expect("it has this request");
        backlog.requests.remove(&id);
        backlog.bytes -= bytes;
        if backlog.requests.is_empty() {
            self.backlogs.remove(&caller.peer);
        }
        self.view.answered += u64::from(answer.is_ok());
        self.view.failed += u64::from(answer.is_err());
        self.effects.push(match answer {
            Ok(frames) => Effect::Answer(caller, frames),
            Err(reason) => Effect::Fail(caller, reason),
        });
    }

    /// Answers all requests with an error.
    pub(crate) fn fail_all(&mut self, reason: &str) {
        while let Some(&id) = self.requests.keys().next() {
            self.finish(id, Err(reason.to_owned()));
        }
    }

    /// Fails requests that are too old, and detects stalled workers. Called several times a second.
    pub(crate) fn tick(&mut self, now: Duration) {
        let Limits { request_timeout, stall_timeout, .. } = self.limits;
        while let Some((&id, request)) = self.requests.first_key_value()
            && now >= request.arrived + request_timeout
        {
            let reason = format!(
                "no worker for {:?} has answered within BROKER_REQUEST_TIMEOUT_MS={}; is one \
                 running?",
                String::from_utf8_lossy(&request.kind),
                request_timeout.as_millis(),
            );
            self.finish(id, Err(reason));
        }
        self.waiting.retain(|_, waiting| !waiting.requests.is_empty());
        let (mut prefetched, mut kinds) = (Vec::new(), BTreeSet::new());
        for worker in self.workers.values_mut() {
            if !worker.requests.is_empty() && now >= worker.began + stall_timeout {
                if !worker.is_stalled {
                    prefetched.extend(worker.requests.iter().skip(1).copied());
                }
                worker.is_stalled = true;
                kinds.insert(worker.kind.clone());
            }
        }
        prefetched.into_iter().for_each(|id| self.requeue(id));
        kinds.iter().for_each(|kind| self.assign(now, kind));
    }

    /// Lets a request wait again, unless it is answered or another worker will get to it.
    fn requeue(&mut self, id: RequestId) {
        let Some(request) = self.requests.get(&id) else { return };
        let has_it = |worker: &Worker| match worker.is_stalled {
            true => worker.requests.front() == Some(&id),
            false => worker.requests.contains(&id),
        };
        if !self.workers.values().any(has_it) {
            let waiting = self.waiting.entry(request.kind.clone()).or_default();
            self.view.retried += u64::from(waiting.requests.insert((request.caller.peer, id)));
        }
    }

    /// Gives requests to the workers with the fewest.
    fn assign(&mut self, now: Duration, kind: &Bytes) {
        loop {
            let workers = self.workers.iter().filter(|(_, it)| it.kind == kind && it.has_room(now));
            let least_busy = workers.min_by_key(|(_, worker)| worker.requests.len());
            let Some((&peer, worker)) = least_busy else { return };
            let is_idle = worker.requests.is_empty();
            let id = match self.waiting.get_mut(kind).and_then(Waiting::pop) {
                None if is_idle => self.start_backup(now, kind),
                id => id,
            };
            let Some(id) = id else { return };
            let worker = self.workers.get_mut(&peer).expect("it was just found");
            if is_idle {
                worker.began = now;
            }
            worker.requests.push_back(id);
            self.effects.push(Effect::Assign(peer, id, self.requests[&id].body.clone()));
        }
    }

    /// Returns a request that a stalled worker is doing, for an idle one. A long job looks like a
    /// stall, so backups use only idle workers, and the time between two of them doubles.
    fn start_backup(&mut self, now: Duration, kind: &Bytes) -> Option<RequestId> {
        let stalled = self.workers.values().filter(|it| it.is_stalled && it.kind == kind);
        let is_due = |id: &RequestId| self.requests.get(id).is_some_and(|it| it.next_backup <= now);
        let id = stalled.filter_map(|it| it.requests.front().copied()).filter(is_due).min()?;
        let request = self.requests.get_mut(&id)?;
        request.backups += 1;
        request.next_backup = now + self.limits.stall_timeout * (1 << request.backups.min(16));
        self.view.retried += 1;
        Some(id)
    }

    /// Whether a client is within its share of the queue.
    pub(crate) fn has_room_for(&self, client: PeerId) -> bool {
        self.backlogs.get(&client).is_none_or(|backlog| {
            backlog.requests.len() < CLIENT_LIMIT && backlog.bytes < self.limits.max_queue_bytes / 4
        })
    }

    /// Whether a request has no answer yet.
    pub(crate) fn is_open(&self, id: RequestId) -> bool {
        self.requests.contains_key(&id)
    }

    /// Whether a worker of this kind is connected.
    pub(crate) fn has_worker(&self, kind: &[u8]) -> bool {
        self.workers.values().any(|worker| worker.kind == kind)
    }

    /// Whether a worker of this kind is connected and makes progress.
    pub(crate) fn is_served(&self, kind: &[u8]) -> bool {
        self.workers.values().any(|worker| worker.kind == kind && !worker.is_stalled)
    }

    /// The requests of this kind that have no answer.
    pub(crate) fn open(&self, kind: &[u8]) -> impl Iterator<Item = (RequestId, &[Bytes])> {
        let requests = self.requests.iter().filter(move |(_, request)| request.kind == kind);
        requests.map(|(&id, request)| (id, &request.body[..]))
    }

    pub(crate) fn view(&self) -> View {
        let mut view = self.view.clone();
        view.waiting = self.waiting.values().map(|waiting| waiting.requests.len()).sum();
        view.assigned = self.requests.len() - view.waiting;
        for worker in self.workers.values() {
            *view.workers.entry(String::from_utf8_lossy(&worker.kind).into()).or_default() += 1;
            view.stalled_workers += usize::from(worker.is_stalled);
        }
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;
    const LIMITS: Limits = Limits::SIMULATED;
    const STALL: Duration = LIMITS.stall_timeout;

    fn client(peer: PeerId) -> Caller {
        Caller { peer, envelope: Some(vec![Bytes::new()]) }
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
    fn assigned(queue: &mut Queue) -> Vec<(PeerId, RequestId)> {
        let assignments = queue.effects.drain(..).filter_map(|effect| match effect {
            Effect::Assign(worker, id, _) => Some((worker, id)),
            Effect::Answer(..) | Effect::Fail(..) => None,
        });
        assignments.collect()
    }

    #[test]
    fn requests_go_to_the_least_busy_worker_of_their_kind() {
        let mut queue = Queue::new(LIMITS);
        queue.request(START, client(9), frames("gcd 1 2"));
        for (worker, kind) in [(1, "isprime"), (2, "gcd"), (3, "isprime")] {
            queue.join(START, worker, kind.into());
        }
        for _ in 0..2 {
            queue.request(START, client(9), frames("isprime 7"));
        }
        assert_eq!(assigned(&mut queue), [(2, 1), (1, 2), (3, 3)]);
        // Neither a stranger nor a worker with another request can answer.
        for (worker, text) in [(8, "no"), (3, "no"), (1, "7 is prime"), (1, "twice")] {
            queue.answer(START, worker, 2, Ok(frames(text)));
        }
        assert_eq!(queue.effects, [Effect::Answer(client(9), frames("7 is prime"))]);
    }

    #[test]
    fn requests_of_a_dead_worker_are_done_by_others() {
        let mut queue = with_workers(1);
        queue.request(START, client(9), frames("gcd deadly"));
        queue.request(START, client(9), frames("gcd 4 6"));
        for worker in 2..5 {
            queue.leave(START, worker - 1);
            queue.join(START, worker, "gcd".into());
        }
        let error = Effect::Fail(client(9), "several workers died of this request".into());
        assert!(queue.effects.contains(&error), "{queue:?}");
        assert_eq!(assigned(&mut queue), [(1, 1), (2, 1), (3, 1), (4, 2)]);
        let View { waiting, assigned, failed, retried, .. } = queue.view();
        assert_eq!((waiting, assigned, failed, retried), (0, 1, 1, 2));
    }

    #[test]
    fn idle_worker_answers_all_requests_of_a_stalled_one_once() {
        let mut queue = with_workers(1);
        for _ in 0..3 {
            queue.request(START, client(9), frames("gcd 4 6"));
        }
        assert_eq!(assigned(&mut queue), [(1, 1)], "a new worker gets nothing in advance");
        queue.answer(START, 1, 1, Ok(frames("2")));
        assert_eq!(assigned(&mut queue), [(1, 2), (1, 3)], "a fast one does");
        queue.join(START, 2, "gcd".into());
        queue.tick(STALL - Duration::from_millis(1));
        assert_eq!(queue.effects, []);
        queue.tick(STALL);
        assert_eq!(assigned(&mut queue), [(2, 3)]);
        queue.answer(STALL, 2, 3, Ok(frames("2")));
        assert_eq!(assigned(&mut queue), [(2, 2)]);
        queue.answer(STALL, 2, 2, Ok(frames("2")));
        queue.answer(STALL, 1, 2, Ok(frames("late")));
        assert_eq!(queue.effects, [Effect::Answer(client(9), frames("2"))]);
    }

    #[test]
    fn long_job_occupies_few_workers() {
        let mut queue = with_workers(10);
        queue.request(START, client(9), frames("gcd long"));
        (0..30).for_each(|second| queue.tick(Duration::from_secs(second)));
        assert_eq!(assigned(&mut queue).len(), 4, "after 0, 3, 9 and 21 s");
    }

    #[test]
    fn requests_without_a_worker_fail_after_the_deadline() {
        let mut queue = Queue::new(LIMITS);
        queue.request(START, client(9), frames("gcd 4 6"));
        queue.tick(LIMITS.request_timeout - Duration::from_millis(1));
        assert_eq!(queue.effects, []);
        queue.tick(LIMITS.request_timeout);
        assert!(queue.waiting.is_empty(), "clients can invent any number of kinds");
        queue.join(LIMITS.request_timeout, 1, "gcd".into());
        let [Effect::Fail(_, reason)] = &queue.effects[..] else { panic!("{queue:?}") };
        assert!(reason.contains("BROKER_REQUEST_TIMEOUT_MS=30000"), "{reason}");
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
        let [Effect::Fail(caller, reason)] = &queue.effects[..] else { panic!("{queue:?}") };
        assert!(caller.peer == 8 && reason.contains("BROKER_MAX_QUEUE_BYTES"), "{reason}");
        queue.answer(START, 1, 1, Ok(frames("2")));
        assert_eq!(assigned(&mut queue)[0], (1, id));
    }
}
