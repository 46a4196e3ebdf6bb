//! The cost of a process without requests: start time, memory and CPU time.

use std::net::SocketAddr;
use std::time::Duration;

use testing::bench::figures::{Figure, Goal, Section};
use testing::bench::peer::PeerServer;
use testing::bench::process::{Process, free_addresses};
use testing::bench::spread::Spread;
use testing::bench::usage;

use super::Schedule;
use super::cluster::{Cluster, start_overlay};

/// The memory of an idle process, in MiB.
const MEMORY_GOAL: Goal = Goal::AtMost(8.0);
/// From start to SERVING, in milliseconds.
const START_GOAL: Goal = Goal::AtMost(30.0);
/// The CPU time of six idle processes, in percent of one core.
const CPU_GOAL: Goal = Goal::AtMost(1.0);
/// The time that a cluster gets to finish connecting after its first complete response.
const WARM_UP: Duration = Duration::from_secs(1);

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("start and idle", "a bare tonic server with health");
    let [overlay, peer] = starts(schedule).await?;
    let label = format!("leader: start to SERVING, median of {}", schedule.starts);
    section.add(Figure::of_rounds(label, "ms", &overlay, &peer).goal(START_GOAL));
    let [overlay, peer] = [overlay, peer].map(Spread::of);
    let range = |spread: Spread| format!("{:.1} to {:.1} ms", spread.min, spread.max);
    section.note(format!("the leader starts in {}, the peer in {}", range(overlay), range(peer)));
    let [overlay, peer] = memory(schedule).await?;
    let memory = Figure::of_rounds("largest process: resident", "MiB", &overlay, &peer);
    section.add(memory.goal(MEMORY_GOAL));
    let cluster = Cluster::start(start_overlay).await?;
    tokio::time::sleep(WARM_UP).await;
    let cpu_percent = usage::cpu_percent(&cluster.processes, schedule.idle).await?;
    let label = format!("six idle processes over {} s", schedule.idle.as_secs());
    section.add(Figure::new(label, "% of a core", cpu_percent).goal(CPU_GOAL));
    Ok(vec![section])
}

/// Returns the memory of the largest idle process and of the peer in each round, in MiB.
async fn memory(schedule: Schedule) -> anyhow::Result<[Vec<f64>; 2]> {
    let mut overlay = Vec::new();
    let mut peer = Vec::new();
    for _ in 0..schedule.rounds {
        let cluster = Cluster::start(start_overlay).await?;
        let [address] = free_addresses();
        let mut server = PeerServer::Health { address }.start()?;
        server.serving(address, Duration::ZERO).await?;
        tokio::time::sleep(WARM_UP).await;
        overlay.push(usage::largest_memory(&cluster.processes)?.resident);
        peer.push(usage::memory(server.pid())?.resident);
    }
    Ok([overlay, peer])
}

/// Starts the leader and the peer in turn. Returns the times of each, in milliseconds.
async fn starts(schedule: Schedule) -> anyhow::Result<[Vec<f64>; 2]> {
    let mut overlay = Vec::new();
    let mut peer = Vec::new();
    for _ in 0..schedule.starts {
        let addresses: [SocketAddr; 6] = free_addresses();
        let address = addresses[0];
        overlay.push(start_time(start_overlay(0, &addresses)?, address).await?);
        peer.push(start_time(PeerServer::Health { address }.start()?, address).await?);
    }
    Ok([overlay, peer])
}

async fn start_time(mut process: Process, address: SocketAddr) -> anyhow::Result<f64> {
    Ok(process.serving(address, Duration::ZERO).await?.as_secs_f64() * 1e3)
}
