//! etcd's `Lock` and `Election` services. A lock is an election without a value.
//!
//! The node follows the recipe in [`crate::lock`] as a client of the store would, so the queue is
//! replicated. A candidate loses its place when its call ends.

use bytes::Bytes;
use chassis::client::Backoff;
use pb::compare::{CompareResult, TargetUnion};
use pb::request_op::Request as Operation;
use pb::watch_request::RequestUnion;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::kv_server::Kv as _;
use proto::etcdserverpb::lease_server::Lease as _;
use proto::mvccpb::KeyValue;
use proto::mvccpb::event::EventType;
use proto::v3electionpb::election_server::Election;
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use proto::v3lockpb::lock_server::Lock;
use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use raft_store::{Command, Revision, replicated};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::convert;
use crate::client::txn::{compare, has_revision, operations};
use crate::lock::{self, Position, Ticket};
use crate::service::store::{ELECTION_WAIT, Routing};
use crate::service::{POLL_INTERVAL, ResponseStream, RpcResult, Service, shutting_down};

/// The time to live, in seconds, of the lease for a candidate that brings none, as in etcd.
const DEFAULT_TTL: i64 = 60;

impl Service {
    /// Queues a candidate, and sends the response when it leads. This needs its own task, because
    /// it must remove the key after the call was cancelled.
    async fn run_campaign(
        self,
        request: Request<CampaignRequest>,
        mut caller: oneshot::Sender<Result<CampaignResponse, Status>>,
    ) {
        // A stopping node keeps its links for this task, so that it can remove the key.
        let _campaign = self.0.campaigns.clone();
        let (metadata, _, request) = request.into_parts();
        let own = match self.enqueue(request).await {
            Ok(own) => own,
            Err(status) => return drop(caller.send(Err(status))),
        };
        let outcome = tokio::select! {
            outcome = self.wait_for_turn(&metadata, &own) => outcome,
            () = caller.closed() => Err(Status::cancelled("the client has disconnected")),
        };
        let dequeue = self.dequeue(own);
        if outcome.is_err() {
            // Without a leader this takes long, and the caller should try another node.
            let _ = timeout(ELECTION_WAIT, tokio::spawn(dequeue)).await;
            let _ = caller.send(outcome);
        } else if caller.send(outcome).is_err() {
            dequeue.await;
        }
    }

