//! The settings of both roles, and their validation.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chord_protocol::{IdSpace, Mode, REPLICAS_LIMIT};

use crate::{id_scheme, wire};

/// The maximum number of contacts in `CHORD_JOIN`.
const CONTACTS_LIMIT: usize = 256;
/// The default of m without a registry.
const DEFAULT_BITS: u32 = 64;

chassis::settings! {
    /// The settings of a registry.
    pub(super) struct RegistrySettings from "CHORD_" {
        /// The address of the registry, `host:port`.
        address: String = "127.0.0.1:5000",
        /// m, the number of bits of an id: 1 to 64.
        bits: u32 = "5",
        /// Time after which a node that does not renew its registration is no longer listed, in
        /// milliseconds. Its id stays reserved.
        lease_ms: u64 = "15000",
        /// The directory for the assigned ids, so that a restarted registry assigns none twice.
        directory: String = "chord-data",
        /// The order in which nodes join a new ring, `host:port,host:port,…`, which fixes their
        /// ids. It applies for the first minute. Other nodes join at any time.
        order: Option<String> = "",
    }
}

impl RegistrySettings {
    /// Validates the settings. Returns the circle and the lease of the nodes.
    pub(super) fn check(&self) -> anyhow::Result<(IdSpace, Duration)> {
        address("CHORD_ADDRESS", &self.address)?;
        ensure_within("CHORD_LEASE_MS", self.lease_ms, 100, 86_400_000)?;
        self.order()?;
        Ok((id_space(self.bits)?, Duration::from_millis(self.lease_ms)))
    }

    pub(super) fn order(&self) -> anyhow::Result<Vec<Arc<str>>> {
        addresses("CHORD_ORDER", self.order.as_deref())
    }
}

chassis::settings! {
    /// The settings of a node.
    pub(super) struct NodeSettings from "CHORD_" {
        /// The registry that assigns ids, `host:port`. Without one, an id is the SHA-1 of the
        /// node's address.
        registry: Option<String> = "",
        /// The address of this node for the others, `host:port`. It also listens there, unless
        /// ENSEMBLE_LISTEN is set.
        address: String = "127.0.0.1:5001",
        /// Without a registry: the nodes through which it joins, `host:port,host:port,…`. The nodes
        /// in this list start a ring when all of them run. If unset, the node starts a ring at
        /// once.
        join: Option<String> = "",
        /// Without a registry: `host:port` with a DNS name for all nodes. If one of them is a
        /// member, the nodes of CHORD_JOIN join its ring instead of starting another one.
        discover: Option<String> = "",
        /// Without a registry: m, the number of bits of an id [default: 64]. The same for all
        /// nodes.
        bits: Option<u32> = "",
        /// The name of the ring. Nodes of other rings are rejected.
        ring: String = "ensemble",
        /// r, the number of copies of an acknowledged write: 2 to 9. A key has up to 2r − 1.
        replicas: usize = "3",
        /// Time between two rounds of stabilization, in milliseconds.
        stabilize_ms: u64 = "500",
        /// Time after which a request to another node has failed, in milliseconds.
        rpc_timeout_ms: u64 = "500",
        /// Time that nodes wait for an existing ring before they start a new one, in milliseconds.
        create_after_ms: u64 = "8000",
        /// The maximum number of bytes of keys and values, in mebibytes.
        store_mib: u64 = "256",
        /// The default mode of lookups: `recursive` is faster, `iterative` measures each hop.
        lookup: Mode = "recursive",
    }
}

/// Where a node gets its id and its contacts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// From the registry at this address.
    Registry(String),
    /// The id from its own address, the contacts from `CHORD_JOIN`.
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
        ensure_within("CHORD_REPLICAS", settings.replicas as u64, 2, REPLICAS_LIMIT as u64)?;
        ensure_within("CHORD_STABILIZE_MS", settings.stabilize_ms, 10, 60_000)?;
        ensure_within("CHORD_RPC_TIMEOUT_MS", settings.rpc_timeout_ms, 10, 60_000)?;
        ensure_within("CHORD_CREATE_AFTER_MS", settings.create_after_ms, 1, 600_000)?;
        ensure_within("CHORD_STORE_MIB", settings.store_mib, 1, 65_536)?;
        Ok(Self { address, source, discover, ring, settings })
    }
}

