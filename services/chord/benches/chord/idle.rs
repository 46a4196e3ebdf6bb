//! The cost of a ring without requests: memory, empty and with keys, and CPU time.

use std::time::Duration;

use testing::bench::figures::{Figure, Goal, Section, number};
use testing::bench::usage;

use super::Schedule;
use super::clients::{Clients, keys};
use super::cluster::Cluster;

/// The memory of an idle process, in MiB.
const GOAL: Goal = Goal::AtMost(12.0);
/// The wait before a measurement, because startup and saves cause background work.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("idle: six nodes and their registry", "");
    let cluster = Cluster::native().await?;
    measure_usage(&mut section, "empty", &cluster, schedule).await?;
    Clients::connect(&cluster, keys(schedule.keys)).await?.fill().await?;
    let with_keys = format!("{} keys", number(schedule.keys as f64));
    measure_usage(&mut section, &with_keys, &cluster, schedule).await?;
    section.note("keys of 16 bytes, values of 64, with the default number of replicas");
    Ok(vec![section])
}

async fn measure_usage(
    section: &mut Section,
    when: &str,
    cluster: &Cluster,
    schedule: Schedule,
) -> anyhow::Result<()> {
    tokio::time::sleep(SETTLE_TIME).await;
    let used = usage::cpu_percent(&cluster.processes, schedule.idle).await?;
    for (label, processes) in [
        ("the largest node", &cluster.processes[..]),
        ("the registry", cluster.registry.as_slice()),
    ] {
        let memory = usage::largest_memory(processes)?;
        let resident = Figure::new(format!("{when}, {label}: resident"), "MiB", memory.resident);
        section.add(resident.goal(GOAL));
        section.add(Figure::new(format!("{when}, {label}: PSS"), "MiB", memory.proportional));
    }
    let what = format!("{when}: all nodes over {} s", schedule.idle.as_secs());
    section.add(Figure::new(what, "% of a core", used));
    Ok(())
}
