//! `PeerService`: the message streams between members, and the RPCs of the paper as unary calls.

use std::time::Duration;

use chassis::server::status::FieldError;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::link_request::Message as Wire;
use proto::ensemble::raft::v1::peer_service_server::PeerService;
use protocol::{Input, NodeId};
use tonic::{Code, Request, Response, Status, Streaming};
use tracing::{debug, warn};

use super::error::status_with_reason;
use super::transport::{PeerTransport, RpcKind};
use super::{Service, unexpected_response};
use crate::wire;

/// How long the protocol may take to respond to `RequestVote` or `AppendEntries`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

struct IncomingLink<'a> {
    transport: &'a PeerTransport,
    from: NodeId,
}

impl Drop for IncomingLink<'_> {
    fn drop(&mut self) {
        self.transport.remove_incoming_link(self.from);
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
        if !self.0.transport.is_member(from) {
            let message = format!("{}: no other member of this cluster", from.0);
            return Err(status_with_reason(Code::FailedPrecondition, "NO_MEMBER", message, []));
        }
        let response = self.0.transport.wait_for_response(from, kind);
        self.0.inbox.put(Input::Message(from, message)).await;
        match tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(wire::encode(&response, self.0.node.id).message),
            Ok(Err(_)) => Err(Status::aborted("replaced by a newer call of the same member")),
            Err(_) => Err(Status::deadline_exceeded("the node did not respond in time")),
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
                Err(FieldError { field, reason }) => {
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

#[tonic::async_trait]
impl PeerService for Service {
    async fn request_vote(
        &self,
        request: Request<pb::RequestVoteRequest>,
    ) -> Result<Response<pb::RequestVoteResponse>, Status> {
        let request = request.into_inner();
        let (from, request) = (request.candidate_id, Wire::RequestVote(request));
        match self.call_protocol(from, request, RpcKind::RequestVote).await? {
            Some(Wire::RequestVoteResponse(vote)) => Ok(Response::new(vote)),
            _ => Err(unexpected_response()),
        }
    }

    async fn append_entries(
        &self,
        request: Request<pb::AppendEntriesRequest>,
    ) -> Result<Response<pb::AppendEntriesResponse>, Status> {
        let request = request.into_inner();
        let (from, request) = (request.leader_id, Wire::AppendEntries(request));
        match self.call_protocol(from, request, RpcKind::AppendEntries).await? {
            Some(Wire::AppendEntriesResponse(appended)) => Ok(Response::new(appended)),
            _ => Err(unexpected_response()),
        }
    }

    async fn link(
        &self,
        request: Request<Streaming<pb::LinkRequest>>,
    ) -> Result<Response<pb::LinkResponse>, Status> {
        let from = self.0.transport.accept_link(request.metadata(), &self.0.node).await?;
        let _link = IncomingLink { transport: &self.0.transport, from };
        tokio::select! {
            () = self.receive_messages(from, request.into_inner()) => (),
            () = self.leadership_transferred() => (),
        }
        Ok(Response::new(pb::LinkResponse {}))
    }
}
