//! Node processes on loopback, each with its own port and directory. They stop with the test.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chassis::client::channel::{Channel, Connector};
use chassis::client::inject::Injection;
use proto::ensemble::raft::v1 as pb;
use proto::etcdserverpb as etcd;
use raft::client::{Client, Options, members};
use testing::cluster::Cluster;
use testing::health;
use testing::process::command;
use testing::wait;

/// The time limit of each step, with a margin for slow machines.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeouts that keep the leader when heartbeats are late, as on a busy machine.
pub(crate) const LONG_ELECTION_TIMEOUTS: [(&str, &str); 2] =
    [("RAFT_ELECTION_MIN_MS", "4000"), ("RAFT_ELECTION_MAX_MS", "5000")];

/// The nodes of a store, and their clients.
pub(crate) struct RaftCluster {
    pub(crate) nodes: Cluster<u64>,
    /// The nodes that clients know, including those that do not run.
    known: BTreeSet<u64>,
    connector: Connector,
}

fn launch(nodes: &Cluster<u64>, id: u64, initial_size: u64) -> Command {
    let mut node = command(env!("CARGO_BIN_EXE_raft-node"));
    node.env("RAFT_ID", id.to_string());
    node.env("RAFT_MEMBERS", nodes.member_list("", 1..=initial_size));
    node.env("RAFT_DIRECTORY", nodes.directory().join(id.to_string()));
    if initial_size < id {
        node.env("RAFT_ADDRESS", nodes.address(id));
    }
    node
}

