//! etcd's `Maintenance` service, except for `Downgrade`.

use pb::alarm_request::AlarmAction;
use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::maintenance_server::Maintenance;
use raft_protocol::{ConfChange, MemberRole, StateMachine as _};
use raft_store::{Action, Command, KeyRange, Operation, Output, Query, Range, Revision, Store};
use tonic::{Code, Request, Response, Status};

use super::convert::key_value;
use super::{VERSION, member_id, node_id};
use crate::service::store::{CallOptions, Routing, unpack};
use crate::service::{ResponseStream, RpcResult, Service, shutting_down, unexpected_response};

/// The CRC-32C of all keys at a revision, with their values, revisions and leases. Unlike etcd's,
/// it leaves out the history, so a compaction does not change it.
fn hash_keys(store: &Store, revision: Revision) -> Result<u32, Status> {
    let keys = KeyRange { start: [0][..].into(), end: [0][..].into() };
    let range = Operation::Range(Box::new(Range { keys, revision, ..Range::default() }));
    let (_, Output::Range(found)) = unpack(store.read(&range))? else {
        return Err(unexpected_response());
    };
    let pairs = found.items.iter().map(|(key, item)| key_value(key, item).encode_to_vec());
    // Clients treat 0 as a missing hash, so an empty store hashes to 1.
    Ok(pairs.fold(1, |hash, pair| crc32c::crc32c_append(hash, &pair)))
}

#[tonic::async_trait]
impl Maintenance for Service {
    type SnapshotStream = ResponseStream<pb::SnapshotResponse>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> RpcResult<pb::AlarmResponse> {
        let options = CallOptions::of(request.metadata())?;
        let request = request.into_inner();
        let is_raised = request.action() == AlarmAction::Activate;
        let is_listing = request.action() == AlarmAction::Get;
        let response = if !is_listing && request.alarm() == pb::AlarmType::Nospace {
            let command = Command::from(Action::SetAlarm(is_raised));
            self.propose(Command { alarm_member: request.member_id, ..command }, options).await?
        } else {
            self.query(Query::Alarm, Some(options.routing)).await?
        };
        let (revision, output) = unpack(response)?;
        let mut members = Vec::new();
        if let Output::Alarm(was_full) = output {
            members.extend((is_raised || was_full).then_some(request.member_id));
        } else if let Output::Alarms(Some(raised_for)) = output
            && is_listing
            && request.alarm() != pb::AlarmType::Corrupt
        {
            // The quota raises the alarm on every member.
            members.extend(raised_for.is_empty().then(|| member_id(self.0.node.id)));
            members.extend(raised_for);
        }
        let alarm = pb::AlarmType::Nospace.into();
        let alarms = members.into_iter().map(|member_id| pb::AlarmMember { member_id, alarm });
        let alarms = alarms.collect();
        Ok(Response::new(pb::AlarmResponse { header: Some(self.header(revision)), alarms }))
    }

    async fn status(&self, _: Request<pb::StatusRequest>) -> RpcResult<pb::StatusResponse> {
        self.check_caught_up_after_restart().await?;
        let view = self.view().await?;
        let mut errors = Vec::new();
        errors.extend(view.leader.is_none().then(|| "etcdserver: no leader".to_owned()));
        errors.extend(view.store.is_full.then(|| "alarm:NOSPACE".to_owned()));
        let me = view.members.iter().find(|member| member.id == view.id);
        // etcd's file is never empty, and clients divide by its size.
        let db_size = view.store.bytes.max(1).cast_signed();
        Ok(Response::new(pb::StatusResponse {
            header: Some(self.header(view.store.revision)),
            version: VERSION.to_owned(),
            db_size,
            db_size_in_use: db_size,
            leader: view.leader.map_or(0, member_id),
            raft_index: view.commit.0,
            raft_term: view.term.0,
            raft_applied_index: view.applied.0,
            errors,
            is_learner: me.is_some_and(|me| me.role == MemberRole::Learner),
        }))
    }

    async fn defragment(
        &self,
        _: Request<pb::DefragmentRequest>,
    ) -> RpcResult<pb::DefragmentResponse> {
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> RpcResult<pb::HashResponse> {
        let response = self.hash_kv(request.map(|_| pb::HashKvRequest { revision: 0 })).await?;
        Ok(response.map(|reply| pb::HashResponse { header: reply.header, hash: reply.hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> RpcResult<pb::HashKvResponse> {
        let revision = request.get_ref().revision;
        let store = self.copy(None).await?;
        let counts = store.summary();
        let _permit = self.0.scans.acquire().await;
        let hash = tokio::task::spawn_blocking(move || hash_keys(&store, revision));
        Ok(Response::new(pb::HashKvResponse {
            hash: hash.await.map_err(|_| shutting_down())??,
            header: Some(self.header(counts.revision)),
            compact_revision: if counts.compacted == 0 { -1 } else { counts.compacted },
            hash_revision: if 0 < revision { revision } else { counts.revision },
        }))
    }

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> RpcResult<Self::SnapshotStream> {
        let routing = request.get_ref().linearizable.then_some(Routing::of(request.metadata())?);
        self.stream_backup(routing).await.map(Response::new)
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> RpcResult<pb::MoveLeaderResponse> {
        let routing = Routing::of(request.metadata())?;
        let view = self.view().await?;
        let has_route = routing == Routing::Redirect || routing == Routing::WITHOUT_WAIT;
        if !has_route && view.leader != Some(view.id) {
            return Err(Status::failed_precondition("etcdserver: not leader"));
        }
        let request = request.into_inner();
        let target = (!request.any_target).then(|| node_id(request.target_id));
        match self.change_cluster(ConfChange::Transfer(target), routing).await {
            Err(status) if status.code() == Code::NotFound => {
                Err(Status::failed_precondition("etcdserver: bad leader transferee"))
            }
            result => result.map(|()| {
                let header = (target != Some(view.id)).then(|| self.header(view.store.revision));
                Response::new(pb::MoveLeaderResponse { header })
            }),
        }
    }
}
