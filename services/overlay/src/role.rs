//! Defines the three roles and their settings, and starts a process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use chassis::client::channel::is_loopback;
use chassis::peers::{Identity, Peer, Peers};
use chassis::{Chassis, Environment, Inbox, Role, Settings as _, drive};
use overlay_protocol::{Additions, Overlay, Topology};
use protocol::NodeId;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::json;

use crate::config::Config;
use crate::lint::lint;
use crate::operations::Directories;
use crate::service::{Calls, Metrics, Neighbors, Operations, Service, StandIns};

/// The version of the messages. Increase it with every incompatible change.
const VERSION: u32 = 3;

chassis::settings! {
    /// The settings of a process of the overlay.
    pub(crate) struct Settings from "OVERLAY_" {
        /// The JSON file that describes the processes, or the JSON itself. The default has
        /// processes A to F on two hosts.
        config: Option<String> = "",
        /// This process's id in that file, such as `A`.
        id: String = "",
        /// Addresses that override those in the file, as `A=192.168.1.1:50051,B=…`.
        addresses: Option<Vec<Peer>> = "",
        /// The directory with the files that queries read. Worker C has those in its subdirectory
        /// `C`.
        data: Option<String> = "",
        /// The directory with the programs that queries may run on a worker.
        operations: Option<String> = "",
        /// Whether a worker with data or operations may do without certificates outside loopback.
        /// Anyone who can reach the overlay can then read those files and run those programs.
        without_tls: bool = "off",
        /// The maximum number of concurrent requests for each team.
        active_limit: usize = "100" in 1..,
        /// The maximum number of queued requests for each team.
        queue_limit: usize = "200",
        /// The timeout for requests that don't specify one, in milliseconds.
        request_timeout: Duration = "10000" in 1..=60_000,
        /// The interval between heartbeats to each neighbor, in milliseconds.
        heartbeat: Duration = "500" in 1..=60_000,
        /// How long a neighbor can go without sending a heartbeat before it is considered failed,
        /// in milliseconds.
        failure_timeout: Duration = "2000" in 1..=600_000,
    }
}

// These are statics because the code of a constant is compiled again in every binary that uses it.

/// The process with the queue: A in the original spec (`docs/origin.md`).
pub static LEADER: Role = role(
    "overlay-leader",
    "The overlay's leader, which queues requests and fans them out to the teams.",
    |chassis| Box::pin(process(chassis, overlay_protocol::Role::Leader, None)),
);

/// The leader of a team: B and E.
pub static TEAM_LEADER: Role = role(
    "overlay-team-leader",
    "An overlay team leader, which splits requests among its neighboring workers.",
    |chassis| Box::pin(process(chassis, overlay_protocol::Role::TeamLeader, None)),
);

/// A member of a team: C, D and F.
pub static WORKER: Role = role(
    "overlay-worker",
    "An overlay worker, which processes its part of each request, and runs queries on its files.",
    |chassis| Box::pin(process(chassis, overlay_protocol::Role::Worker, Some(open_directories))),
);

/// Every role of the overlay.
pub static ROLES: &[&Role] = &[&LEADER, &TEAM_LEADER, &WORKER];

const fn role(
    name: &'static str,
    about: &'static str,
    start: fn(Chassis) -> chassis::Start,
) -> Role {
    Role {
        name,
        about,
        variables: (Settings::PREFIX, Settings::VARIABLES),
        arguments: &["OVERLAY_CONFIG", "OVERLAY_ID"],
        address,
        other_addresses: |_| Ok(Vec::new()),
        start,
    }
}

fn config(settings: &Settings) -> anyhow::Result<Config> {
    let mut config = Config::of_setting(settings.config.as_deref()).context("OVERLAY_CONFIG")?;
    if let Some(addresses) = &settings.addresses {
        config.relocate(addresses).context("OVERLAY_ADDRESSES")?;
    }
    Ok(config)
}

fn address(environment: &Environment) -> anyhow::Result<SocketAddr> {
    let settings: Settings = environment.read()?;
    let config = config(&settings)?;
    let address = config.process(&settings.id).context("OVERLAY_ID")?.address();
    protocol_config(&settings, NodeId(0), Additions::all(true))?;
    chassis::resolve(&address, &format!("process {}", settings.id))
}

/// Validates the settings of the protocol.
fn protocol_config(
    settings: &Settings,
    me: NodeId,
    additions: Additions,
) -> anyhow::Result<overlay_protocol::Config> {
    let Settings { active_limit, queue_limit, heartbeat, failure_timeout, .. } = *settings;
    ensure!(
        failure_timeout >= 2 * heartbeat,
        "OVERLAY_FAILURE_TIMEOUT_MS ({failure_timeout:?}) must be at least twice \
         OVERLAY_HEARTBEAT_MS ({heartbeat:?}), or healthy neighbors would be considered failed"
    );
    Ok(overlay_protocol::Config {
        me,
        active_limit,
        queue_limit,
        heartbeat,
        failure_timeout,
        additions,
    })
}

type Open = fn(&Chassis, &Settings, &Config) -> anyhow::Result<Arc<dyn Operations>>;

