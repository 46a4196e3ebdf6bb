//! Reads the initial members from `config.conf` or from an environment variable.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use chassis::peers::{Peer, check_members, parse_nodes};
use protocol::NodeId;
use raft_protocol::{Configuration, MEMBERS_LIMIT, Member, MemberRole};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members(pub(crate) BTreeMap<NodeId, String>);

impl Members {
    /// Reads a file with a line `id address port` for each member.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        Self::parse_file(&input::read_file(path)?).with_context(|| path.display().to_string())
    }

    fn parse_file(text: &str) -> anyhow::Result<Self> {
        let mut nodes = Vec::new();
        for (number, line) in input::lines(text) {
            let line = line.split('#').next().unwrap_or_default();
            let entry = match line.split_whitespace().collect::<Vec<_>>()[..] {
                [id, host, port] if host.contains(':') && !host.starts_with('[') => {
                    format!("{id}=[{host}]:{port}")
                }
                [id, host, port] => format!("{id}={host}:{port}"),
                _ => bail!("line {number} must be `id address port`, such as `1 127.0.0.1 50071`"),
            };
            // The check is repeated for each line, so that an error can name the line.
            let context = || format!("line {number}");
            nodes.extend(parse_nodes(&entry).with_context(context)?);
            Self::new(&nodes).with_context(context)?;
        }
        Self::new(&nodes)
    }

    /// Returns the members in a list of nodes whose names are their ids.
    pub(crate) fn new(nodes: &[Peer]) -> anyhow::Result<Self> {
        let with_id = |node: &Peer| Ok(Peer { id: parse_id(&node.name)?, ..node.clone() });
        let nodes = nodes.iter().map(with_id).collect::<anyhow::Result<Vec<_>>>()?;
        check_members(&nodes, MEMBERS_LIMIT)?;
        Ok(Self(nodes.into_iter().map(|node| (node.id, node.address)).collect()))
    }

    /// The initial configuration, in which every member is a voter.
    pub(crate) fn initial_configuration(&self) -> Configuration {
        let voter = |(id, address): (&NodeId, &String)| {
            let address = Arc::from(address.as_str());
            (*id, Member { address, role: MemberRole::Voter })
        };
        Configuration { members: self.0.iter().map(voter).collect() }
    }
}

/// Reads a node's id: a number below 2^63, or a name that ends with one, such as `raft-3`. After
/// `0x` it is hexadecimal, as etcdctl prints it.
pub(crate) fn parse_id(text: &str) -> anyhow::Result<NodeId> {
    let digits = text.trim_start_matches("raft-");
    let (digits, radix) = digits.strip_prefix("0x").map_or((digits, 10), |digits| (digits, 16));
    let id = u64::from_str_radix(digits, radix).ok().filter(|id| *id < 1 << 63);
    Ok(NodeId(id.with_context(|| format!("{text:?} is not an id; use a number, such as 1"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(all: &[(u64, &str)]) -> Members {
        Members(all.iter().map(|(id, address)| (NodeId(*id), (*address).to_owned())).collect())
    }

    #[test]
    fn members_are_read_from_file_and_variable() {
        let text =
            "# id address port\n1 127.0.0.1 50071\n\n2\traft-2 50072 # the second\n3 ::1 5\n";
        let expected = members(&[(1, "127.0.0.1:50071"), (2, "raft-2:50072"), (3, "[::1]:5")]);
        assert_eq!(Members::parse_file(text).unwrap(), expected);
        let nodes = parse_nodes("1=127.0.0.1:50071, 2=raft-2:50072,3=[::1]:5").unwrap();
        assert_eq!(Members::new(&nodes).unwrap(), expected);
    }

    #[test]
    fn invalid_lines_are_reported_with_number_and_reason() {
        for (text, expected) in [
            ("", "at least one node must be listed"),
            ("1 a 1\n1 b 2", "line 2: node 1 is listed twice"),
            ("1 a 1\n2 a 1", "line 2: nodes 1 and 2 have the same address a:1"),
            ("1 a", "line 1 must be `id address port`"),
            ("1 a 70000", "line 1: node 1 has the invalid address 'a:70000'"),
            ("x a 1", "line 1: \"x\" is not an id"),
            ("18446744073709551615 a 1", "is not an id"),
        ] {
            let error = format!("{:#}", Members::parse_file(text).unwrap_err());
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
