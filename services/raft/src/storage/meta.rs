//! The `meta` file, which records a directory's owner and its peers' identities.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};

use anyhow::bail;
use chassis::stored;
use protocol::NodeId;
use raft_protocol::EntryId;
use serde::{Deserialize, Serialize};
use wal::{Directory, Origin};

use super::{Owner, migration};

pub(super) const NAME: &str = "meta";
const KIND: &str = "ensemble-raft";
/// The format of the whole directory. `migration.rs` converts the earlier ones.
pub(super) const FORMAT: u32 = 4;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Meta {
    /// The format in which the directory was found.
    #[serde(skip)]
    pub(super) found_format: u32,
    pub(super) cluster: String,
    pub(super) node: NodeId,
    /// The random identity of the directory, which is in the header of each file.
    pub(super) identity: u64,
    /// The identity that peers see instead, since the last recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) recovered_identity: Option<u64>,
    /// The last entry of the snapshot that a recovery was about to install.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) pending_recovery: Option<EntryId>,
    /// Whether an unfinished recovery has dropped the damaged end of the log. The node must not
    /// vote in its old cluster again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_lost_writes: bool,
    pub(super) initial_members: BTreeSet<NodeId>,
    /// Identifies the cluster: see `service/founders.rs`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) founders: BTreeSet<u64>,
    pub(super) peers: BTreeMap<NodeId, u64>,
    /// Whether this node may form a new cluster; none until that is decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) bootstrap: Option<bool>,
    /// The address that this node last announced to its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) announced_address: Option<String>,
}

impl Meta {
    pub(super) fn new(owner: &Owner) -> Self {
        Self {
            found_format: FORMAT,
            cluster: owner.cluster.clone(),
            node: owner.node,
            identity: chassis::seed(),
            recovered_identity: None,
            pending_recovery: None,
            has_lost_writes: false,
            initial_members: owner.initial_members.clone(),
            founders: BTreeSet::new(),
            peers: BTreeMap::new(),
            bootstrap: None,
            announced_address: None,
        }
    }

    pub(super) fn origin(&self) -> Origin {
        Origin { node: self.node.0, identity: self.identity }
    }

    pub(super) fn write(&self, directory: &Directory) -> io::Result<()> {
        let text = serde_json::to_string(self).expect("names and numbers can be written");
        let checksum = crc32c::crc32c(text.as_bytes());
        let text = format!("{KIND} {FORMAT}\n{checksum:08x}\n{text}\n");
        directory.create(NAME, |file| file.write_all(text.as_bytes()))?;
        Ok(())
    }

    pub(super) fn read(directory: &Directory) -> anyhow::Result<Option<Self>> {
        let text = match fs::read(directory.path.join(NAME)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| directory.io_error("read meta", &error))?,
        };
        let text = String::from_utf8_lossy(&text);
        let mut lines = text.splitn(3, '\n');
        let mut line = || lines.next().unwrap_or_default().trim_end_matches('\n');
        let kind = line();
        let checksum = line();
        let content = line();
        let format = kind.strip_prefix(KIND).and_then(|rest| rest.trim().parse::<u32>().ok());
        let Some(format @ 1..) = format else {
            return Err(directory.decode_error(NAME, "its first line names no format"));
        };
        stored::check_format(format, FORMAT).map_err(|error| directory.read_error(NAME, error))?;
        if format!("{:08x}", crc32c::crc32c(content.as_bytes())) != checksum {
            return Err(directory.damage_error(NAME, "its content has the wrong checksum"));
        }
        let meta = migration::decode_meta(format, content);
        let meta = meta.map_err(|error| directory.decode_error(NAME, error))?;
        Ok(Some(Self { found_format: format, ..meta }))
    }

    pub(super) fn check_owner(&self, directory: &Directory, owner: &Owner) -> anyhow::Result<()> {
        let path = directory.path.display();
        if (self.node, &self.cluster) != (owner.node, &owner.cluster) {
            bail!(
                "data directory {path} belongs to node {} of cluster {:?}, but this is node {} of \
                 cluster {:?}; set RAFT_DIRECTORY to this node's own directory, or correct RAFT_ID \
                 and RAFT_CLUSTER",
                self.node.0,
                self.cluster,
                owner.node.0,
                owner.cluster
            );
        }
        if self.initial_members != owner.initial_members {
            bail!(
                "data directory {path} was created with different initial members ({}) than this \
                 node now has ({}); restore the original list and change members through the \
                 running cluster, or set RAFT_DIRECTORY to an empty directory",
                list(&self.initial_members),
                list(&owner.initial_members)
            );
        }
        Ok(())
    }
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    if nodes.is_empty() {
        return "none, because it joined later".into();
    }
    let names = nodes.iter().map(|node| node.0.to_string()).collect::<Vec<_>>();
    format!("nodes {}", names.join(", "))
}

#[cfg(test)]
mod tests {
    #[cfg(unix)]
    #[test]
    fn stored_types_change_only_with_the_format() {
        use raft_store::{
            Action, Command, Field, Operand, Operation, Output, Relation, RestoreStep, SavedItem,
            StoreChunk, StoreError,
        };
        let schema = testing::samples::Schema::of::<super::Meta>();
        let schema = schema.and::<Field>().and::<Operand>().and::<Relation>().and::<Operation>();
        let schema = schema.and::<RestoreStep>().and::<Action>().and::<Command>();
        let schema = schema.and::<Output>().and::<StoreError>().and::<Result<Output, StoreError>>();
        schema.and::<SavedItem>().and::<StoreChunk>().assert_is_format(super::FORMAT);
    }
}
