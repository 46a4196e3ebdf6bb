//! Retries and failover for clients that can choose between several nodes.
//!
//! A call stays with one node until that node fails, then tries the others, and gives up at a
//! deadline. The call follows redirects, and backs off each time it has tried every node. A request
//! that may have taken effect is sent again only if it is idempotent.
//!
//! Use [`AnyNode::call`] if every request is safe to repeat, and [`AnyNode::send`] otherwise.

mod nodes;

use std::fmt::{self, Display};
use std::future::Future;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::ensure;
use tokio::time::sleep;
use tonic::{Code, Request, Response, Status};
use tonic_types::StatusExt as _;

use self::nodes::{Nodes, Target};
use crate::base::clock::{Stopwatch, timeout};
use crate::client::backoff::Backoff;
use crate::client::channel::{
    Channel, Connector, Progress, TransportError, check_address, reason, transport_error,
};
use crate::client::health::transfer_wait;

/// The delay after each round over all nodes. Its maximum is a fraction of the time that a cluster
/// needs to recover from a crash.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));
/// How many redirects a call follows without a backoff. Two nodes may name each other as leader.
const REDIRECTS_LIMIT: u32 = 2;
const LARGE_MESSAGE_HINT: &str = " (a large message on a slow link needs a longer timeout)";

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Sends requests to any of several nodes. Clones share their connections.
#[derive(Clone, Debug)]
pub struct AnyNode {
    nodes: Arc<Nodes>,
    deadline: Duration,
}

/// Where a request goes, and when it may be repeated.
#[derive(Clone, Debug)]
pub struct Policy<'a> {
    /// Which node gets the request.
    pub destination: Destination<'a>,
    /// Whether executing the request twice has the same effect as executing it once.
    pub is_idempotent: bool,
    /// How long an idempotent request waits for a silent node. The limit begins at the start of the
    /// range and doubles with each timeout, because all nodes may be slow. A node is not
    /// silent while a message is being transferred: see [`Progress`].
    pub attempt_limits: RangeInclusive<Duration>,
}

/// Which node gets a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination<'a> {
    /// The leader if a redirect has named one, and otherwise the node that responded last.
    Preferred,
    /// Each node in turn, which spreads the load.
    RoundRobin,
    /// The node at this address, which gets a single attempt.
    Only(&'a str),
}

/// What a client needs to send a request once.
#[derive(Debug)]
pub struct Attempt {
    /// The connection to the node.
    pub channel: Channel,
    /// The node's address.
    pub address: Arc<str>,
    /// The time until the call's deadline.
    pub remaining: Duration,
    /// The progress of the messages on `channel`.
    pub progress: Progress,
    /// Whether the leader is known but unreachable, so that this node should forward the request.
    pub bypasses_leader: bool,
}

/// What a node's error means for a retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request was not executed, and belongs to the leader at this address.
    Redirect(String),
    /// The request was not executed. Another node may be able to serve it.
    NotExecuted,
    /// The request was not executed. Retry at the same node after this time.
    Busy(Duration),
    /// The request was not executed, and the node should be avoided. It may name replacements.
    Unusable(Vec<String>),
    /// The request may have been executed.
    OutcomeUnknown,
    /// A retry would fail in the same way.
    Permanent,
}

/// Why a request failed.
#[derive(Debug)]
pub enum CallError {
    /// No node served the request before the deadline. Contains the most informative error.
    Unreachable(String),
    /// A node rejected the request. A retry does not help.
    Rejected(Status),
}

/// Why [`AnyNode::send`] failed, and whether the request may have been executed anyway.
#[derive(Debug)]
pub struct SendError {
    /// Why the call ended.
    pub cause: CallError,
    /// The error of the last attempt that may have been executed, if there was one.
    pub in_doubt: Option<String>,
}

impl Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(problem) => write!(f, "no node is available: {problem}"),
            Self::Rejected(status) => f.write_str(&reason(status)),
        }
    }
}

impl std::error::Error for CallError {}

