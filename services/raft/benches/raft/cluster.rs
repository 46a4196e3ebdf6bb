//! Starts our nodes or etcd's, with their data on disk, and waits for them to agree.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use proto::etcdserverpb::StatusResponse;
use testing::bench::etcd;
use testing::bench::process::{POLL_INTERVAL, ensure_running, guarded_command, poll};
use testing::bench::two_hosts::TwoHosts;
use testing::cluster::Cluster;
use tokio::task::JoinSet;

use super::Cli;
use super::clients::{Clients, key};
use super::connection::Connection;

pub(super) const NODES: usize = 3;
pub(super) const ALL_NODES: [usize; NODES] = [1, 2, 3];

/// The pause between attempts to put while a node may be dead or leaderless. It grows to a
/// thirtieth of the time waited so far, because the nodes hold on to every attempt.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(5);
const PUT_DEADLINE: Duration = Duration::from_secs(30);
const STATUS_DEADLINE: Duration = Duration::from_secs(1);

/// The program that the nodes run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `raft-node` with its default settings.
    Ours,
    /// etcd with its default settings, except for a larger quota.
    Etcd,
    /// etcd with our election timeout of 150 to 300 ms. Its heartbeat is 30 ms instead of our 50,
    /// because etcd requires five heartbeats per timeout.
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

/// A running cluster, and a connection to each node. Node ids start at 1.
pub(super) struct RaftCluster {
    pub(super) kind: Kind,
    pub(super) nodes: Cluster<usize>,
    /// The time from starting the nodes until the first put was acknowledged.
    pub(super) startup: Duration,
    connections: BTreeMap<usize, Connection>,
}

impl RaftCluster {
    /// Starts three empty nodes, and waits until they agree on a leader.
    pub(super) async fn start(cli: &Cli, kind: Kind) -> anyhow::Result<Self> {
        Self::start_with(cli, kind, vec![0; NODES]).await
    }

    /// Starts one node for each entry of `delays_ms`, and delays that node's syncs by so much.
    pub(super) async fn start_with(
        cli: &Cli,
        kind: Kind,
        delays_ms: Vec<u64>,
    ) -> anyhow::Result<Self> {
        Self::start_on(None, cli, kind, delays_ms).await
    }

    /// With two hosts, the first of three nodes runs on the far one.
    pub(super) async fn start_on(
        hosts: Option<&TwoHosts>,
        cli: &Cli,
        kind: Kind,
        delays_ms: Vec<u64>,
    ) -> anyhow::Result<Self> {
        let size = delays_ms.len();
        let etcd = cli.etcd.clone();
        let launch = move |nodes: &_, id| launch(nodes, id, kind, &etcd, &delays_ms);
        let mut nodes = Cluster::new_in(&cli.data, launch);
        if let Some(hosts) = hosts {
            // Only the ports that exist are moved.
            ALL_NODES.iter().for_each(|id| _ = nodes.named_address(*id, "peers"));
            hosts.place(&mut nodes, &ALL_NODES[1..], &ALL_NODES[..1]);
        }
        let connections = (1..=size).map(|id| (id, Connection::lazy(nodes.address(id)))).collect();
        if kind == Kind::Ours {
            // This file is our equivalent of etcd's `--initial-cluster-state new`.
            for id in 1..=size {
                std::fs::create_dir(directory(&nodes, id))?;
                std::fs::write(directory(&nodes, id).join("new-cluster"), "")?;
            }
        }
        let started = Instant::now();
        match hosts {
            Some(hosts) => (1..=size).try_for_each(|id| hosts.run(&mut nodes, id))?,
            None => nodes.run_all(1..=size),
        }
        let mut cluster = Self { kind, nodes, startup: Duration::ZERO, connections };
        let acknowledged = cluster.put_acknowledged(&ALL_NODES[..size.min(NODES)], key(0)).await?;
        cluster.startup = acknowledged - started;
        cluster.agreed_leader().await?;
        Ok(cluster)
    }

    pub(super) fn clients(&self, ids: &[usize]) -> Clients {
        Clients(ids.iter().map(|&id| Connection::lazy(self.nodes.address(id))).collect())
    }

