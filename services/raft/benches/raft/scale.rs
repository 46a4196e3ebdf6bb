//! Puts with more and more nodes, and with more and more keys.

use std::net::SocketAddr;
use std::time::Duration;

use testing::bench::figures::Section;
use testing::bench::load::Tally;
use testing::bench::scale::Scale;

use super::clients::{Balancing, Clients};
use super::cluster::{ALL_NODES, Cluster, Kind, Setup};
use super::connection::{Connection, Operation, VALUE};

/// Runs clients that are spread over these nodes.
pub(super) async fn put(
    nodes: &[SocketAddr],
    clients: usize,
    duration: Duration,
) -> anyhow::Result<Tally> {
    let connections = Clients(nodes.iter().copied().map(Connection::lazy).collect());
    connections.run(Operation::Put, clients, Balancing::PerClient, duration).await
}

pub(super) async fn measure(setup: &Setup, quick: bool) -> anyhow::Result<Vec<Section>> {
    let mut by_nodes = Scale::new("puts", "nodes", "2 (n − 1)", quick);
    for size in [3, 5, 7, 9] {
        let (mut cluster, _) = Cluster::start_with(setup, Kind::Ours, size).await?;
        let leader = cluster.agreed_leader().await?;
        let load =
            async |clients, duration| put(&[cluster.addresses[leader]], clients, duration).await;
        by_nodes.measure(size, &cluster.processes, load).await?;
        by_nodes.count_messages(&cluster.addresses, 2.0 * (size - 1) as f64, load).await?;
    }
    let mut by_keys = Scale::new("puts", "keys", "", quick);
    for keys in [10_000, 100_000, 1_000_000].into_iter().take(if quick { 2 } else { 3 }) {
        let (mut cluster, _) = Cluster::start(setup, Kind::Ours).await?;
        cluster.clients(&ALL_NODES).fill(keys as u64, VALUE).await?;
        let leader = cluster.agreed_leader().await?;
        let load =
            async |clients, duration| put(&[cluster.addresses[leader]], clients, duration).await;
        by_keys.measure(keys, &cluster.processes, load).await?;
    }
    Ok([by_nodes.into_sections(), by_keys.into_sections()].concat())
}
