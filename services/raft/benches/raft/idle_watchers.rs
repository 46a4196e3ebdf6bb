//! The cost of a put beside watchers of other keys, over its cost without them. Half of them watch
//! one key, and half a prefix. Rounds take turns.

use anyhow::ensure;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use testing::bench::figures::{Figure, Goal, Section};
use testing::bench::rounds::Rounds;
use tokio_stream::StreamExt as _;
use tonic::Streaming;

use super::Schedule;
use super::clients::Balancing;
use super::cluster::{ALL_NODES, Cluster, Kind, Setup};
use super::connection::Operation;

const WATCHERS: usize = 10_000;
/// Each watcher has a stream of its own, and this many share the connections to all nodes.
const WATCHERS_PER_CLIENT: usize = 1_000;
const CLIENTS: usize = 16;

pub(super) async fn measure(setup: &Setup, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new(format!("put beside {WATCHERS} idle watchers"), "etcd");
    let ours = relative_cost(setup, Kind::Ours, schedule).await?;
    let etcd = relative_cost(setup, Kind::Etcd, schedule).await?;
    let figure = Figure::new("CPU time per put, over that without watchers", "times", ours);
    section.add(figure.against(etcd).goal(Goal::AtMost(1.3)));
    Ok(vec![section])
}

async fn relative_cost(setup: &Setup, kind: Kind, schedule: Schedule) -> anyhow::Result<f64> {
    eprintln!("  idle watchers of {} …", kind.name());
    let (plain, _) = Cluster::start(setup, kind).await?;
    let (watched, _) = Cluster::start(setup, kind).await?;
    let _streams = watch(&watched).await?;
    let mut sides =
        [&plain, &watched].map(|it| (it.clients(&ALL_NODES), Rounds::new(&it.processes)));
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

async fn watch(cluster: &Cluster<'_>) -> anyhow::Result<Vec<Streaming<pb::WatchResponse>>> {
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
            let request =
                pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let requests = tokio_stream::once(request).chain(tokio_stream::pending());
            let mut responses = connection.watches().watch(requests).await?.into_inner();
            let first = responses.message().await?;
            ensure!(first.is_some_and(|first| first.created), "a watch was not created");
            streams.push(responses);
        }
    }
    Ok(streams)
}
