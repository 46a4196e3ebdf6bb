//! Kills or pauses the leader while a client is putting keys, and measures the time until one of
//! the other two nodes acknowledges a put.

use std::time::Instant;

use testing::bench::figures::{Figure, Section};
use testing::bench::process::FAILURES;
use testing::bench::spread::Spread;
use testing::process::Signal;

use super::clients::key;
use super::cluster::{ALL_NODES, Kind, RaftCluster};
use super::{Cli, Schedule};

/// The number of puts before the fault, which ensure that the client is connected.
const PUTS_BEFORE: usize = 20;

/// Measures the clusters in turn.
pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let title = "the leader fails: time until the next put is acknowledged";
    let mut section = Section::new(title, Kind::TunedEtcd.name());
    let mut ours = RaftCluster::start(cli, Kind::Ours).await?;
    let mut baseline = RaftCluster::start(cli, Kind::TunedEtcd).await?;
    for (name, signal) in FAILURES {
        let mut samples_ms = [Vec::new(), Vec::new()];
        for _ in 0..schedule.failovers {
            for (cluster, samples_ms) in [&mut ours, &mut baseline].into_iter().zip(&mut samples_ms)
            {
                samples_ms.push(replace_leader(cluster, signal).await?);
            }
        }
        let what = format!("{name}: median of {}", schedule.failovers);
        section.add(Figure::of_rounds(what, "ms", &samples_ms[0], &samples_ms[1]));
        let spreads = samples_ms.map(Spread::of);
        for (kind, Spread { min, max, .. }) in [ours.kind, baseline.kind].into_iter().zip(spreads) {
            section.note(format!("{name}, {}: {min:.0} to {max:.0} ms", kind.name()));
        }
    }
    Ok(vec![section])
}

/// Makes the leader fail, and returns the milliseconds until another node acknowledges a put.
/// Then restarts the old leader, and waits until it has caught up.
async fn replace_leader(cluster: &mut RaftCluster, signal: Signal) -> anyhow::Result<f64> {
    let (leader, survivors) = loop {
        let leader = cluster.agreed_leader().await?;
        let survivors: Vec<_> = ALL_NODES.into_iter().filter(|&node| node != leader).collect();
        for put in 0..PUTS_BEFORE {
            cluster.put_acknowledged(&[survivors[put % survivors.len()]], key(0)).await?;
        }
        if cluster.agreed_leader().await? == leader {
            break (leader, survivors);
        }
    };
    let failed = Instant::now();
    cluster.nodes[leader].signal(signal);
    let acknowledged = cluster.put_acknowledged(&survivors, key(0)).await?;
    cluster.nodes.run(leader);
    cluster.agreed_leader().await?;
    Ok((acknowledged - failed).as_secs_f64() * 1e3)
}
