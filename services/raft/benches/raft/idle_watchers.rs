//! Measures how much more a put costs when many watchers are watching other keys. Half of them
//! watch a single key, and half watch a prefix. Rounds with and without watchers alternate.

use proto::etcdserverpb as pb;
use testing::bench::figures::{Figure, Section};
use testing::bench::rounds::Rounds;
use tonic::Streaming;

use super::clients::Balancing;
use super::cluster::{ALL_NODES, Kind, RaftCluster};
use super::connection::Operation;
use super::{Cli, Schedule};

const WATCHERS: usize = 10_000;
/// Each watcher has its own stream, and this many share one set of connections.
const WATCHERS_PER_CLIENT: usize = 1_000;
const CLIENTS: usize = 16;

pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new(format!("put beside {WATCHERS} idle watchers"), "etcd");
    let ours = relative_cost(cli, Kind::Ours, schedule).await?;
    let etcd = relative_cost(cli, Kind::Etcd, schedule).await?;
    let figure = Figure::new("CPU time per put, over that without watchers", "times", ours);
    section.add(figure.against(etcd));
    Ok(vec![section])
}

async fn relative_cost(cli: &Cli, kind: Kind, schedule: Schedule) -> anyhow::Result<f64> {
    eprintln!("  idle watchers of {} …", kind.name());
    let plain = RaftCluster::start(cli, kind).await?;
    let watched = RaftCluster::start(cli, kind).await?;
    let _streams = watch(&watched).await?;
    let mut sides = [&plain, &watched]
        .map(|cluster| (cluster.clients(&ALL_NODES), Rounds::new(&cluster.nodes)));
    for (clients, _) in &sides {
        clients.run(Operation::Put, CLIENTS, Balancing::PerClient, schedule.warm_up).await?;
    }
    for _ in 0..schedule.rounds {
        for (clients, rounds) in &mut sides {
            rounds
                .run(clients.run(Operation::Put, CLIENTS, Balancing::PerClient, schedule.round))
                .await?;
        }
    }
    Ok(sides[1].1.cost_us() / sides[0].1.cost_us())
}

async fn watch(cluster: &RaftCluster) -> anyhow::Result<Vec<Streaming<pb::WatchResponse>>> {
    let mut streams = Vec::new();
    while streams.len() < WATCHERS {
        let connections = cluster.clients(&ALL_NODES).0;
        for connection in connections.iter().cycle().take(WATCHERS_PER_CLIENT) {
            let number = streams.len();
            let key = format!("/idle/{number}/").into();
            let range_end =
                if number % 2 == 0 { String::new() } else { format!("/idle/{number}0") };
            let create =
                pb::WatchCreateRequest { key, range_end: range_end.into(), ..<_>::default() };
            streams.push(connection.watch(create).await?);
        }
    }
    Ok(streams)
}
