//! Implements `RegistryService`, the registry's gRPC service.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::clock::Stopwatch;
use chassis::telemetry::{
    Metric, PeerStatus, Telemetry, read_instance, view_metrics, write_instance,
};
use chassis::{Chassis, Events, Flow, NetworkFaults};
use chord_protocol::{Id, IdSpace, Peer};
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::registry_service_server::{RegistryService, RegistryServiceServer};
use serde_json::{Value, json};
use tonic::{Code, Request, Response, Status};

use super::error::status_with_reason;
use super::join_order::OUT_OF_TURN;
use super::probe::{ProcessState, probe};
use super::{JoinOrder, RegistryStorage, RpcResult, describe, locked};
use crate::node_table::{NodeTable, RegistrationError};
use crate::wire;

const MESSAGE_LIMIT: usize = 16 << 10;
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
const NODES_GAUGE: Metric<Arc<Shared>> =
    ("ensemble.chord.registry.nodes", "Registered nodes.", |shared| {
        locked(&shared.table).len() as u64
    });

/// The registry of one ring. Clones share the state.
#[derive(Clone)]
pub(crate) struct Registry(Arc<Shared>);

struct Shared {
    id_space: IdSpace,
    lease: Duration,
    started: Stopwatch,
    events: Events,
    network: NetworkFaults,
    table: Mutex<NodeTable>,
    storage: RegistryStorage,
    order: JoinOrder,
    telemetry: Arc<Telemetry>,
    /// The instance id and the reachability of each node that has had a lease.
    statuses: Mutex<BTreeMap<Id, (String, PeerStatus)>>,
}

impl Registry {
    pub(crate) fn new(
        table: NodeTable,
        storage: RegistryStorage,
        order: JoinOrder,
        chassis: &Chassis,
    ) -> Self {
        let shared = Arc::new(Shared {
            id_space: table.id_space,
            lease: table.lease,
            started: Stopwatch::start(),
            events: chassis.events.clone(),
            network: chassis.faults.network(),
            table: Mutex::new(table),
            storage,
            order,
            telemetry: chassis.telemetry.clone(),
            statuses: Mutex::default(),
        });
        view_metrics(&chassis.telemetry.meter(), &[NODES_GAUGE], &[])(shared.clone());
        Self(shared)
    }

    pub(super) fn server(&self) -> RegistryServiceServer<Self> {
        RegistryServiceServer::new(self.clone()).max_decoding_message_size(MESSAGE_LIMIT)
    }

    /// Removes nodes with expired leases, and finds out which of them have exited. Runs until the
    /// process exits.
    pub(crate) async fn remove_expired(self) {
        let mut interval = tokio::time::interval(EXPIRY_INTERVAL);
        loop {
            interval.tick().await;
            self.expire();
            let silent = locked(&self.0.table).due_probes(self.now());
            for (peer, state) in probe(silent).await {
                if state != ProcessState::MayRun {
                    locked(&self.0.table).mark_as_exited(peer.id);
                }
            }
        }
    }

    /// The state for the console.
    pub(crate) fn view(&self) -> Value {
        let table = locked(&self.0.table);
        json!({ "registered": table.len(), "reserved_ids": table.reservations().len() })
    }

    /// Writes the assigned ids to disk if they have changed.
    async fn store(&self) -> Result<(), Status> {
        let stored = self.0.storage.store(|| locked(&self.0.table).reservations().clone()).await;
        stored.map_err(|error| Status::unavailable(format!("cannot store the ids: {error:#}")))
    }

    /// Returns the message of a request once it has passed the injected faults.
    async fn receive<T>(&self, request: Request<T>) -> T {
        self.0.network.transmit(Flow::Incoming).await;
        request.into_inner()
    }

    /// Returns a result once it has passed the injected faults.
    async fn respond<T>(&self, result: Result<T, Status>) -> RpcResult<T> {
        self.0.network.transmit(Flow::Outgoing).await;
        result.map(Response::new)
    }

    fn now(&self) -> Duration {
        self.0.started.elapsed()
    }

    fn expire(&self) {
        let expired = locked(&self.0.table).expire(self.now());
        for peer in expired {
            let text = format!("no longer lists {}, whose lease has expired", describe(&peer));
            self.0.events.publish(&text);
            if let Some((_, status)) = locked(&self.0.statuses).get_mut(&peer.id) {
                std::mem::take(status).lose();
            }
        }
    }

    /// Reports the process that has this id as reachable. A node without an instance id isn't
    /// reported.
    fn report(&self, id: Id, instance: Option<String>) {
        let reachability = self.0.telemetry.reachability();
        let mut statuses = locked(&self.0.statuses);
        // The id's previous holder has left or restarted, so it must no longer be reported as lost.
        let _previous = statuses.remove(&id).map(|(name, _status)| reachability.peer(&name));
        if let Some(instance) = instance {
            let status = reachability.peer(&instance);
            status.set_reachable(true);
            statuses.insert(id, (instance, status));
        }
    }

