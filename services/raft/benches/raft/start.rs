//! Starts one or three empty nodes, and measures the time until the first put is acknowledged.

use testing::bench::figures::{Figure, Section};
use testing::bench::rounds::alternate;

use super::cluster::{Kind, RaftCluster};
use super::{Cli, Schedule};

/// The clusters take turns, and none runs while another starts.
pub(super) async fn measure(cli: &Cli, schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let mut section = Section::new("empty nodes started: time until the first put", "etcd");
    for (name, size) in [("one node", 1), ("three nodes", 3)] {
        let start = async |kind| {
            let cluster = RaftCluster::start_with(cli, kind, vec![0; size]).await?;
            Ok(cluster.startup.as_secs_f64() * 1e3)
        };
        let [ours, baseline] = alternate([Kind::Ours, Kind::Etcd], schedule.starts, start).await?;
        let what = format!("{name}, median of {}", schedule.starts);
        section.add(Figure::of_rounds(what, "ms", &ours, &baseline));
    }
    section.note("both are told that the cluster is new; otherwise our nodes wait 1.5 s longer");
    Ok(vec![section])
}
