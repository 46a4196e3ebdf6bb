//! Watches: subscriptions to the changes of some keys.
//!
//! A watcher receives every change in order and exactly once. The node closes its stream when it
//! reads too slowly, or when an installed snapshot hides changes from this node. The client can
//! then continue after the last version that it received.
//!
//! A node that is cut off from the leader applies no changes, and its watchers could not tell that
//! from a store without writes. So the node confirms with a linearizable read that it is up to
//! date, before a watch starts and before each keep-alive response. Otherwise it closes the watch.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use proto::ensemble::raft::v1 as pb;
use protocol::{Input, RequestId};
use raft_protocol::store::{Compacted, Event, Key, Query};
use raft_protocol::{Index, Request, Route};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Status};

use super::error::status_with_reason;
use super::{Service, lock, shutting_down};
use crate::wire;

/// The maximum number of responses that are queued for one watcher.
const QUEUE_LIMIT: usize = 1024;
/// The maximum size of queued keys and values, in bytes, unless a single response is larger.
const QUEUE_BYTES_LIMIT: usize = 8 << 20;
const WATCHERS_LIMIT: usize = 1024;
/// The maximum number of events from the history in one response, unless a single version has more.
const EVENTS_LIMIT: usize = 1024;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may take to confirm that it is up to date. An election takes less.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
const CONFIRM_RETRY_INTERVAL: Duration = Duration::from_millis(100);

type Sender = mpsc::Sender<Result<pb::WatchResponse, Status>>;

struct Watcher {
    prefix: Key,
    /// Sends only later versions. `None` means the applied version at the start of the watch.
    after: Option<u64>,
    /// Whether the history was sent, so that new events follow.
    started: bool,
    sender: Sender,
    queued_bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
pub(super) struct Watchers {
    all: Mutex<BTreeMap<RequestId, Watcher>>,
    last_sent: AtomicU64,
}

impl Watchers {
    /// Sends the history to a new watcher, which receives new events from then on.
    pub(super) fn send_history(
        &self,
        request_id: RequestId,
        history: Result<Vec<Arc<Event>>, Compacted>,
        applied: Index,
    ) {
        let mut all = lock(&self.all);
        let Some(watcher) = all.get_mut(&request_id) else { return };
        let started = match history {
            Ok(events) => watcher.send_history(&events, applied),
            Err(Compacted { earliest }) => {
                let message = format!("the changes before version {earliest} were compacted");
                let metadata = [("earliest", earliest.to_string())];
                let status = status_with_reason(Code::OutOfRange, "COMPACTED", message, metadata);
                // An error means that the client has disconnected.
                let _ = watcher.sender.try_send(Err(status));
                false
            }
        };
        if !started {
            all.remove(&request_id);
        }
        self.last_sent.fetch_max(applied.0, Ordering::Release);
    }

    /// Closes all started watches, because a snapshot has hidden some changes from this node.
    pub(super) fn disconnect_all(&self) {
        lock(&self.all).retain(|_, watcher| !watcher.started);
    }

    /// Sends the current version to a watcher. Returns false if the watch is closed.
    fn send_keep_alive(&self, request_id: RequestId) -> bool {
        let mut all = lock(&self.all);
        let Some(watcher) = all.get(&request_id) else { return false };
        // All events up to this version are already in the queue.
        let last_sent = self.last_sent.load(Ordering::Acquire);
        let applied = watcher.after.map_or(last_sent, |after| last_sent.max(after));
        if watcher.started && !watcher.send(pb::WatchResponse { events: Vec::new(), applied }) {
            all.remove(&request_id);
            return false;
        }
        true
    }

    fn close(&self, request_id: RequestId, reason: Status) {
        if let Some(watcher) = lock(&self.all).remove(&request_id) {
            // An error means that the client has disconnected or its queue is full.
            let _ = watcher.sender.try_send(Err(reason));
        }
    }

