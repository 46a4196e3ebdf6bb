//! A node's side of registration: the node obtains an id from the registry, renews its lease, and
//! learns about the other nodes. Once the nodes have their ids, the ring works without the
//! registry.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chassis::client::channel::{Channel, Connector};
use chassis::client::{Backoff, request};
use chassis::telemetry::{PeerStatus, Span, Telemetry, read_instance, write_instance};
use chassis::{Chassis, Inbox, advice};
use chord_protocol::{Id, IdSpace, Membership, Peer};
use chord_store::{Chord, Request};
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::registry_service_client::RegistryServiceClient;
use protocol::Input;
use tokio::sync::{Mutex as AsyncMutex, watch};
use tokio::time::{Instant, timeout};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt as _;
use tracing::{debug, info, warn};

use super::join_order::OUT_OF_TURN;
use super::{LocalNode, locked};
use crate::{id_scheme, wire};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// The lease that the node assumes when scheduling renewals if the registry doesn't specify one.
const LONG_LEASE: Duration = Duration::from_secs(15);
/// How long a node waits after it has asked about a stranger, so that strangers can't flood the
/// registry. Nodes that have just joined are looked up at once.
const QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a restarted node waits for the registry before it continues with its stored id.
const RESTART_TIMEOUT: Duration = Duration::from_secs(3);
const KNOWN_LIMIT: usize = 65_536;
/// The longest response: `KNOWN_LIMIT` nodes with the longest addresses.
const MESSAGE_LIMIT: usize = 32 << 20;

#[derive(Clone, Debug)]
pub(crate) struct AssignedIdentity {
    pub(crate) id: Id,
    pub(crate) id_space: IdSpace,
    /// The other nodes, in order of registration.
    pub(crate) others: Vec<Peer>,
}

enum Failure {
    /// A retry may succeed.
    Unreachable(anyhow::Error),
    Rejected(RegistryRejection),
}

#[derive(Debug)]
pub(crate) struct RegistryRejection {
    reason: String,
    message: String,
}

impl Display for RegistryRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the registry rejected this node: {}", self.message)
    }
}

impl std::error::Error for RegistryRejection {}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let message = status.message().to_owned();
        let info = status.get_details_error_info();
        let reason = info.map(|info| info.reason).unwrap_or_default();
        let is_final = [Code::AlreadyExists, Code::InvalidArgument].contains(&status.code());
        if !is_final && reason != OUT_OF_TURN {
            return Self::Unreachable(anyhow::anyhow!("{}: {message}", status.code()));
        }
        Self::Rejected(RegistryRejection { reason, message })
    }
}

pub(crate) struct Registration {
    connector: Connector,
    telemetry: Arc<Telemetry>,
    registry: String,
    /// Whether the registry is reachable. It goes by its address until it sends its instance id.
    status: Mutex<PeerStatus>,
    address: String,
    incarnation: u64,
    /// The node's last membership before its restart.
    stored: Option<Membership>,
    ring: watch::Receiver<Option<u64>>,
    has_stored_ring: AtomicBool,
    lease: Mutex<Duration>,
    /// Whether the registry lists this node, as far as is known.
    registered: AtomicBool,
    rejected: AtomicBool,
    /// Whether the registry has told this node that another one must register first.
    is_early: AtomicBool,
    /// The nodes that the registry has listed, by id.
    known: Mutex<BTreeMap<Id, Arc<str>>>,
    last_query: AsyncMutex<Option<Query>>,
}

/// A request to the registry about an unknown node.
#[derive(Clone, Copy)]
struct Query {
    at: Instant,
    succeeded: bool,
    /// Whether the registry knew the node that it was asked about.
    has_found: bool,
}

