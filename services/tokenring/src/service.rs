//! A node's gRPC service, and the handler that carries out the protocol's effects.

mod traces;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use chassis::peers::{Peer, Peers};
use chassis::status::{exhausted, invalid, status_with_reason};
use chassis::{
    EffectHandler, Events, HopSpans, Inbox, PendingRequests, Services, Shutdown, advice,
    log_limited, time_left,
};
use prompt::print;
use proto::ensemble::tokenring::v1 as pb;
use proto::ensemble::tokenring::v1::lock_service_server::{LockService, LockServiceServer};
use protocol::{NodeId, RequestId};
use tokenring_protocol::{
    Error, Event, FencingToken, Grant, Lock, Member, Message, Notification, Record, Request,
    RevokeReason, Ring, TokenRing, majority, shorten_for_drift,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response, Status};

use crate::storage::Storage;
use crate::{DEFAULT_LEASE, DOMAIN, LOST, NO_MAJORITY, TAKEN, TEXTBOOK};

const MAX_LABEL_BYTES: usize = 200;
const LEASES_MS: std::ops::RangeInclusive<u32> = 100..=3_600_000;
const MAX_RENEWAL_WAIT_MS: u32 = 600_000;
/// How often a node in Le Lann's ring checks its link to the next node.
const LINK_INTERVAL: Duration = Duration::from_millis(200);
const SLOW_LINKS: &str = "rejects clients, because its links are much slower than the other nodes'";

/// Which algorithm a node runs, and what only that one needs.
pub(crate) enum Mode {
    /// Le Lann's ring, with the next machine. It neither reads nor writes a disk.
    Textbook(Peer),
    /// The robust lock.
    Robust(Storage),
}

/// The service of one node. Clones share the state.
#[derive(Clone)]
pub(crate) struct Service(Arc<Shared>);

struct Shared {
    requests: PendingRequests<TokenRing, Result<Grant, Error>>,
    peers: Peers<TokenRing>,
    mode: Mode,
    events: Events,
    initial: Ring,
    added: Mutex<Ring>,
    is_ready: watch::Sender<bool>,
    /// Whether to print each arrival of the token, as in the original spec (`docs/origin.md`).
    prints_token: bool,
    /// The highest fencing token of a lock that was released or revoked here.
    ended: watch::Sender<FencingToken>,
    /// The fencing token of the last lock that was renewed. Only such locks become events, because
    /// a node can grant thousands of short ones per second.
    renewed: AtomicU64,
    /// Whether each node was reported as unreachable. The protocol also suspects a node that has
    /// not started yet, but such a node has no entry.
    is_lost: Mutex<BTreeMap<NodeId, bool>>,
    /// Whether this node's slow links are the reason why it is not ready.
    is_slow: AtomicBool,
    is_stopping: AtomicBool,
}

impl Service {
    pub(crate) fn new(
        inbox: Inbox<TokenRing>,
        peers: Peers<TokenRing>,
        mode: Mode,
        events: Events,
        initial: Ring,
        prints_token: bool,
    ) -> Self {
        Self(Arc::new(Shared {
            requests: PendingRequests::new(inbox, Request::Cancel),
            peers,
            mode,
            events,
            initial,
            added: Mutex::default(),
            is_ready: watch::Sender::default(),
            prints_token,
            ended: watch::Sender::default(),
            renewed: AtomicU64::default(),
            is_lost: Mutex::default(),
            is_slow: AtomicBool::default(),
            is_stopping: AtomicBool::default(),
        }))
    }

    pub(crate) fn add_to(&self, services: Services) -> Services {
        let lock = LockServiceServer::new(self.clone());
        let service = self.clone();
        let services = services.explained_by(move || std::future::ready(service.waiting()));
        services.with_ready(lock, self.0.is_ready.subscribe()).with(self.0.peers.service())
    }

