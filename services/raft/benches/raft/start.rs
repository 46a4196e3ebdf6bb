//! One or three empty nodes start: the time until the first put is acknowledged.

use testing::bench::figures::{Figure, Goal, Section};

use super::Schedule;
use super::cluster::{Cluster, Kind, Setup};

const ROWS: [(&str, usize, Goal); 2] =
    [("one node", 1, Goal::AtMost(100.0)), ("three nodes", 3, Goal::RatioAtMost(0.5))];

/// The clusters take turns, and none runs while another starts.
pub(super) async fn measure(setup: &Setup, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("empty nodes started: time until the first put", "etcd");
    for (name, size, goal) in ROWS {
        let mut samples_ms = [(Kind::Ours, Vec::new()), (Kind::Etcd, Vec::new())];
        for _ in 0..schedule.starts {
            for (kind, samples_ms) in &mut samples_ms {
                let (_, until_first_put) = Cluster::start_with(setup, *kind, size).await?;
                samples_ms.push(until_first_put.as_secs_f64() * 1e3);
            }
        }
        let [(_, ours), (_, peer)] = samples_ms;
        let what = format!("{name}, median of {}", schedule.starts);
        section.add(Figure::of_rounds(what, "ms", &ours, &peer).goal(goal));
    }
    section.note("both are told that the cluster is new; otherwise our nodes wait 1.5 s longer");
    Ok(vec![section])
}
