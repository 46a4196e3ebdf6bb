//! `RaftService`: the links between members, and the calls of the original specification.

use std::time::Duration;

use chassis::server::status::{FieldError, invalid};
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::link_request::Message as Wire;
use proto::ensemble::raft::v1::raft_service_server::RaftService;
use protocol::{Input, NodeId};
use raft_protocol::Route;
use tonic::{Code, Request, Response, Status, Streaming};
use tracing::{debug, warn};

use super::peers::{Peers, RpcKind};
use super::refusal::status_with_reason;
use super::{Service, unexpected_response};
use crate::wire;

/// How long the protocol may take to answer `RequestVote` or `AppendEntries`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const SUSPEND_LIMIT: u32 = 600;

struct IncomingLink<'a> {
    peers: &'a Peers,
    from: NodeId,
}

impl Drop for IncomingLink<'_> {
    fn drop(&mut self) {
        self.peers.remove_incoming_link(self.from);
    }
}

impl Service {
    /// Passes a member's message to the protocol, and waits for the response to that member.
    async fn call_protocol(
        &self,
        from: u64,
        message: Wire,
        kind: RpcKind,
    ) -> Result<Option<Wire>, Status> {
        let from = NodeId(from);
        let message = wire::decode(pb::LinkRequest { message: Some(message) }, from)?;
        if !self.0.peers.is_member(from) {
            let message = format!("{}: no other member of this cluster", from.0);
            return Err(status_with_reason(Code::FailedPrecondition, "NO_MEMBER", message, []));
        }
        let response = self.0.peers.wait_for_response(from, kind);
        self.0.inbox.put(Input::Message(from, message)).await;
        match tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(wire::encode(&response, self.0.node.id).message),
            Ok(Err(_)) => Err(Status::aborted("replaced by a newer call of the same member")),
            Err(_) => Err(Status::deadline_exceeded("the node was idle")),
        }
    }

    /// Receives the messages of a member until its link closes.
    async fn receive_messages(&self, from: NodeId, mut stream: Streaming<pb::LinkRequest>) {
        loop {
            let message = match stream.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return debug!(from = from.0, "the link was closed"),
                Err(status) => return debug!(from = from.0, %status, "the link broke"),
            };
            match wire::decode(message, from) {
                Ok(mut message) => {
                    self.0.command_spans.received(from, &mut message);
                    if !self.0.inbox.put(Input::Message(from, message)).await {
                        return;
                    }
                }
                Err(FieldError(field, reason)) => {
                    warn!(from = from.0, field, reason, "a malformed message was ignored");
                }
            }
        }
    }

    /// Waits until this node is shutting down and has transferred its leadership.
    async fn leadership_transferred(&self) {
        self.0.shutdown.clone().requested().await;
        // An error means that the process is exiting anyway.
        let _ = self.0.leadership_transferred.subscribe().wait_for(|done| *done).await;
    }
}

impl Service {
    /// Disconnects this node from its peers and clients for this many seconds.
    pub(super) fn suspend_for(&self, period: f64) -> Result<(), Status> {
        if !(period > 0.0 && period <= f64::from(SUSPEND_LIMIT)) {
            return Err(invalid("period", format!("{period} s; use 1 to {SUSPEND_LIMIT}")));
        }
        let Some(faults) = &self.0.node.faults else {
            let message = "faults are off; start the node with ENSEMBLE_FAULTS=on".into();
            return Err(status_with_reason(Code::FailedPrecondition, "FAULTS_OFF", message, []));
        };
        faults.suspend(Duration::from_secs_f64(period));
        Ok(())
    }
}

#[tonic::async_trait]
impl RaftService for Service {
    async fn request_vote(
        &self,
        request: Request<pb::RequestVoteRequest>,
    ) -> Result<Response<pb::RequestVoteResponse>, Status> {
        let request = request.into_inner();
        let (from, request) = (request.candidate_id, Wire::RequestVote(request));
        match self.call_protocol(from, request, RpcKind::Vote).await? {
            Some(Wire::Vote(vote)) => Ok(Response::new(vote)),
            _ => Err(unexpected_response()),
        }
    }

    async fn append_entries(
        &self,
        request: Request<pb::AppendEntriesRequest>,
    ) -> Result<Response<pb::AppendEntriesResponse>, Status> {
        let request = request.into_inner();
        let (from, request) = (request.leader_id, Wire::AppendEntries(request));
        match self.call_protocol(from, request, RpcKind::Append).await? {
            Some(Wire::Appended(appended)) => Ok(Response::new(appended)),
            _ => Err(unexpected_response()),
        }
    }

    async fn get_leader(
        &self,
        _: Request<pb::GetLeaderRequest>,
    ) -> Result<Response<pb::GetLeaderResponse>, Status> {
        let view = self.view().await?;
        let leader = view.leader.or(view.vote);
        let address = leader.and_then(|leader| self.0.peers.address(leader)).unwrap_or_default();
        Ok(Response::new(pb::GetLeaderResponse { id: leader.map(|leader| leader.0), address }))
    }

    async fn suspend(
        &self,
        request: Request<pb::SuspendRequest>,
    ) -> Result<Response<pb::SuspendResponse>, Status> {
        self.suspend_for(request.get_ref().period.into())?;
        Ok(Response::new(pb::SuspendResponse {}))
    }

    async fn set_val(
        &self,
        request: Request<pb::SetValRequest>,
    ) -> Result<Response<pb::SetValResponse>, Status> {
        let pb::SetValRequest { key, value } = request.into_inner();
        let put = pb::PutRequest { key: key.into(), value: value.into(), ..<_>::default() };
        let done = self.put_value(put).await?.done;
        Ok(Response::new(pb::SetValResponse { success: done }))
    }

    async fn get_val(
        &self,
        request: Request<pb::GetValRequest>,
    ) -> Result<Response<pb::GetValResponse>, Status> {
        let key = wire::entry::key(request.into_inner().key.as_bytes())?;
        let found = self.look_up(key, false, Route::Forward).await?;
        let (success, value) = match found.item {
            Some(item) => (true, String::from_utf8_lossy(&item.value).into_owned()),
            None => (false, String::new()),
        };
        Ok(Response::new(pb::GetValResponse { success, value }))
    }

    async fn link(
        &self,
        request: Request<Streaming<pb::LinkRequest>>,
    ) -> Result<Response<pb::LinkResponse>, Status> {
        let from = self.0.peers.accept_link(request.metadata(), &self.0.node).await?;
        let _link = IncomingLink { peers: &self.0.peers, from };
        tokio::select! {
            () = self.receive_messages(from, request.into_inner()) => (),
            () = self.leadership_transferred() => (),
        }
        Ok(Response::new(pb::LinkResponse {}))
    }
}
