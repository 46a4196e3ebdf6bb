//! Starts and stops the processes `chord-registry` and `chord-node`.

mod settings;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chassis::telemetry::view_metrics;
use chassis::{Chassis, Inbox, Role, Settings as _, Shutdown, drive};
use chord_protocol::{Additions, Config, IdSpace, Membership, Neighbors, Peer};
use chord_store::{Chord, StoredNode};
use protocol::{NodeId, Protocol as _};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;

use self::settings::{NodeConfig, NodeSettings, RegistrySettings, Source};
use crate::id_scheme::{IdScheme, RingConfig};
use crate::service::{
    Discovery, JoinOrder, LocalNode, Registration, Registry, RegistryStorage, Service, metrics,
    registry_services,
};
use crate::storage::Storage;

/// How long a node that has never been in a ring runs its rounds more often.
const FAST_START: Duration = Duration::from_secs(2);

/// The registry, which assigns ids.
pub static REGISTRY: Role = Role {
    name: "chord-registry",
    about: "Assigns ids to the nodes in a Chord ring and keeps a list of them.",
    variables: (RegistrySettings::PREFIX, RegistrySettings::VARIABLES),
    arguments: &["CHORD_ADDRESS", "CHORD_BITS"],
    address: |environment| {
        let settings: RegistrySettings = environment.read()?;
        settings.check()?;
        chassis::resolve(&settings.address, "the registry")
    },
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(registry(chassis)),
};

/// A node of the hash ring.
pub static NODE: Role = Role {
    name: "chord-node",
    about: "Stores keys and values as one node in a Chord ring.",
    variables: (NodeSettings::PREFIX, NodeSettings::VARIABLES),
    arguments: &["CHORD_REGISTRY", "CHORD_ADDRESS"],
    address: |environment| {
        let node_config = NodeConfig::new(environment.read()?)?;
        chassis::resolve(&node_config.address, "the node")
    },
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(node(chassis)),
};

/// All roles of this system.
pub static ROLES: &[&Role] = &[&REGISTRY, &NODE];

async fn registry(chassis: Chassis) -> anyhow::Result<()> {
    let settings: RegistrySettings = chassis.environment.read()?;
    settings.check()?;
    let id_space = IdSpace::new(settings.bits);
    let storage =
        RegistryStorage::open(Path::new(&settings.directory), &settings.address, id_space);
    let storage = storage.context("CHORD_DIRECTORY")?;
    let table = storage.load(settings.lease).await.context("CHORD_DIRECTORY")?;
    // If none of the earlier nodes can still be running or has data, this is a new ring.
    let is_new = table.len() == 0 && (chassis.common.textbook || !storage.has_ring());
    let order = if is_new { settings.order()? } else { Vec::new() };
    // A node that is already running calls this often.
    let order = JoinOrder::new(&order, settings.lease / 3, &chassis.connector)?;
    let registry = Registry::new(table, storage, order, &chassis);
    let services = registry_services(&registry);
    tokio::spawn(registry.clone().remove_expired());
    chassis.serve_view("registry", services, move || registry.view()).await
}

/// The identity of a node, and how it joins.
struct Bootstrap {
    me: Peer,
    ring: RingConfig,
    contacts: Vec<Peer>,
    create_after: Option<Duration>,
    registry: Option<Arc<Registration>>,
}

/// Determines this node's identity and contacts. Returns `None` if the process is stopped first.
async fn prepare(
    node_config: &NodeConfig,
    stored: Option<&Membership>,
    stored_ring: watch::Receiver<Option<u64>>,
    chassis: &Chassis,
    shutdown: &mut Shutdown,
) -> anyhow::Result<Option<Bootstrap>> {
    let name = node_config.ring.clone();
    let address = node_config.address.clone();
    let create_after = node_config.settings.create_after;
    match &node_config.source {
        Source::Registry(registry) => {
            ensure_port_is_free(chassis.address)?;
            let registration =
                Registration::new(chassis, registry, &address, stored.cloned(), stored_ring);
            let registration = Arc::new(registration);
            let explained = registration.clone();
            let waiting = move || explained.waiting();
            let assigned = tokio::select! {
                assigned = chassis.before_serving(registration.obtain_id(), waiting) => assigned?,
                () = shutdown.requested() => return Ok(None),
            };
            let id_space = assigned.id_space;
            let id_scheme = IdScheme::Registry;
            let may_create = chassis.common.textbook || !registration.has_stored_ring();
            Ok(Some(Bootstrap {
                me: Peer { id: assigned.id, address },
                ring: RingConfig { name, id_space, id_scheme },
                contacts: assigned.others,
                create_after: may_create.then_some(create_after),
                registry: Some(registration),
            }))
        }
        Source::Contacts { id_space, contacts, is_contact } => {
            let ring = RingConfig { name, id_space: *id_space, id_scheme: IdScheme::Sha1 };
            let peer = |address: &Arc<str>| {
                let id = ring.node(address).expect("ids follow from addresses");
                Peer { id, address: address.clone() }
            };
            Ok(Some(Bootstrap {
                me: peer(&address),
                contacts: contacts.iter().map(peer).collect(),
                create_after: is_contact.then_some(create_after),
                registry: None,
                ring,
            }))
        }
    }
}

