//! The client's requests: how each one is sent, and whether it can be retried when its outcome is
//! unknown.

use std::future::Future;

use chassis::client::channel::Channel;
use chassis::status::status_with_reason;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::cluster_service_client::ClusterServiceClient;
use proto::ensemble::raft::v1::raft_service_client::RaftServiceClient;
use proto::ensemble::raft::v1::session_service_client::SessionServiceClient;
use proto::etcdserverpb as etcd;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use proto::etcdserverpb::lease_client::LeaseClient;
use proto::etcdserverpb::maintenance_client::MaintenanceClient;
use proto::etcdserverpb::request_op::Request as Operation;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Extensions, Status, Streaming};

/// The maximum response size, as in etcd's client. An unlimited range can return the whole store.
pub(crate) const RESPONSE_LIMIT: usize = i32::MAX as usize;

/// A request to a node.
pub trait Request: Clone + Send + Sync {
    /// The response.
    type Response: Send;

    /// Whether it changes nothing.
    fn is_read(&self) -> bool;

    /// Sends the request once.
    fn send(
        self,
        channel: Channel,
        metadata: MetadataMap,
    ) -> impl Future<Output = Result<Self::Response, Status>> + Send;
}

/// A request that needs the leader.
pub trait LeaderRequest: Request {
    /// Whether executing it twice has the same effect as executing it once.
    fn is_idempotent(&self) -> bool {
        self.is_read()
    }
}

/// A request that can belong to a session.
pub trait Command: LeaderRequest {}

/// A command with its place in a session. [`Session`](super::Session) numbers commands itself.
#[derive(Clone, Debug, PartialEq)]
pub struct InSession<Q> {
    /// The command.
    pub request: Q,
    /// The id of the session.
    pub session: u64,
    /// The number of the command within the session, from 1.
    pub sequence: u64,
    /// The client no longer needs the responses up to this number.
    pub acknowledged: u64,
}

impl<Q: Command> Request for InSession<Q> {
    type Response = Q::Response;

    fn is_read(&self) -> bool {
        self.request.is_read()
    }

    async fn send(
        self,
        channel: Channel,
        mut metadata: MetadataMap,
    ) -> Result<Q::Response, Status> {
        let value = format!("{}/{}/{}", self.session, self.sequence, self.acknowledged);
        metadata.insert("ensemble-session", value.parse().expect("digits are valid metadata"));
        self.request.send(channel, metadata).await
    }
}

impl<Q: Command> LeaderRequest for InSession<Q> {
    fn is_idempotent(&self) -> bool {
        true
    }
}

/// Returns the metadata that makes a follower forward a request to the leader, or else reject it.
pub(crate) fn route(forward: bool) -> MetadataMap {
    let mut metadata = MetadataMap::new();
    let route = if forward { "forward" } else { "redirect" };
    metadata.insert("ensemble-route", MetadataValue::from_static(route));
    metadata
}

fn with_metadata<M>(message: M, metadata: MetadataMap) -> tonic::Request<M> {
    tonic::Request::from_parts(metadata, Extensions::new(), message)
}

/// Implements [`Request`], one line per request. The last column says whether it is a read.
macro_rules! requests {
    ($($service:ident.$method:ident($request:ty) -> $response:ty, $is_read:expr;)*) => {$(
        impl Request for $request {
            type Response = $response;

            fn is_read(&self) -> bool {
                let is_read: fn(&Self) -> bool = $is_read;
                is_read(self)
            }

            async fn send(
                self,
                channel: Channel,
                metadata: MetadataMap,
            ) -> Result<$response, Status> {
                let mut service = $service::new(channel).max_decoding_message_size(RESPONSE_LIMIT);
                Ok(service.$method(with_metadata(self, metadata)).await?.into_inner())
            }
        }
    )*};
}

