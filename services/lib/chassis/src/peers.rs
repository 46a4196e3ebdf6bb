//! Links to the other nodes of a system: one stream for each pair of nodes, in both directions.
//!
//! # Guarantees
//!
//! - A link opens with the first message and closes after a minute without messages. Both nodes use
//!   the link, no matter which one opened it.
//! - Messages arrive in order and at most once while a link lasts. When the link breaks or the
//!   other node stops, the messages in flight are lost, and the protocol receives
//!   [`protocol::Input::Unreachable`]. It does so too if a message doesn't fit in the link's queue.
//! - Except in textbook mode, the protocol receives the hints of a [link monitor](protocol::links).
//! - An unreachable node is retried with exponential backoff, but only while there are messages
//!   for it or it is one of the protocol's members.
//! - A node from another system, version, mode, cluster or installation is rejected. So is a node
//!   whose id or name belongs to another running node. Both nodes log the rejection. [`Hooks`] can
//!   add more checks.
//! - A node may restart at another address, once its old address no longer responds.
//! - Of two running nodes with the same identity, one stops: see [`Links::unless_twin`].
//! - There are at most 1,024 links. At that limit, a new link replaces the least recently used one.
//!
//! # Messages
//!
//! Messages are the protocol's own types, encoded by serde as MessagePack with field and variant
//! names. Older and newer nodes can work together as long as:
//!
//! - each new field has `#[serde(default)]`, and the default matches how old nodes behave;
//! - each message variant holds one named struct or named fields, rather than a tuple;
//! - each new kind of message is safe to ignore, because old nodes will ignore it.
//!
//! For any other change, increment [`Identity::version`].
//!
//! # Files
//!
//! - `codec.rs`: encodes messages.
//! - `delayed.rs`: applies injected slow links and bandwidth limits.
//! - `handshake.rs`: accepts or rejects a node that opens a link.
//! - `installation.rs`: distinguishes this installation's nodes from those of another.
//! - `link.rs`: the state of the link to one peer.
//! - `liveness.rs`: finds out which peers are reachable, for metrics and traces.
//! - `node_list.rs`: parses the lists of nodes in settings and files.
//! - `queue.rs`: the bounded send queue of a link.
//! - `reader.rs`: reassembles and delivers the messages of a stream.
//! - `signals.rs`: runs the link monitor, and carries its pings on a second connection.
//! - `twins.rs`: stops one of two running nodes that have the same identity.
//! - `typed.rs`: [`Peers`], which sends and delivers the messages of one protocol.

pub mod codec;
mod delayed;
mod handshake;
mod installation;
mod link;
mod liveness;
mod node_list;
mod queue;
mod reader;
mod signals;
#[cfg(test)]
mod tests;
mod twins;
mod typed;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::stream::once;
use prost::Message as _;
use prost::bytes::Bytes;
use proto::ensemble::peers::v1::frame::Content;
use proto::ensemble::peers::v1::peer_service_client::PeerServiceClient;
use proto::ensemble::peers::v1::peer_service_server::{PeerService, PeerServiceServer};
use proto::ensemble::peers::v1::{self as pb, Frame, Piece};
use protocol::NodeId;
use protocol::links::PIECE_BYTES;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::{Stream, StreamExt as _};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_types::StatusExt as _;
use tracing::{debug, warn};

use self::delayed::Delayed;
use self::installation::Installation;
use self::link::{PeerLink, Process, StreamId};
pub use self::node_list::{check_members, id_from_name, parse_nodes};
use self::signals::micros;
pub use self::twins::Uniqueness;
use self::typed::AnyInbox;
pub use self::typed::Peers;
use crate::base::span::Span;
use crate::base::status::{invalid, status_with_reason};
use crate::client::channel::{Channel, connect_remedy, reason};
use crate::context::Chassis;
use crate::driver::inbox::SharedMonitor;
use crate::driver::traces::{CAUSES_LIMIT, HopSpans};

/// The longest message, in bytes. [`Peers::send`] drops longer ones.
pub const MESSAGE_LIMIT: usize = 10 << 20;

