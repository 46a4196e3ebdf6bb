//! Part 3, the master: it takes a number from the source, assigns it to a worker, and reports the
//! result. It handles one number at a time, so a crash loses at most one.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use chassis::client::CallError;
use chassis::clock::timeout;
use chassis::telemetry::{Requests, ServedRequest, Span, start_trace};
use chassis::{Chassis, Events, Flow, NetworkFaults, Shutdown, Traffic, advice, log_limited};
use num_bigint::BigInt;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::{Instrument as _, info_span, warn};

use crate::client::Client;
use crate::source::{read_number, receive};
use crate::traces::{ASSIGN, RECEIVE};
use crate::worker::SEGMENT_BYTES;
use crate::{IO_TIMEOUT, Member, Server, Square, State};

/// How long a worker may take before the next one gets the number.
const WORKER_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before a retry, after all workers have failed to respond.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The name of a master's work on one number, in spans and metrics.
const SQUARE: &str = "square";
/// The maximum number of skipped members that a trace shows.
const SKIPPED_LIMIT: usize = 4;

/// Assigns a number to a worker, and returns the square.
///
/// The response ends when the connection closes, so a worker that crashes can leave a truncated
/// square. A checksum modulo a prime detects that.
///
/// # Errors
///
/// The worker is unreachable, or sends no correct square before the deadline.
pub async fn assign(
    worker: &Server,
    number: &BigInt,
    deadline: Duration,
) -> anyhow::Result<BigInt> {
    const PRIME: u64 = (1 << 61) - 1;
    let request = worker.start_request(ASSIGN);
    let exchange = async {
        let mut stream = TcpStream::connect(&worker.address).await?;
        let mut task = format!("{number}{}", request.line_suffix(worker.accepts_context));
        // The original spec has no newline. It saves our worker from waiting for more digits.
        if worker.accepts_context || SEGMENT_BYTES < task.len() {
            task.push('\n');
        }
        stream.write_all(task.as_bytes()).await?;
        // The limit leaves room for an error message.
        let square = read_number(stream, 2 * task.len() + 1024).await?;
        let is_square = (number % PRIME).pow(2) % PRIME == &square % PRIME;
        ensure!(
            is_square,
            "the response {:.40} is not the number's square; check that this is a worker's \
             address",
            square.to_string()
        );
        Ok(square)
    };
    let response = timeout(deadline, exchange).await.context("the worker did not respond in time");
    request.end(response.flatten())
}

/// A master, active or not.
pub(crate) struct Master {
    id: String,
    registry: Client,
    /// The last list of members.
    members: Vec<Member>,
    /// Counts assignments, for round-robin selection of workers.
    rotation: usize,
    pub(crate) view: watch::Sender<View>,
    events: Events,
    network: NetworkFaults,
    traffic: Traffic,
    requests: Requests,
}

/// The state that observers see.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct View {
    /// `active` or `standby`.
    pub role: String,
    /// The epoch in which it is or was active.
    pub epoch: u64,
    /// Numbers received from the source.
    pub received: u64,
    /// Results that were reported.
    pub reported: u64,
    /// Results that were rejected, because another master had taken over.
    pub rejected: u64,
    /// The last result that was reported.
    pub last: Option<Square>,
    /// The role that the active master is waiting for, if no process with that role responds.
    #[serde(skip)]
    missing: Option<&'static str>,
}

impl View {
    /// Describes what the master is waiting for, and what the user can do about it.
    pub(crate) fn waiting(&self) -> Option<String> {
        let role = self.missing?;
        let start = advice::start("pipeline", &format!("pipeline-{role}"));
        Some(format!("waits for a {role} to respond; {start}"))
    }
}

impl Master {
    pub(crate) fn new(chassis: &Chassis, id: &str, registry: Client) -> Self {
        Self {
            id: id.to_owned(),
            registry,
            members: Vec::new(),
            rotation: 0,
            view: watch::Sender::default(),
            events: chassis.events.clone(),
            network: chassis.faults.network(),
            traffic: chassis.traffic.clone(),
            requests: Requests::new(&chassis.telemetry, "ensemble"),
        }
    }