requests! {
    KvClient.range(etcd::RangeRequest) -> etcd::RangeResponse, |_| true;
    KvClient.put(etcd::PutRequest) -> etcd::PutResponse, |_| false;
    KvClient.delete_range(etcd::DeleteRangeRequest) -> etcd::DeleteRangeResponse, |_| false;
    KvClient.txn(etcd::TxnRequest) -> etcd::TxnResponse, only_reads;
    KvClient.compact(etcd::CompactionRequest) -> etcd::CompactionResponse, |_| false;
    LeaseClient.lease_grant(etcd::LeaseGrantRequest) -> etcd::LeaseGrantResponse, |_| false;
    LeaseClient.lease_revoke(etcd::LeaseRevokeRequest) -> etcd::LeaseRevokeResponse, |_| false;
    LeaseClient.lease_leases(etcd::LeaseLeasesRequest) -> etcd::LeaseLeasesResponse, |_| true;
    ClusterClient.member_list(etcd::MemberListRequest) -> etcd::MemberListResponse, |_| true;
    ClusterClient.member_add(etcd::MemberAddRequest) -> etcd::MemberAddResponse, |_| false;
    ClusterClient.member_promote(etcd::MemberPromoteRequest) -> etcd::MemberPromoteResponse,
        |_| false;
    ClusterClient.member_remove(etcd::MemberRemoveRequest) -> etcd::MemberRemoveResponse, |_| false;
    MaintenanceClient.move_leader(etcd::MoveLeaderRequest) -> etcd::MoveLeaderResponse, |_| false;
    MaintenanceClient.snapshot(etcd::SnapshotRequest) -> Streaming<etcd::SnapshotResponse>,
        |_| true;
    MaintenanceClient.hash_kv(etcd::HashKvRequest) -> etcd::HashKvResponse, |_| true;
    MaintenanceClient.status(etcd::StatusRequest) -> etcd::StatusResponse, |_| true;
    MaintenanceClient.alarm(etcd::AlarmRequest) -> etcd::AlarmResponse,
        |alarm| alarm.action() == AlarmAction::Get;
    SessionServiceClient.open_session(pb::OpenSessionRequest) -> pb::OpenSessionResponse, |_| false;
    SessionServiceClient.close_session(pb::CloseSessionRequest) -> pb::CloseSessionResponse,
        |_| false;
    ClusterServiceClient.get_status(pb::GetStatusRequest) -> pb::GetStatusResponse, |_| true;
    ClusterServiceClient.take_snapshot(pb::TakeSnapshotRequest) -> pb::TakeSnapshotResponse,
        |_| false;
    ClusterServiceClient.restore(pb::RestoreRequest) -> pb::RestoreResponse, |_| false;
    RaftServiceClient.get_leader(pb::GetLeaderRequest) -> pb::GetLeaderResponse, |_| true;
    RaftServiceClient.suspend(pb::SuspendRequest) -> pb::SuspendResponse, |_| false;
    RaftServiceClient.get_val(pb::GetValRequest) -> pb::GetValResponse, |_| true;
    RaftServiceClient.set_val(pb::SetValRequest) -> pb::SetValResponse, |_| false;
}

fn only_reads(txn: &etcd::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match &operation.request {
        Some(Operation::RequestRange(_)) | None => true,
        Some(Operation::RequestPut(_) | Operation::RequestDeleteRange(_)) => false,
        Some(Operation::RequestTxn(nested)) => only_reads(nested),
    })
}

/// Each renewal has its own stream, so that it can go to a different node than the last one.
impl Request for etcd::LeaseKeepAliveRequest {
    type Response = etcd::LeaseKeepAliveResponse;

    fn is_read(&self) -> bool {
        false
    }

    async fn send(self, channel: Channel, metadata: MetadataMap) -> Result<Self::Response, Status> {
        let requests = with_metadata(tokio_stream::once(self), metadata);
        let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?;
        match responses.get_mut().message().await? {
            Some(response) if response.ttl > 0 => Ok(response),
            Some(_) => Err(no_lease(self.id)),
            None => Err(Status::unknown("the stream ended without a response")),
        }
    }
}

impl Request for etcd::LeaseTimeToLiveRequest {
    type Response = etcd::LeaseTimeToLiveResponse;

    fn is_read(&self) -> bool {
        true
    }

    async fn send(self, channel: Channel, metadata: MetadataMap) -> Result<Self::Response, Status> {
        let mut service = LeaseClient::new(channel).max_decoding_message_size(RESPONSE_LIMIT);
        let response = service.lease_time_to_live(with_metadata(self, metadata)).await?;
        Some(response.into_inner()).filter(|reply| reply.ttl >= 0).ok_or_else(|| no_lease(self.id))
    }
}

/// The error for an unknown lease, which etcd's API reports as a special time to live.
fn no_lease(id: i64) -> Status {
    let text = format!("there is no lease {id}; it may have expired");
    status_with_reason("ensemble.raft", Code::NotFound, "NO_LEASE", &text, None)
}

macro_rules! leader_requests {
    (commands: $($command:ty),*; idempotent: $($idempotent:ty),*; others: $($other:ty),*;) => {
        $(impl LeaderRequest for $command {}
        impl Command for $command {})*
        $(impl LeaderRequest for $idempotent {
            fn is_idempotent(&self) -> bool {
                true
            }
        })*
        $(impl LeaderRequest for $other {})*
    };
}

// Opening a session twice only leaves an unused session, which expires.
leader_requests! {
    commands: etcd::PutRequest, etcd::DeleteRangeRequest, etcd::TxnRequest, etcd::CompactionRequest,
        etcd::LeaseGrantRequest, etcd::LeaseRevokeRequest, pb::RestoreRequest;
    idempotent: etcd::LeaseKeepAliveRequest, etcd::AlarmRequest, pb::OpenSessionRequest,
        pb::CloseSessionRequest;
    others: etcd::RangeRequest, etcd::LeaseTimeToLiveRequest, etcd::LeaseLeasesRequest,
        etcd::MemberListRequest, etcd::MemberAddRequest, etcd::MemberPromoteRequest,
        etcd::MemberRemoveRequest, etcd::MoveLeaderRequest, etcd::SnapshotRequest;
}
