//! Slows down the link of one node, while clients save random keys through the other nodes.

use anyhow::Result;
use proto::ensemble::chord::v1::SaveRequest;
use proto::ensemble::chord::v1::node_service_client::NodeServiceClient;
use testing::bench::baseline::ROUTED_RESPONSE;
use testing::bench::figures::Section;
use testing::bench::slow_node::{self, MEGABITS, TITLE};
use testing::bench::two_hosts::TwoHosts;

use super::cluster::{NODES, Ring};

pub(super) async fn measure(is_quick: bool) -> Result<Vec<Section>> {
    let Some(hosts) = TwoHosts::connect(MEGABITS)? else { return Ok(TwoHosts::skipped(TITLE)) };
    let mut ring = Ring::start_on(Some(&hosts), NODES).await?;
    let mut connections = Vec::new();
    for address in ring.nodes.addresses(2..=NODES) {
        connections.push(NodeServiceClient::connect(format!("http://{address}")).await?);
    }
    let save = move |client: usize, attempt: usize| {
        let mut node = connections[(client + attempt) % connections.len()].clone();
        let key = format!("{:016x}", chassis::seed()).into();
        let request = SaveRequest { key, value: ROUTED_RESPONSE.into(), ..SaveRequest::default() };
        async move { node.save(request).await.is_ok() }
    };
    let curve = slow_node::measure(&hosts, || ring.nodes.kill(1), is_quick, save).await?;
    Ok(vec![slow_node::section("a Chord node", &curve, None)])
}
