//! Which worker does which request, without any I/O.
//!
//! A request goes to the worker of its kind that has the fewest. When a worker dies, others do its
//! requests. So a request may be done more than once, and must be safe to repeat. It has exactly
//! one answer, which is an error if no worker answers within [`DEADLINE`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

/// An error answers a request after this time.
const DEADLINE: Duration = Duration::from_secs(30);
/// The most requests without an answer.
const REQUESTS_LIMIT: usize = 10_000;
/// The most requests that a worker has at once, so that it never waits for the next one.
const WORKER_LIMIT: usize = 250;
/// A request is given up after so many workers died while they did it.
const DEATHS_LIMIT: u8 = 3;

/// The number of a connection.
pub(crate) type PeerId = u64;
/// The number of a request, in order of arrival.
pub(crate) type RequestId = u64;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Caller {
    /// A client of the service port. The answer begins with the frames of its request.
    Client(PeerId, Vec<Bytes>),
    /// All clients of the original lab.
    Everyone,
}

/// What the broker must send.
#[derive(Debug, PartialEq)]
pub(crate) enum Effect {
    Assign(PeerId, RequestId, Bytes),
    Answer(Caller, Bytes),
}

#[derive(Debug)]
struct Request {
    caller: Caller,
    line: Bytes,
    arrived: Duration,
    deaths: u8,
}

#[derive(Debug)]
struct Worker {
    kind: Bytes,
    /// It does the first one.
    requests: VecDeque<RequestId>,
}

/// What observers see.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct View {
    /// The number of workers of each kind.
    pub(crate) workers: BTreeMap<String, usize>,
    /// Requests since the start.
    pub(crate) received: u64,
    /// Those that a worker has answered.
    pub(crate) answered: u64,
    /// Those that were answered with an error of the broker.
    pub(crate) failed: u64,
    /// Those that were taken from a dead worker.
    pub(crate) retried: u64,
    /// Those that wait for a worker.
    pub(crate) waiting: usize,
    /// Those that a worker has.
    pub(crate) assigned: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    requests: BTreeMap<RequestId, Request>,
    /// The requests without a worker, by kind.
    waiting: BTreeMap<Bytes, BTreeSet<RequestId>>,
    workers: BTreeMap<PeerId, Worker>,
    view: View,
}

/// The first word of a request says which workers can do it.
fn kind_of(line: &Bytes) -> Bytes {
    let end = line.iter().position(|&byte| byte == b' ').unwrap_or(line.len());
    line.slice(..end)
}

impl Queue {
    pub(crate) fn request(
        &mut self,
        now: Duration,
        caller: Caller,
        line: Bytes,
        out: &mut Vec<Effect>,
    ) {
        let kind = kind_of(&line);
        if caller == Caller::Everyone && !self.workers.values().any(|worker| worker.kind == kind) {
            // Only workers of the lab can answer.
            return;
        }
        self.view.received += 1;
        if self.requests.len() >= REQUESTS_LIMIT {
            self.view.failed += 1;
            out.push(Effect::Answer(caller, "error: the broker is full; retry later".into()));
            return;
        }
        let id = self.view.received;
        self.requests.insert(id, Request { caller, line, arrived: now, deaths: 0 });
        self.waiting.entry(kind.clone()).or_default().insert(id);
        self.assign(&kind, out);
    }

    pub(crate) fn join(&mut self, worker: PeerId, kind: Bytes, out: &mut Vec<Effect>) {
        let new = Worker { kind: kind.clone(), requests: VecDeque::new() };
        self.workers.entry(worker).or_insert(new);
        self.assign(&kind, out);
    }

    /// A peer is lost. If it was a worker, others do its requests, and its kind is returned.
    pub(crate) fn leave(&mut self, peer: PeerId, out: &mut Vec<Effect>) -> Option<Bytes> {
        let Worker { kind, requests } = self.workers.remove(&peer)?;
        for (position, id) in requests.into_iter().enumerate() {
            let Some(request) = self.requests.get_mut(&id) else { continue };
            request.deaths += u8::from(position == 0);
            if request.deaths < DEATHS_LIMIT {
                self.view.retried += 1;
                self.waiting.entry(kind.clone()).or_default().insert(id);
            } else {
                self.fail(id, "error: several workers died of this request", out);
            }
        }
        self.assign(&kind, out);
        Some(kind)
    }

    /// A worker has answered its first request.
    pub(crate) fn answer(
        &mut self,
        worker: PeerId,
        id: RequestId,
        text: Bytes,
        out: &mut Vec<Effect>,
    ) {
        let Some(Worker { kind, requests }) = self.workers.get_mut(&worker) else { return };
        if requests.front() != Some(&id) {
            return;
        }
        requests.pop_front();
        let kind = kind.clone();
        if let Some(request) = self.requests.remove(&id) {
            self.view.answered += 1;
            out.push(Effect::Answer(request.caller, text));
        }
        self.assign(&kind, out);
    }

    /// Answers requests that are too old with an error. Called about once a second.
    pub(crate) fn tick(&mut self, now: Duration, out: &mut Vec<Effect>) {
        while let Some((&id, request)) = self.requests.first_key_value()
            && now.saturating_sub(request.arrived) >= DEADLINE
        {
            self.fail(id, "error: no worker has answered in time; is one running?", out);
        }
        self.waiting.retain(|_, requests| !requests.is_empty());
    }

