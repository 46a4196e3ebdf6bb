//! The initial members, from the file `config.conf` or from a variable.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use chassis::client::channel::is_address;
use protocol::NodeId;
use raft_protocol::{Configuration, Member, MemberRole};

const FILE_LIMIT: u64 = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members(pub(crate) BTreeMap<NodeId, String>);

impl Members {
    /// Reads a file with a line `id address port` for each member.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let file = path.display();
        let length = std::fs::metadata(path).with_context(|| format!("{file}"))?.len();
        ensure!(length <= FILE_LIMIT, "{file}: {length} bytes; the file is too large");
        let text = std::fs::read_to_string(path).with_context(|| format!("{file}"))?;
        Self::parse_file(&text).with_context(|| format!("{file}"))
    }

    fn parse_file(text: &str) -> anyhow::Result<Self> {
        let mut members = Self::default();
        for (number, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default();
            let context = || format!("line {}", number + 1);
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [] => (),
                [id, address, port] => {
                    let address = if address.contains(':') && !address.starts_with('[') {
                        format!("[{address}]:{port}")
                    } else {
                        format!("{address}:{port}")
                    };
                    members.add(id, &address).with_context(context)?;
                }
                ref words => bail!(
                    "line {}: {} words; write `id address port`, such as `1 127.0.0.1 50071`",
                    number + 1,
                    words.len()
                ),
            }
        }
        members.validate()
    }

    /// Reads `1=host:port,2=host:port`.
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut members = Self::default();
        for member in text.split(',').map(str::trim).filter(|member| !member.is_empty()) {
            let (id, address) = member
                .split_once('=')
                .with_context(|| format!("{member}: write `id=host:port`"))?;
            members.add(id, address)?;
        }
        members.validate()
    }

    fn add(&mut self, id: &str, address: &str) -> anyhow::Result<()> {
        let node = parse_id(id)?;
        ensure!(is_address(address), "{address}: not a host and port, such as 127.0.0.1:50071");
        let address = address.to_owned();
        if let Some((other, _)) = self.0.iter().find(|(_, known)| **known == address) {
            bail!("nodes {other} and {node} have the same address {address}");
        }
        if self.0.insert(node, address).is_some() {
            bail!("node {} is listed twice", node.0);
        }
        Ok(())
    }

    fn validate(self) -> anyhow::Result<Self> {
        ensure!(!self.0.is_empty(), "there are no members");
        let limit = raft_protocol::MEMBERS_LIMIT;
        ensure!(self.0.len() <= limit, "{} members; {limit} at most", self.0.len());
        Ok(self)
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
        assert_eq!(
            Members::parse("1=127.0.0.1:50071, 2=raft-2:50072,3=[::1]:5").unwrap(),
            expected
        );
    }

    #[test]
    fn invalid_lines_are_reported_with_number_and_reason() {
        for (text, expected) in [
            ("", "there are no members"),
            ("1 a 1\n1 b 2", "line 2: node 1 is listed twice"),
            ("1 a 1\n2 a 1", "line 2: nodes n1 and n2 have the same address a:1"),
            ("1 a", "line 1: 2 words; write `id address port`"),
            ("1 a 70000", "line 1: a:70000: not a host and port"),
            ("x a 1", "line 1: \"x\" is not an id"),
            ("18446744073709551615 a 1", "is not an id"),
        ] {
            let error = format!("{:#}", Members::parse_file(text).unwrap_err());
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
