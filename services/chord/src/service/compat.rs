//! Implements `ChordServices`, which the Lab 5 client calls (see `docs/origin.md`), by translating
//! each call to the native services.

use proto::compat;
use proto::compat::chord_services_server::{ChordServices, ChordServicesServer};
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::node_service_server::NodeService as _;
use proto::ensemble::chord::v1::registry_service_server::RegistryService as _;
use tonic::{Request, Response, Status};

use super::{Registry, RpcResult, Service};

/// The compat protocol has one service for both roles.
pub(super) enum Process {
    Registry(Registry),
    Node(Service),
}

impl Process {
    pub(super) fn server(self) -> ChordServicesServer<Self> {
        ChordServicesServer::new(self)
    }

    fn node(&self) -> Result<&Service, Status> {
        match self {
            Self::Node(node) => Ok(node),
            Self::Registry(_) => Err(Status::failed_precondition("connect to a node first")),
        }
    }
}

fn pairs(peers: &[pb::Peer]) -> Vec<String> {
    peers.iter().map(|pb::Peer { id, address }| format!("({id}, {address})")).collect()
}

fn responsible(path: Option<pb::Path>) -> pb::Peer {
    path.and_then(|path| path.owner).unwrap_or_default()
}

fn compat_id(id: u64) -> Result<i32, Status> {
    let reason = || format!("id {id} is too large for the compat protocol; use an m below 32");
    i32::try_from(id).map_err(|_| Status::out_of_range(reason()))
}

#[tonic::async_trait]
impl ChordServices for Process {
    async fn connection_type(
        &self,
        _: Request<compat::ChordQuery>,
    ) -> RpcResult<compat::ChordProcess> {
        let name = if matches!(self, Self::Registry(_)) { "Registry" } else { "Node" };
        Ok(Response::new(compat::ChordProcess { r#type: name.into() }))
    }

    async fn get_chord_info(
        &self,
        request: Request<compat::ChordQuery>,
    ) -> RpcResult<compat::ChordNodes> {
        let Self::Registry(registry) = self else {
            return Err(Status::failed_precondition("connect to the registry first"));
        };
        let listed = registry.get_chord_info(request.map(|_| pb::GetChordInfoRequest {})).await?;
        Ok(listed.map(|listed| compat::ChordNodes { info: pairs(&listed.nodes) }))
    }

    async fn get_finger_table(
        &self,
        request: Request<compat::ChordQuery>,
    ) -> RpcResult<compat::ChordFingers> {
        let request = request.map(|_| pb::GetFingerTableRequest {});
        let table = self.node()?.get_finger_table(request).await?.into_inner();
        let id = compat_id(table.node.unwrap_or_default().id)?;
        Ok(Response::new(compat::ChordFingers { id, finger_table: pairs(&table.fingers) }))
    }

    async fn save(&self, request: Request<compat::ChordEntry>) -> RpcResult<compat::ChordChange> {
        let request = request.map(|compat::ChordEntry { key, text }| pb::SaveRequest {
            key: key.into(),
            value: text.into(),
            ..<_>::default()
        });
        let pb::SaveResponse { saved, path, .. } = self.node()?.save(request).await?.into_inner();
        let message = responsible(path).id.to_string();
        Ok(Response::new(compat::ChordChange { state: saved, message }))
    }

    async fn remove(&self, request: Request<compat::ChordKey>) -> RpcResult<compat::ChordChange> {
        let key = request.get_ref().key.clone();
        let request =
            request.map(|call| pb::RemoveRequest { key: call.key.into(), ..<_>::default() });
        let response = self.node()?.remove(request).await?.into_inner();
        let id = responsible(response.path).id;
        let message = if response.removed {
            id.to_string()
        } else {
            format!("{key} does not exist in node {id}")
        };
        Ok(Response::new(compat::ChordChange { state: response.removed, message }))
    }

    async fn find(&self, request: Request<compat::ChordKey>) -> RpcResult<compat::ChordLookup> {
        let key = request.get_ref().key.clone();
        let request =
            request.map(|call| pb::FindRequest { key: call.key.into(), ..<_>::default() });
        let pb::FindResponse { value, path, .. } = self.node()?.find(request).await?.into_inner();
        let state = value.is_some();
        let pb::Peer { id, address } = responsible(path);
        let message = if state {
            format!("True, {key} is saved in node {id}")
        } else {
            format!("False, {key} does not exist in node {id}")
        };
        Ok(Response::new(compat::ChordLookup { state, id: compat_id(id)?, addr: address, message }))
    }
}