/// The metadata key of the encoded [`pb::Handshake`].
const HANDSHAKE_KEY: &str = "ensemble-peer-bin";
/// The longest piece plus its other fields and its trace contexts, in bytes.
const FRAME_LIMIT: usize = PIECE_BYTES + 64 + CAUSES_LIMIT * (Span::TEXT_LIMIT + 16);
const LINKS_LIMIT: usize = 1024;
// On a busy machine, tests need more time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 1 });
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 5 });
const LOSS_INTERVAL: Duration = Duration::from_millis(100);
/// How often links without messages are closed.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 1 });

/// The other node has a newer link already.
const ALREADY_LINKED: &str = "ALREADY_LINKED";
/// The node at this address has another id.
pub const OTHER_NODE: &str = "OTHER_NODE";
/// Another node has this id, name or identity.
const OTHER_IDENTITY: &str = "OTHER_IDENTITY";
/// The other node has stopped because of its twin.
const STOPPED_TWIN: &str = "STOPPED_TWIN";
/// The two nodes belong to different installations.
const OTHER_INSTALLATION: &str = "OTHER_INSTALLATION";

/// The frames to send in a stream.
type Frames = Pin<Box<dyn Stream<Item = Frame> + Send>>;
/// The frames that arrive in a stream.
type Incoming = Pin<Box<dyn Stream<Item = Result<Frame, Status>> + Send>>;

/// A node, and where it accepts links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its id.
    pub id: NodeId,
    /// Its name within the system, for logs and observers.
    pub name: String,
    /// `host:port`.
    pub address: String,
}

/// The identity that a node presents in the handshake.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The system, such as `tokenring`.
    pub system: &'static str,
    /// The version of its messages. Nodes of different versions reject each other.
    pub version: u32,
    /// The name of the cluster. Nodes of different clusters reject each other.
    pub cluster: String,
    /// This node.
    pub me: Peer,
    /// The nodes that its settings name, which identify its installation. `None` accepts nodes of
    /// every installation, for a system whose [`Hooks`] distinguish them.
    pub seeds: Option<Vec<Peer>>,
    /// Set by a node that runs its driver with [`Links::unless_twin`].
    pub uniqueness: Option<Uniqueness>,
}

/// Additional checks and callbacks of a system for its links. `()` has none.
#[tonic::async_trait]
pub trait Hooks: Send + Sync + 'static {
    /// Checks the identity of a node that opens a link.
    async fn verify(&self, _peer: &Peer) -> Result<(), Status> {
        Ok(())
    }

    /// What this node adds to its handshake with another one.
    fn details(&self, _to: NodeId) -> Bytes {
        Bytes::new()
    }

    /// Checks the [`Hooks::details`] of another node, whichever of the two opens the link. An error
    /// comes from [`rejection`].
    async fn check_details(&self, _peer: &Peer, _details: &[u8]) -> Result<(), Status> {
        Ok(())
    }

    /// Called when a link to this peer is rejected, with the reason as a constant and as a text.
    async fn on_rejected(&self, _peer: &Peer, _code: &str, _reason: &str) {}

    /// Called when the gRPC server at a peer's address accepts no links. Returns whether the system
    /// talks to it in another way, in which case the protocol is not told that it is unreachable.
    fn adopt_foreign_server(&self, _peer: &Peer) -> bool {
        false
    }

    /// Whether the protocol keeps calling nodes that have left. A failed connection attempt is then
    /// no sign of a fault, and only a link that breaks or falls silent is reported.
    fn calls_former_members(&self) -> bool {
        false
    }

    /// Called when this process must stop. The links stay open until it returns.
    async fn before_close(&self) {}
}

impl Hooks for () {}

/// The links of a node, which [`Peers::new`] creates. Clones share them.
#[derive(Clone)]
pub struct Links(Arc<Shared>);

struct Shared {
    chassis: Chassis,
    identity: Identity,
    /// Identifies this process, so that others detect a restart.
    incarnation: u64,
    started_unix_us: u64,
    installation: Mutex<Installation>,
    /// The incarnations whose rejection this node has logged, with the reason.
    logged_rejections: Mutex<BTreeSet<(u64, String)>>,
    inbox: Box<dyn AnyInbox>,
    monitor: SharedMonitor,
    /// Wakes the monitor's task before the tick that it is waiting for.
    early_tick: Notify,
    hooks: Box<dyn Hooks>,
    links: Mutex<BTreeMap<NodeId, PeerLink>>,
    /// The reader of each open stream holds a receiver.
    streams: watch::Sender<()>,
    /// Whether this node has stopped opening streams.
    is_closing: AtomicBool,
    /// The peers for which a message was dropped, until the protocol is told.
    losses: watch::Sender<BTreeSet<NodeId>>,
}

