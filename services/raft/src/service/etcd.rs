//! etcd's v3 API (`proto/compat/etcd.proto`), so that its clients work unchanged.

pub(super) mod budget;
pub(super) mod convert;
mod election;
pub(super) mod gateway;
mod lease;
pub(super) mod left_out;
mod maintenance;
mod members;
pub(super) mod watch;

use chassis::{Services, rejectable};
use pb::request_op::Request as WireRequest;
use pb::response_op::Response as WireResponse;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::auth_server::AuthServer;
use proto::etcdserverpb::cluster_server::ClusterServer;
use proto::etcdserverpb::kv_server::{Kv, KvServer};
use proto::etcdserverpb::lease_server::LeaseServer;
use proto::etcdserverpb::maintenance_server::MaintenanceServer;
use proto::etcdserverpb::watch_server::WatchServer;
use proto::v3electionpb::election_server::ElectionServer;
use proto::v3lockpb::lock_server::LockServer;
use protocol::NodeId;
use raft_store::{Action, Revision, StoreError};
use tonic::{Request, Response};

use self::budget::{EncodingCost, LARGE_BYTES};
use super::store::{CallOptions, unpack};
use super::{MESSAGE_LIMIT, RpcResult, Service, unexpected_response};

/// The etcd version that the store was tested against. Clients use it to choose features.
const VERSION: &str = "3.5.30";

pub(super) fn add_services(service: &Service, services: Services) -> Services {
    let keys = KvServer::new(service.clone()).max_decoding_message_size(MESSAGE_LIMIT);
    services
        .with_ready(keys, service.0.is_ready.subscribe())
        .with(WatchServer::new(service.clone()))
        .with(LeaseServer::new(service.clone()))
        .with(ClusterServer::new(service.clone()))
        .with(MaintenanceServer::new(service.clone()))
        .with(LockServer::new(service.clone()))
        .with(ElectionServer::new(service.clone()))
        .with(AuthServer::new(service.clone()))
        .with_http(gateway::routes(service.clone()))
        .with_json_health()
}

pub(super) fn member_id(node: NodeId) -> u64 {
    crate::client::members::member_id(node.0)
}

/// The inverse of [`member_id`]. The result for 0 is an id that no node has.
fn node_id(member: u64) -> NodeId {
    let other = member_id(NodeId(0));
    NodeId(if member == 0 || member == other { member ^ other } else { member })
}

impl Service {
    pub(super) fn header(&self, revision: Revision) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: 1 << 32 | u64::from(crc32c::crc32c(self.0.node.owner.cluster.as_bytes())),
            member_id: member_id(self.0.node.id),
            revision,
            raft_term: self.0.leadership.borrow().term.0,
        }
    }

    /// Executes a request about keys. `expected` selects the kind of response that belongs to it.
    async fn operate<T: prost::Message>(
        &self,
        request: Request<WireRequest>,
        expected: fn(WireResponse) -> Option<T>,
    ) -> RpcResult<T> {
        let options = CallOptions::of(request.metadata())?;
        let is_stale = convert::is_serializable(request.get_ref());
        let cost = request.extensions().get().map_or(1, |EncodingCost(cost)| *cost);
        let is_grpc = request.extensions().get::<EncodingCost>().is_none();
        let operation = convert::decode(request.into_inner())?;
        let is_read = operation.is_read_only();
        let service = self.clone();
        let encode = move |revision, output| {
            let response = convert::encode(output, &service.header(revision))?;
            Some((response.encoded_len() * cost, response))
        };
        let (response, scan) = self.execute(operation, is_stale, options, encode).await?;
        let (bytes, response) = response.ok_or_else(unexpected_response)?;
        let mut response = Response::new(expected(response).ok_or_else(unexpected_response)?);
        if scan.is_some() || bytes >= LARGE_BYTES {
            let reserved = self.0.response_budget.reserve(bytes).await;
            // A write has taken effect, so its error must not invite a retry.
            let discarded = || convert::store_error(StoreError::ResponseDiscarded);
            let reserved = reserved.map_err(|error| if is_read { error } else { discarded() })?;
            response.extensions_mut().insert(reserved);
        } else if is_read && is_grpc {
            response = rejectable(response);
        }
        Ok(response)
    }
}

#[tonic::async_trait]
impl Kv for Service {
    async fn range(&self, request: Request<pb::RangeRequest>) -> RpcResult<pb::RangeResponse> {
        let expected =
            |reply| if let WireResponse::ResponseRange(reply) = reply { Some(reply) } else { None };
        self.operate(request.map(WireRequest::RequestRange), expected).await
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> RpcResult<pb::PutResponse> {
        let expected =
            |reply| if let WireResponse::ResponsePut(reply) = reply { Some(reply) } else { None };
        self.operate(request.map(WireRequest::RequestPut), expected).await
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> RpcResult<pb::DeleteRangeResponse> {
        let expected = |reply| {
            if let WireResponse::ResponseDeleteRange(reply) = reply { Some(reply) } else { None }
        };
        self.operate(request.map(WireRequest::RequestDeleteRange), expected).await
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> RpcResult<pb::TxnResponse> {
        let expected =
            |reply| if let WireResponse::ResponseTxn(reply) = reply { Some(reply) } else { None };
        self.operate(request.map(WireRequest::RequestTxn), expected).await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> RpcResult<pb::CompactionResponse> {
        let action = Action::Compact(request.get_ref().revision);
        let (revision, _) =
            unpack(self.propose(action, CallOptions::of(request.metadata())?).await?)?;
        Ok(Response::new(pb::CompactionResponse { header: Some(self.header(revision)) }))
    }
}
