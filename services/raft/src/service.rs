//! A node's gRPC services, and the code that carries out the protocol's effects.
//!
//! | file | what it contains |
//! |---|---|
//! | `etcd.rs` | etcd's API: keys, watches, leases, locks, members, and the JSON gateway |
//! | `store.rs` | how a request reaches the store; sessions |
//! | `cluster.rs`, `backup.rs` | a node's status, snapshots, backup and restore |
//! | `peers.rs` | the links to the other members, and when a blank node may vote |
//! | `founders.rs` | how nodes with the data of another store are kept out |
//! | `catch_up.rs` | when a restarted node may serve its own copy again |
//! | `read_burst.rs` | why some responses to reads are sent early |
//! | `slow_disk.rs` | how a stalled disk is detected |
//! | `traces.rs` | how a command is traced from the leader to the other members |
//! | `rights.rs` | what each certificate allows |
//! | `raft.rs`, `peer.rs`, `compat.rs` | the calls from Lab 6 (see `docs/origin.md`) |
//! | `lab.rs` | elections with students' servers, in textbook mode |

mod backup;
mod catch_up;
mod cluster;
mod compat;
mod error;
mod etcd;
mod founders;
mod lab;
pub(crate) mod metrics;
mod peer;
mod peers;
mod raft;
mod read_burst;
pub(crate) mod rights;
mod slow_disk;
mod store;
mod traces;

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chassis::client::channel::Connector;
use chassis::peers::Peers;
use chassis::telemetry::Telemetry;
use chassis::{
    Chassis, EffectHandler, Events, HopSpans, Inbox, InjectedFaults, PendingRequests, RpcResult,
    Services, Shutdown, advice,
};
use proto::ensemble::raft::v1::cluster_service_server::ClusterServiceServer;
use proto::ensemble::raft::v1::peer_service_server::PeerServiceServer;
use proto::ensemble::raft::v1::raft_service_server::RaftServiceServer;
use proto::ensemble::raft::v1::session_service_server::SessionServiceServer;
use protocol::NodeId;
use raft_protocol::{ConfChange, Error, Index, ServerEvent, Term};
use raft_store::StoreResponse;
use raft_store::replicated::{Message, Notification, Raft, Record, Request, View};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::Stream;
use tonic::{Code, Status};

use self::error::status_with_reason;
use self::etcd::budget::ResponseBudget;
pub use self::etcd::gateway::fuzz::run as fuzz_gateway;
use self::etcd::watch::EventLog;
use self::lab::LabServers;
pub(crate) use self::lab::dialects::usual_path;
use self::lab::dialects::{Dialect, explain_unknown_call};
use self::metrics::Metrics;
use self::peer::UnaryCallers;
pub(crate) use self::peers::Bootstrap;
use self::peers::Membership;
use self::read_burst::ReadBurst;
use self::store::Routing;
use crate::config::Members;
use crate::storage::{Owner, Storage};
use crate::{client, wire};

/// The size limit of a client's message. The store has a lower one, with etcd's error.
const MESSAGE_LIMIT: usize = 4 << 20;
/// The maximum number of large reads that run at once.
const SCANS_LIMIT: usize = 2;
/// Limits the commands that a node's own clients are waiting for, in bytes. The leader's limit
/// comes too late for a follower, whose link to the leader would overflow first.
const COMMAND_BYTES_LIMIT: usize = 16 << 20;
/// How long a stopping leader waits for another node to take over, and then for its requests.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
const JOIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The settings and the data directory of this node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    /// Replaces each member's host in the member list that etcd's clients get.
    pub(crate) client_host: Option<String>,
    pub(crate) initial_members: Members,
    pub(crate) owner: Owner,
    pub(crate) directory: PathBuf,
    pub(crate) storage: Storage,
    /// Whether the creator of the data directory has said that the cluster is new.
    pub(crate) is_marked_new: bool,
    pub(crate) quota_bytes: u64,
    /// Whether the legacy client may suspend the node.
    pub(crate) accepts_suspend: bool,
    /// Whether it runs the paper's algorithm without additions.
    pub(crate) is_textbook: bool,
    pub(crate) lab_service: client::LabService,
}

