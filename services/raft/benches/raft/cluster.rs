//! Nodes on loopback with their data on disk: ours, or etcd's.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use rustix::fs::statfs;
use tempfile::TempDir;
use testing::bench::process::{POLL_INTERVAL, Process, command, free_address_list, free_addresses};
use tokio::task::JoinSet;

use super::Cli;
use super::clients::{Clients, key};
use super::connection::{Connection, NodeStatus};

pub(super) const NODES: usize = 3;
pub(super) const ALL_NODES: [usize; NODES] = [0, 1, 2];

/// The time between two attempts to put while a node may be dead or without a leader. It grows to
/// a thirtieth of the wait, because the nodes hold every attempt.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(5);
/// The deadline for a first put, and for agreement on a leader.
const AGREEMENT_DEADLINE: Duration = Duration::from_secs(30);
const STATUS_DEADLINE: Duration = Duration::from_secs(1);

/// The types of Linux's file systems in memory: tmpfs and ramfs.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// The program that the nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `raft-node` with its default settings.
    Ours,
    /// etcd with its default settings, except for a larger quota.
    Etcd,
    /// etcd with our election timeout of 150 to 300 ms. Its heartbeat is 30 ms instead of our 50,
    /// because etcd demands five heartbeats per timeout.
    TunedEtcd,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ours => "ours",
            Self::Etcd => "etcd",
            Self::TunedEtcd => "etcd with our timeouts",
        }
    }
}

/// How clusters are started.
#[derive(Debug)]
pub(super) struct Setup {
    etcd: PathBuf,
    /// The directory of all nodes' data, which is removed at the end.
    data: TempDir,
}

impl Setup {
    pub(super) fn new(cli: &Cli) -> anyhow::Result<Self> {
        let path = cli.data.display();
        let kind = statfs(&cli.data).with_context(|| format!("checking {path}"))?.f_type as u32;
        ensure!(
            !IN_MEMORY.contains(&kind),
            "{path} is in memory; set --data to a directory on a disk"
        );
        let data = tempfile::Builder::new().prefix("bench-raft-").tempdir_in(&cli.data);
        let data = data.with_context(|| format!("creating a directory in {path}"))?;
        Ok(Self { etcd: cli.etcd.clone(), data })
    }
}

/// The nodes. Dropping this kills them and removes their data.
#[derive(Debug)]
pub(super) struct Cluster<'a> {
    pub(super) kind: Kind,
    setup: &'a Setup,
    /// Declared before the directory, so that the nodes are killed before it is removed.
    pub(super) processes: Vec<Process>,
    /// Where the nodes serve clients.
    pub(super) addresses: Vec<SocketAddr>,
    /// Where nodes of etcd serve each other.
    peers: Vec<SocketAddr>,
    connections: Vec<Connection>,
    /// How much longer each sync of a node takes, in milliseconds.
    delays_ms: Vec<u64>,
    directory: TempDir,
}

impl<'a> Cluster<'a> {
    /// Starts three empty nodes, and waits until they agree. Returns the time until the first put
    /// was acknowledged.
    pub(super) async fn start(setup: &'a Setup, kind: Kind) -> anyhow::Result<(Self, Duration)> {
        Self::start_with(setup, kind, NODES).await
    }

    /// The same with another number of nodes.
    pub(super) async fn start_with(
        setup: &'a Setup,
        kind: Kind,
        size: usize,
    ) -> anyhow::Result<(Self, Duration)> {
        Self::start_with_disks(setup, kind, vec![0; size]).await
    }

