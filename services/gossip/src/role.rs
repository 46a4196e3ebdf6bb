//! The role `gossip-node`.

mod setup;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chassis::peers::{Hooks, Identity, Peers, Uniqueness, id_from_name};
use chassis::{Chassis, Inbox, Role, Services, Settings as _, drive};
use gossip_protocol::{Gossip, MemberId, State, View};
use prompt::{Words, print};

use self::setup::{Settings, Setup, read_config};
use crate::service::{Service, peer};

/// Nodes with another version of the messages are rejected.
const VERSION: u32 = 3;
/// The mean time between two words in the original spec (`docs/origin.md`).
const COMPAT_WORD_INTERVAL: Duration = Duration::from_secs(30);

/// A member of the group.
pub static NODE: Role = Role {
    name: "gossip-node",
    about: "A member of a group that spreads rumors and keeps a replicated map.",
    variables: (Settings::PREFIX, Settings::VARIABLES),
    arguments: &["GOSSIP_ID", "GOSSIP_ADDRESS", "GOSSIP_PEERS"],
    address: |environment| {
        let Setup { settings, me, .. } = Setup::read(environment)?;
        // `ensemble up` calls this, and so reports a wrong setting before it starts a node.
        read_config(&settings, false)?;
        chassis::resolve(&me.address, &format!("node {}", me.name))
    },
    other_addresses: |_| Ok(Vec::new()),
    start: |chassis| Box::pin(run(chassis)),
};

/// Every role of this system.
pub static ROLES: &[&Role] = &[&NODE];

async fn run(mut chassis: Chassis) -> anyhow::Result<()> {
    let (setup, prompt) = Setup::read_or_prompt(&mut chassis).await?;
    let Setup { settings, me, seeds, machines } = setup;
    let (config, cluster) = read_config(&settings, chassis.common.textbook)?;
    let start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let node = me.id;
    let address = me.address.as_str().into();
    // All machines in the file form one installation, even those that are not seeds.
    let named_nodes = machines
        .clone()
        .unwrap_or_else(|| seeds.iter().map(|(id, address)| peer(*id, address)).collect());
    let uniqueness = Some(Uniqueness { identity: node.0, directory: None });
    let identity = Identity {
        system: "gossip",
        version: VERSION,
        cluster,
        me,
        seeds: Some(named_nodes),
        uniqueness,
    };
    let me = MemberId { node, address, started_ms: start.as_millis() as u64, rejoins: 0 };
    // The links stay open until the node has handed over.
    let stop = std::mem::take(&mut chassis.shutdown);
    let (inbox, receiver) = Inbox::new();
    let peers = Peers::new(&chassis, identity, inbox.clone(), LinkHooks);
    let protocol = Gossip::new(config, me.clone(), seeds, chassis::seed());
    let is_ready = !protocol.is_catching_up();
    let service =
        Service::new(&chassis, inbox.clone(), peers.clone(), is_ready, machines.is_some(), stop);
    tokio::spawn(service.clone().hand_over_at_stop(chassis.common.grace / 2));
    let word_interval = settings.word.or(machines.is_some().then_some(COMPAT_WORD_INTERVAL));
    if let Some(mean) = word_interval.filter(|mean| !mean.is_zero()) {
        tokio::spawn(service.clone().send_words(Words::new(mean)?));
    }
    if let Some(machines) = machines {
        print(format_args!("node {} starts at {}", node.0, me.address));
        let others = machines.iter().map(|machine| machine.id).filter(|id| *id != node).collect();
        tokio::spawn(service.print_texts(machines));
        if let Some(prompt) = prompt {
            print("Type a line to spread it as a rumor, once another node is connected.");
            tokio::spawn(service.clone().send_lines(prompt, others));
        }
    }
    let mut services = service.add_to(Services::default().with(peers.service()));
    let driver = drive(node, protocol, service, receiver, chassis.faults.clone());
    let driver = peers.unless_twin(&mut services, driver);
    let gauges = [
        ("ensemble.gossip.members", "Members that are not known to be down, including this node."),
        ("ensemble.gossip.rumors", "Rumors without a key that the node keeps."),
        ("ensemble.gossip.keys", "Keys of the map."),
    ];
    let meter = chassis.telemetry.meter();
    let gauges = gauges.map(|(name, about)| meter.u64_gauge(name).with_description(about).build());
    let on_view = move |view: View| {
        let members = view.members.values().filter(|member| member.state != State::Down);
        let values = [members.count(), view.rumors, view.keys];
        for (gauge, value) in gauges.iter().zip(values) {
            gauge.record(value as u64, &[]);
        }
    };
    let node_by_name = |name: &str| id_from_name(name).ok();
    chassis
        .serve_protocol(&node.0.to_string(), services, inbox, node_by_name, on_view, driver)
        .await
}

/// A member leaves by stopping, and the others announce themselves to it for another hour.
struct LinkHooks;

impl Hooks for LinkHooks {
    fn calls_former_members(&self) -> bool {
        true
    }
}