/// Checks the port before registering, because a second process at the same address would take over
/// the first one's id.
fn ensure_port_is_free(address: SocketAddr) -> anyhow::Result<()> {
    match TcpListener::bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error).with_context(|| {
            format!("another process is using {address}; stop it, or choose another port")
        }),
        // The server reports all other errors.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns a node's neighbors according to the registry's list.
fn neighbors_among(others: &[Peer], me: &Peer) -> Neighbors {
    let clockwise = |peer: &&Peer| (peer.id < me.id, peer.id);
    Neighbors {
        predecessor: others.iter().max_by_key(clockwise).unwrap_or(me).clone(),
        successor: others.iter().min_by_key(clockwise).unwrap_or(me).clone(),
    }
}

/// Opens the data directory, unless the node keeps everything in memory.
fn open_storage(
    node_config: &NodeConfig,
    is_textbook: bool,
) -> anyhow::Result<(Option<Storage>, StoredNode)> {
    if is_textbook {
        return Ok((None, StoredNode::default()));
    }
    let with = if matches!(node_config.source, Source::Registry(_)) { "with" } else { "without" };
    let ring = format!("'{}' {with} a registry", node_config.ring);
    let (storage, stored) = Storage::open(&node_config.directory(), &ring, node_config.quota())?;
    Ok((Some(storage), stored))
}

async fn node(mut chassis: Chassis) -> anyhow::Result<()> {
    let node_config = NodeConfig::new(chassis.environment.read()?)?;
    // A stopping node must still serve requests while it leaves the ring.
    let mut stop = std::mem::take(&mut chassis.shutdown);
    let is_textbook = chassis.common.textbook;
    let (storage, stored) = open_storage(&node_config, is_textbook)?;
    let membership = stored.membership();
    let stored_ring = watch::Sender::new(membership.map(|membership| membership.ring));
    let prepared = prepare(&node_config, membership, stored_ring.subscribe(), &chassis, &mut stop);
    let Some(bootstrap) = prepared.await? else { return Ok(()) };
    let Bootstrap { me, ring, contacts: seeds, create_after, registry } = bootstrap;
    let bits = ring.id_space.bits();
    let stored_bits = membership.map_or(bits, |membership| membership.bits);
    ensure!(
        stored_bits == bits,
        "data directory {} is from a ring with CHORD_BITS={stored_bits}, not {bits}; restore that \
         setting, or set CHORD_DIRECTORY to an empty directory",
        node_config.directory().display()
    );
    let NodeSettings { replicas, lookup, .. } = node_config.settings;
    let mode = lookup.into();
    // Only its members can tell a seed that it used to have a ring.
    let awaits_calls = registry.is_none() && !is_textbook;
    let defaults = Config::new(me.clone(), bits);
    let config = Config {
        additions: if is_textbook { Additions::NONE } else { Additions::ALL },
        replicas,
        stabilize_interval: node_config.settings.stabilize,
        fast_start: FAST_START * u32::from(membership.is_none() && !is_textbook),
        rpc_timeout: node_config.settings.rpc_timeout,
        create_after,
        create_alone_after: create_after.filter(|_| awaits_calls).unwrap_or_default() / 4,
        bytes_limit: node_config.quota(),
        checkpoint_bytes: defaults.checkpoint_bytes.min(node_config.quota() / 2),
        ..defaults
    };
    let successors = config.successors();
    let (inbox, receiver) = Inbox::new();
    let mut contacts = seeds.clone();
    if let Some(name) = node_config.discover {
        let connector = chassis.connector.clone();
        let discovery = Discovery { name, ring: ring.clone(), seeds: seeds.clone(), connector };
        contacts = discovery.contacts().await;
        tokio::spawn(discovery.repeat_until_joined(contacts.clone(), inbox.clone()));
    }
    let protocol = Chord::restore(config, contacts, stored, StdRng::seed_from_u64(chassis::seed()));
    let id = me.node();
    let assigned = (is_textbook && registry.is_some()).then(|| neighbors_among(&seeds, &me));
    let node =
        LocalNode { me, ring, successors, mode, registry, is_textbook, assigned, stored_ring };
    let identity = protocol.view().identity;
    let service = Service::new(&chassis, inbox.clone(), node, &seeds, storage, identity);
    if awaits_calls {
        tokio::spawn(service.clone().call_seeds(seeds));
    }
    let mut services = service.services();
    tokio::spawn(service.clone().leave_on_shutdown(stop));
    let driver = drive(id, protocol, service.clone(), receiver, chassis.faults.clone());
    let driver = service.links().unless_twin(&mut services, service.while_registered(driver));
    let peers = |name: &str| name.parse().map(NodeId).ok();
    let observer = view_metrics(&chassis.telemetry.meter(), &metrics::GAUGES, &metrics::COUNTERS);
    chassis.serve_protocol(&id.0.to_string(), services, inbox, peers, observer, driver).await
}
