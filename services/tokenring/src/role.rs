//! The role `tokenring-node`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chassis::peers::{Identity, Peer, Peers};
use chassis::{Chassis, Environment, Inbox, Role, Services, Settings as _, drive};
use protocol::NodeId;
use tokenring_protocol::{Config, TokenRing};
use tracing::warn;

use crate::machines;
use crate::service::Service;
use crate::storage::Storage;

/// Raise this when old nodes cannot understand the messages.
const VERSION: u32 = 1;

chassis::settings! {
    /// The settings of a node.
    struct Settings from "TOKENRING_" {
        /// Its name in the file of machines, such as `l1`.
        id: String = "",
        /// The next machine in the ring. The order of the file decides; this only checks it.
        next: Option<String> = "",
        /// File of machines, `{"l1": "host:port", …}`, or the same as a list: `l1=host:port,…`.
        /// The order must be the same everywhere: add new machines at the end.
        machines: String = "machines.txt",
        /// Folder of the last round's number, which lets a restarted node use no number twice.
        directory: String = "tokenring-data",
        /// The name of the ring. Nodes of other rings are rejected.
        ring: String = "tokenring",
        /// Time that the token stays at a node while nobody wants the lock, in milliseconds.
        beat_ms: u64 = "500",
        /// Silence after which the token counts as lost, in milliseconds.
        patience_ms: u64 = "2000",
        /// Time after which the token counts as lost when its node is unreachable, in milliseconds.
        grace_ms: u64 = "300",
    }
}

/// A node of the ring.
pub static NODE: Role = Role {
    name: "tokenring-node",
    about: "A node of a token ring, which gives one caller at a time the lock.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["TOKENRING_ID", "TOKENRING_NEXT"],
    address: |environment| {
        let (_, config) = config(environment)?;
        chassis::resolve(&config.ring[&config.me].address, "this node")
    },
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(node(chassis)),
};

/// All roles of this system.
pub static ROLES: &[&Role] = &[&NODE];

fn config(environment: &Environment) -> anyhow::Result<(Settings, Config)> {
    let settings: Settings = environment.read()?;
    let ring = machines::read(&settings.machines).context("TOKENRING_MACHINES")?;
    let names = || ring.values().map(|member| &*member.name).collect::<Vec<_>>().join(", ");
    let named = |name: &str, variable| {
        let found = ring.iter().find(|(_, member)| member.name == name).map(|(id, _)| *id);
        found.with_context(|| format!("{variable}={name}: the machines are {}", names()))
    };
    let me = named(&settings.id, "TOKENRING_ID")?;
    if let Some(next) = &settings.next {
        let next = named(next, "TOKENRING_NEXT")?;
        let follows = |id: NodeId| ring.range(id..).nth(1).or(ring.iter().next());
        if follows(me).is_some_and(|(id, _)| *id != next) {
            warn!(next = settings.next, "the ring goes in the order of the file of machines");
        }
    }
    let Settings { beat_ms, patience_ms, grace_ms, .. } = settings;
    ensure!((10..=60_000).contains(&beat_ms), "TOKENRING_BEAT_MS={beat_ms}: 10 to 60,000");
    ensure!(
        (3 * beat_ms..=600_000).contains(&patience_ms),
        "TOKENRING_PATIENCE_MS={patience_ms}: at least three times TOKENRING_BEAT_MS={beat_ms}, or \
         a token that is only busy counts as lost"
    );
    ensure!(
        grace_ms <= patience_ms,
        "TOKENRING_GRACE_MS={grace_ms}: TOKENRING_PATIENCE_MS at most"
    );
    let [beat, patience, grace] = [beat_ms, patience_ms, grace_ms].map(Duration::from_millis);
    Ok((settings, Config { me, ring, beat, patience, grace }))
}

async fn node(mut chassis: Chassis) -> anyhow::Result<()> {
    let (settings, config) = config(&chassis.environment)?;
    // A stopped node still hands the token over.
    let stop = std::mem::take(&mut chassis.shutdown);
    let Settings { id: name, directory, ring: cluster, .. } = settings;
    let opened = Storage::open(Path::new(&directory), &name);
    let (storage, round) = opened.context("TOKENRING_DIRECTORY")?;
    let (inbox, receiver) = Inbox::new();
    let address = config.ring[&config.me].address.clone();
    let me = Peer { id: config.me, name: name.clone(), address };
    let seeds = config.ring.iter().map(|(id, member)| Peer {
        id: *id,
        name: member.name.clone(),
        address: member.address.clone(),
    });
    let seeds = Some(seeds.collect());
    let identity = Identity { system: "tokenring", version: VERSION, cluster, me, seeds };
    let peers = Peers::new(&chassis, identity, inbox.clone());
    let ring = config.ring.clone();
    let service = Service::new(inbox.clone(), peers.clone(), storage, chassis.events.clone(), ring);
    tokio::spawn(service.clone().leave_on_shutdown(stop, chassis.shutdown.clone()));
    let services = service.add_to(Services::default());
    let (me, protocol) = (config.me, TokenRing::new(config, round.as_slice()));
    let driver = drive(me, protocol, service, receiver, chassis.faults.clone());
    let rejected = peers.clone();
    let driver = async {
        tokio::select! {
            ended = driver => ended,
            reason = rejected.rejected() => Err(reason),
        }
    };
    let named = move |name: &str| peers.named(name);
    chassis.serve_protocol(&name, services, inbox, named, |_| (), driver).await
}
