//! The gRPC services of a node, and the execution of the protocol's effects.

mod cluster;
mod compat;
mod error;
pub(crate) mod metrics;
mod peer;
mod raft;
mod spans;
mod store;
mod transport;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chassis::{
    Chassis, EffectHandler, Events, Inbox, InjectedFaults, PendingRequests, Services, Shutdown,
};
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::cluster_service_server::ClusterServiceServer;
use proto::ensemble::raft::v1::peer_service_server::PeerServiceServer;
use proto::ensemble::raft::v1::raft_service_server::RaftServiceServer;
use proto::ensemble::raft::v1::store_service_server::StoreServiceServer;
use protocol::{NodeId, RequestId};
use raft_protocol::store::StoreResponse;
use raft_protocol::{
    ConfChange, Configuration, Error, Index, Message, Notification, Raft, Record, Request, Route,
    ServerEvent, View,
};
use tokio::sync::{oneshot, watch as signal};
use tonic::Status;

use self::metrics::Metrics;
use self::spans::CommandSpans;
use self::transport::PeerTransport;
use self::watch::Watchers;
use crate::client;
use crate::storage::{Owner, Storage};

/// The size limit of a client's message: a key, a value and a condition, with room for the rest.
const CLIENT_MESSAGE_LIMIT: usize = 4 << 20;
/// The size limit of a member's message: entries of 1 MiB, or a larger single entry.
const PEER_MESSAGE_LIMIT: usize = 16 << 20;
/// The time limit of a request without a deadline of its own.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stopping leader waits for another node to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const JOIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Short, because a node that misses its own membership would join again after a removal.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a restarted member waits for a leader before it requests to be added again.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    pub(crate) owner: Owner,
    pub(crate) storage: Storage,
    /// `None` if fault injection is disabled.
    pub(crate) faults: Option<InjectedFaults>,
}

/// The response of the store and its applied index; `None` for a request that is not for the store.
type Outcome = Option<(StoreResponse, Index)>;

/// All services of one node. Clones share their state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    node: Node,
    inbox: Inbox<Raft>,
    transport: PeerTransport,
    watchers: Watchers,
    events: Events,
    shutdown: Shutdown,
    metrics: Metrics,
    command_spans: CommandSpans,
    pending_requests: PendingRequests<Raft, Result<Outcome, Error>>,
    /// Whether a leader is known.
    has_leader: signal::Sender<bool>,
    /// Whether the store service is ready: see `track_readiness`.
    is_ready: signal::Sender<bool>,
    /// Committed configurations that `record_identities` has not processed yet.
    committed: signal::Sender<Vec<Arc<Configuration>>>,
    /// Whether a stopping node has finished its leadership transfer.
    leadership_transferred: signal::Sender<bool>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder panics")
}

impl Service {
    /// Creates the services. The receiver gets an error if this node is rejected at its start.
    pub(crate) fn new(
        chassis: &Chassis,
        inbox: Inbox<Raft>,
        node: Node,
    ) -> (Self, oneshot::Receiver<anyhow::Error>) {
        let (transport, rejected) = PeerTransport::new(chassis, &node, inbox.clone());
        let shared = Shared {
            metrics: Metrics::new(&chassis.telemetry.meter()),
            command_spans: CommandSpans::new(&chassis.telemetry),
            transport,
            node,
            pending_requests: PendingRequests::new(inbox.clone(), Request::Cancel),
            inbox,
            watchers: Watchers::default(),
            events: chassis.events.clone(),
            shutdown: chassis.shutdown.clone(),
            has_leader: signal::Sender::new(false),
            is_ready: signal::Sender::new(false),
            committed: signal::Sender::new(Vec::new()),
            leadership_transferred: signal::Sender::new(false),
        };
        (Self(Arc::new(shared)), rejected)
    }

    /// Registers the services. All but the store are always ready.
    pub(crate) fn services(&self, services: Services) -> Services {
        let peer = PeerServiceServer::new(self.clone());
        let raft = RaftServiceServer::new(self.clone());
        let store = StoreServiceServer::new(self.clone());
        let cluster = ClusterServiceServer::new(self.clone());
        services
            .with(peer.max_decoding_message_size(PEER_MESSAGE_LIMIT))
            .with(raft.max_decoding_message_size(CLIENT_MESSAGE_LIMIT))
            .with_ready(
                store.max_decoding_message_size(CLIENT_MESSAGE_LIMIT),
                self.0.is_ready.subscribe(),
            )
            .with(cluster)
            .with(compat::server(self.clone()))
    }

