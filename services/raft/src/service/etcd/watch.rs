//! etcd's `Watch` service.
//!
//! The node keeps the store's events in an [`EventLog`]. A watch is a position in that log, and its
//! stream's task reads from there whenever the client has room. New watches, watches that start in
//! the past and watches with slow clients therefore all work the same way. Each watch gets every
//! change once, in order and in whole revisions, unless its position is compacted. A watch that has
//! caught up sleeps until `index.rs` reports a change to its keys, and then skips to that change.
//!
//! A node without a leader applies no changes, so to its clients it would look like an idle store.
//! The node therefore ends their streams, and the clients continue on another node. Knowing the
//! leader isn't enough: a node whose responses are being lost receives heartbeats but no entries.
//! So the node also does a linearizable read every second to confirm that it is up to date.

mod index;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::clock::timeout;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_server::Watch;
use raft_store::{Changes, Event, KeyRange, Query, Revision, Store};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

use self::index::{Index, Mailbox};
use super::convert;
use crate::service::error::{no_leader, status_with_reason};
use crate::service::store::{ELECTION_WAIT, Routing, requires_leader};
use crate::service::{POLL_INTERVAL, ResponseStream, RpcResult, Service, lock, shutting_down};

/// A response ends with the revision that reaches this size, in bytes. Clients accept 4 MiB.
const RESPONSE_BYTES: usize = 512 << 10;
/// The size limit of a response to a watch with `fragment`, in bytes. One event may exceed it.
const FRAGMENT_BYTES: usize = 1536 << 10;
/// The size of an event in a response besides its keys and values, in bytes.
const EVENT_BYTES: usize = 96;
/// A watch reads about this many events of the log before other tasks run.
const SCAN_LIMIT: usize = 10_000;
const WATCHES_LIMIT: usize = 65_536;
/// The number of responses that wait for a client.
const QUEUE_LIMIT: usize = 8;
/// How often an idle watch with `progress_notify` gets the revision.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a stream lasts without a leader, unless it requires one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// The time limit for the read that confirms that the node is up to date. Slow disks delay it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// Compacted events stay at least this long, for watches that are about to read them.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// The id in a response that belongs to no single watch.
const NO_WATCH: i64 = -1;

/// The events of the store, for the watches of this node.
pub(in crate::service) struct EventLog {
    events: watch::Sender<Events>,
    /// Locked only after `events`.
    index: Mutex<Index>,
}

struct Events {
    events: VecDeque<Arc<Event>>,
    /// `events` is complete from this revision on.
    first: Revision,
    /// A new watch may start at this revision or later.
    compacted: Revision,
    revision: Revision,
}

impl Events {
    fn of(store: &Store) -> Self {
        let Changes { events, revision, compacted } = store.changes();
        Self { events: events.into(), first: compacted, compacted, revision }
    }
}

impl EventLog {
    pub(in crate::service) fn new(store: &Store) -> Self {
        Self { events: watch::Sender::new(Events::of(store)), index: Mutex::default() }
    }

    pub(in crate::service) fn replace(&self, store: &Store) {
        let events = Events::of(store);
        self.events.send_modify(|log| {
            lock(&self.index).wake_all(log.revision + 1);
            *log = events;
        });
    }

    pub(in crate::service) fn append(&self, Changes { events, revision, compacted }: Changes) {
        self.events.send_if_modified(|log| {
            let index = lock(&self.index);
            if events.last().map_or(log.revision, |event| event.revision) < revision {
                // A restore has changed the store without events.
                log.first = compacted;
                index.wake_all(log.revision + 1);
            }
            events.iter().for_each(|event| index.wake(&event.key, event.revision));
            log.events.extend(events);
            log.revision = revision;
            log.compacted = compacted;
            // Notifying takes several locks, even without receivers.
            self.events.receiver_count() > 0
        });
    }
}

/// One watch of a stream.
struct Watcher {
    keys: KeyRange,
    /// The first revision that the watch hasn't received. It doesn't advance while the watch
    /// sleeps.
    next: Revision,
    with_puts: bool,
    with_deletes: bool,
    with_previous: bool,
    accepts_fragments: bool,
    wants_progress: bool,
    /// Whether it has had no events since the last periodic progress.
    is_idle: bool,
}

