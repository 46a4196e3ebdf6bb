//! The part of etcd's gRPC interface that the benchmark uses. Decoding skips all other fields.

use bytes::Bytes;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// Reads the keys of a range; the response is a [`RangeResponse`].
pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
/// Writes a key; the response is empty.
pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
/// Describes a member; the request is empty and the response is a [`StatusResponse`].
pub(super) const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// A range of one key, because it has no end.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pub(super) kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(super) header: Option<ResponseHeader>,
    /// 0 if the member knows no leader.
    #[prost(uint64, tag = "4")]
    pub(super) leader: u64,
    #[prost(uint64, tag = "7")]
    pub(super) raft_applied_index: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub(super) member_id: u64,
}

pub(super) async fn call<Q, A>(
    client: &mut Grpc<Channel>,
    method: &'static str,
    request: Q,
) -> Result<A, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<Q, A>::default();
    let response = client.unary(Request::new(request), PathAndQuery::from_static(method), codec);
    response.await.map(tonic::Response::into_inner)
}
