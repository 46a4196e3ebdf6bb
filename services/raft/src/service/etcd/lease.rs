//! etcd's `Lease` service. Each renewal is a log entry, so it survives a leader change.

use std::time::Duration;

use proto::etcdserverpb as pb;
use proto::etcdserverpb::lease_server::Lease;
use raft_store::{Action, LeaseId, Output, Query, StoreError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use crate::service::store::{CallOptions, Routing, requires_leader, unpack};
use crate::service::{ResponseStream, RpcResult, Service, shutting_down, unexpected_response};

/// The longest time to live in seconds, as in etcd.
const TTL_LIMIT: i64 = 9_000_000_000;
/// The limit on concurrent renewals per stream. A client renews all its leases on one stream.
const RENEWALS_LIMIT: usize = 128;
/// See [`Service::renew_past_transfer`].
const DIRECT_RENEWAL_DELAY: Duration = Duration::from_millis(250);

impl Service {
    /// Renews a lease for each request, and responds in their order.
    pub(super) fn keep_alive_stream(
        &self,
        metadata: &MetadataMap,
        mut requests: impl Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>>
        + Send
        + Unpin
        + 'static,
    ) -> ResponseStream<pb::LeaseKeepAliveResponse> {
        let service = self.clone();
        let routing = Routing::of(metadata);
        let is_leader_required = requires_leader(metadata);
        let (sender, renewals) = mpsc::channel(RENEWALS_LIMIT);
        tokio::spawn(async move {
            let mut shutdown = service.0.shutdown.clone();
            while let Ok(slot) = sender.reserve().await {
                let request = tokio::select! {
                    request = requests.next() => request,
                    () = shutdown.requested() => Some(Err(shutting_down())),
                    // The client must move to another node before its next renewal is due.
                    () = service.leader_lost(is_leader_required) => {
                        Some(Err(service.cut_off_status(is_leader_required)))
                    }
                    () = sender.closed() => None,
                };
                let Some(request) = request else { return };
                let is_last = request.is_err();
                let service = service.clone();
                let routing = routing.clone();
                slot.send(tokio::spawn(async move { service.renew(request?.id, routing?).await }));
                if is_last {
                    return;
                }
            }
        });
        let finish = async |renewal: tokio::task::JoinHandle<_>| {
            renewal.await.unwrap_or_else(|_| Err(shutting_down()))
        };
        Box::pin(ReceiverStream::new(renewals).then(finish))
    }

    async fn renew(&self, id: i64, routing: Routing) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let options = CallOptions { routing, session_sequence: None };
        let response = tokio::select! {
            response = self.propose(Action::KeepAlive(LeaseId(id)), options) => response?,
            response = self.renew_past_transfer(id) => return Ok(response),
        };
        let header = Some(self.header(response.revision));
        if let Err(StoreError::NoLease(_)) = response.outcome {
            return Ok(pb::LeaseKeepAliveResponse { header, id, ttl: 0 });
        }
        let (_, Output::Granted(_, ttl)) = unpack(response)? else {
            return Err(unexpected_response());
        };
        Ok(pb::LeaseKeepAliveResponse { header, id, ttl: seconds(ttl).max(1) })
    }

    /// A follower responds once it has applied the renewal, which may wait behind a large entry on
    /// a slow link until the client gives its lease up. In that case, this asks the leader over
    /// another connection. Renewing twice does no harm.
    async fn renew_past_transfer(&self, id: i64) -> pb::LeaseKeepAliveResponse {
        loop {
            tokio::time::sleep(DIRECT_RENEWAL_DELAY).await;
            let leader = self.0.leadership.borrow().leader;
            // A node has no link to itself, so the leader finds no address here.
            if self.0.peers.is_transferring()
                && let Some(address) = leader.and_then(|leader| self.0.peers.address(leader))
                && let Ok(response) =
                    self.0.client.send_to(&address, pb::LeaseKeepAliveRequest { id }).await
            {
                let header = response.header.map(|header| self.header(header.revision));
                return pb::LeaseKeepAliveResponse { header, ..response };
            }
        }
    }
}

fn seconds(time: Duration) -> i64 {
    time.as_secs().cast_signed()
}

#[tonic::async_trait]
impl Lease for Service {
    type LeaseKeepAliveStream = ResponseStream<pb::LeaseKeepAliveResponse>;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> RpcResult<pb::LeaseGrantResponse> {
        let pb::LeaseGrantRequest { ttl, id } = *request.get_ref();
        if TTL_LIMIT < ttl {
            return Err(Status::out_of_range("etcdserver: too large lease TTL"));
        }
        // The id is random so that none from before a restore is reused. It is small enough to be
        // an exact JSON number.
        let id = if id == 0 { (chassis::seed() >> 11).cast_signed().max(1) } else { id };
        let action = Action::Grant(LeaseId(id), Duration::from_secs(ttl.max(1).cast_unsigned()));
        let response = self.propose(action, CallOptions::of(request.metadata())?).await?;
        let (revision, Output::Granted(LeaseId(id), ttl)) = unpack(response)? else {
            return Err(unexpected_response());
        };
        let header = Some(self.header(revision));
        let ttl = seconds(ttl);
        Ok(Response::new(pb::LeaseGrantResponse { header, id, ttl, error: String::new() }))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> RpcResult<pb::LeaseRevokeResponse> {
        let action = Action::Revoke(LeaseId(request.get_ref().id));
        let (revision, _) =
            unpack(self.propose(action, CallOptions::of(request.metadata())?).await?)?;
        Ok(Response::new(pb::LeaseRevokeResponse { header: Some(self.header(revision)) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> RpcResult<Self::LeaseKeepAliveStream> {
        self.check_membership()?;
        let (metadata, _, requests) = request.into_parts();
        Ok(Response::new(self.keep_alive_stream(&metadata, requests)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> RpcResult<pb::LeaseTimeToLiveResponse> {
        let pb::LeaseTimeToLiveRequest { id, keys } = *request.get_ref();
        let query = Query::Lease { id: LeaseId(id), with_keys: keys };
        let response = self.query(query, Some(Routing::of(request.metadata())?)).await?;
        let header = Some(self.header(response.revision));
        let missing = pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..<_>::default() };
        if let Err(StoreError::NoLease(_)) = response.outcome {
            return Ok(Response::new(missing));
        }
        let (_, Output::Lease(lease)) = unpack(response)? else {
            return Err(unexpected_response());
        };
        let keys = lease.keys.into_iter().map(bytes::Bytes::from_owner).collect();
        let ttl = seconds(lease.left);
        let granted_ttl = seconds(lease.ttl);
        Ok(Response::new(pb::LeaseTimeToLiveResponse { ttl, granted_ttl, keys, ..missing }))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> RpcResult<pb::LeaseLeasesResponse> {
        let response = self.query(Query::Leases, Some(Routing::of(request.metadata())?)).await?;
        let (revision, Output::Leases(leases)) = unpack(response)? else {
            return Err(unexpected_response());
        };
        let leases = leases.into_iter().map(|LeaseId(id)| pb::LeaseStatus { id }).collect();
        Ok(Response::new(pb::LeaseLeasesResponse { header: Some(self.header(revision)), leases }))
    }
}