    /// Describes what this node is waiting for, and what the user can do about it.
    fn waiting(&self) -> Option<String> {
        if *self.0.is_ready.borrow() {
            return None;
        }
        if self.0.is_slow.load(Ordering::Relaxed) {
            return Some(SLOW_LINKS.into());
        }
        let missing = match &self.0.mode {
            Mode::Textbook(next) => &format!("its next machine, {}", next.name),
            Mode::Robust(_) => {
                let members = self.members();
                // A node that waits for a token sends nothing, so open the links for the next call.
                members.iter().for_each(|id| self.0.peers.connect(*id));
                let linked = members.iter().filter(|id| self.0.peers.is_linked(**id)).count();
                if linked + 1 >= majority(members.len()) {
                    // The token is lost, or the links are silent. More nodes would not help.
                    return Some("waits for a token that a majority of the ring confirms".into());
                }
                "a majority of the ring"
            }
        };
        Some(match self.0.peers.rejection() {
            Some(rejection) => format!("waits for {missing}, and {rejection}"),
            None => {
                format!("waits for {missing}; {}", advice::start("tokenring", "tokenring-node"))
            }
        })
    }

    /// Returns the initial members and those that have joined since.
    fn members(&self) -> Vec<NodeId> {
        let added = self.0.added.lock().expect("not poisoned");
        self.0.initial.keys().chain(added.keys()).copied().collect()
    }

    /// Keeps the link to the next machine of Le Lann's ring open, because a slow connection attempt
    /// would lose the token. The node is ready while it has that link.
    pub(crate) async fn link_to_next(self, me: NodeId) {
        let Mode::Textbook(next) = &self.0.mode else { return };
        loop {
            self.0.peers.connect(next.id);
            let is_linked = next.id == me || self.0.peers.is_linked(next.id);
            if *self.0.is_ready.borrow() != is_linked {
                self.0.is_ready.send_replace(is_linked);
            }
            sleep(LINK_INTERVAL).await;
        }
    }

    /// Waits for a signal, then for the lock to be free, and passes the token on. An added member
    /// also waits for its removal, but no longer than `limit`.
    pub(crate) async fn leave_on_shutdown(
        self,
        mut stop: Shutdown,
        shutdown: Shutdown,
        limit: Duration,
    ) {
        stop.requested().await;
        self.0.is_stopping.store(true, Ordering::Relaxed);
        if timeout(limit, self.submit(Request::Leave)).await.is_err() {
            tracing::warn!(
                "stopping while still a member, because no majority confirmed this node's removal; \
                 if the ring cannot form a majority, start this node again"
            );
        }
        self.0.peers.close().await;
        shutdown.request();
    }

    fn name(&self, node: NodeId) -> String {
        let added = self.0.added.lock().expect("not poisoned");
        let member = self.0.initial.get(&node).or(added.get(&node));
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    }

    /// Records whether a node is unreachable. Returns whether that is worth an event: a node that
    /// stops expects to lose the others.
    fn set_lost(&self, node: NodeId, is_lost: bool) -> bool {
        let mut nodes = self.0.is_lost.lock().expect("not poisoned");
        let Some(was_lost) = nodes.get_mut(&node) else { return false };
        let has_changed = *was_lost != is_lost;
        *was_lost = is_lost;
        has_changed && !self.0.is_stopping.load(Ordering::Relaxed)
    }

    /// Records the addresses of the added members, and returns the event.
    fn set_added(&self, added: Ring) -> String {
        for (id, Member { name, address }) in added.clone() {
            self.0.peers.add(Peer { id, name, address });
        }
        let members = self.0.initial.values().chain(added.values());
        let names = members.map(|member| &*member.name).collect::<Vec<_>>().join(", ");
        *self.0.added.lock().expect("not poisoned") = added;
        format!("has the members {names}")
    }