    fn fail(&mut self, id: RequestId, reason: &'static str, out: &mut Vec<Effect>) {
        let request = self.requests.remove(&id).expect("it has no answer yet");
        if let Some(waiting) = self.waiting.get_mut(&kind_of(&request.line)) {
            waiting.remove(&id);
        }
        self.view.failed += 1;
        out.push(Effect::Answer(request.caller, reason.into()));
    }

    /// Gives waiting requests to workers with the fewest.
    fn assign(&mut self, kind: &Bytes, out: &mut Vec<Effect>) {
        let Some(waiting) = self.waiting.get_mut(kind) else { return };
        while let Some(&id) = waiting.first() {
            let workers = self.workers.iter_mut().filter(|(_, worker)| worker.kind == kind);
            let Some((&worker, Worker { requests, .. })) = workers
                .filter(|(_, worker)| worker.requests.len() < WORKER_LIMIT)
                .min_by_key(|(_, worker)| worker.requests.len())
            else {
                return;
            };
            waiting.pop_first();
            requests.push_back(id);
            out.push(Effect::Assign(worker, id, self.requests[&id].line.clone()));
        }
        self.waiting.remove(kind);
    }

    pub(crate) fn view(&self) -> View {
        let mut view = self.view.clone();
        view.waiting = self.waiting.values().map(BTreeSet::len).sum();
        view.assigned = self.requests.len() - view.waiting;
        for worker in self.workers.values() {
            *view.workers.entry(String::from_utf8_lossy(&worker.kind).into()).or_default() += 1;
        }
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;

    fn client(peer: PeerId) -> Caller {
        Caller::Client(peer, vec![Bytes::new()])
    }

    #[test]
    fn requests_go_to_the_least_busy_worker_of_their_kind() {
        let (mut queue, mut out) = (Queue::default(), Vec::new());
        queue.request(START, client(9), "gcd 1 2".into(), &mut out);
        queue.join(1, "isprime".into(), &mut out);
        queue.join(2, "gcd".into(), &mut out);
        queue.join(3, "isprime".into(), &mut out);
        for _ in 0..2 {
            queue.request(START, client(9), "isprime 7".into(), &mut out);
        }
        let assign = |worker, id, line: &'static str| Effect::Assign(worker, id, line.into());
        let expected =
            [assign(2, 1, "gcd 1 2"), assign(1, 2, "isprime 7"), assign(3, 3, "isprime 7")];
        assert_eq!(out, expected);
        out.clear();
        // Neither a stranger nor a worker with another request can answer.
        queue.answer(8, 2, "no".into(), &mut out);
        queue.answer(3, 2, "no".into(), &mut out);
        queue.answer(1, 2, "7 is prime".into(), &mut out);
        queue.answer(1, 2, "twice".into(), &mut out);
        assert_eq!(out, [Effect::Answer(client(9), "7 is prime".into())]);
    }

    #[test]
    fn requests_of_a_dead_worker_are_done_by_others() {
        let (mut queue, mut out) = (Queue::default(), Vec::new());
        queue.join(1, "gcd".into(), &mut out);
        queue.request(START, client(9), "gcd deadly".into(), &mut out);
        queue.request(START, client(9), "gcd 4 6".into(), &mut out);
        for worker in 2..5 {
            queue.leave(worker - 1, &mut out);
            queue.join(worker, "gcd".into(), &mut out);
        }
        let times = |id| {
            let assigned =
                |effect: &&Effect| matches!(effect, Effect::Assign(_, it, _) if *it == id);
            out.iter().filter(assigned).count()
        };
        assert_eq!((times(1), times(2)), (3, 4));
        let error = "error: several workers died of this request";
        assert!(out.contains(&Effect::Answer(client(9), error.into())), "{out:?}");
        let View { waiting, assigned, failed, retried, .. } = queue.view();
        assert_eq!((waiting, assigned, failed, retried), (0, 1, 1, 5));
    }

    #[test]
    fn requests_without_a_worker_fail_after_the_deadline() {
        let (mut queue, mut out) = (Queue::default(), Vec::new());
        queue.request(START, client(9), "gcd 4 6".into(), &mut out);
        // No client waits for this answer.
        queue.request(START, Caller::Everyone, "gcd 4 6".into(), &mut out);
        queue.tick(DEADLINE - Duration::from_millis(1), &mut out);
        assert!(out.is_empty());
        queue.tick(DEADLINE, &mut out);
        assert!(queue.waiting.is_empty(), "clients can invent any number of kinds");
        queue.join(1, "gcd".into(), &mut out);
        let error = "error: no worker has answered in time; is one running?";
        assert_eq!(out, [Effect::Answer(client(9), error.into())]);
    }

    #[test]
    fn queue_and_workers_have_limits() {
        let (mut queue, mut out) = (Queue::default(), Vec::new());
        queue.join(1, "gcd".into(), &mut out);
        for _ in 0..=REQUESTS_LIMIT {
            queue.request(START, client(9), "gcd 4 6".into(), &mut out);
        }
        assert_eq!(out.len(), WORKER_LIMIT + 1);
        assert!(matches!(out.last(), Some(Effect::Answer(..))));
        assert_eq!(queue.view().waiting, REQUESTS_LIMIT - WORKER_LIMIT);
    }
}
