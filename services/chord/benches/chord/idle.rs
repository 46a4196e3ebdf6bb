//! The cost of a ring without requests: memory, empty and with keys, and processor time.

use std::time::Duration;

use testing::bench::figures::{Figure, Goal, Section, number};
use testing::bench::usage;

use super::Pace;
use super::clients::{Clients, keys};
use super::cluster::Cluster;

/// The memory of an idle process, in MiB.
const GOAL: Goal = Goal::AtMost(12.0);
/// Starts and saves still cause work for this long.
const SETTLING: Duration = Duration::from_secs(3);

pub(super) async fn measure(pace: Pace) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("idle: six nodes and their registry", "");
    let cluster = Cluster::ours().await?;
    watch(&mut section, "empty", &cluster, pace).await?;
    Clients::connect(&cluster, keys(pace.keys)).await?.fill().await?;
    let with_keys = format!("{} keys", number(pace.keys as f64));
    watch(&mut section, &with_keys, &cluster, pace).await?;
    section.note("keys of 16 bytes, values of 64, each on four nodes");
    Ok(vec![section])
}

async fn watch(
    section: &mut Section,
    when: &str,
    cluster: &Cluster,
    pace: Pace,
) -> anyhow::Result<()> {
    tokio::time::sleep(SETTLING).await;
    let used = usage::cpu_percent(&cluster.processes, pace.idle).await?;
    for (who, processes) in [
        ("the largest node", &cluster.processes[..]),
        ("the registry", cluster.registry.as_slice()),
    ] {
        let memory = usage::largest_memory(processes)?;
        let resident = Figure::new(format!("{when}, {who}: resident"), "MiB", memory.resident);
        section.add(resident.goal(GOAL));
        section.add(Figure::new(format!("{when}, {who}: PSS"), "MiB", memory.proportional));
    }
    let what = format!("{when}: the six over {} s", pace.idle.as_secs());
    section.add(Figure::new(what, "% of a core", used));
    Ok(())
}
