//! Slows down the link of the leader, or of a follower, while clients put through the other nodes.

use anyhow::Result;
use testing::bench::figures::Section;
use testing::bench::slow_node::{self, Curve, MEGABITS, TITLE};
use testing::bench::two_hosts::TwoHosts;

use super::Cli;
use super::clients::key;
use super::cluster::{ALL_NODES, Kind, NODES, RaftCluster};

pub(super) async fn measure(cli: &Cli) -> Result<Vec<Section>> {
    let Some(hosts) = TwoHosts::connect(MEGABITS)? else { return Ok(TwoHosts::skipped(TITLE)) };
    let mut sections = Vec::new();
    for (slow, leader) in [("Raft's leader", 1), ("a Raft follower", 2)] {
        let ours = curve(cli, &hosts, Kind::Ours, leader).await?;
        let etcd = curve(cli, &hosts, Kind::Etcd, leader).await?;
        sections.push(slow_node::section(slow, &ours, Some(&etcd)));
    }
    Ok(sections)
}

/// The first node is the slow one.
async fn curve(cli: &Cli, hosts: &TwoHosts, kind: Kind, leader: usize) -> Result<Curve> {
    eprintln!("  {}, led by node {leader} …", kind.name());
    let mut cluster = RaftCluster::start_on(Some(hosts), cli, kind, vec![0; NODES]).await?;
    cluster.make_leader(leader).await?;
    let connections = cluster.clients(&ALL_NODES[1..]).0;
    let put = move |client: usize, _| {
        let mut connection = connections[client % connections.len()].clone();
        async move { connection.put(key(client as u64)).await.is_ok() }
    };
    slow_node::measure(hosts, || cluster.nodes.kill(1), cli.options.quick, put).await
}