    pub(super) fn send_events(&self, events: &[Arc<Event>]) {
        let Some(version) = events.last().map(|event| event.version.0) else { return };
        let mut all = lock(&self.all);
        all.retain(|_, watcher| !watcher.started || watcher.send_events(events, version));
        self.last_sent.fetch_max(version, Ordering::Release);
    }
}

impl Watcher {
    fn send_history(&mut self, events: &[Arc<Event>], applied: Index) -> bool {
        self.started = true;
        let after = *self.after.get_or_insert(applied.0);
        let first = pb::WatchResponse { events: Vec::new(), applied: after };
        let mut sent = self.send(first);
        let matching = events.iter().filter(|event| self.matches(event)).collect::<Vec<_>>();
        let mut rest = matching.as_slice();
        while sent && !rest.is_empty() {
            // All events of one version must be in the same response.
            let mut count = rest.len().min(EVENTS_LIMIT);
            while count < rest.len() && rest[count].version == rest[count - 1].version {
                count += 1;
            }
            let (batch, later) = rest.split_at(count);
            let version = batch[count - 1].version.0;
            let events = batch.iter().map(|event| wire::state::encode_event(event)).collect();
            sent = self.send(pb::WatchResponse { events, applied: version });
            rest = later;
        }
        let applied = applied.0.max(after);
        sent && self.send(pb::WatchResponse { events: Vec::new(), applied })
    }

    fn send_events(&self, events: &[Arc<Event>], version: u64) -> bool {
        let matching = events.iter().filter(|event| self.matches(event));
        let events = matching.map(|event| wire::state::encode_event(event)).collect::<Vec<_>>();
        // This also removes watchers whose client has disconnected.
        !self.sender.is_closed()
            && (events.is_empty() || self.send(pb::WatchResponse { events, applied: version }))
    }

    fn matches(&self, event: &Event) -> bool {
        self.after < Some(event.version.0) && event.key.starts_with(&self.prefix)
    }

    fn send(&self, response: pb::WatchResponse) -> bool {
        let bytes = bytes(&response);
        let queued_bytes = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        (queued_bytes == 0 || queued_bytes + bytes <= QUEUE_BYTES_LIMIT)
            && self.sender.try_send(Ok(response)).is_ok()
    }
}

fn bytes(response: &pb::WatchResponse) -> usize {
    let items = response.events.iter().filter_map(|event| event.item.as_ref());
    items.map(|item| item.key.len() + item.value.len()).sum()
}

impl Service {
    pub(super) async fn start_watch(
        &self,
        prefix: Key,
        after: Option<u64>,
    ) -> Result<impl Stream<Item = Result<pb::WatchResponse, Status>> + Send + use<>, Status> {
        self.check_membership()?;
        self.confirm_up_to_date().await?;
        let (sender, receiver) = mpsc::channel(QUEUE_LIMIT);
        let queued_bytes = Arc::<AtomicUsize>::default();
        let request_id = self.0.pending_requests.request_id();
        {
            let mut all = lock(&self.0.watchers.all);
            all.retain(|_, watcher| !watcher.sender.is_closed());
            if all.len() >= WATCHERS_LIMIT {
                let message =
                    format!("this node already has {WATCHERS_LIMIT} watches; try another node");
                return Err(Status::resource_exhausted(message));
            }
            let queued_bytes = queued_bytes.clone();
            all.insert(request_id, Watcher { prefix, after, started: false, sender, queued_bytes });
        }
        let from = Index(after.unwrap_or(u64::MAX));
        if !self.0.inbox.put(Input::Request(Request::History(request_id, from))).await {
            return Err(shutting_down());
        }
        tokio::spawn(self.clone().send_keep_alives(request_id));
        Ok(ReceiverStream::new(receiver).map(move |response| {
            let taken = response.as_ref().map_or(0, bytes);
            queued_bytes.fetch_sub(taken, Ordering::Relaxed);
            response
        }))
    }

