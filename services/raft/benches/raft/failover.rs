//! The leader is killed while a client puts keys: the time until one of the two others acknowledges
//! the next put.

use std::time::Instant;

use testing::bench::figures::{Figure, Goal, Section};
use testing::bench::spread::Spread;

use super::Schedule;
use super::cluster::{Cluster, Kind, NODES, Setup};

const GOAL: Goal = Goal::AtMost(350.0);
const STRETCH_GOAL: Goal = Goal::AtMost(250.0);
const KINDS: [Kind; 3] = [Kind::Ours, Kind::TunedEtcd, Kind::Etcd];
/// Puts before the leader is killed, so that the client is connected.
const PUTS_BEFORE: usize = 20;

/// Measures the clusters in turn.
pub(super) async fn measure(setup: &Setup, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut clusters = Vec::new();
    for kind in KINDS {
        clusters.push((Cluster::start(setup, kind).await?.0, Vec::new()));
    }
    for _ in 0..schedule.kills {
        for (cluster, samples_ms) in &mut clusters {
            samples_ms.push(kill_leader(cluster).await?);
        }
    }
    let spreads: Vec<_> =
        clusters.into_iter().map(|(_, samples_ms)| Spread::of(samples_ms)).collect();
    let title = "kill -9 the leader: time until the next put is acknowledged";
    let mut section = Section::new(title, "etcd");
    for (settings, peer) in [("at 50/300 ms", &spreads[1]), ("by default", &spreads[2])] {
        let what = format!("median of {}, the peer {settings}", schedule.kills);
        let figure = Figure::new(what, "ms", spreads[0].median).against(peer.median);
        section.add(figure.goal(GOAL).stretch_goal(STRETCH_GOAL));
    }
    for (kind, Spread { min, max, .. }) in KINDS.into_iter().zip(spreads) {
        section.note(format!("{}: {min:.0} to {max:.0} ms", kind.name()));
    }
    Ok(vec![section])
}

/// Kills the leader and returns the milliseconds until another node acknowledges a put. Then
/// restarts the killed node, and waits until it has caught up.
async fn kill_leader(cluster: &mut Cluster<'_>) -> anyhow::Result<f64> {
    let leader = cluster.agreed_leader().await?;
    let survivors: Vec<_> = (0..NODES).filter(|&node| node != leader).collect();
    for put in 0..PUTS_BEFORE {
        cluster.put_acknowledged(&[survivors[put % survivors.len()]]).await?;
    }
    let killed = Instant::now();
    cluster.processes[leader].kill();
    let acknowledged = cluster.put_acknowledged(&survivors).await?;
    cluster.restart(leader)?;
    cluster.agreed_leader().await?;
    Ok((acknowledged - killed).as_secs_f64() * 1e3)
}
