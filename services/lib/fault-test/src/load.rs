//! Runs the clients of a workload until they are stopped.

use std::sync::Arc;
use std::time::Duration;

use command::{Failure, Frontend};
use history::History;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Workload;
use crate::client::Client;
use crate::recorder::Recorder;

/// The time for the last operations. It is long, because an operation that is cut off may violate
/// a guarantee of progress.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for the work of [`Workload::finish`].
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The clients of a workload, which run until [`Load::end`].
pub struct Load {
    pub(crate) recorder: Arc<Recorder>,
    frontend: Arc<dyn Frontend>,
    clients: JoinSet<Result<(), Failure>>,
    stop: watch::Sender<bool>,
    /// The client that does the work of [`Workload::finish`].
    final_client: Client,
}

impl Load {
    /// Starts clients that each invoke one operation per `period`.
    pub fn start(
        workload: &Workload,
        frontend: Arc<dyn Frontend>,
        seed: u64,
        clients: u64,
        period: Duration,
    ) -> Self {
        Self::start_with(Recorder::new(), workload, frontend, seed, clients, period)
    }

    pub(crate) fn start_with(
        recorder: Recorder,
        workload: &Workload,
        frontend: Arc<dyn Frontend>,
        seed: u64,
        clients: u64,
        period: Duration,
    ) -> Self {
        let recorder = Arc::new(recorder);
        let (stop, is_stopped) = watch::channel(false);
        let mut random = StdRng::seed_from_u64(seed);
        let mut client = || {
            let number = recorder.new_client();
            let random = StdRng::seed_from_u64(random.random());
            let frontend = frontend.clone();
            let recorder = recorder.clone();
            Client::new(number, random, frontend, recorder, period, is_stopped.clone())
        };
        // All clients have their numbers before the first one runs, because it may fork.
        let all: Vec<_> = (0..clients).map(|_| client()).collect();
        let final_client = client();
        let running = all.into_iter().map(workload.client).collect();
        Self { recorder, frontend, clients: running, stop, final_client }
    }

    /// Creates a client that does no work of the workload.
    pub(crate) fn idle_client(&mut self) -> Client {
        self.final_client.fork()
    }

    /// Waits until this many operations that begin from now on have succeeded.
    pub async fn progress(&self, operations: usize) {
        let since = self.recorder.elapsed_us();
        while self.recorder.count(since).1 < operations {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a client fails. A client that returns before it is stopped has failed too.
    pub(crate) async fn failure(&mut self) -> Failure {
        match self.clients.join_next().await {
            Some(Ok(Err(failure))) => failure,
            Some(Err(error)) => Failure::new(format!("a client failed: {error}")),
            Some(Ok(Ok(()))) | None => Failure::new("a client exited before the test ended"),
        }
    }

    /// Stops the clients, does the final work of the workload, and returns the history.
    pub async fn end(self, workload: &Workload) -> Result<History, Failure> {
        let (history, failure) = self.end_anyway(workload).await;
        failure.map_or(Ok(history), Err)
    }

    /// Like [`Self::end`], but returns the history even if the final work fails.
    pub(crate) async fn end_anyway(mut self, workload: &Workload) -> (History, Option<Failure>) {
        self.stop.send_replace(true);
        let mut failure = None;
        let all = async {
            while let Some(result) = self.clients.join_next().await {
                let panicked = |error| Err(Failure::new(format!("a client failed: {error}")));
                failure = failure.take().or(result.unwrap_or_else(panicked).err());
            }
        };
        if timeout(self.frontend.deadline() + STOP_TIMEOUT, all).await.is_err() {
            failure.get_or_insert(Failure::new("a client was still waiting after a minute"));
        }
        self.clients.shutdown().await;
        if let Some(finish) = workload.finish {
            self.stop.send_replace(false);
            let finished = timeout(FINISH_TIMEOUT, finish(self.final_client)).await;
            failure = failure.or(finished.unwrap_or_else(|_| Err(Failure::new("timed out"))).err());
        }
        (self.recorder.take(), failure)
    }
}
