//! Defines and validates the settings for both roles.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chassis::PlainSetting;
use chord_protocol::{IdSpace, Mode, REPLICAS_LIMIT};
use serde::Deserialize;

use crate::storage::{DEFAULT_DIRECTORY, file_name};
use crate::{id_scheme, wire};

/// The maximum number of contacts in `CHORD_JOIN`.
const CONTACTS_LIMIT: usize = 256;
/// The default of m without a registry.
const DEFAULT_BITS: u32 = 64;

chassis::settings! {
    /// The settings of a registry.
    pub(super) struct RegistrySettings from "CHORD_" {
        /// The registry's address, as `host:port`.
        address: String = "127.0.0.1:5000",
        /// The number of bits in an id (m in the paper), from 1 to 64.
        bits: u32 = "5" in 1..=64,
        /// How long a node stays listed without renewing its registration, in milliseconds. Its id
        /// remains reserved after that.
        lease: Duration = "15000" in 100..=86_400_000,
        /// The directory that records the assigned ids, so that a restarted registry never assigns
        /// one twice.
        directory: String = "chord-data",
        /// The order in which nodes join a new ring, as `host:port,host:port,…`. This makes their
        /// ids predictable. It applies only during the first minute, and nodes that are not listed
        /// join last.
        order: Vec<String> = "",
    }
}

impl RegistrySettings {
    /// Validates the addresses.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        address("CHORD_ADDRESS", &self.address)?;
        self.order().map(drop)
    }

    pub(super) fn order(&self) -> anyhow::Result<Vec<Arc<str>>> {
        addresses("CHORD_ORDER", &self.order)
    }
}

chassis::settings! {
    /// The settings of a node.
    pub(super) struct NodeSettings from "CHORD_" {
        /// The address of the registry that assigns ids, as `host:port`. Without a registry, a
        /// node's id is the SHA-1 hash of its address.
        registry: Option<String> = "",
        /// The address at which other nodes reach this one, as `host:port`. The node also listens
        /// there unless ENSEMBLE_LISTEN is set.
        address: String = "127.0.0.1:5001",
        /// The nodes to join through when there is no registry, as `host:port,host:port,…`. The
        /// listed nodes create a ring once all of them are running. If unset, this node creates a
        /// ring. A node that has stored data always returns to its old ring instead.
        join: Vec<String> = "",
        /// A DNS name that resolves to all nodes when there is no registry, as `host:port`. If one
        /// of them is already in a ring, the nodes in CHORD_JOIN join that ring instead of creating
        /// another.
        discover: Option<String> = "",
        /// The number of bits in an id (m in the paper) when there is no registry. The default is
        /// 64. All nodes must use the same value.
        bits: Option<u32> = "" in 1..=64,
        /// The directory for this node's votes and keys, which no other node may share. The default
        /// is `chord-data/HOST-PORT`. Textbook mode keeps everything in memory.
        directory: Option<String> = "",
        /// The ring's name. Nodes from other rings are rejected.
        ring: String = "ensemble",
        /// The number of copies that a write needs before it is acknowledged (r), from 2 to 9. A
        /// key has up to 2r − 1 copies.
        replicas: usize = "3" in 2..=REPLICAS_LIMIT as u64,
        /// The interval between stabilization rounds, in milliseconds.
        stabilize: Duration = "500" in 10..=60_000,
        /// The timeout for requests to other nodes, in milliseconds.
        rpc_timeout: Duration = "500" in 10..=60_000,
        /// How long nodes look for an existing ring before they create a new one, in milliseconds.
        /// A node with neither a registry nor other nodes in CHORD_JOIN waits a quarter of this.
        create_after: Duration = "8000" in 1..=600_000,
        /// The size of the stored keys and values above which the node rejects writes, in MiB.
        store_mib: u64 = "256" in 1..=65_536,
        /// The default lookup mode: `recursive` is faster, while `iterative` measures each hop.
        lookup: Lookup = "recursive",
    }
}

/// The value of `CHORD_LOOKUP`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Lookup {
    Recursive,
    Iterative,
}

impl PlainSetting for Lookup {}

