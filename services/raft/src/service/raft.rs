//! `RaftService`, the client calls that the original spec defines (see `docs/origin.md`).

use std::time::Duration;

use chassis::rejectable;
use chassis::status::invalid;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::raft_service_server::RaftService;
use proto::etcdserverpb as etcd;
use proto::etcdserverpb::request_op::Request as Wire;
use raft_store::Output;
use tonic::{Code, Request, Response, Status};

use super::error::status_with_reason;
use super::etcd::convert::decode;
use super::store::{CallOptions, Routing};
use super::{RpcResult, Service};

const SUSPEND_LIMIT: u32 = 600;
const OPTIONS: CallOptions = CallOptions { routing: Routing::WITHOUT_WAIT, session_sequence: None };

impl Service {
    /// Disconnects this node from its peers and clients for this many seconds.
    pub(super) fn suspend_for(&self, period: f64) -> Result<(), Status> {
        if !(period > 0.0 && period <= f64::from(SUSPEND_LIMIT)) {
            return Err(invalid("period", format!("must be 1 to {SUSPEND_LIMIT} s, not {period}")));
        }
        if !self.0.node.accepts_suspend {
            let message = "fault injection is off; start the node with ENSEMBLE_FAULTS=on".into();
            return Err(status_with_reason(Code::FailedPrecondition, "FAULTS_OFF", message, []));
        }
        self.0.faults.pause(Duration::from_secs_f64(period));
        Ok(())
    }
}

#[tonic::async_trait]
impl RaftService for Service {
    async fn get_leader(
        &self,
        _: Request<pb::GetLeaderRequest>,
    ) -> RpcResult<pb::GetLeaderResponse> {
        let view = self.view().await?;
        let leader = view.leader.or(view.vote);
        let address = leader.and_then(|leader| self.address(leader)).unwrap_or_default();
        Ok(Response::new(pb::GetLeaderResponse { id: leader.map(|leader| leader.0), address }))
    }

    async fn suspend(
        &self,
        request: Request<pb::SuspendRequest>,
    ) -> RpcResult<pb::SuspendResponse> {
        self.suspend_for(request.get_ref().period.into())?;
        Ok(Response::new(pb::SuspendResponse {}))
    }

    async fn set_val(&self, request: Request<pb::SetValRequest>) -> RpcResult<pb::SetValResponse> {
        let pb::SetValRequest { key, value } = request.into_inner();
        let put = etcd::PutRequest { key: key.into(), value: value.into(), ..<_>::default() };
        self.execute(decode(Wire::RequestPut(put))?, false, OPTIONS, |_, _| ()).await?;
        Ok(Response::new(pb::SetValResponse { success: true }))
    }

    async fn get_val(&self, request: Request<pb::GetValRequest>) -> RpcResult<pb::GetValResponse> {
        let get = etcd::RangeRequest { key: request.into_inner().key.into(), ..<_>::default() };
        let text = |_, output| {
            let Output::Range(found) = output else { return None };
            Some(String::from_utf8_lossy(&found.items.first()?.1.value).into_owned())
        };
        let (value, _) =
            self.execute(decode(Wire::RequestRange(get))?, false, OPTIONS, text).await?;
        let success = value.is_some();
        let value = value.unwrap_or_default();
        Ok(rejectable(Response::new(pb::GetValResponse { success, value })))
    }
}
