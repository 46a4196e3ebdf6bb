//! The requests of the client: how each one is sent, and whether it may be retried when its
//! outcome is unknown.

use std::future::Future;

use chassis::client::channel::Channel;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::cluster_service_client::ClusterServiceClient;
use proto::ensemble::raft::v1::raft_service_client::RaftServiceClient;
use proto::ensemble::raft::v1::store_service_client::StoreServiceClient;
use tonic::{Response, Status};

/// The largest response: a range page of 1 MiB that ends with a large item, or all keys that one
/// lease deletes.
const RESPONSE_LIMIT: usize = 64 << 20;

/// A request to a node.
pub trait Request: Clone + Send {
    /// The response.
    type Response: Send;
    /// Whether it changes nothing.
    const IS_READ: bool;

    /// Sends the request once.
    fn send(
        self,
        channel: Channel,
    ) -> impl Future<Output = Result<Response<Self::Response>, Status>> + Send;
}

/// A request that the leader executes.
pub trait LeaderRequest: Request {
    /// Whether executing it twice has the same effect as executing it once.
    fn is_idempotent(&self) -> bool;

    /// Sets whether a follower forwards the request to the leader or rejects it.
    fn route(&mut self, route: pb::Route);
}

/// A request that can belong to a session.
pub trait Command: LeaderRequest {
    /// Sets its session and its sequence number.
    fn set_session_sequence(&mut self, session_sequence: pb::SessionSequence);
}

pub(crate) fn store(channel: Channel) -> StoreServiceClient<Channel> {
    StoreServiceClient::new(channel).max_decoding_message_size(RESPONSE_LIMIT)
}

fn cluster(channel: Channel) -> ClusterServiceClient<Channel> {
    ClusterServiceClient::new(channel).max_decoding_message_size(RESPONSE_LIMIT)
}

fn raft(channel: Channel) -> RaftServiceClient<Channel> {
    RaftServiceClient::new(channel).max_decoding_message_size(RESPONSE_LIMIT)
}

/// Implements the traits, one line per request: whether it is a read, and for the leader whether it
/// is idempotent.
macro_rules! requests {
    ($($service:ident.$method:ident($request:ident) -> $response:ident, $is_read:literal
       $(, $is_idempotent:expr)?;)*) => {$(
        impl Request for pb::$request {
            type Response = pb::$response;
            const IS_READ: bool = $is_read;

            async fn send(self, channel: Channel) -> Result<Response<pb::$response>, Status> {
                $service(channel).$method(self).await
            }
        }

        $(impl LeaderRequest for pb::$request {
            fn is_idempotent(&self) -> bool {
                let is_idempotent: fn(&Self) -> bool = $is_idempotent;
                is_idempotent(self)
            }

            fn route(&mut self, route: pb::Route) {
                self.set_route(route);
            }
        })?
    )*};
}

// A command of a session is executed once. Opening a session twice only leaves an unused session,
// which expires. Keeping a lease alive and closing a session are idempotent.
requests! {
    store.put(PutRequest) -> PutResponse, false, |it| it.session_sequence.is_some();
    store.delete(DeleteRequest) -> DeleteResponse, false, |it| it.session_sequence.is_some();
    store.grant_lease(GrantLeaseRequest) -> GrantLeaseResponse, false,
        |it| it.session_sequence.is_some();
    store.revoke_lease(RevokeLeaseRequest) -> RevokeLeaseResponse, false,
        |it| it.session_sequence.is_some();
    store.keep_lease_alive(KeepLeaseAliveRequest) -> KeepLeaseAliveResponse, false, |_| true;
    store.open_session(OpenSessionRequest) -> OpenSessionResponse, false, |_| true;
    store.close_session(CloseSessionRequest) -> CloseSessionResponse, false, |_| true;
    store.get(GetRequest) -> GetResponse, true, |_| true;
    store.range(RangeRequest) -> RangeResponse, true, |_| true;
    store.get_lease(GetLeaseRequest) -> GetLeaseResponse, true, |_| true;
    cluster.add_member(AddMemberRequest) -> AddMemberResponse, false, |_| false;
    cluster.promote_member(PromoteMemberRequest) -> PromoteMemberResponse, false, |_| false;
    cluster.remove_member(RemoveMemberRequest) -> RemoveMemberResponse, false, |_| false;
    cluster.transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipResponse, false,
        |_| false;
    cluster.get_status(GetStatusRequest) -> GetStatusResponse, true;
    cluster.take_snapshot(TakeSnapshotRequest) -> TakeSnapshotResponse, false;
    raft.get_leader(GetLeaderRequest) -> GetLeaderResponse, true;
    raft.suspend(SuspendRequest) -> SuspendResponse, false;
    raft.get_val(GetValRequest) -> GetValResponse, true;
    raft.set_val(SetValRequest) -> SetValResponse, false;
}

macro_rules! commands {
    ($($request:ident)*) => {
        $(impl Command for pb::$request {
            fn set_session_sequence(&mut self, session_sequence: pb::SessionSequence) {
                self.session_sequence = Some(session_sequence);
            }
        })*
    };
}

commands! { PutRequest DeleteRequest GrantLeaseRequest RevokeLeaseRequest }