    async fn add(
        &self,
        request: pb::RegisterRequest,
        instance: Option<String>,
    ) -> Result<pb::RegisterResponse, Status> {
        let address = wire::address("address", &request.address)?;
        let id = request.id.map(|id| wire::id("id", id, self.0.id_space)).transpose()?;
        if let Some(ring) = request.ring {
            self.check_ring(ring).await?;
        }
        self.0.order.note_call(&address);
        // A node with data must not wait, because the node before it may need its vote.
        if id.is_none() && request.ring.is_none() && !self.0.order.wait_for_turn(&address).await {
            let message = format!("it is not yet the turn of {address} in CHORD_ORDER");
            // Waiting is part of a normal start, and UNAVAILABLE would count as a server error.
            return Err(status_with_reason(Code::FailedPrecondition, OUT_OF_TURN, message));
        }
        self.expire();
        let incarnation = request.incarnation;
        let (registered, is_new) = {
            let mut table = locked(&self.0.table);
            let before = table.len();
            let id = id.or(request.preferred_id.map(Id).filter(|id| table.is_free(*id, &address)));
            let registered = table.register(&address, id, incarnation, self.now());
            (registered, table.len() > before)
        };
        let bits = self.0.id_space.bits();
        let has_stored_ring = self.0.storage.has_ring();
        let response = pb::RegisterResponse { bits, has_stored_ring, ..<_>::default() };
        match registered {
            Ok(id) => {
                self.report(id, instance);
                self.store().await?;
                if is_new {
                    let peer = Peer { id, address };
                    self.0.events.publish(&format!("registered {}", describe(&peer)));
                }
                let lease_ms = if incarnation == 0 { 0 } else { self.0.lease.as_millis() as u64 };
                Ok(pb::RegisterResponse { id: Some(id.0), lease_ms, ..response })
            }
            Err(error) => {
                let rejection = self.rejection(&address, error);
                let reason = rejection.as_ref().map_or_else(Status::message, String::as_str);
                tracing::warn!(%address, reason, "registration rejected");
                Ok(pb::RegisterResponse { error: rejection?, ..response })
            }
        }
    }

    /// Rejects a node whose data is from another ring than that of the other nodes.
    async fn check_ring(&self, ring: u64) -> Result<(), Status> {
        let failed = |error| Status::unavailable(format!("cannot store the ring: {error:#}"));
        if self.0.storage.record_ring(ring).await.map_err(failed)? {
            return Ok(());
        }
        let message = "its data directory belongs to another ring; give this node an empty \
            directory, or, if it has the data that you want, stop the registry and the other \
            ring's nodes, empty their directories, and start them again"
            .to_owned();
        Err(status_with_reason(Code::AlreadyExists, "OTHER_RING", message))
    }

    async fn remove(&self, id: u64) -> Result<pb::DeregisterResponse, Status> {
        self.expire();
        if !locked(&self.0.table).deregister(Id(id)) {
            return Err(no_node(id));
        }
        self.report(Id(id), None);
        self.store().await?;
        self.0.events.publish(&format!("released id {id}, because its node has left"));
        Ok(pb::DeregisterResponse {})
    }

    /// Why a registration was rejected: a text for the response, or an error.
    fn rejection(&self, address: &str, error: RegistrationError) -> Result<String, Status> {
        let taken = |reason, message| Err(status_with_reason(Code::AlreadyExists, reason, message));
        match error {
            RegistrationError::Full => {
                let bits = self.0.id_space.bits();
                let capacity = locked(&self.0.table).capacity();
                Ok(format!(
                    "the ring is full: m = {bits} allows at most {capacity} nodes; stop another \
                     node, restart the registry to free the ids of crashed nodes, or start the \
                     registry with a larger m"
                ))
            }
            RegistrationError::Registered(id) => Ok(format!(
                "{address} is already registered as node {id}; deregister it, or use another \
                 address"
            )),
            RegistrationError::AddressTaken(id) => {
                let problem = format!("another process at {address} is now node {id}");
                taken("ADDRESS_TAKEN", format!("{problem}; give each node its own address"))
            }
            RegistrationError::IdTaken => {
                let message = "another node now has this id; restart this node to get a new one";
                taken("ID_TAKEN", message.to_owned())
            }
        }
    }
}

#[tonic::async_trait]
impl RegistryService for Registry {
    async fn register(
        &self,
        request: Request<pb::RegisterRequest>,
    ) -> RpcResult<pb::RegisterResponse> {
        let instance = read_instance(request.metadata());
        let request = self.receive(request).await;
        let mut result = self.respond(self.add(request, instance).await).await;
        let metadata = result.as_mut().map_or_else(Status::metadata_mut, Response::metadata_mut);
        write_instance(metadata, self.0.telemetry.instance());
        result
    }

    async fn deregister(
        &self,
        request: Request<pb::DeregisterRequest>,
    ) -> RpcResult<pb::DeregisterResponse> {
        let id = self.receive(request).await.id;
        self.respond(self.remove(id).await).await
    }

    async fn populate_finger_table(
        &self,
        request: Request<pb::PopulateFingerTableRequest>,
    ) -> RpcResult<pb::PopulateFingerTableResponse> {
        let id = self.receive(request).await.id;
        self.expire();
        let neighbors = locked(&self.0.table).neighbors(Id(id));
        let response = neighbors.map(|(predecessor, fingers)| pb::PopulateFingerTableResponse {
            predecessor: Some(wire::encode_peer(&predecessor)),
            fingers: wire::encode_peers(&fingers),
        });
        self.respond(response.ok_or_else(|| no_node(id))).await
    }

    async fn get_chord_info(
        &self,
        request: Request<pb::GetChordInfoRequest>,
    ) -> RpcResult<pb::GetChordInfoResponse> {
        self.receive(request).await;
        self.expire();
        let response = {
            let table = locked(&self.0.table);
            pb::GetChordInfoResponse {
                nodes: wire::encode_peers(&table.nodes()),
                bits: self.0.id_space.bits(),
                silent_nodes: wire::encode_peers(&table.silent_nodes()),
            }
        };
        self.respond(Ok(response)).await
    }
}

fn no_node(id: u64) -> Status {
    status_with_reason(Code::NotFound, "NO_NODE", format!("node {id} is not registered"))
}
