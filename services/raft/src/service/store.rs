//! `StoreService`: keys and values, leases, sessions, watches.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each function expects one kind of response: all others are the same error"
)]

use std::pin::Pin;
use std::time::Duration;

use chassis::server::status::invalid;
use chassis::telemetry::Span;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::store_service_server::StoreService;
use raft_protocol::store::{Action, Command, Key, Query, StoreResponse};
use raft_protocol::{Request, Route};
use tokio_stream::Stream;
use tonic::{Code, Response, Status};

use super::error::status_with_reason;
use super::{Service, route, unexpected_response};
use crate::wire;
use crate::wire::entry::millis;

const RANGE_DEFAULT: usize = 1000;
const RANGE_LIMIT: u32 = 10_000;

impl Service {
    /// Replicates a command and returns its response.
    async fn propose(
        &self,
        action: Action,
        session_sequence: Option<pb::SessionSequence>,
        route: Route,
    ) -> Result<StoreResponse, Status> {
        let session_sequence =
            session_sequence.map(wire::entry::decode_session_sequence).transpose()?;
        let command = Command { session_sequence, action, trace: Span::current().trace() };
        let outcome =
            self.submit(route, |request_id| Request::Propose(request_id, command, route)).await?;
        check_response(outcome.ok_or_else(unexpected_response)?.0)
    }

    /// Returns the response to a query, and the applied index that it reflects.
    async fn read(
        &self,
        query: Query,
        stale: bool,
        route: Route,
    ) -> Result<(StoreResponse, u64), Status> {
        let request = |request_id| match stale {
            true => Request::StaleRead(request_id, query),
            false => Request::Read(request_id, query, route),
        };
        let outcome = self.submit(route, request).await?;
        let (response, applied) = outcome.ok_or_else(unexpected_response)?;
        Ok((check_response(response)?, applied.0))
    }

    pub(super) async fn put_value(&self, put: pb::PutRequest) -> Result<pb::PutResponse, Status> {
        let route_to = route(put.route());
        let key = wire::entry::key(&put.key)?;
        let action = Action::Put {
            key: key.clone(),
            value: wire::entry::value(&put.value)?,
            lease: put.lease.map(wire::entry::lease_id).transpose()?,
            condition: wire::entry::decode_condition(put.condition)?,
        };
        write_response(&key, self.propose(action, put.session_sequence, route_to).await?)
    }

    pub(super) async fn look_up(
        &self,
        key: Key,
        stale: bool,
        route: Route,
    ) -> Result<pb::GetResponse, Status> {
        match self.read(Query::Get(key.clone()), stale, route).await? {
            (StoreResponse::Item(item), applied) => {
                let item = item.map(|item| wire::state::encode_item(&key, &item));
                Ok(pb::GetResponse { item, applied })
            }
            _ => Err(unexpected_response()),
        }
    }
}

/// Converts the result of a put or a deletion, whose responses have the same fields.
fn write_response(key: &Key, response: StoreResponse) -> Result<pb::PutResponse, Status> {
    match response {
        StoreResponse::Put { version, previous } | StoreResponse::Deleted { version, previous } => {
            let (version, previous) = (version.0, previous.map(|previous| previous.0));
            Ok(pb::PutResponse { done: true, version, previous, current: None })
        }
        StoreResponse::ConditionFailed(item) => {
            let current = item.map(|item| wire::state::encode_item(key, &item));
            Ok(pb::PutResponse { current, ..<_>::default() })
        }
        _ => Err(unexpected_response()),
    }
}

/// Converts responses about missing leases, sessions and stored responses into errors.
fn check_response(response: StoreResponse) -> Result<StoreResponse, Status> {
    match response {
        StoreResponse::NoLease(lease) => {
            let message = format!("there is no lease {}; it may have expired", lease.0);
            Err(status_with_reason(Code::NotFound, "NO_LEASE", message, []))
        }
        StoreResponse::NoSession(session) => {
            let message = format!(
                "there is no session {}; it may have expired, and its last commands may have been \
                 executed",
                session.0
            );
            Err(status_with_reason(Code::NotFound, "NO_SESSION", message, []))
        }
        StoreResponse::ResponseDiscarded => {
            let message = "the response to this command of the session is no longer stored";
            Err(status_with_reason(
                Code::FailedPrecondition,
                "RESPONSE_DISCARDED",
                message.into(),
                [],
            ))
        }
        response => Ok(response),
    }
}

#[tonic::async_trait]
impl StoreService for Service {
    type WatchStream =
        Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send + 'static>>;

    async fn put(
        &self,
        request: tonic::Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        self.put_value(request.into_inner()).await.map(Response::new)
    }

    async fn get(
        &self,
        request: tonic::Request<pb::GetRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        let request = request.get_ref();
        let key = wire::entry::key(&request.key)?;
        self.look_up(key, request.stale, route(request.route())).await.map(Response::new)
    }

