//! etcd's `Cluster` service, which lists and changes the members.
//!
//! etcd counts a new member toward the majority immediately. Here, a new member votes only after it
//! has caught up, so a member that never starts doesn't reduce availability (dissertation, 4.2.1).

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use chassis::client::channel::{is_address, reason};
use proto::ensemble::raft::v1::cluster_service_client::ClusterServiceClient;
use proto::ensemble::raft::v1::{GetStatusRequest, GetStatusResponse};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::cluster_server::Cluster;
use protocol::NodeId;
use raft_protocol::{ConfChange, MemberRole, MemberView};
use raft_store::Query;
use tonic::{Code, Request, Response, Status};

use super::{member_id, node_id};
use crate::service::error::status_with_reason;
use crate::service::store::Routing;
use crate::service::{RpcResult, Service};
use crate::wire;

/// How long a node may take to respond before it is added.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the `host:port` of the first URL.
fn peer_address(urls: &[String]) -> Result<Arc<str>, Status> {
    let url = urls.first().map_or("", String::as_str);
    let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let address =
        address.filter(|text| is_address(text)).and_then(|text| wire::entry::address(text).ok());
    address.ok_or_else(|| Status::invalid_argument("etcdserver: given member URLs are invalid"))
}

fn check_unused<'a>(
    address: &str,
    members: impl IntoIterator<Item = &'a MemberView>,
) -> Result<(), Status> {
    if members.into_iter().any(|member| member.address == address) {
        return Err(Status::failed_precondition("etcdserver: Peer URLs already exists"));
    }
    Ok(())
}

fn wrong_node(problem: &str) -> Status {
    let message = format!("{problem}; nothing was changed");
    status_with_reason(Code::FailedPrecondition, "WRONG_NODE", message, [])
}

impl Service {
    fn member(&self, id: NodeId, address: &str, role: MemberRole) -> pb::Member {
        let scheme = if self.0.connector.is_secure() { "https" } else { "http" };
        let peer_url = format!("{scheme}://{address}");
        let client_url = match (&self.0.node.client_host, address.rsplit_once(':')) {
            (Some(host), Some((_, port))) => format!("{scheme}://{host}:{port}"),
            (None, _) | (_, None) => peer_url.clone(),
        };
        // etcd's clients treat a member without a name and a client URL as not yet started.
        let has_started = role != MemberRole::Joining;
        pb::Member {
            id: member_id(id),
            name: if has_started { format!("raft-{}", id.0) } else { String::new() },
            peer_ur_ls: vec![peer_url],
            client_ur_ls: has_started.then_some(client_url).into_iter().collect(),
            is_learner: role == MemberRole::Learner,
        }
    }

    async fn list_members(&self) -> Result<pb::MemberListResponse, Status> {
        let view = self.view().await?;
        let members =
            view.members.iter().map(|member| self.member(member.id, &member.address, member.role));
        let header = Some(self.header(view.store.revision));
        Ok(pb::MemberListResponse { header, members: members.collect() })
    }

    /// The members after every acknowledged change.
    async fn current_members(&self, routing: Routing) -> Result<Vec<MemberView>, Status> {
        self.query(Query::Revision, Some(routing)).await?;
        Ok(self.view().await?.members)
    }

    async fn change_members(
        &self,
        change: ConfChange,
        routing: Routing,
    ) -> Result<pb::MemberListResponse, Status> {
        self.change_cluster(change, routing).await?;
        // The error of a stopping node would say that nothing was done.
        Ok(self.list_members().await.unwrap_or_default())
    }

    async fn status_at(&self, address: &str) -> anyhow::Result<GetStatusResponse> {
        let request = async {
            let channel = self.0.connector.connect(address, NEW_MEMBER_TIMEOUT).await?;
            let response = ClusterServiceClient::new(channel).get_status(GetStatusRequest {}).await;
            response.map_err(|status| anyhow::anyhow!("{address} responded: {}", reason(&status)))
        };
        let response = tokio::time::timeout(NEW_MEMBER_TIMEOUT, request).await.ok();
        Ok(response.with_context(|| format!("no node is responding at {address}"))??.into_inner())
    }

