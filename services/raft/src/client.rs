//! The typed client of the store, which sends the protobuf requests of etcd's API and of ours.
//!
//! A [`Client`] knows some nodes, finds the leader, and follows leader changes. It retries
//! idempotent requests until one deadline. A write without a [`Session`] is retried only if it was
//! certainly not executed. Otherwise the error says that it may have been.
//!
//! Calls are plain futures without background tasks.

mod error;
mod lab;
pub mod members;
mod nodes;
mod request;
mod session;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chassis::client::Backoff;
use chassis::client::channel::{Connector, is_address, reason};
use proto::ensemble::raft::v1 as pb;
use proto::etcdserverpb::{MemberListRequest, WatchCreateRequest};
use serde::Serialize;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Code, Status};

use self::error::{Failure, classify};
use self::nodes::{Destination, Nodes, Target};
use self::request::{LeaderRequest, Request, route};

pub use self::error::Error;
pub use self::lab::LabService;
pub use self::request::{Command, InSession};
pub use self::session::Session;
pub use self::watch::Watch;

const MIN_BACKOFF: Duration = Duration::from_millis(10);
/// The longest backoff: a fraction of the time that an election takes.
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// The number of redirects that one call follows without a backoff, because two nodes may name each
/// other as leader.
const REDIRECTS_LIMIT: u32 = 2;

/// The parts of the file of a backup.
pub type BackupStream = tonic::Streaming<proto::etcdserverpb::SnapshotResponse>;

/// Timeouts of a client.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The time limit of a call, including its retries.
    pub deadline: Duration,
    /// The time limit of the first attempt, if the request is idempotent. Each timeout doubles the
    /// limit of the next attempt, because all nodes may be slow.
    pub attempt: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { deadline: Duration::from_secs(5), attempt: Duration::from_secs(1) }
    }
}

/// The id and the address of a leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Leader {
    /// The id of the node.
    pub id: u64,
    /// The address, as `host:port`.
    pub address: String,
}

/// A client of the cluster. Clones share its connections. The [`Error`] of a call says whether the
/// request may have been executed.
#[derive(Clone, Debug)]
pub struct Client {
    nodes: Arc<Nodes>,
    options: Options,
}

#[derive(Debug)]
struct CallProgress {
    /// Whether an earlier attempt may have been executed.
    maybe_executed: bool,
    redirects: u32,
    backoff: Backoff,
    timeouts: u32,
    /// The latest failure.
    reason: String,
}

impl Client {
    /// Creates a client from the `host:port` of some of the cluster's nodes. It connects on first
    /// use.
    ///
    /// # Errors
    ///
    /// The list is empty, or an address is not a host and a port.
    pub fn new<A: AsRef<str>>(
        connector: Connector,
        endpoints: impl IntoIterator<Item = A>,
        options: Options,
    ) -> Result<Self, Error> {
        let endpoints: Vec<Arc<str>> = endpoints.into_iter().map(|it| it.as_ref().into()).collect();
        if endpoints.is_empty() {
            return Err(Error::Invalid("no address of a node was given".into()));
        }
        for endpoint in &endpoints {
            check_address(endpoint)?;
        }
        let nodes = Arc::new(Nodes::new(connector, &endpoints));
        Ok(Self { nodes, options })
    }

