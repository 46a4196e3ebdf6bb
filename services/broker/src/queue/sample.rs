//! A bounded sample of the requests and workers for the console to draw. It never includes a
//! request's body.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

use super::{PeerId, Queue, RequestId};

/// The maximum length of each list.
const SAMPLE_LIMIT: usize = 32;
/// The number of completed requests that are kept.
pub(super) const COMPLETED_LIMIT: usize = 8;

#[derive(Debug, Serialize)]
pub(crate) struct Sample {
    /// The number of waiting requests of each service.
    queues: BTreeMap<String, usize>,
    workers: Vec<WorkerView>,
    /// The oldest requests without a reply.
    pending: Vec<PendingView>,
    completed: VecDeque<Completion>,
}

#[derive(Debug, Serialize)]
struct WorkerView {
    peer: PeerId,
    name: String,
    service: String,
    is_stalled: bool,
    /// The request that it is processing.
    request: Option<RequestId>,
    /// The first request that it has prefetched.
    next: Option<RequestId>,
}

#[derive(Debug, Serialize)]
struct PendingView {
    id: RequestId,
    client: PeerId,
    service: String,
    is_waiting: bool,
    is_retried: bool,
}

/// A request that got the reply of a worker.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Completion {
    pub(super) id: RequestId,
    pub(super) client: PeerId,
    pub(super) worker: PeerId,
}

impl Queue {
    pub(crate) fn sample(&self) -> Sample {
        let text = |service: &[u8]| String::from_utf8_lossy(service).into_owned();
        let queues =
            self.waiting.iter().map(|(service, queue)| (text(service), queue.requests.len()));
        let workers = self.workers.iter().map(|(&peer, worker)| WorkerView {
            peer,
            name: worker.name.clone(),
            service: text(&worker.service),
            is_stalled: worker.is_stalled,
            request: worker.requests.front().copied(),
            next: worker.requests.get(1).copied(),
        });
        let pending = self.requests.iter().map(|(&id, request)| {
            let client = request.return_address.peer;
            let queue = self.waiting.get(request.service());
            PendingView {
                id,
                client,
                service: text(request.service()),
                is_waiting: queue.is_some_and(|queue| queue.requests.contains(&(client, id))),
                is_retried: request.is_retried(),
            }
        });
        Sample {
            queues: queues.take(SAMPLE_LIMIT).collect(),
            workers: workers.take(SAMPLE_LIMIT).collect(),
            pending: pending.take(SAMPLE_LIMIT).collect(),
            completed: self.completed.clone(),
        }
    }
}
