//! The lock client.
//!
//! ```no_run
//! # use std::time::Duration;
//! # use chassis::client::channel::Connector;
//! # use tokenring::client::{Client, Terms};
//! # async fn example(addresses: &[String]) -> anyhow::Result<()> {
//! let client = Client::new(Connector::new(None), addresses, Duration::from_secs(5))?;
//! let guard = client.lock(&Terms::default()).await?;
//! tokio::select! {
//!     () = write_report(guard.fence()) => guard.unlock().await?,
//!     reason = guard.lost() => anyhow::bail!("stopped, because the lock is lost: {reason}"),
//! }
//! # Ok(())
//! # }
//! # async fn write_report(_: u64) {}
//! ```

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::client::channel::{Channel, Connector, Loss, loss, reason};
use chassis::client::{AnyNode, CallError, request};
use chassis::telemetry::Span;
use proto::ensemble::tokenring::v1 as pb;
use proto::ensemble::tokenring::v1::lock_service_client::LockServiceClient;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt as _;

use crate::{DEFAULT_LEASE, TAKEN};

/// The time for a node to answer that the lock did not become free in time.
const ANSWER_TIME: Duration = Duration::from_secs(2);
const UNLOCK_DEADLINE: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How often a waiting caller checks that it has a connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A client of the ring. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    nodes: AnyNode,
    /// The lock that a shell keeps between its commands.
    pub(crate) kept: Arc<Mutex<Option<Guard>>>,
}

/// The terms of a lock.
#[derive(Clone, Debug)]
pub struct Terms {
    /// What the lock is for, which others see: at most 200 bytes.
    pub label: String,
    /// The lock is revoked when this client has not renewed it for this long.
    pub lease: Duration,
    /// How long to wait for the lock.
    pub wait: Duration,
    /// Whether to fail at once if somebody else has the lock.
    pub is_try: bool,
}

impl Default for Terms {
    fn default() -> Self {
        let wait = Duration::from_secs(24 * 60 * 60);
        Self { label: String::new(), lease: DEFAULT_LEASE, wait, is_try: false }
    }
}

/// Why there is no lock.
#[derive(Debug)]
pub enum LockError {
    /// Somebody else has the lock.
    Taken,
    /// It did not become free in time.
    Late,
    /// No node answers, or it rejects the request.
    Failed(CallError),
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Taken => f.write_str("somebody else has the lock"),
            Self::Late => f.write_str("the lock did not become free in time"),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for LockError {}

impl From<CallError> for LockError {
    fn from(error: CallError) -> Self {
        let CallError::Rejected(status) = &error else { return Self::Failed(error) };
        if status.code() == Code::DeadlineExceeded {
            return Self::Late;
        }
        let is_taken = status.get_details_error_info().is_some_and(|info| info.reason == TAKEN);
        if is_taken { Self::Taken } else { Self::Failed(error) }
    }
}

impl Client {
    /// Creates a client of the nodes at these addresses, `host:port`. Calls take `deadline` at
    /// most. Only [`Self::lock`] waits longer, while a node can be reached.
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
        Ok(Self { nodes, kept: Arc::default() })
    }

    /// Waits for the lock. If the node fails meanwhile, waits at another one.
    ///
    /// # Errors
    ///
    /// The time is up, somebody else has the lock, or no node answers.
    pub async fn lock(&self, terms: &Terms) -> Result<Guard, LockError> {
        let message = pb::LockRequest {
            label: terms.label.clone(),
            lease_ms: u32::try_from(terms.lease.as_millis()).unwrap_or(u32::MAX),
            r#try: terms.is_try,
            wait_ms: 0,
        };
        let nodes = self.nodes.with_deadline(terms.wait + ANSWER_TIME);
        let locked = nodes.call(|channel, left| {
            let wait = left.saturating_sub(ANSWER_TIME).as_millis().max(1);
            let wait_ms = u32::try_from(wait).unwrap_or(u32::MAX);
            let request = request(pb::LockRequest { wait_ms, ..message.clone() }, left);
            async move {
                let response = LockServiceClient::new(channel.clone()).lock(request).await?;
                Ok(Response::new((response.into_inner(), channel)))
            }
        });
        let (lock, channel) = tokio::select! {
            locked = locked => locked?,
            error = self.unreachable() => return Err(error.into()),
        };
        Ok(Guard::new(&lock, channel))
    }