    /// Sends the current version to a watcher periodically, and closes the watch when this node
    /// stops, was removed from the cluster or is not up to date.
    async fn send_keep_alives(self, request_id: RequestId) {
        let mut shutdown = self.0.shutdown.clone();
        loop {
            let confirmed = async {
                sleep(KEEP_ALIVE_INTERVAL).await;
                self.confirm_up_to_date().await
            };
            tokio::select! {
                () = shutdown.requested() => {
                    return self.0.watchers.close(request_id, shutting_down());
                }
                status = self.wait_for_removal() => {
                    return self.0.watchers.close(request_id, status);
                }
                confirmed = confirmed => {
                    if let Err(status) = confirmed {
                        return self.0.watchers.close(request_id, status);
                    }
                }
            }
            if !self.0.watchers.send_keep_alive(request_id) {
                return;
            }
        }
    }

    /// Waits until this node has applied everything that the leader has committed. Knowing a leader
    /// is not enough, because a node whose responses are lost receives heartbeats but no entries.
    async fn confirm_up_to_date(&self) -> Result<(), Status> {
        // Any key will do.
        let read = |id| Request::Read(id, Query::Get(b"watch"[..].into()), Route::Forward);
        let confirmed = async {
            while self.submit(Route::Forward, read).await.is_err() {
                sleep(CONFIRM_RETRY_INTERVAL).await;
            }
        };
        timeout(CONFIRM_TIMEOUT, confirmed).await.map_err(|_| {
            let message = "this node reaches no leader, so its watch would miss changes".to_owned();
            status_with_reason(Code::Unavailable, "NO_LEADER", message, [])
        })
    }

    /// Waits until this node was removed from the cluster, and returns the status for its clients.
    async fn wait_for_removal(&self) -> Status {
        let mut has_leader = self.0.has_leader.subscribe();
        loop {
            if let Some(status) = self.removal_status() {
                return status;
            }
            if has_leader.changed().await.is_err() {
                return shutting_down();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(version: u64) -> Arc<Event> {
        let version = Index(version);
        Arc::new(Event { version, key: b"key"[..].into(), item: None, expired: false })
    }

    /// A watcher that has started after version 0, and the receiver of its responses.
    fn started_watcher() -> (Watchers, RequestId, mpsc::Receiver<Result<pb::WatchResponse, Status>>)
    {
        let (watchers, request_id) = (Watchers::default(), RequestId(1));
        let (sender, receiver) = mpsc::channel(QUEUE_LIMIT);
        let (prefix, after) = (b""[..].into(), Some(0));
        let watcher =
            Watcher { prefix, after, started: false, sender, queued_bytes: Arc::default() };
        lock(&watchers.all).insert(request_id, watcher);
        // It receives nothing before it has started.
        watchers.send_events(&[event(1)]);
        assert!(watchers.send_keep_alive(request_id));
        watchers.send_history(request_id, Ok(vec![event(1)]), Index(1));
        (watchers, request_id, receiver)
    }

    #[test]
    fn slow_watcher_is_disconnected_without_a_gap() {
        let (watchers, request_id, mut receiver) = started_watcher();
        for version in 2..=2 * QUEUE_LIMIT as u64 {
            watchers.send_events(&[event(version)]);
        }
        assert!(!watchers.send_keep_alive(request_id));
        let mut last = 0;
        while let Some(response) = receiver.blocking_recv() {
            let response = response.unwrap();
            if let Some(event) = response.events.first() {
                assert_eq!(event.version, last + 1, "a gap");
                last = event.version;
            }
            assert!(response.applied <= last.max(1), "the response is ahead of the store");
        }
        assert!(0 < last && last < 2 * QUEUE_LIMIT as u64, "{last}");
    }

    #[test]
    fn installed_snapshot_closes_every_watch() {
        let (watchers, request_id, mut receiver) = started_watcher();
        watchers.disconnect_all();
        watchers.send_events(&[event(9)]);
        assert!(!watchers.send_keep_alive(request_id));
        while let Some(response) = receiver.blocking_recv() {
            assert!(response.unwrap().applied <= 1);
        }
    }
}
