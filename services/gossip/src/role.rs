//! The role `gossip-node`.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use chassis::peers::{Identity, Peers};
use chassis::{Chassis, Inbox, Role, Services, Settings as _, drive};
use gossip_protocol::{Config, Gossip, MemberId, State, View};
use protocol::NodeId;

use crate::service::{Service, peer};

/// Nodes with another version of the messages are rejected.
const VERSION: u32 = 1;

chassis::settings! {
    /// The settings of a node.
    struct Settings from "GOSSIP_" {
        /// Which node this is: a number, or a name that ends with one, such as `gossip-3`.
        id: String = "1",
        /// Where the others find this node, as `host:port`.
        address: String = "127.0.0.1:50101",
        /// Some other members, `2=host:port,3=host:port,…`. This node learns the rest from them.
        peers: Option<String> = "",
        /// The name of the group. Nodes of another one are rejected.
        cluster: String = "ensemble",
        /// A node that hears a rumour again stops spreading it with the probability 1/k.
        k: u32 = "5",
        /// Time between two forwards of a rumour by the same node, in milliseconds.
        round_ms: u64 = "2",
        /// Mean time between two random words that this node sends, in milliseconds; 0 for none.
        word_ms: u64 = "0",
    }
}

/// A member of the group.
pub static NODE: Role = Role {
    name: "gossip-node",
    about: "A member of a group that spreads rumours and keeps a replicated map.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["GOSSIP_ID", "GOSSIP_ADDRESS", "GOSSIP_PEERS"],
    address: |environment| {
        let settings: Settings = environment.read()?;
        settings.check()?;
        chassis::resolve(&settings.address, &format!("node {}", settings.id))
    },
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(run(chassis)),
};

/// Every role of this system.
pub static ROLES: &[&Role] = &[&NODE];

/// The addresses of nodes.
type Addresses = BTreeMap<NodeId, Arc<str>>;

impl Settings {
    fn check(&self) -> anyhow::Result<(NodeId, Addresses, Config)> {
        let me = parse_id(&self.id).context("GOSSIP_ID")?;
        let peers = self.peers.as_deref().unwrap_or_default().split(',').map(str::trim);
        let peers = parse_peers(peers.filter(|peer| !peer.is_empty())).context("GOSSIP_PEERS")?;
        let k = NonZeroU32::new(self.k).context("GOSSIP_K=0: at least 1")?;
        let round_ms = self.round_ms;
        ensure!((1..=10_000).contains(&round_ms), "GOSSIP_ROUND_MS={round_ms}: 1 to 10,000");
        Ok((me, peers, Config { k, round: Duration::from_millis(round_ms) }))
    }
}

fn parse_id(name: &str) -> anyhow::Result<NodeId> {
    let digits = name.rsplit(|character: char| !character.is_ascii_digit()).next();
    let id = digits.and_then(|digits| digits.parse().ok());
    id.map(NodeId).with_context(|| format!("{name}: a number, or a name that ends with one"))
}

fn parse_peers<'a>(peers: impl Iterator<Item = &'a str>) -> anyhow::Result<Addresses> {
    let mut addresses = Addresses::new();
    for peer in peers {
        let (id, address) =
            peer.split_once('=').with_context(|| format!("{peer}: not ID=HOST:PORT"))?;
        ensure!(chassis::channel::is_address(address), "{peer}: {address} is not HOST:PORT");
        let earlier = addresses.insert(parse_id(id)?, address.into());
        ensure!(earlier.is_none(), "{peer}: the id {id} appears twice; give each node its own");
    }
    Ok(addresses)
}

async fn run(chassis: Chassis) -> anyhow::Result<()> {
    let settings: Settings = chassis.environment.read()?;
    let (node, seeds, config) = settings.check()?;
    let start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let address = settings.address.as_str().into();
    let me = MemberId { node, address, start: start.as_millis() as u64, renewal: 0 };
    let identity = Identity {
        system: "gossip",
        version: VERSION,
        cluster: settings.cluster,
        me: peer(node, &settings.address),
        seeds: Some(seeds.iter().map(|(id, address)| peer(*id, address)).collect()),
    };
    let (inbox, receiver) = Inbox::new();
    let peers = Peers::new(&chassis, identity, inbox.clone());
    let service = Service::new(&chassis, inbox.clone(), peers.clone());
    if settings.word_ms > 0 {
        tokio::spawn(service.clone().send_words(Duration::from_millis(settings.word_ms)));
    }
    let services = Services::default().with(service.server()).with(peers.service());
    let protocol = Gossip::new(config, me, seeds, chassis::seed());
    let driver = drive(node, protocol, service, receiver, chassis.faults.clone());
    let driver = async {
        tokio::select! {
            ended = driver => ended,
            reason = peers.rejected() => Err(reason),
        }
    };
    let gauges = [
        ("ensemble.gossip.members", "Members that are not known to be down, with this node."),
        ("ensemble.gossip.rumours", "Rumours without a key that the node keeps."),
        ("ensemble.gossip.keys", "Keys of the map."),
    ];
    let meter = chassis.telemetry.meter();
    let gauges = gauges.map(|(name, about)| meter.u64_gauge(name).with_description(about).build());
    let seen = move |view: View| {
        let members = view.members.values().filter(|member| member.state != State::Down);
        let values = [members.count(), view.rumours, view.keys];
        for (gauge, value) in gauges.iter().zip(values) {
            gauge.record(value as u64, &[]);
        }
    };
    let named = |name: &str| parse_id(name).ok();
    chassis.serve_protocol(&node.0.to_string(), services, inbox, named, seen, driver).await
}
