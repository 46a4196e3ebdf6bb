//! One client of a system: it calls at a steady rate and records what it did.

use std::sync::Arc;
use std::time::Duration;

use chassis::client::channel::Connector;
use command::watch::view;
use command::{Failure, Frontend, Node};
use rand::Rng as _;
use rand::rngs::StdRng;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, timeout};

use crate::history::{History, Outcome, Recorder};

/// How long a client waits at its start for nodes that do not answer.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// One client of the system that is tested.
pub struct Client {
    /// Its number. The first client has number 0.
    pub number: u64,
    /// The source of all its decisions, so that a seed repeats them.
    pub random: StdRng,
    frontend: Arc<dyn Frontend>,
    recorder: Arc<Recorder>,
    pace: Interval,
    is_over: watch::Receiver<bool>,
}

/// A call without an outcome yet. Dropping it records that the outcome is unknown.
#[must_use]
pub struct CallInProgress {
    recorder: Arc<Recorder>,
    place: Option<usize>,
}

impl Client {
    pub(crate) fn new(
        number: u64,
        mut random: StdRng,
        frontend: Arc<dyn Frontend>,
        recorder: Arc<Recorder>,
        period: Duration,
        is_over: watch::Receiver<bool>,
    ) -> Self {
        // Clients take turns instead of calling all at once.
        let first = Instant::now() + random.random_range(Duration::ZERO..=period);
        let mut pace = interval_at(first, period);
        // After an outage, a client does not send everything that it has missed.
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { number, random, frontend, recorder, pace, is_over }
    }

    /// Waits until the next call is due. Returns false when the client has to stop.
    pub async fn next(&mut self) -> bool {
        tokio::select! {
            biased;
            _ = self.is_over.wait_for(|is_over| *is_over) => false,
            _ = self.pace.tick() => true,
        }
    }

    /// Waits for something that may never happen, such as the next event of a watch. Returns `None`
    /// when the client has to stop.
    pub async fn wait_for<T>(&mut self, event: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.is_over.wait_for(|is_over| *is_over) => None,
            event = event => Some(event),
        }
    }

    /// Records that a call begins now.
    pub fn begin(&self, operation: &'static str, input: impl Serialize) -> CallInProgress {
        let place = self.recorder.begin(self.number, operation, json(input));
        CallInProgress { recorder: self.recorder.clone(), place }
    }

    /// A name that all clients of this proof share, and no other proof has. Use it in the names of
    /// keys and files, because the system may hold those of an earlier proof.
    pub fn run(&self) -> &str {
        &self.recorder.run
    }

    /// The calls of all clients so far, so that [`Workload::finish`](crate::Workload::finish) knows
    /// what to read.
    pub fn history(&self) -> History {
        self.recorder.history()
    }

    /// The nodes of a role such as `chord-node`, or of all roles of a system such as `raft`.
    pub fn nodes(&self, role: &str) -> Vec<Node> {
        self.frontend.nodes(role)
    }

    /// The addresses of these nodes, as `host:port`. The clients begin at different nodes.
    pub fn addresses(&self, role: &str) -> Vec<String> {
        let mut nodes = self.nodes(role);
        let first = self.number as usize % nodes.len().max(1);
        nodes.rotate_left(first);
        nodes.into_iter().map(|node| node.address).collect()
    }

    /// The addresses of a port that does not speak gRPC, of all nodes of a role that have one. A
    /// node shows the port in this field of its view.
    ///
    /// # Errors
    ///
    /// A node does not answer for a long time, or none has such a port.
    pub async fn other_addresses(&self, role: &str, field: &str) -> Result<Vec<String>, Failure> {
        let mut addresses = Vec::new();
        for Node { address, service, .. } in self.nodes(role) {
            let late = |_| Failure::new(format!("{service} does not answer")).unreachable();
            let view = async {
                loop {
                    let shown = view(self.connector(), address.clone(), self.deadline()).await;
                    match shown {
                        Ok(view) => return view,
                        // The first fault may already have begun.
                        Err(_) => sleep(RETRY_INTERVAL).await,
                    }
                }
            };
            let view = timeout(START_TIMEOUT, view).await.map_err(late)?;
            let host = address.rsplit_once(':').map_or("", |(host, _)| host);
            addresses.extend(view[field].as_u64().map(|port| format!("{host}:{port}")));
        }
        match addresses.is_empty() {
            true => Err(Failure::new(format!("no node of {role} shows a {field}"))),
            false => Ok(addresses),
        }
    }

    /// Makes connections, with the certificates that the nodes expect.
    pub fn connector(&self) -> Connector {
        self.frontend.connector().clone()
    }

    /// How long one call may take, retries included. It is shorter than most outages, so that
    /// some outcomes are unknown.
    pub fn deadline(&self) -> Duration {
        self.frontend.deadline()
    }

    /// A variable of the nodes, such as a token that they demand.
    pub fn setting(&self, name: &str) -> Option<String> {
        self.frontend.setting(name)
    }
}

impl CallInProgress {
    /// The call succeeded with this answer.
    pub fn answered(self, answer: impl Serialize) {
        self.end(Outcome::Answered(json(answer)));
    }

    /// The call failed and certainly had no effect.
    pub fn failed(self, reason: impl ToString) {
        self.end(Outcome::Failed(reason.to_string()));
    }

    /// The call may have taken effect, or may still do so.
    pub fn unknown(self, reason: impl ToString) {
        self.end(Outcome::Unknown(reason.to_string()));
    }

    fn end(mut self, outcome: Outcome) {
        if let Some(place) = self.place.take() {
            self.recorder.end(place, outcome);
        }
    }
}

impl Drop for CallInProgress {
    fn drop(&mut self) {
        if let Some(place) = self.place.take() {
            self.recorder.end(place, Outcome::Unknown("the client stopped waiting".to_owned()));
        }
    }
}

fn json(value: impl Serialize) -> Value {
    serde_json::to_value(value).expect("inputs and answers serialize to JSON")
}