impl From<Lookup> for Mode {
    fn from(lookup: Lookup) -> Self {
        match lookup {
            Lookup::Recursive => Self::Recursive,
            Lookup::Iterative => Self::Iterative,
        }
    }
}

/// Where a node gets its id and its contacts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// From the registry at this address.
    Registry(String),
    /// The id is derived from the node's address, and the contacts come from `CHORD_JOIN`.
    Contacts {
        id_space: IdSpace,
        /// The other nodes through which it joins.
        contacts: Vec<Arc<str>>,
        /// Whether other nodes join through this one.
        is_contact: bool,
    },
}

/// The validated settings of a node.
#[derive(Debug)]
pub(super) struct NodeConfig {
    pub(super) address: Arc<str>,
    pub(super) source: Source,
    /// `CHORD_DISCOVER`, if this node may start a ring.
    pub(super) discover: Option<Arc<str>>,
    pub(super) ring: Arc<str>,
    pub(super) settings: NodeSettings,
}

impl NodeConfig {
    pub(super) fn new(settings: NodeSettings) -> anyhow::Result<Self> {
        let discover = settings.discover.as_ref().map(|name| address("CHORD_DISCOVER", name));
        let address = address("CHORD_ADDRESS", &settings.address)?;
        let source = source(&settings, &address)?;
        let is_contact = matches!(source, Source::Contacts { is_contact: true, .. });
        let discover = discover.transpose()?.filter(|_| is_contact);
        let ring = id_scheme::name(&settings.ring).context("CHORD_RING")?;
        Ok(Self { address, source, discover, ring, settings })
    }

    /// `CHORD_STORE_MIB` in bytes.
    pub(super) fn quota(&self) -> u64 {
        self.settings.store_mib << 20
    }

    pub(super) fn directory(&self) -> PathBuf {
        let default = || Path::new(DEFAULT_DIRECTORY).join(file_name(&self.address));
        self.settings.directory.as_ref().map_or_else(default, PathBuf::from)
    }
}

fn source(settings: &NodeSettings, own_address: &Arc<str>) -> anyhow::Result<Source> {
    if let Some(registry) = &settings.registry {
        for (name, is_set) in [
            ("CHORD_JOIN", !settings.join.is_empty()),
            ("CHORD_DISCOVER", settings.discover.is_some()),
            ("CHORD_BITS", settings.bits.is_some()),
        ] {
            ensure!(
                !is_set,
                "{name} and CHORD_REGISTRY cannot both be set, because the registry provides the \
                 list of nodes and the number of bits; unset one of them"
            );
        }
        let registry = address("CHORD_REGISTRY", registry)?;
        ensure!(
            registry != *own_address,
            "CHORD_ADDRESS must differ from CHORD_REGISTRY, but both are {registry}"
        );
        return Ok(Source::Registry(registry.to_string()));
    }
    let id_space = IdSpace::new(settings.bits.unwrap_or(DEFAULT_BITS));
    let mut contacts = addresses("CHORD_JOIN", &settings.join)?;
    let count = contacts.len();
    ensure!(
        count <= CONTACTS_LIMIT,
        "CHORD_JOIN can list at most {CONTACTS_LIMIT} nodes, but lists {count}"
    );
    let is_contact = contacts.is_empty() || contacts.contains(own_address);
    contacts.retain(|contact| contact != own_address);
    Ok(Source::Contacts { id_space, contacts, is_contact })
}

fn address(name: &str, text: &str) -> anyhow::Result<Arc<str>> {
    wire::address(name, text).map_err(|error| anyhow::anyhow!("{error}"))
}