impl Registration {
    pub(crate) fn new(
        chassis: &Chassis,
        registry: &str,
        address: &str,
        stored: Option<Membership>,
        ring: watch::Receiver<Option<u64>>,
    ) -> Self {
        Self {
            stored,
            ring,
            has_stored_ring: AtomicBool::new(false),
            connector: chassis.connector.clone(),
            telemetry: chassis.telemetry.clone(),
            status: Mutex::new(chassis.telemetry.reachability().peer(registry)),
            registry: registry.to_owned(),
            address: address.to_owned(),
            // 0 means that a node never renews.
            incarnation: chassis::seed().max(1),
            lease: Mutex::new(LONG_LEASE),
            registered: AtomicBool::new(false),
            rejected: AtomicBool::new(false),
            is_early: AtomicBool::new(false),
            known: Mutex::default(),
            last_query: AsyncMutex::default(),
        }
    }

    pub(super) fn registry(&self) -> &str {
        &self.registry
    }

    pub(super) fn is_registered(&self) -> bool {
        self.registered.load(Ordering::Relaxed)
    }

    /// Whether the registry knows of a ring with data on disk.
    pub(crate) fn has_stored_ring(&self) -> bool {
        self.has_stored_ring.load(Ordering::Relaxed)
    }

    /// What [`Self::obtain_id`] waits for, and how to end the wait.
    pub(crate) fn waiting(&self) -> String {
        if self.is_early.load(Ordering::Relaxed) {
            let start = advice::start("chord", "chord-node");
            return format!("waits for other nodes in CHORD_ORDER; {start}");
        }
        format!(
            "waits for an id from the registry at {}; {}",
            self.registry,
            advice::start("chord-registry", "chord-registry")
        )
    }

    /// Registers this node. One that has restarted at the same address can do without the registry.
    pub(crate) async fn obtain_id(&self) -> anyhow::Result<AssignedIdentity> {
        let stored = self.stored.as_ref().filter(|stored| *stored.me.address == *self.address);
        let Some(Membership { me, bits, .. }) = stored else { return self.keep_trying().await };
        let stored =
            AssignedIdentity { id: me.id, id_space: IdSpace::new(*bits), others: Vec::new() };
        timeout(RESTART_TIMEOUT, self.keep_trying()).await.unwrap_or(Ok(stored))
    }

    async fn keep_trying(&self) -> anyhow::Result<AssignedIdentity> {
        let mut backoff = BACKOFF;
        loop {
            let delay = backoff.next_delay();
            // A node that polls for its turn would otherwise start a trace every time.
            let is_early = self.is_early.load(Ordering::Relaxed);
            let span = if is_early { Span::unsampled() } else { Span::current() };
            match span.scope(self.try_obtain_id()).await {
                Ok(assigned) => return Ok(assigned),
                Err(Failure::Rejected(rejection)) if rejection.reason == OUT_OF_TURN => {
                    if !self.is_early.swap(true, Ordering::Relaxed) {
                        info!("waiting for other nodes in the registry's CHORD_ORDER");
                    }
                    backoff.reset();
                }
                Err(Failure::Rejected(rejection)) => return Err(rejection.into()),
                Err(Failure::Unreachable(reason)) => {
                    self.is_early.store(false, Ordering::Relaxed);
                    let reason = format!("{reason:#}");
                    warn!(
                        registry = self.registry, reason, retry_in = ?delay,
                        "cannot register yet; retrying"
                    );
                }
            }
            tokio::time::sleep(delay).await;
        }
    }

    async fn try_obtain_id(&self) -> Result<AssignedIdentity, Failure> {
        let (id, id_space) = self.register(None).await?;
        let others = self.fetch_others(id_space).await.map_err(Failure::Unreachable)?;
        debug!(registry = self.registry, id = id.0, others = others.len(), "registered");
        Ok(AssignedIdentity { id, id_space, others })
    }