    /// Returns the same client with another deadline for each call.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { nodes: self.nodes.clone(), options: Options { deadline, ..self.options } }
    }

    /// Sends a request to the leader.
    ///
    /// # Errors
    ///
    /// The request was rejected, or no leader responded before the deadline.
    pub async fn send<Q: LeaderRequest>(&self, request: Q) -> Result<Q::Response, Error> {
        self.call(request, Destination::Leader, self.new_deadline()).await
    }

    /// Sends a read to any node, which spreads the load. The response is linearizable unless the
    /// request is `serializable`.
    ///
    /// # Errors
    ///
    /// The request was rejected, or no node responded before the deadline.
    pub async fn send_to_any<Q: LeaderRequest>(&self, request: Q) -> Result<Q::Response, Error> {
        self.call(request, Destination::AnyNode, self.new_deadline()).await
    }

    /// Sends a request once to the node at this address, which forwards it if necessary.
    ///
    /// # Errors
    ///
    /// The node rejected the request, or did not respond before the deadline.
    pub async fn send_to<Q: Request>(
        &self,
        address: &str,
        request: Q,
    ) -> Result<Q::Response, Error> {
        check_address(address)?;
        let deadline = self.new_deadline();
        let reached = self.nodes.reach_at(address, deadline).await;
        let (channel, target) =
            reached.map_err(|reason| Error::Unavailable(format!("{reason:#}")))?;
        let mut progress = CallProgress::default();
        let is_read = request.is_read();
        let failure = match timeout_at(deadline, request.send(channel, route(true))).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => self.handle_failure(&target, &status, &mut progress),
            Err(_) => self.handle_timeout(&target, false, &mut progress),
        };
        if let Failure::Permanent(error) = failure {
            return Err(error);
        }
        progress.maybe_executed = !is_read && failure.may_be_executed();
        Err(progress.error())
    }

    /// Finds the current leader, ignoring a leader that is paused or has lost its majority.
    ///
    /// # Errors
    ///
    /// No node reaches a leader before the deadline.
    pub async fn leader(&self) -> Result<Leader, Error> {
        let deadline = self.new_deadline();
        let mut progress = CallProgress::default();
        loop {
            for address in self.nodes.configured() {
                let remaining = deadline.saturating_duration_since(Instant::now());
                let client = self.with_deadline(remaining.min(self.options.attempt));
                match client.confirmed_leader(&address).await {
                    Ok(Some(leader)) => return Ok(leader),
                    Ok(None) => progress.reason = "no node reaches a leader".into(),
                    // "No node reaches a leader" is more useful than the timeout of a single node.
                    Err(_) if !progress.reason.is_empty() => (),
                    Err(Error::Unavailable(reason)) => progress.reason = reason,
                    Err(error) => progress.reason = error.to_string(),
                }
            }
            if Instant::now() >= deadline {
                return Err(progress.error());
            }
            progress.back_off(deadline).await;
        }
    }

    /// Returns the leader that a node knows, or the candidate that it voted for.
    ///
    /// # Errors
    ///
    /// The node did not respond before the deadline.
    pub async fn leader_of(&self, address: &str) -> Result<Option<Leader>, Error> {
        let response = self.send_to(address, pb::GetLeaderRequest {}).await?;
        Ok(response.id.map(|id| Leader { id, address: response.address }))
    }

    /// Subscribes to the changes of a range of keys: those from `start_revision` on, or else those
    /// after this call returns.
    ///
    /// # Errors
    ///
    /// The request was rejected, or no node served the watch before the deadline. [`Watch::next`]
    /// reports if the start revision was compacted.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Watch, Error> {
        Watch::open(self.clone(), request).await
    }

    /// Creates a session, in which a retried command is executed only once. The first command opens
    /// it.
    pub fn session(&self) -> Session {
        Session::new(self.clone())
    }

    fn new_deadline(&self) -> Instant {
        Instant::now() + self.options.deadline
    }

    /// The time limit of the next attempt of an idempotent request.
    fn attempt_limit(&self, progress: &CallProgress) -> Duration {
        self.options.attempt * 2_u32.pow(progress.timeouts.min(10))
    }

    /// Returns the leader that a node reports, if a linearizable read through that node succeeds.
    /// The report alone may be outdated during an election.
    async fn confirmed_leader(&self, address: &str) -> Result<Option<Leader>, Error> {
        if self.leader_of(address).await?.is_none() {
            return Ok(None);
        }
        // A leader serves reads only while a majority follows it.
        let read = MemberListRequest { linearizable: true };
        match self.send_to(address, read).await {
            // A node rejects the read if lab servers, which have no store, prevent it.
            Ok(_) | Err(Error::Rejected(_)) => self.leader_of(address).await,
            Err(_) => Ok(None),
        }
    }

    /// Retries until a node responds, the error is permanent, the deadline passes, or an attempt
    /// that is not idempotent may have been executed.
    async fn call<Q: LeaderRequest>(
        &self,
        request: Q,
        destination: Destination,
        deadline: Instant,
    ) -> Result<Q::Response, Error> {
        let is_read = request.is_read();
        let is_idempotent = request.is_idempotent();
        let mut progress = CallProgress::default();
        loop {
            let reached = self.nodes.reach(destination, deadline).await;
            let (channel, target) =
                reached.map_err(|reason| progress.error_with(format!("{reason:#}")))?;
            let mut until = deadline;
            if is_idempotent {
                until = until.min(Instant::now() + self.attempt_limit(&progress));
            }
            let attempt = request.clone().send(channel, route(target.forward));
            let failure = match timeout_at(until, attempt).await {
                Ok(Ok(response)) => {
                    self.nodes.record_success(&target);
                    return Ok(response);
                }
                Ok(Err(status)) => self.handle_failure(&target, &status, &mut progress),
                Err(_) => self.handle_timeout(&target, until < deadline, &mut progress),
            };
            if failure.may_be_executed() {
                progress.maybe_executed |= !is_read;
                if !is_idempotent {
                    return Err(progress.error());
                }
            }
            self.wait_before_retry(failure, &mut progress, deadline).await?;
            if Instant::now() >= deadline {
                return Err(progress.error());
            }
        }
    }

    /// Classifies a failed attempt and updates what the client knows about the node.
    fn handle_failure(
        &self,
        target: &Target,
        status: &Status,
        progress: &mut CallProgress,
    ) -> Failure {
        progress.reason = format!("{}: {}", target.address, reason(status));
        // A lab server is a member without a store, so the request goes to another node.
        let is_lab_server =
            status.code() == Code::Unimplemented && self.nodes.configured().len() > 1;
        let failure = if is_lab_server { Failure::NotConnected } else { classify(status) };
        match &failure {
            Failure::NotLeader(hint) => {
                progress.redirects += 1;
                self.nodes.follow_hint(target, hint.as_deref());
            }
            Failure::Removed(members) => {
                self.nodes.record_removal(target, &progress.reason, members)
            }
            Failure::NotConnected => {
                self.nodes.drop_connection(target);
                self.nodes.record_failure(target, &progress.reason);
            }
            Failure::Broken => {
                self.nodes.drop_connection(target);
                self.nodes.forget_leader(target);
            }
            Failure::NotExecuted | Failure::OutcomeUnknown => self.nodes.forget_leader(target),
            Failure::Busy(_) | Failure::Permanent(_) => (),
        }
        failure
    }

    /// Records a timeout. A node that had the full time of an attempt is avoided for a while.
    fn handle_timeout(
        &self,
        target: &Target,
        had_full_time: bool,
        progress: &mut CallProgress,
    ) -> Failure {
        progress.reason = format!("{}: no response in time", target.address);
        progress.timeouts += 1;
        if had_full_time {
            self.nodes.record_timeout(target, &progress.reason);
        } else {
            self.nodes.forget_leader(target);
        }
        Failure::OutcomeUnknown
    }

    /// Returns permanent errors, and waits before the next attempt otherwise.
    async fn wait_before_retry(
        &self,
        failure: Failure,
        progress: &mut CallProgress,
        deadline: Instant,
    ) -> Result<(), Error> {
        match failure {
            Failure::Permanent(error) if progress.maybe_executed => {
                return Err(error.after_possible_execution());
            }
            Failure::Permanent(error) => return Err(error),
            Failure::Busy(delay) => {
                let jitter = Backoff::new(MIN_BACKOFF, MIN_BACKOFF).next_delay();
                let until = Instant::now() + delay + jitter;
                sleep_until(until.min(deadline)).await;
            }
            // The node is in backoff, so the next attempt uses another one.
            Failure::NotConnected | Failure::Removed(_) => (),
            Failure::NotLeader(Some(_)) if progress.redirects <= REDIRECTS_LIMIT => (),
            Failure::NotLeader(_)
            | Failure::NotExecuted
            | Failure::Broken
            | Failure::OutcomeUnknown => {
                progress.back_off(deadline).await;
            }
        }
        Ok(())
    }
}

impl Default for CallProgress {
    fn default() -> Self {
        let backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        Self { maybe_executed: false, redirects: 0, backoff, timeouts: 0, reason: String::new() }
    }
}

impl CallProgress {
    async fn back_off(&mut self, deadline: Instant) {
        sleep_until(deadline.min(Instant::now() + self.backoff.next_delay())).await;
    }

    fn error(&mut self) -> Error {
        let reason = std::mem::take(&mut self.reason);
        if self.maybe_executed { Error::Unknown(reason) } else { Error::Unavailable(reason) }
    }

    fn error_with(&mut self, reason: String) -> Error {
        if !reason.is_empty() {
            self.reason = reason;
        }
        self.error()
    }
}

/// Returns the `range_end` that selects all keys with a prefix. For all keys of the store, the
/// `key` must be one zero byte, because it cannot be empty.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return Bytes::from_static(&[0]);
    };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end.into()
}

fn check_address(address: &str) -> Result<(), Error> {
    if is_address(address) {
        Ok(())
    } else {
        Err(Error::Invalid(format!("{address}: not a host and port, such as 127.0.0.1:50071")))
    }
}
