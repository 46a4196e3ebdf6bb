//! The gRPC services for the registry and the nodes, and the handler for the protocol's effects.

mod compat;
mod discovery;
mod error;
mod handshake;
mod join_order;
pub(crate) mod metrics;
mod node;
mod probe;
mod registration;
mod registry;
mod registry_storage;
mod traces;

use std::convert::Infallible;
use std::io::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use chassis::peers::{Identity, Peers, Uniqueness};
use chassis::telemetry::Span;
use chassis::{
    Chassis, EffectHandler, Events, HopSpans, Inbox, PendingRequests, RpcResult, Services,
    Shutdown, advice,
};
use chord_protocol::{Event, Handicap, Interval, Message, Mode, Neighbors, Peer};
use chord_store::{
    Change, Chord, Notification, OperationError, OperationResult, Record, Request, View,
};
use proto::ensemble::chord::v1::node_service_server::NodeServiceServer;
use protocol::links::RECOVERY_PERIOD;
use protocol::{Input, NodeId};
use tokio::sync::{Semaphore, watch as signal};
use tonic::Status;
use tracing::{info, warn};

pub(crate) use self::discovery::Discovery;
pub(crate) use self::join_order::JoinOrder;
use self::metrics::Metrics;
pub(crate) use self::registration::Registration;
pub(crate) use self::registry::Registry;
pub(crate) use self::registry_storage::RegistryStorage;
use crate::id_scheme::RingConfig;
use crate::storage::Storage;

/// Increment this when older nodes can't understand the messages or don't follow the same rules.
const VERSION: u32 = 5;
/// How long a stopping node waits for other nodes to take the keys.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(7);
/// The ring repairs a crash within this time, so an operator gets no advice before it has passed.
const REPAIR_TIME: Duration = Duration::from_secs(10);
const SEED_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(crate) struct LocalNode {
    pub(crate) me: Peer,
    pub(crate) ring: RingConfig,
    /// The length of a full successor list.
    pub(crate) successors: usize,
    /// The lookup mode to use when the caller doesn't specify one.
    pub(crate) mode: Mode,
    /// The registry that assigned the id, if there is one.
    pub(crate) registry: Option<Arc<Registration>>,
    pub(crate) is_textbook: bool,
    /// The neighbors to print when the registry assigns them, as it does in Lab 5. The paper's
    /// `join` doesn't find the predecessor.
    pub(crate) assigned: Option<Neighbors>,
    /// The identity of the ring that the data directory belongs to, once the node has joined.
    pub(crate) stored_ring: signal::Sender<Option<u64>>,
}

/// The gRPC service of a node. Clones share the state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    node: LocalNode,
    /// `None` in textbook mode, which has no records.
    storage: Mutex<Option<Storage>>,
    inbox: Inbox<Chord>,
    callers: PendingRequests<Chord, Result<OperationResult, OperationError>>,
    /// Has a permit for each further find that may begin.
    finds: Semaphore,
    peers: Peers<Chord>,
    events: Events,
    shutdown: Shutdown,
    metrics: Metrics,
    /// Whether the node is a member and has received its groups' keys.
    ready: signal::Sender<bool>,
    /// Since when it has been waiting for the nodes that stored its keys.
    awaiting_since: Mutex<Option<Instant>>,
    quitting: signal::Sender<bool>,
    leaving: signal::Sender<bool>,
    left: signal::Sender<bool>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the mutex is not poisoned")
}

async fn wait_until_true(signal: &signal::Sender<bool>) {
    // The sender is alive, so this cannot fail.
    let _ = signal.subscribe().wait_for(|value| *value).await;
}