#[derive(Default)]
struct DialError {
    /// A constant such as [`OTHER_NODE`] for a rejection, or empty if the node cannot be reached.
    code: String,
    reason: String,
    warning: Option<pb::TwinWarning>,
    /// Whether the server lacks `PeerService`.
    is_foreign: bool,
}

impl Links {
    fn new(
        chassis: &Chassis,
        identity: Identity,
        inbox: Box<dyn AnyInbox>,
        hooks: Box<dyn Hooks>,
    ) -> Self {
        let Peer { id, address, .. } = &identity.me;
        if let Some((tls, (host, _))) = chassis.connector.tls().zip(address.rsplit_once(':')) {
            tls.require_name(host);
        }
        let file = identity.uniqueness.as_ref().and_then(Uniqueness::verdict_file);
        let read = |file| std::fs::read_to_string(file).unwrap_or_default();
        let verdict = file.filter(|file| file.exists()).map(read);
        chassis.waiting.twins.send_modify(|twins| twins.verdict = verdict);
        Self(Arc::new(Shared {
            installation: Mutex::new(Installation::new(&identity)),
            monitor: SharedMonitor::new(*id, chassis.common.link_margin),
            chassis: chassis.clone(),
            identity,
            incarnation: crate::base::random::seed(),
            started_unix_us: micros(UNIX_EPOCH.elapsed().unwrap_or_default()),
            logged_rejections: Mutex::default(),
            early_tick: Notify::new(),
            inbox,
            hooks,
            links: Mutex::default(),
            streams: watch::Sender::default(),
            is_closing: AtomicBool::new(false),
            losses: watch::Sender::default(),
        }))
    }

    /// Lets observers list the linked peers, so that they find members that no setting names.
    fn report_to_observers(&self) {
        let shared = Arc::downgrade(&self.0);
        self.0.chassis.traffic.list_linked_by(Box::new(move || {
            let Some(links) = shared.upgrade().map(Self) else { return Vec::new() };
            let links = links.links();
            let open = links.values().filter(|link| link.is_open());
            open.map(|link| (link.peer.name.clone(), link.peer.address.clone())).collect()
        }));
    }