    /// Renews the lease, and passes the other nodes to the protocol as contacts. Returns when a
    /// newcomer must give its id back. An established member keeps running even if the registry
    /// rejects it.
    pub(super) async fn renew(&self, node: &LocalNode, inbox: &Inbox<Chord>) -> RegistryRejection {
        let mut backoff = BACKOFF;
        let mut retry_delay = None;
        let mut ring = self.ring.clone();
        // A registry that has lost its disk does not know all members during its first lease, and
        // may assign one of their ids. The newcomer learns that with its next renewal.
        let newcomer_until = Instant::now() + *locked(&self.lease) * 4 / 3 + REQUEST_TIMEOUT;
        loop {
            let period = *locked(&self.lease) / 3;
            // The registry must learn about a new ring right away.
            let _ = timeout(retry_delay.unwrap_or(period), ring.changed()).await;
            match self.renew_once(node, Instant::now() < newcomer_until).await {
                Ok(others) => {
                    backoff.reset();
                    if retry_delay.take().is_some() {
                        info!(registry = self.registry, "the registry is responding again");
                    }
                    // A joining node without contacts would create a second ring.
                    if !others.is_empty() || node.is_textbook || !self.has_stored_ring() {
                        inbox.put(Input::Request(Request::SetContacts(others))).await;
                    }
                }
                Err(Failure::Rejected(rejection)) => return rejection,
                Err(Failure::Unreachable(reason)) => {
                    self.registered.store(false, Ordering::Relaxed);
                    if retry_delay.is_none() {
                        let reason = format!("{reason:#}");
                        warn!(
                            registry = self.registry,
                            reason, "the registry is not responding; continuing without it"
                        );
                    }
                    retry_delay = Some(backoff.next_delay().min(period));
                }
            }
        }
    }

    async fn renew_once(&self, node: &LocalNode, is_newcomer: bool) -> Result<Vec<Peer>, Failure> {
        let registered = self.register(Some(node.me.id)).await;
        if !matches!(registered, Err(Failure::Unreachable(_))) {
            self.rejected.store(registered.is_err(), Ordering::Relaxed);
        }
        let (id, id_space) = registered.map_err(|failure| match failure {
            Failure::Rejected(rejection)
                if !is_newcomer || !["ID_TAKEN", "OTHER_RING"].contains(&&*rejection.reason) =>
            {
                Failure::Unreachable(rejection.into())
            }
            Failure::Rejected(_) | Failure::Unreachable(_) => failure,
        })?;
        if (id, id_space) != (node.me.id, node.ring.id_space) {
            let bits = id_space.bits();
            let own_bits = node.ring.id_space.bits();
            return Err(Failure::Unreachable(anyhow::anyhow!(
                "the registry assigned id {id} (m = {bits}), but this is node {} (m = {own_bits})",
                node.me.id
            )));
        }
        self.fetch_others(id_space).await.map_err(Failure::Unreachable)
    }

    /// Deregisters this node, unless the registry lists another process under its id.
    pub(super) async fn deregister(&self, id: Id) {
        if self.rejected.load(Ordering::Relaxed) {
            return;
        }
        let deregistration = async {
            let request = request(pb::DeregisterRequest { id: id.0 }, REQUEST_TIMEOUT);
            self.client().await?.deregister(request).await?;
            anyhow::Ok(())
        };
        if let Err(reason) = deregistration.await {
            let reason = format!("{reason:#}");
            warn!(registry = self.registry, reason, "cannot deregister from the registry");
        }
    }

    async fn client(&self) -> anyhow::Result<RegistryServiceClient<Channel>> {
        let channel = self.connector.connect(&self.registry, REQUEST_TIMEOUT).await?;
        Ok(RegistryServiceClient::new(channel).max_decoding_message_size(MESSAGE_LIMIT))
    }

