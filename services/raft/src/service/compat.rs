//! The `RaftService` from Lab 6 (see `docs/origin.md`). This module translates the legacy client's
//! calls to the native service. The lab's values are numbers, which the store keeps as decimal
//! text. The two calls between servers are handled in `lab.rs`.

use proto::compat;
use proto::compat::raft_service_server::{RaftService, RaftServiceServer};
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::raft_service_server::RaftService as _;
use tonic::{Request, Response, Status};

use super::{RpcResult, Service};

pub(super) struct CompatService(Service);

pub(super) fn server(service: Service) -> RaftServiceServer<CompatService> {
    RaftServiceServer::new(CompatService(service))
}

#[tonic::async_trait]
impl RaftService for CompatService {
    async fn request_vote(
        &self,
        request: Request<compat::RequestVoteRequest>,
    ) -> RpcResult<compat::RequestVoteResponse> {
        self.0.on_lab_request_vote(request).await.map(Response::new)
    }

    async fn append_entries(
        &self,
        request: Request<compat::AppendEntriesRequest>,
    ) -> RpcResult<compat::AppendEntriesResponse> {
        self.0.on_lab_append_entries(request).await.map(Response::new)
    }

    async fn get_leader(
        &self,
        request: Request<compat::GetLeaderRequest>,
    ) -> RpcResult<compat::GetLeaderResponse> {
        let leader = self.0.get_leader(request.map(|_| pb::GetLeaderRequest {})).await?;
        let pb::GetLeaderResponse { id, address } = leader.into_inner();
        if id.is_none() && self.0.0.node.is_textbook {
            return Ok(Response::new(compat::GetLeaderResponse::default()));
        }
        // A client that ignores the address would read the lab's empty response as node 0.
        let id = id.ok_or_else(|| Status::unavailable("there is no leader; try again"))?;
        let too_large = |_| Status::out_of_range(format!("the leader's id {id} is not an int32"));
        let leader_id = i32::try_from(id).map_err(too_large)?;
        Ok(Response::new(compat::GetLeaderResponse { leader_id, address }))
    }

    async fn suspend(
        &self,
        request: Request<compat::SuspendRequest>,
    ) -> RpcResult<compat::SuspendResponse> {
        self.0.suspend_for(request.get_ref().period.into())?;
        Ok(Response::new(compat::SuspendResponse {}))
    }

    async fn set_val(
        &self,
        request: Request<compat::SetValRequest>,
    ) -> RpcResult<compat::SetValResponse> {
        let native =
            request.map(|set| pb::SetValRequest { key: set.key, value: set.value.to_string() });
        Ok(self.0.set_val(native).await?.map(|set| compat::SetValResponse { success: set.success }))
    }

    async fn get_val(
        &self,
        request: Request<compat::GetValRequest>,
    ) -> RpcResult<compat::GetValResponse> {
        let found = self.0.get_val(request.map(|get| pb::GetValRequest { key: get.key })).await?;
        let pb::GetValResponse { success, value } = found.into_inner();
        let not_a_number =
            |_| Status::out_of_range("the value is not an int32; read it with `ensemble raft get`");
        let value = if success { value.parse().map_err(not_a_number)? } else { 0 };
        Ok(Response::new(compat::GetValResponse { success, value }))
    }
}
