//! The lock client.
//!
//! ```no_run
//! # use std::time::Duration;
//! # use chassis::client::channel::Connector;
//! # use tokenring::client::{Client, LockOptions};
//! # async fn example(addresses: &[String]) -> anyhow::Result<()> {
//! let client = Client::new(Connector::new(None), addresses, Duration::from_secs(5))?;
//! let guard = client.lock(&LockOptions::default()).await?;
//! tokio::select! {
//!     () = write_report(guard.fencing_token()) => guard.unlock().await?,
//!     reason = guard.lost() => anyhow::bail!("stopped, because the lock is lost: {reason}"),
//! }
//! # Ok(())
//! # }
//! # async fn write_report(_: u64) {}
//! ```

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::client::channel::{Channel, Connector, TransportError, reason, transport_error};
use chassis::client::{AnyNode, CallError, request};
use chassis::clock::timeout;
use chassis::telemetry::Span;
use proto::ensemble::tokenring::v1 as pb;
use proto::ensemble::tokenring::v1::lock_service_client::LockServiceClient;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt as _;

use crate::{DEFAULT_LEASE, NO_MAJORITY, TAKEN};

/// Extra time in which the node can report that the wait for the lock has timed out.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);
const MIN_UNLOCK_DEADLINE: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How often a waiting client checks that its node responds.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// A waiting client leaves a node that does not respond for this long.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// A client of the ring. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    nodes: AnyNode,
    /// The lock that a shell keeps between its commands.
    pub shell_lock: Arc<Mutex<Option<Guard>>>,
}

/// The options of [`Client::lock`].
#[derive(Clone, Debug)]
pub struct LockOptions {
    /// The purpose of the lock, shown to observers: at most 200 bytes.
    pub label: String,
    /// The lock is revoked when this client has not renewed it for this long. The node shortens it
    /// to the token timeout of the ring.
    pub lease: Duration,
    /// How long to wait for the lock.
    pub wait: Duration,
    /// Whether to fail at once if another client holds the lock.
    pub is_try: bool,
}

impl Default for LockOptions {
    fn default() -> Self {
        let wait = Duration::from_secs(24 * 60 * 60);
        Self { label: String::new(), lease: DEFAULT_LEASE, wait, is_try: false }
    }
}

/// Why the lock was not acquired.
#[derive(Debug)]
pub enum LockError {
    /// Another client holds the lock.
    Taken,
    /// The lock did not become free in time.
    TimedOut,
    /// The wait ended at a node that cannot reach a majority of the ring, or only slowly.
    NoMajority,
    /// No node responds, or the node rejects the request.
    Failed(CallError),
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Taken => f.write_str("another client holds the lock"),
            Self::TimedOut => f.write_str("the lock did not become free in time"),
            Self::NoMajority => f.write_str("cannot reach a majority of the ring in time"),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for LockError {}

impl From<CallError> for LockError {
    fn from(error: CallError) -> Self {
        let CallError::Rejected(status) = &error else { return Self::Failed(error) };
        if status.code() == Code::DeadlineExceeded {
            return Self::TimedOut;
        }
        if has_reason(status, TAKEN) { Self::Taken } else { Self::Failed(error) }
    }
}

fn has_reason(status: &Status, reason: &str) -> bool {
    status.get_details_error_info().is_some_and(|info| info.reason == reason)
}

impl Client {
    /// Creates a client of the nodes at these addresses, `host:port`. Calls time out after
    /// `deadline`. Only [`Self::lock`] waits longer, as long as a node can be reached.
    ///
    /// # Errors
    ///
    /// There is no address, or one is malformed.
    pub fn new(
        connector: Connector,
        addresses: &[String],
        deadline: Duration,
    ) -> anyhow::Result<Self> {
        let nodes = AnyNode::new(connector, addresses, deadline)?;
        Ok(Self { nodes, shell_lock: Arc::default() })
    }