    /// Sends a request to the protocol and waits for its response.
    async fn submit(&self, request: impl FnOnce(RequestId) -> Request) -> Result<Grant, Status> {
        let outcome = self.0.requests.call(request).await.unwrap_or(Err(Error::Stopping));
        outcome.map_err(|error| match error {
            Error::Taken => precondition_failed(TAKEN, "another client holds the lock"),
            Error::NotHeld => {
                precondition_failed(LOST, "the lock is not held: it was released or revoked")
            }
            Error::QueueFull => {
                exhausted("this node's queue is full; try another node", Duration::from_secs(1))
            }
            Error::Stopping => Status::unavailable("this node is stopping; try another"),
            Error::NoMajority => {
                let message = "this node cannot reach a majority of the ring in time";
                status_with_reason(DOMAIN, Code::Unavailable, NO_MAJORITY, message, [])
            }
            Error::CannotTry => precondition_failed(
                TEXTBOOK,
                "in the textbook ring, a node cannot ask whether the lock is taken; remove --try, \
                 and limit the wait with --timeout",
            ),
        })
    }
}

fn precondition_failed(reason: &str, message: &str) -> Status {
    status_with_reason(DOMAIN, Code::FailedPrecondition, reason, message, [])
}

impl EffectHandler<TokenRing> for Service {
    fn receive(&mut self, from: NodeId, _: &mut Message) -> bool {
        self.0.is_lost.lock().expect("not poisoned").entry(from).or_default();
        true
    }

    fn notify(&mut self, notification: Notification) {
        let event = match notification {
            Notification::Response(request_id, outcome) => {
                return self.0.requests.complete(request_id, outcome);
            }
            Notification::Revoked(fencing_token, reason) => {
                self.0.ended.send_replace(fencing_token);
                let cause = match reason {
                    RevokeReason::Expired => "its lease has ended",
                    RevokeReason::Superseded => "there is a newer token",
                    RevokeReason::Stopping => "this node is stopping",
                };
                format!("revoked lock {fencing_token:?}: {cause}")
            }
            Notification::Membership(membership) => self.set_added(membership.added),
            Notification::Ready(is_ready) => {
                self.0.is_slow.store(false, Ordering::Relaxed);
                self.0.is_ready.send_replace(is_ready);
                let what = if is_ready { "can" } else { "cannot" };
                format!("{what} reach a majority")
            }
            Notification::TooSlow => {
                self.0.is_slow.store(true, Ordering::Relaxed);
                self.0.is_ready.send_replace(false);
                SLOW_LINKS.to_owned()
            }
            Notification::Event(Event::Expired(fencing_token)) => {
                format!("destroyed token {fencing_token:?}: no majority confirms it")
            }
            Notification::Event(Event::BecameVoter(round)) => {
                format!("can vote from round {round} onward")
            }
            Notification::Event(Event::Received(fencing_token)) => {
                if self.0.prints_token {
                    print(format_args!("Token: {fencing_token}."));
                }
                return tracing::debug!(%fencing_token, "received the token");
            }
            Notification::Event(Event::Created(fencing_token)) => {
                format!("created token {fencing_token:?} with the votes of a majority")
            }
            Notification::Event(Event::Suspected(node)) if !self.set_lost(node, true) => return,
            Notification::Event(Event::Recovered(node)) if !self.set_lost(node, false) => return,
            Notification::Event(Event::Suspected(node)) => {
                format!("cannot reach {} in time", self.name(node))
            }
            Notification::Event(Event::Recovered(node)) => {
                format!("can reach {} again", self.name(node))
            }
        };
        self.0.events.publish(&event);
    }

    async fn persist(&mut self, mut records: Vec<Record>) -> anyhow::Result<()> {
        let Mode::Robust(storage) = &self.0.mode else { return Ok(()) };
        let storage = storage.clone();
        let Some(record) = records.pop() else { return Ok(()) };
        tokio::task::spawn_blocking(move || storage.write(record))
            .await
            .context("cannot write the state file")?
    }