/// All services of one node. Clones share their state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    node: Arc<Node>,
    inbox: Inbox<Raft>,
    peers: Peers<Raft>,
    membership: Arc<Membership>,
    connector: Connector,
    /// Calls the other members as any client would.
    client: client::Client,
    faults: InjectedFaults,
    is_disk_stalled: watch::Sender<bool>,
    event_log: EventLog,
    events: Events,
    shutdown: Shutdown,
    metrics: Metrics,
    telemetry: Arc<Telemetry>,
    unary_callers: UnaryCallers,
    lab_servers: LabServers,
    /// Each call of `Lock` or `Campaign` holds a clone.
    campaigns: Arc<()>,
    scans: Arc<Semaphore>,
    command_bytes: Semaphore,
    response_budget: ResponseBudget,
    read_burst: ReadBurst,
    /// The response is `None` for a request that is not for the store.
    pending_requests: PendingRequests<Raft, Result<Option<StoreResponse>, Error>>,
    leadership: watch::Sender<Leadership>,
    /// Whether an earlier process with this data directory took part in the cluster.
    has_restarted: bool,
    has_caught_up: watch::Sender<bool>,
    is_ready: watch::Sender<bool>,
    /// Whether this node cannot confirm that it is up to date. Each watch stream subscribes.
    is_cut_off: watch::Sender<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Leadership {
    term: Term,
    leader: Option<NodeId>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder panics")
}

impl Service {
    /// Creates the services for a protocol that has read its records.
    pub(crate) async fn new(
        chassis: &Chassis,
        inbox: Inbox<Raft>,
        node: Node,
        raft: &Raft,
    ) -> anyhow::Result<Self> {
        let seeds = node.initial_members.0.values();
        let client = client::Client::new(chassis.connector.clone(), seeds, <_>::default())?;
        let node = Arc::new(node);
        let stats = raft.stats();
        // A textbook leader appends no entry of its own, so a complete log may be empty.
        let has_caught_up = node.is_textbook && stats.last == Index(0);
        let membership = Membership::new(node.clone(), stats.last).await;
        Ok(Self(Arc::new(Shared {
            peers: membership.open_links(chassis, inbox.clone()),
            membership,
            campaigns: Arc::default(),
            scans: Arc::new(Semaphore::new(SCANS_LIMIT)),
            command_bytes: Semaphore::new(COMMAND_BYTES_LIMIT),
            response_budget: ResponseBudget::new(node.quota_bytes),
            read_burst: ReadBurst::default(),
            metrics: Metrics::new(chassis, node.quota_bytes),
            telemetry: chassis.telemetry.clone(),
            node,
            connector: chassis.connector.clone(),
            client,
            faults: chassis.faults.clone(),
            is_disk_stalled: watch::Sender::new(false),
            event_log: EventLog::new(raft.state()),
            events: chassis.events.clone(),
            shutdown: chassis.shutdown.clone(),
            unary_callers: UnaryCallers::default(),
            lab_servers: LabServers::default(),
            pending_requests: PendingRequests::new(inbox.clone(), Request::Cancel),
            inbox,
            leadership: watch::Sender::new(Leadership { term: stats.term, leader: None }),
            has_restarted: Term(0) < stats.term,
            has_caught_up: watch::Sender::new(has_caught_up),
            is_ready: watch::Sender::new(false),
            is_cut_off: watch::Sender::new(false),
        })))
    }

    /// Registers the services. All but etcd's `KV` are always ready.
    pub(crate) fn services(&self) -> Services {
        let cluster = ClusterServiceServer::new(self.clone());
        let service = self.clone();
        let services = etcd::add_services(self, Services::default())
            .with_unknown_method_error(|path| {
                explain_unknown_call(path).unwrap_or_else(|| etcd::left_out::error(path))
            })
            .explained_by(move || std::future::ready(service.waiting()))
            .with(self.0.peers.service())
            .with(SessionServiceServer::new(self.clone()))
            .with(cluster.max_decoding_message_size(MESSAGE_LIMIT))
            .with(RaftServiceServer::new(self.clone()));
        let dialects = Dialect::all(&self.0.node.lab_service, compat::server(self.clone()));
        let services = dialects.fold(services, Services::with);
        // These calls trust the caller to say who it is.
        match self.0.connector.tls() {
            Some(_) => services,
            None => services.with(PeerServiceServer::new(self.clone())),
        }
    }

    pub(crate) fn links(&self) -> &Peers<Raft> {
        &self.0.peers
    }