    async fn register(&self, id: Option<Id>) -> Result<(Id, IdSpace), Failure> {
        let message = pb::RegisterRequest {
            address: self.address.clone(),
            id: id.map(|id| id.0),
            incarnation: self.incarnation,
            preferred_id: self.stored.as_ref().map(|stored| stored.me.id.0),
            ring: *self.ring.borrow(),
        };
        let response = self.send_registration(message).await?;
        let Some(id) = response.id else {
            return Err(Failure::Rejected(RegistryRejection {
                reason: "FULL".into(),
                message: response.error,
            }));
        };
        let checked = || {
            let id_space = id_scheme::id_space(response.bits)?;
            ensure!(id_space.contains(Id(id)), "id {id} does not fit in m bits");
            Ok((Id(id), id_space))
        };
        let checked = checked().context("the registry's response is malformed");
        *locked(&self.lease) = match response.lease_ms {
            0 => LONG_LEASE,
            lease => Duration::from_millis(lease),
        };
        self.has_stored_ring.store(response.has_stored_ring, Ordering::Relaxed);
        self.registered.store(checked.is_ok(), Ordering::Relaxed);
        checked.map_err(Failure::Unreachable)
    }

    /// Calls `Register`, and reports whether the registry has responded.
    async fn send_registration(
        &self,
        message: pb::RegisterRequest,
    ) -> Result<pb::RegisterResponse, Failure> {
        let is_renewal = message.id.is_some();
        let mut request = request(message, REQUEST_TIMEOUT);
        write_instance(request.metadata_mut(), self.telemetry.instance());
        let client = self.client().await.inspect_err(|_| locked(&self.status).set_reachable(false));
        let mut client = client.map_err(Failure::Unreachable)?;
        let sent = Instant::now();
        let result = client.register(request).await;
        let metadata = result.as_ref().map_or_else(Status::metadata, Response::metadata);
        let mut status = locked(&self.status);
        if let Some(instance) = read_instance(metadata) {
            *status = self.telemetry.reachability().peer(&instance);
        }
        let result = result.map(Response::into_inner).map_err(Failure::from);
        match result {
            // A first registration may include the wait for this node's turn.
            Ok(_) if is_renewal => status.record_round_trip(sent.elapsed()),
            Ok(_) | Err(Failure::Rejected(_)) => status.set_reachable(true),
            Err(Failure::Unreachable(_)) => status.set_reachable(false),
        }
        result
    }

    /// Returns the other nodes that may be running, skipping invalid entries.
    async fn fetch_others(&self, id_space: IdSpace) -> anyhow::Result<Vec<Peer>> {
        let request = request(pb::GetChordInfoRequest {}, REQUEST_TIMEOUT);
        let response = self.client().await?.get_chord_info(request).await?.into_inner();
        let peer = |peer: pb::Peer| {
            let address = wire::address("address", &peer.address).ok()?;
            let id = wire::id("id", peer.id, id_space).ok()?;
            Some(Peer { id, address })
        };
        let nodes = response.nodes.into_iter().chain(response.silent_nodes);
        let nodes = nodes.take(KNOWN_LIMIT).filter_map(peer);
        let others = nodes.filter(|peer| *peer.address != *self.address).collect::<Vec<_>>();
        let mut known = locked(&self.known);
        if known.len() + others.len() > KNOWN_LIMIT {
            known.clear();
        }
        known.extend(others.iter().map(|peer| (peer.id, peer.address.clone())));
        Ok(others)
    }

    /// Whether a peer has the id that the registry assigned to its address. Earlier responses stay
    /// valid, because a restarted registry does not yet know all nodes. While the registry is
    /// unreachable, peers are trusted.
    pub(super) async fn is_registered_peer(&self, peer: &Peer, id_space: IdSpace) -> bool {
        let arrived = Instant::now();
        let is_known = || locked(&self.known).get(&peer.id) == Some(&peer.address);
        if is_known() {
            return true;
        }
        let mut last_query = self.last_query.lock().await;
        match *last_query {
            // Another caller has queried the registry while this one waited for the lock.
            Some(Query { at, succeeded, .. }) if arrived < at => return !succeeded || is_known(),
            Some(Query { at, has_found: false, .. }) => {
                tokio::time::sleep_until(at + QUERY_INTERVAL).await;
            }
            Some(_) | None => (),
        }
        let succeeded = self.fetch_others(id_space).await.is_ok();
        *last_query = Some(Query { at: Instant::now(), succeeded, has_found: is_known() });
        !succeeded || is_known()
    }
}
