//! A connection to one node, ours or etcd's.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::cluster_service_client::ClusterServiceClient;
use proto::ensemble::raft::v1::store_service_client::StoreServiceClient;
use tonic::Status;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};

use super::cluster::Kind;
use super::etcd;

/// The value of every key: 64 bytes.
const VALUE: &[u8] = b"sixty-four bytes that three nodes write to disk before they ack:";
const _: () = assert!(VALUE.len() == 64);

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Put,
    /// Read keys linearizably.
    Get,
}

/// The state of a node, as far as the benchmark waits for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeStatus {
    pub(super) id: u64,
    pub(super) leader: Option<u64>,
    /// The index of the last log entry that was applied.
    pub(super) applied: u64,
}

#[derive(Clone, Debug)]
pub(super) enum Connection {
    Ours { store: StoreServiceClient<Channel>, cluster: ClusterServiceClient<Channel> },
    Etcd(Grpc<Channel>),
}

impl Connection {
    /// Connects at the first request, and again after the connection is lost.
    pub(super) fn lazy(kind: Kind, address: SocketAddr) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint = endpoint.expect("an address makes a URI");
        let channel = endpoint.tcp_nodelay(true).connect_timeout(CONNECT_DEADLINE).connect_lazy();
        match kind {
            Kind::Ours => Self::Ours {
                store: StoreServiceClient::new(channel.clone()),
                cluster: ClusterServiceClient::new(channel),
            },
            Kind::Etcd | Kind::TunedEtcd => Self::Etcd(Grpc::new(channel)),
        }
    }

    pub(super) async fn request(&mut self, operation: Operation, key: Bytes) -> Result<(), Status> {
        match operation {
            Operation::Put => self.put(key).await,
            Operation::Get => self.get(key).await,
        }
    }

    pub(super) async fn put(&mut self, key: Bytes) -> Result<(), Status> {
        let value = Bytes::from_static(VALUE);
        match self {
            Self::Ours { store, .. } => {
                let request = pb::PutRequest { key, value, ..pb::PutRequest::default() };
                match store.put(request).await?.get_ref().done {
                    true => Ok(()),
                    false => Err(Status::internal("a put without a condition was not done")),
                }
            }
            Self::Etcd(client) => {
                etcd::call(client, etcd::PUT, etcd::PutRequest { key, value }).await
            }
        }
    }

    async fn get(&mut self, key: Bytes) -> Result<(), Status> {
        let value = match self {
            Self::Ours { store, .. } => {
                let request = pb::GetRequest { key, ..pb::GetRequest::default() };
                store.get(request).await?.into_inner().item.map(|item| item.value)
            }
            Self::Etcd(client) => {
                let request = etcd::RangeRequest { key };
                let response: etcd::RangeResponse =
                    etcd::call(client, etcd::RANGE, request).await?;
                response.kvs.into_iter().next().map(|pair| pair.value)
            }
        };
        match value {
            Some(value) if value == VALUE => Ok(()),
            _ => Err(Status::internal("a key does not have the value that was put")),
        }
    }

    pub(super) async fn status(&mut self) -> Result<NodeStatus, Status> {
        Ok(match self {
            Self::Ours { cluster, .. } => {
                let status = cluster.get_status(pb::GetStatusRequest {}).await?.into_inner();
                NodeStatus { id: status.id, leader: status.leader, applied: status.applied }
            }
            Self::Etcd(client) => {
                let status: etcd::StatusResponse = etcd::call(client, etcd::STATUS, ()).await?;
                NodeStatus {
                    id: status.header.unwrap_or_default().member_id,
                    leader: Some(status.leader).filter(|&leader| leader != 0),
                    applied: status.raft_applied_index,
                }
            }
        })
    }
}