    fn send(&mut self, to: NodeId, message: Message, spans: HopSpans) {
        self.0.peers.send(to, &message, &spans);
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
                format!("must be at most {MAX_LABEL_BYTES} bytes long, but is {}", label.len()),
            ));
        }
        let lease_ms = if lease_ms == 0 { DEFAULT_LEASE.as_millis() as u32 } else { lease_ms };
        if !LEASES_MS.contains(&lease_ms) {
            return Err(invalid(
                "lease_ms",
                format!("must be between 100 and 3,600,000, but is {lease_ms}"),
            ));
        }
        let lease = Duration::from_millis(lease_ms.into());
        let lock = Lock { label, lease, is_try };
        let waiting = timeout(wait, self.submit(|request_id| Request::Lock(request_id, lock)));
        let timed_out = |_| Status::deadline_exceeded("the lock did not become free in time");
        let Grant { fencing_token, waited, left } = waiting.await.map_err(timed_out)??;
        let lease_ms = left.as_millis() as u32;
        let waited_ms = waited.as_millis() as u64;
        log_limited!(
            INFO,
            "granted locks",
            "granted lock {fencing_token:?} after waiting {waited_ms} ms for the token"
        );
        Ok(Response::new(pb::LockResponse { fencing_token: fencing_token.0, lease_ms, waited_ms }))
    }

    async fn renew(
        &self,
        request: tonic::Request<pb::RenewRequest>,
    ) -> Result<Response<pb::RenewResponse>, Status> {
        let pb::RenewRequest { fencing_token, wait_ms } = request.into_inner();
        let fencing_token = FencingToken(fencing_token);
        let received = Instant::now();
        let renew = || self.submit(|request_id| Request::Renew(request_id, fencing_token));
        if fencing_token.0 == 0 {
            // A ping. It passes through the protocol, so that a paused node does not answer it.
            let _ = renew().await;
            return Ok(Response::new(pb::RenewResponse::default()));
        }
        renew().await?;
        if self.0.renewed.fetch_max(fencing_token.0, Ordering::Relaxed) < fencing_token.0 {
            self.0
                .events
                .publish(&format!("keeps the token: a client holds lock {fencing_token:?}"));
        }
        let mut ended = self.0.ended.subscribe();
        let wait = Duration::from_millis(wait_ms.min(MAX_RENEWAL_WAIT_MS).into());
        if timeout(wait, ended.wait_for(|ended| fencing_token <= *ended)).await.is_ok() {
            return Err(precondition_failed(LOST, "its node has revoked it"));
        }
        let waited_ms = shorten_for_drift(received.elapsed()).as_millis() as u64;
        let lease_ms = renew().await?.left.as_millis() as u32;
        Ok(Response::new(pb::RenewResponse { lease_ms, waited_ms }))
    }

    async fn unlock(
        &self,
        request: tonic::Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        let fencing_token = FencingToken(request.into_inner().fencing_token);
        self.submit(|request_id| Request::Unlock(request_id, fencing_token)).await?;
        self.0.ended.send_replace(fencing_token);
        if self.0.renewed.load(Ordering::Relaxed) == fencing_token.0 {
            self.0.events.publish(&format!("released lock {fencing_token:?}"));
        } else {
            log_limited!(INFO, "released locks", "released lock {fencing_token:?}");
        }
        Ok(Response::new(pb::UnlockResponse {}))
    }

    async fn start(
        &self,
        _: tonic::Request<pb::StartRequest>,
    ) -> Result<Response<pb::StartResponse>, Status> {
        // A token sent to a machine that isn't running yet would be lost for good.
        if let (Mode::Textbook(_), Some(waiting)) = (&self.0.mode, self.waiting()) {
            return Err(Status::unavailable(format!("this node {waiting}")));
        }
        let FencingToken(fencing_token) = self.submit(Request::Start).await?.fencing_token;
        Ok(Response::new(pb::StartResponse { fencing_token }))
    }
}