    /// Starts the task that pings the peers and closes idle links, and all links at shutdown.
    fn maintain(&self) {
        let links = self.clone();
        let mut shutdown = self.0.chassis.shutdown.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = shutdown.requested() => {
                    links.0.hooks.before_close().await;
                    links.close().await;
                }
                () = links.close_idle_links() => (),
                () = links.run_monitor() => (),
                () = links.report_losses() => (),
                () = links.check_periodically() => (),
            }
        });
    }

    /// The gRPC service that accepts links.
    pub fn service(&self) -> PeerServiceServer<Self> {
        PeerServiceServer::new(self.clone()).max_decoding_message_size(FRAME_LIMIT)
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerLink>> {
        self.0.links.lock().expect("not poisoned")
    }

    fn installation(&self) -> MutexGuard<'_, Installation> {
        self.0.installation.lock().expect("not poisoned")
    }

    /// Sets the address of a node. Without an address, messages can be sent to a node only after it
    /// has opened a link.
    pub fn add(&self, peer: Peer) {
        if peer.id == self.0.identity.me.id {
            return;
        }
        let mut links = self.links();
        if let Some(link) = links.get_mut(&peer.id) {
            link.peer = peer;
            return;
        }
        if links.len() >= LINKS_LIMIT {
            let oldest = links.iter().min_by_key(|(_, link)| (link.is_open(), link.last_push));
            let oldest = oldest.map(|(id, _)| *id);
            oldest.and_then(|id| links.remove(&id));
        }
        let sent = self.0.chassis.traffic.to(&peer.name);
        links.insert(peer.id, PeerLink::new(peer, sent));
    }

    /// The node with this name.
    pub fn find_node(&self, name: &str) -> Option<NodeId> {
        let links = self.links();
        links.iter().find(|(_, link)| link.peer.name == name).map(|(id, _)| *id)
    }

    fn send_encoded(&self, to: NodeId, data: Bytes, spans: &HopSpans) -> bool {
        let mut links = self.links();
        let Some(link) = links.get_mut(&to) else { return false };
        let traces = spans.send_to(|| link.destination());
        let sent_at_us = micros(self.0.monitor.now());
        let wants_confirmation = !traces.is_empty() && link.await_confirmation(sent_at_us, spans);
        self.dial_if_closed(link);
        let message = Piece { data, is_continued: false, sent_at_us, traces, wants_confirmation };
        link.push(Content::Piece(message))
    }

    /// Opens a link to a known node if there is none, without sending a message.
    pub fn connect(&self, to: NodeId) {
        if let Some(link) = self.links().get_mut(&to) {
            link.used.store(true, Ordering::Relaxed);
            self.dial_if_closed(link);
        }
    }

    fn dial_if_closed(&self, link: &mut PeerLink) {
        if link.is_closed() && !self.is_closing() {
            link.is_dialing = true;
            tokio::spawn(self.clone().dial(link.peer.id));
        }
    }

    /// Whether a link to this node is open.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.links().get(&node).is_some_and(PeerLink::is_open)
    }

    /// Why the last attempt to open a link to this node failed, unless one has opened since.
    pub fn dial_error(&self, node: NodeId) -> Option<String> {
        self.links().get(&node)?.dial_error.clone()
    }

    /// The address at which this node dials another one.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.links().get(&node).map(|link| link.peer.address.clone())
    }

    fn is_closing(&self) -> bool {
        self.0.is_closing.load(Ordering::Relaxed) || self.verdict().is_some()
    }

    /// Why another node rejects this one, if one does.
    pub fn rejection(&self) -> Option<String> {
        let links = self.links();
        let mut rejections =
            links.values().filter_map(|link| Some((&link.peer, link.rejection()?)));
        let (Peer { name, address, .. }, reason) = rejections.next()?;
        Some(format!("{name} at {address} rejects it: {reason}"))
    }

    /// Closes all links after their last messages have arrived, which takes at most one second.
    pub async fn close(&self) {
        self.0.is_closing.store(true, Ordering::Relaxed);
        self.links().values_mut().for_each(PeerLink::stop);
        let _ = timeout(CLOSE_TIMEOUT, self.0.streams.closed()).await;
    }

    async fn report_losses(&self) {
        let mut losses = self.0.losses.subscribe();
        while losses.wait_for(|peers| !peers.is_empty()).await.is_ok() {
            for peer in self.0.losses.send_replace(BTreeSet::new()) {
                self.0.inbox.put_unreachable(peer).await;
            }
            // The protocol may react by sending another message that is dropped.
            tokio::time::sleep(LOSS_INTERVAL).await;
        }
    }

    async fn close_idle_links(&self) {
        let mut interval = tokio::time::interval(IDLE_INTERVAL);
        loop {
            interval.tick().await;
            self.close_unused_links();
        }
    }

    /// Closes the links that had no message since the last call. The link to a silent peer stays
    /// open, so that pings detect its return.
    fn close_unused_links(&self) {
        let is_idle = |link: &&mut PeerLink| !link.take_used() && link.liveness.failure.is_none();
        self.links().values_mut().filter(is_idle).for_each(PeerLink::close);
    }

    /// Opens a link and reads from it until it closes, unless the other node opens one meanwhile.
    async fn dial(self, to: NodeId) {
        let delay = self.links().get(&to).map_or(Duration::ZERO, PeerLink::retry_delay);
        tokio::time::sleep(delay).await;
        let take = |link: &mut PeerLink| (link.peer.clone(), std::mem::take(&mut link.dial_time));
        let Some((peer, dial_time)) = self.links().get_mut(&to).map(take) else { return };
        let margin = dial_time.max(self.0.monitor.lock().report().margin);
        let started = Instant::now();
        match self.open(&peer, margin).await {
            Ok(Some((stream, frames))) => tokio::select! {
                () = self.read(to, stream, frames) => (),
                () = self.dial_signals(&peer, margin) => (),
            },
            Ok(None) => (),
            Err(error) => {
                if CONNECT_TIMEOUT <= started.elapsed() {
                    tokio::spawn(self.clone().measure_dial_time(peer.clone()));
                }
                self.fail(&peer, error).await;
            }
        }
    }

    /// Connects and performs the handshake. Returns `None` if the other node opened a link first.
    async fn open(
        &self,
        peer: &Peer,
        margin: Duration,
    ) -> Result<Option<(StreamId, Incoming)>, DialError> {
        let to = &peer.id;
        let channel = self.connect_to(peer, CONNECT_TIMEOUT + margin).await?;
        let me = self.0.identity.me.id;
        let started = self.links().get_mut(to).and_then(|link| link.begin_handshake(me));
        let Some(stream) = started.filter(|_| self.verdict().is_none()) else { return Ok(None) };
        // The messages wait until the handshake is over, so that none is lost if the other node
        // rejects this stream in favor of its own.
        let (start, outgoing) = oneshot::channel();
        let outgoing = futures_util::StreamExt::flatten(once(outgoing).map_while(Result::ok));
        let outgoing = Delayed::data(outgoing, &self.0.chassis.faults);
        let seeds = self.installation().seeds_for(*to);
        let local = pb::Handshake { seeds, ..self.handshake(*to, stream.number) };
        let (remote, incoming) = call(channel, peer, &local, Box::pin(outgoing), margin).await?;
        if remote.identity.is_some() {
            self.check_unique(peer, &remote).await?;
        }
        self.0.hooks.check_details(peer, &remote.details).await?;
        let end = |link: &mut PeerLink| link.end_handshake(stream, remote.epoch);
        let Some(queue) = self.links().get_mut(to).and_then(end) else { return Ok(None) };
        self.record_link(peer, &remote);
        // This node may have learned new fingerprints during the handshake.
        let hashes = self.installation().fingerprints();
        if let Some(link) = self.links().get_mut(to).filter(|_| hashes != local.fingerprints) {
            link.push(Content::Fingerprints(pb::Fingerprints { hashes }));
        }
        // An error means that the connection has just broken, which the reader will detect.
        let _ = start.send(queue);
        Ok(Some((stream, incoming)))
    }

    async fn connect_to(&self, peer: &Peer, limit: Duration) -> Result<Channel, DialError> {
        let failures = self.links().get(&peer.id).map_or(0, |link| link.failures);
        let connector = self.0.chassis.connector.starting_at(failures);
        connector.connect(&peer.address, limit).await.map_err(|error| {
            let remedy = connect_remedy(&error).map(|remedy| format!("; {remedy}"));
            DialError::unreachable(format!("{error}{}", remedy.unwrap_or_default()))
        })
    }

    fn handshake(&self, to: NodeId, link: u64) -> pb::Handshake {
        let Identity { system, version, cluster, me, uniqueness, .. } = &self.0.identity;
        let is_responsive = |link: &&PeerLink| link.is_responsive(self.0.monitor.now());
        let responsive_peers = self.links().values().filter(is_responsive).count() as u64;
        let answered = self.links().values().filter_map(|link| link.answered_ping).max();
        let broken_streams = self.links().get(&to).map_or(0, |link| link.broken_streams);
        pb::Handshake {
            system: (*system).to_owned(),
            version: *version,
            cluster: cluster.clone(),
            is_textbook: self.0.chassis.common.textbook,
            node: me.id.0,
            name: me.name.clone(),
            address: me.address.clone(),
            epoch: self.0.incarnation.wrapping_add(broken_streams),
            to: to.0,
            link,
            incarnation: self.0.incarnation,
            fingerprints: self.installation().fingerprints(),
            instance: self.0.chassis.telemetry.instance().to_owned(),
            details: self.0.hooks.details(to),
            identity: uniqueness.as_ref().map(|uniqueness| uniqueness.identity),
            responsive_peers,
            answered_unix_us: answered.map_or(0, |at| self.0.started_unix_us + micros(at)),
            started_unix_us: self.0.started_unix_us,
            ..pb::Handshake::default()
        }
    }

    /// Records a handshake that has succeeded.
    fn record_link(&self, peer: &Peer, remote: &pb::Handshake) {
        let pb::Handshake { incarnation, identity, .. } = *remote;
        self.installation().mark_contacted(peer.id);
        for (id, link) in self.links().iter_mut() {
            if *id == peer.id {
                link.process = Some(Process { peer: peer.clone(), incarnation, identity });
                link.set_instance(&remote.instance);
                if link.is_open() {
                    self.0.monitor.lock().open(*id);
                }
            } else if link.has_identity(identity) {
                // The node has a new id. If its old process wakes up, it must pass a handshake.
                link.forget_process();
            }
        }
        self.merge_fingerprints(peer.id, &remote.fingerprints);
    }

    /// Accepts every node with this fingerprint. A system that stores its cluster's identity passes
    /// that here, so that restarted nodes accept each other even while their seeds are down.
    pub fn add_fingerprint(&self, fingerprint: u64) {
        self.merge_fingerprints(self.0.identity.me.id, &[fingerprint]);
    }

    /// Passes new fingerprints on to the other linked nodes, so that all nodes accept each other.
    fn merge_fingerprints(&self, from: NodeId, fingerprints: &[u64]) {
        let new = self.installation().merge(fingerprints);
        if new.is_empty() {
            return;
        }
        let content = Content::Fingerprints(pb::Fingerprints { hashes: new });
        for link in self.links().values_mut().filter(|link| link.is_open() && link.peer.id != from)
        {
            link.push(content.clone());
        }
    }

    async fn fail(&self, peer: &Peer, error: DialError) {
        let DialError { code, reason, warning, is_foreign } = error;
        let is_adopted = is_foreign && self.0.hooks.adopt_foreign_server(peer);
        if let Some(warning) = warning {
            tokio::spawn(self.clone().on_warning(warning));
        }
        let is_new = {
            let mut links = self.links();
            let Some(link) = links.get_mut(&peer.id) else { return };
            if code == ALREADY_LINKED {
                return link.yield_to_peer();
            }
            let Some(is_new) = link.fail(&reason, !code.is_empty()) else { return };
            if is_adopted {
                return;
            }
            self.report_failed_dial(link, &reason);
            is_new
        };
        if code.is_empty() || !is_new {
            debug!(to = peer.name, reason, "cannot open a link")
        } else {
            warn!(to = peer.name, reason, code, "rejected by another node")
        }
        if code == OTHER_INSTALLATION {
            self.installation().mark_contacted(peer.id);
        }
        if !code.is_empty() {
            self.0.hooks.on_rejected(peer, &code, &reason).await;
        }
        self.0.inbox.put_unreachable(peer.id).await;
    }
}

