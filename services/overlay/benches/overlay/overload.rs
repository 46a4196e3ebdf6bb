//! More requests than the leader's limits allow: how many are still answered, and how fast. Rounds
//! of both loads take turns.

use testing::bench::figures::{Figure, Goal, Section};

use super::Pace;
use super::clients::Clients;
use super::cluster::{Cluster, start_ours};
use super::throughput::add_latencies;

/// The number of clients with the best rate.
const BEST: usize = 64;
/// Twice the leader's default limits: 100 active requests and 200 in the queue.
const TOO_MANY: usize = 600;

pub(super) async fn measure(pace: Pace) -> anyhow::Result<Vec<Section>> {
    let cluster = Cluster::start(start_ours).await?;
    let mut ours = Clients::start("600 in flight", &cluster, TOO_MANY, pace).await?;
    let mut best = Clients::start("64 in flight", &cluster, BEST, pace).await?;
    for _ in 0..pace.rounds {
        ours.round(pace).await?;
        best.round(pace).await?;
    }
    let title = "overload: 600 in flight, which wait when they are rejected";
    let mut section = Section::new(title, "ours with 64 in flight");
    let answers = ours.rounds.beside(&best.rounds, "complete answers");
    section.add(answers.goal(Goal::RatioAtLeast(0.9)));
    add_latencies(&mut section, &ours, &best);
    let sum = ours.rounds.sum();
    section.add(Figure::new("rejected", "a second", sum.rejected as f64 / sum.seconds));
    section.note(ours.note());
    section.note(best.note());
    Ok(vec![section])
}