    /// The same with one node for each delay of its syncs.
    pub(super) async fn start_with_disks(
        setup: &'a Setup,
        kind: Kind,
        delays_ms: Vec<u64>,
    ) -> anyhow::Result<(Self, Duration)> {
        let size = delays_ms.len();
        let addresses = free_address_list(size);
        let peers = free_address_list(size);
        let directory = tempfile::tempdir_in(setup.data.path()).context("creating a directory")?;
        let connections = addresses.iter().copied().map(Connection::lazy).collect();
        let processes = Vec::new();
        let mut cluster =
            Self { kind, setup, processes, addresses, peers, connections, delays_ms, directory };
        if kind == Kind::Ours {
            (0..size).try_for_each(|index| cluster.mark_as_new(index))?;
        }
        let started = Instant::now();
        for index in 0..size {
            cluster.processes.push(cluster.start_node(index)?);
        }
        let acknowledged = cluster.put_acknowledged(&ALL_NODES[..size.min(NODES)], key(0)).await?;
        cluster.agreed_leader().await?;
        Ok((cluster, acknowledged - started))
    }

    /// Tells a node of ours what `--initial-cluster-state new` tells etcd.
    fn mark_as_new(&self, index: usize) -> std::io::Result<()> {
        let directory = self.directory.path().join(index.to_string());
        std::fs::create_dir(&directory)?;
        std::fs::write(directory.join("new-cluster"), "")
    }

    fn start_node(&self, index: usize) -> anyhow::Result<Process> {
        Process::start(format!("node {}", index + 1), self.command(index))
    }

    /// Starts a fourth node of ours, which asks the others to add it.
    pub(super) fn start_new_member(&self) -> anyhow::Result<(Process, SocketAddr)> {
        let [address] = free_addresses();
        let mut command = self.command(NODES);
        command.env("RAFT_ADDRESS", address.to_string());
        Ok((Process::start("the new member", command)?, address))
    }

    fn command(&self, index: usize) -> Command {
        let program = match self.kind {
            Kind::Ours => Path::new(env!("CARGO_BIN_EXE_raft-node")),
            Kind::Etcd | Kind::TunedEtcd => &self.setup.etcd,
        };
        let mut command = match self.delays_ms.get(index) {
            None | Some(0) => command(program),
            Some(delay_ms) => with_slow_syncs(program, *delay_ms),
        };
        let directory = self.directory.path().join(index.to_string());
        match self.kind {
            Kind::Ours => self.ours(index, &directory, &mut command),
            Kind::Etcd => self.etcd(index, &directory, &mut command),
            Kind::TunedEtcd => {
                self.etcd(index, &directory, &mut command);
                command.args(["--heartbeat-interval", "30", "--election-timeout", "150"]);
            }
        }
        command
    }

    fn ours(&self, index: usize, directory: &Path, command: &mut Command) {
        let members = join(&self.addresses, |number, address| format!("{number}={address}"));
        command
            .env("RAFT_ID", (index + 1).to_string())
            .env("RAFT_MEMBERS", members)
            .env("RAFT_DIRECTORY", directory);
    }

    fn etcd(&self, index: usize, directory: &Path, command: &mut Command) {
        let clients = self.addresses[index];
        let peers = self.peers[index];
        let members = join(&self.peers, |number, peer| format!("n{number}=http://{peer}"));
        command.arg("--data-dir").arg(directory);
        command.arg("--name").arg(format!("n{}", index + 1));
        command.arg("--listen-client-urls").arg(format!("http://{clients}"));
        command.arg("--advertise-client-urls").arg(format!("http://{clients}"));
        command.arg("--listen-peer-urls").arg(format!("http://{peers}"));
        command.arg("--initial-advertise-peer-urls").arg(format!("http://{peers}"));
        command.arg("--initial-cluster").arg(members);
        command.args(["--initial-cluster-state", "new"]);
        command.arg("--quota-backend-bytes").arg((8_u64 << 30).to_string());
    }

    pub(super) fn clients(&self, nodes: &[usize]) -> Clients {
        let connection = |&node: &usize| Connection::lazy(self.addresses[node]);
        Clients(nodes.iter().map(connection).collect())
    }