    /// The id of the node that runs at this address, or else the id that it must start with.
    async fn new_member_id(
        &self,
        address: &str,
        expected: Option<NodeId>,
        routing: Routing,
    ) -> Result<NodeId, Status> {
        let mut members = Vec::new();
        if expected.is_none() {
            members = self.current_members(routing).await?;
            check_unused(address, &members)?;
        }
        let is_taken = |id: NodeId| members.iter().any(|member| member.id == id);
        let cluster = &self.0.node.owner.cluster;
        match (self.status_at(address).await, expected) {
            (Ok(found), _) if found.cluster != *cluster => Err(wrong_node(&format!(
                "the node at {address} belongs to cluster {:?}, not {cluster:?}",
                found.cluster
            ))),
            (Ok(found), Some(id)) if found.id != id.0 => Err(wrong_node(&format!(
                "{address} is the address of node {}, not {}",
                found.id, id.0
            ))),
            (Ok(found), _) if is_taken(NodeId(found.id)) => {
                Err(Status::failed_precondition("etcdserver: member ID already exist"))
            }
            (Ok(found), _) => Ok(NodeId(found.id)),
            (Err(error), Some(id)) => {
                Err(wrong_node(&format!("{error:#}; start node {} there before you add it", id.0)))
            }
            // We avoid the next free number, because two concurrent calls would both choose it, and
            // a node that joins on its own may already have it.
            (Err(_), None) => {
                let first = u64::from(crc32c::crc32c(address.as_bytes()) | 1 << 31);
                Ok((first..).map(NodeId).find(|id| !is_taken(*id)).expect("members are few"))
            }
        }
    }
}

#[tonic::async_trait]
impl Cluster for Service {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> RpcResult<pb::MemberAddResponse> {
        let routing = Routing::of(request.metadata())?;
        let request = request.into_inner();
        let address = peer_address(&request.peer_ur_ls)?;
        let expected = (request.id != 0).then(|| node_id(request.id));
        let id = self.new_member_id(&address, expected, routing).await?;
        let role = if request.is_learner { MemberRole::Learner } else { MemberRole::Joining };
        let member = Some(self.member(id, &address, role));
        let pb::MemberListResponse { header, members } =
            self.change_members(ConfChange::Add(id, address, role), routing).await?;
        Ok(Response::new(pb::MemberAddResponse { header, member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> RpcResult<pb::MemberRemoveResponse> {
        let change = ConfChange::Remove(node_id(request.get_ref().id));
        let pb::MemberListResponse { header, members } =
            self.change_members(change, Routing::of(request.metadata())?).await?;
        Ok(Response::new(pb::MemberRemoveResponse { header, members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> RpcResult<pb::MemberUpdateResponse> {
        let routing = Routing::of(request.metadata())?;
        let id = node_id(request.get_ref().id);
        let address = peer_address(&request.get_ref().peer_ur_ls)?;
        check_unused(
            &address,
            self.current_members(routing).await?.iter().filter(|member| member.id != id),
        )?;
        let pb::MemberListResponse { header, members } =
            self.change_members(ConfChange::SetAddress(id, address), routing).await?;
        Ok(Response::new(pb::MemberUpdateResponse { header, members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> RpcResult<pb::MemberListResponse> {
        if request.get_ref().linearizable {
            self.query(Query::Revision, Some(Routing::of(request.metadata())?)).await?;
        } else {
            self.check_caught_up_after_restart().await?;
        }
        self.list_members().await.map(Response::new)
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> RpcResult<pb::MemberPromoteResponse> {
        let change = ConfChange::Promote(node_id(request.get_ref().id));
        let pb::MemberListResponse { header, members } =
            self.change_members(change, Routing::of(request.metadata())?).await?;
        Ok(Response::new(pb::MemberPromoteResponse { header, members }))
    }
}
