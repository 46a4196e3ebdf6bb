//! Clients that call a system until they are stopped.

use std::sync::Arc;
use std::time::Duration;

use command::{Failure, Frontend};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::Workload;
use crate::client::Client;
use crate::history::{History, Recorder};

/// The time for the last calls, beyond the deadline of a call.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for the work of [`Workload::finish`].
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The clients of a workload, which call a system until [`Load::end`].
pub struct Load {
    pub(crate) recorder: Arc<Recorder>,
    frontend: Arc<dyn Frontend>,
    clients: JoinSet<Result<(), Failure>>,
    over: watch::Sender<bool>,
    /// The client that does the work of [`Workload::finish`].
    last: Client,
}

impl Load {
    /// Starts clients that make one call per `period`.
    pub fn start(
        workload: &Workload,
        frontend: Arc<dyn Frontend>,
        seed: u64,
        clients: u64,
        period: Duration,
    ) -> Self {
        let recorder = Arc::new(Recorder::new(Instant::now()));
        let (over, is_over) = watch::channel(false);
        let mut random = StdRng::seed_from_u64(seed);
        let mut client = |number| {
            let random = StdRng::seed_from_u64(random.random());
            let (frontend, recorder) = (frontend.clone(), recorder.clone());
            Client::new(number, random, frontend, recorder, period, is_over.clone())
        };
        let mut running = JoinSet::new();
        for number in 0..clients {
            running.spawn((workload.client)(client(number)));
        }
        let last = client(clients);
        Self { recorder, frontend, clients: running, over, last }
    }

    /// Waits until this many calls that begin from now on have succeeded.
    pub async fn progress(&self, calls: usize) {
        let since = self.recorder.elapsed_us();
        while self.recorder.count(since).1 < calls {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a client fails. Clients end only when they are stopped.
    pub(crate) async fn failure(&mut self) -> Failure {
        match self.clients.join_next().await {
            Some(Ok(Err(failure))) => failure,
            Some(Err(error)) => Failure::new(format!("a client failed: {error}")),
            Some(Ok(Ok(()))) | None => Failure::new("a client ended too early"),
        }
    }

    /// Stops the clients, does the final work of the workload, and returns the history.
    pub async fn end(mut self, workload: &Workload) -> Result<History, Failure> {
        self.over.send_replace(true);
        let all = async { while self.clients.join_next().await.is_some() {} };
        // The outcome of calls that take longer is unknown.
        let _ = timeout(self.frontend.deadline() + STOP_TIMEOUT, all).await;
        self.clients.shutdown().await;
        if let Some(finish) = workload.finish {
            self.over.send_replace(false);
            let late = |_| Failure::new("the last calls after the faults take too long");
            timeout(FINISH_TIMEOUT, finish(self.last)).await.map_err(late)??;
        }
        Ok(self.recorder.take())
    }
}