    /// Works on one number after another while this is the active master. `granted_epoch` is the
    /// current epoch while it is active, and 0 otherwise. Returns after shutdown, with no number in
    /// progress.
    pub(crate) async fn work(
        mut self,
        granted_epoch: watch::Receiver<u64>,
        period: Duration,
        mut shutdown: Shutdown,
    ) -> anyhow::Result<()> {
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut epoch = 0;
        let mut last_index = 0;
        let mut is_active = false;
        loop {
            tokio::select! {
                biased;
                () = shutdown.requested() => return Ok(()),
                _ = ticks.tick() => (),
            }
            let granted = *granted_epoch.borrow();
            // After a rejected result, the list of members shows whether this master is still
            // active.
            if granted != epoch || (granted > 0 && !is_active) {
                let Ok(members) = self.registry.members().await else { continue };
                let is_elected =
                    members.iter().any(|member| member.id == self.id && member.epoch == granted);
                // No master of an earlier epoch can add a result any more.
                let Ok(index) = self.registry.last_index().await else { continue };
                last_index = index;
                if is_active && granted == 0 {
                    self.events
                        .publish(&format!("steps down, because its epoch {epoch} has ended"));
                }
                epoch = granted;
                is_active = granted > 0 && is_elected;
                if is_active {
                    self.events
                        .publish(&format!("resumes after result {last_index}, in epoch {epoch}"));
                }
            }
            if is_active && let Some((number, span, attempt)) = self.receive(epoch).await {
                let processing = self.process(number, epoch, last_index + 1, attempt);
                is_active = processing.instrument(span).await;
                last_index += 1;
            }
            let role = if is_active { "active" } else { "standby" };
            self.view.send_modify(|view| {
                view.role = role.to_owned();
                view.epoch = epoch;
            });
            if !is_active {
                self.set_missing(None);
            }
        }
    }

    /// Takes a number from the first source that sends one. The registry must first confirm the
    /// epoch, because a master that was replaced would lose the number. Also returns the root span
    /// of the number's trace, and its measurement.
    async fn receive(&mut self, epoch: u64) -> Option<(BigInt, tracing::Span, ServedRequest)> {
        let started = SystemTime::now();
        let mut poll = self.requests.start(SQUARE);
        if let Err(error) = self.update_members().await {
            let span = start_trace(info_span!(SQUARE));
            span.in_scope(|| self.registry.trace_failed_poll(started, &error));
            fail(poll, &span, "the registry did not respond");
            return None;
        }
        // Only a failed poll counts, because there may be nothing to do.
        poll.discard();
        self.members.iter().find(|member| member.id == self.id && member.epoch == epoch)?;
        if self.have_all_failed("source") {
            let span = start_trace(info_span!(SQUARE));
            span.in_scope(|| self.trace_skipped("source", RECEIVE));
            fail(self.requests.start(SQUARE), &span, "every source has failed");
        }
        for source in self.find("source") {
            let attempt = self.requests.start(SQUARE);
            let span = start_trace(info_span!(SQUARE));
            let server = Server::from(&source);
            let receiving = self.exchange(receive(&server, None, IO_TIMEOUT));
            match receiving.instrument(span.clone()).await {
                Ok(number) => {
                    self.traffic.to(&source.id).count();
                    self.view.send_modify(|view| view.received += 1);
                    self.set_missing(None);
                    return Some((number, span, attempt));
                }
                Err(error) => {
                    fail(attempt, &span, "the source sent no number");
                    warn!(source.id, %error, "cannot get a number from the source");
                }
            }
        }
        self.set_missing(Some("source"));
        None
    }

    /// Gets the square of a number from a worker and reports it. Returns false if the registry
    /// rejects it, because another master is active.
    async fn process(
        &mut self,
        number: BigInt,
        epoch: u64,
        index: u64,
        mut attempt: ServedRequest,
    ) -> bool {
        let (worker, square) = self.square(&number, &mut attempt).await;
        let number = number.to_string();
        let square = square.to_string();
        let master = self.id.clone();
        let result = Square { index, number, square, worker, master, epoch };
        loop {
            self.traffic.to("registry").count();
            match self.registry.report(&result).await {
                Ok(()) => break,
                Err(CallError::Unreachable(reason)) => {
                    warn!(reason, "cannot report the result; retrying");
                    self.retry(&mut attempt);
                }
                Err(CallError::Rejected(status)) => {
                    let reason = status.message();
                    Span::current()
                        .fail_as("FAILED_PRECONDITION", "the registry rejected the result");
                    attempt.fail("FENCED", reason);
                    self.events.publish(&format!("rejected {}²: {reason}", result.number));
                    self.view.send_modify(|view| view.rejected += 1);
                    return false;
                }
            }
        }
        attempt.succeed();
        log_limited!(INFO, "results", "{result}");
        self.view.send_modify(|view| {
            view.reported += 1;
            view.last = Some(result);
        });
        true
    }

