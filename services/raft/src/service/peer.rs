//! `PeerService`, which offers the paper's two RPCs as unary calls with all the fields of Figure 2.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::peer_service_server::PeerService;
use protocol::{Input, NodeId};
use raft_store::replicated::Message;
use tokio::sync::oneshot;
use tonic::{Code, Request, Response, Status};

use super::error::status_with_reason;
use super::{RpcResult, Service, lock, unexpected_response};
use crate::wire;

/// How long the protocol may take to respond to `RequestVote` or `AppendEntries`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RpcKind {
    RequestVote,
    AppendEntries,
}

/// The pending calls, by the member in whose name they were made.
#[derive(Default)]
pub(super) struct UnaryCallers(Mutex<BTreeMap<(NodeId, RpcKind), oneshot::Sender<Message>>>);

impl UnaryCallers {
    /// Passes a message to the call that waits for it. Returns false if there is none.
    pub(super) fn respond(&self, to: NodeId, message: &Message) -> bool {
        let kind = if let Message::RequestVoteResponse(_) = message {
            RpcKind::RequestVote
        } else if let Message::AppendEntriesResponse(_) = message {
            RpcKind::AppendEntries
        } else {
            return false;
        };
        lock(&self.0).remove(&(to, kind)).is_some_and(|caller| caller.send(message.clone()).is_ok())
    }
}

impl Service {
    /// Passes a member's message to the protocol, and waits for the response to that member.
    pub(super) async fn call_protocol(
        &self,
        from: NodeId,
        message: Message,
        kind: RpcKind,
    ) -> Result<Message, Status> {
        if !self.0.membership.other_members().contains(&from) {
            let message = format!("node {} is not one of this node's peers", from.0);
            return Err(status_with_reason(Code::FailedPrecondition, "NO_MEMBER", message, []));
        }
        let (caller, response) = oneshot::channel();
        lock(&self.0.unary_callers.0).insert((from, kind), caller);
        self.0.inbox.put(Input::Message(from, message)).await;
        match tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) => Err(Status::aborted("the member's next call replaced this one")),
            Err(_) => Err(Status::deadline_exceeded("the node did not respond in time")),
        }
    }
}

#[tonic::async_trait]
impl PeerService for Service {
    async fn request_vote(
        &self,
        request: Request<pb::RequestVoteRequest>,
    ) -> RpcResult<pb::RequestVoteResponse> {
        let from = NodeId(request.get_ref().candidate_id);
        let message = wire::decode_request_vote(request.get_ref())?;
        let response = self.call_protocol(from, message, RpcKind::RequestVote).await?;
        let Message::RequestVoteResponse(vote) = response else {
            return Err(unexpected_response());
        };
        let term = vote.term.0;
        let vote_granted = vote.vote_granted;
        let pre_vote = vote.pre_vote;
        Ok(Response::new(pb::RequestVoteResponse { term, vote_granted, pre_vote }))
    }

    async fn append_entries(
        &self,
        request: Request<pb::AppendEntriesRequest>,
    ) -> RpcResult<pb::AppendEntriesResponse> {
        let from = NodeId(request.get_ref().leader_id);
        let message = wire::decode_append_entries(request.into_inner())?;
        let response = self.call_protocol(from, message, RpcKind::AppendEntries).await?;
        let Message::AppendEntriesResponse(reply) = response else {
            return Err(unexpected_response());
        };
        Ok(Response::new(wire::encode_append_entries_response(&reply)))
    }
}