impl Watcher {
    /// Advances by whole revisions, and returns its events among them. Fails with the revision of
    /// the compaction if the log no longer has them.
    fn read(&mut self, log: &Events) -> Result<Vec<Arc<Event>>, Revision> {
        if self.next < log.first {
            return Err(log.compacted);
        }
        let start = log.events.partition_point(|event| event.revision < self.next);
        let mut found = Vec::new();
        let mut bytes = 0;
        for (scanned, event) in log.events.range(start..).enumerate() {
            if self.next <= event.revision {
                if RESPONSE_BYTES <= bytes || SCAN_LIMIT <= scanned {
                    return Ok(found);
                }
                self.next = event.revision + 1;
            }
            let is_wanted = if event.item.is_some() { self.with_puts } else { self.with_deletes };
            if is_wanted && self.keys.contains(&event.key) {
                let previous = event.previous.iter().filter(|_| self.with_previous);
                let items =
                    event.item.iter().chain(previous).map(|kv| event.key.len() + kv.value.len());
                bytes += EVENT_BYTES + event.key.len() + items.sum::<usize>();
                found.push(event.clone());
            }
        }
        self.next = self.next.max(log.revision + 1);
        Ok(found)
    }
}

/// The task of one stream.
struct WatchStream {
    service: Service,
    routing: Routing,
    log: watch::Receiver<Events>,
    responses: mpsc::Sender<Result<pb::WatchResponse, Status>>,
    watchers: BTreeMap<i64, Watcher>,
    /// The watches that may have events. The others sleep.
    awake: BTreeSet<i64>,
    mailbox: Arc<Mailbox>,
    next_id: i64,
    is_progress_requested: bool,
    /// Whether a watch has ever asked for periodic progress.
    wants_progress: bool,
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let mut index = lock(&self.service.0.event_log.index);
        for (id, watcher) in &self.watchers {
            index.remove(&watcher.keys, &self.mailbox, *id);
        }
    }
}