impl AnyNode {
    /// Creates a client for the nodes at these `host:port` addresses, which connects on first use.
    /// Each call takes at most `deadline`, including its retries.
    ///
    /// # Errors
    ///
    /// There is no address, or one is malformed.
    pub fn new(
        connector: Connector,
        addresses: &[String],
        deadline: Duration,
    ) -> anyhow::Result<Self> {
        ensure!(
            !addresses.is_empty(),
            "no running node was found; start one, or give its address as HOST:PORT"
        );
        for address in addresses {
            check_address(address)?;
        }
        Ok(Self { nodes: Arc::new(Nodes::new(connector, addresses)), deadline })
    }

    /// Returns the same client with another deadline.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { nodes: self.nodes.clone(), deadline }
    }

    /// Returns the time limit of each call.
    pub fn deadline(&self) -> Duration {
        self.deadline
    }

    /// Returns the addresses that the client was created with.
    pub fn addresses(&self) -> &[String] {
        &self.nodes.configured
    }

    /// Prefers other nodes for a while, because this one has gone silent in the middle of a stream.
    pub fn avoid(&self, address: &str) {
        self.nodes.avoid_silent(address);
    }

    /// Sends an idempotent request until a node serves or rejects it. `send` receives a connection
    /// and the remaining time.
    ///
    /// # Errors
    ///
    /// The request was rejected, or no node responded before the deadline.
    pub async fn call<A, F>(
        &self,
        send: impl Fn(Channel, Duration) -> F + Sync,
    ) -> Result<A, CallError>
    where
        A: Send,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        self.call_within(self.deadline, send).await
    }

    /// Like [`Self::call`], but tries the next node when one has been silent for `limit`, so that a
    /// paused node leaves time for the others. That node may still execute the request later.
    ///
    /// # Errors
    ///
    /// The request was rejected, or no node responded before the deadline.
    pub async fn call_within<A, F>(
        &self,
        limit: Duration,
        send: impl Fn(Channel, Duration) -> F + Sync,
    ) -> Result<A, CallError>
    where
        A: Send,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        self.call_any(limit, true, send).await
    }

    /// Like [`Self::call`], but doesn't repeat a request that a node may have executed.
    ///
    /// # Errors
    ///
    /// The request was rejected, its node failed, or no node responded before the deadline.
    pub async fn call_once<A, F>(
        &self,
        send: impl Fn(Channel, Duration) -> F + Sync,
    ) -> Result<A, CallError>
    where
        A: Send,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        self.call_any(self.deadline, false, send).await
    }

    async fn call_any<A, F>(
        &self,
        limit: Duration,
        is_idempotent: bool,
        send: impl Fn(Channel, Duration) -> F + Sync,
    ) -> Result<A, CallError>
    where
        A: Send,
        F: Future<Output = Result<Response<A>, Status>> + Send,
    {
        let destination = Destination::Preferred;
        let policy = Policy { destination, is_idempotent, attempt_limits: limit..=limit };
        let classify = |status: &Status| {
            if status.code() == Code::Unavailable {
                // Behind a load balancer, a new connection may reach another process.
                Failure::Unusable(Vec::new())
            } else if status.get_details_retry_info().is_some() {
                // The node is overloaded, but another one may not be.
                Failure::NotExecuted
            } else {
                Failure::Permanent
            }
        };
        let sent = self.send(policy, classify, |attempt| send(attempt.channel, attempt.remaining));
        sent.await.map(Response::into_inner).map_err(|error| error.cause)
    }

    /// Sends a request, and retries it as far as the policy allows. `classify` interprets the
    /// errors that nodes return, but does not see connection errors or timeouts.
    ///
    /// # Errors
    ///
    /// The request was rejected, could not be repeated safely, or ran out of time.
    pub async fn send<A, F>(
        &self,
        policy: Policy<'_>,
        classify: impl Fn(&Status) -> Failure + Sync,
        send: impl Fn(Attempt) -> F + Sync,
    ) -> Result<A, SendError>
    where
        A: Send,
        F: Future<Output = Result<A, Status>> + Send,
    {
        let response = Mutex::new(None);
        let send = |attempt| -> Boxed<'_, Result<(), Status>> {
            let sending = send(attempt);
            let response = &response;
            Box::pin(async move {
                let received = sending.await?;
                *response.lock().expect("not poisoned") = Some(received);
                Ok(())
            })
        };
        let call = Call {
            client: self,
            attempt_limit: *policy.attempt_limits.start(),
            policy,
            classify: &classify,
            send: &send,
            stopwatch: Stopwatch::start(),
            errors: Errors::default(),
        };
        call.run().await?;
        let response = response.into_inner().expect("not poisoned");
        Ok(response.expect("the last attempt has succeeded"))
    }
}

