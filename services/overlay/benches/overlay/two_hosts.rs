//! Measures the overlay and the relay on two hosts.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use testing::bench::figures::Section;
use testing::bench::two_hosts::TwoHosts;
use testing::cluster::Cluster;

use super::Schedule;
use super::cluster::{overlay_node, relay_node, until_complete};
use super::throughput::compare;

const TITLE: &str = "two hosts, 10 Mbit/s, 80 ms round trip";

pub(super) async fn measure(rounds: usize) -> Result<Vec<Section>> {
    let Some(hosts) = TwoHosts::connect(10)? else { return Ok(TwoHosts::skipped(TITLE)) };
    hosts.set_round_trip(Duration::from_millis(80))?;
    let overlay = start(&hosts, overlay_node).await?;
    let relay = start(&hosts, relay_node).await?;
    // A quick round would end after two requests.
    let schedule = Schedule { rounds, ..Schedule::THOROUGH };
    let mut sections = Vec::new();
    for in_flight in [1, 64] {
        sections.push(compare(TITLE, [&overlay, &relay], in_flight, schedule).await?);
    }
    Ok(sections)
}

async fn start(
    hosts: &TwoHosts,
    launch: fn(&Cluster<char>, char) -> Command,
) -> Result<Cluster<char>> {
    let mut nodes = Cluster::new(launch);
    hosts.place(&mut nodes, &['A', 'B', 'D'], &['C', 'E', 'F']);
    "CEFABD".chars().try_for_each(|id| hosts.run(&mut nodes, id))?;
    until_complete(&nodes).await?;
    Ok(nodes)
}
