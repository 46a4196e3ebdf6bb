//! Implements `NodeService`, which operates on keys and reports a node's state.

use std::time::Duration;

use chassis::status::invalid;
use chassis::{log_limited, rejectable, time_left};
use chord_protocol::{Action, FingerRun, Id, Key, Mode, Operation, Outcome, Peer};
use chord_store::{OperationError, OperationResult, Request, View};
use proto::ensemble::chord::v1 as pb;
use proto::ensemble::chord::v1::node_service_server::NodeService;
use protocol::Input;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::error::error_status;
use super::{LEAVE_TIMEOUT, RpcResult, Service, stopping, wait_until_true};
use crate::id_scheme::IdScheme;
use crate::wire;

/// The maximum number of finds in progress. Each may return 1 MiB, and all those values must fit
/// into the queue of their owner's link, or the link would drop messages and look broken.
pub(super) const FINDS_LIMIT: usize = 32;
/// How long a further find waits for its turn before it is rejected.
const FIND_WAIT: Duration = Duration::from_secs(1);
const FORGET_LIMIT: usize = 64;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT_LIMIT: Duration = Duration::from_secs(60);
/// How long before the caller's deadline the response is sent, so that it arrives in time; at most
/// a tenth of the remaining time.
const RESPONSE_MARGIN: Duration = Duration::from_millis(100);
/// Additional time for the protocol to report a timeout before the request fails here.
const PROTOCOL_MARGIN: Duration = Duration::from_millis(500);

impl Service {
    /// Executes an action on a key. Returns the result and the path of the lookup.
    async fn execute(
        &self,
        (id, key): (Id, Key),
        action: Action,
        mode: pb::Mode,
        metadata: &MetadataMap,
    ) -> Result<(Outcome, Option<pb::Path>), Status> {
        let mode = match mode {
            pb::Mode::Unspecified => self.0.node.mode,
            pb::Mode::Iterative => Mode::Iterative,
            pb::Mode::Recursive => Mode::Recursive,
        };
        let remaining = time_left(metadata).unwrap_or(DEFAULT_TIMEOUT).min(TIMEOUT_LIMIT);
        let timeout = remaining - RESPONSE_MARGIN.min(remaining / 10);
        let verb = match action {
            Action::Locate => "locate",
            Action::Find => "find",
            Action::Save(_) | Action::Overwrite(_) => "save",
            Action::Remove => "remove",
            Action::List { .. } => "list",
        };
        let operation = Operation { id, key, action };
        let request = |request_id| Request::Execute(request_id, operation, mode, timeout);
        let response =
            tokio::time::timeout(timeout + PROTOCOL_MARGIN, self.0.callers.call(request));
        let OperationResult { outcome, owner, path } = match response.await {
            Ok(Some(outcome)) => outcome.map_err(error_status)?,
            Ok(None) => return Err(stopping()),
            Err(_) => return Err(error_status(OperationError::Unknown)),
        };
        log_limited!(INFO, "lookups", "routed a {verb} request for id {id} to node {}", owner.id);
        let owner = wire::encode_peer(&owner);
        let hops = path.iter().map(wire::encode_hop).collect();
        Ok((outcome, Some(pb::Path { owner: Some(owner), hops })))
    }

    /// A key and its id.
    fn item_key(&self, key: &[u8]) -> Result<(Id, Key), Status> {
        let key = wire::key(key)?;
        Ok((self.0.node.ring.key(&key), key))
    }

    fn state(&self, view: &View) -> pb::GetStateResponse {
        let super::LocalNode { ring, successors, registry, .. } = &self.0.node;
        let id_scheme = match ring.id_scheme {
            IdScheme::Registry => pb::IdScheme::Registry,
            IdScheme::Sha1 => pb::IdScheme::Sha1,
        };
        let finger = |FingerRun { index, count, peer }: &FingerRun| pb::Finger {
            index: *index,
            count: *count,
            peer: Some(wire::encode_peer(peer)),
        };
        pb::GetStateResponse {
            node: Some(wire::encode_peer(&view.node)),
            bits: view.bits,
            id_scheme: id_scheme.into(),
            ring: ring.name.to_string(),
            phase: view.phase.to_string(),
            predecessor: view.predecessor.as_ref().map(wire::encode_peer),
            successors: wire::encode_peers(&view.successors),
            fingers: view.fingers.iter().map(finger).collect(),
            ready: view.ready.is_some(),
            keys: view.keys,
            replica_keys: view.replica_keys,
            bytes: view.bytes,
            bytes_limit: view.bytes_limit,
            member_count: view.member_count,
            suspected: wire::encode_peers(&view.suspected),
            replicas: *successors as u32,
            awaited: wire::encode_peers(&view.awaited),
            registry: registry.as_ref().map_or_else(String::new, |link| link.registry().to_owned()),
            registered: registry.as_ref().is_some_and(|registry| registry.is_registered()),
        }
    }
}

/// Whether a save or remove has changed the key.
fn has_changed(outcome: &Outcome) -> Result<bool, Status> {
    match outcome {
        Outcome::Saved | Outcome::Removed => Ok(true),
        Outcome::Exists | Outcome::Missing => Ok(false),
        Outcome::Located(_) | Outcome::Found(_) | Outcome::Listed(_) | Outcome::Rejected(_) => {
            Err(unexpected())
        }
    }
}

fn unexpected() -> Status {
    Status::internal("the ring returned the wrong kind of response")
}