    /// Starts the tasks that run beside the protocol. They end with the process.
    pub(crate) fn spawn_tasks(&self, bootstrap: Bootstrap, is_learner: bool) {
        tokio::spawn(self.clone().track_readiness());
        tokio::spawn(self.clone().maintain_links(bootstrap));
        tokio::spawn(self.clone().announce_address());
        tokio::spawn(self.clone().hand_over_on_shutdown());
        tokio::spawn(self.clone().trim_event_log());
        tokio::spawn(self.clone().confirm_up_to_date());
        let is_initial = self.0.node.initial_members.0.contains_key(&self.0.node.id);
        tokio::spawn(self.clone().join(is_initial, is_learner));
    }

    fn has_leader(&self) -> bool {
        self.0.leadership.borrow().leader.is_some()
    }

    fn is_leader(&self) -> bool {
        self.0.leadership.borrow().leader == Some(self.0.node.id)
    }

    /// Keeps the node ready while it has a leader, the cluster's data, and a working disk.
    async fn track_readiness(self) {
        let mut leadership = self.0.leadership.subscribe();
        let mut is_disk_stalled = self.0.is_disk_stalled.subscribe();
        loop {
            let has_disk = !*is_disk_stalled.borrow_and_update();
            let has_leader = leadership.borrow_and_update().leader.is_some();
            let can_serve = has_disk && has_leader && self.lab_obstacle().is_none();
            let is_ready = can_serve && self.catch_up().await;
            self.0.is_ready.send_if_modified(|was| std::mem::replace(was, is_ready) != is_ready);
            if has_leader && !is_ready {
                sleep(POLL_INTERVAL).await;
            } else {
                // This task keeps the senders alive, so neither fails.
                tokio::select! {
                    _ = leadership.changed() => (),
                    _ = is_disk_stalled.changed() => (),
                }
            }
        }
    }

    /// What this node waits for, and how to end the wait.
    fn waiting(&self) -> Option<String> {
        if *self.0.is_disk_stalled.borrow() {
            return Some("waits for its disk".to_owned());
        }
        if !self.has_leader() {
            return Some(self.0.membership.waiting(&self.0.peers));
        }
        let catching_up = || "waits for its leader to finish sending the data".to_owned();
        self.lab_obstacle().or_else(|| (!self.has_caught_up()).then(catching_up))
    }

    /// Why this node is not ready; empty if it is.
    fn problem(&self) -> String {
        self.waiting().map(|waiting| advice::adapt(&format!("it {waiting}"))).unwrap_or_default()
    }

    async fn view(&self) -> Result<View, Status> {
        self.0.inbox.view().await.ok_or_else(shutting_down)
    }

    /// After a shutdown request, transfers leadership so that the cluster needs no election
    /// timeout, and lets the pending requests finish. The links stay open until then.
    async fn hand_over_on_shutdown(self) {
        self.0.shutdown.clone().requested().await;
        // In the paper, the others replace a leader only after their election timeout.
        if self.is_leader() && !self.0.node.is_textbook {
            let transfer = self.change_cluster(ConfChange::Transfer(None), Routing::Redirect);
            // It is normal that this fails when the whole cluster stops.
            match timeout(HANDOVER_TIMEOUT, transfer).await {
                Ok(Ok(())) => tracing::info!("handed over leadership before stopping"),
                Ok(Err(_)) | Err(_) => tracing::info!("stopping without a successor"),
            }
        }
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        let is_idle =
            || self.0.pending_requests.is_empty() && Arc::strong_count(&self.0.campaigns) == 1;
        while !is_idle() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        self.0.membership.has_handed_over.send_replace(true);
    }

    /// Waits for the end of the handover and of the links, after a shutdown request.
    pub(crate) async fn leave(&self) {
        let _ = self.0.membership.has_handed_over.subscribe().wait_for(|done| *done).await;
        self.0.peers.close().await;
    }