/// Parses a list of addresses and drops duplicates.
fn addresses(name: &str, list: &[String]) -> anyhow::Result<Vec<Arc<str>>> {
    let mut addresses = Vec::new();
    for text in list {
        let address = address(name, text)?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use chassis::{Environment, Role};

    use super::*;
    use crate::{NODE, REGISTRY};

    fn environment(variables: &[(&str, &str)]) -> Environment {
        let to_owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        variables.iter().map(to_owned).collect()
    }

    fn error_of(role: &Role, variables: &[(&str, &str)]) -> String {
        let error = role.check(&environment(variables)).unwrap_err();
        format!("{error:#}")
    }

    #[test]
    fn invalid_registry_settings_are_named() {
        assert_eq!(REGISTRY.check(&environment(&[])).unwrap().port(), 5000);
        assert!(REGISTRY.check(&environment(&[("CHORD_BITS", "64")])).is_ok());
        for (name, value, expected) in [
            ("CHORD_BITS", "0", "CHORD_BITS must be at least 1, but is 0"),
            ("CHORD_BITS", "65", "CHORD_BITS must be at most 64, but is 65"),
            ("CHORD_BITS", "-1", "CHORD_BITS must be a whole number"),
            ("CHORD_LEASE_MS", "99", "CHORD_LEASE_MS must be at least 100, but is 99"),
            ("CHORD_ADDRESS", "5000", "CHORD_ADDRESS: \"5000\" is not a host and port"),
            ("CHORD_ADDRESS", "localhost:0", "must have a port from 1 to 65535"),
            ("CHORD_ORDER", "a:1,b", "CHORD_ORDER: \"b\""),
            ("CHORD_RING", "x", "CHORD_RING is not a setting"),
        ] {
            let error = error_of(&REGISTRY, &[(name, value)]);
            assert!(error.contains(expected), "{name}={value}: {error}");
        }
    }

    #[test]
    fn invalid_node_settings_are_named() {
        assert_eq!(NODE.check(&environment(&[])).unwrap().port(), 5001);
        let registry = ("CHORD_REGISTRY", "127.0.0.1:5000");
        assert!(NODE.check(&environment(&[registry])).is_ok());
        for (variables, expected) in [
            (&[registry, ("CHORD_JOIN", "a:1")][..], "CHORD_JOIN and CHORD_REGISTRY"),
            (&[registry, ("CHORD_BITS", "5")], "CHORD_BITS and CHORD_REGISTRY"),
            (&[registry, ("CHORD_ADDRESS", "127.0.0.1:5000")], "must differ from CHORD_REGISTRY"),
            (&[("CHORD_REGISTRY", "here")], "CHORD_REGISTRY: \"here\""),
            (&[("CHORD_ADDRESS", "a b:1")], "CHORD_ADDRESS: \"a b:1\""),
            (&[("CHORD_JOIN", "a:1,b")], "CHORD_JOIN: \"b\""),
            (&[("CHORD_BITS", "65")], "CHORD_BITS must be at most 64"),
            (&[("CHORD_RING", "a/b")], "CHORD_RING: the ring's name may contain only"),
            (&[("CHORD_REPLICAS", "1")], "CHORD_REPLICAS must be at least 2"),
            (&[("CHORD_REPLICAS", "10")], "CHORD_REPLICAS must be at most 9"),
            (&[("CHORD_STABILIZE_MS", "0")], "CHORD_STABILIZE_MS must be at least 10"),
            (&[("CHORD_RPC_TIMEOUT_MS", "0")], "CHORD_RPC_TIMEOUT_MS must be at least 10"),
            (&[("CHORD_CREATE_AFTER_MS", "0")], "CHORD_CREATE_AFTER_MS must be at least 1"),
            (&[("CHORD_STORE_MIB", "0")], "CHORD_STORE_MIB must be at least 1"),
            (&[("CHORD_LOOKUP", "both")], "CHORD_LOOKUP must be 'recursive' or 'iterative'"),
        ] {
            let error = error_of(&NODE, variables);
            assert!(error.contains(expected), "{variables:?}: {error}");
        }
    }

    #[test]
    fn only_contacts_may_start_a_ring() {
        let contacts_of = |variables: &[(&str, &str)]| {
            let node_config = NodeConfig::new(environment(variables).read().unwrap()).unwrap();
            let Source::Contacts { contacts, is_contact, .. } = node_config.source else {
                panic!()
            };
            (contacts.join(","), is_contact)
        };
        for (join, contacts, is_contact) in [
            ("", "", true),
            ("a:1", "", true),
            ("b:1, a:1,,b:1", "b:1", true),
            ("b:1,c:1", "b:1,c:1", false),
        ] {
            let found = contacts_of(&[("CHORD_ADDRESS", "a:1"), ("CHORD_JOIN", join)]);
            assert_eq!(found, (contacts.to_owned(), is_contact), "{join}");
        }
    }
}
