//! One client of a workload: it invokes operations at a steady rate and records them in the
//! history.

use std::any::Any;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chassis::client::channel::Connector;
use command::watch::view;
use command::{Failure, Frontend, Node};
use history::{History, Outcome};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, timeout};

use crate::recorder::Recorder;

/// How long a client waits at its start for nodes that do not respond.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// One client of the system under test.
pub struct Client {
    /// Its number. The first client has number 0.
    pub number: u64,
    /// The source of all its random choices, so that the seed determines them.
    pub random: StdRng,
    /// The only node that it knows, if it times that node during a slow fault.
    pub(crate) only_node: Option<Node>,
    frontend: Arc<dyn Frontend>,
    recorder: Arc<Recorder>,
    interval: Interval,
    is_stopped: watch::Receiver<bool>,
}

/// An operation without an outcome yet. Dropping it records that the outcome is unknown.
#[must_use]
pub struct PendingOperation {
    recorder: Arc<Recorder>,
    index: Option<usize>,
}

impl Client {
    pub(crate) fn new(
        number: u64,
        mut random: StdRng,
        frontend: Arc<dyn Frontend>,
        recorder: Arc<Recorder>,
        period: Duration,
        is_stopped: watch::Receiver<bool>,
    ) -> Self {
        // Random offsets keep the clients from sending all at once.
        let first = Instant::now() + random.random_range(Duration::ZERO..=period);
        let mut interval = interval_at(first, period);
        // After an outage, a client does not send everything that it has missed.
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { number, random, only_node: None, frontend, recorder, interval, is_stopped }
    }

    /// Creates another client with an unused number, for work that runs at the same time as that of
    /// this one. A workload can then have several kinds of clients, however few the user chooses.
    pub fn fork(&mut self) -> Self {
        let number = self.recorder.new_client();
        let random = StdRng::from_rng(&mut self.random);
        let frontend = self.frontend.clone();
        let recorder = self.recorder.clone();
        let period = self.interval.period();
        let is_stopped = self.is_stopped.clone();
        Self::new(number, random, frontend, recorder, period, is_stopped)
    }

    /// Waits until the next operation is due. Returns false when the client has to stop.
    pub async fn next(&mut self) -> bool {
        tokio::select! {
            biased;
            _ = self.is_stopped.wait_for(|is_stopped| *is_stopped) => false,
            _ = self.interval.tick() => true,
        }
    }