    /// Waits for the lock. If the node fails, is paused or loses its majority, waits at another
    /// one.
    ///
    /// # Errors
    ///
    /// The wait times out, another client holds the lock, or no node responds.
    pub async fn lock(&self, options: &LockOptions) -> Result<Guard, LockError> {
        let message = pb::LockRequest {
            label: options.label.clone(),
            lease_ms: u32::try_from(options.lease.as_millis()).unwrap_or(u32::MAX),
            r#try: options.is_try,
            wait_ms: 0,
        };
        let nodes = self.nodes.with_deadline(options.wait + RESPONSE_MARGIN);
        let lacks_majority = AtomicBool::new(false);
        let locked = nodes.call(|channel, time_left| {
            let wait = time_left.saturating_sub(RESPONSE_MARGIN);
            let wait_ms = u32::try_from(wait.as_millis().max(1)).unwrap_or(u32::MAX);
            let request = request(pb::LockRequest { wait_ms, ..message.clone() }, time_left);
            let client = LockServiceClient::new(channel);
            let lacks_majority = &lacks_majority;
            async move {
                if wait.is_zero() && lacks_majority.load(Ordering::Relaxed) {
                    return Err(Status::deadline_exceeded(NO_MAJORITY));
                }
                let locked = tokio::select! {
                    locked = acquire(client.clone(), request) => locked,
                    status = unresponsive(client) => Err(status),
                };
                let is_minority =
                    locked.as_ref().is_err_and(|status| has_reason(status, NO_MAJORITY));
                lacks_majority.store(is_minority, Ordering::Relaxed);
                locked.map(Response::new)
            }
        });
        let locked = tokio::select! {
            locked = locked => locked,
            error = self.unreachable() => Err(error),
        };
        locked.map_err(|error| {
            if lacks_majority.load(Ordering::Relaxed) {
                LockError::NoMajority
            } else {
                error.into()
            }
        })
    }

    /// Returns once no node has responded for the duration of the deadline. A connection alone
    /// proves nothing, because a proxy or a port that needs TLS accepts it too.
    async fn unreachable(&self) -> CallError {
        loop {
            sleep(PING_INTERVAL).await;
            let ping = |channel, _| ping(LockServiceClient::new(channel));
            if let Err(error) = self.nodes.call_within(PING_TIMEOUT, ping).await {
                return error;
            }
        }
    }

    /// Lets a new ring create its token without waiting for missing nodes. Returns the current
    /// fencing token. Le Lann's ring has no token before this call.
    ///
    /// # Errors
    ///
    /// No node responds, or no majority runs.
    pub async fn start(&self) -> Result<u64, CallError> {
        let started = self.nodes.call(|channel, time_left| async move {
            LockServiceClient::new(channel).start(request(pb::StartRequest {}, time_left)).await
        });
        Ok(started.await?.fencing_token)
    }
}

/// Waits for the lock at one node.
async fn acquire(
    mut client: LockServiceClient<Channel>,
    message: tonic::Request<pb::LockRequest>,
) -> Result<Guard, Status> {
    let sent = Instant::now();
    let pb::LockResponse { fencing_token, lease_ms, waited_ms } =
        client.lock(message).await?.into_inner();
    let mut lease = Lease { valid_until: sent, length: Duration::ZERO, lost: None };
    lease.extend(sent, waited_ms, lease_ms);
    // After a long wait, the margin for clock drift has used up the lease.
    if lease.valid_until < Instant::now() + lease.length / 2 {
        let sent = Instant::now();
        let message = pb::RenewRequest { fencing_token, wait_ms: 0 };
        if let Ok(renewed) = client.renew(request(message, PING_TIMEOUT)).await {
            lease.extend(sent, renewed.get_ref().waited_ms, renewed.get_ref().lease_ms);
        }
    }
    let guard = Guard::new(fencing_token, lease, client);
    if guard.is_held() {
        Ok(guard)
    } else {
        Err(Status::unavailable("the lock's lease expired before the grant arrived"))
    }
}

/// Succeeds if a node responds at all.
async fn ping(mut client: LockServiceClient<Channel>) -> Result<Response<()>, Status> {
    // No lock has the fencing token 0, so this changes nothing.
    match Span::unsampled().scope(client.renew(pb::RenewRequest::default())).await {
        Err(status) if transport_error(&status).is_some() => Err(status),
        Ok(_) | Err(_) => Ok(Response::new(())),
    }
}

/// Returns once a node has stopped responding, because a paused one keeps its connections open.
async fn unresponsive(client: LockServiceClient<Channel>) -> Status {
    loop {
        sleep(PING_INTERVAL).await;
        if timeout(PING_TIMEOUT, ping(client.clone())).await.is_err() {
            return Status::unavailable(format!("the node was silent for {PING_TIMEOUT:?}"));
        }
    }
}

/// The lease of a lock, on the client's clock.
#[derive(Clone, Debug)]
pub struct Lease {
    /// No other client gets the lock before this time.
    pub valid_until: Instant,
    /// The longest lease that the node has given.
    pub length: Duration,
    /// Why the lease is no longer renewed.
    pub lost: Option<String>,
}

impl Lease {
    /// Counts from the request, because the response may have been delayed for any time.
    fn extend(&mut self, sent: Instant, waited_ms: u64, lease_ms: u32) {
        let length = Duration::from_millis(lease_ms.into());
        self.valid_until = self.valid_until.max(sent + Duration::from_millis(waited_ms) + length);
        self.length = self.length.max(length);
    }