    /// Assigns a number to one worker after another until one responds. A worker that times out
    /// still gets later numbers, because only the registry decides which processes have failed.
    async fn square(&mut self, number: &BigInt, attempt: &mut ServedRequest) -> (String, BigInt) {
        if self.have_all_failed("worker") {
            self.trace_skipped("worker", ASSIGN);
        }
        let mut first_failed = None;
        loop {
            for worker in self.find("worker") {
                self.rotation += 1;
                self.traffic.to(&worker.id).count();
                let server = Server::from(&worker);
                match self.exchange(assign(&server, number, WORKER_TIMEOUT)).await {
                    Ok(square) => {
                        if let Some(failed) = first_failed {
                            self.events.publish(&format!(
                                "has retried {number}² on {}, because {failed} did not respond",
                                worker.id
                            ));
                        }
                        self.set_missing(None);
                        return (worker.id, square);
                    }
                    Err(error) => {
                        warn!(worker.id, %error, "the worker failed; trying the next one");
                        first_failed.get_or_insert(worker.id);
                    }
                }
            }
            self.set_missing(Some("worker"));
            // It is not an error if no worker has started yet.
            if self.with_role("worker").next().is_some() {
                self.retry(attempt);
            }
            sleep(RETRY_DELAY).await;
            // While the registry does not respond, the last list is good enough.
            let _ = Span::unsampled().scope(self.update_members()).await;
        }
    }

    /// Counts an attempt as failed and starts the next, so that a stuck master reports errors.
    fn retry(&self, attempt: &mut ServedRequest) {
        let failed = std::mem::replace(attempt, self.requests.start(SQUARE));
        failed.fail("UNAVAILABLE", "no process responded");
    }

    /// Polls the registry. It forgets failed members, so the master keeps those that have no
    /// replacement, and can still say what it is waiting for.
    async fn update_members(&mut self) -> Result<(), CallError> {
        let members = self.registry.members().await?;
        self.members.retain(|old| {
            let is_needed = matches!(&*old.role, "source" | "worker");
            is_needed
                && old.state == State::Failed
                && members.iter().all(|new| new.role != old.role)
        });
        self.members.extend(members);
        Ok(())
    }

    fn with_role(&self, role: &str) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| member.role == role)
    }

    fn have_all_failed(&self, role: &str) -> bool {
        self.with_role(role).map(|member| member.state).min() == Some(State::Failed)
    }

    /// Adds a failed span to the current trace for each member of a role.
    fn trace_skipped(&self, role: &str, method: &'static str) {
        for member in self.with_role(role).take(SKIPPED_LIMIT) {
            let reason = format!("skipped {}, whose heartbeats have stopped", member.instance());
            Server::from(member).start_request(method).fail("UNAVAILABLE", &reason);
        }
    }

    fn set_missing(&self, role: Option<&'static str>) {
        self.view.send_modify(|view| view.missing = role);
    }

    /// Passes a request and its response through the injected faults of this process.
    async fn exchange<A>(&self, exchange: impl Future<Output = A>) -> A {
        self.network.transmit(Flow::Outgoing).await;
        let response = exchange.await;
        self.network.transmit(Flow::Incoming).await;
        response
    }

    /// The members of a role that have not failed. The list is rotated for round-robin selection.
    fn find(&self, role: &str) -> Vec<Member> {
        let found = self.with_role(role).filter(|member| member.state != State::Failed);
        let mut found = found.cloned().collect::<Vec<_>>();
        let rotation = self.rotation % found.len().max(1);
        found.rotate_left(rotation);
        found
    }
}

/// Records that the master could not get a number.
fn fail(attempt: ServedRequest, root: &tracing::Span, reason: &str) {
    Span::of(root).fail_as("UNAVAILABLE", reason);
    attempt.fail("UNAVAILABLE", reason);
}
