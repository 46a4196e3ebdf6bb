//! `ClusterService`, which reports a node's status, takes snapshots and restores backups.

use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::cluster_service_server::ClusterService;
use raft_protocol::{Member, MemberView};
use raft_store::replicated::{Request, View};
use tonic::{Response, Status};

use super::store::{CallOptions, Routing};
use super::{RpcResult, Service};
use crate::wire;

impl Service {
    fn describe(&self, view: View) -> pb::GetStatusResponse {
        let identities = self.0.membership.recorded_identities();
        pb::GetStatusResponse {
            id: view.id.0,
            cluster: self.0.node.owner.cluster.clone(),
            role: view.role.to_string(),
            term: view.term.0,
            leader: view.leader.map(|leader| leader.0),
            first_index: view.first.0,
            last_index: view.last.0,
            commit: view.commit.0,
            applied: view.applied.0,
            snapshot: view.snapshot.0,
            log_bytes: view.log_bytes as u64,
            keys: view.store.keys,
            store_bytes: view.store.bytes,
            leases: view.store.leases,
            sessions: view.store.sessions,
            members: view.members.into_iter().map(member_status).collect(),
            change_pending: view.change_pending,
            revision: view.store.revision,
            compacted: view.store.compacted,
            is_full: view.store.is_full,
            identity: self.0.node.storage.identity(),
            member_identities: identities.into_iter().map(|(id, dir)| (id.0, dir)).collect(),
            problem: self.problem(),
        }
    }
}

fn member_status(view: MemberView) -> pb::MemberStatus {
    let member = Member { address: view.address.into(), role: view.role };
    pb::MemberStatus {
        member: Some(wire::entry::encode_member(view.id, &member)),
        match_index: view.matched.map(|index| index.0),
        silent_ms: view.silent_ms,
        snapshot: view.snapshot,
    }
}

#[tonic::async_trait]
impl ClusterService for Service {
    async fn get_status(
        &self,
        _: tonic::Request<pb::GetStatusRequest>,
    ) -> RpcResult<pb::GetStatusResponse> {
        Ok(Response::new(self.describe(self.view().await?)))
    }

    async fn take_snapshot(
        &self,
        _: tonic::Request<pb::TakeSnapshotRequest>,
    ) -> RpcResult<pb::TakeSnapshotResponse> {
        self.submit(Routing::Redirect, |id, _| Request::Compact(id)).await?;
        let last = self.view().await?.snapshot;
        let written = self.0.node.storage.snapshot_written(last).await;
        written.map_err(|error| Status::internal(format!("{error:#}")))?;
        Ok(Response::new(pb::TakeSnapshotResponse { last_index: last.0 }))
    }

    async fn restore(
        &self,
        request: tonic::Request<pb::RestoreRequest>,
    ) -> RpcResult<pb::RestoreResponse> {
        let options = CallOptions::of(request.metadata())?;
        self.restore_step(request.into_inner(), options).await.map(Response::new)
    }
}
