//! The leader is killed or paused while a client puts keys: the time until one of the two others
//! acknowledges the next put.

use std::time::Instant;

use testing::bench::figures::{Figure, Goal, Section};
use testing::bench::process::Failure;
use testing::bench::spread::Spread;

use super::Schedule;
use super::clients::key;
use super::cluster::{Cluster, Kind, NODES, Setup};

const GOAL: Goal = Goal::RatioAtMost(1.0);
const STRETCH_GOAL: Goal = Goal::RatioAtMost(0.5);
/// Puts before the fault, so that the client is connected.
const PUTS_BEFORE: usize = 20;

/// Measures the clusters in turn.
pub(super) async fn measure(setup: &Setup, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let title = "the leader fails: time until the next put is acknowledged";
    let mut section = Section::new(title, Kind::TunedEtcd.name());
    let (mut ours, _) = Cluster::start(setup, Kind::Ours).await?;
    let (mut peer, _) = Cluster::start(setup, Kind::TunedEtcd).await?;
    for (name, failure) in Failure::ALL {
        let mut samples_ms = [Vec::new(), Vec::new()];
        for _ in 0..schedule.failovers {
            for (cluster, samples_ms) in [&mut ours, &mut peer].into_iter().zip(&mut samples_ms) {
                samples_ms.push(replace_leader(cluster, failure).await?);
            }
        }
        let what = format!("{name}: median of {}", schedule.failovers);
        let figure = Figure::of_rounds(what, "ms", &samples_ms[0], &samples_ms[1]);
        section.add(figure.goal(GOAL).stretch_goal(STRETCH_GOAL));
        let spreads = samples_ms.map(Spread::of);
        for (kind, Spread { min, max, .. }) in [ours.kind, peer.kind].into_iter().zip(spreads) {
            section.note(format!("{name}, {}: {min:.0} to {max:.0} ms", kind.name()));
        }
    }
    Ok(vec![section])
}

/// Makes the leader fail, and returns the milliseconds until another node acknowledges a put.
/// Then restarts the old leader, and waits until it has caught up.
async fn replace_leader(cluster: &mut Cluster<'_>, failure: Failure) -> anyhow::Result<f64> {
    let (leader, survivors) = loop {
        let leader = cluster.agreed_leader().await?;
        let survivors: Vec<_> = (0..NODES).filter(|&node| node != leader).collect();
        for put in 0..PUTS_BEFORE {
            cluster.put_acknowledged(&[survivors[put % survivors.len()]], key(0)).await?;
        }
        if cluster.agreed_leader().await? == leader {
            break (leader, survivors);
        }
    };
    let failed = Instant::now();
    cluster.processes[leader].fail(failure)?;
    let acknowledged = cluster.put_acknowledged(&survivors, key(0)).await?;
    cluster.restart(leader)?;
    cluster.agreed_leader().await?;
    Ok((acknowledged - failed).as_secs_f64() * 1e3)
}