    async fn delete(
        &self,
        request: tonic::Request<pb::DeleteRequest>,
    ) -> Result<Response<pb::DeleteResponse>, Status> {
        let request = request.into_inner();
        let route_to = route(request.route());
        let key = wire::entry::key(&request.key)?;
        let condition = wire::entry::decode_condition(request.condition)?;
        let action = Action::Delete { key: key.clone(), condition };
        let response = self.propose(action, request.session_sequence, route_to).await?;
        let pb::PutResponse { done, version, previous, current } = write_response(&key, response)?;
        Ok(Response::new(pb::DeleteResponse { done, version, previous, current }))
    }

    async fn range(
        &self,
        request: tonic::Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let request = request.into_inner();
        let route_to = route(request.route());
        if request.limit > RANGE_LIMIT {
            return Err(invalid("limit", format!("{RANGE_LIMIT} at most")));
        }
        let limit = match request.limit {
            0 => RANGE_DEFAULT,
            limit => limit as usize,
        };
        let query = Query::Range {
            prefix: request.prefix[..].into(),
            after: request.after.map(|after| after[..].into()),
            limit,
        };
        match self.read(query, request.stale, route_to).await? {
            (StoreResponse::Items(items, more), applied) => {
                let items =
                    items.iter().map(|(key, item)| wire::state::encode_item(key, item)).collect();
                Ok(Response::new(pb::RangeResponse { items, more, applied }))
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn watch(
        &self,
        request: tonic::Request<pb::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let request = request.into_inner();
        let stream = self.start_watch(request.prefix[..].into(), request.after).await?;
        Ok(Response::new(Box::pin(stream)))
    }

    async fn grant_lease(
        &self,
        request: tonic::Request<pb::GrantLeaseRequest>,
    ) -> Result<Response<pb::GrantLeaseResponse>, Status> {
        let request = request.into_inner();
        let action = Action::Grant(Duration::from_millis(request.ttl_ms));
        match self.propose(action, request.session_sequence, route(request.route())).await? {
            StoreResponse::Granted(lease, ttl) => {
                Ok(Response::new(pb::GrantLeaseResponse { lease: lease.0, ttl_ms: millis(ttl) }))
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn keep_lease_alive(
        &self,
        request: tonic::Request<pb::KeepLeaseAliveRequest>,
    ) -> Result<Response<pb::KeepLeaseAliveResponse>, Status> {
        let request = request.into_inner();
        let action = Action::KeepAlive(wire::entry::lease_id(request.lease)?);
        match self.propose(action, None, route(request.route())).await? {
            StoreResponse::KeptAlive(_, ttl) => {
                Ok(Response::new(pb::KeepLeaseAliveResponse { ttl_ms: millis(ttl) }))
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn revoke_lease(
        &self,
        request: tonic::Request<pb::RevokeLeaseRequest>,
    ) -> Result<Response<pb::RevokeLeaseResponse>, Status> {
        let request = request.into_inner();
        let action = Action::Revoke(wire::entry::lease_id(request.lease)?);
        match self.propose(action, request.session_sequence, route(request.route())).await? {
            StoreResponse::Revoked(keys) => Ok(Response::new(pb::RevokeLeaseResponse { keys })),
            _ => Err(unexpected_response()),
        }
    }

    async fn get_lease(
        &self,
        request: tonic::Request<pb::GetLeaseRequest>,
    ) -> Result<Response<pb::GetLeaseResponse>, Status> {
        let request = request.get_ref();
        let query = Query::Lease(wire::entry::lease_id(request.lease)?);
        match self.read(query, false, route(request.route())).await? {
            (StoreResponse::Lease { ttl, left, keys }, _) => {
                Ok(Response::new(pb::GetLeaseResponse {
                    ttl_ms: millis(ttl),
                    left_ms: millis(left),
                    keys,
                }))
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn open_session(
        &self,
        request: tonic::Request<pb::OpenSessionRequest>,
    ) -> Result<Response<pb::OpenSessionResponse>, Status> {
        match self.propose(Action::OpenSession, None, route(request.get_ref().route())).await? {
            StoreResponse::Opened(session) => {
                Ok(Response::new(pb::OpenSessionResponse { session: session.0 }))
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn close_session(
        &self,
        request: tonic::Request<pb::CloseSessionRequest>,
    ) -> Result<Response<pb::CloseSessionResponse>, Status> {
        let request = request.get_ref();
        let action = Action::CloseSession(wire::entry::session_id(request.session)?);
        match self.propose(action, None, route(request.route())).await? {
            StoreResponse::Closed => Ok(Response::new(pb::CloseSessionResponse {})),
            _ => Err(unexpected_response()),
        }
    }
}
