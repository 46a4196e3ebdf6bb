//! The memory of the node that uses most: idle, and with keys.

use testing::bench::figures::{Figure, Goal, Section, number};
use testing::bench::rounds::alternate;
use testing::bench::usage::{Memory, largest_memory};

use super::Schedule;
use super::cluster::{ALL_NODES, Cluster, Kind, Setup};
use super::connection::VALUE;

/// The goal and the stretch goal for an idle node, in MiB.
const IDLE_GOALS: [f64; 2] = [12.0, 8.0];
/// The goal and the stretch goal for a node with all keys, in MiB.
const FULL_GOALS: [f64; 2] = [60.0, 40.0];

/// Measures one cluster after the other.
pub(super) async fn measure(setup: &Setup, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("memory of the node that uses most", "etcd");
    let run = async |kind| idle_and_full(setup, kind, schedule).await;
    let [ours, peer] = alternate([Kind::Ours, Kind::Etcd], schedule.runs, run).await?;
    let full = format!("with {} keys of 64 bytes", number(schedule.keys as f64));
    for (index, (when, [goal, stretch_goal])) in
        [("idle", IDLE_GOALS), (&full, FULL_GOALS)].into_iter().enumerate()
    {
        let figure = |what, read: fn(Memory) -> f64| {
            Figure::of_results(format!("{when}: {what}"), "MiB", [&ours, &peer], |it| {
                read(it[index])
            })
        };
        let resident = figure("resident", |it| it.resident);
        section.add(resident.goal(Goal::AtMost(goal)).stretch_goal(Goal::AtMost(stretch_goal)));
        section.add(figure("PSS", |it| it.proportional));
    }
    Ok(vec![section])
}

async fn idle_and_full(
    setup: &Setup,
    kind: Kind,
    schedule: Schedule,
) -> anyhow::Result<[Memory; 2]> {
    let (mut cluster, _) = Cluster::start(setup, kind).await?;
    tokio::time::sleep(schedule.idle).await;
    let idle = largest_memory(&cluster.processes)?;
    cluster.clients(&ALL_NODES).fill(schedule.keys, VALUE).await?;
    cluster.agreed_leader().await?;
    Ok([idle, largest_memory(&cluster.processes)?])
}
