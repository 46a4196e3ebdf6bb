//! Measures the largest node's memory usage, both when idle and when holding keys.

use testing::bench::figures::{Figure, Section, number};
use testing::bench::rounds::alternate;
use testing::bench::usage::{Memory, largest_memory};

use super::cluster::{ALL_NODES, Kind, RaftCluster};
use super::connection::VALUE;
use super::{Cli, Schedule};

/// Measures one cluster after the other.
pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("memory of the node that uses most", "etcd");
    let run = async |kind| idle_and_full(cli, kind, schedule).await;
    let [ours, baseline] = alternate([Kind::Ours, Kind::Etcd], schedule.runs, run).await?;
    let full = format!("with {} keys of 64 bytes", number(schedule.keys as f64));
    for (index, when) in ["idle", &full].into_iter().enumerate() {
        let figure = |what, read: fn(Memory) -> f64| {
            Figure::of_results(format!("{when}: {what}"), "MiB", [&ours, &baseline], |run| {
                read(run[index])
            })
        };
        section.add(figure("resident", |memory| memory.resident));
        section.add(figure("PSS", |memory| memory.proportional));
    }
    Ok(vec![section])
}

async fn idle_and_full(cli: &Cli, kind: Kind, schedule: Schedule) -> anyhow::Result<[Memory; 2]> {
    let cluster = RaftCluster::start(cli, kind).await?;
    tokio::time::sleep(schedule.idle).await;
    let idle = largest_memory(&cluster.nodes)?;
    cluster.clients(&ALL_NODES).fill(schedule.keys, VALUE).await?;
    cluster.agreed_leader().await?;
    Ok([idle, largest_memory(&cluster.nodes)?])
}
