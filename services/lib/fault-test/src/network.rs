//! Faults of the network between running processes, for the nemesis and for `ensemble fault`.

use chassis::client::channel::Connector;
use chassis::client::inject::{self, Direction, Injection};
use command::Node;

/// Injects a fault into a node. An error begins with the name of its service.
pub async fn inject(connector: &Connector, node: &Node, fault: &Injection) -> Result<(), String> {
    let result = fault.inject(connector, &node.address).await;
    result.map_err(|reason| format!("{}: {reason}", node.service))
}

/// Blocks the messages between `group` and `others`, in the `direction` that `group` sees. A node of
/// `group` without named peers is partitioned from everything.
///
/// Both ends block the messages, so that the partition survives the restart of one.
pub async fn partition(
    connector: &Connector,
    group: &[Node],
    others: &[Node],
    direction: Direction,
) -> Result<(), String> {
    let (group, others) = (named(connector, group).await?, named(connector, others).await?);
    let names = |nodes: &[NamedNode]| -> Vec<String> {
        nodes.iter().filter_map(|(_, name)| name.clone()).collect()
    };
    let (group_names, other_names) = (names(&group), names(&others));
    for (node, name) in &group {
        // No names stand for all peers.
        let peers = if name.is_some() { other_names.clone() } else { Vec::new() };
        inject(connector, node, &Injection::Partition { peers, direction }).await?;
    }
    let direction = match direction {
        Direction::Both => Direction::Both,
        Direction::In => Direction::Out,
        Direction::Out => Direction::In,
    };
    if !group_names.is_empty() {
        let fault = Injection::Partition { peers: group_names, direction };
        for (node, _) in others.iter().filter(|(_, name)| name.is_some()) {
            inject(connector, node, &fault).await?;
        }
    }
    Ok(())
}

/// A node, and the name that its peers know it by.
type NamedNode<'a> = (&'a Node, Option<String>);

async fn named<'a>(connector: &Connector, nodes: &'a [Node]) -> Result<Vec<NamedNode<'a>>, String> {
    let mut named = Vec::new();
    for node in nodes {
        let name = inject::peer_name(connector, &node.address).await;
        named.push((node, name.map_err(|reason| format!("{}: {reason}", node.service))?));
    }
    Ok(named)
}