fn open_directories(
    chassis: &Chassis,
    settings: &Settings,
    config: &Config,
) -> anyhow::Result<Arc<dyn Operations>> {
    let Settings { id, data, operations, without_tls, .. } = settings;
    let common = &chassis.common;
    // A client can reach the worker through any other process.
    let is_on_loopback = chassis.address.ip().is_loopback()
        && !common.all_interfaces
        && config.processes.values().all(|process| is_loopback(&process.address()));
    // Only `compose.yaml` has this combination. On two machines, each process has a listen address.
    let is_under_compose = common.in_container && common.all_interfaces && common.listen.is_none();
    let is_protected = is_on_loopback || is_under_compose || chassis.connector.is_secure();
    ensure!(
        is_protected || *without_tls || data.as_ref().or(operations.as_ref()).is_none(),
        "anyone on the network could read this worker's files and run its operations; use \
         certificates (see docs/certificates.md), or set OVERLAY_WITHOUT_TLS=on"
    );
    let own = &chassis.environment;
    Ok(Arc::new(Directories::open(id, data.as_deref(), operations.as_deref(), own)?))
}

async fn process(
    mut chassis: Chassis,
    role: overlay_protocol::Role,
    open: Option<Open>,
) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    let config = config(&settings)?;
    let topology = Arc::new(config.topology()?);
    for problem in config.warnings.iter().chain(&lint(&config)) {
        tracing::warn!(problem, "the configuration file has a problem");
    }
    let me = topology.named(&settings.id).context("OVERLAY_ID names an unknown process")?;
    let info = topology.process(me);
    if info.role != role {
        let binary = info.role.name().replace('_', "-");
        bail!("{} is a {} in the config; run overlay-{binary}", info.name, info.role.name());
    }
    // In a container, the process listens on a private address even if the machine's is public.
    if let Ok(address) = config.process(&settings.id)?.address().parse() {
        chassis.check_published_address(address)?;
    }
    let operations = open.map(|open| open(&chassis, &settings, &config)).transpose()?;
    // The process finishes its requests after the signal.
    let shutdown = std::mem::take(&mut chassis.shutdown);
    let (inbox, receiver) = Inbox::new();
    let stand_ins = Arc::<StandIns>::default();
    let peers = peers(&chassis, &config, &topology, me, inbox.clone(), stand_ins.clone())?;
    let metrics = Arc::new(Metrics::new(&chassis.telemetry.meter(), info.host));
    let service = Service {
        me,
        topology: topology.clone(),
        inbox: inbox.clone(),
        peers,
        events: chassis.events.clone(),
        shutdown,
        metrics: metrics.clone(),
        timeout: settings.request_timeout,
        calls: Arc::new(Calls::new(inbox.clone())),
        connections: BTreeMap::new(),
        down: <_>::default(),
        connector: chassis.connector.clone(),
        stand_ins,
        operations,
    };
    let mut random = StdRng::seed_from_u64(chassis::seed());
    let protocol_config = protocol_config(&settings, me, Additions::all(!chassis.common.textbook))?;
    let protocol = Overlay::new(protocol_config, (*topology).clone(), &mut random);
    let services = service.services();
    tokio::spawn(service.clone().report_missing_neighbors());
    tokio::spawn(service.clone().drain(chassis.common.grace, chassis.shutdown.clone()));
    let driver = drive(me, protocol, service, receiver, chassis.faults.clone());
    let node_by_name = move |name: &str| topology.named(name);
    let on_view = move |view| metrics.update(&view);
    chassis.serve_protocol(&settings.id, services, inbox, node_by_name, on_view, driver).await
}

/// Names a cluster after everything that its processes must agree on. An id is a position in the
/// list of names. With other roles, teams or edges, each of two team leaders could leave a worker
/// to the other one, and no response would name that worker as missing.
fn cluster_name(topology: &Topology) -> String {
    let mut hasher = blake3::Hasher::new();
    for info in topology.processes.values() {
        let neighbors: BTreeSet<_> = info.neighbors.iter().map(|id| id.0).collect();
        hasher
            .update(json!([info.role.name(), info.team.name(), neighbors]).to_string().as_bytes());
    }
    let names: Vec<_> = topology.processes.values().map(|info| &*info.name).collect();
    format!("{} with topology {}", names.join(","), &hasher.finalize().to_hex()[..8])
}

/// The links to the neighbors.
fn peers(
    chassis: &Chassis,
    config: &Config,
    topology: &Arc<Topology>,
    me: NodeId,
    inbox: Inbox<Overlay>,
    stand_ins: Arc<StandIns>,
) -> anyhow::Result<Peers<Overlay>> {
    let peer = |id: NodeId| {
        let name = topology.process(id).name.clone();
        anyhow::Ok(Peer { id, address: config.process(&name)?.address(), name })
    };
    let cluster = cluster_name(topology);
    let seeds = Some(topology.processes.keys().copied().map(peer).collect::<Result<_, _>>()?);
    let identity = Identity {
        system: "overlay",
        version: VERSION,
        cluster,
        me: peer(me)?,
        seeds,
        uniqueness: None,
    };
    let connector = chassis.connector.clone();
    let hooks = Neighbors { me, topology: topology.clone(), connector, stand_ins };
    let peers = Peers::new(chassis, identity, inbox, hooks);
    for &neighbor in &topology.process(me).neighbors {
        peers.add(peer(neighbor)?);
    }
    Ok(peers)
}
