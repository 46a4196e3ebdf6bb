//! How a request reaches the store: its route, its session, and the wait for a leader.

use std::time::Duration;

use chassis::status::{invalid, is_redirect};
use chassis::{excerpt, log_limited};
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::session_service_server::SessionService;
use protocol::RequestId;
use raft_protocol::{ConfChange, Error, Route, StateMachine as _};
use raft_store::replicated::Request;
use raft_store::{
    Action, Command, KeyRange, Operation, Output, Query, Revision, SessionId, SessionSequence,
    Store, StoreResponse,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::etcd::convert::store_error;
use super::{RpcResult, Service, shutting_down, unexpected_response};

const ROUTE_KEY: &str = "ensemble-route";
const SESSION_KEY: &str = "ensemble-session";
/// etcd's clients set this to `true` if they prefer an error to waiting for a leader.
const REQUIRE_LEADER_KEY: &str = "hasleader";

/// The time limit of a request, as in etcd. A transfer over a slow link extends it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a request that requires a leader waits for one. An election takes less.
pub(super) const ELECTION_WAIT: Duration = Duration::from_secs(1);
/// What a waiting command counts in addition to its data, in bytes. Small commands then fit in the
/// queue of a link too.
const CALL_BYTES: usize = 8 << 10;
/// The time between two attempts, unless the leader changes earlier.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// What a follower does with a request that needs the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Routing {
    /// Forwards it, and waits this long for a leader, because etcd's clients do not retry writes.
    Forward(Duration),
    /// Rejects it, and names the leader.
    Redirect,
}

impl Routing {
    pub(super) const WITHOUT_WAIT: Self = Self::Forward(Duration::ZERO);

    pub(super) fn of(metadata: &MetadataMap) -> Result<Self, Status> {
        match metadata.get(ROUTE_KEY).map(|route| route.as_bytes()) {
            None if requires_leader(metadata) => Ok(Self::Forward(ELECTION_WAIT)),
            None => Ok(Self::Forward(REQUEST_TIMEOUT)),
            Some(b"forward") => Ok(Self::WITHOUT_WAIT),
            Some(b"redirect") => Ok(Self::Redirect),
            Some(_) => Err(invalid(ROUTE_KEY, "must be `forward` or `redirect`")),
        }
    }
}

pub(super) fn requires_leader(metadata: &MetadataMap) -> bool {
    metadata.get(REQUIRE_LEADER_KEY).is_some_and(|value| value == "true")
}

/// The metadata of a call.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallOptions {
    pub(super) routing: Routing,
    pub(super) session_sequence: Option<SessionSequence>,
}

impl CallOptions {
    pub(super) fn of(metadata: &MetadataMap) -> Result<Self, Status> {
        let session_sequence = metadata.get(SESSION_KEY).map(|value| {
            let malformed =
                || invalid(SESSION_KEY, "must be SESSION/SEQUENCE/ACKNOWLEDGED, such as 7/1/0");
            value.to_str().ok().and_then(parse_session).ok_or_else(malformed)
        });
        Ok(Self {
            routing: Routing::of(metadata)?,
            session_sequence: session_sequence.transpose()?,
        })
    }
}

fn parse_session(text: &str) -> Option<SessionSequence> {
    let numbers = text.split('/').map(|number| number.parse().ok()).collect::<Option<Vec<_>>>()?;
    let [session, sequence @ 1..=u64::MAX, acknowledged] = numbers[..] else { return None };
    Some(SessionSequence { session: SessionId(session), sequence, acknowledged })
}

impl Service {
    /// Passes a request to the protocol, and retries it for as long as `routing` allows and it has
    /// definitely had no effect.
    pub(super) async fn submit(
        &self,
        routing: Routing,
        request: impl Fn(RequestId, Route) -> Request,
    ) -> Result<Option<StoreResponse>, Status> {
        let (route, wait) = match routing {
            Routing::Forward(wait) => (Route::Forward, wait),
            Routing::Redirect => (Route::Redirect, Duration::ZERO),
        };
        let started = Instant::now();
        loop {
            self.check_membership()?;
            self.check_lab_servers()?;
            let call = self.0.pending_requests.call(|id| request(id, route));
            let time_left = REQUEST_TIMEOUT.saturating_sub(started.elapsed());
            let error = match self.0.peers.timeout(time_left, call).await {
                Some(Some(Ok(response))) => return Ok(response),
                Some(Some(Err(error))) => error,
                Some(None) => return Err(shutting_down()),
                None => Error::Unknown,
            };
            let is_temporary = matches!(
                error,
                Error::NotLeader(_)
                    | Error::Overwritten
                    | Error::TransferInProgress
                    | Error::ChangePending
            );
            let retry_at = Instant::now() + RETRY_INTERVAL;
            // The last attempt needs time for its response, or its outcome would be unknown.
            if !is_temporary || started + wait.min(REQUEST_TIMEOUT - ELECTION_WAIT) < retry_at {
                return Err(self.error_status(error, route));
            }
            let _ = timeout_at(retry_at, self.0.leadership.subscribe().changed()).await;
            self.check_running()?;
        }
    }

    fn check_running(&self) -> Result<(), Status> {
        if self.0.shutdown.is_requested() { Err(shutting_down()) } else { Ok(()) }
    }