    /// Keeps the store ready while a leader is known and most voters accept this node. A leader may
    /// send heartbeats to a node whose responses it rejects.
    pub(crate) async fn track_readiness(self) {
        let mut has_leader = self.0.has_leader.subscribe();
        let mut is_rejected = self.0.transport.is_rejected();
        loop {
            let ready = *has_leader.borrow_and_update() & !*is_rejected.borrow_and_update();
            self.0
                .is_ready
                .send_if_modified(|is_ready| std::mem::replace(is_ready, ready) != ready);
            // Neither wait fails, because `self` keeps the senders.
            tokio::select! {
                _ = has_leader.changed() => (),
                _ = is_rejected.changed() => (),
            }
        }
    }

    async fn submit(
        &self,
        route: Route,
        request: impl FnOnce(RequestId) -> Request,
    ) -> Result<Outcome, Status> {
        self.check_membership()?;
        match tokio::time::timeout(REQUEST_TIMEOUT, self.0.pending_requests.call(request)).await {
            Ok(Some(outcome)) => outcome.map_err(|error| self.error_status(error, route)),
            Ok(None) => Err(shutting_down()),
            Err(_) => Err(Status::deadline_exceeded(
                "no response in time; the request may have been executed",
            )),
        }
    }

    async fn change_cluster(&self, change: ConfChange, route: Route) -> Result<(), Status> {
        self.submit(route, |request_id| Request::ConfChange(request_id, change, route))
            .await
            .map(drop)
    }

    async fn view(&self) -> Result<View, Status> {
        self.0.inbox.view().await.ok_or_else(shutting_down)
    }

    /// Waits for the shutdown request, and then transfers leadership so that the cluster needs no
    /// election timeout.
    pub(crate) async fn transfer_leadership_on_shutdown(self) {
        self.0.shutdown.clone().requested().await;
        let is_leader = self.view().await.is_ok_and(|view| view.leader == Some(view.id));
        if is_leader {
            let transfer = self.change_cluster(ConfChange::Transfer(None), Route::Redirect);
            match tokio::time::timeout(TRANSFER_TIMEOUT, transfer).await {
                Ok(Ok(())) => (),
                Ok(Err(status)) => {
                    tracing::warn!(reason = status.message(), "the transfer of leadership failed");
                }
                Err(_) => tracing::warn!("the transfer of leadership timed out"),
            }
        }
        self.0.leadership_transferred.send_replace(true);
    }

    /// Sends the cluster requests to add this node, until it is a member.
    pub(crate) async fn join(self, seeds: Vec<String>, learner: bool) {
        let (id, address) = (self.0.node.id, self.0.node.address.clone());
        let options = client::Options { deadline: JOIN_TIMEOUT, ..<_>::default() };
        let client = match client::Client::new(self.0.transport.connector(), seeds, options) {
            Ok(client) => client,
            Err(error) => return tracing::error!(%error, "cannot reach the cluster to join it"),
        };
        let started = tokio::time::Instant::now();
        let mut retry_at = started;
        loop {
            let Ok(view) = self.view().await else { return };
            let is_member = view.members.iter().any(|member| member.id == id);
            if is_member && view.leader.is_some() {
                return;
            }
            // A member that was removed while it was down still finds itself in its log, but hears
            // from no leader.
            let must_join = !is_member || started.elapsed() > LEADER_TIMEOUT;
            if must_join && retry_at <= tokio::time::Instant::now() {
                let request = pb::AddMemberRequest {
                    id: id.0,
                    address: address.clone(),
                    learner,
                    ..<_>::default()
                };
                match client.send(request).await {
                    Ok(_) => return tracing::info!(%address, "joined the cluster"),
                    Err(error) => tracing::warn!(%error, "not a member yet; retrying"),
                }
                retry_at = tokio::time::Instant::now() + JOIN_RETRY_INTERVAL;
            }
            tokio::time::sleep(JOIN_POLL_INTERVAL).await;
        }
    }

