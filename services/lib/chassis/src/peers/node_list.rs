//! Parses the lists of nodes in settings and files.

use std::{fmt, iter};

use anyhow::{Context as _, ensure};
use protocol::NodeId;
use serde::de::{Deserializer as _, MapAccess, Visitor};

use super::Peer;
use crate::base::settings::Setting;
use crate::client::channel::is_address;

const JSON_EXAMPLE: &str = r#"{"l1": "127.0.0.1:5001", "l2": "127.0.0.1:5002"}"#;

/// Parses a JSON object such as `{"l1": "host:port", …}`, or a list of `l1=host:port` or
/// `l1 host:port` with commas or line breaks between the nodes, and comments after `#`. Each node's
/// id is its position, starting at 1.
///
/// # Errors
///
/// The JSON or an entry is malformed.
pub fn parse_nodes(text: &str) -> anyhow::Result<Vec<Peer>> {
    let mut nodes = Vec::new();
    if input::lines(text).next().is_some_and(|(_, line)| line.starts_with('{')) {
        let expected = || format!("expected JSON such as {JSON_EXAMPLE}");
        for entry in parse_json(text).with_context(expected)? {
            add(entry, r#""NAME": "HOST:PORT""#, &mut nodes)?;
        }
        return Ok(nodes);
    }
    for (number, line) in input::lines(text) {
        let entries = line.split('#').next().unwrap_or_default().split(',').map(str::trim);
        let added = entries
            .filter(|entry| !entry.is_empty())
            .try_for_each(|entry| add(parse_entry(entry)?, "NAME=HOST:PORT", &mut nodes));
        // A variable has no lines.
        if text.contains('\n') { added.with_context(|| format!("line {number}"))? } else { added? }
    }
    Ok(nodes)
}

/// Checks a name and an address, which should have this form, and adds the node.
fn add((name, address): (String, String), form: &str, nodes: &mut Vec<Peer>) -> anyhow::Result<()> {
    let is_in_name = |c: char| c.is_alphanumeric() || "-_./".contains(c);
    let is_in_address = |c: char| is_in_name(c) || ":[]%".contains(c);
    ensure!(
        !name.is_empty() && name.chars().all(is_in_name),
        "'{name}' is not a valid node name; expected {form}, with a name such as node-1"
    );
    ensure!(
        is_address(&address) && address.chars().all(is_in_address),
        "node {name} has the invalid address '{address}'; expected {form}, with a port from 1 \
             to 65535 and a comma between nodes"
    );
    nodes.push(Peer { id: NodeId(nodes.len() as u64 + 1), name, address });
    Ok(())
}

fn parse_entry(entry: &str) -> anyhow::Result<(String, String)> {
    let parts = entry.split_once('=').or_else(|| entry.split_once(char::is_whitespace));
    let (name, address) =
        parts.with_context(|| format!("'{entry}' is not a valid node; expected NAME=HOST:PORT"))?;
    Ok((name.trim().to_owned(), address.trim().to_owned()))
}

fn parse_json(text: &str) -> serde_json::Result<Vec<(String, String)>> {
    let mut json = serde_json::Deserializer::from_str(text);
    let entries = json.deserialize_map(Entries)?;
    json.end()?;
    Ok(entries)
}

/// Reads all entries of a JSON object. A map would hide that a name is listed twice.
struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, String)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        iter::from_fn(|| map.next_entry::<String, String>().transpose()).collect()
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_formats_describe_the_same_nodes() {
        let expected = parse_nodes("b=x:1,a=[::1]:2").unwrap();
        for text in [
            "b x:1\r\n\r\na\t[::1]:2\r\n",
            "# nodes, two\nb = x:1 # first\na = [::1]:2",
            "{\"b\": \"x:1\",\n \"\\u0061\": \"[::1]:2\"}\n",
        ] {
            assert_eq!(parse_nodes(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn unreadable_list_is_rejected_with_the_reason() {
        for (text, reason) in [
            (r#"{"a": "x:1" "b": "x:2"}"#, "line 1 column 13"),
            (r#"{"a": "x:1"} {"b": "x:2"}"#, "expected JSON such as"),
            (r#"{"a": {"x": 1}}"#, "expected JSON such as"),
            (r#"{"a": "x:1", "a": "x:2"}"#, "node a is listed twice"),
            (r#"{"a": "x"}"#, r#"expected "NAME": "HOST:PORT""#),
            ("my node=x:1", "'my node' is not a valid node name"),
            ("a\tx:1\tb\tx:2", "node a has the invalid address"),
            ("x:1\nx:2", "line 1: 'x:1' is not a valid node"),
        ] {
            let error = parse_nodes(text).and_then(|nodes| check_members(&nodes, 9)).unwrap_err();
            assert!(format!("{error:#}").contains(reason), "{text}: {error:#}");
        }
    }
}