/// A call in progress. It is not generic over the response, so that the retry loop is compiled once
/// rather than for each request of each system.
struct Call<'a> {
    client: &'a AnyNode,
    policy: Policy<'a>,
    classify: &'a (dyn Fn(&Status) -> Failure + Sync),
    /// Sends the request once, and stores the response.
    send: &'a (dyn Fn(Attempt) -> Boxed<'a, Result<(), Status>> + Sync),
    stopwatch: Stopwatch,
    attempt_limit: Duration,
    errors: Errors,
}

/// The errors of a call's attempts, from the most to the least informative.
#[derive(Default)]
struct Errors {
    rejection: Option<Status>,
    /// A node's own explanation of why it did not execute the request.
    refusal: Option<String>,
    latest: Option<String>,
    in_doubt: Option<String>,
}

impl<'a> Call<'a> {
    fn remaining(&self) -> Duration {
        self.client.deadline.saturating_sub(self.stopwatch.elapsed())
    }

    fn run(mut self) -> Boxed<'a, Result<(), SendError>> {
        Box::pin(async move {
            let nodes = &*self.client.nodes;
            let mut backoff = BACKOFF;
            let mut redirects = 0;
            let mut failures = 0;
            while !self.remaining().is_zero() {
                let Some(target) = nodes.choose(self.policy.destination) else {
                    self.errors.latest =
                        Some("the client cannot keep track of any more node addresses".into());
                    break;
                };
                let Err(failure) = self.attempt(&target).await else {
                    nodes.record_success(&target);
                    return Ok(());
                };
                nodes.record_failure(&target, &failure);
                if matches!(self.policy.destination, Destination::Only(_)) {
                    break;
                }
                match failure {
                    Failure::Permanent => break,
                    Failure::OutcomeUnknown if !self.policy.is_idempotent => break,
                    Failure::Redirect(_) if redirects < REDIRECTS_LIMIT => redirects += 1,
                    Failure::Busy(delay) => {
                        // The jitter keeps the clients of a busy node from returning together.
                        let jitter = { BACKOFF }.next_delay();
                        sleep(delay.saturating_add(jitter).min(self.remaining())).await;
                    }
                    Failure::Redirect(_)
                    | Failure::NotExecuted
                    | Failure::Unusable(_)
                    | Failure::OutcomeUnknown => {
                        failures += 1;
                        if failures % nodes.configured.len() == 0 {
                            sleep(backoff.next_delay().min(self.remaining())).await;
                        }
                    }
                }
            }
            Err(self.errors.into())
        })
    }

    async fn attempt(&mut self, target: &Target) -> Result<(), Failure> {
        let mut channel = self.connect(target).await.ok_or(Failure::Unusable(Vec::new()))?;
        // Only a request that can be repeated has a reason to give up on a node early.
        let remaining = self.remaining();
        let limit =
            if self.policy.is_idempotent { remaining.min(self.attempt_limit) } else { remaining };
        // Even a large request must leave half of the time for another node if this one is paused.
        let progress = channel.track_progress((remaining / 2).saturating_sub(limit));
        // If any node will do, another one may not need the slow link.
        let waits_for_transfers = self.policy.destination != Destination::RoundRobin;
        let silence = wait_for_silence(channel.clone(), &progress, limit, waits_for_transfers);
        let attempt = Attempt {
            channel,
            address: target.address.clone(),
            remaining,
            progress: progress.clone(),
            bypasses_leader: target.bypasses_leader,
        };
        let result = tokio::select! {
            biased;
            result = timeout(remaining, (self.send)(attempt)) => result.ok(),
            () = silence, if limit < remaining => None,
        };
        let status = match result {
            Some(Ok(())) => return Ok(()),
            Some(Err(status)) if transport_error(&status) != Some(TransportError::TimedOut) => {
                status
            }
            _ => return Err(self.handle_timeout(target, &progress, limit < remaining)),
        };
        Err(self.handle_error(target, status))
    }

    async fn connect(&mut self, target: &Target) -> Option<Channel> {
        if let Some(Ok(channel)) = target.connection.get() {
            return Some(channel.clone());
        }
        match timeout(self.remaining(), self.client.nodes.connect(target)).await {
            Ok(Ok(channel)) => return Some(channel.clone()),
            Ok(Err(error)) => self.errors.latest = Some(error.to_string()),
            Err(_) => {
                // An earlier error explains more than an attempt that the deadline cut short.
                let timed_out = format!("{}: connecting timed out", target.address);
                self.errors.latest.get_or_insert(timed_out);
            }
        }
        None
    }

    fn handle_timeout(
        &mut self,
        target: &Target,
        progress: &Progress,
        had_full_time: bool,
    ) -> Failure {
        // The connection may be dead even though the node is not.
        self.client.nodes.disconnect(target);
        if had_full_time {
            self.client.nodes.avoid_silent(&target.address);
        }
        let longest = *self.policy.attempt_limits.end();
        self.attempt_limit = self.attempt_limit.saturating_mul(2).min(longest);
        let hint = if progress.is_large() { LARGE_MESSAGE_HINT } else { "" };
        self.errors.in_doubt = Some(format!("{}: the request timed out{hint}", target.address));
        self.errors.latest = self.errors.in_doubt.clone();
        Failure::OutcomeUnknown
    }

    fn handle_error(&mut self, target: &Target, status: Status) -> Failure {
        let error = Some(format!("{}: {}", target.address, reason(&status)));
        self.errors.latest.clone_from(&error);
        let failure = match transport_error(&status) {
            Some(TransportError::NotSent) => return Failure::Unusable(Vec::new()),
            Some(TransportError::Broken | TransportError::TimedOut) => {
                self.client.nodes.disconnect(target);
                Failure::OutcomeUnknown
            }
            None => (self.classify)(&status),
        };
        match failure {
            Failure::Permanent => self.errors.rejection = Some(status),
            Failure::OutcomeUnknown => self.errors.in_doubt = error,
            Failure::NotExecuted | Failure::Busy(_) | Failure::Unusable(_) => {
                self.errors.refusal = error;
            }
            Failure::Redirect(_) => (),
        }
        failure
    }
}

/// Returns once a node has been silent for `limit`. With `waits_for_transfers`, a node that is
/// passing a large message over a slow link to its peers doesn't count as silent, because a retry
/// would add to that link's load.
async fn wait_for_silence(
    channel: Channel,
    progress: &Progress,
    limit: Duration,
    waits_for_transfers: bool,
) {
    // Most requests end before this, and shouldn't pay for the rest.
    sleep(limit / 2).await;
    let keep_asking = Box::pin(async move {
        loop {
            if let Some(wait) = transfer_wait(channel.clone()).await {
                progress.extend(wait);
            }
            sleep(limit / 2).await;
        }
    });
    tokio::select! {
        () = progress.silent_for(limit) => (),
        () = keep_asking, if waits_for_transfers => (),
    }
}

impl From<Errors> for SendError {
    fn from(Errors { rejection, refusal, latest, in_doubt }: Errors) -> Self {
        let problem = refusal
            .or(latest)
            .unwrap_or_else(|| "the deadline passed before the first attempt".into());
        let cause = rejection.map_or(CallError::Unreachable(problem), CallError::Rejected);
        Self { cause, in_doubt }
    }
}

/// Creates a request with a timeout.
pub fn request<T>(message: T, deadline: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(deadline);
    request
}