impl Service {
    pub(crate) fn new(
        chassis: &Chassis,
        inbox: Inbox<Chord>,
        node: LocalNode,
        contacts: &[Peer],
        storage: Option<Storage>,
        identity: u64,
    ) -> Self {
        let system = "chord";
        let cluster = node.ring.to_string();
        let me = transport_peer(&node.me);
        // With a registry, the registry decides who belongs to the ring.
        let seeds = node.registry.is_none().then(|| contacts.iter().map(transport_peer).collect());
        let directory = storage.as_ref().map(|storage| storage.path().to_owned());
        let uniqueness = directory.is_some().then_some(Uniqueness { identity, directory });
        let identity = Identity { system, version: VERSION, cluster, me, seeds, uniqueness };
        let hooks = handshake::LinkHooks {
            node: node.clone(),
            inbox: inbox.clone(),
            seeds: contacts.to_vec(),
        };
        let peers = Peers::new(chassis, identity, inbox.clone(), hooks);
        node.stored_ring.borrow().inspect(|ring| peers.add_fingerprint(*ring));
        Self(Arc::new(Shared {
            callers: PendingRequests::new(inbox.clone(), Request::Cancel),
            peers,
            finds: Semaphore::new(node::FINDS_LIMIT),
            storage: Mutex::new(storage),
            metrics: Metrics::new(&chassis.telemetry.meter()),
            events: chassis.events.clone(),
            shutdown: chassis.shutdown.clone(),
            ready: signal::Sender::new(false),
            awaiting_since: Mutex::default(),
            quitting: signal::Sender::new(false),
            leaving: signal::Sender::new(false),
            left: signal::Sender::new(false),
            inbox,
            node,
        }))
    }

    /// Returns the node service, which is ready while the node has its keys, and the links.
    pub(crate) fn services(&self) -> Services {
        let node = NodeServiceServer::new(self.clone());
        let services = Services::default().with(compat::Process::Node(self.clone()).server());
        let service = self.clone();
        let services = services.explained_by(move || service.clone().waiting());
        services.with_ready(node, self.0.ready.subscribe()).with(self.0.peers.service())
    }

    pub(crate) fn links(&self) -> &Peers<Chord> {
        &self.0.peers
    }

    /// What this node waits for, and how to end the wait. On a slow machine, healthy nodes wait for
    /// all of these things too, so the advice must never give up keys.
    async fn waiting(self) -> Option<String> {
        let view = self.view().await.ok()?;
        let ids: Vec<_> = view.awaited.iter().map(|peer| peer.id.to_string()).collect();
        let waited = {
            let mut since = locked(&self.0.awaiting_since);
            *since = (!ids.is_empty()).then(|| since.unwrap_or_else(Instant::now));
            since.map(|since| since.elapsed()).unwrap_or_default()
        };
        let start = advice::start("chord", "chord-node");
        let client = |command: &str| advice::client(command, &view.node.address);
        Some(match &*view.phase {
            "joining" if !view.successors.is_empty() => "is copying its keys".to_owned(),
            "joining" => match self.0.peers.rejection() {
                Some(rejection) => format!("waits to join, because {rejection}"),
                None if self.belongs_to_a_ring() => format!(
                    "waits for a member of its ring, because the keys are on their disks; {start}"
                ),
                None => format!(
                    "waits for a member of the ring to respond, or for all contacts to start so \
                     that they can create one; {start}"
                ),
            },
            "aside" => format!(
                "has given up its ids because its links or its disk are slow, or because it keeps \
                 restarting; it returns once it has been healthy for {RECOVERY_PERIOD:?}, or for \
                 longer after a relapse"
            ),
            "member" if self.0.node.is_textbook && view.ready.is_none() => format!(
                "waits for stabilization to give it a predecessor and its keys, which takes a few \
                 rounds; if a node has crashed, {start}"
            ),
            "member" if !ids.is_empty() && waited < REPAIR_TIME => {
                format!("waits for the nodes that stored its keys ({})", ids.join(", "))
            }
            "member" if !ids.is_empty() => format!(
                "waits for the nodes that stored its keys ({}); {start}, or if their disks are \
                 gone for good, see services/chord/OPERATIONS.md#failures",
                ids.join(", ")
            ),
            "member" if view.ready.is_none() => "waits for its keys to be copied".to_owned(),
            "member" if !*self.0.ready.borrow() => format!(
                "waits for copies of its predecessors' keys; run {} to see what they are waiting \
                 for",
                client("chord check")
            ),
            _ => return None,
        })
    }

    /// Whether this node must wait for an existing ring, rather than create one.
    fn belongs_to_a_ring(&self) -> bool {
        let LocalNode { registry, stored_ring, is_textbook, .. } = &self.0.node;
        let is_registered = registry.as_ref().is_some_and(|registry| registry.has_stored_ring());
        !is_textbook && (is_registered || stored_ring.borrow().is_some())
    }

