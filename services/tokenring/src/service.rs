//! The gRPC service of a node, and the effects of the protocol.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use chassis::peers::{Peer, Peers};
use chassis::process::compat::print;
use chassis::server::status::{exhausted, invalid, status_with_reason};
use chassis::{EffectHandler, Events, Inbox, PendingRequests, Services, Shutdown, time_left};
use proto::ensemble::tokenring::v1 as pb;
use proto::ensemble::tokenring::v1::lock_service_server::{LockService, LockServiceServer};
use protocol::{Input, NodeId, RequestId};
use tokenring_protocol::{
    Error, Event, FencingToken, Lock, Message, Notification, Request, RevokeReason, Ring, TokenRing,
};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use crate::storage::Storage;
use crate::{DEFAULT_LEASE, DOMAIN, LOST, TAKEN};

const MAX_LABEL_BYTES: usize = 200;
const LEASES_MS: std::ops::RangeInclusive<u32> = 100..=3_600_000;
const MAX_RENEWAL_WAIT_MS: u32 = 600_000;

/// The service of one node. Clones share the state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    inbox: Inbox<TokenRing>,
    requests: PendingRequests<TokenRing, Result<FencingToken, Error>>,
    peers: Peers<TokenRing>,
    storage: Storage,
    events: Events,
    ring: Mutex<Ring>,
    /// Whether to print each arrival of the token, as in the course document (`docs/origin.md`).
    prints_token: bool,
    /// The highest fencing token of a lock that was released or revoked here.
    ended: watch::Sender<FencingToken>,
}

impl Service {
    pub(crate) fn new(
        inbox: Inbox<TokenRing>,
        peers: Peers<TokenRing>,
        storage: Storage,
        events: Events,
        ring: Ring,
        prints_token: bool,
    ) -> Self {
        let requests = PendingRequests::new(inbox.clone(), Request::Cancel);
        let (ring, ended) = (ring.into(), watch::Sender::default());
        let shared = Shared { inbox, requests, peers, storage, events, ring, prints_token, ended };
        let service = Self(Arc::new(shared));
        service.connect_to_ring();
        service
    }

    pub(crate) fn add_to(&self, services: Services) -> Services {
        services.with(LockServiceServer::new(self.clone())).with(self.0.peers.service())
    }

    /// Waits for a signal, then passes the token on before the process stops.
    pub(crate) async fn leave_on_shutdown(self, mut stop: Shutdown, shutdown: Shutdown) {
        stop.requested().await;
        let _ = self.submit(Request::Leave).await;
        self.0.peers.close().await;
        shutdown.request();
    }

    fn connect_to_ring(&self) {
        for (id, member) in &*self.0.ring.lock().expect("not poisoned") {
            let (name, address) = (member.name.clone(), member.address.clone());
            self.0.peers.add(Peer { id: *id, name, address });
        }
    }

    fn name(&self, node: NodeId) -> String {
        let ring = self.0.ring.lock().expect("not poisoned");
        ring.get(&node).map_or_else(|| node.to_string(), |member| member.name.clone())
    }

    /// Sends a request to the protocol and waits for its response.
    async fn submit(
        &self,
        request: impl FnOnce(RequestId) -> Request,
    ) -> Result<FencingToken, Status> {
        let outcome = self.0.requests.call(request).await.unwrap_or(Err(Error::Stopping));
        outcome.map_err(|error| match error {
            Error::Taken => precondition_failed(TAKEN, "another client holds the lock"),
            Error::NotHeld => {
                precondition_failed(LOST, "the lock is not held: it was released or revoked")
            }
            Error::QueueFull => {
                exhausted("too many clients wait at this node; try another", Duration::from_secs(1))
            }
            Error::Stopping => Status::unavailable("this node is stopping; try another"),
        })
    }
}

fn precondition_failed(reason: &str, message: &str) -> Status {
    status_with_reason(DOMAIN, Code::FailedPrecondition, reason, message, [])
}

/// A guard that reports the client as disconnected if it is dropped before the renewal completes.
struct Renewal<'a> {
    service: &'a Service,
    fencing_token: FencingToken,
    is_complete: bool,
}

impl Drop for Renewal<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            let (inbox, abandon) =
                (self.service.0.inbox.clone(), Request::Abandon(self.fencing_token));
            tokio::spawn(async move { inbox.put(Input::Request(abandon)).await });
        }
    }
}