    async fn enqueue(&self, request: CampaignRequest) -> Result<Ticket, Status> {
        let CampaignRequest { name, mut lease, value } = request;
        if lease == 0 {
            let grant = pb::LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 };
            lease = self.lease_grant(Request::new(grant)).await?.into_inner().id;
        }
        let response = self.put(Request::new(lock::enqueue(&name, lease, value))).await?;
        Ok(Ticket::new(name, lease, response.into_inner()))
    }

    async fn wait_for_turn(
        &self,
        metadata: &MetadataMap,
        own: &Ticket,
    ) -> Result<CampaignResponse, Status> {
        loop {
            let found = self.range(Request::new(own.position_request())).await?.into_inner();
            match own.position(&found) {
                Position::Gone => return Err(Status::unknown("mutex: session is expired")),
                Position::First => {
                    let Ticket { name, key, lease, create_revision: rev, .. } = own.clone();
                    let leader = Some(LeaderKey { name, key, rev, lease });
                    return Ok(CampaignResponse { header: found.header, leader });
                }
                Position::Behind(key) => {
                    let keys = vec![(key, Bytes::new()), (own.key.clone(), Bytes::new())];
                    self.changes_after(metadata, found.header, keys).next().await.transpose()?;
                }
            }
        }
    }

    /// Removes the key of a call that has failed. Retries until the node has a leader again.
    async fn dequeue(self, own: Ticket) {
        // A later call with this lease has put the key again, and may have acquired the lock.
        let is_unchanged = has_revision(own.key.clone(), own.mod_revision);
        let mut txn = transaction(is_unchanged, Some(delete(own.key)));
        if own.create_revision < own.mod_revision {
            // An earlier call may have acquired the lock, unless an older key still exists.
            let pb::RangeRequest { key, range_end, .. } = lock::queue(&own.name);
            let older = TargetUnion::CreateRevision(own.create_revision - 1);
            let is_first = pb::Compare { range_end, ..compare(key, CompareResult::Greater, older) };
            let failure = operations([Operation::RequestTxn(txn)]);
            txn = pb::TxnRequest { failure, ..transaction(is_first, None) };
        }
        let Ok(operation) = convert::decode(Operation::RequestTxn(txn)) else { return };
        let command = Command::from(operation);
        // `propose` would reject it while the node is stopping.
        let request = |id, route| replicated::Request::Propose(id, command.clone(), route);
        let mut backoff = Backoff::new(POLL_INTERVAL, ELECTION_WAIT);
        while self.submit(Routing::Forward(ELECTION_WAIT), request).await.is_err() {
            sleep(backoff.next_delay()).await;
        }
    }

    /// Watches ranges of keys after a read. A response has events, or reports a compaction.
    fn changes_after(
        &self,
        metadata: &MetadataMap,
        read: Option<pb::ResponseHeader>,
        ranges: Vec<(Bytes, Bytes)>,
    ) -> ResponseStream<pb::WatchResponse> {
        let start_revision = read.unwrap_or_default().revision + 1;
        let requests = tokio_stream::iter(ranges).map(move |(key, range_end)| {
            let watch = pb::WatchCreateRequest { key, range_end, start_revision, ..<_>::default() };
            Ok(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) })
        });
        let responses = self.watch_stream(metadata, requests);
        Box::pin(responses.filter(|response| !response.as_ref().is_ok_and(|watch| watch.created)))
    }

    /// Streams the leader of an election whenever it or its value changes.
    pub(super) fn observe_stream(
        &self,
        metadata: &MetadataMap,
        name: Bytes,
    ) -> ResponseStream<LeaderResponse> {
        let service = self.clone();
        let metadata = metadata.clone();
        let (responses, receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            tokio::select! {
                () = responses.closed() => (),
                Err(status) = service.send_leaders(&metadata, &name, &responses) => {
                    let _ = responses.send(Err(status)).await;
                }
            }
        });
        Box::pin(ReceiverStream::new(receiver))
    }

    /// Applies the events to a copy of the queue, because a read after each could miss a value.
    async fn send_leaders(
        &self,
        metadata: &MetadataMap,
        name: &Bytes,
        responses: &mpsc::Sender<Result<LeaderResponse, Status>>,
    ) -> Result<(), Status> {
        let mut sent = None;
        let mut send_if_new = |leader: Option<&KeyValue>, revision: Revision| {
            let is_new = leader.is_some() && leader != sent.as_ref();
            sent = leader.cloned();
            let response = LeaderResponse { header: Some(self.header(revision)), kv: sent.clone() };
            async move {
                if is_new {
                    let _ = responses.send(Ok(response)).await;
                }
            }
        };
        let all = lock::queue(name);
        loop {
            let pb::RangeResponse { header, kvs: mut queue, .. } =
                self.range(Request::new(all.clone())).await?.into_inner();
            send_if_new(queue.first(), header.unwrap_or_default().revision).await;
            let keys = vec![(all.key.clone(), all.range_end.clone())];
            let mut changes = self.changes_after(metadata, header, keys);
            while let Some(response) = changes.try_next().await?.filter(|batch| !batch.canceled) {
                let events = response.events.into_iter();
                let events = events.filter_map(|event| Some((event.r#type(), event.kv?)));
                let mut events = events.peekable();
                while let Some((kind, item)) = events.next() {
                    let revision = item.mod_revision;
                    match (kind, queue.iter().position(|queued| queued.key == item.key)) {
                        (EventType::Put, Some(place)) => queue[place] = item,
                        (EventType::Put, None) => queue.push(item),
                        (EventType::Delete, _) => queue.retain(|queued| queued.key != item.key),
                    }
                    if events.peek().is_none_or(|(_, next)| revision < next.mod_revision) {
                        send_if_new(queue.first(), revision).await;
                    }
                }
            }
        }
    }

    /// Executes an operation if the leader's key still exists.
    async fn as_leader(
        &self,
        leader: Option<LeaderKey>,
        operation: impl FnOnce(LeaderKey) -> Operation,
    ) -> Result<pb::TxnResponse, Status> {
        let leader = leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
        let created = TargetUnion::CreateRevision(leader.rev);
        let exists = compare(leader.key.clone(), CompareResult::Equal, created);
        let txn = transaction(exists, Some(operation(leader)));
        Ok(self.txn(Request::new(txn)).await?.into_inner())
    }
}

fn delete(key: Bytes) -> Operation {
    Operation::RequestDeleteRange(pb::DeleteRangeRequest { key, ..<_>::default() })
}

fn transaction(condition: pb::Compare, operation: Option<Operation>) -> pb::TxnRequest {
    pb::TxnRequest { compare: vec![condition], success: operations(operation), failure: Vec::new() }
}

#[tonic::async_trait]
impl Election for Service {
    type ObserveStream = ResponseStream<LeaderResponse>;

    async fn campaign(&self, request: Request<CampaignRequest>) -> RpcResult<CampaignResponse> {
        let (caller, response) = oneshot::channel();
        tokio::spawn(self.clone().run_campaign(request, caller));
        response.await.map_err(|_| shutting_down())?.map(Response::new)
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> RpcResult<ProclaimResponse> {
        let ProclaimRequest { leader, value } = request.into_inner();
        let put = |LeaderKey { key, lease, .. }| {
            // A key that lost its lease would lead forever.
            let ignore_lease = lease == 0;
            Operation::RequestPut(pb::PutRequest {
                key,
                value,
                lease,
                ignore_lease,
                ..<_>::default()
            })
        };
        let pb::TxnResponse { header, succeeded, .. } = self.as_leader(leader, put).await?;
        let response = succeeded.then_some(Response::new(ProclaimResponse { header }));
        response.ok_or_else(|| Status::unknown("election: not leader"))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> RpcResult<LeaderResponse> {
        let first =
            request.map(|leader| pb::RangeRequest { limit: 1, ..lock::queue(&leader.name) });
        let pb::RangeResponse { header, mut kvs, .. } = self.range(first).await?.into_inner();
        let leader = kvs.pop().ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(LeaderResponse { header, kv: Some(leader) }))
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> RpcResult<Self::ObserveStream> {
        self.check_membership()?;
        Ok(Response::new(self.observe_stream(request.metadata(), request.get_ref().name.clone())))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> RpcResult<ResignResponse> {
        let resigned =
            self.as_leader(request.into_inner().leader, |leader| delete(leader.key)).await?;
        Ok(Response::new(ResignResponse { header: resigned.header }))
    }
}

#[tonic::async_trait]
impl Lock for Service {
    async fn lock(&self, request: Request<LockRequest>) -> RpcResult<LockResponse> {
        let request = request.map(|LockRequest { name, lease }| CampaignRequest {
            name,
            lease,
            value: Bytes::new(),
        });
        let CampaignResponse { header, leader } = self.campaign(request).await?.into_inner();
        Ok(Response::new(LockResponse { header, key: leader.unwrap_or_default().key }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> RpcResult<UnlockResponse> {
        let request =
            request.map(|unlock| pb::DeleteRangeRequest { key: unlock.key, ..<_>::default() });
        Ok(self.delete_range(request).await?.map(|reply| UnlockResponse { header: reply.header }))
    }
}