impl RaftCluster {
    /// Starts nodes with these variables, and waits for a leader.
    pub(crate) async fn start(initial_size: u64, variables: &[(&'static str, &str)]) -> Self {
        Self::start_with(Connector::new(None), initial_size, variables).await
    }

    /// Like [`Self::start`], for nodes that are reached with this connector.
    pub(crate) async fn start_with(
        connector: Connector,
        initial_size: u64,
        variables: &[(&'static str, &str)],
    ) -> Self {
        let mut cluster = Self { connector, ..Self::new(initial_size, variables) };
        for id in 1..=initial_size {
            std::fs::create_dir(cluster.directory(id)).unwrap();
            std::fs::write(cluster.directory(id).join("new-cluster"), "").unwrap();
        }
        cluster.nodes.run_all(1..=initial_size);
        cluster.leader().await;
        cluster
    }

    /// A cluster whose nodes do not run yet.
    pub(crate) fn new(initial_size: u64, variables: &[(&'static str, &str)]) -> Self {
        let mut nodes = Cluster::new(move |nodes, id| launch(nodes, id, initial_size));
        nodes.configure(variables);
        Self { nodes, known: (1..=initial_size).collect(), connector: Connector::new(None) }
    }

    pub(crate) fn directory(&self, id: u64) -> PathBuf {
        self.nodes.directory().join(id.to_string())
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.addresses(self.known.iter().copied())
    }

    /// Starts or restarts a node, and makes it known to new clients. A new id joins the cluster.
    pub(crate) fn run(&mut self, id: u64) {
        self.known.insert(id);
        self.nodes.run(id);
    }

    /// Kills a node and deletes its data.
    pub(crate) fn wipe(&mut self, id: u64) {
        self.nodes.kill(id);
        std::fs::remove_dir_all(self.directory(id)).unwrap();
    }

    /// Gives each node another address for its next start.
    pub(crate) fn change_addresses(&mut self) {
        self.known.iter().for_each(|id| self.nodes.change_address(*id));
    }

    /// Starts a node with a new id, and waits until it votes.
    pub(crate) async fn grow(&mut self, id: u64) {
        self.run(id);
        self.wait_for_voter(id).await;
        self.wait_for_replication().await;
    }

    pub(crate) async fn channel(&self, id: u64) -> Channel {
        self.connector.connect(self.nodes.address(id), TEST_TIMEOUT).await.unwrap()
    }

    pub(crate) async fn inject(&self, id: u64, fault: Injection) {
        fault.inject(&self.connector, self.nodes.address(id)).await.unwrap();
    }

    /// Whether the node runs and reports that it serves requests.
    pub(crate) async fn is_ready(&self, id: u64) -> bool {
        let address = self.nodes.address(id).parse().unwrap();
        let status = health::check(address, None, "etcdserverpb.KV", TEST_TIMEOUT).await;
        matches!(status, Ok(health::Status::Serving))
    }

    /// A client of all nodes with this deadline per call.
    pub(crate) fn client_within(&self, deadline: Duration) -> Client {
        let options = Options { deadline, ..Options::default() };
        Client::new(self.connector.clone(), self.addresses(), options).unwrap()
    }

    pub(crate) fn client(&self) -> Client {
        self.client_within(TEST_TIMEOUT)
    }

    /// The status of a running node, as soon as it responds.
    pub(crate) async fn status(&self, id: u64) -> pb::GetStatusResponse {
        wait::until(&self.nodes[id], async || self.try_status(id).await).await
    }

    pub(crate) async fn try_status(&self, id: u64) -> Option<pb::GetStatusResponse> {
        let client = self.client_within(Duration::from_secs(1));
        client.send_to(self.nodes.address(id), pb::GetStatusRequest {}).await.ok()
    }

    /// Removes a member. Retries while the leader or the members change. "Not found" counts as
    /// success if an earlier attempt may have been executed.
    pub(crate) async fn remove(&self, id: u64) {
        let client = self.client();
        let started = Instant::now();
        let mut may_be_executed = false;
        while let Err(error) = client.send(members::remove(id)).await {
            if may_be_executed && error.to_string().contains("member not found") {
                return;
            }
            may_be_executed |= error.may_have_been_executed();
            assert!(started.elapsed() < TEST_TIMEOUT, "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The leader and another node.
    pub(crate) async fn leader_and_follower(&self) -> (u64, u64) {
        let leader = self.leader().await;
        let follower = self.nodes.ids().into_iter().find(|id| *id != leader);
        (leader, follower.expect("there are several"))
    }

    /// Waits until all running nodes agree on a running leader.
    pub(crate) async fn leader(&self) -> u64 {
        self.until(|statuses| {
            let leader = statuses.first()?.leader.filter(|id| self.nodes.ids().contains(id))?;
            statuses.iter().all(|other| other.leader == Some(leader)).then_some(leader)
        })
        .await
    }

    /// Waits until every running node serves what the leader has committed by now.
    pub(crate) async fn wait_for_replication(&self) {
        let leader = self.leader().await;
        let target = self.status(leader).await.commit;
        let is_caught_up =
            |status: &pb::GetStatusResponse| target <= status.applied && status.problem.is_empty();
        self.until(|statuses| statuses.iter().all(is_caught_up).then_some(())).await;
    }

    pub(crate) async fn wait_for_voter(&self, id: u64) {
        let is_voter = |status: &pb::MemberStatus| {
            let member = status.member.as_ref();
            member.is_some_and(|member| {
                member.id == id && member.role() == pb::member::MemberRole::Voter
            })
        };
        self.until(|statuses| {
            let leader = statuses.iter().find(|status| status.role == "leader")?;
            leader.members.iter().any(is_voter).then_some(())
        })
        .await;
    }

    /// Waits until the statuses of all running nodes meet a condition.
    async fn until<T>(
        &self,
        mut condition: impl FnMut(&[pb::GetStatusResponse]) -> Option<T>,
    ) -> T {
        let ids = self.nodes.ids();
        let attempt = async || {
            let mut statuses = Vec::new();
            for id in &ids {
                statuses.extend(self.try_status(*id).await);
            }
            let found = if statuses.len() == ids.len() { condition(&statuses) } else { None };
            found.ok_or(statuses)
        };
        self.nodes.until(attempt).await
    }
}

pub(crate) fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> etcd::PutRequest {
    etcd::PutRequest { key: key.into(), value: value.into(), ..<_>::default() }
}

pub(crate) fn get(key: &'static str) -> etcd::RangeRequest {
    etcd::RangeRequest { key: key.into(), ..<_>::default() }
}

/// A read that a node answers from its own store.
pub(crate) fn get_stale(key: &'static str) -> etcd::RangeRequest {
    etcd::RangeRequest { serializable: true, ..get(key) }
}