fn source(settings: &NodeSettings, own_address: &Arc<str>) -> anyhow::Result<Source> {
    if let Some(registry) = &settings.registry {
        for (name, value) in
            [("CHORD_JOIN", &settings.join), ("CHORD_DISCOVER", &settings.discover)]
        {
            ensure!(
                value.is_none(),
                "{name} and CHORD_REGISTRY exclude each other; unset one of them"
            );
        }
        ensure!(
            settings.bits.is_none(),
            "CHORD_BITS and CHORD_REGISTRY exclude each other, because the registry sets m; unset \
             one of them"
        );
        let registry = address("CHORD_REGISTRY", registry)?;
        ensure!(
            registry != *own_address,
            "CHORD_ADDRESS={own_address}: this is the address of the registry; use another"
        );
        return Ok(Source::Registry(registry.to_string()));
    }
    let id_space = id_space(settings.bits.unwrap_or(DEFAULT_BITS))?;
    let mut contacts = addresses("CHORD_JOIN", settings.join.as_deref())?;
    let count = contacts.len();
    ensure!(count <= CONTACTS_LIMIT, "CHORD_JOIN: {count} nodes; use at most {CONTACTS_LIMIT}");
    let is_contact = contacts.is_empty() || contacts.contains(own_address);
    contacts.retain(|contact| contact != own_address);
    Ok(Source::Contacts { id_space, contacts, is_contact })
}

fn id_space(bits: u32) -> anyhow::Result<IdSpace> {
    id_scheme::id_space(bits).with_context(|| format!("CHORD_BITS={bits}"))
}

fn address(name: &str, text: &str) -> anyhow::Result<Arc<str>> {
    wire::address(name, text).map_err(|error| anyhow::anyhow!("{error}"))
}

/// Parses a list of addresses, and drops repetitions.
fn addresses(name: &str, list: Option<&str>) -> anyhow::Result<Vec<Arc<str>>> {
    let mut addresses = Vec::new();
    for text in list.unwrap_or_default().split(',').map(str::trim).filter(|it| !it.is_empty()) {
        let address = address(name, text)?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

fn ensure_within(name: &str, value: u64, min: u64, max: u64) -> anyhow::Result<()> {
    ensure!((min..=max).contains(&value), "{name}={value}: use {min} to {max}");
    Ok(())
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
            ("CHORD_BITS", "0", "CHORD_BITS=0: ids have 1 to 64 bits"),
            ("CHORD_BITS", "65", "CHORD_BITS=65: ids have 1 to 64 bits"),
            ("CHORD_BITS", "-1", "CHORD_BITS=-1"),
            ("CHORD_LEASE_MS", "99", "CHORD_LEASE_MS=99: use 100 to 86400000"),
            ("CHORD_ADDRESS", "5000", "CHORD_ADDRESS: \"5000\" is not a host and port"),
            ("CHORD_ADDRESS", "localhost:0", "no port from 1 to 65535"),
            ("CHORD_ORDER", "a:1,b", "CHORD_ORDER: \"b\""),
            ("CHORD_RING", "x", "CHORD_RING: unknown variable"),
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
            (
                &[registry, ("CHORD_ADDRESS", "127.0.0.1:5000")],
                "this is the address of the registry",
            ),
            (&[("CHORD_REGISTRY", "here")], "CHORD_REGISTRY: \"here\""),
            (&[("CHORD_ADDRESS", "a b:1")], "CHORD_ADDRESS: \"a b:1\""),
            (&[("CHORD_JOIN", "a:1,b")], "CHORD_JOIN: \"b\""),
            (&[("CHORD_BITS", "65")], "CHORD_BITS=65"),
            (&[("CHORD_RING", "a/b")], "CHORD_RING: use letters"),
            (&[("CHORD_REPLICAS", "1")], "CHORD_REPLICAS=1: use 2 to 9"),
            (&[("CHORD_REPLICAS", "10")], "CHORD_REPLICAS=10: use 2 to 9"),
            (&[("CHORD_STABILIZE_MS", "0")], "CHORD_STABILIZE_MS=0"),
            (&[("CHORD_RPC_TIMEOUT_MS", "0")], "CHORD_RPC_TIMEOUT_MS=0"),
            (&[("CHORD_CREATE_AFTER_MS", "0")], "CHORD_CREATE_AFTER_MS=0"),
            (&[("CHORD_STORE_MIB", "0")], "CHORD_STORE_MIB=0"),
            (&[("CHORD_LOOKUP", "both")], "CHORD_LOOKUP=both"),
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
            (contacts.iter().map(|it| it.to_string()).collect::<Vec<_>>(), is_contact)
        };
        let own_address = ("CHORD_ADDRESS", "a:1");
        let others = |all: &[&str]| all.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        assert_eq!(contacts_of(&[own_address]), (others(&[]), true));
        assert_eq!(contacts_of(&[own_address, ("CHORD_JOIN", "a:1")]), (others(&[]), true));
        assert_eq!(
            contacts_of(&[own_address, ("CHORD_JOIN", "b:1, a:1,,b:1")]),
            (others(&["b:1"]), true)
        );
        assert_eq!(
            contacts_of(&[own_address, ("CHORD_JOIN", "b:1,c:1")]),
            (others(&["b:1", "c:1"]), false)
        );
    }
}