    /// Sends puts to these nodes in turn until one is acknowledged. Returns the time of the
    /// acknowledgement. An attempt does not wait for earlier ones, which may have gone to a dead
    /// leader.
    pub(super) async fn put_acknowledged(
        &mut self,
        nodes: &[usize],
        key: Bytes,
    ) -> anyhow::Result<Instant> {
        let started = Instant::now();
        let mut last_failure = String::from("no response");
        let mut attempts = JoinSet::<Result<(), tonic::Status>>::new();
        let mut ticks = tokio::time::interval(ATTEMPT_INTERVAL);
        let mut turns = nodes.iter().cycle();
        while started.elapsed() < AGREEMENT_DEADLINE {
            tokio::select! {
                Some(outcome) = attempts.join_next() => match outcome? {
                    Ok(()) => return Ok(Instant::now()),
                    Err(status) => last_failure = status.to_string(),
                },
                _ = ticks.tick() => {
                    ticks.reset_after(ATTEMPT_INTERVAL.max(started.elapsed() / 30));
                    let &node = turns.next().context("no node to put to")?;
                    self.processes[node].ensure_running()?;
                    let mut connection = self.connections[node].clone();
                    let key = key.clone();
                    attempts.spawn(async move { connection.put(key).await });
                }
            }
        }
        let name = self.kind.name();
        anyhow::bail!("{name}: no put is acknowledged in {AGREEMENT_DEADLINE:?}: {last_failure}")
    }

    /// Waits until all nodes have caught up and agree on a leader. Returns the leader's index.
    pub(super) async fn agreed_leader(&mut self) -> anyhow::Result<usize> {
        let started = Instant::now();
        let mut target = None;
        let mut last_failure = String::from("no response");
        while started.elapsed() < AGREEMENT_DEADLINE {
            for process in &mut self.processes {
                process.ensure_running()?;
            }
            match tokio::time::timeout(STATUS_DEADLINE, self.status()).await {
                Ok(Ok(all)) => {
                    let newest = all.iter().map(|one| one.applied).max().unwrap_or_default();
                    let target = *target.get_or_insert(newest);
                    let caught_up = all.iter().all(|one| one.applied >= target);
                    let leader = all.iter().position(|one| one.id == one.leader);
                    match leader.filter(|_| caught_up) {
                        Some(at) if all.iter().all(|one| one.leader == all[at].leader) => {
                            return Ok(at);
                        }
                        _ => last_failure = format!("{all:?}"),
                    }
                }
                Ok(Err(status)) => last_failure = status.to_string(),
                Err(_) => last_failure = format!("no response in {STATUS_DEADLINE:?}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let name = self.kind.name();
        anyhow::bail!("{name}: the nodes do not agree in {AGREEMENT_DEADLINE:?}: {last_failure}")
    }

    pub(super) async fn make_leader(&mut self, node: usize) -> anyhow::Result<()> {
        let leader = self.agreed_leader().await?;
        let id = self.connections[node].status().await?.id;
        self.connections[leader].move_leader(id).await?;
        ensure!(self.agreed_leader().await? == node, "the leadership has not moved");
        Ok(())
    }

    /// Waits until the nodes agree, and returns their term. Each election adds one.
    pub(super) async fn term(&mut self) -> anyhow::Result<u64> {
        let leader = self.agreed_leader().await?;
        Ok(self.connections[leader].status().await?.term)
    }

    async fn status(&self) -> Result<Vec<NodeStatus>, tonic::Status> {
        let mut statuses = Vec::with_capacity(NODES);
        for connection in &self.connections {
            statuses.push(connection.status().await?);
        }
        Ok(statuses)
    }

    pub(super) fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.processes[node].kill_and_wait();
        self.processes[node] = self.start_node(node)?;
        Ok(())
    }
}

fn with_slow_syncs(program: &Path, delay_ms: u64) -> Command {
    let mut command = command("strace");
    // With -D the program stays our child, so that we can kill it.
    command.args(["-Dfqq", "--seccomp-bpf", "-o/dev/null", "-etrace=fsync,fdatasync"]);
    command.arg(format!("-einject=fsync,fdatasync:delay_enter={delay_ms}ms")).arg(program);
    command
}

/// A list of all members, as both programs expect it.
fn join(addresses: &[SocketAddr], member: impl Fn(usize, SocketAddr) -> String) -> String {
    let members = addresses.iter().copied().enumerate().map(|(index, it)| member(index + 1, it));
    members.collect::<Vec<_>>().join(",")
}