/// The status with which a node rejects a link. `reason` is a constant such as `OTHER_CLUSTER`.
pub fn rejection(reason: &str, message: String) -> Status {
    status_with_reason("ensemble.peers", Code::FailedPrecondition, reason, message, [])
}

impl DialError {
    fn unreachable(reason: String) -> Self {
        Self { reason, ..Self::default() }
    }
}

impl From<Status> for DialError {
    fn from(status: Status) -> Self {
        let code = match status.get_details_error_info() {
            Some(info) if status.code() == Code::FailedPrecondition => info.reason,
            _ if status.code() == Code::PermissionDenied => "NO_RIGHT".to_owned(),
            Some(_) | None => {
                let is_foreign = status.code() == Code::Unimplemented;
                return Self { is_foreign, ..Self::unreachable(reason(&status)) };
            }
        };
        let warning = read_handshake(status.metadata()).and_then(|remote| remote.warning);
        Self { code, reason: status.message().to_owned(), warning, is_foreign: false }
    }
}

/// Within [`call`], this closure would keep the compiler from proving that the future is `Send`.
fn requests(frames: Frames) -> impl Stream<Item = pb::LinkRequest> + Send + 'static {
    frames.map(|frame| pb::LinkRequest { frame: Some(frame) })
}

/// Opens a stream in which to send `outgoing`. Returns the peer's handshake and its frames.
async fn call(
    channel: Channel,
    peer: &Peer,
    handshake: &pb::Handshake,
    outgoing: Frames,
    margin: Duration,
) -> Result<(pb::Handshake, Incoming), DialError> {
    let mut request = Request::new(requests(outgoing));
    attach_handshake(request.metadata_mut(), handshake);
    let mut client = PeerServiceClient::new(channel).max_decoding_message_size(FRAME_LIMIT);
    let limit = HANDSHAKE_TIMEOUT + margin;
    let Ok(response) = timeout(limit, client.link(request)).await else {
        let reason = format!("{}: the handshake timed out after {limit:.0?}", peer.address);
        return Err(DialError::unreachable(reason));
    };
    let response = response?;
    let remote = read_handshake(response.metadata()).unwrap_or_default();
    let frames = response.into_inner().map(|response| Ok(response?.frame.unwrap_or_default()));
    Ok((remote, Box::pin(frames)))
}

