//! Measures the rate, latency and cost of puts and gets, in alternating rounds. Clients either
//! spread across the three nodes, switch nodes on every request, or talk only to the leader, which
//! is etcd's best case.

use testing::bench::figures::Section;
use testing::bench::rounds::Rounds;

use super::clients::{Balancing, Clients, KEYS};
use super::cluster::{ALL_NODES, Kind, RaftCluster};
use super::connection::{Operation, VALUE};
use super::{Cli, Schedule};

/// Each operation, and its number of clients.
const LOADS: [(Operation, usize); 4] =
    [(Operation::Put, 1), (Operation::Put, 64), (Operation::Put, 256), (Operation::Get, 64)];
/// The bottleneck to report when no core is saturated.
pub(super) const OTHER_LIMIT: &str = "limited by the disk and the network's round trips";

/// The nodes that clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    All,
    InTurn,
    Leader,
}

impl Target {
    fn balancing(self) -> Balancing {
        match self {
            Self::All | Self::Leader => Balancing::PerClient,
            Self::InTurn => Balancing::PerRequest,
        }
    }
}

/// The clients of one cluster and target, and their rounds.
struct Side {
    kind: Kind,
    target: Target,
    clients: Clients,
    rounds: Rounds,
}

/// Measures each load with empty clusters.
pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut sections = Vec::new();
    for (operation, count) in LOADS {
        let name = if operation == Operation::Put { "put" } else { "get" };
        eprintln!("  {name}, clients: {count} …");
        let mut clusters = Vec::new();
        for kind in [Kind::Ours, Kind::Etcd] {
            let cluster = RaftCluster::start(cli, kind).await?;
            cluster.clients(&ALL_NODES).fill(KEYS, VALUE).await?;
            let leader = cluster.agreed_leader().await?;
            clusters.push((cluster, leader));
        }
        let mut sides = Vec::new();
        for target in [Target::All, Target::InTurn, Target::Leader] {
            for (cluster, leader) in &clusters {
                let clients = match target {
                    // One client on one node would depend on which node leads.
                    Target::All if count == 1 => continue,
                    Target::All | Target::InTurn => cluster.clients(&ALL_NODES),
                    Target::Leader => cluster.clients(&[*leader]),
                };
                let kind = cluster.kind;
                let rounds = Rounds::new(&cluster.nodes);
                sides.push(Side { kind, target, clients, rounds });
            }
        }
        for Side { clients, target, .. } in &sides {
            clients.run(operation, count, target.balancing(), schedule.warm_up).await?;
        }
        for _ in 0..schedule.rounds {
            for Side { clients, target, rounds, .. } in &mut sides {
                rounds
                    .run(clients.run(operation, count, target.balancing(), schedule.round))
                    .await?;
            }
        }
        let title = format!("linearizable {name}, clients: {count}, 64 bytes");
        let mut section = section(title, &sides);
        for (cluster, leader) in &clusters {
            if cluster.agreed_leader().await? != *leader {
                section.note(format!("{}: the leader changed meanwhile", cluster.kind.name()));
            }
        }
        sections.push(section);
    }
    Ok(sections)
}

fn section(title: String, sides: &[Side]) -> Section {
    let mut section = Section::new(title, "etcd");
    let rounds = |kind, target| {
        let side = sides.iter().find(|side| (side.kind, side.target) == (kind, target));
        &side.expect("both are measured").rounds
    };
    for Side { target, .. } in sides.iter().filter(|side| side.kind == Kind::Ours) {
        let name = match target {
            Target::All => "to all",
            Target::InTurn => "to all in turn",
            Target::Leader => "to the leader",
        };
        section.add_all(rounds(Kind::Ours, *target).compare(rounds(Kind::Etcd, *target), name));
    }
    for Side { kind, target, rounds, .. } in sides {
        let note = rounds.note(OTHER_LIMIT);
        section.note(format!("{} to {target:?}: {note}", kind.name()));
    }
    section
}
