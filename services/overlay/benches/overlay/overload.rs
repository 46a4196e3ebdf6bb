//! Sends more requests than the leader's limits allow, and measures how many still complete and how
//! fast. Rounds alternate between this load and the best one.

use testing::bench::figures::{Figure, Section};

use super::Schedule;
use super::clients::Clients;
use super::cluster::{overlay_node, start};

/// The number of clients with the best rate.
const BEST: usize = 64;
/// Twice the leader's default limits: 100 active requests and 200 in the queue.
const TOO_MANY: usize = 600;

pub(super) async fn measure(schedule: Schedule) -> anyhow::Result<Vec<Section>> {
    let cluster = start(overlay_node).await?;
    let mut overloaded = Clients::start("600 in flight", &cluster, TOO_MANY, schedule).await?;
    let mut best = Clients::start("64 in flight", &cluster, BEST, schedule).await?;
    for _ in 0..schedule.rounds {
        overloaded.round(schedule).await?;
        best.round(schedule).await?;
    }
    let title = "overload: 600 in flight, which wait when they are rejected";
    let mut section = Section::new(title, "ours with 64 in flight");
    section.add_all(overloaded.rounds.compare(&best.rounds, "complete responses"));
    let sum = overloaded.rounds.sum();
    section.add(Figure::new("rejected", "per second", sum.rejected as f64 / sum.seconds));
    section.note(overloaded.note());
    section.note(best.note());
    Ok(vec![section])
}