fn attach_handshake(metadata: &mut MetadataMap, handshake: &pb::Handshake) {
    metadata.insert_bin(HANDSHAKE_KEY, MetadataValue::from_bytes(&handshake.encode_to_vec()));
}

fn read_handshake(metadata: &MetadataMap) -> Option<pb::Handshake> {
    let bytes = metadata.get_bin(HANDSHAKE_KEY)?.to_bytes().ok()?;
    pb::Handshake::decode(bytes).ok()
}

#[tonic::async_trait]
impl PeerService for Links {
    type LinkStream = Pin<Box<dyn Stream<Item = Result<pb::LinkResponse, Status>> + Send>>;

    async fn link(
        &self,
        request: Request<Streaming<pb::LinkRequest>>,
    ) -> Result<Response<Self::LinkStream>, Status> {
        let remote = read_handshake(request.metadata()).ok_or_else(|| {
            invalid(HANDSHAKE_KEY, "must be a valid handshake; only peers can use this service")
        })?;
        let from = NodeId(remote.node);
        let incoming: Incoming =
            Box::pin(request.into_inner().map(|request| Ok(request?.frame.unwrap_or_default())));
        let respond = |frames: Frames| {
            let responses = frames.map(|frame| Ok(pb::LinkResponse { frame: Some(frame) }));
            let mut response = Response::new(Box::pin(responses) as Self::LinkStream);
            attach_handshake(response.metadata_mut(), &self.handshake(from, remote.link));
            Ok(response)
        };
        let log_rejection = |rejection: &Status| self.log_rejection(&remote, rejection);
        if let Some(verdict) = self.verdict() {
            return Err(rejection(STOPPED_TWIN, format!("it {verdict}")));
        }
        self.check_installation(&remote).inspect_err(log_rejection)?;
        if let Some(warning) = remote.warning.clone() {
            tokio::spawn(self.clone().on_warning(warning));
        }
        if remote.is_probe {
            return respond(Box::pin(tokio_stream::empty()));
        }
        if remote.is_for_signals {
            return respond(Box::pin(self.accept_signals(&remote, incoming)?));
        }
        let stream = StreamId::new(remote.link, from);
        let peer = Peer { id: from, name: remote.name.clone(), address: remote.address.clone() };
        self.check_unique(&peer, &remote).await.inspect_err(log_rejection)?;
        self.check_names(&peer).inspect_err(log_rejection)?;
        self.0.hooks.verify(&peer).await.inspect_err(log_rejection)?;
        self.0.hooks.check_details(&peer, &remote.details).await.inspect_err(log_rejection)?;
        if self.is_closing() {
            return Err(Status::unavailable("this node is no longer accepting links"));
        }
        self.add(peer.clone());
        let queue = self.links().get_mut(&from).and_then(|link| link.accept(stream, remote.epoch));
        let Some((queue, may_have_lost_messages)) = queue else {
            return Err(rejection(ALREADY_LINKED, "a newer link already exists".to_owned()));
        };
        self.record_link(&peer, &remote);
        let peers = self.clone();
        tokio::spawn(async move {
            if may_have_lost_messages {
                peers.0.inbox.put_unreachable(from).await;
            }
            peers.read(from, stream, incoming).await;
        });
        respond(Box::pin(Delayed::data(queue, &self.0.chassis.faults)))
    }
}