    /// Waits for something that may never happen, such as the next event of a watch. Returns `None`
    /// when the client has to stop.
    pub async fn wait_for<T>(&mut self, event: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.is_stopped.wait_for(|is_stopped| *is_stopped) => None,
            event = event => Some(event),
        }
    }

    /// Records the invocation of an operation.
    pub fn begin(&self, name: &'static str, input: impl Serialize) -> PendingOperation {
        let index = self.recorder.begin(self.number, name, json(input));
        PendingOperation { recorder: self.recorder.clone(), index: Some(index) }
    }

    /// An id that all clients of this run share, and no other run has. Use it in the names of keys
    /// and files, because the system may still store those of an earlier run.
    pub fn run(&self) -> &str {
        &self.recorder.run
    }

    /// Leaves a value, such as an open stream, for [`Workload::finish`](crate::Workload::finish).
    pub fn leave(&self, value: impl Any + Send) {
        *self.recorder.left.lock().expect("not poisoned") = Some(Box::new(value));
    }

    /// Takes the value that a client of this run has left.
    pub fn take_left<T: Any>(&self) -> Option<T> {
        let left = self.recorder.left.lock().expect("not poisoned").take()?;
        left.downcast().ok().map(|value| *value)
    }

    /// The operations of all clients so far, so that [`Workload::finish`](crate::Workload::finish)
    /// knows what to read.
    pub fn history(&self) -> History {
        self.recorder.history()
    }

    /// The nodes of a role such as `chord-node`, or of all roles of a system such as `raft`. The
    /// extra clients that time the healthy nodes during a slow fault see only one node each.
    pub fn nodes(&self, role: &str) -> Vec<Node> {
        let mut nodes = self.frontend.nodes(role);
        nodes.retain(|node| self.only_node.as_ref().is_none_or(|only| only == node));
        nodes
    }

    /// The addresses of a role's nodes, as `host:port`, rotated so that clients start at different
    /// nodes.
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
    /// A node does not respond for a long time, or no node has such a port.
    pub async fn other_addresses(&self, role: &str, field: &str) -> Result<Vec<String>, Failure> {
        let mut addresses = Vec::new();
        for Node { address, service, .. } in self.nodes(role) {
            let timed_out = |_| Failure::new(format!("{service} did not respond")).unreachable();
            let view = async {
                loop {
                    match view(self.connector(), address.clone(), self.deadline()).await {
                        Ok(view) => return view,
                        // The first fault may already have begun.
                        Err(_) => sleep(RETRY_INTERVAL).await,
                    }
                }
            };
            let view = timeout(START_TIMEOUT, view).await.map_err(timed_out)?;
            let host = address.rsplit_once(':').map_or("", |(host, _)| host);
            addresses.extend(view[field].as_u64().map(|port| format!("{host}:{port}")));
        }
        if addresses.is_empty() {
            Err(Failure::new(format!("no {role} process reports its {field}")))
        } else {
            Ok(addresses)
        }
    }

    /// Makes connections, with the certificates that the nodes expect.
    pub fn connector(&self) -> Connector {
        self.frontend.connector().clone()
    }

    /// The nodes and the settings of the system under test.
    pub fn frontend(&self) -> &dyn Frontend {
        &*self.frontend
    }

    /// Whether the nemesis adds and removes nodes in this run.
    pub fn is_size_changing(&self) -> bool {
        self.recorder.is_size_changing
    }

    /// Whether the test is timing requests for a slow fault or a burst. Meanwhile, a client must
    /// not begin anything that holds up the others or undoes the fault, such as a leadership
    /// transfer.
    pub fn is_measuring_latency(&self) -> bool {
        self.recorder.is_measuring_latency.load(Ordering::Relaxed)
    }

    /// The time since the test began.
    pub fn elapsed(&self) -> Duration {
        Duration::from_micros(self.recorder.elapsed_us())
    }

    /// How long one operation may take, retries included. It is shorter than most outages, so that
    /// some outcomes are unknown.
    pub fn deadline(&self) -> Duration {
        self.frontend.deadline()
    }

    /// Prepares an `ensemble` process that uses the system under test, as a user would start it.
    ///
    /// # Errors
    ///
    /// The test does not run in the command line.
    pub fn ensemble(&self) -> Result<Command, Failure> {
        Ok(self.frontend.ensemble()?)
    }

    /// A setting of the nodes, such as a token that they require.
    pub fn setting(&self, name: &str) -> Option<String> {
        self.frontend.setting(name)
    }
}

impl PendingOperation {
    /// Records that the operation succeeded with this response.
    pub fn succeeded(self, response: impl Serialize) {
        self.end(Outcome::Succeeded(json(response)));
    }

    /// Records that the operation failed and certainly had no effect.
    pub fn failed(self, reason: impl ToString) {
        self.end(Outcome::Failed(reason.to_string()));
    }

    /// Records that the operation may have taken effect, or may still do so.
    pub fn unknown(self, reason: impl ToString) {
        self.end(Outcome::Unknown(reason.to_string()));
    }

    fn end(mut self, outcome: Outcome) {
        if let Some(index) = self.index.take() {
            self.recorder.end(index, outcome);
        }
    }
}

impl Drop for PendingOperation {
    fn drop(&mut self) {
        if let Some(index) = self.index.take() {
            self.recorder.end(index, Outcome::Unknown("the client stopped waiting".to_owned()));
        }
    }
}

fn json(value: impl Serialize) -> Value {
    serde_json::to_value(value).expect("inputs and responses serialize to JSON")
}
