//! Parses the lists of nodes in settings and files.

use anyhow::{Context as _, ensure};
use protocol::NodeId;

use super::Peer;
use crate::base::settings::Setting;
use crate::client::channel::is_address;

/// Parses `l1=host:port,l2=host:port,…`, or the same list in JSON: `{"l1": "host:port", …}`. Each
/// node's id is its position in the list, starting at 1.
///
/// # Errors
///
/// An entry is malformed.
pub fn parse_nodes(text: &str) -> anyhow::Result<Vec<Peer>> {
    // Without its braces, its quotes and any byte order mark, the JSON form is a plain list too.
    let list = text.replace(|c: char| c.is_whitespace() || "{}\"\u{feff}".contains(c), "");
    let mut nodes = Vec::new();
    for (id, entry) in (1..).zip(list.split(',').filter(|entry| !entry.is_empty())) {
        // An entry with a single colon is an address that lacks its name.
        let json_parts = || entry.split_once(':').filter(|(_, address)| address.contains(':'));
        let parts = entry.split_once('=').or_else(json_parts);
        let (name, address) = parts
            .filter(|(name, _)| !name.is_empty())
            .with_context(|| format!("'{entry}' is not a valid node; expected NAME=HOST:PORT"))?;
        ensure!(
            is_address(address),
            "node {name} has the invalid address '{address}'; expected NAME=HOST:PORT, with a \
             port from 1 to 65535 and a comma between nodes"
        );
        nodes.push(Peer { id: NodeId(id), name: name.to_owned(), address: address.to_owned() });
    }
    Ok(nodes)
}

impl Setting for Vec<Peer> {
    type Written = String;

    fn convert(name: &str, text: String) -> anyhow::Result<Self> {
        parse_nodes(&text).with_context(|| name.to_owned())
    }
}

/// Returns the number at the end of a node's name, such as 3 for `gossip-3`.
///
/// # Errors
///
/// The name does not end with a number.
pub fn id_from_name(name: &str) -> anyhow::Result<NodeId> {
    let digits = name.rsplit(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    let id = digits.parse().ok().map(NodeId);
    id.with_context(|| format!("a node's name must end with a number, but '{name}' does not"))
}

/// Checks that a group has between one and `limit` members, each with its own name, id and address.
pub fn check_members(nodes: &[Peer], limit: usize) -> anyhow::Result<()> {
    let count = nodes.len();
    ensure!(count > 0, "at least one node must be listed");
    ensure!(count <= limit, "at most {limit} nodes can be listed, but there are {count}");
    for (index, Peer { id, name, address }) in nodes.iter().enumerate() {
        for earlier in &nodes[..index] {
            let other = &earlier.name;
            ensure!(other != name, "node {name} is listed twice");
            ensure!(earlier.id != *id, "nodes {other} and {name} have the same number");
            ensure!(
                earlier.address != *address,
                "nodes {other} and {name} have the same address {address}"
            );
        }
    }
    Ok(())
}
