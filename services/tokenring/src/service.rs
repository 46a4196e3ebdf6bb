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
    Event, Lock, Message, Notification, Number, Reason, Refusal, Request, Ring, TokenRing,
};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use crate::storage::Storage;
use crate::{DEFAULT_LEASE, DOMAIN, LOST, TAKEN};

const LABEL_LIMIT: usize = 200;
const LEASES_MS: std::ops::RangeInclusive<u32> = 100..=3_600_000;
const RENEWAL_WAIT_LIMIT_MS: u32 = 600_000;

/// The service of one node. Clones share the state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    inbox: Inbox<TokenRing>,
    callers: PendingRequests<TokenRing, Result<Number, Refusal>>,
    peers: Peers<TokenRing>,
    storage: Storage,
    events: Events,
    ring: Mutex<Ring>,
    /// Whether to print each arrival of the token, like the course's program.
    prints_token: bool,
    /// The greatest number of a lock that was held here and has ended.
    ended: watch::Sender<Number>,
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
        let callers = PendingRequests::new(inbox.clone(), Request::Cancel);
        let (ring, ended) = (ring.into(), watch::Sender::default());
        let shared = Shared { inbox, callers, peers, storage, events, ring, prints_token, ended };
        let service = Self(Arc::new(shared));
        service.link_ring();
        service
    }

    pub(crate) fn add_to(&self, services: Services) -> Services {
        services.with(LockServiceServer::new(self.clone())).with(self.0.peers.service())
    }

    /// Waits for a signal, then hands the token over before the process stops.
    pub(crate) async fn leave_on_shutdown(self, mut stop: Shutdown, shutdown: Shutdown) {
        stop.requested().await;
        let _ = self.ask(Request::Leave).await;
        self.0.peers.close().await;
        shutdown.request();
    }

    fn link_ring(&self) {
        for (id, member) in &*self.0.ring.lock().expect("no holder panics") {
            let (name, address) = (member.name.clone(), member.address.clone());
            self.0.peers.add(Peer { id: *id, name, address });
        }
    }

    fn name(&self, node: NodeId) -> String {
        let ring = self.0.ring.lock().expect("no holder panics");
        ring.get(&node).map_or_else(|| node.to_string(), |member| member.name.clone())
    }

    /// Sends a request to the protocol and waits for its outcome.
    async fn ask(&self, request: impl FnOnce(RequestId) -> Request) -> Result<Number, Status> {
        let outcome = self.0.callers.ask(request).await.unwrap_or(Err(Refusal::Stopping));
        outcome.map_err(|refusal| match refusal {
            Refusal::Taken => refuse(TAKEN, "somebody else has the lock"),
            Refusal::NotHeld => refuse(LOST, "the lock is not held: it was released or revoked"),
            Refusal::Full => {
                exhausted("too many callers wait at this node; ask another", Duration::from_secs(1))
            }
            Refusal::Stopping => Status::unavailable("this node is stopping; ask another"),
        })
    }
}

fn refuse(reason: &str, message: &str) -> Status {
    status_with_reason(DOMAIN, Code::FailedPrecondition, reason, message, [])
}

/// Tells the protocol that a caller seems to be gone, unless its renewal was answered.
struct Renewal<'a> {
    service: &'a Service,
    number: Number,
    is_answered: bool,
}

impl Drop for Renewal<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            let (inbox, abandon) = (self.service.0.inbox.clone(), Request::Abandon(self.number));
            tokio::spawn(async move { inbox.put(Input::Request(abandon)).await });
        }
    }
}

impl EffectHandler<TokenRing> for Service {
    fn notify(&mut self, notification: Notification) {
        let event = match notification {
            Notification::Settled(request_id, outcome) => {
                return self.0.callers.settle(request_id, outcome);
            }
            Notification::Revoked(number, reason) => {
                self.0.ended.send_replace(number);
                let why = match reason {
                    Reason::Expired => "it was not renewed",
                    Reason::Superseded => "there is a newer token",
                    Reason::Stopping => "this node is stopping",
                };
                format!("revoked lock {number}: {why}")
            }
            Notification::Ring(ring) => {
                *self.0.ring.lock().expect("no holder panics") = ring;
                return self.link_ring();
            }
            Notification::Event(Event::Received(number)) => {
                if self.0.prints_token {
                    print(format_args!("Token: {number}."));
                }
                return tracing::debug!(%number, "received the token");
            }
            Notification::Event(Event::Created(number)) => format!("created token {number}"),
            Notification::Event(Event::Silent(node)) => format!("cannot reach {}", self.name(node)),
            Notification::Event(Event::Returned(node)) => {
                format!("hears {} again", self.name(node))
            }
        };
        self.0.events.tell(&event);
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
        let left = time_left(request.metadata()).unwrap_or(Duration::MAX);
        let pb::LockRequest { label, lease_ms, r#try: is_try, wait_ms } = request.into_inner();
        let wait = if wait_ms == 0 { left } else { Duration::from_millis(wait_ms.into()) };
        if label.len() > LABEL_LIMIT {
            return Err(invalid("label", format!("{} bytes; at most {LABEL_LIMIT}", label.len())));
        }
        let lease_ms = if lease_ms == 0 { DEFAULT_LEASE.as_millis() as u32 } else { lease_ms };
        if !LEASES_MS.contains(&lease_ms) {
            return Err(invalid("lease_ms", format!("{lease_ms}; 100 to 3,600,000")));
        }
        let lease = Duration::from_millis(lease_ms.into());
        let lock = Lock { label, lease, is_try };
        let waiting = timeout(wait, self.ask(|request_id| Request::Lock(request_id, lock)));
        let late = |_| Status::deadline_exceeded("the lock did not become free in time");
        let Number(fence) = waiting.await.map_err(late)??;
        Ok(Response::new(pb::LockResponse { fence, lease_ms }))
    }

    async fn renew(
        &self,
        request: tonic::Request<pb::RenewRequest>,
    ) -> Result<Response<pb::RenewResponse>, Status> {
        let pb::RenewRequest { fence, wait_ms } = request.into_inner();
        let number = self.ask(|request_id| Request::Renew(request_id, Number(fence))).await?;
        let mut renewal = Renewal { service: self, number, is_answered: false };
        let mut ended = self.0.ended.subscribe();
        let wait = Duration::from_millis(wait_ms.min(RENEWAL_WAIT_LIMIT_MS).into());
        let has_ended = timeout(wait, ended.wait_for(|ended| number <= *ended)).await.is_ok();
        renewal.is_answered = true;
        if has_ended {
            return Err(refuse(LOST, "the lock was revoked"));
        }
        Ok(Response::new(pb::RenewResponse {}))
    }

    async fn unlock(
        &self,
        request: tonic::Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let number = Number(request.into_inner().fence);
        self.ask(|request_id| Request::Unlock(request_id, number)).await?;
        self.0.ended.send_replace(number);
        Ok(Response::new(pb::UnlockResponse {}))
    }

    async fn start(
        &self,
        _: tonic::Request<pb::StartRequest>,
    ) -> Result<Response<pb::StartResponse>, Status> {
        let Number(number) = self.ask(Request::Start).await?;
        Ok(Response::new(pb::StartResponse { number }))
    }
}