    /// Sends puts to these nodes in turn until one is acknowledged. Returns when that happened. An
    /// attempt doesn't wait for the earlier ones, because they may have gone to a dead leader.
    pub(super) async fn put_acknowledged(
        &self,
        nodes: &[usize],
        key: Bytes,
    ) -> anyhow::Result<Instant> {
        let started = Instant::now();
        let mut last_failure = String::from("no response");
        let mut attempts = JoinSet::<Result<(), tonic::Status>>::new();
        let mut ticks = tokio::time::interval(ATTEMPT_INTERVAL);
        let mut turns = nodes.iter().cycle();
        while started.elapsed() < PUT_DEADLINE {
            tokio::select! {
                Some(outcome) = attempts.join_next() => match outcome? {
                    Ok(()) => return Ok(Instant::now()),
                    Err(status) => last_failure = status.to_string(),
                },
                _ = ticks.tick() => {
                    ticks.reset_after(ATTEMPT_INTERVAL.max(started.elapsed() / 30));
                    let &node = turns.next().context("no node to put to")?;
                    ensure_running(&self.nodes[node])?;
                    let mut connection = self.connections[&node].clone();
                    let key = key.clone();
                    attempts.spawn(async move { connection.put(key).await });
                }
            }
        }
        let name = self.kind.name();
        bail!("{name}: no put was acknowledged within {PUT_DEADLINE:?}: {last_failure}")
    }

    /// Waits until all nodes have caught up and agree on a leader, and returns the leader.
    pub(super) async fn agreed_leader(&self) -> anyhow::Result<usize> {
        let mut target = None;
        let attempt = async || {
            let mut statuses = Vec::new();
            for connection in self.connections.values() {
                statuses.push(tokio::time::timeout(STATUS_DEADLINE, connection.status()).await??);
            }
            let newest =
                statuses.iter().map(|node| node.raft_applied_index).max().unwrap_or_default();
            let target = *target.get_or_insert(newest);
            let leader = statuses[0].leader;
            let agree = statuses
                .iter()
                .all(|node| node.leader == leader && node.raft_applied_index >= target);
            let index = statuses.iter().position(|node| agree && member_id(node) == leader);
            let problem = || format!("{}: the nodes do not agree: {statuses:?}", self.kind.name());
            Ok(index.with_context(problem)? + 1)
        };
        poll(&self.nodes, POLL_INTERVAL, attempt).await
    }

    /// Transfers leadership to this node. A leader abandons a transfer after an election timeout,
    /// which may be too short for a node with a slow disk, so this retries.
    pub(super) async fn make_leader(&self, node: usize) -> anyhow::Result<()> {
        let target = member_id(&self.connections[&node].status().await?);
        let attempt = async || {
            let leader = self.agreed_leader().await?;
            self.connections[&leader].move_leader(target).await?;
            ensure!(self.agreed_leader().await? == node, "node {node} did not become the leader");
            Ok(())
        };
        poll(&self.nodes, POLL_INTERVAL, attempt).await
    }

    /// Waits until the nodes agree, and returns their term, which each election increments.
    pub(super) async fn term(&self) -> anyhow::Result<u64> {
        let leader = self.agreed_leader().await?;
        Ok(self.connections[&leader].status().await?.raft_term)
    }
}

fn member_id(status: &StatusResponse) -> u64 {
    status.header.unwrap_or_default().member_id
}

fn directory(nodes: &Cluster<usize>, id: usize) -> PathBuf {
    nodes.directory().join(id.to_string())
}

fn launch(
    nodes: &Cluster<usize>,
    id: usize,
    kind: Kind,
    etcd: &Path,
    delays_ms: &[u64],
) -> Command {
    // A member that joins later has no delay.
    let delay_ms = delays_ms.get(id - 1).copied().unwrap_or(0);
    if kind == Kind::Ours {
        let mut node = with_sync_delay(env!("CARGO_BIN_EXE_raft-node").as_ref(), delay_ms);
        node.env("RAFT_ID", id.to_string()).env("RAFT_DIRECTORY", directory(nodes, id));
        node.env("RAFT_MEMBERS", nodes.member_list("", 1..=delays_ms.len()));
        return node;
    }
    let mut node = with_sync_delay(etcd, delay_ms);
    etcd::configure(&mut node, nodes, id, delays_ms.len());
    if kind == Kind::TunedEtcd {
        node.args(["--heartbeat-interval", "30", "--election-timeout", "150"]);
    }
    node
}

fn with_sync_delay(program: &Path, delay_ms: u64) -> Command {
    if delay_ms == 0 {
        return guarded_command(program);
    }
    let mut command = guarded_command("strace");
    // With -D the program stays our child, so that we can kill it.
    command.args(["-Dfqq", "--seccomp-bpf", "-o/dev/null", "-etrace=fsync,fdatasync"]);
    command.arg(format!("-einject=fsync,fdatasync:delay_enter={delay_ms}ms")).arg(program);
    command
}
