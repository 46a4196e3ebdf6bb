//! Measures an idle ring's memory and CPU time, first empty and then holding keys.

use std::time::Duration;

use testing::bench::figures::{Figure, Section, number};
use testing::bench::usage;

use super::Schedule;
use super::clients::{Clients, KEYS, keys};
use super::cluster::{NODES, Ring};

/// The wait before a measurement, because startup and saves cause background work.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("idle: six nodes and their registry", "");
    let ring = Ring::start(NODES).await?;
    measure_usage(&mut section, "empty", &ring, schedule).await?;
    Clients::connect(&ring.nodes, keys(KEYS)).await?.fill().await?;
    let with_keys = format!("{} keys", number(KEYS as f64));
    measure_usage(&mut section, &with_keys, &ring, schedule).await?;
    section.note("keys of 16 bytes, values of 64, with the default number of replicas");
    Ok(vec![section])
}

async fn measure_usage(
    section: &mut Section,
    when: &str,
    ring: &Ring,
    schedule: Schedule,
) -> anyhow::Result<()> {
    tokio::time::sleep(SETTLE_TIME).await;
    let used = usage::cpu_percent(&ring.nodes, schedule.idle).await?;
    for (label, memory) in [
        ("the largest node", usage::largest_memory(&ring.nodes)?),
        ("the registry", usage::largest_memory(&ring.registry)?),
    ] {
        section.add(Figure::new(format!("{when}, {label}: resident"), "MiB", memory.resident));
        section.add(Figure::new(format!("{when}, {label}: PSS"), "MiB", memory.proportional));
    }
    let what = format!("{when}: all nodes over {} s", schedule.idle.as_secs());
    section.add(Figure::new(what, "% of a core", used));
    Ok(())
}