    /// Keeps the recorded identities in line with the committed configurations: records members
    /// that were linked before they were added, and forgets removed members.
    pub(crate) async fn record_identities(self) {
        let mut committed = self.0.committed.subscribe();
        while committed.changed().await.is_ok() {
            let mut configurations = Vec::new();
            self.0.committed.send_if_modified(|committed| {
                configurations = std::mem::take(committed);
                false
            });
            for configuration in configurations {
                if let Err(error) = self.record_identities_of(&configuration).await {
                    tracing::error!(reason = format!("{error:#}"), "storing identities of members");
                }
            }
        }
    }

    async fn record_identities_of(&self, configuration: &Configuration) -> anyhow::Result<()> {
        let members = configuration.members.keys().copied().collect();
        self.0.node.storage.retain_peers(&members).await?;
        for (id, identity) in self.0.transport.identities() {
            if members.contains(&id) {
                self.0.node.storage.record_peer(id, identity).await?;
            }
        }
        Ok(())
    }

    /// Closes the storage after its pending writes.
    pub(crate) async fn close(&self) {
        if let Err(error) = self.0.node.storage.close().await {
            tracing::error!(reason = format!("{error:#}"), "closing the data directory");
        }
    }

    fn publish_event(&self, event: ServerEvent) {
        let (has_leader, text) = match event {
            ServerEvent::BecameCandidate(term) => {
                (Some(false), format!("is a candidate in term {}", term.0))
            }
            ServerEvent::BecameLeader(term) => {
                (Some(true), format!("became leader in term {}", term.0))
            }
            ServerEvent::SteppedDown(term) => {
                (Some(false), format!("stepped down in term {}", term.0))
            }
            ServerEvent::BecameFollower(leader, term) => {
                (Some(true), format!("follows {} in term {}", leader.0, term.0))
            }
            ServerEvent::LostLeader(term) => {
                (Some(false), format!("has no leader in term {}", term.0))
            }
            ServerEvent::SnapshotTaken(index) => (None, format!("snapshot up to {index}")),
            ServerEvent::SnapshotInstalled(index) => {
                self.0.watchers.disconnect_all();
                (None, format!("snapshot up to {index} received"))
            }
            // This event may come from replaying old entries. A removed node soon reports
            // `LostLeader`.
            ServerEvent::Removed => (None, "removed from the cluster".to_owned()),
        };
        if let Some(has_leader) = has_leader {
            self.0.has_leader.send_replace(has_leader);
        }
        self.0.events.publish(&text);
    }
}

impl EffectHandler<Raft> for Service {
    fn notify(&mut self, notification: Notification) {
        match notification {
            Notification::Response(request_id, response, index) => {
                self.0.pending_requests.complete(request_id, Ok(Some((response, index))));
            }
            Notification::Failed(request_id, error) => {
                self.0.metrics.count_error(&error);
                self.0.pending_requests.complete(request_id, Err(error));
            }
            Notification::Done(request_id) => {
                self.0.pending_requests.complete(request_id, Ok(None))
            }
            Notification::CommandAppended(index, trace) => {
                self.0.command_spans.appended(index, trace)
            }
            Notification::CommandCommitted(index) => self.0.command_spans.committed(index),
            Notification::History(request_id, history, applied) => {
                self.0.watchers.send_history(request_id, history, applied);
            }
            Notification::KeysChanged(events) => self.0.watchers.send_events(&events),
            Notification::ConfigurationChanged(configuration) => {
                self.0.transport.update_members(configuration)
            }
            Notification::ConfigurationCommitted(configuration) => {
                self.0.committed.send_modify(|committed| committed.push(configuration));
            }
            Notification::Event(event) => self.publish_event(event),
        }
    }

    async fn persist(&mut self, records: Vec<Record>) -> anyhow::Result<()> {
        let started = tokio::time::Instant::now();
        let spans = self.0.command_spans.start_appends(&records);
        self.0.node.storage.persist(records).await?;
        drop(spans);
        self.0.metrics.record_sync(started.elapsed());
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.0.command_spans.sent(to, &message);
        if !self.0.transport.send(to, &message) {
            self.0.metrics.count_lost_message(to);
        }
    }
}

fn shutting_down() -> Status {
    Status::unavailable("this node is stopping; try another")
}

fn unexpected_response() -> Status {
    Status::internal("the store returned a response of another kind")
}

fn route(route: pb::Route) -> Route {
    match route {
        pb::Route::Unspecified | pb::Route::Forward => Route::Forward,
        pb::Route::Redirect => Route::Redirect,
    }
}