    /// Keeps a link to each node in `CHORD_JOIN`. Such a node may create a ring, so if it returns
    /// without its disk, it must hear from a member in time.
    pub(crate) async fn call_seeds(self, seeds: Vec<Peer>) {
        let _ = self.0.node.stored_ring.subscribe().wait_for(Option::is_some).await;
        while !seeds.is_empty() {
            for seed in &seeds {
                self.0.peers.add(transport_peer(seed));
                self.0.peers.connect(seed.node());
            }
            tokio::time::sleep(SEED_INTERVAL).await;
        }
    }

    /// Waits for a signal, or for the handover that a Quit request has begun. Then leaves the ring,
    /// deregisters, and stops the process.
    ///
    /// Only a signal limits the time for the handover, because its sender is about to kill the
    /// process anyway.
    pub(crate) async fn leave_on_shutdown(self, mut stop: Shutdown) {
        let quit = async {
            wait_until_true(&self.0.quitting).await;
            self.hand_over(Request::Leave).await;
        };
        tokio::select! {
            () = stop.requested() => self.leave(Request::Stop).await,
            () = quit => (),
        }
        if let Some(registry) = &self.0.node.registry {
            registry.deregister(self.0.node.me.id).await;
        }
        self.0.peers.close().await;
        self.0.shutdown.request();
    }

    /// Leaves the ring, and waits until the other nodes have taken over its keys.
    async fn hand_over(&self, request: Request) {
        if !self.0.leaving.send_replace(true) {
            info!("leaving the ring");
        }
        self.0.ready.send_replace(false);
        if self.0.inbox.put(Input::Request(request)).await {
            wait_until_true(&self.0.left).await;
        }
    }

    /// Leaves the ring. Warns if the other nodes do not take over its keys in time.
    async fn leave(&self, request: Request) {
        if tokio::time::timeout(LEAVE_TIMEOUT, self.hand_over(request)).await.is_err() {
            warn!(
                timeout = ?LEAVE_TIMEOUT,
                "the other nodes have not taken over all keys; they treat this stop as a crash"
            );
        }
    }

    /// Runs `driver` beside [`Self::keep_registered`].
    pub(crate) async fn while_registered(
        &self,
        driver: impl Future<Output = anyhow::Result<Infallible>>,
    ) -> anyhow::Result<Infallible> {
        tokio::select! {
            result = driver => result,
            result = self.keep_registered() => result,
        }
    }

    /// Renews the registry lease until this node leaves. Fails if this node is new and was assigned
    /// an existing member's id.
    async fn keep_registered(&self) -> anyhow::Result<Infallible> {
        let Some(registry) = &self.0.node.registry else { return std::future::pending().await };
        let renewing = registry.renew(&self.0.node, &self.0.inbox);
        let rejection = tokio::select! {
            rejection = Span::unsampled().scope(renewing) => rejection,
            // A renewal after the deregistration would register the node again.
            () = wait_until_true(&self.0.leaving) => return std::future::pending().await,
        };
        // Hand the keys over first.
        self.leave(Request::Leave).await;
        Err(rejection.into())
    }

    async fn view(&self) -> Result<View, Status> {
        self.0.inbox.view().await.ok_or_else(stopping)
    }

    fn on_joined(&self, joined: &Neighbors) {
        let joined = self.0.node.assigned.as_ref().unwrap_or(joined);
        let line = format!(
            "assigned node_id={}, successor_id={}, predecessor_id={}",
            self.0.node.me.id, joined.successor.id, joined.predecessor.id
        );
        // The output may be closed.
        let _ = writeln!(std::io::stdout(), "{line}");
    }