impl EffectHandler<TokenRing> for Service {
    fn notify(&mut self, notification: Notification) {
        let event = match notification {
            Notification::Response(request_id, outcome) => {
                return self.0.requests.complete(request_id, outcome);
            }
            Notification::Revoked(fencing_token, reason) => {
                self.0.ended.send_replace(fencing_token);
                let cause = match reason {
                    RevokeReason::Expired => "it was not renewed",
                    RevokeReason::Superseded => "there is a newer token",
                    RevokeReason::Stopping => "this node is stopping",
                };
                format!("revoked lock {fencing_token}: {cause}")
            }
            Notification::Ring(ring) => {
                *self.0.ring.lock().expect("not poisoned") = ring;
                return self.connect_to_ring();
            }
            Notification::Event(Event::Received(fencing_token)) => {
                if self.0.prints_token {
                    print(format_args!("Token: {fencing_token}."));
                }
                return tracing::debug!(%fencing_token, "received the token");
            }
            Notification::Event(Event::Created(fencing_token)) => {
                format!("created token {fencing_token}")
            }
            Notification::Event(Event::Suspected(node)) => {
                format!("cannot reach {}", self.name(node))
            }
            Notification::Event(Event::Recovered(node)) => {
                format!("{} is reachable again", self.name(node))
            }
        };
        self.0.events.publish(&event);
    }

    async fn persist(&mut self, records: Vec<u64>) -> anyhow::Result<()> {
        let storage = self.0.storage.clone();
        let Some(round) = records.into_iter().max() else { return Ok(()) };
        tokio::task::spawn_blocking(move || storage.write(round)).await.context("writing")?
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.0.peers.send(to, &message);
    }
}

#[tonic::async_trait]
impl LockService for Service {
    async fn lock(
        &self,
        request: tonic::Request<pb::LockRequest>,
    ) -> Result<Response<pb::LockResponse>, Status> {
        let remaining = time_left(request.metadata()).unwrap_or(Duration::MAX);
        let pb::LockRequest { label, lease_ms, r#try: is_try, wait_ms } = request.into_inner();
        let wait = if wait_ms == 0 { remaining } else { Duration::from_millis(wait_ms.into()) };
        if label.len() > MAX_LABEL_BYTES {
            return Err(invalid(
                "label",
                format!("{} bytes; at most {MAX_LABEL_BYTES}", label.len()),
            ));
        }
        let lease_ms = if lease_ms == 0 { DEFAULT_LEASE.as_millis() as u32 } else { lease_ms };
        if !LEASES_MS.contains(&lease_ms) {
            return Err(invalid("lease_ms", format!("{lease_ms}; 100 to 3,600,000")));
        }
        let lease = Duration::from_millis(lease_ms.into());
        let lock = Lock { label, lease, is_try };
        let waiting = timeout(wait, self.submit(|request_id| Request::Lock(request_id, lock)));
        let timed_out = |_| Status::deadline_exceeded("the lock did not become free in time");
        let FencingToken(fencing_token) = waiting.await.map_err(timed_out)??;
        Ok(Response::new(pb::LockResponse { fencing_token, lease_ms }))
    }

    async fn renew(
        &self,
        request: tonic::Request<pb::RenewRequest>,
    ) -> Result<Response<pb::RenewResponse>, Status> {
        let pb::RenewRequest { fencing_token, wait_ms } = request.into_inner();
        let fencing_token = self
            .submit(|request_id| Request::Renew(request_id, FencingToken(fencing_token)))
            .await?;
        let mut renewal = Renewal { service: self, fencing_token, is_complete: false };
        let mut ended = self.0.ended.subscribe();
        let wait = Duration::from_millis(wait_ms.min(MAX_RENEWAL_WAIT_MS).into());
        let has_ended =
            timeout(wait, ended.wait_for(|ended| fencing_token <= *ended)).await.is_ok();
        renewal.is_complete = true;
        if has_ended {
            return Err(precondition_failed(LOST, "the lock was revoked"));
        }
        Ok(Response::new(pb::RenewResponse {}))
    }

    async fn unlock(
        &self,
        request: tonic::Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let fencing_token = FencingToken(request.into_inner().fencing_token);
        self.submit(|request_id| Request::Unlock(request_id, fencing_token)).await?;
        self.0.ended.send_replace(fencing_token);
        Ok(Response::new(pb::UnlockResponse {}))
    }

    async fn start(
        &self,
        _: tonic::Request<pb::StartRequest>,
    ) -> Result<Response<pb::StartResponse>, Status> {
        let FencingToken(fencing_token) = self.submit(Request::Start).await?;
        Ok(Response::new(pb::StartResponse { fencing_token }))
    }
}
