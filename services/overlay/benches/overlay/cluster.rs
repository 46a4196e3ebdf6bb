//! Starts the overlay's six processes, or a relay with the same shape.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use chassis::client::channel::Connector;
use proto::compat;
use proto::compat::overlay_node_client::OverlayNodeClient;
use testing::bench::baseline;
use testing::bench::process::poll;
use testing::cluster::Cluster;
use testing::process::command;

use super::PAYLOAD;

pub(super) const PROCESSES: usize = 6;

/// The complete response of the overlay and of the relay, so that both carry the same bytes.
const EXPECTED_RESULT: &str = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed";

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REQUEST_DEADLINE: Duration = Duration::from_secs(1);

pub(super) fn overlay_node(nodes: &Cluster<char>, id: char) -> Command {
    let mut node = command(match id {
        'A' => env!("CARGO_BIN_EXE_overlay-leader"),
        'B' | 'E' => env!("CARGO_BIN_EXE_overlay-team-leader"),
        _ => env!("CARGO_BIN_EXE_overlay-worker"),
    });
    node.env("OVERLAY_ID", id.to_string());
    node.env("OVERLAY_ADDRESSES", nodes.member_list("", 'A'..='F'));
    node
}

pub(super) fn relay_node(nodes: &Cluster<char>, id: char) -> Command {
    let next = match id {
        'A' => "BE",
        'B' => "C",
        'E' => "FD",
        _ => "",
    };
    let mut node = baseline::command(&["relay", &id.to_string(), nodes.address(id)]);
    node.args(nodes.addresses(next.chars()));
    node
}

/// Starts processes A to F on loopback.
pub(super) async fn start(
    launch: fn(&Cluster<char>, char) -> Command,
) -> anyhow::Result<Cluster<char>> {
    let mut nodes = Cluster::new(launch);
    nodes.run_all('A'..='F');
    until_complete(&nodes).await?;
    Ok(nodes)
}

/// Waits until all six processes take part in a request, and checks the result.
pub(super) async fn until_complete(nodes: &Cluster<char>) -> anyhow::Result<()> {
    let attempt = async || {
        let channel = Connector::new(None).connect(nodes.address('A'), REQUEST_DEADLINE).await?;
        let mut client = OverlayNodeClient::new(channel);
        let response =
            client.forward(compat::Request { payload: PAYLOAD.into(), hops: Vec::new() });
        let response = tokio::time::timeout(REQUEST_DEADLINE, response).await??.into_inner();
        ensure!(response.hops.len() == PROCESSES, "the response is incomplete: {response:?}");
        Ok(response.result)
    };
    let result = poll(nodes, POLL_INTERVAL, attempt).await?;
    ensure!(result == EXPECTED_RESULT, "A returned {result:?} instead of {EXPECTED_RESULT:?}");
    Ok(())
}
