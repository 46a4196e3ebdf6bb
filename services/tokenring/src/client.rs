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
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chassis::client::channel::{Channel, Connector, TransportError, reason, transport_error};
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

/// Extra time in which the node can report that the wait for the lock has timed out.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);
const UNLOCK_DEADLINE: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How often a waiting client checks that it has a connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A client of the ring. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    nodes: AnyNode,
    /// The lock that a shell keeps between its commands.
    pub(crate) shell_lock: Arc<Mutex<Option<Guard>>>,
}

/// The options of [`Client::lock`].
#[derive(Clone, Debug)]
pub struct LockOptions {
    /// The purpose of the lock, shown to observers: at most 200 bytes.
    pub label: String,
    /// The lock is revoked when this client has not renewed it for this long.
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
    /// No node responds, or the node rejects the request.
    Failed(CallError),
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Taken => f.write_str("another client holds the lock"),
            Self::TimedOut => f.write_str("the lock did not become free in time"),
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
        let is_taken = status.get_details_error_info().is_some_and(|info| info.reason == TAKEN);
        if is_taken { Self::Taken } else { Self::Failed(error) }
    }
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

    /// Waits for the lock. If the node fails meanwhile, waits at another one.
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
        let locked = nodes.call(|channel, time_left| {
            let wait = time_left.saturating_sub(RESPONSE_MARGIN).as_millis().max(1);
            let wait_ms = u32::try_from(wait).unwrap_or(u32::MAX);
            let request = request(pb::LockRequest { wait_ms, ..message.clone() }, time_left);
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

    /// Returns once no node has accepted a connection for the duration of the deadline.
    async fn unreachable(&self) -> CallError {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.nodes.call(|_, _| async { Ok(Response::new(())) }).await {
                return error;
            }
        }
    }

    /// Creates the token if there is none. Returns the current fencing token.
    ///
    /// # Errors
    ///
    /// No node responds.
    pub async fn start(&self) -> Result<u64, CallError> {
        let started = self.nodes.call(|channel, time_left| async move {
            LockServiceClient::new(channel).start(request(pb::StartRequest {}, time_left)).await
        });
        Ok(started.await?.fencing_token)
    }
}

/// A held lock. It is renewed in the background, and released when the guard is dropped.
#[derive(Debug)]
pub struct Guard {
    fencing_token: u64,
    client: LockServiceClient<Channel>,
    renewal_task: JoinHandle<()>,
    lost: watch::Receiver<Option<String>>,
    is_released: bool,
}

impl Guard {
    fn new(lock: &pb::LockResponse, channel: Channel) -> Self {
        let (fencing_token, client) = (lock.fencing_token, LockServiceClient::new(channel));
        let lease = Duration::from_millis(lock.lease_ms.into());
        let (sender, lost) = watch::channel(None);
        let renewing = renew_until_lost(client.clone(), fencing_token, lease, sender);
        let renewal_task = tokio::spawn(Span::unsampled().scope(renewing));
        Self { fencing_token, client, renewal_task, lost, is_released: false }
    }

    /// Returns the fencing token, which increases from lock to lock. Send it with each request to
    /// the protected resource, so that the resource can reject requests of a former holder.
    pub fn fencing_token(&self) -> u64 {
        self.fencing_token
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
    /// The lock was already lost, or its node does not respond.
    pub async fn unlock(mut self) -> anyhow::Result<()> {
        let released = self.release().await;
        released.map_err(|status| anyhow::anyhow!(reason(&status)))
    }

    fn release(&mut self) -> impl Future<Output = Result<(), Status>> + Send + use<> {
        self.is_released = true;
        self.renewal_task.abort();
        let (mut client, message) =
            (self.client.clone(), pb::UnlockRequest { fencing_token: self.fencing_token });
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

/// Renews a lock until it is lost. The node responds to a renewal after a third of the lease (a
/// long poll), or as soon as it revokes the lock.
async fn renew_until_lost(
    mut client: LockServiceClient<Channel>,
    fencing_token: u64,
    lease: Duration,
    lost: watch::Sender<Option<String>>,
) {
    let mut valid_until = Instant::now() + lease;
    // A lock that is released soon needs no renewal.
    sleep(lease / 20).await;
    let wait_ms = lease.as_millis() as u32 / 3;
    let reason = loop {
        let sent = Instant::now();
        let renewal = client.renew(request(pb::RenewRequest { fencing_token, wait_ms }, lease));
        match timeout_at(valid_until, renewal).await {
            Ok(Ok(_)) => valid_until = sent + lease,
            Ok(Err(status)) => match transport_error(&status) {
                // The connection failed, but the node may still be running.
                Some(TransportError::Broken | TransportError::TimedOut) => sleep(RETRY_DELAY).await,
                Some(TransportError::NotSent) => {
                    break format!("its node is gone: {}", reason(&status));
                }
                None => break status.message().to_owned(),
            },
            Err(_) => break format!("its node did not respond for {lease:?}"),
        }
    };
    lost.send_replace(Some(reason));
}