    /// Asks the cluster to add this node, for as long as its log is empty. An initial member asks
    /// only if its cluster is not new.
    ///
    /// A node with a log never asks. It has been a member, so if it no longer is, an operator has
    /// removed it, and a restart must not reverse that decision.
    async fn join(self, is_initial: bool, learner: bool) {
        let id = self.0.node.id;
        let address = self.0.node.address.clone();
        let mut is_listed = false;
        while self.view().await.is_ok_and(|view| view.last == Index(0)) {
            if is_initial && !self.0.membership.is_accepted_latecomer() {
                // If the others reject this node, the listed member is its former self, whose disk
                // was lost. It must ask again after an operator has removed that member.
                is_listed = false;
            } else if !is_listed {
                match self.0.client.send(client::members::add(id.0, &address, learner)).await {
                    Ok(_) => {
                        tracing::info!(%address, "the cluster lists this node as a member");
                        is_listed = true;
                    }
                    Err(error) => {
                        tracing::warn!(%error, "could not join the cluster yet; retrying");
                        sleep(JOIN_RETRY_INTERVAL).await;
                    }
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Closes the storage after its pending writes.
    pub(crate) async fn close(&self) {
        if let Err(error) = self.0.node.storage.close().await {
            tracing::error!(reason = format!("{error:#}"), "could not close the data directory");
        }
    }

    fn publish_event(&self, event: ServerEvent) {
        let me = self.0.node.id;
        let (leadership, text) = match event {
            ServerEvent::BecameCandidate(term) => {
                (Some((term, None)), format!("is a candidate in term {}", term.0))
            }
            ServerEvent::BecameLeader(term) => {
                (Some((term, Some(me))), format!("became leader in term {}", term.0))
            }
            ServerEvent::SteppedDown(term) => {
                (Some((term, None)), format!("stepped down in term {}", term.0))
            }
            ServerEvent::HandedOver(NodeId(target)) => {
                (None, format!("hands over to node {target}, because its own links are slow"))
            }
            ServerEvent::BecameFollower(leader, term) => (
                Some((term, Some(leader))),
                format!("follows node {} in term {}", leader.0, term.0),
            ),
            ServerEvent::LostLeader(term) => {
                (Some((term, None)), format!("has no leader in term {}", term.0))
            }
            ServerEvent::SnapshotTaken(index) => {
                (None, format!("took a snapshot up to index {index}"))
            }
            ServerEvent::SnapshotInstalled(index) => {
                (None, format!("received a snapshot up to index {index}"))
            }
            // This event may come from replaying old entries. A removed node soon reports
            // `LostLeader`.
            ServerEvent::Removed => (None, "was removed from the cluster".to_owned()),
        };
        if let Some((term, leader)) = leadership {
            let before = self.0.leadership.send_replace(Leadership { term, leader });
            if leader.is_some() && leader != before.leader {
                self.0.metrics.count_leader_change();
            }
        }
        // A stopping node expects to lose its leader, or its leadership.
        if !self.0.shutdown.is_requested() {
            self.0.events.publish(&text);
        }
    }
}

impl EffectHandler<Raft> for Service {
    fn receive(&mut self, from: NodeId, message: &mut Message) -> bool {
        let Err(error) = wire::check_storable(message) else {
            return self.0.membership.admit(from, message);
        };
        tracing::warn!(from = from.0, %error, "ignored an invalid message");
        false
    }

    fn notify(&mut self, notification: Notification) {
        match notification {
            Notification::Response(request_id, response, _) => {
                self.0.read_burst.begin();
                self.0.pending_requests.complete(request_id, Ok(Some(response)));
            }
            Notification::Failed(request_id, error) => {
                self.0.metrics.count_error(&error);
                self.0.pending_requests.complete(request_id, Err(error));
            }
            Notification::Done(request_id) => {
                self.0.pending_requests.complete(request_id, Ok(None))
            }
            Notification::Changed(changes) => self.0.event_log.append(changes),
            Notification::StateReplaced(store) => self.0.event_log.replace(&store),
            Notification::ConfigurationChanged(configuration) => self.update_members(configuration),
            Notification::ConfigurationCommitted(configuration) => {
                self.0.membership.on_committed(configuration);
            }
            Notification::Event(event) => self.publish_event(event),
        }
    }

    async fn persist(&mut self, records: Vec<Record>) -> anyhow::Result<()> {
        let started = Instant::now();
        if records.iter().any(|record| !matches!(record, Record::HardState(..))) {
            self.0.membership.on_entries().await?;
        }
        self.write(records).await?;
        self.0.metrics.record_sync(started.elapsed());
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message, spans: HopSpans) {
        if let Message::RequestVoteResponse(response) = &message
            && !response.pre_vote
        {
            let verb = if response.vote_granted { "voted for" } else { "refused to vote for" };
            chassis::log_limited!(
                INFO,
                "votes",
                "{verb} node {} in term {}",
                to.0,
                response.term.0
            );
        }
        if self.0.node.is_textbook {
            self.send_to_lab_server(to, &message);
        }
        if !self.0.unary_callers.respond(to, &message) {
            self.0.peers.send(to, &message, &spans);
        }
    }
}

fn shutting_down() -> Status {
    let message = "this node has stopped serving, and its log says why".to_owned();
    status_with_reason(Code::Unavailable, "STOPPING", message, [])
}

fn unexpected_response() -> Status {
    Status::internal("the store returned the wrong kind of response")
}
