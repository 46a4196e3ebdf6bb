//! Six processes on loopback: the overlay, or a relay of the same shape.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chassis::client::channel::Connector;
use proto::compat;
use proto::compat::overlay_node_client::OverlayNodeClient;
use testing::bench::peer::PeerServer;
use testing::bench::process::{Process, free_addresses};

use super::PAYLOAD;

const LEADER: &str = env!("CARGO_BIN_EXE_overlay-leader");
const TEAM_LEADER: &str = env!("CARGO_BIN_EXE_overlay-team-leader");
const WORKER: &str = env!("CARGO_BIN_EXE_overlay-worker");

/// The id and the binary of each process, and the indexes of those that it forwards to.
pub(super) const PROCESSES: [(&str, &str, &[usize]); 6] = [
    ("A", LEADER, &[1, 4]),
    ("B", TEAM_LEADER, &[2]),
    ("C", WORKER, &[]),
    ("D", WORKER, &[]),
    ("E", TEAM_LEADER, &[5, 3]),
    ("F", WORKER, &[]),
];

/// The complete response of the overlay and of the relay, so that both carry the same bytes.
const EXPECTED_RESULT: &str = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed";

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REQUEST_DEADLINE: Duration = Duration::from_secs(1);

/// Starts one process of the overlay, which finds the others at these addresses.
pub(super) fn start_overlay(index: usize, addresses: &[SocketAddr; 6]) -> anyhow::Result<Process> {
    let (id, binary, _) = PROCESSES[index];
    let all = PROCESSES.iter().zip(addresses).map(|((id, ..), address)| format!("{id}={address}"));
    let mut command = Command::new(binary);
    command
        .env_clear()
        .env("OVERLAY_ID", id)
        .env("OVERLAY_ADDRESSES", all.collect::<Vec<_>>().join(","))
        .env("ENSEMBLE_EXIT_WITH_PARENT", "on");
    Process::start(id, command)
}

pub(super) fn start_relay(index: usize, addresses: &[SocketAddr; 6]) -> anyhow::Result<Process> {
    let (id, _, next) = PROCESSES[index];
    let next = next.iter().map(|&next| addresses[next]).collect();
    PeerServer::Relay { name: id.into(), address: addresses[index], next, routed: false }.start()
}

#[derive(Debug)]
pub(super) struct Cluster {
    /// In the order of [`PROCESSES`].
    pub(super) processes: Vec<Process>,
    /// The address of A.
    pub(super) address: String,
}

impl Cluster {
    /// Starts each process with `start`, and waits for a complete response.
    pub(super) async fn start(
        start: fn(usize, &[SocketAddr; 6]) -> anyhow::Result<Process>,
    ) -> anyhow::Result<Self> {
        let addresses = free_addresses();
        let processes = (0..PROCESSES.len()).map(|index| start(index, &addresses));
        let processes = processes.collect::<anyhow::Result<Vec<_>>>()?;
        let mut cluster = Self { processes, address: addresses[0].to_string() };
        cluster.wait_until_complete().await?;
        Ok(cluster)
    }

    /// Sends requests until all six processes take part, and checks the response.
    async fn wait_until_complete(&mut self) -> anyhow::Result<()> {
        loop {
            let last = tokio::time::timeout(REQUEST_DEADLINE, self.request()).await;
            if let Ok(Ok(response)) = &last
                && response.hops.len() == PROCESSES.len()
            {
                let result = &response.result;
                ensure!(
                    result == EXPECTED_RESULT,
                    "A returns {result:?} instead of {EXPECTED_RESULT:?}"
                );
                return Ok(());
            }
            for process in &mut self.processes {
                let incomplete = || format!("no complete response: {last:?}");
                process.ensure_starting().with_context(incomplete)?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn request(&self) -> anyhow::Result<compat::Response> {
        let channel = Connector::new(None).connect(&self.address, REQUEST_DEADLINE).await?;
        let request = compat::Request { payload: PAYLOAD.into(), hops: Vec::new() };
        Ok(OverlayNodeClient::new(channel).forward(request).await?.into_inner())
    }
}
