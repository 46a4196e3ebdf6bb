//! Measures an idle process's startup time, memory and CPU time.

use std::process::Command;
use std::time::{Duration, Instant};

use testing::bench::figures::{Figure, Section};
use testing::bench::process::until_serving;
use testing::bench::spread::Spread;
use testing::bench::{baseline, usage};
use testing::cluster::Cluster;
use testing::process::{Process, free_address};

use super::Schedule;
use super::cluster::{overlay_node, start};

/// The time that a cluster gets to finish connecting after its first complete response.
const WARM_UP: Duration = Duration::from_secs(1);

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("start and idle", "a bare tonic server with health");
    let [overlay, baseline] = starts(schedule).await?;
    let label = format!("leader: start to SERVING, median of {}", schedule.starts);
    section.add(Figure::of_rounds(label, "ms", &overlay, &baseline));
    let [overlay, baseline] = [overlay, baseline].map(Spread::of);
    let range = |spread: Spread| format!("{:.1} to {:.1} ms", spread.min, spread.max);
    section.note(format!(
        "the leader starts in {}, the baseline in {}",
        range(overlay),
        range(baseline)
    ));
    let [overlay, baseline] = memory(schedule).await?;
    section.add(Figure::of_rounds("largest process: resident", "MiB", &overlay, &baseline));
    let cluster = start(overlay_node).await?;
    tokio::time::sleep(WARM_UP).await;
    let cpu_percent = usage::cpu_percent(&cluster, schedule.idle).await?;
    let label = format!("six idle processes over {} s", schedule.idle.as_secs());
    section.add(Figure::new(label, "% of a core", cpu_percent));
    Ok(vec![section])
}

/// Returns the memory of the largest idle process and of the baseline in each round, in MiB.
async fn memory(schedule: Schedule) -> anyhow::Result<[Vec<f64>; 2]> {
    let mut overlay = Vec::new();
    let mut baseline = Vec::new();
    for _ in 0..schedule.rounds {
        let cluster = start(overlay_node).await?;
        let address = free_address();
        let server = Process::run(&mut baseline::command(&["health", &address]));
        until_serving(&server, &address, Duration::ZERO).await?;
        tokio::time::sleep(WARM_UP).await;
        overlay.push(usage::largest_memory(&cluster)?.resident);
        baseline.push(usage::memory(server.pid())?.resident);
    }
    Ok([overlay, baseline])
}

/// Starts the leader and the baseline in turn. Returns the times of each, in milliseconds.
async fn starts(schedule: Schedule) -> anyhow::Result<[Vec<f64>; 2]> {
    let mut overlay = Vec::new();
    let mut baseline = Vec::new();
    for _ in 0..schedule.starts {
        let nodes = Cluster::new(overlay_node);
        let address = nodes.address('A');
        overlay.push(start_time(overlay_node(&nodes, 'A'), address).await?);
        baseline.push(start_time(baseline::command(&["health", address]), address).await?);
    }
    Ok([overlay, baseline])
}

async fn start_time(mut command: Command, address: &str) -> anyhow::Result<f64> {
    let started = Instant::now();
    let process = Process::run(&mut command);
    until_serving(&process, address, Duration::ZERO).await?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}