    pub(super) async fn change_cluster(
        &self,
        change: ConfChange,
        routing: Routing,
    ) -> Result<(), Status> {
        let request = |id, route| Request::ConfChange(id, change.clone(), route);
        self.submit(routing, request).await.map(drop)
    }

    /// Replicates a command, and returns the store's response.
    pub(super) async fn propose(
        &self,
        command: impl Into<Command>,
        CallOptions { routing, session_sequence }: CallOptions,
    ) -> Result<StoreResponse, Status> {
        self.check_running()?;
        let quota_bytes = self.0.node.quota_bytes;
        let command = Command { session_sequence, quota_bytes, ..command.into() };
        let request = |id, route| Request::Propose(id, command.clone(), route);
        let mut proposal = self.0.metrics.start_proposal();
        let bytes = CALL_BYTES + Store::command_bytes(&command);
        let Ok(_permit) = self.0.command_bytes.try_acquire_many(bytes as u32) else {
            self.0.metrics.count_error(&Error::Busy);
            return Err(self.error_status(Error::Busy, Route::Forward));
        };
        let response = self.submit(routing, request).await;
        // A redirect isn't a failure, because the client then sends the command to the leader.
        proposal.has_failed = response.as_ref().is_err_and(|status| !is_redirect(status));
        response?.ok_or_else(unexpected_response)
    }

    /// Reads linearizably, or without a `routing` from this node's own copy.
    pub(super) async fn query(
        &self,
        query: Query,
        routing: Option<Routing>,
    ) -> Result<StoreResponse, Status> {
        self.check_running()?;
        let request = |id, route| match routing {
            Some(_) => Request::Read(id, query.clone(), route),
            None => Request::StaleRead(id, query.clone()),
        };
        if routing.is_none() {
            self.check_caught_up().await?;
        }
        let response = self.submit(routing.unwrap_or(Routing::WITHOUT_WAIT), request).await;
        self.0.read_burst.wait_for_turn().await;
        response?.ok_or_else(unexpected_response)
    }

    /// Executes an operation. A read that takes long runs on a copy of the store in another thread,
    /// because it would delay heartbeats. It then returns its permit, which the caller keeps until
    /// it has memory for the response.
    pub(super) async fn execute<T: Send + 'static>(
        &self,
        operation: Operation,
        is_stale: bool,
        options: CallOptions,
        convert: impl FnOnce(Revision, Output) -> T + Send + 'static,
    ) -> Result<(T, Option<OwnedSemaphorePermit>), Status> {
        log_limited!(INFO, "requests", "received a request to {}", describe(&operation));
        let finish =
            |response| unpack(response).map(|(revision, output)| convert(revision, output));
        if !operation.is_read_only() {
            return Ok((finish(self.propose(operation, options).await?)?, None));
        }
        let routing = (!is_stale).then_some(options.routing);
        let response = self.query(Query::Operation(operation.clone()), routing).await?;
        let Ok(Output::Copy(store)) = response.outcome else {
            return Ok((finish(response)?, None));
        };
        let permit = self.0.scans.clone().acquire_owned().await.ok();
        let scan = move || Ok((finish(store.read(&operation))?, permit));
        tokio::task::spawn_blocking(scan).await.map_err(|_| shutting_down())?
    }
}

/// Describes an operation for the log, which never shows values.
fn describe(operation: &Operation) -> String {
    let keys = |keys: &KeyRange| {
        let prefix = if keys.end.is_empty() { "" } else { "the keys from " };
        format!("{prefix}\"{}\"", excerpt(&keys.start))
    };
    match operation {
        Operation::Range(range) => format!("get {}", keys(&range.keys)),
        Operation::Put(put) => format!("put \"{}\"", excerpt(&put.key)),
        Operation::Delete(delete) => format!("delete {}", keys(&delete.keys)),
        // The command line sends even a single put as a transaction, so name the first write.
        Operation::Transaction(transaction) => {
            match transaction.success.iter().find(|operation| !operation.is_read_only()) {
                Some(Operation::Transaction(_)) | None => "run a transaction".to_owned(),
                Some(write) => format!("{} in a transaction", describe(write)),
            }
        }
    }
}

/// Returns the revision and the output, or the error as a status.
pub(super) fn unpack(response: StoreResponse) -> Result<(Revision, Output), Status> {
    Ok((response.revision, response.outcome.map_err(store_error)?))
}

#[tonic::async_trait]
impl SessionService for Service {
    async fn open_session(
        &self,
        request: tonic::Request<pb::OpenSessionRequest>,
    ) -> RpcResult<pb::OpenSessionResponse> {
        let response = self.propose(Action::OpenSession, CallOptions::of(request.metadata())?);
        let (_, Output::Opened(session)) = unpack(response.await?)? else {
            return Err(unexpected_response());
        };
        Ok(Response::new(pb::OpenSessionResponse { session: session.0 }))
    }

    async fn close_session(
        &self,
        request: tonic::Request<pb::CloseSessionRequest>,
    ) -> RpcResult<pb::CloseSessionResponse> {
        let action = Action::CloseSession(SessionId(request.get_ref().session));
        unpack(self.propose(action, CallOptions::of(request.metadata())?).await?)?;
        Ok(Response::new(pb::CloseSessionResponse {}))
    }
}