    /// Returns when no node has accepted a connection for a whole deadline.
    async fn unreachable(&self) -> CallError {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.nodes.call(|_, _| async { Ok(Response::new(())) }).await {
                return error;
            }
        }
    }

    /// Creates the token if there is none. Returns its number.
    ///
    /// # Errors
    ///
    /// No node answers.
    pub async fn start(&self) -> Result<u64, CallError> {
        let started = self.nodes.call(|channel, left| async move {
            LockServiceClient::new(channel).start(request(pb::StartRequest {}, left)).await
        });
        Ok(started.await?.number)
    }
}

/// The lock. It is renewed in the background, and released when this is dropped.
#[derive(Debug)]
pub struct Guard {
    fence: u64,
    client: LockServiceClient<Channel>,
    keeper: JoinHandle<()>,
    lost: watch::Receiver<Option<String>>,
    is_released: bool,
}

impl Guard {
    fn new(lock: &pb::LockResponse, channel: Channel) -> Self {
        let (fence, client) = (lock.fence, LockServiceClient::new(channel));
        let lease = Duration::from_millis(lock.lease_ms.into());
        let (sender, lost) = watch::channel(None);
        let keeping = keep(client.clone(), fence, lease, sender);
        let keeper = tokio::spawn(Span::quiet().scope(keeping));
        Self { fence, client, keeper, lost, is_released: false }
    }

    /// The fencing number, which grows from lock to lock. Send it with each request to what the
    /// lock protects, so that it can reject requests with a smaller number than it has seen.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    pub(crate) fn is_held(&self) -> bool {
        self.lost.borrow().is_none()
    }

    /// Waits until the lock is lost. Returns the reason.
    pub async fn lost(&self) -> String {
        let mut lost = self.lost.clone();
        match lost.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => "its renewal has ended".to_owned(),
        }
    }

    /// Releases the lock, and waits until others can have it.
    ///
    /// # Errors
    ///
    /// The lock was lost before, or its node does not answer.
    pub async fn unlock(mut self) -> anyhow::Result<()> {
        let released = self.release().await;
        released.map_err(|status| anyhow::anyhow!(reason(&status)))
    }

    fn release(&mut self) -> impl Future<Output = Result<(), Status>> + Send + use<> {
        self.is_released = true;
        self.keeper.abort();
        let (mut client, message) = (self.client.clone(), pb::UnlockRequest { fence: self.fence });
        async move { client.unlock(request(message, UNLOCK_DEADLINE)).await.map(drop) }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.is_released
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // If this fails, the lock is revoked soon, because it is no longer renewed.
            runtime.spawn(self.release());
        }
    }
}

/// Renews a lock until it is lost. The node answers a renewal after a third of the lease, or at
/// once when it revokes the lock.
async fn keep(
    mut client: LockServiceClient<Channel>,
    fence: u64,
    lease: Duration,
    lost: watch::Sender<Option<String>>,
) {
    let mut valid_until = Instant::now() + lease;
    // A lock that is released soon needs no renewal.
    sleep(lease / 20).await;
    let wait_ms = lease.as_millis() as u32 / 3;
    let reason = loop {
        let sent = Instant::now();
        let renewal = client.renew(request(pb::RenewRequest { fence, wait_ms }, lease));
        match timeout_at(valid_until, renewal).await {
            Ok(Ok(_)) => valid_until = sent + lease,
            Ok(Err(status)) => match loss(&status) {
                // The connection broke, and perhaps not the node.
                Some(Loss::Broken | Loss::Late) => sleep(RETRY_PAUSE).await,
                Some(Loss::Unsent) => break format!("its node is gone: {}", reason(&status)),
                None => break status.message().to_owned(),
            },
            Err(_) => break format!("its node did not answer for {lease:?}"),
        }
    };
    lost.send_replace(Some(reason));
}
