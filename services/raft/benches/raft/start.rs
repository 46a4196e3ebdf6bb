//! Three empty nodes start: the time until the first put is acknowledged.
//!
//! There is no goal, because blank nodes wait on purpose for a cluster that may exist already.

use testing::bench::figures::{Figure, Section};

use super::Schedule;
use super::cluster::{Cluster, Kind, Setup};

/// The clusters take turns, and none runs while another starts.
pub(super) async fn measure(setup: &Setup, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("three empty nodes started: time until the first put", "etcd");
    let mut samples_ms = [(Kind::Ours, Vec::new()), (Kind::Etcd, Vec::new())];
    for _ in 0..schedule.starts {
        for (kind, samples_ms) in &mut samples_ms {
            let (_, until_first_put) = Cluster::start(setup, *kind).await?;
            samples_ms.push(until_first_put.as_secs_f64() * 1e3);
        }
    }
    let [(_, ours), (_, peer)] = samples_ms;
    section.add(Figure::of_rounds(format!("median of {}", schedule.starts), "ms", &ours, &peer));
    section.note("our empty nodes wait on purpose for a cluster that may exist already");
    Ok(vec![section])
}