impl WatchStream {
    async fn run(
        &mut self,
        requests: impl Stream<Item = Result<pb::WatchRequest, Status>> + Unpin,
    ) -> Result<(), Status> {
        // Every response has a revision, which must not be older than those before a restart.
        self.service.wait_until_caught_up().await;
        // A client that has closed its side still receives events.
        let mut requests = requests.chain(tokio_stream::pending());
        let mut progress = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.send_events().await?;
            self.send_requested_progress().await?;
            tokio::select! {
                Some(request) = requests.next() => self.on_request(request?).await?,
                _ = progress.tick(), if self.wants_progress => self.send_periodic_progress().await?,
                () = self.mailbox.notify.notified() => (),
                _ = self.log.changed(), if self.is_progress_requested => (),
                () = tokio::task::yield_now(), if !self.awake.is_empty() => (),
            }
        }
    }

    async fn on_request(&mut self, request: pb::WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create).await?,
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id).await?,
            Some(RequestUnion::ProgressRequest(_)) => self.is_progress_requested = true,
            None => (),
        }
        Ok(())
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> Result<(), Status> {
        let start = if request.key.is_empty() { &[0][..] } else { &request.key };
        let keys = KeyRange { start: start.into(), end: request.range_end[..].into() };
        let problem = match request.watch_id {
            _ if !keys.contains(start) => "mvcc: watcher range is empty",
            _ if WATCHES_LIMIT <= self.watchers.len() => "this stream has too many watches",
            id if id != 0 && self.watchers.contains_key(&id) => {
                "mvcc: duplicate watch ID provided on the WatchStream"
            }
            _ => "",
        };
        if !problem.is_empty() {
            let cancel_reason = problem.to_owned();
            let response = self.response(NO_WATCH, self.revision());
            let rejection =
                pb::WatchResponse { created: true, canceled: true, cancel_reason, ..response };
            return self.send(rejection).await;
        }
        if request.start_revision == 0 {
            // "Now" is after every acknowledged write, even if this node is behind.
            self.service.query(Query::Revision, Some(self.routing)).await?;
        }
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let revision = self.revision();
        let compacted = self.log.borrow().compacted;
        let next = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
        self.send(pb::WatchResponse { created: true, ..self.response(id, revision) }).await?;
        if next < compacted {
            return self.send_compacted(id, compacted).await;
        }
        let is_filtered = |filter| request.filters().any(|given| given == filter);
        let watcher = Watcher {
            keys,
            next: next.max(1),
            with_puts: !is_filtered(FilterType::Noput),
            with_deletes: !is_filtered(FilterType::Nodelete),
            with_previous: request.prev_kv,
            accepts_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_idle: true,
        };
        lock(&self.service.0.event_log.index).insert(&watcher.keys, &self.mailbox, id);
        self.wants_progress |= watcher.wants_progress;
        self.watchers.insert(id, watcher);
        self.awake.insert(id);
        Ok(())
    }

    /// Returns false if there is no such watch.
    fn remove(&mut self, id: i64) -> bool {
        let Some(watcher) = self.watchers.remove(&id) else { return false };
        lock(&self.service.0.event_log.index).remove(&watcher.keys, &self.mailbox, id);
        self.awake.remove(&id);
        true
    }

    async fn cancel(&mut self, id: i64) -> Result<(), Status> {
        if !self.remove(id) {
            return Ok(());
        }
        self.send(pb::WatchResponse { canceled: true, ..self.response(id, self.revision()) }).await
    }

    fn free_id(&mut self) -> i64 {
        let id = (self.next_id..).find(|id| !self.watchers.contains_key(id));
        self.next_id = id.expect("a stream has few watches") + 1;
        self.next_id - 1
    }

    /// Wakes the watches that have events. Returns the revision up to which the others have none.
    fn read_mailbox(&mut self) -> Revision {
        let log = self.log.borrow_and_update();
        for (id, revision) in self.mailbox.take() {
            if let Some(watcher) = self.watchers.get_mut(&id)
                && self.awake.insert(id)
            {
                watcher.next = watcher.next.max(revision);
            }
        }
        log.revision
    }

    /// Sends each watch at most one response, or the fragments of one.
    async fn send_events(&mut self) -> Result<(), Status> {
        self.read_mailbox();
        for id in std::mem::take(&mut self.awake) {
            let watcher = self.watchers.get_mut(&id).expect("a removed watch is not awake");
            let (outcome, is_behind) = {
                let log = self.log.borrow();
                (watcher.read(&log), watcher.next <= log.revision)
            };
            let read_until = watcher.next - 1;
            let with_previous = watcher.with_previous;
            if is_behind {
                self.awake.insert(id);
            }
            match outcome {
                Ok(events) if events.is_empty() => (),
                Ok(events) => {
                    watcher.is_idle = false;
                    let accepts_fragments = watcher.accepts_fragments;
                    let mut response = self.response(id, read_until);
                    let mut bytes = 0;
                    for event in events.iter().map(|event| convert::event(event, with_previous)) {
                        let size =
                            if accepts_fragments { EVENT_BYTES + event.encoded_len() } else { 0 };
                        if 0 < bytes && FRAGMENT_BYTES < bytes + size {
                            self.send(pb::WatchResponse { fragment: true, ..response }).await?;
                            response = self.response(id, read_until);
                            bytes = 0;
                        }
                        bytes += size;
                        response.events.push(event);
                    }
                    self.send(response).await?;
                }
                Err(compacted) => {
                    self.remove(id);
                    self.send_compacted(id, compacted).await?;
                }
            }
            if is_behind {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Responds to a progress request once all watches have caught up.
    async fn send_requested_progress(&mut self) -> Result<(), Status> {
        if !self.is_progress_requested {
            return Ok(());
        }
        let revision = self.read_mailbox();
        // A client resumes after the announced revision. If a watch were beyond it, the client
        // would get some events twice.
        if self.awake.is_empty() && self.watchers.values().all(|watch| watch.next <= revision + 1) {
            self.is_progress_requested = false;
            self.send(self.response(NO_WATCH, revision)).await?;
        }
        Ok(())
    }

    async fn send_periodic_progress(&mut self) -> Result<(), Status> {
        let revision = self.read_mailbox();
        let idle = self.watchers.iter_mut().filter_map(|(id, watcher)| {
            let is_due = std::mem::replace(&mut watcher.is_idle, true) && watcher.wants_progress;
            let read_until = if self.awake.contains(id) { watcher.next - 1 } else { revision };
            (is_due && watcher.next - 1 <= revision).then_some((*id, read_until))
        });
        for (id, revision) in idle.collect::<Vec<_>>() {
            self.send(self.response(id, revision)).await?;
        }
        Ok(())
    }

    async fn send_compacted(&self, id: i64, compact_revision: Revision) -> Result<(), Status> {
        let response = self.response(id, self.revision());
        self.send(pb::WatchResponse { canceled: true, compact_revision, ..response }).await
    }

    fn revision(&self) -> Revision {
        self.log.borrow().revision
    }

    fn response(&self, watch_id: i64, revision: Revision) -> pb::WatchResponse {
        pb::WatchResponse {
            header: Some(self.service.header(revision)),
            watch_id,
            ..<_>::default()
        }
    }

    async fn send(&self, response: pb::WatchResponse) -> Result<(), Status> {
        // A progress report from a paused node would keep its client from trying another one.
        self.service.0.faults.wait_until_resumed().await;
        self.responses
            .send(Ok(response))
            .await
            .map_err(|_| Status::cancelled("the client has disconnected"))
    }
}

impl Service {
    /// Serves the watches of one stream.
    pub(super) fn watch_stream(
        &self,
        metadata: &MetadataMap,
        requests: impl Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin + 'static,
    ) -> ResponseStream<pb::WatchResponse> {
        let routing = match Routing::of(metadata) {
            // The end of the stream is decided below, with the error that its client needs.
            Ok(Routing::Redirect) => Routing::WITHOUT_WAIT,
            Ok(routing) => routing,
            Err(status) => return Box::pin(tokio_stream::once(Err(status))),
        };
        let service = self.clone();
        let is_leader_required = requires_leader(metadata);
        let (responses, receiver) = mpsc::channel(QUEUE_LIMIT);
        let mut stream = WatchStream {
            service: self.clone(),
            routing,
            log: self.0.event_log.events.subscribe(),
            responses: responses.clone(),
            watchers: BTreeMap::new(),
            awake: BTreeSet::new(),
            mailbox: Arc::default(),
            next_id: 0,
            is_progress_requested: false,
            wants_progress: false,
        };
        tokio::spawn(async move {
            let mut shutdown = service.0.shutdown.clone();
            let mut is_cut_off = service.0.is_cut_off.subscribe();
            let reason = tokio::select! {
                // A partitioned node doesn't create watches.
                biased;
                () = shutdown.requested() => shutting_down(),
                () = responses.closed() => return,
                _ = is_cut_off.wait_for(|is| *is) => service.cut_off_status(is_leader_required),
                () = service.leader_lost(is_leader_required) => {
                    service.cut_off_status(is_leader_required)
                }
                Err(status) = stream.run(requests) => status,
            };
            let _ = responses.send(Err(reason)).await;
        });
        Box::pin(ReceiverStream::new(receiver))
    }

    /// Waits until this node has had no leader for too long.
    pub(super) async fn leader_lost(&self, is_leader_required: bool) {
        let limit = if is_leader_required { ELECTION_WAIT } else { LEADER_TIMEOUT };
        let mut leadership = self.0.leadership.subscribe();
        loop {
            let _ = leadership.wait_for(|state| state.leader.is_none()).await.map(drop);
            let elected =
                async { leadership.wait_for(|state| state.leader.is_some()).await.map(drop) };
            if timeout(limit, elected).await.is_err() {
                break;
            }
        }
    }

    pub(super) fn cut_off_status(&self, is_leader_required: bool) -> Status {
        if let Some(status) = self.removal_status() {
            return status;
        }
        // etcd's Go client gives up a watch after "etcdserver: no leader", and moves it to another
        // node after any other text.
        if is_leader_required && !self.has_leader() {
            return no_leader([]);
        }
        let message = "this node cannot reach a leader, so it may miss changes; try another node";
        status_with_reason(Code::Unavailable, "NOT_LEADER", message.into(), [])
    }

    /// While there are streams, checks that this node has what the leader has committed.
    pub(in crate::service) async fn confirm_up_to_date(self) {
        loop {
            let was_cut_off = *self.0.is_cut_off.borrow();
            sleep(if was_cut_off { POLL_INTERVAL } else { CONFIRM_INTERVAL }).await;
            let mut is_cut_off = false;
            if was_cut_off || 0 < self.0.is_cut_off.receiver_count() {
                let read = self.query(Query::Revision, Some(Routing::Forward(LEADER_TIMEOUT)));
                // While a follower waits for a slow link, the others may commit without it. No node
                // is ahead of the leader, so its watches miss nothing during a transfer.
                let outcome = if self.is_leader() {
                    self.0.peers.timeout(CONFIRM_TIMEOUT, read).await
                } else {
                    timeout(CONFIRM_TIMEOUT, read).await.ok()
                };
                is_cut_off = outcome.is_none_or(|outcome| {
                    outcome.is_err_and(|status| status.code() == Code::Unavailable)
                });
            }
            if is_cut_off != was_cut_off {
                self.0.is_cut_off.send_replace(is_cut_off);
            }
        }
    }

    /// Removes the events that were compacted a while ago.
    pub(in crate::service) async fn trim_event_log(self) {
        loop {
            let compacted = self.0.event_log.events.borrow().compacted;
            sleep(TRIM_INTERVAL).await;
            self.0.event_log.events.send_if_modified(|log| {
                log.events.drain(..log.events.partition_point(|event| event.revision < compacted));
                log.first = log.first.max(compacted);
                false
            });
        }
    }
}

#[tonic::async_trait]
impl Watch for Service {
    type WatchStream = ResponseStream<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> RpcResult<Self::WatchStream> {
        self.check_membership()?;
        let (metadata, _, requests) = request.into_parts();
        Ok(Response::new(self.watch_stream(&metadata, requests)))
    }
}
