//! Simulates disks that take milliseconds to sync, as cloud volumes do, by having `strace` delay
//! each sync. All clients talk to the leader.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use testing::bench::figures::{Figure, Section};
use testing::bench::rounds::alternate;

use super::clients::{Balancing, Clients, KEYS};
use super::cluster::{ALL_NODES, Kind, NODES, RaftCluster};
use super::connection::{Operation, VALUE};
use super::{Cli, Schedule};

/// The clients that put while the gets are measured.
const WRITERS: usize = 8;

/// An operation, and its number of clients.
type Load = (Operation, usize);

/// The delay of each node's sync in milliseconds, and the loads. The first node leads.
const DISKS: [(&str, [u64; NODES], &[Load]); 3] = [
    (
        "each sync takes 5 ms longer",
        [5, 5, 5],
        &[(Operation::Put, 1), (Operation::Put, 64), (Operation::Get, 1), (Operation::Get, 64)],
    ),
    ("plain disk", [0, 0, 0], &[(Operation::Put, 64), (Operation::Get, 64)]),
    ("only the leader's sync takes 50 ms longer", [50, 0, 0], &[(Operation::Put, 1)]),
];

pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> Result<Vec<Section>> {
    let mut sections = Vec::new();
    for (title, delays_ms, loads) in DISKS {
        eprintln!("  {title} …");
        let clusters =
            [start(cli, Kind::Ours, delays_ms).await?, start(cli, Kind::Etcd, delays_ms).await?];
        let mut section = Section::new(title, "etcd");
        for &(operation, count) in loads {
            let round = async |cluster| rate(cluster, operation, count, schedule.round).await;
            let rates = alternate(clusters.each_ref(), schedule.rounds, round).await?;
            let name = match operation {
                Operation::Put => format!("put, clients: {count}"),
                Operation::Get => format!("get beside {WRITERS} writers, clients: {count}"),
            };
            section.add(Figure::of_rounds(name, "per second", &rates[0], &rates[1]));
        }
        for cluster in clusters {
            let is_same = cluster.agreed_leader().await? == 1;
            ensure!(is_same, "{}: the leader changed during the run", cluster.kind.name());
        }
        sections.push(section);
    }
    Ok(sections)
}

/// Starts a cluster in which the first node leads.
async fn start(cli: &Cli, kind: Kind, delays_ms: [u64; NODES]) -> Result<RaftCluster> {
    let cluster = RaftCluster::start_with(cli, kind, delays_ms.into()).await?;
    cluster.clients(&ALL_NODES).fill(KEYS, VALUE).await?;
    cluster.make_leader(1).await?;
    Ok(cluster)
}

async fn rate(
    cluster: &RaftCluster,
    operation: Operation,
    count: usize,
    duration: Duration,
) -> Result<f64> {
    let run = async |clients: Clients, operation, count| {
        let tally = clients.run(operation, count, Balancing::PerClient, duration).await?;
        // If the writers' puts failed, the gets would be measured on an idle disk.
        if let Some(problems) = tally.problems() {
            bail!("{}: {problems}", cluster.kind.name());
        }
        Ok(tally)
    };
    let measured = run(cluster.clients(&[1]), operation, count);
    let tally = match operation {
        Operation::Put => measured.await?,
        Operation::Get => {
            tokio::try_join!(measured, run(cluster.clients(&[1]), Operation::Put, WRITERS))?.0
        }
    };
    Ok(tally.rate())
}