    /// The time at which the lock counts as lost, so that its holder has time to stop.
    fn give_up_at(&self) -> Instant {
        self.valid_until - self.length / 4
    }
}

/// A held lock. It is renewed in the background, and released when the guard is dropped.
#[derive(Debug)]
pub struct Guard {
    fencing_token: u64,
    client: LockServiceClient<Channel>,
    renewal_task: JoinHandle<()>,
    /// The current lease, which changes with each renewal.
    pub lease: watch::Receiver<Lease>,
    /// If false, the lock of a dropped guard lasts until its lease ends.
    pub releases_on_drop: bool,
}

impl Guard {
    fn new(fencing_token: u64, lease: Lease, client: LockServiceClient<Channel>) -> Self {
        let (sender, lease) = watch::channel(lease);
        let renewing = renew_until_lost(client.clone(), fencing_token, sender);
        let renewal_task = tokio::spawn(Span::unsampled().scope(renewing));
        Self { fencing_token, client, renewal_task, lease, releases_on_drop: true }
    }

    /// Returns the fencing token, which increases from lock to lock. Send it with each request to
    /// the protected resource, so that the resource can reject requests of a former holder.
    pub fn fencing_token(&self) -> u64 {
        self.fencing_token
    }

    /// Returns the time before which no other client gets the lock, whatever happens to the nodes.
    /// It moves forward with each renewal.
    pub fn valid_until(&self) -> Instant {
        self.lease.borrow().valid_until
    }

    /// Returns whether the lease is renewed, and is not about to end.
    pub fn is_held(&self) -> bool {
        let lease = self.lease.borrow();
        lease.lost.is_none() && Instant::now() < lease.give_up_at()
    }

    /// Waits until the lock can no longer be renewed, and returns the reason. The work must then
    /// stop before [`Self::valid_until`], which is about a quarter of the lease away.
    pub async fn lost(&self) -> String {
        let mut lease = self.lease.clone();
        match lease.wait_for(|lease| lease.lost.is_some()).await {
            Ok(lease) => lease.lost.clone().unwrap_or_default(),
            Err(_) => "it is no longer being renewed".to_owned(),
        }
    }

    /// Releases the lock, and waits until others can have it.
    ///
    /// # Errors
    ///
    /// The lock was already lost, or its node does not respond.
    pub async fn unlock(mut self) -> anyhow::Result<()> {
        let released = self.release().await;
        released.map_err(|status| anyhow::anyhow!(reason(&status)))
    }

    fn release(&mut self) -> impl Future<Output = Result<(), Status>> + Send + use<> {
        self.releases_on_drop = false;
        self.renewal_task.abort();
        let mut client = self.client.clone();
        let message = pb::UnlockRequest { fencing_token: self.fencing_token };
        // After the lease, the lock is free anyway.
        let left = self.valid_until().saturating_duration_since(Instant::now());
        let deadline = left.max(MIN_UNLOCK_DEADLINE);
        async move { client.unlock(request(message, deadline)).await.map(drop) }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.renewal_task.abort();
        if self.releases_on_drop
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // If this fails, the lock is revoked soon, because it is no longer renewed.
            runtime.spawn(self.release());
        }
    }
}

/// Renews a lock until it is lost. The node responds to a renewal after an eighth of the lease (a
/// long poll), or as soon as it revokes the lock.
async fn renew_until_lost(
    mut client: LockServiceClient<Channel>,
    fencing_token: u64,
    lease: watch::Sender<Lease>,
) {
    // A lock that is released soon needs no renewal.
    let first_delay = lease.borrow().length / 20;
    sleep(first_delay).await;
    let reason = loop {
        let length = lease.borrow().length;
        let give_up_at = lease.borrow().give_up_at();
        let sent = Instant::now();
        let wait_ms = length.as_millis() as u32 / 8;
        let renewal = client.renew(request(pb::RenewRequest { fencing_token, wait_ms }, length));
        match timeout_at(give_up_at, renewal).await {
            Ok(Ok(renewed)) => {
                let pb::RenewResponse { lease_ms, waited_ms } = renewed.into_inner();
                lease.send_modify(|lease| lease.extend(sent, waited_ms, lease_ms));
            }
            Ok(Err(status)) => match transport_error(&status) {
                // The connection failed, but the node may still be running.
                Some(TransportError::Broken | TransportError::TimedOut) => sleep(RETRY_DELAY).await,
                Some(TransportError::NotSent) => {
                    break format!("its node is gone: {}", reason(&status));
                }
                None => break status.message().to_owned(),
            },
            Err(_) => break "its node is not responding or cannot reach a majority".to_owned(),
        }
    };
    lease.send_modify(|lease| lease.lost = Some(reason));
}
