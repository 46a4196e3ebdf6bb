//! A master and its workers with their default settings, and a bare tonic client.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;
use proto::ensemble::tasks::v1 as pb;
use proto::ensemble::tasks::v1::task_service_client::TaskServiceClient;
use tempfile::TempDir;
use testing::bench::process::{POLL_INTERVAL, Process, free_address_list, free_addresses};
use tonic::transport::{Channel, Endpoint};

/// Longer than anything here takes.
const DEADLINE: Duration = Duration::from_secs(120);
/// Each poll of the queue takes CPU time from the workers.
const QUEUE_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Cluster {
    pub(super) directory: TempDir,
    pub(super) processes: Vec<Process>,
    /// The address of the master.
    pub(super) address: SocketAddr,
    pub(super) worker_addresses: Vec<SocketAddr>,
    pub(super) client: TaskServiceClient<Channel>,
}

impl Cluster {
    pub(super) fn directory() -> anyhow::Result<TempDir> {
        let directory = env!("CARGO_TARGET_TMPDIR");
        Ok(tempfile::Builder::new().prefix("bench-tasks-").tempdir_in(directory)?)
    }

    /// Starts a master on the database in this directory, and this many workers.
    pub(super) async fn start(directory: TempDir, workers: usize) -> anyhow::Result<Self> {
        let database = directory.path().join("tasks.db");
        Self::start_on(database.as_os_str(), directory, workers).await
    }

    /// The same with another value of `TASKS_DATABASE`.
    pub(super) async fn start_on(
        database: &OsStr,
        directory: TempDir,
        workers: usize,
    ) -> anyhow::Result<Self> {
        let [address, rest_address] = free_addresses();
        let mut command = Command::new(env!("CARGO_BIN_EXE_task-master"));
        command
            .env_clear()
            .env("ENSEMBLE_EXIT_WITH_PARENT", "on")
            .env("TASKS_ADDRESS", address.to_string());
        command.env("TASKS_REST_ADDRESS", rest_address.to_string());
        command.env("TASKS_DATABASE", database);
        let mut master = Process::start("task-master", command)?;
        master.serving(address, POLL_INTERVAL).await?;
        let mut processes = vec![master];
        let worker_addresses = free_address_list(workers);
        for (number, &worker_address) in (1..).zip(&worker_addresses) {
            let mut command = Command::new(env!("CARGO_BIN_EXE_task-worker"));
            command
                .env_clear()
                .env("ENSEMBLE_EXIT_WITH_PARENT", "on")
                .env("TASKS_ID", format!("{}-{number}", address.port()));
            command.env("TASKS_ADDRESS", worker_address.to_string());
            command.env("TASKS_MASTERS", address.to_string());
            command.env("TMPDIR", directory.path());
            let mut worker = Process::start("task-worker", command)?;
            worker.serving(worker_address, POLL_INTERVAL).await?;
            processes.push(worker);
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true);
        let client = TaskServiceClient::new(endpoint.connect_lazy());
        let cluster = Self { directory, processes, address, worker_addresses, client };
        cluster.until_connected(workers).await?;
        Ok(cluster)
    }

    async fn until_connected(&self, workers: usize) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let mut client = self.client.clone();
            let known = client.list_workers(pb::ListWorkersRequest {}).await?.into_inner();
            // Workers that were killed stay until their leases expire.
            if known.workers.len() >= workers {
                return Ok(());
            }
            ensure!(started.elapsed() < DEADLINE, "the workers do not find the master");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills the processes, and starts others on the same database.
    pub(super) async fn restart(self, workers: usize) -> anyhow::Result<Self> {
        let Self { directory, processes, .. } = self;
        drop(processes);
        Self::start(directory, workers).await
    }

    /// Waits until there are no tasks in this state.
    pub(super) async fn until_none(&self, state: pb::State) -> anyhow::Result<()> {
        let filter = Some(pb::Filter { state: state.into(), ..pb::Filter::default() });
        let mut client = self.client.clone();
        let started = Instant::now();
        loop {
            let request = pb::ListRequest { filter: filter.clone(), before: 0, limit: 1 };
            if client.list(request).await?.into_inner().tasks.is_empty() {
                return Ok(());
            }
            ensure!(started.elapsed() < DEADLINE, "the tasks do not end");
            tokio::time::sleep(QUEUE_INTERVAL).await;
        }
    }
}

/// A submission of a command for the shell.
pub(super) fn shell_command(command: &str) -> pb::SubmitRequest {
    pb::SubmitRequest { spec: Some(pb::Spec { command: command.into(), ..pb::Spec::default() }) }
}
