//! Part 3, the master: it takes a number from the source, assigns it to a worker, and reports the
//! result. It handles one number at a time, so a crash loses at most one.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use chassis::client::CallError;
use chassis::clock::timeout;
use chassis::telemetry::{SentRequest, Span, start_trace};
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
use crate::traces::{ASSIGN, PROTOCOL};
use crate::{IO_TIMEOUT, Member, Server, Square, State};

/// How long a worker may take before the next one gets the number.
const WORKER_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before a retry, after all workers have failed to respond.
const RETRY_DELAY: Duration = Duration::from_millis(200);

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
    let request = SentRequest::to(&worker.address, PROTOCOL, ASSIGN);
    let exchange = async {
        let mut stream = TcpStream::connect(&worker.address).await?;
        let task = format!("{number}{}\n", request.line_suffix(worker.accepts_context));
        stream.write_all(task.as_bytes()).await?;
        // The limit leaves room for an error message.
        read_number(stream, 2 * task.len() + 1024).await
    };
    let response = timeout(deadline, exchange).await.context("the worker did not respond in time");
    let square = request.end(response.flatten())?;
    let is_square = (number % PRIME).pow(2) % PRIME == &square % PRIME;
    ensure!(
        is_square,
        "the response {:.40} is not the number's square; check that this is a worker's address",
        square.to_string()
    );
    Ok(square)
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
        Some(format!("waits for a {role} to respond; {}", advice::start("pipeline")))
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
            if is_active && let Some((number, span)) = self.receive(epoch).await {
                is_active = self.process(number, epoch, last_index + 1).instrument(span).await;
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
    /// of the number's trace.
    async fn receive(&mut self, epoch: u64) -> Option<(BigInt, tracing::Span)> {
        self.members = self.registry.members().await.ok()?;
        self.members.iter().find(|member| member.id == self.id && member.epoch == epoch)?;
        for source in self.find("source") {
            let span = start_trace(info_span!("square"));
            let server = Server::from(&source);
            let receiving = self.exchange(receive(&server, None, IO_TIMEOUT));
            match receiving.instrument(span.clone()).await {
                Ok(number) => {
                    self.traffic.to(&source.id).count();
                    self.view.send_modify(|view| view.received += 1);
                    self.set_missing(None);
                    return Some((number, span));
                }
                Err(error) => {
                    Span::of(&span).fail("the source sent no number".to_owned());
                    warn!(source.id, %error, "cannot get a number from the source");
                }
            }
        }
        self.set_missing(Some("source"));
        None
    }

    /// Gets the square of a number from a worker and reports it. Returns false if the registry
    /// rejects it, because another master is active.
    async fn process(&mut self, number: BigInt, epoch: u64, index: u64) -> bool {
        let (worker, square) = self.square(&number).await;
        let number = number.to_string();
        let square = square.to_string();
        let master = self.id.clone();
        let result = Square { index, number, square, worker, master, epoch };
        loop {
            self.traffic.to("registry").count();
            match self.registry.report(&result).await {
                Ok(()) => break,
                Err(CallError::Unreachable(reason)) => {
                    warn!(reason, "cannot report the result; retrying")
                }
                Err(CallError::Rejected(status)) => {
                    let reason = status.message();
                    Span::current().fail("the registry rejected the result".to_owned());
                    self.events.publish(&format!("{}² is rejected: {reason}", result.number));
                    self.view.send_modify(|view| view.rejected += 1);
                    return false;
                }
            }
        }
        log_limited!(INFO, "results", "{result}");
        self.view.send_modify(|view| {
            view.reported += 1;
            view.last = Some(result);
        });
        true
    }

    /// Assigns a number to one worker after another until one responds. A worker that times out
    /// still gets later numbers, because only the registry decides which processes have failed.
    async fn square(&mut self, number: &BigInt) -> (String, BigInt) {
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
            sleep(RETRY_DELAY).await;
            // While the registry does not respond, the last list is good enough.
            if let Ok(members) = Span::unsampled().scope(self.registry.members()).await {
                self.members = members;
            }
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
        let matches = |member: &&Member| member.role == role && member.state != State::Failed;
        let mut found = self.members.iter().filter(matches).cloned().collect::<Vec<_>>();
        let rotation = self.rotation % found.len().max(1);
        found.rotate_left(rotation);
        found
    }
}
