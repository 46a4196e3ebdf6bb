//! `RaftService`: the calls that the course document specifies for clients (see `docs/origin.md`).

use std::time::Duration;

use chassis::server::status::invalid;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::raft_service_server::RaftService;
use raft_protocol::Route;
use tonic::{Code, Request, Response, Status};

use super::Service;
use super::error::status_with_reason;
use crate::wire;

const SUSPEND_LIMIT: u32 = 600;

impl Service {
    /// Disconnects this node from its peers and clients for this many seconds.
    pub(super) fn suspend_for(&self, period: f64) -> Result<(), Status> {
        if !(period > 0.0 && period <= f64::from(SUSPEND_LIMIT)) {
            return Err(invalid("period", format!("{period} s; use 1 to {SUSPEND_LIMIT}")));
        }
        let Some(faults) = &self.0.node.faults else {
            let message = "faults are off; start the node with ENSEMBLE_FAULTS=on".into();
            return Err(status_with_reason(Code::FailedPrecondition, "FAULTS_OFF", message, []));
        };
        faults.suspend(Duration::from_secs_f64(period));
        Ok(())
    }
}

#[tonic::async_trait]
impl RaftService for Service {
    async fn get_leader(
        &self,
        _: Request<pb::GetLeaderRequest>,
    ) -> Result<Response<pb::GetLeaderResponse>, Status> {
        let view = self.view().await?;
        let leader = view.leader.or(view.vote);
        let address =
            leader.and_then(|leader| self.0.transport.address(leader)).unwrap_or_default();
        Ok(Response::new(pb::GetLeaderResponse { id: leader.map(|leader| leader.0), address }))
    }

    async fn suspend(
        &self,
        request: Request<pb::SuspendRequest>,
    ) -> Result<Response<pb::SuspendResponse>, Status> {
        self.suspend_for(request.get_ref().period.into())?;
        Ok(Response::new(pb::SuspendResponse {}))
    }

    async fn set_val(
        &self,
        request: Request<pb::SetValRequest>,
    ) -> Result<Response<pb::SetValResponse>, Status> {
        let pb::SetValRequest { key, value } = request.into_inner();
        let put = pb::PutRequest { key: key.into(), value: value.into(), ..<_>::default() };
        let done = self.put_value(put).await?.done;
        Ok(Response::new(pb::SetValResponse { success: done }))
    }

    async fn get_val(
        &self,
        request: Request<pb::GetValRequest>,
    ) -> Result<Response<pb::GetValResponse>, Status> {
        let key = wire::entry::key(request.into_inner().key.as_bytes())?;
        let found = self.look_up(key, false, Route::Forward).await?;
        let (success, value) = match found.item {
            Some(item) => (true, String::from_utf8_lossy(&item.value).into_owned()),
            None => (false, String::new()),
        };
        Ok(Response::new(pb::GetValResponse { success, value }))
    }
}