    fn publish_event(&self, event: &Event) {
        let text = match event {
            Event::RingCreated => "created a ring".to_owned(),
            Event::Resumed => "returned to its ring with the keys on its disk".to_owned(),
            Event::Predecessor(Some(peer)) => format!("now has predecessor {}", describe(peer)),
            Event::Predecessor(None) => "has no predecessor".to_owned(),
            Event::Successor(peer) => format!("now has successor {}", describe(peer)),
            Event::Suspected(peer) => format!("suspects {}", describe(peer)),
            Event::SuspicionCleared(peer) => format!("no longer suspects {}", describe(peer)),
            Event::SteppedAside(Handicap::BadLinks) => {
                "gives up its ids, because its links or its disk are slow, or it loses messages"
                    .to_owned()
            }
            Event::SteppedAside(Handicap::CrashLoop) => {
                "gives up its ids, because it keeps stopping soon after it starts".to_owned()
            }
            Event::Returned => "takes its ids back".to_owned(),
            Event::Elected { interval: Interval { after, to }, term, group } => {
                let size = group.len();
                format!("serves ids ({after}, {to}] in term {term}, in a group of {size}")
            }
            Event::Counted(1) => "counted only itself on the ring".to_owned(),
            Event::Counted(nodes) => format!("counted {nodes} nodes on the ring"),
            Event::KeysMayBeLost(Interval { after, to }) => {
                warn!(%after, %to, "a quorum was forgotten, so writes may have been lost");
                format!("serves ids ({after}, {to}] again, but recent writes may be lost")
            }
            Event::OffRing => "is not on the ring that it counted".to_owned(),
        };
        // The ring keeps changing around a leaving node, especially when all nodes stop together.
        if !*self.0.leaving.borrow() {
            self.0.events.publish(&text);
        }
    }
}

/// Returns the registry's native and compat services.
pub(crate) fn registry_services(registry: &Registry) -> Services {
    let compat = compat::Process::Registry(registry.clone()).server();
    Services::default().with(registry.server()).with(compat)
}

/// Describes a node in an event. The console replaces this with the node's service name.
fn describe(Peer { id, address }: &Peer) -> String {
    format!("{address} (id {id})")
}

/// A node as the transport knows it.
fn transport_peer(Peer { id, address }: &Peer) -> chassis::peers::Peer {
    chassis::peers::Peer { id: (*id).into(), name: id.to_string(), address: address.to_string() }
}

impl EffectHandler<Chord> for Service {
    fn receive(&mut self, from: NodeId, message: &mut Message) -> bool {
        if let Err(problem) = self.0.node.ring.check(from, message) {
            warn!(from = from.0, problem, "ignored an invalid message");
            return false;
        }
        true
    }

    fn notify(&mut self, notification: Notification) {
        match notification {
            Notification::Completed(request_id, outcome) => {
                if let Err(error) = outcome {
                    self.0.metrics.count_failed(error);
                }
                self.0.callers.complete(request_id, outcome);
            }
            Notification::Joined(joined) => self.on_joined(&joined),
            Notification::Ready => {
                self.0.ready.send_replace(!*self.0.leaving.borrow());
            }
            Notification::Left => {
                self.0.left.send_replace(true);
            }
            Notification::Event(event) => {
                if matches!(event, Event::SteppedAside(_)) {
                    self.0.ready.send_replace(false);
                }
                self.publish_event(&event);
            }
        }
    }

    async fn persist(&mut self, records: Vec<Record>) -> anyhow::Result<()> {
        let ring = records.iter().flatten().find_map(|change| {
            let Change::State(membership, _) = change else { return None };
            Some(membership.ring)
        });
        let shared = self.0.clone();
        let write = move || {
            locked(&shared.storage)
                .as_mut()
                .expect("only a node with a disk has records")
                .write(&records)
        };
        tokio::task::spawn_blocking(write).await??;
        if let Some(ring) = ring.filter(|_| self.0.node.stored_ring.borrow().is_none()) {
            self.0.node.stored_ring.send_replace(Some(ring));
            self.0.peers.add_fingerprint(ring);
        }
        Ok(())
    }

    fn send(&mut self, to: NodeId, message: Message, spans: HopSpans) {
        // A message names the addresses of its receiver and its relays.
        let relay = message.relays.last().filter(|relay| relay.node() == to);
        self.0.peers.add(transport_peer(relay.unwrap_or(&message.to)));
        if !self.0.peers.send(to, &message, &spans) {
            self.0.metrics.count_dropped();
        }
    }
}

fn stopping() -> Status {
    Status::unavailable("this node has stopped serving, and its log says why; use another node")
}
