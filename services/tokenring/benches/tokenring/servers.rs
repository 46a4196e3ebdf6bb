//! Starts the nodes of our ring, or Redis.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use testing::bench::process::{POLL_INTERVAL, Process, START_DEADLINE, command, free_address_list};

use crate::Cli;
use crate::clients::{LockClient, Redis, Ring};

pub(crate) const NODES: usize = 5;

/// The implementation of the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// This many nodes with their default settings.
    Ring(usize),
    /// One server that syncs its file after every write.
    Redis,
}

impl Kind {
    /// Connects a client; those of our ring use its nodes in turn.
    pub(crate) async fn connect(
        self,
        servers: &[SocketAddr],
        client: usize,
    ) -> anyhow::Result<LockClient> {
        let address = servers[client % servers.len()];
        Ok(match self {
            Self::Ring(_) => LockClient::Ring(Ring::connect(address).await?),
            Self::Redis => LockClient::Redis(Redis::connect(address, client).await?),
        })
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ring(_) => "ours",
            Self::Redis => "Redis",
        }
    }
}

/// The servers of one kind. Dropping this kills them and removes their data.
pub(crate) struct Servers {
    pub(crate) kind: Kind,
    /// Declared before the directory, so that they are killed before it is removed.
    pub(crate) processes: Vec<Process>,
    pub(crate) addresses: Vec<SocketAddr>,
    directory: TempDir,
}

impl Servers {
    /// Starts the servers, and waits until the lock works.
    pub(crate) async fn start(cli: &Cli, kind: Kind) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("bench-tokenring-").tempdir_in(&cli.data);
        let directory =
            directory.with_context(|| format!("creating a directory in {}", cli.data.display()))?;
        let size = if let Kind::Ring(size) = kind { size } else { 1 };
        let processes = Vec::new();
        let addresses = free_address_list(size);
        let mut servers = Self { kind, processes, addresses, directory };
        match kind {
            Kind::Ring(_) => {
                for node in 0..size {
                    servers.processes.push(servers.start_node(node)?);
                }
            }
            Kind::Redis => servers.processes.push(servers.redis(&cli.redis)?),
        }
        servers.ready().await?;
        Ok(servers)
    }

    async fn ready(&mut self) -> anyhow::Result<()> {
        for index in 0..self.processes.len() {
            self.processes[index].listening(self.addresses[index]).await?;
        }
        let started = Instant::now();
        loop {
            let locked =
                async { self.kind.connect(&self.addresses, 0).await?.lock_and_unlock().await };
            match tokio::time::timeout(Duration::from_secs(5), locked).await {
                Ok(Ok(())) => return Ok(()),
                failed => {
                    let name = self.kind.name();
                    ensure!(started.elapsed() < START_DEADLINE, "{name}: no lock: {failed:?}");
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.processes[node].kill_and_wait();
        self.processes[node] = self.start_node(node)?;
        self.ready().await
    }

    fn start_node(&self, node: usize) -> anyhow::Result<Process> {
        let machines = (1..).zip(&self.addresses).map(|(id, address)| format!("l{id}={address}"));
        let mut command = command(env!("CARGO_BIN_EXE_tokenring-node"));
        command
            .env("TOKENRING_ID", format!("l{}", node + 1))
            .env("TOKENRING_MACHINES", machines.collect::<Vec<_>>().join(","))
            .env("TOKENRING_DIRECTORY", self.directory.path());
        Process::start(format!("node {}", node + 1), command)
    }

    fn redis(&self, program: &Path) -> anyhow::Result<Process> {
        let mut command = command(program);
        command.args(["--appendonly", "yes", "--appendfsync", "always", "--save", ""]);
        command.arg("--dir").arg(self.directory.path());
        command.args(["--port", &self.addresses[0].port().to_string(), "--bind", "127.0.0.1"]);
        Process::start("Redis", command)
    }
}