#[tonic::async_trait]
impl NodeService for Service {
    async fn get_finger_table(
        &self,
        _: tonic::Request<pb::GetFingerTableRequest>,
    ) -> RpcResult<pb::GetFingerTableResponse> {
        let view = self.view().await?;
        let mut fingers = Vec::<Peer>::new();
        for FingerRun { peer, .. } in view.fingers {
            if !fingers.contains(&peer) {
                fingers.push(peer);
            }
        }
        if fingers.is_empty() {
            // The node is alone or still joining.
            fingers.push(view.node.clone());
        }
        Ok(Response::new(pb::GetFingerTableResponse {
            node: Some(wire::encode_peer(&view.node)),
            fingers: wire::encode_peers(&fingers),
        }))
    }

    async fn save(&self, request: tonic::Request<pb::SaveRequest>) -> RpcResult<pb::SaveResponse> {
        let (metadata, _, request) = request.into_parts();
        let value = wire::value(&request.value)?;
        let action = if request.overwrite { Action::Overwrite(value) } else { Action::Save(value) };
        let (id, key) = self.item_key(&request.key)?;
        let (outcome, path) = self.execute((id, key), action, request.mode(), &metadata).await?;
        Ok(Response::new(pb::SaveResponse { saved: has_changed(&outcome)?, path, id: id.0 }))
    }

    async fn remove(
        &self,
        request: tonic::Request<pb::RemoveRequest>,
    ) -> RpcResult<pb::RemoveResponse> {
        let (metadata, _, request) = request.into_parts();
        let (id, key) = self.item_key(&request.key)?;
        let (outcome, path) =
            self.execute((id, key), Action::Remove, request.mode(), &metadata).await?;
        Ok(Response::new(pb::RemoveResponse { removed: has_changed(&outcome)?, path, id: id.0 }))
    }

    async fn find(&self, request: tonic::Request<pb::FindRequest>) -> RpcResult<pb::FindResponse> {
        let (metadata, _, request) = request.into_parts();
        let (id, key) = self.item_key(&request.key)?;
        let Ok(_turn) = tokio::time::timeout(FIND_WAIT, self.0.finds.acquire()).await else {
            self.0.metrics.count_failed(OperationError::Busy);
            return Err(error_status(OperationError::Busy));
        };
        let (outcome, path) =
            self.execute((id, key), Action::Find, request.mode(), &metadata).await?;
        let value = match outcome {
            Outcome::Found(value) => Some(value),
            Outcome::Missing => None,
            Outcome::Located(_)
            | Outcome::Saved
            | Outcome::Exists
            | Outcome::Removed
            | Outcome::Listed(_)
            | Outcome::Rejected(_) => return Err(unexpected()),
        };
        Ok(rejectable(Response::new(pb::FindResponse { value, path, id: id.0 })))
    }

    async fn list(&self, request: tonic::Request<pb::ListRequest>) -> RpcResult<pb::ListResponse> {
        let (metadata, _, request) = request.into_parts();
        let mode = request.mode();
        let action = Action::List {
            prefix: wire::prefix(&request.prefix)?,
            limit: wire::limit(request.limit)?,
        };
        let after = wire::cursor(&request.after.unwrap_or_default(), &self.0.node.ring);
        let after = after.map_err(|error| error.within("after"))?;
        let (outcome, path) = self.execute(after, action, mode, &metadata).await?;
        let Outcome::Listed(listing) = outcome else { return Err(unexpected()) };
        let keys = listing.keys.into_iter().map(wire::encode_item_key).collect();
        let next = listing.next.map(wire::encode_item_key);
        Ok(rejectable(Response::new(pb::ListResponse { keys, next, path })))
    }

    async fn locate(
        &self,
        request: tonic::Request<pb::LocateRequest>,
    ) -> RpcResult<pb::LocateResponse> {
        let (metadata, _, request) = request.into_parts();
        let mode = request.mode();
        let id: Id = match request.target {
            Some(pb::locate_request::Target::Id(id)) => {
                wire::id("id", id, self.0.node.ring.id_space)?
            }
            Some(pb::locate_request::Target::Key(key)) => self.0.node.ring.key(&wire::key(&key)?),
            None => return Err(invalid("target", "either id or key must be set")),
        };
        let item_key = (id, Key::default());
        let (_, path) = self.execute(item_key, Action::Locate, mode, &metadata).await?;
        Ok(Response::new(pb::LocateResponse { id: id.0, path }))
    }

    async fn quit(&self, _: tonic::Request<pb::QuitRequest>) -> RpcResult<pb::QuitResponse> {
        self.0.quitting.send_replace(true);
        if tokio::time::timeout(LEAVE_TIMEOUT, wait_until_true(&self.0.left)).await.is_err() {
            let message = "the node will keep running until the others have taken over its keys";
            return Err(Status::deadline_exceeded(message));
        }
        let successor = self.view().await?.successors.first().map(wire::encode_peer);
        Ok(Response::new(pb::QuitResponse { successor }))
    }

    async fn forget(
        &self,
        request: tonic::Request<pb::ForgetRequest>,
    ) -> RpcResult<pb::ForgetResponse> {
        let ids = request.into_inner().ids;
        if ids.len() > FORGET_LIMIT {
            return Err(invalid("ids", format!("must have at most {FORGET_LIMIT} entries")));
        }
        let ids = ids.into_iter().map(|id| wire::id("ids", id, self.0.node.ring.id_space));
        self.0.inbox.put(Input::Request(Request::Forget(ids.collect::<Result<_, _>>()?))).await;
        Ok(Response::new(pb::ForgetResponse {}))
    }

    async fn get_state(
        &self,
        _: tonic::Request<pb::GetStateRequest>,
    ) -> RpcResult<pb::GetStateResponse> {
        Ok(Response::new(self.state(&self.view().await?)))
    }
}
